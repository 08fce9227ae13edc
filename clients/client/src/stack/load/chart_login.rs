//! Gives Helm the login for a chart in a file, because each user of a host can read the arguments of a process.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

fn write_private(path: &str, content: &Value) -> Result<(), String> {
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(deploy::kubernetes::json_for_yaml(content).as_bytes()))
        .map_err(|why| format!("write {path}: {why}"))
}

/// The arguments of the runs of `helm` that fetch the chart at `place`, with these `options` of `helm pull`.
/// Their login is written into the empty `folder`.
pub(super) fn pull_commands(
    place: &str,
    options: &[String],
    folder: &str,
) -> Result<Vec<Vec<String>>, String> {
    const REPLACED: [&str; 3] = ["--username=", "--password=", "--repo="];
    let pull = |own: Vec<String>, chart: String| {
        [vec!["pull".to_owned()], own, vec!["--".to_owned(), chart]].concat()
    };
    let [user, password, repository] =
        REPLACED.map(|name| options.iter().find_map(|own| own.strip_prefix(name)));
    let Some(password) = password else {
        return Ok(vec![pull(options.to_vec(), place.into())]);
    };
    let user = user.ok_or("--password needs a user: add --username")?;
    let (file, url) = (format!("{folder}/login.json"), repository.unwrap_or(place));
    let mut kept = options.to_vec();
    kept.retain(|own| !REPLACED.iter().any(|name| own.starts_with(name)));
    if let Some(path) = place.strip_prefix("oci://") {
        let host = path.split('/').next().unwrap_or(path);
        let key = match host {
            "docker.io" | "registry-1.docker.io" => "https://index.docker.io/v1/",
            _ => host,
        };
        let auth = STANDARD.encode(format!("{user}:{password}"));
        write_private(&file, &json!({"auths": {key: {"auth": auth}}}))?;
        kept.push(format!("--registry-config={file}"));
        return Ok(vec![pull(kept, place.into())]);
    }
    if !url.contains("://") {
        return Err("--password needs a URL: write `--repo URL` and the name of the chart, or store the login with `helm repo add`".into());
    }
    let entry = json!({"name": "given", "url": url, "username": user, "password": password});
    write_private(&file, &json!({"repositories": [entry]}))?;
    let settings = vec![
        format!("--repository-config={file}"),
        format!("--repository-cache={folder}"),
    ];
    kept.extend_from_slice(&settings);
    if repository.is_some() {
        let update = [vec!["repo".to_owned(), "update".to_owned()], settings].concat();
        return Ok(vec![update, pull(kept, format!("given/{place}"))]);
    }
    // For an archive, Helm takes the login of the repository whose index has its URL.
    let chart = json!({"name": "chart", "version": "0.0.0", "urls": [url]});
    let index = json!({"apiVersion": "v1", "entries": {"chart": [chart]}});
    write_private(&format!("{folder}/given-index.yaml"), &index)?;
    Ok(vec![pull(kept, place.into())])
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_password_is_in_a_private_file_and_in_no_argument() {
        for (place, option, stored) in [
            ("oci://charts.test/shop", "--plain-http", "YW5uOnMzY3JldA=="),
            ("https://charts.test/shop-1.0.0.tgz", "--devel", "s3cret"),
            ("shop", "--repo=https://charts.test", "s3cret"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let options = [option, "--username=ann", "--password=s3cret"].map(String::from);
            let commands = pull_commands(place, &options, folder.path().to_str().unwrap());
            let typed = commands.unwrap().concat().join(" ");
            assert!(
                typed.contains("login.json") && !typed.contains("s3cret"),
                "{typed}"
            );
            let file = folder.path().join("login.json");
            assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
            assert!(std::fs::read_to_string(file).unwrap().contains(stored));
        }
    }
}

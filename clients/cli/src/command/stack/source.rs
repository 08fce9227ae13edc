//! `stack source`: prints the files and variables from which a stack was made, or writes them to a folder.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

use client::stack::STANDARD_INPUT;
use model::object::StackPoint;
use model::spec::{Reading, StackSource};
use proto::control::GetStackSourceRequest;
use serde_json::json;

use crate::client::{Client, Fail};
use crate::render;

/// Name of the file with the variables of the shell.
const VARIABLES: &str = "rswarm-shell.env";

#[derive(clap::Args)]
pub(crate) struct SourceArgs {
    /// Show the source of this revision of `rswarm stack history` [default: the last one]
    #[arg(long, value_name = "NUMBER")]
    revision: Option<u64>,
    /// Write the files to this folder, which must be new or empty
    #[arg(long, short, value_name = "FOLDER")]
    output: Option<PathBuf>,
    /// Format output: json, yaml, or a Go template
    #[arg(long, value_name = "FORMAT", conflicts_with = "output")]
    format: Option<String>,
    /// Stack whose source is shown
    stack: String,
}

pub(super) async fn run(client: &Client, args: &SourceArgs) -> Result<(), Fail> {
    let name = &args.stack;
    let request = GetStackSourceRequest {
        project: None,
        namespace: name.clone(),
        point: args.revision.map(|number| StackPoint::Revision(number).into()),
    };
    let reply = client.control().get_stack_source(request).await?.into_inner();
    let (revision, reading) = (reply.revision, Reading::from(reply.reading()));
    let source = StackSource::from(reply.source.ok_or_else(|| {
        Fail::new(format!(
            "revision {revision} of stack {name} has no source, because an older release or another client made it: the next `rswarm up` or `rswarm stack deploy` stores one"
        ))
    })?);
    let release = reply.release.unwrap_or_default();
    if args.format.is_some() {
        let all = json!({
            "Name": name, "Revision": revision, "Reading": reading.as_str(), "Origin": source.place(), "Commit": source.commit(),
            "ComposeFiles": source.compose_files, "EnvFiles": source.env_files, "Profiles": source.profiles, "Files": source.files,
            "Variables": source.variables, "Omitted": source.omitted, "TooLarge": source.is_too_large, "Changed": reply.is_changed,
            "Charts": release.charts, "Objects": release.objects,
        });
        return render::formatted(&[all], args.format.as_deref());
    }
    let commit = source
        .commit()
        .map(|id| format!(", commit {id}"))
        .unwrap_or_default();
    let heading = format!(
        "Revision {revision} of stack {name} is from {}{commit}",
        source.place()
    );
    if !release.objects.is_empty() && source.is_too_large && args.output.is_none() {
        render::progress(&format!(
            "{heading}. Its manifests and values are stored, but they are as secret as a secret"
        ));
        release
            .charts
            .iter()
            .for_each(|(name, version)| render::line(format!("chart {name} {version}")));
        release.objects.iter().for_each(render::line);
        return Ok(());
    }
    if source.is_too_large {
        return Err(Fail::new(format!(
            "{heading}. Its files were not kept, because they are Kubernetes files, are too large or contain a secret: read them there"
        )));
    }
    render::progress(&heading);
    if reply.is_changed {
        render::warn(&format!(
            "other commands have changed the stack since: `rswarm stack history {name}` lists them"
        ));
    }
    if !source.omitted.is_empty() {
        render::warn(&format!(
            "secrets and missing env files are not kept, so the source lacks {}",
            source.omitted.join(", ")
        ));
    }
    let files = files(&source);
    let Some(folder) = &args.output else {
        for (path, text) in &files {
            if files.len() > 1 {
                render::line(format!("# ==> {} <==", path.display()));
            }
            render::line(without_line_end(text));
        }
        return Ok(());
    };
    write(folder, &files).map_err(|e| Fail::new(format!("write the source to {}: {e}", folder.display())))?;
    files
        .keys()
        .for_each(|path| render::line(folder.join(path).display().to_string()));
    render::progress(&format!(
        "In {}, this command reads them: {}",
        folder.display(),
        command(name, reading, &source)
    ));
    Ok(())
}

/// A text without its last line end. A CR that stayed alone would be printed as an escape.
fn without_line_end(text: &str) -> &str {
    (text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n'))).unwrap_or(text)
}

/// The place of a file below the nearest folder that has all files. It never leads out of that folder, whatever the cluster has stored.
fn relative(source: &StackSource, name: &str) -> PathBuf {
    let whole = |name: &str| {
        let name = if name == STANDARD_INPUT {
            "standard-input.yml"
        } else {
            name
        };
        let mut path = PathBuf::new();
        for part in Path::new(&source.folder).join(name).components() {
            match part {
                Component::Normal(part) => path.push(part),
                Component::ParentDir => _ = path.pop(),
                Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
            }
        }
        path
    };
    let (folder, path) = (whole(""), whole(name));
    let root =
        (folder.ancestors()).find(|root| source.files.keys().all(|other| whole(other).starts_with(root)));
    root.and_then(|root| path.strip_prefix(root).ok())
        .unwrap_or(&path)
        .to_owned()
}

/// The files of a source, with one more for its variables.
fn files(source: &StackSource) -> BTreeMap<PathBuf, String> {
    let mut files =
        BTreeMap::from_iter((source.files.iter()).map(|(name, text)| (relative(source, name), text.clone())));
    for (name, value) in &source.variables {
        let value = value
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('$', "\\$")
            .replace('\n', "\\n");
        files
            .entry(VARIABLES.into())
            .or_default()
            .push_str(&format!("{name}=\"{value}\"\n"));
    }
    files
}

/// The command that deploys the written files.
fn command(name: &str, reading: Reading, source: &StackSource) -> String {
    let (start, file_flag) = match reading {
        Reading::Compose => ("rswarm up -p", "-f"),
        Reading::Swarm => ("rswarm stack deploy", "-c"),
    };
    let mut words = vec![format!("{start} {name}")];
    if reading == Reading::Compose
        && source
            .compose_files
            .first()
            .is_some_and(|file| file.contains('/'))
    {
        words.push("--project-directory .".into());
    }
    for (flag, names) in [
        (file_flag, &source.compose_files),
        ("--env-file", &source.env_files),
    ] {
        words.extend(
            names
                .iter()
                .map(|name| format!("{flag} {}", relative(source, name).display())),
        );
    }
    words.extend((!source.variables.is_empty()).then(|| format!("--env-file {VARIABLES}")));
    words.extend(source.profiles.iter().map(|name| format!("--profile {name}")));
    words.join(" ")
}

fn write(folder: &Path, files: &BTreeMap<PathBuf, String>) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    if fs::read_dir(folder)?.next().is_some() {
        return Err(io::Error::other("the folder is not empty: name a new one"));
    }
    for (name, text) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        file.write_all(text.as_bytes())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_files_keep_their_places_and_stay_inside_the_folder() {
        for (other, wanted) in [
            ("env/web", "compose.yaml env/web"),
            ("/srv/base.yml", "base.yml shop/compose.yaml"),
            ("../../../../x", "srv/shop/compose.yaml x"),
        ] {
            let source = StackSource {
                folder: "/srv/shop".into(),
                files: ["compose.yaml", other]
                    .map(|name| (name.to_owned(), String::new()))
                    .into(),
                ..StackSource::default()
            };
            let paths = Vec::from_iter(files(&source).keys().map(|path| path.display().to_string()));
            assert_eq!(paths.join(" "), wanted);
        }
    }

    #[test]
    fn the_last_line_end_goes_whole() {
        let texts = ["a\r\nb\r\n", "a\n\n", "a"];
        assert_eq!(texts.map(without_line_end), ["a\r\nb", "a\n", "a"]);
    }

    #[test]
    fn written_variables_are_read_with_their_values() {
        let source = StackSource {
            variables: [("A".to_owned(), "$b 'c' \"d\" \\n\n#".to_owned())].into(),
            ..StackSource::default()
        };
        let (name, text) = (String::new(), files(&source).into_values().collect());
        let read = deploy::read_env_file(&deploy::Source { name, text }, &|_| None).unwrap();
        assert_eq!(BTreeMap::from_iter(read.variables), source.variables);
    }
}

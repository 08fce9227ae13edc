//! The Dockerfile of a build and its `.dockerignore`, which the client sends before the other files.

use std::collections::BTreeMap;

use bollard_buildkit_proto::fsutil::types::Stat;
use image_spec::IgnoreRules;
use tonic::Status;

use super::attributes::DockerfileSource;
use super::folder::{ClientFolder, Selection};
use super::progress::Progress;
use super::session::Session;
use crate::containers::archive::link_target;
use crate::go_mode;

/// Maximum size of a Dockerfile, in bytes.
const SIZE_MAX: i64 = 1 << 20;
/// Maximum number of links on the way to a file.
const LINKS_MAX: usize = 40;

/// What the client sends first.
pub(super) struct Definition {
    pub(super) dockerfile: String,
    /// Rules for the files of the build context that the client keeps, as lines of a `.dockerignore`.
    pub(super) excluded: Vec<String>,
}

/// Reads the definition of a build. `context` is the name of the client's folder with the build context, if it has one.
pub(super) async fn read(
    session: &Session,
    source: &DockerfileSource,
    context: Option<&str>,
    progress: &Progress,
) -> Result<Definition, Status> {
    let step = progress
        .start(format!("[internal] load build definition from {}", source.file))
        .await;
    let found = read_files(session, source, context).await;
    let bytes = found.as_ref().map_or(0, |found| found.dockerfile.len() as u64);
    progress
        .transferred(&step, "transferring dockerfile:", bytes, true)
        .await;
    let error = found.as_ref().err().map(Status::message).unwrap_or_default();
    progress.finish(step, error).await;
    found
}

async fn read_files(
    session: &Session,
    source: &DockerfileSource,
    context: Option<&str>,
) -> Result<Definition, Status> {
    let file = &source.file;
    let own_rules = format!("{file}.dockerignore");
    let mut names = vec![file.clone(), own_rules.clone()];
    // As in Docker, the usual name may also be in small letters.
    let small = file
        .strip_suffix("Dockerfile")
        .map(|start| format!("{start}dockerfile"));
    names.extend(small.clone());
    let mut files = texts(session, &source.folder, &names).await?;
    let dockerfile = files.remove(file).or_else(|| files.remove(&small?));
    let dockerfile = dockerfile.ok_or_else(|| {
        Status::not_found(format!(
            "failed to read dockerfile: open {file}: no such file or directory"
        ))
    })?;
    let excluded = match (files.remove(&own_rules), context) {
        (Some(text), _) => rules(&own_rules, &text)?,
        (None, Some(context)) => excluded(session, context).await?,
        (None, None) => Vec::new(),
    };
    Ok(Definition { dockerfile, excluded })
}

/// Returns the rules in the `.dockerignore` of a client's folder.
pub(super) async fn excluded(session: &Session, folder: &str) -> Result<Vec<String>, Status> {
    let name = ".dockerignore".to_owned();
    let files = texts(session, folder, std::slice::from_ref(&name)).await?;
    files.get(&name).map_or(Ok(Vec::new()), |text| rules(&name, text))
}

fn rules(name: &str, text: &str) -> Result<Vec<String>, Status> {
    let rules = IgnoreRules::parse(text);
    let rules = rules.map_err(|error| Status::invalid_argument(format!("{name}: {error}")))?;
    Ok(rules.lines())
}

/// Reads small text files from a folder of the client. Files that do not exist are missing in the result.
async fn texts(
    session: &Session,
    folder: &str,
    names: &[String],
) -> Result<BTreeMap<String, String>, Status> {
    let selection = Selection {
        folder,
        only: names,
        ..Selection::default()
    };
    let (mut folder, files) = ClientFolder::open(session, &selection).await?;
    let mut found = BTreeMap::new();
    for name in names {
        let Some((number, stat)) = behind_links(&files, name) else {
            continue;
        };
        if stat.size > SIZE_MAX {
            return Err(Status::invalid_argument(format!(
                "{name} is larger than {SIZE_MAX} bytes"
            )));
        }
        folder.request(number).await;
        let mut bytes = Vec::new();
        while let Some(piece) = folder.piece(number).await? {
            bytes.extend(piece);
        }
        let text = model::bom::decode(&bytes)
            .map_err(|error| Status::invalid_argument(format!("read {name}: {error}")))?;
        found.insert(name.clone(), text);
    }
    folder.close().await?;
    Ok(found)
}

/// Finds a regular file by its path, and follows links within the folder. Returns its number as well.
fn behind_links<'a>(files: &'a [Stat], path: &str) -> Option<(u32, &'a Stat)> {
    let mut path = link_target("/", path);
    for _ in 0..LINKS_MAX {
        let mut numbered = files.iter().enumerate();
        let (number, stat) = numbered.find(|(_, stat)| path.strip_prefix('/') == Some(&stat.path))?;
        if go_mode::is_link(stat.mode) {
            path = link_target(&path, &stat.linkname);
        } else if go_mode::is_file(stat.mode) {
            return Some((u32::try_from(number).ok()?, stat));
        } else {
            return None;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_a_dockerfile_are_followed() {
        let stat = |path: &str, mode: u32, link: &str| Stat {
            path: path.into(),
            mode,
            linkname: link.into(),
            ..Stat::default()
        };
        let link = go_mode::from_unix(0o120_777);
        let files = [
            stat("Dockerfile", link, "docker/current"),
            stat("docker", go_mode::from_unix(0o040_755), ""),
            stat("docker/current", link, "../docker/./web"),
            stat("docker/web", 0o644, ""),
            stat("loop", link, "loop"),
        ];
        let number = |path: &str| behind_links(&files, path).map(|(number, _)| number);
        assert_eq!(number("./Dockerfile"), Some(3));
        for path in ["docker", "loop", "missing"] {
            assert_eq!(number(path), None, "{path}");
        }
    }
}

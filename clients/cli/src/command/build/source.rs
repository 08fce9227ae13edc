//! Finds the files of a build and its Dockerfile: in a folder, in a Git repository, or on standard input.

use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

use client::build_context::{self, ContextInput};
use client::build_requests;
use client::stack::Disk;
use image_spec::{IgnoreRules, Repository};
use proto::host::BuildOptions;

use crate::client::Fail;

/// Maximum size of a Dockerfile in bytes.
const DOCKERFILE_MAX: u64 = deploy::DOCKERFILE_MAX as u64;

fn read_text(source: impl Read, name: &str) -> Result<String, Fail> {
    let mut text = Vec::new();
    let read = source.take(DOCKERFILE_MAX + 1).read_to_end(&mut text);
    read.map_err(|e| Fail::new(format!("read {name}: {e}")))?;
    if text.len() as u64 > DOCKERFILE_MAX {
        return Err(Fail::new(format!("{name} is larger than {DOCKERFILE_MAX} bytes")));
    }
    model::bom::decode(&text).map_err(|e| Fail::new(format!("read {name}: {e}")))
}

/// Returns the build context at a path, at the address of a repository, or on standard input (`-`), and sets the Dockerfile in the
/// options. Dropping the folder of a download removes it.
pub(super) async fn find(
    context: &Path,
    file: Option<&Path>,
    options: &mut BuildOptions,
) -> Result<(Option<tempfile::TempDir>, ContextInput), Fail> {
    match context.to_str().and_then(Repository::read_context) {
        _ if context.as_os_str() == "-" => Ok((None, standard_input(file, options)?)),
        Some(found) if !context.exists() => {
            let (downloaded, source) = repository(found, file, options).await?;
            Ok((Some(downloaded), source))
        }
        Some(_) | None => Ok((None, folder(context, file, options)?)),
    }
}

/// Downloads a repository into a temporary folder, and returns both as [`folder`] does. `file` is a path in it, or `-`.
async fn repository(
    repository: Repository,
    file: Option<&Path>,
    options: &mut BuildOptions,
) -> Result<(tempfile::TempDir, ContextInput), Fail> {
    let temporary = tempfile::tempdir()?;
    let address = repository.to_string();
    let folder_of_files = temporary.path().to_owned();
    let fetched = tokio::task::spawn_blocking(move || repository.fetch(&folder_of_files, None));
    let files = fetched.await.map_err(causes::chain)?.map_err(causes::chain)?;
    let mut dockerfile = file.map(Path::to_owned);
    // An absolute path is a file of the user.
    if file.is_none_or(|file| file.is_relative() && file.as_os_str() != "-") {
        let inside = file.map(|file| files.folder.join(file));
        let path =
            dockerfile_path(&files.folder, inside.as_deref()).and_then(|path| Ok(path.canonicalize()?));
        // The repository may be anybody's, so links do not lead out of it.
        let path = path.ok().filter(|path| path.starts_with(&files.folder));
        let name = file.unwrap_or(Path::new("Dockerfile")).display();
        dockerfile =
            Some(path.ok_or_else(|| Fail::new(format!("the repository {address} has no file {name}")))?);
    }
    let source = match folder(&files.folder, dockerfile.as_deref(), options)? {
        ContextInput::Folder(folder, rules) => ContextInput::Downloaded(folder, rules),
        other => other,
    };
    Ok((temporary, source))
}

/// Returns a folder as the build context, with the rules of its `.dockerignore`, and sets the Dockerfile in the options.
fn folder(folder: &Path, file: Option<&Path>, options: &mut BuildOptions) -> Result<ContextInput, Fail> {
    let shown = folder.display().to_string();
    if shown.contains("://") || shown.starts_with("git@") {
        return Err(Fail::new(build_requests::unknown_context(&shown)));
    }
    if !folder.is_dir() {
        return Err(Fail::new(format!("the build context {shown} is no folder")));
    }
    let (name, text, path) = match file {
        Some(file) if file.as_os_str() == "-" => {
            let text = read_text(std::io::stdin().lock(), "the Dockerfile from standard input")?;
            ("Dockerfile".to_owned(), text, None)
        }
        other => {
            let path = dockerfile_path(folder, other)?;
            let open = std::fs::File::open(&path);
            let open = open.map_err(|e| Fail::new(format!("read the Dockerfile {}: {e}", path.display())))?;
            let text = read_text(open, &path.display().to_string())?;
            (relative(folder, &path), text, Some(path))
        }
    };
    options.dockerfile = name;
    options.dockerfile_text = Some(text);
    let rules = ignore_rules(folder, path.as_deref())?;
    Ok(ContextInput::Folder(folder.to_owned(), rules))
}

/// Finds the Dockerfile. As in Docker, `--file` is relative to the working directory. If there is no such file, it is
/// relative to the build context.
fn dockerfile_path(folder: &Path, file: Option<&Path>) -> Result<PathBuf, Fail> {
    let Some(file) = file else {
        let usual = folder.join("Dockerfile");
        let lower = folder.join("dockerfile");
        return Ok(if !usual.exists() && lower.exists() {
            lower
        } else {
            usual
        });
    };
    let inside = folder.join(file);
    if !file.exists() && !inside.exists() {
        return Err(Fail::new(format!("there is no Dockerfile {}", file.display())));
    }
    Ok(if file.exists() { file.to_owned() } else { inside })
}

/// Returns the path of a Dockerfile relative to the build context. Errors show it.
fn relative(folder: &Path, file: &Path) -> String {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let file_folder = real(
        file.parent()
            .filter(|p| !p.as_os_str().is_empty())
            .unwrap_or(Path::new(".")),
    );
    let name = file.file_name().unwrap_or_default();
    let inside = file_folder.strip_prefix(real(folder)).map(|p| p.join(name));
    inside.unwrap_or_else(|_| file.to_owned()).display().to_string()
}

/// Reads the ignore rules of a build context on this machine.
pub(super) fn ignore_rules(folder: &Path, dockerfile: Option<&Path>) -> Result<IgnoreRules, Fail> {
    let dockerfile = dockerfile.map(Path::to_string_lossy);
    Ok(build_context::ignore_rules(
        &Disk,
        &folder.to_string_lossy(),
        dockerfile.as_deref(),
    )?)
}

/// Reads the beginning of standard input to find out whether it is a tar archive of the build context, which can be
/// compressed, or only a Dockerfile.
fn standard_input(file: Option<&Path>, options: &mut BuildOptions) -> Result<ContextInput, Fail> {
    let input = std::io::stdin();
    if input.is_terminal() {
        return Err(Fail::new(
            "standard input is a terminal: pipe a tar or a Dockerfile into it",
        ));
    }
    let mut begin = Vec::new();
    input.lock().take(512).read_to_end(&mut begin)?;
    // The first bytes of gzip, zstd, bzip2 and xz.
    let compressed = [
        &[0x1f, 0x8b][..],
        &[0x28, 0xb5, 0x2f, 0xfd],
        b"BZh",
        b"\xfd7zXZ\0",
    ];
    let tar =
        begin.get(257..262) == Some(b"ustar") || compressed.iter().any(|magic| begin.starts_with(magic));
    let content = std::io::Cursor::new(begin).chain(input);
    if tar {
        options.dockerfile = file.unwrap_or(Path::new("Dockerfile")).display().to_string();
        return Ok(ContextInput::Stream(Box::new(content)));
    }
    if file.is_some() {
        return Err(Fail::new(
            "--file needs a build context, and standard input has only a Dockerfile",
        ));
    }
    options.dockerfile = "Dockerfile".into();
    options.dockerfile_text = Some(read_text(content, "the Dockerfile from standard input")?);
    Ok(ContextInput::Nothing)
}

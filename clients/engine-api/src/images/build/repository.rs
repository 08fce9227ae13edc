//! Build contexts that are Git repositories.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use image_spec::Repository;
use tokio::sync::Semaphore;
use tokio_util::io::ReaderStream;
use tonic::Status;

/// Maximum size of a Dockerfile in bytes.
const DOCKERFILE_MAX: u64 = 1 << 20;
/// Size of the pieces in which the archive is read, in bytes.
const PIECE: usize = 256 << 10;
/// Limits the downloads at the same time. Each one needs twice its size on the disk.
static DOWNLOADS: Semaphore = Semaphore::const_new(4);

/// The files of a repository.
pub(crate) struct RepositoryContext {
    /// The files as an archive.
    pub(crate) archive: Body,
    /// The text of the Dockerfile; `None` if there is none.
    pub(crate) dockerfile: Option<String>,
}

/// Downloads a repository. The download ends when the caller drops this future.
///
/// # Errors
/// The status says why the files are not there.
pub(crate) async fn fetch(repository: Repository, dockerfile: &str) -> Result<RepositoryContext, Status> {
    let _place = DOWNLOADS.acquire().await;
    let caller = Arc::new(());
    let (remaining, dockerfile) = (Arc::downgrade(&caller), dockerfile.to_owned());
    let fetched = tokio::task::spawn_blocking(move || {
        let to_text = |error: io::Error| format!("cannot store the files of the repository: {error}");
        let folder = tempfile::tempdir().map_err(to_text)?;
        let files = repository.fetch(folder.path(), Some(&|| remaining.strong_count() == 0));
        let files = files.map_err(|error| error.to_string())?;
        let text = read_dockerfile(&files.folder, &dockerfile);
        Ok::<_, String>((pack(&files.folder).map_err(to_text)?, text))
    });
    let fetched = fetched.await.unwrap_or_else(|error| Err(error.to_string()));
    let (archive, dockerfile) = fetched.map_err(Status::invalid_argument)?;
    drop(caller);
    Ok(RepositoryContext {
        archive: Body::from_stream(ReaderStream::with_capacity(
            tokio::fs::File::from_std(archive),
            PIECE,
        )),
        dockerfile,
    })
}

/// Reads the Dockerfile in a folder. The repository may be anybody's, so links do not lead out of it.
fn read_dockerfile(folder: &Path, name: &str) -> Option<String> {
    let name = match name.trim_start_matches('/') {
        "" => "Dockerfile",
        name => name,
    };
    let path = folder.join(name).canonicalize().ok()?;
    if !path.starts_with(folder) || !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    let file = File::open(path).ok()?;
    file.take(DOCKERFILE_MAX).read_to_end(&mut bytes).ok()?;
    model::bom::decode(&bytes).ok()
}

/// Writes the files of a folder to a temporary archive.
fn pack(folder: &Path) -> io::Result<File> {
    let mut archive = tar::Builder::new(tempfile::tempfile()?);
    archive.follow_symlinks(false);
    archive.append_dir_all(".", folder)?;
    let mut file = archive.into_inner()?;
    file.rewind()?;
    Ok(file)
}

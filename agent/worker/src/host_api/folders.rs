//! Makes the absolute folders that a Compose project names for the first time.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use model::spec::Mount;
use proto::host::{MakeFoldersReply, MakeFoldersRequest};
use tonic::Status;

use crate::blocking::blocking;

/// Most paths in one request: ten for each service of the largest stack.
const PATHS_MAX: usize = 5000;

pub(super) async fn make(request: MakeFoldersRequest) -> Result<MakeFoldersReply, Status> {
    if request.paths.len() > PATHS_MAX || !request.paths.iter().all(|path| Mount::may_become_folder(path)) {
        return Err(Status::invalid_argument(format!(
            "no folder was made: name at most {PATHS_MAX} absolute paths, and none of the system"
        )));
    }
    blocking(move || make_missing(request)).await?
}

/// Blocks. A link without a target, and a path that cannot be read, are not missing.
fn make_missing(request: MakeFoldersRequest) -> Result<MakeFoldersReply, Status> {
    let mut with_data = request.paths.clone();
    with_data.retain(|path| !files::lacks_data(Path::new(path)));
    let mut missing = request.paths;
    missing.retain(|path| matches!(files::unless_missing(fs::symlink_metadata(path)), Ok(None)));
    if !request.is_dry_run {
        for path in &missing {
            let made = fs::DirBuilder::new().recursive(true).mode(0o755).create(path);
            made.map_err(|error| {
                Status::failed_precondition(format!(
                    "cannot create the folder {path}: {error}; mount another path"
                ))
            })?;
        }
    }
    Ok(MakeFoldersReply { missing, with_data })
}

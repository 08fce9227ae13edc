//! File systems in memory in the short form of Docker: a path in the container and the options of the mount.

use model::spec::{Mount, MountKind, TmpfsMount};

use super::binds::clean;
use crate::spec::SpecError;

/// Reads the options, such as `size=64m,mode=1777`.
pub(super) fn read(target: &str, options: &str) -> Result<Mount, SpecError> {
    let invalid = |why: &str| SpecError::Invalid(format!("the tmpfs mount at {target}: {why}"));
    let (tmpfs, read_only) = TmpfsMount::parse(options).map_err(|why| invalid(&why.0))?;
    Ok(Mount {
        kind: MountKind::Tmpfs(tmpfs),
        target: clean(target).ok_or_else(|| invalid("the path must be absolute, and not /"))?,
        read_only,
    })
}

//! Keeps copies from filling the disk on which services write.

use std::path::Path;

use units::Bytes;

/// Checks that the disk with `folder` has room for `needed` bytes, and a reserve.
///
/// # Errors
/// One sentence with the sizes and the way out.
pub fn check_space(folder: &Path, needed: u64) -> Result<(), String> {
    let place = folder.display();
    let disk =
        rustix::fs::statvfs(folder).map_err(|e| format!("cannot read the free space of {place}: {e}"))?;
    let [free, size] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    let needed = needed.saturating_add(files::disk_reserve(size));
    if free < needed {
        let (free, needed) = (Bytes(free), Bytes(needed));
        return Err(format!(
            "the disk of the node has {free} free, and needs at least {needed}: free some space"
        ));
    }
    Ok(())
}

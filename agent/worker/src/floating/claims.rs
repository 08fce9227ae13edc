//! The claims of keepers: an empty file for each, with the ID of its process as the name.
//!
//! A keeper ends when its claim is gone. Daemons and keepers of different releases share only this rule.

use std::fs;
use std::io;
use std::path::Path;

pub(super) fn add(folder: &Path, pid: u32) -> io::Result<()> {
    fs::File::create(folder.join(pid.to_string())).map(drop)
}

pub(super) fn list(folder: &Path) -> io::Result<Vec<u32>> {
    let entries = files::entries_in(folder)?;
    Ok(entries
        .iter()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect())
}

/// Removes some claims, and returns their number.
pub(super) fn remove(folder: &Path, which: impl Fn(u32) -> bool) -> io::Result<usize> {
    let mut claims = list(folder)?;
    claims.retain(|pid| which(*pid));
    for pid in &claims {
        files::unless_missing(fs::remove_file(folder.join(pid.to_string())))?;
    }
    Ok(claims.len())
}

//! Makes a digest of all that a chart is rendered from.

use deploy::{EntryKind, ReadError};
use sha2::{Digest, Sha256};

use super::machine::Machine;

/// Most files and folders of a chart. This also ends a loop of links.
const ENTRIES_MAX: usize = 20_000;
/// Helm loads no larger chart.
const CHART_BYTES: usize = 100 << 20;

/// The digest does not depend on the place of the files. `None` if they exceed a bound.
pub(super) fn digest(machine: &Machine, root: &str, values: &[u8]) -> Option<String> {
    let mut sum = Sha256::new();
    let mut add = |bytes: &[u8]| sum.update(Sha256::digest(bytes));
    add(values);
    let (files, mut entries, mut room) = (&machine.files, ENTRIES_MAX, CHART_BYTES);
    for root in std::iter::once(root) {
        let mut open = vec![String::new()];
        while let Some(inner) = open.pop() {
            let path = format!("{root}{inner}");
            add(inner.as_bytes());
            if files
                .entry(&format!("{path}/."))
                .is_ok_and(|entry| entry.kind == EntryKind::Folder)
            {
                let found = files.list(&path).unwrap_or_default();
                entries = entries.checked_sub(found.len())?;
                open.extend(
                    found
                        .iter()
                        .filter(|entry| entry.name != ".git")
                        .map(|entry| format!("{inner}/{}", entry.name)),
                );
            } else if machine.is_commit() || std::path::Path::new(&path).is_file() {
                match files.encrypted(&path).map_or_else(|| files.read(&path, room), Ok) {
                    Ok(bytes) => {
                        room = room.checked_sub(bytes.len())?;
                        add(&bytes);
                    }
                    Err(ReadError::TooLarge(_)) => return None,
                    // Helm has succeeded without this file.
                    Err(_) => {}
                }
            }
        }
    }
    Some(format!("{:x}", sum.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_follows_files_and_settings_but_not_their_place() {
        let of = |text: &str, setting: &str| {
            let folder = tempfile::tempdir().unwrap();
            std::fs::create_dir(folder.path().join("templates")).unwrap();
            std::fs::write(folder.path().join("templates/a.yaml"), text).unwrap();
            digest(
                &Machine::of_process().unwrap(),
                &folder.path().display().to_string(),
                setting.as_bytes(),
            )
            .unwrap()
        };
        let first = of("a", "x=1");
        assert_eq!(
            [of("a", "x=1"), of("b", "x=1"), of("a", "x=2")].map(|other| other == first),
            [true, false, false]
        );
    }
}

//! Keeps the tasks of a confined stack out of volumes that only seem to be theirs by name.

use model::object::VolumeOwner;
use model::policy::VOLUME_OWNER_LABEL;

use super::VolumeRecord;

/// Checks that a mount which names an owner may use the volume that this host has under its name. The managers do not know an
/// empty or new folder, and a template can give any name.
///
/// # Errors
/// One sentence with the exception that permits the mount.
pub(super) fn check(
    wanted: &VolumeRecord,
    stored: Option<&VolumeRecord>,
    is_unmanaged: impl FnOnce(&VolumeRecord) -> bool,
) -> Result<(), String> {
    let (Some(stack), Some(stored)) = (wanted.labels.get(VOLUME_OWNER_LABEL), stored) else {
        return Ok(());
    };
    let is_own = match VolumeOwner::of_labels(&stored.labels) {
        Some(owner) => owner.stack() == Some(stack.as_str()),
        // The managers know the owner of each folder that a task has made, or that they have adopted.
        None => !is_unmanaged(stored),
    };
    // A mount without a driver and options would get those of the volume, which no policy has seen.
    let is_plain = |record: &VolumeRecord| record.driver.is_empty() && record.options.is_empty();
    if is_own && (is_plain(stored) || !is_plain(wanted)) {
        return Ok(());
    }
    let name = &wanted.name;
    Err(format!(
        "E_POLICY: the volume {name} of this node belongs to another stack or to none, or has a driver or options: use another name, or ask an administrator for this exception, and deploy again: rswarm policy allow {stack} --volume {name}"
    ))
}

#[cfg(test)]
mod tests {
    use model::spec::STACK_LABEL;

    use super::*;

    #[test]
    fn a_mount_with_an_owner_gets_only_a_volume_of_that_stack() {
        let volume = |label: &str, stack: &str, driver: &str| VolumeRecord {
            labels: [(label.to_owned(), stack.to_owned())].into(),
            driver: driver.into(),
            ..VolumeRecord::default()
        };
        let confined = |driver| volume(VOLUME_OWNER_LABEL, "shop", driver);
        let by_hand = |label| VolumeRecord {
            is_made_by_hand: true,
            ..volume(label, "shop", "")
        };
        assert_eq!(check(&confined(""), Some(&by_hand("adopted")), |_| false), Ok(()));
        for (wanted, stored, is_allowed) in [
            (confined(""), Some(by_hand("other")), false),
            (confined(""), Some(by_hand(STACK_LABEL)), true),
            (confined(""), None, true),
            (confined(""), Some(confined("")), true),
            (confined(""), Some(volume(STACK_LABEL, "shop", "")), true),
            (confined(""), Some(volume("made", "by a task", "")), true),
            (confined(""), Some(volume(STACK_LABEL, "shop_db", "")), false),
            (
                confined(""),
                Some(volume(VOLUME_OWNER_LABEL, "shop_db", "")),
                false,
            ),
            (confined(""), Some(confined("nas")), false),
            (confined("nas"), Some(confined("nas")), true),
            (
                volume(STACK_LABEL, "shop", ""),
                Some(volume(STACK_LABEL, "blog", "")),
                true,
            ),
        ] {
            assert_eq!(
                check(&wanted, stored.as_ref(), |own| own.is_made_by_hand).is_ok(),
                is_allowed,
                "{wanted:?} {stored:?}"
            );
        }
    }
}

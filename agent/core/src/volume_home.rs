//! Decides what the home of a volume does with its folder before a task uses it.

use model::object::{VolumeClaim, VolumeRole};

/// What a node has under the name of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Folder {
    /// No folder, and no trace of one.
    Missing,
    /// A user has removed the folder of this epoch with `volume rm`.
    Removed(u64),
    /// A folder that no task has claimed yet.
    Unclaimed,
    /// The folder of an epoch.
    Claimed {
        /// The epoch.
        epoch: u64,
        /// Whether this epoch began with a reset.
        was_reset: bool,
    },
}

/// The next step of a home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HomeStep {
    /// The task can use the folder as it is.
    Use,
    /// Create the folder if it is missing, and record the epoch.
    Claim,
    /// Move the files aside, and then do as for [`Self::Claim`].
    Empty,
    /// The data is not here, so the task must not start.
    Refuse,
    /// The folder is not ready for a task yet.
    Wait,
}

/// Chooses the step for a task with this claim.
pub fn next(folder: Folder, claim: &VolumeClaim) -> HomeStep {
    let is_reset = claim.role == VolumeRole::Reset;
    match (folder, claim.role) {
        (Folder::Claimed { epoch, was_reset }, _) if epoch == claim.epoch && (was_reset || !is_reset) => {
            HomeStep::Use
        }
        (Folder::Removed(epoch), _) if epoch == claim.epoch => HomeStep::Claim,
        (_, VolumeRole::Take) => HomeStep::Wait,
        (_, VolumeRole::Reset) => HomeStep::Empty,
        (_, VolumeRole::Create) | (Folder::Unclaimed | Folder::Claimed { .. }, VolumeRole::Adopt) => {
            HomeStep::Claim
        }
        (Folder::Missing | Folder::Removed(_), VolumeRole::Adopt) | (_, VolumeRole::Home) => HomeStep::Refuse,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_task_or_an_operator_lets_a_volume_begin_empty() {
        use HomeStep::{Claim, Empty, Refuse, Use};
        let claimed = |epoch, was_reset| Folder::Claimed { epoch, was_reset };
        let roles = [
            VolumeRole::Create,
            VolumeRole::Reset,
            VolumeRole::Adopt,
            VolumeRole::Home,
        ];
        for (folder, steps) in [
            (Folder::Missing, [Claim, Empty, Refuse, Refuse]),
            (Folder::Removed(2), [Claim, Claim, Claim, Claim]),
            (Folder::Removed(1), [Claim, Empty, Refuse, Refuse]),
            (Folder::Unclaimed, [Claim, Empty, Claim, Refuse]),
            (claimed(1, true), [Claim, Empty, Claim, Refuse]),
            (claimed(2, false), [Use, Empty, Use, Use]),
            (claimed(2, true), [Use, Use, Use, Use]),
        ] {
            for (role, step) in roles.into_iter().zip(steps) {
                let name = "data".into();
                let claim = VolumeClaim { name, epoch: 2, role };
                assert_eq!(next(folder, &claim), step, "{folder:?} {role:?}");
                assert_eq!(
                    next(claimed(2, role == VolumeRole::Reset), &claim),
                    Use,
                    "again: {role:?}"
                );
            }
        }
    }
}

//! The mirror of a volume while a backup has it. Each call blocks, and its error is a sentence without the name of the volume.

use std::path::PathBuf;

use agent_core::volume_upkeep::LentMirror;
use causes::chain;
use volume_copies::{Replica, remove_folder};

use super::Volumes;
use super::handover::moment_of;
use super::saved::{names_in, rename};

/// The start of the name of a lent mirror. The number of the backup follows.
const LENT: &str = "backing-up-";

impl Volumes {
    /// The folder of the mirror that the backup with this number has.
    pub(crate) fn lent_folder(&self, name: &str, number: u64) -> PathBuf {
        self.folder_of(name).join(format!("{LENT}{number}"))
    }

    pub(super) fn lent_mirror(&self, name: &str) -> Result<Option<LentMirror>, String> {
        self.lent_among(name, &names_in(&self.folder_of(name))?)
    }

    /// `names` are those in the folder of the volume.
    pub(super) fn lent_among(&self, name: &str, names: &[String]) -> Result<Option<LentMirror>, String> {
        let numbers = names
            .iter()
            .filter_map(|own| own.strip_prefix(LENT)?.parse().ok());
        let Some(number) = numbers.min() else {
            return Ok(None);
        };
        let status = Replica::status_of(&self.lent_folder(name, number)).map_err(chain)?;
        let moment = status.and_then(|status| Some(moment_of(status.whole?.label)));
        Ok(Some(LentMirror { number, moment }))
    }

    /// Gives the mirror to the backup with this number.
    pub(crate) fn lend_mirror(&self, name: &str, number: u64) -> Result<(), String> {
        rename(&self.copy_folder(name), &self.lent_folder(name, number))
    }

    /// Makes the lent mirror the mirror again, in place of one that was made meanwhile.
    pub(crate) fn return_mirror(&self, name: &str, number: u64) -> Result<(), String> {
        self.give_up_source(name, || remove_folder(&self.copy_folder(name)).map_err(chain))?;
        crash::point("volume.before_return");
        rename(&self.lent_folder(name, number), &self.copy_folder(name))
    }
}

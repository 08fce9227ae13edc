//! The five sets of Linux capabilities of a process (capabilities(7)).

use std::collections::BTreeSet;
use std::io;

use super::spec::Capabilities;
use crate::privileges::capabilities;
use crate::sys;

/// The sets of a process. Each bit stands for the capability with this number.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct CapabilitySets {
    pub(super) bounding: u64,
    effective: u64,
    inheritable: u64,
    permitted: u64,
    ambient: u64,
    /// Names that no capability has.
    pub(super) unknown: BTreeSet<String>,
}

impl CapabilitySets {
    /// Reads the names in the configuration. Without a configuration, all sets are empty.
    pub(super) fn new(names: Option<&Capabilities>) -> Self {
        let mut sets = Self::default();
        let Some(names) = names else { return sets };
        let mut unknown = BTreeSet::new();
        let mut read = |names: &[String]| {
            names
                .iter()
                .fold(0, |set, name| match capabilities::number(name) {
                    Ok(number) => set | 1 << number,
                    Err(_) => {
                        unknown.insert(name.clone());
                        set
                    }
                })
        };
        sets.bounding = read(&names.bounding);
        sets.effective = read(&names.effective);
        sets.inheritable = read(&names.inheritable);
        sets.permitted = read(&names.permitted);
        sets.ambient = read(&names.ambient);
        sets.unknown = unknown;
        sets
    }

    /// Uses the capabilities of the program, and keeps the others for later steps.
    pub(super) fn make_effective(&self) -> io::Result<()> {
        self.make_effective_with(0)
    }

    /// Uses some more capabilities than the program will have.
    pub(super) fn make_effective_with(&self, more: u64) -> io::Result<()> {
        let held = capabilities::held();
        sys::set_capabilities((self.effective | more) & held, held, self.inheritable & held)
    }

    /// Gives the process exactly the capabilities of the program. `held` are those that this process may use: a program
    /// starts without the others, as with runc.
    pub(super) fn apply(&self, held: u64) -> io::Result<()> {
        let permitted = self.permitted & held;
        sys::set_capabilities(self.effective & permitted, permitted, self.inheritable & held)?;
        let ambient = (0u8..64).filter(|capability| self.ambient & 1 << capability != 0);
        for capability in ambient {
            // A capability that is not permitted and inheritable cannot be ambient. runc leaves it out as well.
            let _ = sys::oci::raise_ambient(capability);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_bits_and_unknown_ones_are_listed() {
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let names = Capabilities {
            bounding: own(&["CAP_CHOWN", "CAP_MOON"]),
            effective: own(&["CAP_KILL"]),
            ..Capabilities::default()
        };
        let sets = CapabilitySets::new(Some(&names));
        assert_eq!((sets.bounding, sets.effective, sets.permitted), (1, 1 << 5, 0));
        assert_eq!(sets.unknown.into_iter().collect::<Vec<_>>(), ["CAP_MOON"]);
        assert_eq!(CapabilitySets::new(None), CapabilitySets::default());
    }
}

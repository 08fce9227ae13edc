//! Converts between the IDs of a container with a user namespace, which archives have, and those that this process sees.

use super::CopyError;

/// The ID that the kernel shows for an owner outside of a namespace.
const NOBODY: u32 = 65_534;
/// Size in bytes of the capabilities of a file in version 2. Version 3 appends the ID of the root for whom they hold.
const CAPABILITY_SIZE: usize = 20;
/// Position of their version.
const VERSION: usize = 3;

/// The container has the IDs below this number, and this process sees each higher by it. 0: both have the same IDs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shift(pub(super) u32);

impl Shift {
    pub(super) fn inside(self, id: u32) -> u32 {
        id.checked_sub(self.0).unwrap_or(NOBODY)
    }

    pub(super) fn outside(self, id: u32) -> Result<u32, CopyError> {
        if self.0 != 0 && id >= self.0 {
            return Err(CopyError::Limit(format!(
                "a file has the owner ID {id}, but the user namespace of the container has only IDs below {}",
                self.0
            )));
        }
        Ok(id + self.0)
    }

    pub(super) fn capability_inside(self, mut value: Vec<u8>) -> Vec<u8> {
        if value.get(CAPABILITY_SIZE..) == Some(&self.0.to_le_bytes()) {
            value.truncate(CAPABILITY_SIZE);
            value[VERSION] = 2;
        }
        value
    }

    pub(super) fn capability_outside(self, mut value: Vec<u8>) -> Vec<u8> {
        if self.0 != 0 && value.len() == CAPABILITY_SIZE {
            value.extend(self.0.to_le_bytes());
            value[VERSION] = 3;
        }
        value
    }
}

//! Brings a cluster from an earlier release to this one.

mod conversion;

pub(crate) use conversion::{convert, convert_backup};

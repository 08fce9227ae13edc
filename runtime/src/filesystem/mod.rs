//! Builds the files that a container sees: its root, its mounts, /proc, /dev and /sys.

pub(crate) mod empty_mounts;
pub(crate) mod layered_mount;
pub(crate) mod mapped;
pub(crate) mod mount_points;
pub(crate) mod mounts;
pub(crate) mod rootfs;
pub(crate) mod system_mounts;
pub(crate) mod terminal;

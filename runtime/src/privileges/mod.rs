//! Decides what the program of a container may do: its user, capabilities, system calls and AppArmor profile.

pub(crate) mod apparmor;
pub(crate) mod capabilities;
pub(crate) mod seccomp;
pub(crate) mod user;

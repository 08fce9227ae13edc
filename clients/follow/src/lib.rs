//! Deploys stacks from Git repositories.
#![forbid(unsafe_code)]

// From the address of a repository to the files of a commit.
pub mod checkout;
pub mod git;
mod memory_files;
pub mod sops;

// From the files of a commit to its deploy.
mod builds;
mod restarts;
mod setback;
mod slots;
mod up;

// The loop on the leader, and what wakes it.
mod answers;
mod pace;
mod polling;
mod webhook;
pub use polling::run;
pub use webhook::webhooks;

// The logins with which registries are followed.
mod logins;
pub use logins::{CredentialHelper, renew_logins};

#[cfg(test)]
mod mutations;

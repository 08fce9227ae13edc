//! Deploys stacks from Git repositories.
#![forbid(unsafe_code)]

// From the address of a repository to the files of a commit.
pub mod checkout;
pub mod git;
pub mod sops;

#[cfg(test)]
mod mutations;

//! Decrypts files that SOPS has encrypted with age.

/// Returns the public key of an identity: `age1…`.
pub fn recipient(identity: &[u8; 32]) -> String;

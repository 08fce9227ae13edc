//! The files of one commit, as a stack file sees them.

/// The folder at which every checkout appears, so that specs do not depend on the manager or the commit.
pub const ROOT: &str = "/repository";

/// The files of one commit. The last clone deletes them.
#[derive(Clone)]
pub struct Checkout {}

impl Checkout {
    /// Decrypts the files of SOPS with this age identity when they are read.
    pub fn with_identity(self, identity: [u8; 32]) -> Self;

    /// Returns the folder on disk for a build context below [`ROOT`]. Its encrypted files stay encrypted.
    pub fn build_context(&self, path: &str) -> Result<PathBuf, ReadError>;
}

impl Files for Checkout {}

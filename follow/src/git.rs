//! Asks Git servers for commits, with none of the settings, keys and variables of this host.

/// Says whether a connection may go to an address.
pub type AddressRule = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// Whether an address is not one that only this host reaches, such as loopback or a metadata service.
pub fn is_beyond_host(address: IpAddr) -> bool;

/// The means to reach a repository.
#[derive(Clone, Default)]
pub struct GitAccess {
    /// For SSH a private key; for HTTP `TOKEN`, `USER:TOKEN` or nothing.
    pub secret: Vec<u8>,
    /// The keys of the SSH server: lines of `known_hosts`, or `TYPE KEY`.
    pub host_keys: String,
    /// Certificates in PEM format that take the place of the system's authorities.
    pub ca: String,
    /// The addresses that the server may have; `None`: all.
    pub may_reach: Option<AddressRule>,
}

/// Why a repository cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct GitError {
    message: String,
    /// Whether the same call may succeed later without a change by the user.
    pub is_passing: bool,
}

/// The client for all repositories. It keeps connections between polls.
pub struct Git {}

impl Git {
    /// Creates the client. It empties `folder`, and keeps its checkouts there.
    pub fn new(folder: PathBuf) -> io::Result<Self>;

    /// Returns the ID of the commit that a branch or tag names; empty: the default branch.
    pub async fn commit_of(&self, address: &str, reference: &str, access: &GitAccess) -> Result<String, GitError>;

    /// Downloads the commit that [`Self::commit_of`] has returned. Dropping the future ends the download.
    pub async fn check_out(&self, address: &str, reference: &str, commit: &str, access: &GitAccess) -> Result<Checkout, GitError>;
}

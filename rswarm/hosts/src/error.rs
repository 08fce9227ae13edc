//! Why an operation on the hosts of a test failed.

use std::io;

use net::NetError;

/// Why an operation on hosts failed.
#[derive(Debug, thiserror::Error)]
pub enum HostsError {
    /// A step failed.
    #[error("{what}: {source}")]
    Step {
        /// The operation that failed and its object.
        what: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// An operation on the network between the hosts failed.
    #[error("{0}: {reason}", reason = cause(.0))]
    Net(#[from] NetError),
    /// A daemon does not answer.
    #[error("the daemon of {host} does not answer; it logged last:\n{log}")]
    Silent {
        /// Name of the host.
        host: String,
        /// Last lines of its log.
        log: String,
    },
}

fn cause(error: &NetError) -> String {
    std::error::Error::source(error).map_or_else(String::new, ToString::to_string)
}

pub(crate) fn step<T>(what: impl Into<String>, result: io::Result<T>) -> Result<T, HostsError> {
    result.map_err(|source| HostsError::Step {
        what: what.into(),
        source,
    })
}

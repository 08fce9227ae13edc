//! Decides how the names of routes get and renew their certificates: by ACME, or from the authority of the cluster.
//!
//! The leader asks the [`CertificatePlanner`] for steps, carries them out, and writes each [`CertificateOutcome`] to the log
//! with [`record`]. Only the next step uses the result, so a new leader continues the same order.
//!
//! Certificates expire by the wall clock, which the time of the log may lag. So the caller passes both.

pub mod planner;
mod requests;
mod status;
pub mod step;

pub mod sources;

pub mod outcome;

pub mod accounts;
pub mod choice;
pub mod dns_job;

pub use choice::wildcard_above;
pub use dns_job::DnsAction;
pub(crate) use dns_job::is_dns_job;
pub use outcome::{AttemptFailure, CertificateOutcome, FailureCause, IssuerOutcome, record, record_issuer};
pub use planner::{CertificatePlan, CertificatePlanner, needs_registration};
pub use requests::{AcmeChanges, renew_as, update_acme};
pub use status::{CertificateStatus, status};
pub use step::{AcmeCall, AcmeStep, LeaderClocks};

//! Specs: services, networks, secrets and configs as users want them.

mod autoscale;
mod balancer;
mod cdi;
mod companion;
mod container;
mod dependencies;
mod disconnect;
mod discovery;
mod found_paths;
mod generated;
mod generic;
mod health;
mod hook;
mod host_paths;
mod image;
mod job;
mod life;
mod log;
mod log_receiver;
mod network;
mod options;
mod placement;
mod project_facts;
mod protection;
mod random_parts;
mod release;
mod route;
mod route_guards;
mod route_login;
mod route_rules;
mod secret;
mod service;
mod slot_rules;
mod socket_port;
mod stack;
mod stack_source;
mod task_port;
mod tmpfs;
mod update;
mod volume;

pub use autoscale::*;
pub use balancer::*;
pub use cdi::*;
pub use companion::*;
pub use container::*;
pub use dependencies::*;
pub use disconnect::*;
pub use discovery::*;
pub use found_paths::*;
pub use generated::*;
pub use generic::*;
pub use health::*;
pub use hook::*;
pub use image::*;
pub use job::*;
pub use life::{Life, TaskRules};
pub use log::*;
pub use log_receiver::*;
pub use network::*;
pub use options::*;
pub use placement::*;
pub use project_facts::*;
pub use protection::*;
pub use random_parts::*;
pub use release::*;
pub use route::*;
pub use route_rules::*;
pub use secret::*;
pub use service::*;
pub use slot_rules::*;
pub use socket_port::SocketPort;
pub use stack::*;
pub use stack_source::*;
pub use task_port::TaskPort;
pub use tmpfs::*;
pub use update::*;
pub use volume::*;

/// Labels of an object: names with values. They are sorted, so that equal sets are printed alike and compare as equal.
pub type Labels = std::collections::BTreeMap<String, String>;

/// Maximum length of the name of a service, network, secret, config or stack.
pub const NAME_MAX: usize = 63;
/// Maximum length of the name of a volume, which is the name of its folder.
pub const VOLUME_NAME_MAX: usize = 255;

/// The error for a name that is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "\"{name}\" cannot be the name of a {kind}: use 1 to {max} of a-z, A-Z, 0-9, \"_\", \"-\" and \".\", with a letter or digit first and last"
)]
pub struct NameError {
    /// The kind of object that should get the name, such as `service`.
    pub kind: &'static str,
    /// The invalid name, cut to 80 characters.
    pub name: String,
    /// Maximum length of names of this kind.
    pub max: usize,
}

/// Checks the name of an object. The same rule applies to all kinds of objects, except that names of volumes may be longer.
///
/// # Errors
/// [`NameError`] if the name is empty, too long, or has other characters.
pub fn check_name(kind: &'static str, name: &str) -> Result<(), NameError> {
    let max = if kind == "volume" {
        VOLUME_NAME_MAX
    } else {
        NAME_MAX
    };
    let bytes = name.as_bytes();
    let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
    let inner = bytes
        .iter()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.'));
    if edge(bytes.first()) && edge(bytes.last()) && inner && bytes.len() <= max {
        return Ok(());
    }
    Err(NameError {
        kind,
        name: name.chars().take(80).collect(),
        max,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_letters_digits_and_inner_marks() {
        for good in ["a", "web", "shop_web", "a.b-c", &"x".repeat(63)] {
            assert!(check_name("service", good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "-rf",
            "../x",
            "a/b",
            "con\n",
            "trailing.",
            "é",
            &"x".repeat(64),
        ] {
            assert!(check_name("service", bad).is_err(), "{bad}");
        }
        // Docker's volumes without a name have 64 digits.
        assert!(check_name("volume", &"x".repeat(64)).is_ok());
        assert!(check_name("volume", &"x".repeat(256)).is_err());
    }
}

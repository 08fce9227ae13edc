//! The name of a container.

use crate::spec::SpecError;

/// Checks the name that a client chose. An empty name lets the host choose one. Docker also accepts a slash before the name.
///
/// # Errors
/// The message of Docker, which some clients recognize.
pub fn check(name: &str) -> Result<(), SpecError> {
    let bare = name.strip_prefix('/').unwrap_or(name);
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ['_', '.', '-'].contains(&c);
    let is_valid = bare.len() > 1
        && bare.starts_with(|c: char| c.is_ascii_alphanumeric())
        && bare.chars().all(is_allowed);
    if name.is_empty() || is_valid {
        return Ok(());
    }
    Err(SpecError::Invalid(format!(
        "Invalid container name ({name:.200}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
    )))
}

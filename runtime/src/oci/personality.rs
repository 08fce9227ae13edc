//! Sets the execution domain of a container (personality(2)).

use serde_json::Value;

use crate::sys;

/// Execution domains with their numbers in the kernel.
const DOMAINS: [(&str, u64); 2] = [("LINUX", 0), ("LINUX32", 8)];

/// Sets the execution domain of this process and its later children.
///
/// # Errors
/// A sentence that names the unknown domain.
pub(super) fn set(value: &Value) -> Result<(), String> {
    let name = value["domain"].as_str().unwrap_or_default();
    let found = DOMAINS.iter().find(|(known, _)| *known == name);
    let (_, number) =
        found.ok_or_else(|| format!("linux.personality has the domain \"{name}\": use LINUX or LINUX32"))?;
    if value["flags"].as_array().is_some_and(|flags| !flags.is_empty()) {
        return Err("linux.personality.flags are not supported: remove them".into());
    }
    sys::oci::set_personality(*number).map_err(|e| format!("cannot set linux.personality to {name}: {e}"))
}

//! The networks that every host has.

/// The ID of `host` or `none`. No record contains these networks, so their IDs are their names in hexadecimal digits.
pub fn predefined_id(name: &str) -> String {
    let digits: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("{digits:0<64}")
}

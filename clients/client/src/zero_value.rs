//! Zero values in JSON. Docker does not tell them from absent fields.

use serde_json::Value;

/// Whether a value is the zero value of its type, which means the same as an absent field.
pub fn is_zero(json: &Value) -> bool {
    match json {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
    }
}

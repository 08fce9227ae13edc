//! Reads the priority of a process for disks (ioprio_set(2)).

use serde_json::Value;

/// The classes of priorities with their numbers in the kernel.
const CLASSES: [(&str, u32); 3] = [
    ("IOPRIO_CLASS_RT", 1),
    ("IOPRIO_CLASS_BE", 2),
    ("IOPRIO_CLASS_IDLE", 3),
];
/// Position of the class in the number for the kernel.
const CLASS_SHIFT: u32 = 13;
/// The lowest priority in a class.
const LEVEL_MAX: u64 = 7;

/// Returns the number for the kernel.
///
/// # Errors
/// A sentence that names the invalid class or level.
pub(super) fn parse(value: &Value) -> Result<u32, String> {
    let name = value["class"].as_str().unwrap_or_default();
    let class = CLASSES
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, number)| *number);
    let class =
        class.ok_or_else(|| format!("process.ioPriority has the class \"{name}\", which does not exist"))?;
    let level = value.get("priority").map_or(Some(0), Value::as_u64);
    let level = level
        .filter(|level| *level <= LEVEL_MAX)
        .and_then(|level| u32::try_from(level).ok());
    let level = level
        .ok_or_else(|| format!("process.ioPriority has a priority that is not between 0 and {LEVEL_MAX}"))?;
    Ok(class << CLASS_SHIFT | level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn class_and_level_become_one_number() {
        for (text, want) in [
            (r#"{"class": "IOPRIO_CLASS_BE", "priority": 4}"#, Ok(0x4004)),
            (r#"{"class": "IOPRIO_CLASS_IDLE"}"#, Ok(0x6000)),
            (
                r#"{"class": "IOPRIO_CLASS_BE", "priority": 8}"#,
                Err("between 0 and 7"),
            ),
            (r#"{"priority": 1}"#, Err("class \"\"")),
        ] {
            match (parse(&serde_json::from_str(text).unwrap()), want) {
                (Ok(got), Ok(want)) => assert_eq!(got, want, "{text}"),
                (Err(problem), Err(part)) => assert!(problem.contains(part), "{text}: {problem}"),
                (got, want) => panic!("{text}: {got:?}, not {want:?}"),
            }
        }
    }
}

//! Sizes as Docker prints them.

/// Prints a number of bytes as Docker does. `step` is 1024 for units such as KiB, or 1000 for units such as kB.
/// `digits` is the number of significant digits.
pub fn bytes(count: u64, step: u32, digits: usize) -> String {
    let units: [&str; 6] = if step == 1024 {
        ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]
    } else {
        ["B", "kB", "MB", "GB", "TB", "PB"]
    };
    let (mut value, mut unit) = (count as f64, 0);
    while value >= f64::from(step) && unit + 1 < units.len() {
        value /= f64::from(step);
        unit += 1;
    }
    let before = format!("{}", value.trunc()).len();
    let text = format!("{value:.*}", digits.saturating_sub(before));
    let text = if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        &text
    };
    format!("{text}{}", units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_written_as_docker_writes_them() {
        for (count, step, digits, wanted) in [
            (0, 1024, 4, "0B"),
            (1023, 1024, 4, "1023B"),
            (1536, 1024, 4, "1.5KiB"),
            (402_653_184, 1024, 4, "384MiB"),
            (8_255_000_000, 1024, 4, "7.688GiB"),
            (1500, 1000, 3, "1.5kB"),
            (123_456, 1000, 3, "123kB"),
            (2048, 1000, 4, "2.048kB"),
            (999, 1000, 4, "999B"),
            (12_345_678, 1000, 4, "12.35MB"),
            (123_456_789, 1000, 4, "123.5MB"),
            (999_960, 1000, 4, "1000kB"),
            (u64::MAX, 1000, 4, "18447PB"),
            (u64::MAX, 1000, 3, "18447PB"),
        ] {
            assert_eq!(bytes(count, step, digits), wanted, "{count}");
        }
    }
}

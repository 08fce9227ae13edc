//! Writes the fields that differ between two specs, short enough to be read.

use model::fields::short_images;
use model::spec::PROTECTION_LABEL_PREFIX;

use super::FieldChange;
use crate::words::shorten;

/// Maximum number of fields that are listed for one object.
const FIELDS_MAX: usize = 50;
/// Maximum length of a value or of a line of a config, in characters.
const VALUE_MAX: usize = 120;
/// Maximum number of equal characters that are shown before the first difference of two values.
const CONTEXT_MAX: usize = 40;

/// Leaves out the label that only repeats a changed image.
fn without_repetitions(changes: &[FieldChange]) -> Vec<&FieldChange> {
    let has_image = changes.iter().any(|change| change.path == "image");
    let label = format!("deploy.labels.{}", deploy::IMAGE_LABEL);
    Vec::from_iter(changes.iter().filter(|change| !has_image || change.path != label))
}

/// Returns a line for each field, and the lines of a config that differ.
pub fn field_lines(changes: &[FieldChange]) -> Vec<String> {
    let (changes, mut lines) = (without_repetitions(changes), Vec::new());
    for change in changes.iter().take(FIELDS_MAX) {
        lines.push(line(change));
        lines.extend((change.lines.iter()).map(|line| format!("  {}", shorten(line, VALUE_MAX))));
    }
    if changes.len() > FIELDS_MAX {
        let more = changes.len() - FIELDS_MAX;
        lines.push(format!("and {more} more fields, which --format json shows"));
    }
    lines
}

/// Returns all differences in one line.
pub fn summary(changes: &[FieldChange]) -> String {
    Vec::from_iter(without_repetitions(changes).into_iter().map(line)).join(", ")
}

fn line(change: &FieldChange) -> String {
    let path = &change.path;
    let key = model::fields::within_container(path);
    let (old, new) = (change.old.as_deref(), change.new.as_deref());
    let (old_text, new_text) = (old.unwrap_or_default(), new.unwrap_or_default());
    // A file has these labels of a mount as keys of its volume.
    let as_keys = |text: &str| text.replace(&format!("labels.{PROTECTION_LABEL_PREFIX}"), "");
    let [old_text, new_text] = match key {
        _ if key.starts_with("volumes.") => around_difference(&as_keys(old_text), &as_keys(new_text)),
        "image" => short_images(old_text, new_text),
        _ => around_difference(old_text, new_text),
    }
    .map(|text| match text.as_str() {
        "" => "\"\"".into(),
        text => shorten(text, VALUE_MAX),
    });
    let line = match (old, new) {
        (Some(_), Some(_)) => format!("{path}: {old_text} → {new_text}"),
        (None, _) => format!("+ {path}: {new_text}"),
        (_, None) => format!("- {path}: {old_text}"),
    };
    line.replace('\n', "\\n")
}

/// Cuts the equal beginning and the equal words at the end from two long values.
fn around_difference(old: &str, new: &str) -> [String; 2] {
    let both: [Vec<char>; 2] = [old, new].map(|text| text.chars().collect());
    let [a, b] = &both;
    if a.len().max(b.len()) <= CONTEXT_MAX {
        return [old.into(), new.into()];
    }
    let same = |(a, b): &(&char, &char)| a == b;
    let start = a.iter().zip(b).take_while(same).count();
    let end = (a[start..].iter().rev().zip(b[start..].iter().rev()))
        .take_while(same)
        .count();
    let tail = (a[a.len() - end..].iter()).skip_while(|c| **c != ' ').count();
    let head = start.saturating_sub(CONTEXT_MAX);
    let mark = |cut: usize, mark| if cut > 0 { mark } else { "" };
    both.map(|text| {
        let kept: String = text[head..text.len() - tail].iter().collect();
        format!("{}{kept}{}", mark(head, "…"), mark(tail, " …"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(path: &str, old: Option<&str>, new: Option<&str>) -> FieldChange {
        FieldChange {
            path: path.into(),
            old: old.map(Into::into),
            new: new.map(Into::into),
            lines: Vec::new(),
        }
    }

    #[test]
    fn a_line_shows_the_part_of_a_value_that_differs() {
        let digest = |tag: u8, c: &str| format!("web:{tag}@sha256:{}", c.repeat(64));
        let (x, e) = ("é".repeat(200), "é".repeat(CONTEXT_MAX));
        let rows = [
            ("user", None, Some("app".into()), "+ user: app".to_owned()),
            (
                "volumes./data",
                Some("labels.rswarm.volume.standby.copies=1".into()),
                Some("labels.rswarm.volume.standby.copies=2".into()),
                "volumes./data: standby.copies=1 → standby.copies=2".into(),
            ),
            (
                "environment.A",
                Some(String::new()),
                None,
                "- environment.A: \"\"".into(),
            ),
            (
                "command",
                Some("a\nb".into()),
                Some("a".into()),
                "command: a\\nb → a".into(),
            ),
            (
                "image",
                Some(digest(1, "a")),
                Some(digest(2, "b")),
                "image: web:1 → web:2".into(),
            ),
            (
                "image",
                Some(digest(1, "a")),
                Some(digest(1, "b")),
                "image: web:1@sha256:aaaaaaaaaaaa → web:1@sha256:bbbbbbbbbbbb".into(),
            ),
            (
                "a",
                Some(format!("v=1 {x}")),
                Some(format!("v=2 {x}")),
                "a: v=1 … → v=2 …".into(),
            ),
            (
                "a",
                Some(format!("{x}1")),
                Some(format!("{x}2")),
                format!("a: …{e}1 → …{e}2"),
            ),
            (
                "a",
                None,
                Some(x.clone()),
                format!("+ a: {}…", "é".repeat(VALUE_MAX - 1)),
            ),
        ];
        for (path, old, new, want) in rows {
            assert_eq!(line(&change(path, old.as_deref(), new.as_deref())), want);
        }
    }

    #[test]
    fn the_list_of_fields_has_a_bound() {
        let lines = field_lines(&vec![change("a", None, Some("1")); FIELDS_MAX + 2]);
        assert_eq!(
            lines[FIELDS_MAX..],
            ["and 2 more fields, which --format json shows"]
        );
    }
}

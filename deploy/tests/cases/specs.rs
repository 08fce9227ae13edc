//! Prints specs without their default values, so that a new field changes no case.

use std::collections::BTreeMap;
use std::fmt::Write;

use model::spec::{NetworkSpec, RouteRules, ServiceSpec, StackSpec};

/// A value in the output of `{:#?}`.
struct Printed<'a> {
    /// All its lines, without indentation.
    text: String,
    /// The type and the field, if the value is a field of a struct.
    field: Option<(&'a str, &'a str)>,
    lines: std::ops::Range<usize>,
}

/// The values that begin in each line of the output of `{:#?}`.
fn values<'a>(lines: &[&'a str]) -> Vec<Printed<'a>> {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let value = |(at, line): (usize, &&'a str)| {
        let inside = lines[at + 1..].iter().take_while(|l| depth(l) > depth(line));
        let inside = inside.count();
        let range = at..at + 1 + inside + usize::from(inside > 0);
        let parent = lines[..at].iter().rfind(|l| depth(l) < depth(line));
        let of_type = parent.and_then(|l| l.strip_suffix(" {")?.rsplit(' ').next());
        let of_type = of_type.filter(|name| name.starts_with(char::is_uppercase));
        Printed {
            text: lines[range.clone()].iter().map(|l| l.trim()).collect(),
            field: of_type.zip(line.trim().split_once(": ").map(|(name, _)| name)),
            lines: range,
        }
    };
    lines.iter().enumerate().map(value).collect()
}

/// Prints a stack without the fields that have their default value. In types without a default, it omits empty fields.
pub(crate) fn without_defaults(stack: &StackSpec) -> String {
    const EMPTY: [&str; 6] = ["[],", "{},", "\"\",", "None,", "false,", "0,"];
    let defaults = format!(
        "{:#?}",
        (
            StackSpec::default(),
            ServiceSpec::default(),
            NetworkSpec::default()
        )
    );
    let defaults = values(&defaults.lines().collect::<Vec<_>>());
    let defaults: BTreeMap<_, _> = defaults
        .iter()
        .filter_map(|v| Some((v.field?, &v.text)))
        .collect();
    let no_rules = format!("rules: {:#?},", RouteRules::default());
    let no_rules: String = no_rules.lines().map(str::trim).collect();
    let text = format!("{stack:#?}");
    let lines: Vec<&str> = text.lines().collect();
    let (mut out, mut next) = (String::new(), 0);
    for value in values(&lines) {
        let is_default = value.field.is_some_and(|field| match defaults.get(&field) {
            Some(default) => **default == value.text,
            None => EMPTY.contains(&&value.text[field.1.len() + 2..]),
        });
        // The golden file has a part for each reading.
        if is_default || value.text == no_rules || value.field == Some(("StackSpec", "reading")) {
            next = next.max(value.lines.end);
        } else if value.lines.start >= next {
            writeln!(out, "{}", lines[value.lines.start]).unwrap();
        }
    }
    out
}

#[test]
fn a_zero_is_shown_where_the_default_is_another_value() {
    let mut stack = StackSpec::default();
    stack.services.push(ServiceSpec::default());
    stack.services[0].update.parallelism = 0;
    let shown: String = without_defaults(&stack).split_whitespace().collect();
    assert_eq!(
        shown,
        "StackSpec{services:[ServiceSpec{update:UpdateConfig{parallelism:0,},},],}"
    );
}

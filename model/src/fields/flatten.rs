//! Turns a spec into a list of named values, and compares two such lists.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::time::Duration;

use ipnet::IpNet;

use crate::units::format_duration;
use crate::{Bytes, NanoCpus};

/// One field that differs between two specs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// Name of the field, such as `image` or `environment.PORT`. The names follow the keys of stack files.
    pub path: String,
    /// The earlier value; absent: the field was not set.
    pub old: Option<String>,
    /// The later value; absent: the field is not set any more.
    pub new: Option<String>,
}

/// A part of a spec. Two parts that differ give different fields.
pub trait Flatten: PartialEq {
    /// Adds the values of this part, with `path` as the beginning of their names.
    fn flatten(&self, path: &str, into: &mut Fields);

    /// Adds the values of two parts that differ. Structs leave out their equal fields, so a small change costs little.
    fn flatten_both(&self, after: &Self, path: &str, old: &mut Fields, new: &mut Fields) {
        self.flatten(path, old);
        after.flatten(path, new);
    }
}

/// The values of a spec.
#[derive(Default)]
pub struct Fields {
    values: Vec<Field>,
    /// The names of the entries of each list, in their order.
    orders: BTreeMap<String, Vec<String>>,
}

struct Field {
    path: String,
    text: String,
    /// Whether the value is zero or a default. Such a value is shown only beside another value of the same field.
    is_default: bool,
}

impl Fields {
    /// Adds a value that is always shown.
    pub(crate) fn set(&mut self, path: &str, text: impl Into<String>) {
        self.value(path, text, false);
    }

    /// Adds a value.
    pub(super) fn value(&mut self, path: &str, text: impl Into<String>, is_default: bool) {
        self.values.push(Field {
            path: path.into(),
            text: text.into(),
            is_default,
        });
    }

    /// Adds a part whose presence counts, also if all its values are defaults.
    fn present(&mut self, path: &str, part: &impl Flatten) {
        let start = self.values.len();
        part.flatten(path, self);
        match &mut self.values[start..] {
            [] => self.set(path, ""),
            all if all.iter().all(|field| field.is_default) => all[0].is_default = false,
            _ => {}
        }
    }

    /// Adds the entries of a list under their names, so that one more entry does not change the paths of the others.
    pub(super) fn entries(&mut self, path: &str, entries: impl Iterator<Item = (String, String)>) {
        let (mut order, mut counts) = (Vec::new(), BTreeMap::<String, usize>::new());
        for (name, text) in entries {
            let count = counts.entry(name.clone()).or_default();
            *count += 1;
            let name = match count {
                1 => name,
                count => format!("{name} ({count})"),
            };
            self.set(&format!("{path}.{name}"), text);
            order.push(name);
        }
        self.order(path, order);
    }

    /// Records the order of the entries of a list.
    pub(super) fn order(&mut self, path: &str, names: Vec<String>) {
        self.orders.insert(path.into(), names);
    }
}

/// Returns the path of a field of the part at `path`. A field without a name has the path of its part.
pub(crate) fn below(path: &str, name: &str) -> String {
    let dot = if path.is_empty() || name.is_empty() {
        ""
    } else {
        "."
    };
    format!("{path}{dot}{name}")
}

/// Quotes a word if its ends could not be told in a line of several words.
fn quoted(word: &str) -> String {
    if word.is_empty() || word.contains(|c: char| c.is_whitespace() || c == '"') {
        format!("{word:?}")
    } else {
        word.into()
    }
}

/// Writes a small part in one line, as `name=value` without the defaults.
pub(super) fn one_line(part: &impl Flatten) -> String {
    let mut fields = Fields::default();
    part.flatten("", &mut fields);
    let set = fields.values.iter().filter(|field| !field.is_default);
    let words = set.map(|Field { path, text, .. }| match path.as_str() {
        "" => quoted(text),
        path => format!("{path}={}", quoted(text)),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the fields that differ, ordered by path. The data of secrets and configs is not compared.
pub fn differences<T: Flatten>(before: &T, after: &T) -> Vec<Difference> {
    let (mut old, mut new) = (Fields::default(), Fields::default());
    before.flatten_both(after, "", &mut old, &mut new);
    let mut pairs: BTreeMap<&str, [Option<&Field>; 2]> = BTreeMap::new();
    for (side, fields) in [&old, &new].into_iter().enumerate() {
        for field in &fields.values {
            pairs.entry(&field.path).or_default()[side] = Some(field);
        }
    }
    let differing = pairs.into_iter().filter(|(_, pair)| match pair {
        [Some(old), Some(new)] => old.text != new.text,
        pair => pair.iter().flatten().any(|field| !field.is_default),
    });
    let values = differing.map(|(path, [old, new])| Difference {
        path: path.into(),
        old: old.map(|field| field.text.clone()),
        new: new.map(|field| field.text.clone()),
    });
    let orders = (old.orders.iter()).filter_map(|(path, was)| reordered(path, was, new.orders.get(path)?));
    values.chain(orders).collect()
}

/// The change of a list whose remaining entries have another order. It replaces tasks like any other change.
fn reordered(path: &str, old: &[String], new: &[String]) -> Option<Difference> {
    let common = |of: &[String], other: &[String]| {
        let other: BTreeSet<&String> = other.iter().collect();
        let names: Vec<&str> = (of.iter().filter(|name| other.contains(name)))
            .map(String::as_str)
            .collect();
        Some(names.join(", "))
    };
    let (old, new) = (common(old, new), common(new, old));
    (old != new).then(|| Difference {
        path: format!("{path} (order)"),
        old,
        new,
    })
}

macro_rules! numbers {
    ($($kind:ty),*) => {$(
        impl Flatten for $kind {
            fn flatten(&self, path: &str, into: &mut Fields) {
                into.value(path, self.to_string(), *self == Self::default());
            }
        }
    )*};
}
numbers!(bool, u16, u32, u64, i32, i64, f64, NanoCpus);

macro_rules! addresses {
    ($($kind:ty),*) => {$(
        impl Flatten for $kind {
            fn flatten(&self, path: &str, into: &mut Fields) {
                into.set(path, self.to_string());
            }
        }
    )*};
}
addresses!(IpAddr, Ipv4Addr, Ipv6Addr, IpNet);

impl Flatten for String {
    fn flatten(&self, path: &str, into: &mut Fields) {
        if !self.is_empty() {
            into.set(path, self);
        }
    }
}

impl Flatten for Duration {
    fn flatten(&self, path: &str, into: &mut Fields) {
        into.value(path, format_duration(*self), self.is_zero());
    }
}

impl Flatten for Bytes {
    fn flatten(&self, path: &str, into: &mut Fields) {
        // A rounded size would hide a small change.
        let short = self.to_string();
        let is_exact = short.parse::<Self>().is_ok_and(|size| size == *self);
        let text = if is_exact { short } else { format!("{}B", self.0) };
        into.value(path, text, self.0 == 0);
    }
}

impl Flatten for RangeInclusive<u16> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        into.set(path, format!("{}-{}", self.start(), self.end()));
    }
}

impl<T: Flatten> Flatten for Option<T> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        if let Some(part) = self {
            into.present(path, part);
        }
    }
}

impl<T: Flatten> Flatten for BTreeMap<String, T> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        for (name, part) in self {
            into.present(&format!("{path}.{name}"), part);
        }
    }
}

/// Adds a list of words as one value.
fn words(path: &str, words: impl Iterator<Item = String>, into: &mut Fields) {
    let words: Vec<String> = words.map(|word| quoted(&word)).collect();
    words.join(" ").flatten(path, into);
}

macro_rules! word_lists {
    ($($kind:ty),*) => {$(
        impl Flatten for $kind {
            fn flatten(&self, path: &str, into: &mut Fields) {
                words(path, self.iter().map(ToString::to_string), into);
            }
        }
    )*};
}
word_lists!(Vec<String>, BTreeSet<String>, Vec<IpNet>, Vec<IpAddr>, Vec<u16>);

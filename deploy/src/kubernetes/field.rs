//! Reads the fields of manifests, checks their types, and records which fields were read.
//!
//! A value of the wrong type is reported, and counts as absent. These messages never quote a value, which may be secret.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::node::{Position, YamlNode, YamlValue};
use crate::problem::{PROBLEMS_MAX, Problem, Report};

/// Stands for the keys of a node that needs no further check.
pub(super) const WHOLE: &str = "";

/// The problems, and the keys that were asked of each node.
pub(super) struct FieldLog {
    pub report: RefCell<Report>,
    /// A node is known by its address, because the copies of an alias share their position.
    asked: RefCell<BTreeSet<(usize, &'static str)>>,
    /// The kinds and fields that are left out without harm, each with its first place.
    harmless: RefCell<Vec<(Position, String)>>,
}

fn address(node: &YamlNode) -> usize {
    std::ptr::from_ref(node).addr()
}

impl FieldLog {
    pub(super) fn new(report: Report) -> Self {
        Self {
            report: RefCell::new(report),
            asked: RefCell::default(),
            harmless: RefCell::default(),
        }
    }

    /// The top of a document.
    pub(super) fn root<'a>(&'a self, root: &'a YamlNode) -> Field<'a> {
        Field {
            log: self,
            root,
            node: root,
            missing: None,
        }
    }

    /// Names all harmless kinds and fields in one warning. It comes first, so that the others stay in sight.
    pub(super) fn warn_of_harmless(&self) {
        let (all, mut report) = (self.harmless.take(), self.report.borrow_mut());
        let Some((at, _)) = all.first() else { return };
        let words = Vec::from_iter(all.iter().map(|(_, word)| word.as_str())).join(", ");
        let entry = report.entry(*at, "", format!("left out without harm: {words}"));
        report.warnings.insert(0, entry);
    }

    pub(super) fn asked_of(&self, node: &YamlNode) -> Vec<&'static str> {
        let (asked, node) = (self.asked.borrow(), address(node));
        asked
            .range((node, "")..(node + 1, ""))
            .map(|(_, key)| *key)
            .collect()
    }
}

/// A field of an object. It may be absent, which is the same as null.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    log: &'a FieldLog,
    root: &'a YamlNode,
    /// Its value, or the nearest value above it.
    node: &'a YamlNode,
    /// The key that `node` lacks.
    missing: Option<&'static str>,
}

impl<'a> Field<'a> {
    pub(super) fn at(self) -> Position {
        self.node.at
    }

    pub(super) fn node(self) -> Option<&'a YamlNode> {
        (self.missing.is_none() && self.node.value != YamlValue::Null).then_some(self.node)
    }

    /// The field of a node of the same object.
    pub(super) fn with(self, node: &'a YamlNode) -> Self {
        Self {
            node,
            missing: None,
            ..self
        }
    }

    pub(super) fn is_set(self) -> bool {
        self.node().is_some()
    }

    /// Whether the field is absent, or an empty text, list or mapping.
    pub(super) fn is_empty(self) -> bool {
        self.node().is_none_or(|node| {
            node.scalar().is_none_or(str::is_empty) && node.items().is_empty() && node.entries().is_empty()
        })
    }

    /// The field with one key, which may contain dots. The fields below it must be read too.
    pub(super) fn get(self, key: &'static str) -> Self {
        let found = self
            .typed("a mapping", |node| matches!(node.value, YamlValue::Map(_)))
            .and_then(|node| {
                self.log.asked.borrow_mut().insert((address(node), key));
                node.get(key)
            });
        found.map_or(
            Self {
                missing: self.missing.or(Some(key)),
                ..self
            },
            |node| self.with(node),
        )
    }

    /// Counts everything below the field as read.
    pub(super) fn accept(self) {
        if let Some(node) = self.node() {
            self.log.asked.borrow_mut().insert((address(node), WHOLE));
        }
    }

    /// Reports a problem. The fields below this one are still checked.
    pub(super) fn problem(self, message: &str) {
        let mut report = self.log.report.borrow_mut();
        if report.problems.len() <= PROBLEMS_MAX {
            let (at, path) = self.place();
            report.problem(at, &path, message);
        }
    }

    /// Reports a problem, and no further ones about unread fields below this one.
    pub(super) fn refuse(self, message: &str) {
        self.accept();
        self.problem(message);
    }

    pub(super) fn warn(self, message: &str) {
        let mut report = self.log.report.borrow_mut();
        if report.warnings.len() <= PROBLEMS_MAX {
            let (at, path) = self.place();
            report.warn(at, &path, message);
        }
    }

    /// Notes that this kind or field is left out, and that no program can notice. `word` is one of a fixed set.
    pub(super) fn harmless(self, word: &str) {
        let mut all = self.log.harmless.borrow_mut();
        if all.iter().all(|(_, known)| known != word) {
            all.push((self.at(), word.to_owned()));
        }
    }

    /// A problem at this field that is not reported.
    pub(super) fn entry(self, message: String) -> Problem {
        let (at, path) = self.place();
        self.log.report.borrow().entry(at, &path, message)
    }

    /// Reports the field if it is absent or an empty text.
    pub(super) fn required(self) -> Self {
        if self.node().is_none_or(|node| node.scalar() == Some("")) {
            self.problem("is missing");
        }
        self
    }

    fn typed(self, wanted: &str, fits: fn(&YamlNode) -> bool) -> Option<&'a YamlNode> {
        let node = self.node()?;
        if !fits(node) {
            self.refuse(&format!("must be {wanted}, not {}", node.kind()));
            return None;
        }
        Some(node)
    }

    /// A scalar as it is written. An empty text counts as absent, as in Kubernetes.
    pub(super) fn text(self) -> Option<&'a str> {
        self.typed("a single value", |node| node.scalar().is_some())?
            .scalar()
            .filter(|text| !text.is_empty())
    }

    /// The text, or an empty one.
    pub(super) fn or_empty(self) -> &'a str {
        self.text().unwrap_or_default()
    }

    /// One of these words. The first is the default.
    pub(super) fn word(self, words: &[&'static str]) -> &'static str {
        let text = self.text().unwrap_or(words[0]);
        words
            .iter()
            .copied()
            .find(|word| *word == text)
            .unwrap_or_else(|| {
                self.problem(&format!("must be one of {}", words.join(", ")));
                words[0]
            })
    }

    /// A boolean of YAML 1.1.
    pub(super) fn flag(self) -> Option<bool> {
        let truth = crate::normalise::truth(self.text()?);
        if truth.is_none() {
            self.problem("must be true or false");
        }
        truth
    }

    pub(super) fn is_true(self) -> bool {
        self.flag() == Some(true)
    }

    /// A whole number of YAML 1.1, where `0440` is octal.
    pub(super) fn number(self) -> Option<u32> {
        let text = self.text()?.replace('_', "");
        let mut bases = [("0x", 16), ("0o", 8), ("0b", 2)].into_iter();
        let prefixed = bases.find_map(|(prefix, base)| Some((text.strip_prefix(prefix)?, base)));
        let (digits, base) = prefixed.unwrap_or((&text, if text.starts_with('0') { 8 } else { 10 }));
        // Helm prints large numbers as 1e+06.
        let number = u32::from_str_radix(digits, base)
            .ok()
            .or_else(|| text.parse::<f64>().ok()?.to_string().parse().ok());
        if number.is_none() {
            self.problem(&format!("must be a whole number from 0 to {}", u32::MAX));
        }
        number
    }

    /// The number of a port. 0 counts as absent.
    pub(super) fn port(self) -> Option<u16> {
        let port = u16::try_from(self.number()?).ok();
        if port.is_none() {
            self.problem("must be a port from 1 to 65535");
        }
        port.filter(|port| *port != 0)
    }

    pub(super) fn items(self) -> Vec<Self> {
        let list = self.typed("a list", |node| matches!(node.value, YamlValue::List(_)));
        list.map_or(&[][..], YamlNode::items)
            .iter()
            .map(|item| self.with(item))
            .collect()
    }

    /// The items of a list of texts.
    pub(super) fn texts(self) -> Vec<&'a str> {
        self.items().into_iter().map(Self::or_empty).collect()
    }

    /// The entries of a mapping with free keys. They all count as read.
    pub(super) fn entries(self) -> Vec<(&'a str, Self)> {
        self.accept();
        let map = self.typed("a mapping", |node| matches!(node.value, YamlValue::Map(_)));
        map.map_or(&[][..], YamlNode::entries)
            .iter()
            .map(|entry| (entry.key.as_str(), self.with(&entry.node)))
            .collect()
    }

    /// The entries of a mapping of texts, such as labels.
    pub(super) fn pairs(self) -> Vec<(&'a str, &'a str)> {
        self.entries()
            .into_iter()
            .map(|(key, value)| (key, value.or_empty()))
            .collect()
    }

    /// Writes the text of the field, if it has one, to a path of the stack file.
    pub(super) fn copy_to(self, out: &mut YamlNode, path: &str) {
        if let Some(text) = self.text() {
            out.put(path, self.at(), text);
        }
    }

    /// Adds the texts of a list to a list of the stack file.
    pub(super) fn texts_to(self, out: &mut YamlNode, path: &str) {
        self.items()
            .iter()
            .for_each(|item| out.push_text(path, item.at(), item.or_empty()));
    }

    /// Writes a text if the field is true.
    pub(super) fn flag_to(self, out: &mut YamlNode, path: &str, text: &str) {
        if self.is_true() {
            out.put(path, self.at(), text);
        }
    }

    pub(super) fn number_to(self, out: &mut YamlNode, path: &str, default: u32) {
        out.put(path, self.at(), &self.number().unwrap_or(default).to_string());
    }

    pub(super) fn seconds_to(self, out: &mut YamlNode, path: &str, default: u32) {
        out.put(path, self.at(), &format!("{}s", self.number().unwrap_or(default)));
    }

    /// The position of the key, and a path such as `Deployment/web.spec.replicas`.
    fn place(self) -> (Position, String) {
        let name = self
            .root
            .get("metadata")
            .and_then(|metadata| metadata.text_of("name"));
        let object = [self.root.text_of("kind"), name]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("/");
        let (at, below) = search(self.root, self.root.at, self.node).unwrap_or_default();
        let missing = self.missing.map_or(String::new(), |key| format!(".{key}"));
        (
            at,
            format!("{object}{below}{missing}")
                .trim_start_matches('.')
                .to_owned(),
        )
    }
}

fn search(node: &YamlNode, at: Position, wanted: &YamlNode) -> Option<(Position, String)> {
    if std::ptr::eq(node, wanted) {
        return Some((at, String::new()));
    }
    for entry in node.entries() {
        if let Some((at, rest)) = search(&entry.node, entry.at, wanted) {
            return Some((at, format!(".{}{rest}", entry.key)));
        }
    }
    let mut items = node.items().iter().enumerate();
    items.find_map(|(i, item)| search(item, item.at, wanted).map(|(at, rest)| (at, format!("[{i}]{rest}"))))
}

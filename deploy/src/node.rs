//! Parses YAML into a tree. Nodes know their position, and scalars keep their original text.
//!
//! `0440`, `1e3` or `yes` mean different things for different keys, so the schema decides about them.

use serde::Deserialize;
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::granit_parser::ErrorKind;
use serde_saphyr::{Error, ExternalMessageSource, Spanned};

/// Largest file, in bytes.
pub const FILE_MAX: usize = 4 << 20;
/// Deepest nesting.
const DEPTH_MAX: usize = 64;
/// Most nodes of one file after all aliases are filled in. This stops files that would expand without limit (B47).
const NODES_MAX: usize = 200_000;
/// Most aliases of one file. Each one copies its anchor.
const ALIASES_MAX: usize = 1_000;
/// Most text of one file after all aliases are filled in, in bytes.
const TEXT_MAX: usize = 2 * FILE_MAX;

/// A position in one of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Position {
    /// Index of the file, from 0.
    pub file: usize,
    /// Line, from 1; 0: not known.
    pub line: u64,
    /// Column, from 1.
    pub column: u64,
}

/// A value that was read from a node, with the position of the node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Positioned<T> {
    /// The position.
    pub at: Position,
    /// The value.
    pub value: T,
}

/// A YAML value with its position.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct YamlNode {
    /// The position.
    pub at: Position,
    /// The value.
    pub value: YamlValue,
}

/// A YAML value. Numbers keep their original text.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum YamlValue {
    /// An empty value, `~` or `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number, as written.
    Number(String),
    /// Any other scalar.
    Text(String),
    /// A sequence.
    List(Vec<YamlNode>),
    /// A mapping, in the order of the file; keys are unique.
    Map(Vec<YamlEntry>),
}

/// One entry of a mapping.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct YamlEntry {
    /// The key.
    pub key: String,
    /// Position of the key.
    pub at: Position,
    /// Its value.
    pub node: YamlNode,
}

impl YamlEntry {
    /// The same key with another value.
    pub(crate) fn with(&self, node: YamlNode) -> Self {
        Self {
            key: self.key.clone(),
            at: self.at,
            node,
        }
    }
}

impl YamlNode {
    /// A node at a given position.
    pub(crate) fn new(at: Position, value: YamlValue) -> Self {
        Self { at, value }
    }

    /// A text node.
    pub(crate) fn text(at: Position, text: impl Into<String>) -> Self {
        Self::new(at, YamlValue::Text(text.into()))
    }

    /// The value of a key, if the node is a mapping that contains it.
    pub(crate) fn get(&self, key: &str) -> Option<&YamlNode> {
        self.entries().iter().find(|e| e.key == key).map(|e| &e.node)
    }

    /// The entries of a mapping; empty for other nodes.
    pub(crate) fn entries(&self) -> &[YamlEntry] {
        match &self.value {
            YamlValue::Map(all) => all,
            _ => &[],
        }
    }

    /// The items of a sequence; empty for other nodes.
    pub(crate) fn items(&self) -> &[YamlNode] {
        match &self.value {
            YamlValue::List(all) => all,
            _ => &[],
        }
    }

    /// The text of a scalar; `None` for collections and null.
    pub(crate) fn scalar(&self) -> Option<&str> {
        match &self.value {
            YamlValue::Text(t) | YamlValue::Number(t) => Some(t),
            YamlValue::Bool(true) => Some("true"),
            YamlValue::Bool(false) => Some("false"),
            YamlValue::Null | YamlValue::List(_) | YamlValue::Map(_) => None,
        }
    }

    /// The type of the value, for messages.
    pub(crate) fn kind(&self) -> &'static str {
        match &self.value {
            YamlValue::Null => "nothing",
            YamlValue::Bool(_) => "a boolean",
            YamlValue::Number(_) => "a number",
            YamlValue::Text(_) => "a text",
            YamlValue::List(_) => "a list",
            YamlValue::Map(_) => "a mapping",
        }
    }
}

/// Parses one file.
///
/// # Errors
/// The first syntax error with its position.
pub(crate) fn parse(file: usize, text: &str) -> Result<YamlNode, (Position, String)> {
    let top = Position {
        file,
        line: 1,
        column: 1,
    };
    if text.len() > FILE_MAX {
        return Err((
            top,
            format!(
                "the file has {} bytes: at most {FILE_MAX} are allowed",
                text.len()
            ),
        ));
    }
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_depth: DEPTH_MAX,
            max_nodes: NODES_MAX,
            max_events: 4 * NODES_MAX,
            max_aliases: ALIASES_MAX,
            max_documents: 1,
            // The limits above bound the work. Many services may share one anchor.
            enforce_alias_anchor_ratio: false,
            max_total_scalar_bytes: TEXT_MAX,
        },
        strict_booleans: true,
        leading_zero_numbers_as_strings: false,
        underscored_numbers_as_strings: true,
        with_snippet: false,
    };
    let raw: Spanned<Raw> = serde_saphyr::from_str_with_options(text, options).map_err(|e| {
        let at = e.location().map_or(top, |l| Position {
            file,
            line: l.line(),
            column: l.column(),
        });
        (at, exceeded_limit(&e).unwrap_or_else(|| sentence(&e.to_string())))
    })?;
    Ok(raw_node(file, text, raw))
}

/// Says which limit a file exceeds; `None` for other errors.
fn exceeded_limit(error: &Error) -> Option<String> {
    const DOCUMENTS: &str = "the file has more than one YAML document: remove the line \"---\" between them, or write several files";
    let too_deep =
        || format!("the values are nested more than {DEPTH_MAX} levels deep, which is the maximum");
    let too_many = || {
        format!(
            "the file has more than {NODES_MAX} values when its aliases are filled in, which is the maximum: use fewer aliases, or split the stack"
        )
    };
    match error {
        Error::MultipleDocuments { .. } => Some(DOCUMENTS.into()),
        Error::AliasError { error, .. } => exceeded_limit(error),
        Error::AliasReplayLimitExceeded { .. } | Error::AliasExpansionLimitExceeded { .. } => Some(too_many()),
        Error::AliasReplayStackDepthExceeded { .. } => Some(too_deep()),
        Error::ExternalMessage { source, .. } => {
            matches!(&**source, ExternalMessageSource::Parser(e) if *e.kind() == ErrorKind::RecursionLimitExceeded).then(too_deep)
        }
        Error::Budget { breach, .. } => Some(match breach {
            BudgetBreach::Depth { .. } => too_deep(),
            BudgetBreach::Nodes { .. } | BudgetBreach::Events { .. } => too_many(),
            BudgetBreach::Aliases { .. } => {
                format!("the file has more than {ALIASES_MAX} aliases, which is the maximum: split the stack")
            }
            BudgetBreach::ScalarBytes { .. } => format!(
                "the file has more than {TEXT_MAX} bytes of text when its aliases are filled in, which is the maximum: use fewer aliases, or split the stack"
            ),
            BudgetBreach::Documents { .. } => DOCUMENTS.into(),
            _ => "the file has too many anchors, aliases or merge keys: use fewer, or split the stack".into(),
        }),
        _ => None,
    }
}

/// The message of the YAML parser without its position and error code.
fn sentence(message: &str) -> String {
    let line = message.lines().next().unwrap_or_default();
    let line = line.strip_prefix("error: ").unwrap_or(line);
    let line = match line.split_once(": ") {
        Some((head, tail)) if head.starts_with("line ") => tail,
        _ => line,
    };
    let line = line.find(" at line ").map_or(line, |i| &line[..i]);
    // The parser's advice is meant for programmers.
    let line = line.find(", set ").map_or(line, |i| &line[..i]);
    line.to_owned()
}

enum Raw {
    Null,
    Bool(bool),
    Number(String),
    Text(String),
    List(Vec<Spanned<Raw>>),
    Map(Vec<(Spanned<String>, Spanned<Raw>)>),
}

fn raw_node(file: usize, text: &str, raw: Spanned<Raw>) -> YamlNode {
    let place = |l: &serde_saphyr::Location| Position {
        file,
        line: l.line(),
        column: l.column(),
    };
    let at = place(&raw.referenced);
    let span = raw.defined.span();
    let written = || {
        let from = usize::try_from(span.byte_offset()?).ok()?;
        let len = usize::try_from(span.byte_len()?).ok()?;
        text.get(from..from.checked_add(len)?)
            .map(|t| t.trim().to_owned())
    };
    let value = match raw.value {
        Raw::Null => YamlValue::Null,
        Raw::Bool(b) => YamlValue::Bool(b),
        Raw::Number(n) => YamlValue::Number(written().filter(|w| is_number(w)).unwrap_or(n)),
        Raw::Text(t) => YamlValue::Text(t),
        Raw::List(all) => YamlValue::List(all.into_iter().map(|r| raw_node(file, text, r)).collect()),
        Raw::Map(all) => YamlValue::Map(
            all.into_iter()
                .map(|(key, r)| YamlEntry {
                    at: place(&key.referenced),
                    key: key.value,
                    node: raw_node(file, text, r),
                })
                .collect(),
        ),
    };
    YamlNode { at, value }
}

/// Whether the text is the number itself, without an anchor or tag before it.
fn is_number(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) && !text.contains(char::is_whitespace)
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("a YAML value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Raw, D::Error> {
        from.deserialize_any(self)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Raw, E> {
        Ok(Raw::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Raw, E> {
        Ok(Raw::Number(value.to_string()))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Raw, E> {
        Ok(Raw::Number(value.to_string()))
    }

    fn visit_i128<E: de::Error>(self, value: i128) -> Result<Raw, E> {
        Ok(Raw::Number(value.to_string()))
    }

    fn visit_u128<E: de::Error>(self, value: u128) -> Result<Raw, E> {
        Ok(Raw::Number(value.to_string()))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Raw, E> {
        Ok(Raw::Number(value.to_string()))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Raw, E> {
        Ok(Raw::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Raw, A::Error> {
        let mut all = Vec::new();
        while let Some(item) = seq.next_element()? {
            all.push(item);
        }
        Ok(Raw::List(all))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Raw, A::Error> {
        let mut all = Vec::new();
        while let Some(entry) = map.next_entry()? {
            all.push(entry);
        }
        Ok(Raw::Map(all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(node: &YamlNode) -> String {
        match &node.value {
            YamlValue::Null => "~".into(),
            YamlValue::Bool(b) => format!("b{b}"),
            YamlValue::Number(n) => format!("n{n}"),
            YamlValue::Text(t) => format!("{t:?}"),
            YamlValue::List(l) => format!("[{}]", l.iter().map(show).collect::<Vec<_>>().join(" ")),
            YamlValue::Map(m) => format!(
                "{{{}}}",
                m.iter()
                    .map(|e| format!("{}@{}:{}={}", e.key, e.at.line, e.at.column, show(&e.node)))
                    .collect::<Vec<_>>()
                    .join(" ")
            ),
        }
    }

    #[test]
    fn a_file_beyond_a_limit_is_told_the_limit() {
        let indented: String = (0..100).map(|n| format!("{}a:\n", " ".repeat(n))).collect();
        let doubled: String = (1..30)
            .map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1))
            .collect();
        let aliases = |text: &str, n: usize| format!("a: &a {text}\nb: [{}]", "*a,".repeat(n));
        for (text, part) in [
            (indented, "more than 64 levels"),
            (
                format!("a: {}{}", "[".repeat(1000), "]".repeat(1000)),
                "more than 64 levels",
            ),
            (format!("a0: &a0 x\n{doubled}"), "more than 200000 values"),
            (aliases("x", ALIASES_MAX + 1), "more than 1000 aliases"),
            (aliases(&"x".repeat(10_000), 900), "bytes of text"),
            ("a: 1\n---\nb: 2".into(), "more than one YAML document"),
        ] {
            // Commands parse on the main thread. The stack of a test is too small for the deepest file in a debug build.
            let thread = std::thread::Builder::new().stack_size(8 << 20);
            let parsed = thread
                .spawn(move || parse(0, &text).err())
                .unwrap()
                .join()
                .unwrap();
            let said = parsed.map(|(_, said)| said).unwrap_or_default();
            assert!(said.contains(part), "{part}: {said}");
        }
        assert!(parse(0, &aliases("x", ALIASES_MAX)).is_ok());
    }

    #[test]
    fn scalars_keep_their_text_and_nodes_their_position() {
        for (text, want) in [
            ("a: 0440", "{a@1:1=n0440}"),
            ("a: 0o440", "{a@1:1=n0o440}"),
            ("a: &x 3.10\nb: *x", "{a@1:1=n3.10 b@2:1=n3.10}"),
            ("a: 1e3", "{a@1:1=n1e3}"),
            ("a: 1_000", "{a@1:1=\"1_000\"}"),
            ("a: '5'", "{a@1:1=\"5\"}"),
            ("a: yes", "{a@1:1=\"yes\"}"),
            ("a: true\nb:\nc: ~", "{a@1:1=btrue b@2:1=~ c@3:1=~}"),
            ("a: 22:22", "{a@1:1=\"22:22\"}"),
            ("a: [1, x]\n80: y", "{a@1:1=[n1 \"x\"] 80@2:1=\"y\"}"),
            (
                "x: &b {k: 1, l: 2}\na:\n  <<: *b\n  l: 3",
                "{x@1:1={k@1:8=n1 l@1:14=n2} a@2:1={l@4:3=n3 k@3:7=n1}}",
            ),
            ("a: 2026-01-01", "{a@1:1=\"2026-01-01\"}"),
            ("é: 07\nb: 08", "{é@1:1=n07 b@2:1=n08}"),
            ("a: |\n  two\n  lines\n", "{a@1:1=\"two\\nlines\\n\"}"),
            ("a: .5\nb: -1\nc: +2", "{a@1:1=n.5 b@2:1=n-1 c@3:1=n+2}"),
        ] {
            let got = parse(0, text);
            assert_eq!(got.as_ref().map(show), Ok(want.to_owned()), "{text}");
        }
    }

    #[test]
    fn invalid_yaml_is_refused_with_its_position() {
        let bomb = {
            let mut t = String::from("a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n");
            for i in 1..12 {
                let p = format!("*a{}", i - 1);
                t.push_str(&format!("a{i}: &a{i} [{}]\n", [p.as_str(); 10].join(",")));
            }
            t
        };
        for (text, line) in [
            ("a: 1\na: 2", 2),
            ("a: [1", 0),
            ("a:\n\t- b", 2),
            ("a: *nowhere", 1),
            ("a: 1\n---\nb: 2", 0),
            (bomb.as_str(), 0),
            (&"[".repeat(10_000), 1),
            (&format!("a: {}", "x".repeat(FILE_MAX)), 1),
        ] {
            let (at, message) = parse(0, text).expect_err(&text[..text.len().min(40)]);
            assert!(line == 0 || at.line == line, "{at:?} {message}");
            assert!(message.len() < 300, "{message}");
        }
    }
}

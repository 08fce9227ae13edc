//! Tests of the YAML parser.

use super::*;
use crate::node::YamlValue;

fn show(node: &YamlNode) -> String {
    match &node.value {
        YamlValue::Null => "~".into(),
        YamlValue::Bool(b) => format!("b{b}"),
        YamlValue::Number(n) => format!("n{n}"),
        YamlValue::Text(t) => format!("{t:?}"),
        YamlValue::List(l) => format!("[{}]", l.iter().map(show).collect::<Vec<_>>().join(" ")),
        YamlValue::Map(m) => {
            let entries = m
                .iter()
                .map(|e| format!("{}@{}:{}={}", e.key, e.at.line, e.at.column, show(&e.node)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(" "))
        }
    }
}

/// The documents with their cleared keys, and then all messages.
fn parsed(text: &str) -> String {
    let mut report = Report::default();
    let documents = parse(0, text, &mut report).unwrap_or_default();
    let mut parts = Vec::new();
    for document in documents {
        parts.push(show(&document.tree));
        parts.extend(document.cleared.iter().map(|path| format!("!{}", path.join("."))));
    }
    let messages = report.finish().unwrap_or_else(|problems| problems);
    parts.extend(messages.iter().map(ToString::to_string));
    parts.join(" ")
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
        ("a: 2026-01-01", "{a@1:1=\"2026-01-01\"}"),
        ("é: 07\nb: 08", "{é@1:1=n07 b@2:1=n08}"),
        ("a: |\n  two\n  lines\n", "{a@1:1=\"two\\nlines\\n\"}"),
        ("a: .5\nb: -1\nc: +2", "{a@1:1=n.5 b@2:1=n-1 c@3:1=n+2}"),
        ("[!!str 5, !!int '5', !!binary aGk=]", "[\"5\" n5 \"hi\"]"),
        ("a: 1\n---\nb: 2", "{a@1:1=n1} {b@3:1=n2}"),
        // An own key wins, and then the first merged one.
        (
            "- &b {k: 1, l: 2}\n- {<<: *b, l: 3}",
            "[{k@1:7=n1 l@1:13=n2} {l@2:12=n3 k@1:7=n1}]",
        ),
        ("<<: [{k: 1}, {k: 2}]\n<<: {k: 3}", "{k@1:7=n1}"),
        ("a: !reset\nb: {c: !override 1}", "{b@2:1={c@2:5=n1}} !a !b.c"),
        (
            "x: &x {k: !reset 1}\na: {<<: *x}",
            "{x@1:1={} a@2:1={}} !x.k !a.k",
        ),
        ("a: [{b: !reset 1}, !reset 2]", "{a@1:1=[{}]}"),
        (
            "a: |\n  \u{a0}x\nb: 'y\n \u{a0}z'",
            "{a@1:1=\"\\u{a0}x\\n\" b@3:1=\"y \\u{a0}z\"}",
        ),
    ] {
        assert_eq!(parsed(text), want, "{text}");
    }
}

#[test]
fn a_wrong_text_is_told_its_cause_and_position() {
    for (text, part) in [
        (
            "a: 1\na: 2\nb: 1\nb: 2",
            ":2:1: a: the key is already in line 1: remove one of the two :4:1: b:",
        ),
        ("a: [1", ":1:4: the bracket [ is not closed"),
        ("a:\n\t- b", ":2:2: the line is indented with a tab"),
        (
            "a:\n  b: 1\n\u{a0} c: 2",
            ":3:1: this is a no-break space (U+00A0)",
        ),
        ("a:\u{a0}1\nb: 2", ":1:3: this is a no-break space"),
        ("a: |\n  x\n\u{a0}b: 1", ":3:1: this is a no-break space"),
        ("a: *nowhere", ":1:4: no anchor above"),
        ("a: &a [*a]", ":1:8: the alias is inside"),
        ("a: b: c", "a key cannot stand here"),
        ("a:\n    b: 1\n  c: 2", "check its indentation"),
        ("a: \"x\nb: 1", "is not closed"),
        ("a: \"\\d\"", "use single quotes"),
        ("```yaml\na: 1", "a fence of Markdown"),
        ("a: 1\n<<<<<<< HEAD\nb: 2", "merge conflict"),
        ("a: @x", "cannot begin with @"),
        ("a: {{ x }}", "a key must be a text"),
        ("<<: x", "<< needs the alias of a mapping"),
        ("a: !overide [1]", "the tag !overide has no effect"),
        ("a: !!binary '*'", "not a text in Base64"),
    ] {
        let said = parsed(text);
        assert!(said.contains(part), "{text}: {said}");
    }
}

#[test]
fn a_file_beyond_a_limit_is_told_the_limit() {
    let indented: String = (0..100).map(|n| format!("{}a:\n", " ".repeat(n))).collect();
    let chain = |last: usize, list: &str| -> String {
        let link = |n: usize| format!("a{n}: &a{n} [{}]\n", list.replace('*', &format!("*a{}", n - 1)));
        format!("a0: &a0 x\n{}", (1..last).map(link).collect::<String>())
    };
    let aliases = |text: &str, n: usize| format!("a: &a {text}\nb: [{}]", "*a,".repeat(n));
    for (text, part) in [
        (indented, "more than 64 levels"),
        ("[".repeat(10_000), "more than 64 levels"),
        (chain(100, "*"), "more than 64 levels"),
        (chain(40, "*, *, *, *"), "more than 1000000 values"),
        (aliases(&"x".repeat(10_000), 4_000), "bytes of text"),
        (
            "---\na: 1\n".repeat(DOCUMENTS_MAX + 1),
            "more than 64 YAML documents",
        ),
        ("x".repeat(FILE_MAX + 1), "more than 4194304 bytes"),
        (
            format!("? {}\n: 1", "k".repeat(5_000)),
            "a key has more than 4096 bytes",
        ),
        (
            (0..10_001).map(|n| format!("k{n}: !reset\n")).collect(),
            "more than 10000 keys",
        ),
    ] {
        assert!(parsed(&text).contains(part), "{part}");
    }
    assert!(!parsed(&aliases("x", 5_000)).contains("maximum"));
}

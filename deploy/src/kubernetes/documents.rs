//! Finds the documents in files of manifests.

use crate::files::Source;
use crate::node::{Position, YamlNode, YamlValue};
use crate::problem::Report;
use crate::yaml::{MANIFESTS_MAX, NODES_MAX, TEXT_MAX, YamlFailure, try_parse};

/// Helm begins a line of its output with this comment. A `{{` in such a text is meant for another program.
pub const RENDERED_MARK: &str = "# Source: ";
const UNRENDERED: &str =
    "this is a template that was not rendered: give the folder of its chart to `rswarm up -f`";
/// Most templates and syntax errors that are named in one file. The file is parsed again after each.
const BROKEN_MAX: usize = 16;

/// Whether a text has Kubernetes manifests, and is no stack file. It may have mistakes.
pub fn is_manifests(text: &str) -> bool {
    if !text.contains("apiVersion") && !text.contains("metadata") {
        return false;
    }
    let begins_line = |key| text.split(['\n', '\r']).any(|line| line.starts_with(key));
    let mut report = Report::default();
    report.of_manifests = true;
    let is_manifest = |tree: &YamlNode| {
        let has = |key: &str| tree.get(key).is_some();
        has("apiVersion") || (has("kind") && has("metadata") && !has("services"))
    };
    begins_line("apiVersion:")
        || documents(0, &separated(text), &mut report)
            .unwrap_or_else(|_| readable_documents(0, text, &mut report))
            .iter()
            .any(is_manifest)
}

/// Adds the separators that kubectl leaves out between objects in JSON. The lines keep their numbers.
fn separated(text: &str) -> String {
    if text.starts_with('{') && !text.starts_with("{{") {
        text.replace("\r\n", "\n").replace("}\n{", "}\n--- {")
    } else {
        text.to_owned()
    }
}

fn documents(file: usize, text: &str, report: &mut Report) -> Result<Vec<YamlNode>, YamlFailure> {
    let parsed = try_parse(file, text, report)?;
    Ok(parsed.into_iter().map(|document| document.tree).collect())
}

/// Reports the documents that are templates or have a syntax error, and returns the others.
fn readable_documents(file: usize, text: &str, report: &mut Report) -> Vec<YamlNode> {
    let mut text = separated(text);
    for _ in 0..BROKEN_MAX {
        let known = report.problems.len();
        let parsed = documents(file, &text, report);
        let action = report
            .problems
            .get(known)
            .and_then(|first| action_near(file, &text, first.line));
        report.lacks_documents |= action.is_some() || parsed.is_err();
        let at = match (action, parsed) {
            (Some(at), _) => {
                report.problems.truncate(known);
                report.problem(at, "", UNRENDERED);
                at
            }
            (None, Err(YamlFailure::Syntax(at))) => at,
            (None, Err(YamlFailure::Limit)) => break,
            (None, Ok(trees)) => return trees,
        };
        text = without_document(&text, at);
    }
    Vec::new()
}

/// Whether a line begins or ends a document.
fn is_separator(line: &str) -> bool {
    matches!(line.split([' ', '\t']).next(), Some("---" | "..."))
}

/// Empties the document that has a mistake at this position. The other lines keep their numbers.
fn without_document(text: &str, at: Position) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let lines = || (1_u64..).zip(text.lines());
    let starts = || lines().filter_map(|(number, line)| is_separator(line).then_some(number));
    // A mistake that the parser notices at a separator belongs to the document above.
    let is_above = |start: &u64| (*start, 1) < (at.line, at.column);
    let first = starts().take_while(is_above).last().unwrap_or(1);
    let end = starts().find(|start| !is_above(start)).unwrap_or(u64::MAX);
    lines()
        .flat_map(|(number, line)| {
            if number == first {
                ["---", "\n"]
            } else if (first..end).contains(&number) {
                ["", "\n"]
            } else {
                [line, "\n"]
            }
        })
        .collect()
}

/// The documents of all files that have content. A `List` gives its items.
pub(super) fn read(sources: &[Source], report: &mut Report) -> Vec<YamlNode> {
    report.of_manifests = true;
    let (mut all, mut nodes, mut bytes) = (Vec::new(), 0, 0);
    for source in sources {
        let file = report.file(&source.name);
        let is_rendered = source.text.lines().any(|line| line.starts_with(RENDERED_MARK));
        for tree in readable_documents(file, &source.text, report) {
            let size = tree.size();
            (nodes, bytes) = (nodes + size.0, bytes + size.1);
            match quoted_action(&tree).filter(|_| !is_rendered) {
                Some(at) => {
                    report.lacks_documents = true;
                    report.problem(at, "", UNRENDERED);
                }
                None => add(tree, &mut all),
            }
        }
        if all.len() > MANIFESTS_MAX || nodes > NODES_MAX || bytes > TEXT_MAX {
            let message = format!(
                "the manifests have more than {MANIFESTS_MAX} objects, {NODES_MAX} values or {TEXT_MAX} bytes, which is the maximum: split the stack"
            );
            report.problem(
                Position {
                    file,
                    ..Position::default()
                },
                "",
                message,
            );
            return Vec::new();
        }
    }
    all
}

fn add(mut tree: YamlNode, all: &mut Vec<YamlNode>) {
    let is_list = tree.text_of("kind").is_some_and(|kind| kind.ends_with("List"))
        && tree
            .get("items")
            .is_some_and(|items| matches!(items.value, YamlValue::List(_) | YamlValue::Null));
    if is_list {
        if let Some(YamlValue::List(items)) = tree.take("items").map(|items| items.value) {
            items.into_iter().for_each(|item| add(item, all));
        }
    } else if tree.value != YamlValue::Null {
        all.push(tree);
    }
}

/// The `{{` that has caused a mistake of YAML in this line. The parser may notice it one line later.
fn action_near(file: usize, text: &str, wrong: u64) -> Option<Position> {
    let mut near = (1..=wrong)
        .zip(text.lines())
        .filter(|(line, text)| line + 1 >= wrong || text.starts_with("{{"));
    near.find_map(|(line, text)| {
        Some(Position {
            file,
            line,
            column: text.find("{{")? as u64 + 1,
        })
    })
}

/// A value such as `"{{ .Values.tag }}"`. Annotations and whole files may have templates for other programs.
fn quoted_action(node: &YamlNode) -> Option<Position> {
    if let Some((_, action)) = node
        .scalar()
        .filter(|text| !text.contains('\n'))
        .and_then(|text| text.split_once("{{"))
    {
        return [".Values.", ".Release.", ".Chart."]
            .iter()
            .any(|word| action.contains(word))
            .then_some(node.at);
    }
    let values = node
        .entries()
        .iter()
        .filter(|entry| entry.key != "annotations")
        .map(|entry| &entry.node);
    values.chain(node.items()).find_map(quoted_action)
}

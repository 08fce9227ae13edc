//! Compares two renderings of a chart, to find the values that it makes up.
//!
//! It compares the stack files, so annotations with checksums and skipped objects may differ.

use super::Rewritten;
use crate::node::YamlNode;
use crate::problem::Report;

const DIFFERS: &str = "differs each time the chart is rendered, so each deploy would change it: give it a fixed value with --set or --values";

/// Marks the secrets that differ as generated, and reports all other differences.
pub(super) fn compare(first: &mut Rewritten, second: &Rewritten, report: &mut Report) {
    differences(&first.tree, &second.tree, "", report);
    for file in first.files.iter_mut().filter(|file| !second.files.contains(file)) {
        let other = second
            .files
            .iter()
            .find(|other| other.section == file.section && other.key == file.key);
        file.second_data = other.map(|other| other.data.clone());
        let top = first.tree.at;
        let declared = first.tree.child(file.section, top).child(&file.key, top);
        if file.section == "secrets" {
            declared.put("generated", declared.at, "true");
        } else {
            report.problem(declared.at, &format!("configs.{}", file.key), DIFFERS);
        }
    }
}

fn differences(first: &YamlNode, second: &YamlNode, path: &str, report: &mut Report) {
    if first.scalar() != second.scalar()
        || first.items().len() != second.items().len()
        || first.entries().len() < second.entries().len()
    {
        return report.problem(first.at, path, DIFFERS);
    }
    for (i, (a, b)) in first.items().iter().zip(second.items()).enumerate() {
        differences(a, b, &format!("{path}[{i}]"), report);
    }
    for entry in first.entries() {
        let path = format!("{path}{}{}", if path.is_empty() { "" } else { "." }, entry.key);
        match second.get(&entry.key) {
            Some(other) => differences(&entry.node, other, &path, report),
            None => report.problem(entry.at, &path, DIFFERS),
        }
    }
}

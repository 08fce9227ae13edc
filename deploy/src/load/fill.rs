//! Fills variables into the values of a tree, never into its keys.

use super::ProjectLoader;
use crate::interpolate::{Vars, interpolate};
use crate::node::{YamlNode, YamlValue};

/// The way to a value. It becomes a text only for a message.
pub(super) enum ValuePath<'a> {
    Key(Option<&'a ValuePath<'a>>, &'a str),
    Item(Option<&'a ValuePath<'a>>, usize),
}

fn text_of(path: Option<&ValuePath<'_>>) -> String {
    match path {
        None => String::new(),
        Some(ValuePath::Key(None, key)) => (*key).to_owned(),
        Some(ValuePath::Key(outer, key)) => format!("{}.{key}", text_of(*outer)),
        Some(ValuePath::Item(outer, index)) => format!("{}[{index}]", text_of(*outer)),
    }
}

impl ProjectLoader<'_> {
    pub(super) fn fill(&mut self, node: &mut YamlNode, vars: Vars<'_>, path: Option<&ValuePath<'_>>) {
        match &mut node.value {
            YamlValue::Text(text) if text.contains('$') && self.count((0, 0)) => {
                let mut unset = |name: &str| self.report.unset(node.at, &text_of(path), name);
                match interpolate(text, vars, self.project.reading, &mut unset) {
                    Ok(filled) => {
                        self.count((0, filled.len()));
                        *text = filled;
                    }
                    Err(mut message) => {
                        let path = text_of(path);
                        if path.starts_with("secrets.") && path.contains(".content") {
                            // The message may quote the value.
                            message = "has a variable that cannot be filled in: set it, or write $$ for a dollar sign".to_owned();
                        }
                        self.report.unfilled(node.at, &path, message);
                        node.value = YamlValue::Null;
                    }
                }
            }
            YamlValue::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.fill(item, vars, Some(&ValuePath::Item(path, index)));
                }
            }
            YamlValue::Map(entries) => {
                for entry in entries {
                    self.fill(&mut entry.node, vars, Some(&ValuePath::Key(path, &entry.key)));
                }
            }
            YamlValue::Text(_) | YamlValue::Null | YamlValue::Bool(_) | YamlValue::Number(_) => {}
        }
    }
}

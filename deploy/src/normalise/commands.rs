//! Brings commands into their long form, a list of words.

use model::spec::Reading;

use super::long_form;
use super::trail::KeyTrail;
use crate::node::{YamlNode, YamlValue};
use crate::problem::Report;
use crate::schema::Shape;

/// The words of `command` or `entrypoint`.
pub(super) fn command(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    let YamlValue::Text(text) = &node.value else {
        return long_form(node, &Shape::TextOrTexts, path, report);
    };
    let split = match report.reading {
        Reading::Swarm => shlex::split(text).map(|words| (words, None)),
        Reading::Compose => split_like_compose(text),
    };
    let Some((words, operator)) = split else {
        report.problem(node.at, &path.to_string(), "a quote is not closed");
        return None;
    };
    if let Some(operator) = operator {
        let message = format!(
            "the command ends at \"{operator}\", as in Compose, because no shell runs it: write sh -c \"…\""
        );
        report.warn(node.at, &path.to_string(), message);
    }
    let words = words.into_iter().map(|word| YamlNode::text(node.at, word));
    Some(YamlNode::new(node.at, YamlValue::List(words.collect())))
}

/// Splits a command as Compose does: `#` begins no comment, `\n` and `\t` are white space inside a word, `$(…)` and
/// backquotes stay one word, and an operator of the shell ends the command. Returns the words and that operator, or `None`
/// if a quote is open.
fn split_like_compose(text: &str) -> Option<(Vec<String>, Option<char>)> {
    let (mut words, mut word) = (Vec::new(), None::<String>);
    // The character that ends the open quote.
    let mut open = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let kept = match (c, open) {
            ('\\', _) if open != Some('\'') => Some(match chars.next()? {
                'n' => '\n',
                't' => '\t',
                other => other,
            }),
            (_, Some(end)) if c == end => {
                open = None;
                matches!(c, '`' | ')').then_some(c)
            }
            (_, Some(_)) => Some(c),
            ('\'' | '"' | '`', None) => {
                open = Some(c);
                (c == '`').then_some(c)
            }
            ('(', None) => {
                open = Some(')');
                Some(c)
            }
            (' ' | '\t' | '\r' | '\n', None) => {
                words.extend(word.take());
                continue;
            }
            (';' | '&' | '|' | '<' | '>', None) => {
                // In `2>log`, the number belongs to the operator.
                words.extend(word.filter(|word| c != '>' || !word.starts_with(|d: char| d.is_ascii_digit())));
                return Some((words, Some(c)));
            }
            (_, None) => Some(c),
        };
        word.get_or_insert_default().extend(kept);
    }
    words.extend(word);
    open.is_none().then_some((words, None))
}

/// The `test` of a check. A shell runs a text.
pub(super) fn test(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    if let YamlValue::Text(text) = &node.value {
        let words = ["CMD-SHELL", text].map(|word| YamlNode::text(node.at, word));
        return Some(YamlNode::new(node.at, YamlValue::List(words.into())));
    }
    let found = long_form(node, &Shape::Texts, path, report)?;
    let first = found.items().first().and_then(YamlNode::scalar);
    if matches!(first, None | Some("NONE" | "CMD" | "CMD-SHELL")) {
        return Some(found);
    }
    report.problem(
        node.at,
        &path.to_string(),
        "must begin with NONE, CMD or CMD-SHELL",
    );
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compose_splits_a_command_without_a_shell() {
        for (text, expected) in [
            ("a #b  c", Some((&["a", "#b", "c"][..], None))),
            (
                r#"a "x\ny\"" w\ e 'a\b' """#,
                Some((&["a", "x\ny\"", "w e", "a\\b", ""], None)),
            ),
            ("a `b c` $(d e)", Some((&["a", "`b c`", "$(d e)"], None))),
            ("sh -c 'a && b'", Some((&["sh", "-c", "a && b"], None))),
            ("a && b", Some((&["a"], Some('&')))),
            ("a b; c", Some((&["a", "b"], Some(';')))),
            ("a 2>log", Some((&["a"], Some('>')))),
            ("", Some((&[], None))),
            ("a 'b", None),
            ("a \\", None),
        ] {
            let expected =
                expected.map(|(words, end)| (words.iter().map(|w| (*w).to_owned()).collect(), end));
            assert_eq!(split_like_compose(text), expected, "{text}");
        }
    }
}

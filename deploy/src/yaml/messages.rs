//! Says in plain words why a text is not YAML.

use std::ops::Range;

use granit_parser::{ErrorKind, ScanError};

use super::DEPTH_MAX;
use crate::node::Position;
use crate::problem::Report;

pub(super) fn too_deep() -> String {
    format!("the values are nested more than {DEPTH_MAX} levels deep, which is the maximum")
}

/// The cause of a syntax error, and the way out.
pub(super) fn syntax(error: &ScanError, text: &str) -> String {
    use ErrorKind as Kind;
    const TAB: &str = "the line is indented with a tab, which YAML does not allow: use spaces";
    let line = text
        .lines()
        .nth(error.marker().line().saturating_sub(1))
        .unwrap_or_default();
    if ["<<<<<<<", "=======", ">>>>>>>"]
        .iter()
        .any(|mark| line.starts_with(mark))
    {
        return "the line is the mark of a merge conflict: resolve the conflict".to_owned();
    }
    if line.starts_with("```") {
        return "the line is a fence of Markdown: remove the lines with ```".to_owned();
    }
    let sentence = match error.kind() {
        Kind::RecursionLimitExceeded => return too_deep(),
        Kind::UnclosedFlowCollection { open } => return format!("the bracket {open} is not closed"),
        Kind::MismatchedFlowCollectionEnd { open, close } => {
            return format!("the bracket {open} is closed by {close}");
        }
        Kind::UnexpectedCharacter { character } if character.is_ascii_graphic() => {
            return format!("a value cannot begin with {character}: put it in quotes");
        }
        Kind::UnexpectedCharacter { character } => {
            return format!(
                "YAML does not allow the character U+{:04X}: remove it",
                u32::from(*character)
            );
        }
        _ if line.trim_start_matches(' ').starts_with('\t') => TAB,
        Kind::TabInBlockIndentation | Kind::TabInIndentation | Kind::TabAtBlockScalarStart => TAB,
        Kind::TabNotAllowed
        | Kind::TabInPlainScalar
        | Kind::InvalidMappingValueWhitespace
        | Kind::InvalidBlockEntryWhitespace => "YAML does not allow a tab here: use a space",
        Kind::UnknownAnchor => {
            "no anchor above has the name of this alias: define it with &NAME, or put a text that begins with * in quotes"
        }
        Kind::MissingAnchorOrAliasName => {
            "a name must follow * and &: put a text that begins with them in quotes"
        }
        Kind::InvalidIndentation
        | Kind::ExpectedBlockMappingKey
        | Kind::ExpectedBlockSequenceEntry
        | Kind::BlockSequenceEntryNotAllowed
        | Kind::InvalidBlockScalarIndent
        | Kind::InvalidFlowScalarIndent
        | Kind::ExpectedDocumentStart => {
            "the line does not fit the lines above: check its indentation, and whether it needs a key or a \"- \""
        }
        Kind::MappingValueNotAllowed | Kind::MappingKeyNotAllowed | Kind::InvalidColonPlacement => {
            "a key cannot stand here: check the indentation and the colon of the line above, or put a value that contains \": \" in quotes"
        }
        Kind::SimpleKeyExpected | Kind::InvalidSimpleKey => {
            "a key needs a colon and a space after it: write KEY: VALUE"
        }
        Kind::UnclosedQuotedScalar
        | Kind::InvalidQuotedScalarIndent
        | Kind::DocumentIndicatorInQuotedScalar => "a quote here or above is not closed",
        Kind::InvalidTrailingSingleQuotedScalar | Kind::InvalidTrailingDoubleQuotedScalar => {
            "more text follows the closing quote: put the whole value in quotes, or close a quote above"
        }
        Kind::UnknownQuotedScalarEscape | Kind::InvalidQuotedScalarHexEscape | Kind::InvalidUnicodeEscape => {
            "a backslash in double quotes begins an escape, and this one is unknown: write \\\\, or use single quotes"
        }
        Kind::ExpectedFlowMappingSeparator
        | Kind::ExpectedFlowSequenceSeparator
        | Kind::UnexpectedEofFlowSequence
        | Kind::UnexpectedEofFlowMapping
        | Kind::UnexpectedEofImplicitFlowMapping => {
            "a comma or a closing bracket is missing: add it, or put the value in quotes"
        }
        Kind::MisplacedFlowCollectionEnd => {
            "the bracket closes nothing: remove it, or put the value in quotes"
        }
        Kind::BlockEntryInFlowCollection => {
            "\"- \" cannot stand inside brackets: separate the items with commas"
        }
        Kind::ExpectedNodeContent => "a value is missing here",
        Kind::CommentNotSeparated => "a comment needs a space before its #",
        Kind::CommentInterceptedScalar => {
            "a comment interrupts a value of several lines: check the indentation, or move the comment"
        }
        Kind::InvalidBlockScalarHeader => "the text after | or > must begin in the next line",
        Kind::BomInsideDocument => {
            "the file has a byte order mark (U+FEFF) in its middle: remove this invisible character"
        }
        other => return format!("the text is not valid YAML: {other}"),
    };
    sentence.to_owned()
}

/// The name of a character that looks like a space, or like nothing, and is a letter for YAML.
fn odd_space(c: char) -> Option<&'static str> {
    match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}' | '\u{2060}' => Some("a zero-width space"),
        _ => (c.is_whitespace() && !c.is_ascii()).then_some("a special space"),
    }
}

/// Names such characters in the indentation and after a key. They come with text that was copied from a web page, and
/// cause errors that seem to make no sense.
pub(super) fn odd_spaces(file: usize, text: &str, text_lines: &[Range<u64>], report: &mut Report) {
    if text.is_ascii() {
        return;
    }
    for (line, content) in (1..).zip(text.lines()) {
        let rest = content.trim_start_matches([' ', '\t', '-']);
        let is_key = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
        let rest = rest.trim_start_matches(is_key).strip_prefix(':').unwrap_or(rest);
        let Some((c, name)) = rest.chars().next().and_then(|c| Some((c, odd_space(c)?))) else {
            continue;
        };
        let earlier = text_lines.partition_point(|lines| lines.end <= line);
        if !text_lines.get(earlier).is_some_and(|lines| lines.contains(&line)) {
            let column = content[..content.len() - rest.len()].chars().count() as u64 + 1;
            let message = format!(
                "this is {name} (U+{:04X}), which YAML reads as a letter: replace it with a plain space",
                u32::from(c)
            );
            report.suspect(Position { file, line, column }, message);
        }
    }
}

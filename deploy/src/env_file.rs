//! Parses files of variables: `.env`, `env_file` and `label_file` in Compose's grammar, and the raw lines of Docker.

use std::collections::{BTreeMap, BTreeSet};

use model::InvalidValue;
use model::spec::Reading;

use crate::files::{Files, ReadError, Source};
use crate::interpolate::{Vars, interpolate};
use crate::node::{FILE_MAX, Position};
use crate::problem::{Problem, Report};

/// Most bytes of all values of a file. Each line can double a variable of the line above.
const VALUES_MAX: usize = 2 * FILE_MAX;

const CR_ALONE: &str =
    "the lines end with CR alone, so the whole file is one line: save it with LF or CRLF line ends";

/// The content of a file of variables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvFile {
    /// Names and values, sorted by name.
    pub variables: Vec<(String, String)>,
    /// Warnings for the user, for example about unset variables.
    pub warnings: Vec<Problem>,
    /// The variables that became blanks, because they have no value.
    pub unset_variables: BTreeSet<String>,
}

/// Decodes a file of variables, which `is_raw` or in Compose's grammar. Its comments may have any encoding.
///
/// # Errors
/// The file is no text, or a name or a value has another encoding.
pub fn decode_env_file(bytes: &[u8], is_raw: bool) -> Result<String, ReadError> {
    let (text, is_malformed) = model::bom::decode_lossy(bytes)?;
    match is_malformed.then(|| first_replaced_line(&text, is_raw)).flatten() {
        None => Ok(text),
        Some(line) => Err(ReadError::Other(format!(
            "line {line} has a name or a value that is not UTF-8: save the file as UTF-8. That changes the value, because rswarm 0.8 and \
             Compose read each such byte as U+FFFD. To keep a password that a database has stored, write U+FFFD in its place"
        ))),
    }
}

/// The first line that has U+FFFD outside a comment. For a value of several lines, it is the line of the name.
fn first_replaced_line(text: &str, is_raw: bool) -> Option<u64> {
    let is_replaced = |part: &str| part.contains(char::REPLACEMENT_CHARACTER);
    if is_raw {
        let is_wrong = |line: &str| !line.trim_start().starts_with('#') && is_replaced(line);
        return (1..)
            .zip(text.lines())
            .find_map(|(number, line)| is_wrong(line).then_some(number));
    }
    let mut reader = EnvReader::new(text, 0);
    while reader.skip_blank_lines() {
        let line = reader.at.line;
        let is_wrong = match reader.statement() {
            Ok((_, value)) => value.as_deref().is_some_and(is_replaced),
            Err(_) => is_replaced(reader.take_line()),
        };
        if is_wrong {
            return Some(line);
        }
    }
    None
}

/// Reads and decodes a file of variables; see [`decode_env_file`]. Its name is its path.
pub(crate) fn read_env_source(files: &dyn Files, path: &str, is_raw: bool) -> Result<Source, ReadError> {
    let text = decode_env_file(&files.read(path, FILE_MAX)?, is_raw)?;
    files.note_source(path, &text);
    Ok(Source {
        name: path.to_owned(),
        text,
    })
}

/// Parses a file in Compose's grammar. `${NAME}` has the value of `vars`, else that of a line above.
///
/// # Errors
/// All wrong lines.
pub fn read_env_file(source: &Source, vars: Vars<'_>) -> Result<EnvFile, Vec<Problem>> {
    let mut report = Report::default();
    let mut all = BTreeMap::new();
    add_variables(source, vars, &mut all, &mut report);
    Ok(EnvFile {
        variables: all.into_iter().collect(),
        unset_variables: report.unset_variables(),
        warnings: report.finish()?,
    })
}

/// Adds the variables of a file in Compose's grammar. `${NAME}` has the value of `vars`, else that of `all`.
pub(crate) fn add_variables(
    source: &Source,
    vars: Vars<'_>,
    all: &mut BTreeMap<String, String>,
    report: &mut Report,
) {
    let mut reader = EnvReader::new(&source.text, report.file(&source.name));
    if has_cr_alone(reader.rest) {
        return report.problem(reader.at, "", CR_ALONE);
    }
    let mut bytes = 0;
    while reader.skip_blank_lines() {
        let at = reader.at;
        let (name, template) = match reader.statement() {
            Ok(statement) => statement,
            Err((at, message)) => {
                report.problem(at, "", message);
                reader.take_line();
                continue;
            }
        };
        let lookup = |name: &str| vars(name).or_else(|| all.get(name).cloned());
        let mut unset = |other: &str| report.unset(at, name, other);
        let value = match template.map(|text| interpolate(&text, &lookup, Reading::Compose, &mut unset)) {
            Some(Ok(value)) => Some(value),
            Some(Err(message)) => {
                report.problem(at, name, message);
                None
            }
            None => vars(name),
        };
        bytes += value.as_ref().map_or(0, String::len);
        if bytes > VALUES_MAX {
            return report.problem(
                at,
                name,
                format!("the values have more than {VALUES_MAX} bytes, which is the maximum"),
            );
        }
        all.extend(value.map(|value| (name.to_owned(), value)));
    }
}

fn has_cr_alone(text: &str) -> bool {
    let text = text.trim_end();
    text.contains('\r') && !text.contains('\n')
}

/// The unread part of a file. Its messages contain no values, because values are often passwords.
struct EnvReader<'a> {
    rest: &'a str,
    at: Position,
}

impl<'a> EnvReader<'a> {
    fn new(text: &'a str, file: usize) -> Self {
        Self {
            rest: text,
            at: Position {
                file,
                line: 1,
                column: 1,
            },
        }
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        for c in taken.chars() {
            self.at.line += u64::from(c == '\n');
            self.at.column = if c == '\n' { 1 } else { self.at.column + 1 };
        }
        taken
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        self.take(self.rest.find(|c| !wanted(c)).unwrap_or(self.rest.len()))
    }

    fn take_line(&mut self) -> &'a str {
        self.take_while(|c| c != '\n')
    }

    fn skip_spaces(&mut self) {
        self.take_while(|c| c.is_whitespace() && c != '\n');
    }

    /// Skips spaces and comments; false at the end of the file.
    fn skip_blank_lines(&mut self) -> bool {
        loop {
            self.take_while(char::is_whitespace);
            if !self.rest.starts_with('#') {
                return !self.rest.is_empty();
            }
            self.take_line();
        }
    }

    /// Reads a name, and its value as a text for [`interpolate`] if it has one.
    fn statement(&mut self) -> Result<(&'a str, Option<String>), (Position, String)> {
        let is_name = |c: char| c.is_alphanumeric() || "_.-[]".contains(c);
        let mut name = self.take_while(is_name);
        self.skip_spaces();
        if name == "export" && self.rest.starts_with(is_name) {
            name = self.take_while(is_name);
            self.skip_spaces();
        }
        let cause = match self.rest.chars().next() {
            Some('=' | ':') if name.is_empty() => "the name of the variable is missing".to_owned(),
            Some('=' | ':') => {
                self.take(1);
                self.skip_spaces();
                return Ok((name, Some(self.value()?)));
            }
            Some('\n') | None => return Ok((name, None)),
            Some(c) if is_name(c) => "the name of a variable cannot contain a space".to_owned(),
            Some(c) if c.is_ascii_graphic() => format!("the name of a variable cannot contain {c}"),
            Some(c) => format!(
                "the name of a variable cannot contain the character U+{:04X}",
                u32::from(c)
            ),
        };
        Err((
            self.at,
            format!("{cause}: write NAME=VALUE, and put a value of several lines in quotes"),
        ))
    }

    fn value(&mut self) -> Result<String, (Position, String)> {
        let Some(quote) = self.rest.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
            let line = self.take_line();
            return Ok(line.split(" #").next().unwrap_or(line).trim_end().to_owned());
        };
        let mut text = String::new();
        let mut chars = self.rest.char_indices().skip(1);
        while let Some((i, c)) = chars.next() {
            if c == quote {
                self.take(i + 1);
                return Ok(if quote == '"' {
                    unescape(&text)
                } else {
                    text.replace('$', "$$")
                });
            }
            match (c == '\\').then(|| chars.next()).flatten() {
                Some((_, next)) if next == quote => text.push(quote),
                Some((_, next)) => text.extend([c, next]),
                None => text.push(c),
            }
        }
        Err((self.at, format!("the quote {quote} is not closed")))
    }
}

/// Replaces the escapes of a value in double quotes. Unknown ones stay as they are.
fn unescape(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        let octal = after.get(..4).filter(|digits| digits.starts_with('0'));
        let octal = octal
            .and_then(|digits| u8::from_str_radix(digits, 8).ok())
            .map(|code| char::from(code).to_string());
        let (meaning, length) = match after.chars().next() {
            Some('a') => ("\u{7}", 1),
            Some('b') => ("\u{8}", 1),
            Some('f') => ("\u{c}", 1),
            Some('n') => ("\n", 1),
            Some('r') => ("\r", 1),
            Some('t') => ("\t", 1),
            Some('v') => ("\u{b}", 1),
            Some('$') => ("$$", 1),
            Some('\\') => ("\\", 1),
            Some(_) | None => octal.as_deref().map_or(("\\", 0), |character| (character, 4)),
        };
        out.push_str(meaning);
        rest = &after[length..];
    }
    out + rest
}

/// Adds the variables of a file whose values are taken as they are written.
pub(crate) fn add_raw_variables(
    source: &Source,
    vars: Vars<'_>,
    all: &mut BTreeMap<String, String>,
    report: &mut Report,
) {
    let file = report.file(&source.name);
    if has_cr_alone(&source.text) {
        let at = Position {
            file,
            line: 1,
            column: 1,
        };
        match report.reading {
            Reading::Swarm => report.warn(at, "", CR_ALONE),
            Reading::Compose => return report.problem(at, "", CR_ALONE),
        }
    }
    for line in raw_lines(&source.text, vars) {
        match line {
            Ok((name, value)) => drop(all.insert(name.to_owned(), value)),
            Err((at, message)) => report.problem(Position { file, ..at }, "", message),
        }
    }
}

/// Parses lines `NAME=VALUE`. `#` begins a comment, and a name without a value gets it from `vars`.
///
/// # Errors
/// The first wrong line.
pub fn parse_env_file(text: &str, vars: Vars<'_>) -> Result<Vec<String>, InvalidValue> {
    let entry = |line| match line {
        Ok((name, value)) => Ok(format!("{name}={value}")),
        Err((Position { line, .. }, message)) => Err(InvalidValue(format!("line {line}: {message}"))),
    };
    raw_lines(text, vars).map(entry).collect()
}

fn raw_lines<'a>(
    text: &'a str,
    vars: Vars<'a>,
) -> impl Iterator<Item = Result<(&'a str, String), (Position, String)>> {
    (1..).zip(text.lines()).filter_map(move |(line, whole)| {
        let content = whole.trim_start();
        if content.is_empty() || content.starts_with('#') {
            return None;
        }
        let (name, value) = content
            .split_once('=')
            .map_or((content, None), |(n, v)| (n, Some(v)));
        if name.is_empty() || name.contains(char::is_whitespace) {
            let column = whole[..whole.len() - content.len()].chars().count() as u64 + 1;
            let at = Position {
                file: 0,
                line,
                column,
            };
            return Some(Err((at, format!("\"{name}\" is not the name of a variable"))));
        }
        Some(Ok((name, value.map(str::to_owned).or_else(|| vars(name))?)))
    })
}

#[cfg(test)]
mod tests;

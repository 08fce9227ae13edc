//! Parses the text of a Dockerfile into instructions: removes comments, joins continued lines and collects
//! heredocs.

use super::words;

/// Maximum size of a Dockerfile in bytes.
pub const SIZE_MAX: usize = 1 << 20;
/// Maximum number of instructions of a Dockerfile. Each one needs far more memory than its shortest text.
const INSTRUCTIONS_MAX: usize = 50_000;
/// Maximum number of heredocs of one instruction.
const HEREDOCS_MAX: usize = 100;

/// A position in the Dockerfile. Line and column start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TextPosition {
    pub line: usize,
    pub column: usize,
}

/// A mistake in the Dockerfile, and its position.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mistake {
    pub(crate) position: TextPosition,
    pub(crate) problem: String,
}

/// Several lines of the Dockerfile, joined to one text. The positions of the original lines are remembered for error
/// messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct JoinedText {
    pub(crate) text: String,
    /// Start of each joined part: its offset in `text`, and its position in the Dockerfile.
    parts: Vec<(usize, TextPosition)>,
}

impl JoinedText {
    fn add(&mut self, text: &str, position: TextPosition) {
        self.parts.push((self.text.len(), position));
        self.text.push_str(text);
    }

    /// Returns the position in the Dockerfile of the character at `offset`.
    pub(crate) fn position(&self, offset: usize) -> TextPosition {
        let part = self.parts.iter().rev().find(|(at, _)| *at <= offset);
        let (at, position) = part.copied().unwrap_or((0, TextPosition { line: 1, column: 1 }));
        let between = self.text.get(at..offset).unwrap_or_default();
        TextPosition {
            line: position.line,
            column: position.column + between.chars().count(),
        }
    }

    /// Returns the text that starts at `offset`, without white space at its ends.
    fn rest(&self, offset: usize) -> Self {
        let rest = &self.text[offset..];
        let start = offset + rest.len() - rest.trim_start().len();
        Self {
            text: rest.trim().to_owned(),
            parts: [(0, self.position(start))]
                .into_iter()
                .chain(
                    self.parts
                        .iter()
                        .filter(|(at, _)| *at > start)
                        .map(|(at, p)| (at - start, *p)),
                )
                .collect(),
        }
    }
}

/// A heredoc: the text below an instruction, announced by `<<NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heredoc {
    pub(crate) name: String,
    /// The text of the heredoc, with the tabs at the start of its lines.
    pub(crate) content: String,
    /// Whether tabs at the start of lines are removed, because the heredoc was written as `<<-NAME`.
    pub(crate) strip_tabs: bool,
    /// Whether variables in the text are replaced. They are replaced if the name after `<<` has no quotes.
    pub(crate) expand: bool,
}

impl Heredoc {
    /// Returns the text of the heredoc, without tabs at the start of lines if it was written as `<<-NAME`.
    pub(crate) fn stripped(&self) -> String {
        if !self.strip_tabs {
            return self.content.clone();
        }
        let lines = self.content.split_inclusive('\n');
        lines.map(|line| line.trim_start_matches('\t')).collect()
    }
}

/// One instruction of a Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Instruction {
    /// The keyword in capital letters, such as `RUN`.
    pub(crate) word: String,
    pub(crate) position: TextPosition,
    /// The text after the keyword.
    pub(crate) rest: JoinedText,
    pub(crate) heredocs: Vec<Heredoc>,
    /// Number of the last line of the instruction.
    pub(crate) last_line: usize,
}

/// A parsed Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dockerfile {
    pub(crate) instructions: Vec<Instruction>,
    /// The character that continues a line or escapes the next character: a backslash, unless the comment `# escape=`
    /// changes it.
    pub(crate) escape: char,
}

/// Parses a Dockerfile. If it is invalid, returns all its mistakes.
pub fn parse(text: &str) -> Result<Dockerfile, Vec<Mistake>> {
    let start = TextPosition { line: 1, column: 1 };
    if text.len() > SIZE_MAX {
        return Err(vec![Mistake {
            position: start,
            problem: format!("the Dockerfile is larger than {SIZE_MAX} bytes"),
        }]);
    }
    let lines: Vec<&str> = text
        .split('\n')
        .map(|l| l.strip_suffix('\r').unwrap_or(l))
        .collect();
    let escape = directive(&lines)?;
    let mut reader = LineReader {
        lines,
        next: 0,
        escape,
    };
    let (mut instructions, mut mistakes) = (Vec::new(), Vec::new());
    while let Some(joined) = reader.logical_line() {
        if instructions.len() + mistakes.len() >= INSTRUCTIONS_MAX {
            return Err(vec![Mistake {
                position: joined.position(0),
                problem: format!(
                    "the Dockerfile has more than {INSTRUCTIONS_MAX} instructions: split it into several images"
                ),
            }]);
        }
        match reader.instruction(&joined) {
            Ok(instruction) => instructions.push(instruction),
            Err(mistake) => mistakes.push(mistake),
        }
    }
    if mistakes.is_empty() {
        Ok(Dockerfile { instructions, escape })
    } else {
        Err(mistakes)
    }
}

/// Returns the escape character of a Dockerfile: a backslash, unless one of the first comments is `# escape=` with
/// another character.
fn directive(lines: &[&str]) -> Result<char, Vec<Mistake>> {
    for (number, line) in lines.iter().enumerate() {
        let Some((name, value)) = line.trim().strip_prefix('#').and_then(|c| c.split_once('=')) else {
            break;
        };
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric()) {
            break;
        }
        if name.eq_ignore_ascii_case("escape") {
            return match value.trim() {
                "\\" => Ok('\\'),
                "`" => Ok('`'),
                other => Err(vec![Mistake {
                    position: TextPosition {
                        line: number + 1,
                        column: 1,
                    },
                    problem: format!("the escape character can be \\ or `, not {other}"),
                }]),
            };
        }
    }
    Ok('\\')
}

struct LineReader<'t> {
    lines: Vec<&'t str>,
    next: usize,
    escape: char,
}

impl LineReader<'_> {
    /// Returns the next line that is not a comment, joined with its continuation lines.
    fn logical_line(&mut self) -> Option<JoinedText> {
        let mut joined = JoinedText::default();
        let mut open = false;
        while let Some(line) = self.lines.get(self.next) {
            self.next += 1;
            let bare = line.trim_start();
            // Comments and empty lines are allowed between continued lines.
            if bare.is_empty() || bare.starts_with('#') {
                continue;
            }
            let skipped = if open { 0 } else { line.len() - bare.len() };
            let position = TextPosition {
                line: self.next,
                column: line[..skipped].chars().count() + 1,
            };
            let line = &line[skipped..];
            match self.continued(line) {
                Some(part) => {
                    joined.add(part, position);
                    open = true;
                }
                None => {
                    joined.add(line, position);
                    return Some(joined);
                }
            }
        }
        (!joined.text.trim().is_empty()).then_some(joined)
    }

    /// If the line ends with the escape character, so that the next line continues it, returns the line without this
    /// character.
    fn continued<'l>(&self, line: &'l str) -> Option<&'l str> {
        let part = line.trim_end_matches([' ', '\t']).strip_suffix(self.escape)?;
        // Two escape characters are an escaped one.
        (!part.ends_with(self.escape)).then_some(part)
    }

    fn instruction(&mut self, line: &JoinedText) -> Result<Instruction, Mistake> {
        let text = &line.text;
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        let word = text[..end].to_ascii_uppercase();
        let rest = line.rest(end);
        let heredocs = self.heredocs(&word, &rest)?;
        Ok(Instruction {
            word,
            position: line.position(0),
            rest,
            heredocs,
            last_line: self.next,
        })
    }

    fn heredocs(&mut self, word: &str, rest: &JoinedText) -> Result<Vec<Heredoc>, Mistake> {
        let mut found = Vec::new();
        for (position, mut heredoc) in announced(word, rest, self.escape) {
            let too_many = found.len() >= HEREDOCS_MAX;
            let fault = |problem: String| Mistake { position, problem };
            if too_many {
                return Err(fault(format!(
                    "the instruction has more than {HEREDOCS_MAX} heredocs"
                )));
            }
            loop {
                let Some(line) = self.lines.get(self.next) else {
                    return Err(fault(format!(
                        "the heredoc is not closed: add a line with only {} at its end",
                        heredoc.name
                    )));
                };
                self.next += 1;
                let bare = if heredoc.strip_tabs {
                    line.trim_start_matches('\t')
                } else {
                    line
                };
                if bare == heredoc.name {
                    break;
                }
                heredoc.content.push_str(line);
                heredoc.content.push('\n');
            }
            found.push(heredoc);
        }
        Ok(found)
    }
}

/// Finds the heredocs (`<<NAME`) in the text of an instruction. Their content is read later.
fn announced(word: &str, rest: &JoinedText, escape: char) -> Vec<(TextPosition, Heredoc)> {
    let text = rest.text.as_str();
    let (word, text) = match word {
        "ONBUILD" => text.split_once(char::is_whitespace).unwrap_or((text, "")),
        _ => (word, text),
    };
    let takes = ["RUN", "COPY", "ADD"]
        .iter()
        .any(|w| word.eq_ignore_ascii_case(w));
    if !takes || !text.contains("<<") || words::json_form(text).is_some() {
        return Vec::new();
    }
    let offset = rest.text.len() - text.len();
    let all = words::split(text, escape);
    all.iter()
        .filter_map(|w| Some((rest.position(offset + w.at), heredoc(w.text, escape)?)))
        .collect()
}

/// Parses a word such as `<<-EOF`. Returns `None` if the word does not begin a heredoc.
pub(crate) fn heredoc(word: &str, escape: char) -> Option<Heredoc> {
    let after = word
        .trim_start_matches(|c: char| c.is_ascii_digit())
        .strip_prefix("<<")?;
    let (strip_tabs, name) = match after.strip_prefix('-') {
        Some(name) => (true, name),
        None => (false, after),
    };
    let bare: String = name
        .chars()
        .filter(|c| !matches!(c, '"' | '\'') && *c != escape)
        .collect();
    (!bare.is_empty() && !bare.contains('<')).then(|| Heredoc {
        expand: bare == name,
        name: bare,
        content: String::new(),
        strip_tabs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<Instruction> {
        parse(text).expect(text).instructions
    }

    #[test]
    fn lines_are_joined_and_comments_left_out() {
        let text = "# syntax=docker/dockerfile:1\n# escape=\\\nFROM scratch\n\n# c\n  ENV A=1 \\\n  # inside\n\n  B=2\\\n3\ncopy a /b\r\nRUN x\\\\\nRUN y \\  \n z\\";
        let flat: Vec<_> = read(text)
            .into_iter()
            .map(|i| (i.position.line, i.position.column, i.word, i.rest.text))
            .collect();
        let want = [
            (3, 1, "FROM", "scratch"),
            (6, 3, "ENV", "A=1   B=23"),
            (11, 1, "COPY", "a /b"),
            (12, 1, "RUN", "x\\\\"),
            (13, 1, "RUN", "y  z"),
        ];
        assert_eq!(flat, want.map(|(l, c, w, r)| (l, c, w.to_owned(), r.to_owned())));
    }

    #[test]
    fn words_keep_their_original_position() {
        let env = &read("FROM x\nENV  A=1 \\\n    B=2")[1];
        assert_eq!(env.rest.position(0), TextPosition { line: 2, column: 6 });
        let b = env.rest.text.find('B').expect("it is there");
        assert_eq!(env.rest.position(b), TextPosition { line: 3, column: 5 });
    }

    #[test]
    fn heredocs_belong_to_their_instruction() {
        let text = "RUN <<EOF\necho $A\n# no comment\nEOF\nCOPY <<a.txt <<-\"b c\" /d/\n1\na.txt\n\t2\n\tb c\nRUN [\"x\", \"<<E\"]\nRUN echo $((1<<2)) <<<x\nENV a=<<E\nONBUILD RUN cat <<E\nx\nE\n";
        let all = read(text);
        let docs = |i: usize| -> Vec<_> {
            let docs = all[i].heredocs.iter();
            docs.map(|h| (h.name.as_str(), h.stripped(), h.expand)).collect()
        };
        assert_eq!(docs(0), [("EOF", "echo $A\n# no comment\n".to_owned(), true)]);
        assert_eq!(
            docs(1),
            [
                ("a.txt", "1\n".to_owned(), true),
                ("b c", "2\n".to_owned(), false)
            ]
        );
        assert!(all[2..5].iter().all(|i| i.heredocs.is_empty()));
        assert_eq!(docs(5).len(), 1);
        let open = parse("FROM x\nRUN  <<EOF\na").expect_err("not closed");
        assert_eq!(open[0].position, TextPosition { line: 2, column: 6 });
    }
}

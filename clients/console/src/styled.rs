//! Text with colours, as logs and terminals send it to the browser. `assets/styled.js` shows it.

use serde::ser::{Serialize, Serializer};

/// A colour: 0 to 255 from the palette of terminals, or [`RGB`] with 24 bits; absent: that of the page.
pub(crate) type Colour = Option<u32>;
/// Marks a colour that is not from the palette.
pub(crate) const RGB: u32 = 1 << 24;

/// The bits of [`Look::marks`], in the order of `MARKS` in `styled.js`.
pub(crate) const BOLD: u8 = 1;
pub(crate) const DIM: u8 = 2;
pub(crate) const ITALIC: u8 = 4;
pub(crate) const UNDERLINE: u8 = 8;
pub(crate) const INVERSE: u8 = 16;
pub(crate) const CURSOR: u8 = 32;

/// The appearance of characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Look {
    pub(crate) marks: u8,
    pub(crate) text: Colour,
    pub(crate) ground: Colour,
}

/// Characters with one look. Its JSON is the text alone, or `[text, marks, colour, background]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StyledRun(pub(crate) String, pub(crate) Look);

impl Serialize for StyledRun {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Self(text, look) = self;
        if *look == Look::default() {
            return out.serialize_str(text);
        }
        (text, look.marks, look.text, look.ground).serialize(out)
    }
}

/// Appends text to a line.
pub(crate) fn push(line: &mut Vec<StyledRun>, text: &str, look: Look) {
    match line.last_mut() {
        _ if text.is_empty() => {}
        Some(last) if last.1 == look => last.0.push_str(text),
        _ => line.push(StyledRun(text.to_owned(), look)),
    }
}

/// Reads one line with the escape sequences for colours. It drops all other sequences and control characters, but no tab.
pub(crate) fn read(text: &str) -> Vec<StyledRun> {
    let (mut line, mut look, mut rest) = (Vec::new(), Look::default(), text);
    while let Some((at, control)) = rest.char_indices().find(|(_, c)| c.is_control() && *c != '\t') {
        push(&mut line, &rest[..at], look);
        rest = &rest[at + control.len_utf8()..];
        if control != '\x1b' {
            continue;
        }
        rest = if let Some(sequence) = rest.strip_prefix('[') {
            let after = sequence.trim_start_matches(|c| (' '..'@').contains(&c));
            if after.starts_with('m') {
                look.change(&sequence[..sequence.len() - after.len()]);
            }
            without_first(after)
        } else if rest.starts_with(']') {
            // A title or a link, up to a bell or the next escape.
            rest.trim_start_matches(|c| c != '\x07' && c != '\x1b')
        } else {
            without_first(rest.trim_start_matches(|c| (' '..'0').contains(&c)))
        };
    }
    push(&mut line, rest, look);
    line
}

/// Splits a line of a log at its carriage returns, with which progress bars overwrite themselves. Returns at least one line.
pub(crate) fn lines(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let parts = line.split(|byte| matches!(byte, b'\r' | b'\n'));
    let mut parts = parts.filter(|part| !part.is_empty());
    std::iter::once(parts.next().unwrap_or_default()).chain(parts)
}

/// Returns one line without its colours and control characters.
pub(crate) fn plain(line: &[u8]) -> String {
    read(&String::from_utf8_lossy(line))
        .into_iter()
        .map(|run| run.0)
        .collect()
}

fn without_first(text: &str) -> &str {
    text.strip_prefix(|c: char| c.is_ascii_graphic()).unwrap_or(text)
}

impl Look {
    /// Applies the numbers of a sequence, such as `1;31`.
    fn change(&mut self, numbers: &str) {
        let mut numbers = numbers.split(';').map(|number| match number {
            "" => 0,
            number => number.parse().unwrap_or(u32::MAX),
        });
        while let Some(number) = numbers.next() {
            let mut byte = || numbers.next().map(|number| number.min(255));
            let mut colour = || match byte()? {
                2 => Some(RGB | byte()? << 16 | byte()? << 8 | byte()?),
                _ => byte(),
            };
            match number {
                0 => *self = Self::default(),
                1..=4 => self.marks |= 1 << (number - 1),
                7 => self.marks |= INVERSE,
                22 => self.marks &= !(BOLD | DIM),
                23 => self.marks &= !ITALIC,
                24 => self.marks &= !UNDERLINE,
                27 => self.marks &= !INVERSE,
                30..=37 => self.text = Some(number - 30),
                38 => self.text = colour(),
                39 => self.text = None,
                40..=47 => self.ground = Some(number - 40),
                48 => self.ground = colour(),
                49 => self.ground = None,
                90..=97 => self.text = Some(number - 82),
                100..=107 => self.ground = Some(number - 92),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_become_numbers_and_other_sequences_vanish() {
        for (text, wanted) in [
            ("<b>é\tb\r\n", r#"["<b>é\tb"]"#),
            ("a\x1b[1;31mb\x1b[mc", r#"["a",["b",1,1,null],"c"]"#),
            ("\x1b[38;5;200;104ma\x1b[39;49mb", r#"[["a",0,200,12],"b"]"#),
            ("\x1b[38;2;0;1;999ma", r#"[["a",0,16777727,null]]"#),
            ("\x1b[38;2;1ma", r#"["a"]"#),
            ("a\x1b[2J\x1b[?25l\x1b(Bb\u{9b}c", r#"["abc"]"#),
            ("\x1b]8;;https://x\x1b\\link\x1b]0;title\x07!", r#"["link!"]"#),
            ("a\x1b[é\x1b", r#"["aé"]"#),
        ] {
            assert_eq!(serde_json::to_string(&read(text)).unwrap(), wanted, "{text:?}");
        }
    }
}

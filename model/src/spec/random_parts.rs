//! Separates the random parts of a generated secret from the text that the user controls. Only other programs use this.
#![allow(deprecated, reason = "the deprecated items use each other")]

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::Labels;

/// Label of a generated secret in a request, with its [`RandomParts`]. It is not stored.
#[deprecated(note = "set `Generated::random_words`")]
pub const RANDOM_PARTS_LABEL: &str = "rswarm.project.random-parts";
/// Label of a generated secret in a request, with a digest of its chart and values. It is not stored.
#[deprecated(note = "set `Generated::inputs`")]
pub const CHART_INPUTS_LABEL: &str = "rswarm.project.chart-inputs";
/// Shorter texts are equal in two renderings by chance.
const ANCHOR_BYTES: usize = 4;
/// A shorter random word is the Base64 of a text by chance.
const ENCODED_BYTES: usize = 16;
/// Bounds the work for each line of a value.
const PARTS_MAX: usize = 200;

/// Whether a word is a hash of bcrypt, as Helm's `htpasswd` makes it.
#[deprecated(note = "rswarm compares hashes by `Generated::inputs`")]
pub fn is_password_hash(word: &str) -> bool {
    word.len() == 60 && word.starts_with("$2a$")
}

/// Decodes each word that is the Base64 of a text, because it may join a value of the user with a random part.
fn decoded(mut text: &str) -> String {
    let is_text = |bytes: &Vec<u8>| {
        bytes
            .iter()
            .all(|c| c.is_ascii_graphic() || c.is_ascii_whitespace())
    };
    let mut plain = String::new();
    while let Some(first) = text.chars().next() {
        let after = text
            .trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "+/".contains(c))
            .trim_start_matches('=');
        let (word, rest) = text.split_at((text.len() - after.len()).max(first.len_utf8()));
        text = rest;
        if word.len() >= ENCODED_BYTES
            && let Some(bytes) = STANDARD.decode(word).ok().filter(is_text)
        {
            plain.extend(bytes.into_iter().map(char::from));
        } else {
            plain.push_str(word);
        }
    }
    plain
}

/// The lines as words and single signs. The body of a PEM block is one word, because its number of lines varies.
fn lines_of(mut text: &str) -> Vec<Vec<&str>> {
    let (mut lines, mut line, mut begins_block) = (Vec::new(), Vec::new(), false);
    while let Some(first) = text.chars().next() {
        let end = if begins_block && first == '\n' {
            begins_block = false;
            text.find("-----END")
        } else if text.get(..60).is_some_and(is_password_hash) {
            Some(60)
        } else {
            text.find(|c: char| !c.is_ascii_alphanumeric() && !"+/-_".contains(c))
        };
        let (word, rest) = text.split_at(end.unwrap_or(text.len()).max(first.len_utf8()));
        text = rest;
        begins_block = (begins_block || word == "-----BEGIN") && !word.ends_with("-----END");
        if word == "\n" {
            lines.push(std::mem::take(&mut line));
        } else {
            line.push(word);
        }
    }
    lines.push(line);
    lines
}

/// The number of equal words at the start, up to the last long one.
fn anchored<'a>(pairs: impl Iterator<Item = (&'a &'a str, &'a &'a str)>) -> usize {
    let equal = Vec::from_iter(pairs.take_while(|(a, b)| a == b));
    equal
        .iter()
        .rposition(|(word, _)| word.len() >= ANCHOR_BYTES)
        .map_or(0, |i| i + 1)
}

#[derive(Debug, Clone, Copy)]
struct RandomPart {
    line: usize,
    word: usize,
    /// The fixed bytes at the start of that word.
    prefix: usize,
    /// The fixed words at the end of the line; absent: the part is one word.
    tail: Option<usize>,
}

/// The places where two renderings of a value differ. They tell nothing of its text.
#[derive(Debug, Clone)]
#[deprecated(note = "use `words_of_secret` and `Generated::random_words`")]
pub struct RandomParts(Vec<RandomPart>);

impl RandomParts {
    /// Whether a value is one word also when it is decoded, so that it has no room for text of the user.
    pub fn is_one_word(value: &[u8]) -> bool {
        decoded(&String::from_utf8_lossy(value))
            .bytes()
            .all(|c| c.is_ascii_alphanumeric())
    }

    /// Compares two renderings. `None` if they are no texts with the same structure.
    pub fn between(first: &[u8], second: &[u8]) -> Option<Self> {
        let first = decoded(std::str::from_utf8(first).ok()?);
        let second = decoded(std::str::from_utf8(second).ok()?);
        let (first, second) = (lines_of(&first), lines_of(&second));
        let mut parts = Vec::new();
        for (line, (a, b)) in first.iter().zip(&second).enumerate() {
            let pairs = || a.iter().zip(b);
            if a.len() == b.len() && pairs().all(|(x, y)| x == y || x.len().min(y.len()) >= ANCHOR_BYTES) {
                for (word, (x, y)) in pairs().enumerate().filter(|(_, (x, y))| x != y) {
                    let equal = x.bytes().zip(y.bytes()).take_while(|(p, q)| p == q).count();
                    let sign = x.as_bytes()[..equal].iter().rposition(|c| b"/-_".contains(c));
                    let is_plain = !x.starts_with(['$', '\n']);
                    let prefix = sign
                        .map(|i| i + 1)
                        .filter(|n| is_plain && *n >= ANCHOR_BYTES)
                        .unwrap_or(0);
                    parts.push(RandomPart {
                        line,
                        word,
                        prefix,
                        tail: None,
                    });
                }
            } else {
                let tail = Some(anchored(a.iter().rev().zip(b.iter().rev())));
                parts.push(RandomPart {
                    line,
                    word: anchored(pairs()),
                    prefix: 0,
                    tail,
                });
            }
        }
        (first.len() == second.len() && parts.len() <= PARTS_MAX).then_some(Self(parts))
    }

    /// The value of [`RANDOM_PARTS_LABEL`].
    pub fn to_label(&self) -> String {
        let texts = self.0.iter().map(|part| {
            let tail = part.tail.map(|n| n.to_string()).unwrap_or_default();
            format!("{}:{}:{}:{tail}", part.line, part.word, part.prefix)
        });
        Vec::from_iter(texts).join(",")
    }

    /// Reads the labels of a secret. `None`: the whole value counts as random.
    pub fn of(labels: &Labels) -> Option<Self> {
        let mut parts = Vec::new();
        for text in labels.get(RANDOM_PARTS_LABEL)?.split(',').take(PARTS_MAX) {
            let mut numbers = text.split(':').map(|number| number.parse::<usize>().ok());
            parts.push(RandomPart {
                line: numbers.next()??,
                word: numbers.next()??,
                prefix: numbers.next()??,
                tail: numbers.next()?,
            });
        }
        Some(Self(parts))
    }

    /// The fixed text of a value, and its random parts.
    pub fn split(&self, value: &[u8]) -> (String, Vec<String>) {
        let text = decoded(&String::from_utf8_lossy(value));
        let (mut lines, mut random) = (lines_of(&text), Vec::new());
        for part in &self.0 {
            let Some(line) = lines.get_mut(part.line) else {
                continue;
            };
            let end = part.tail.map_or(part.word.saturating_add(1), |tail| {
                line.len().saturating_sub(tail)
            });
            if let Some(words) = line.get_mut(part.word..end) {
                random.push(words.concat());
                for word in words {
                    let whole: &str = word;
                    *word = whole.get(..part.prefix).unwrap_or_default();
                }
            }
        }
        (
            Vec::from_iter(lines.iter().map(|line| line.concat())).join("\n"),
            random,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_outside_the_random_parts_counts() {
        let pem = |body| format!("-----BEGIN KEY-----\n{body}\n-----END KEY-----\n");
        let keys = ["aaaa", "bbbb\nb=", "c\nc\nc"].map(pem);
        let logins = ["ann:aaaaaaaaa", "ann:bbbbbbbbb", "ann:ccccccccc", "bob:ccccccccc"]
            .map(|text| format!("auth={}", STANDARD.encode(text)));
        for (first, second, stored, fits) in [
            (logins[0].as_str(), logins[1].as_str(), logins[2].as_str(), true),
            (logins[0].as_str(), logins[1].as_str(), logins[3].as_str(), false),
            ("t=aaaa\nx=1", "t=abbb\nx=1", "t=cccc\nx=1", true),
            ("t=aaaa\nx=1", "t=bbbb\nx=1", "t=cccc\nx=2", false),
            ("t=aaaa", "t=bbbb", "t=cccc\nx=1", false),
            ("aaaa,1,aaaa", "bbbb,1,bbbb", "cccc,2,cccc", false),
            ("new/aaaa", "new/bbbb", "old/cccc", false),
            ("pass=!a;a", "pass=!bbb", "pass=c c?", true),
            (keys[0].as_str(), keys[1].as_str(), keys[2].as_str(), true),
        ] {
            let label = RandomParts::between(first.as_bytes(), second.as_bytes())
                .unwrap()
                .to_label();
            let mut labels = Labels::new();
            labels.insert(RANDOM_PARTS_LABEL.into(), label);
            let fixed = |text: &str| RandomParts::of(&labels).unwrap().split(text.as_bytes()).0;
            assert_eq!(fixed(first) == fixed(stored), fits, "{stored}");
        }
    }
}

//! The latest requests of one worker. A new line replaces the oldest one, so no request waits for a reader.

use std::collections::VecDeque;

use ingress_core::AccessLine;

/// The lines that each worker keeps.
const MAX_LINES: usize = 2048;
/// The most bytes of one text in a line.
const MAX_TEXT: usize = 256;

#[derive(Default)]
pub(crate) struct AccessRing(VecDeque<AccessLine>);

impl AccessRing {
    /// Returns the place of the next line. It may hold the oldest line, whose texts have memory to reuse.
    pub(crate) fn next_line(&mut self) -> &mut AccessLine {
        if self.0.len() < MAX_LINES {
            self.0.push_back(AccessLine::default());
        } else {
            self.0.rotate_left(1);
        }
        self.0.back_mut().expect("the ring has a line")
    }

    pub(crate) fn lines(&self, numbers: std::ops::Range<u64>) -> Vec<AccessLine> {
        self.0
            .iter()
            .filter(|line| numbers.contains(&line.number))
            .cloned()
            .collect()
    }
}

/// Copies the beginning of a text. A client must not be able to write control characters to the operator's terminal.
pub(crate) fn set_text(field: &mut String, text: &[u8]) {
    let text = &text[..text.len().min(MAX_TEXT)];
    // The line that is replaced often has the same method and host.
    if field.as_bytes() == text {
        return;
    }
    field.clear();
    match str::from_utf8(text) {
        Ok(plain) if text.iter().all(u8::is_ascii_graphic) => field.push_str(plain),
        _ => field.extend(
            text.iter()
                .map(|b| if b.is_ascii_graphic() { char::from(*b) } else { '?' }),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_keeps_the_latest_lines_and_short_plain_texts() {
        let mut ring = AccessRing::default();
        for number in 0..3000 {
            let line = ring.next_line();
            line.number = number;
            set_text(&mut line.path, format!("/\u{9b}{}", "a".repeat(300)).as_bytes());
        }
        let lines = ring.lines(0..2999);
        assert!(lines.iter().map(|line| line.number).eq(952..2999));
        assert_eq!((&lines[0].path[..4], lines[0].path.len()), ("/??a", MAX_TEXT));
    }
}

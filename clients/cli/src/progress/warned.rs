//! The errors of registries that this command has shown in warnings. Tasks fail with the same ones later.

use std::sync::{Mutex, PoisonError};

use crate::render;

/// Maximum number of remembered errors, because each line of progress is searched for all of them.
const CAUSES_MAX: usize = 100;

/// One list for the process, as there is one standard error.
static CAUSES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Remembers that a warning has shown `cause`.
pub(crate) fn note_warned(cause: &str) {
    let cause = render::one_line(cause);
    let mut causes = CAUSES.lock().unwrap_or_else(PoisonError::into_inner);
    if !cause.is_empty() && causes.len() < CAUSES_MAX && !causes.contains(&cause) {
        causes.push(cause);
    }
}

/// Refers to the warnings, in place of their causes.
pub(super) fn shorten(text: &str) -> String {
    let causes = CAUSES.lock().unwrap_or_else(PoisonError::into_inner);
    causes.iter().fold(text.to_owned(), |text, cause| {
        text.replace(cause.as_str(), "see the warning above")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cause_of_a_warning_is_left_out() {
        note_warned("");
        note_warned("no image 2: check the tag");
        assert_eq!(
            shorten("paused (web.1: no image 2: check the tag)"),
            "paused (web.1: see the warning above)"
        );
        let other = "web.1: no image 3: check the tag";
        assert_eq!(shorten(other), other);
    }
}

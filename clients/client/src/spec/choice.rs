//! Settings with a fixed set of words, such as `stop-first` and `start-first`.

use super::SpecError;

/// The value for a word, in any case. An empty word means the first value.
pub(super) fn choice<T: Clone>(setting: &str, word: &str, all: &[(&str, T)]) -> Result<T, SpecError> {
    let found = all
        .iter()
        .find(|(name, _)| word.is_empty() || word.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.clone()).ok_or_else(|| {
        let names: Vec<&str> = all.iter().map(|(name, _)| *name).collect();
        SpecError::Invalid(format!(
            "{setting} \"{word}\" is not valid: use {}",
            names.join(" or ")
        ))
    })
}

/// The word for a value.
pub(super) fn word<T: PartialEq>(value: T, all: &[(&'static str, T)]) -> &'static str {
    all.iter()
        .find(|(_, known)| *known == value)
        .map_or("", |(word, _)| word)
}

//! Short forms of counts, lists and long texts, for messages to users.

/// Prints a number of tasks, such as `1 task` or `3 tasks`.
pub fn tasks(count: usize) -> String {
    model::units::counted(count, "task")
}

/// Cuts a text that has more than `most` characters. Its last character is then an ellipsis.
pub fn shorten(text: &str, most: usize) -> String {
    if text.chars().count() <= most {
        return text.to_owned();
    }
    text.chars().take(most.saturating_sub(1)).chain(['…']).collect()
}

/// Joins names, and says how many more there are.
pub fn names(names: impl IntoIterator<Item = String>, more: u32) -> String {
    let list = names.into_iter().collect::<Vec<_>>().join(", ");
    match more {
        0 => list,
        more => format!("{list} and {more} more"),
    }
}

/// Replaces line breaks and other control characters in a text by spaces. The output of programs could otherwise move
/// the cursor or clear the terminal.
pub fn one_line(text: &str) -> String {
    let lines = text.split(|c: char| c.is_control()).map(str::trim);
    lines.filter(|l| !l.is_empty()).collect::<Vec<_>>().join(" ")
}

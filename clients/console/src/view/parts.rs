//! The pieces of which all pages are made.

use maud::{Html as Markup, ToHtml, html};
pub(crate) use model::units::counted;

pub(crate) use crate::times::{ago, ahead};

/// Maximum length of a text from a user or a container in a table, in characters. A longer one would hide the page.
const TEXT_MAX: usize = 400;

/// Whether a piece of a page has no content. maud shows its text only to the owner, so this takes a copy.
pub(crate) fn is_blank(piece: &Markup) -> bool {
    piece.clone().into_string().is_empty()
}

/// How good a state is. Each tone has a colour and a shape.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warn,
    /// Something is in progress.
    Busy,
    Good,
    /// Nothing happens, and that is right.
    Idle,
}

impl Tone {
    /// The class in the style sheet.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warn => "warn",
            Self::Busy => "busy",
            Self::Good => "good",
            Self::Idle => "idle",
        }
    }
}

/// Loads a script of `assets`, as a module. It may stand anywhere in a page.
pub(crate) fn script(name: &str) -> Markup {
    html! { script type="module" src={ "/assets/" (name) } {} }
}

/// Loads a style sheet of `assets`. It may stand anywhere in a page.
pub(crate) fn style_sheet(name: &str) -> Markup {
    html! { link rel="stylesheet" href={ "/assets/" (name) }; }
}

/// Escapes a text for a segment of a path, or for a value in a query.
pub(crate) fn encoded(text: &str) -> String {
    String::from_iter(form_urlencoded::byte_serialize(text.as_bytes())).replace('+', "%20")
}

/// Returns the path of an object, such as `/services/web` for `services` and `web`.
pub(crate) fn path(section: &str, name: &str) -> String {
    format!("/{section}/{}", encoded(name))
}

/// A link to the object `name` of a section.
pub(crate) fn link(section: &str, name: &str) -> Markup {
    html! { a href=(path(section, name)) { (name) } }
}

/// The top of a page: the names and paths of the pages above it, its title, and its state and buttons.
pub(crate) fn heading(above: &[(&str, &str)], title: &str, beside: Markup) -> Markup {
    html! {
        header.heading {
            @if !above.is_empty() {
                nav.crumbs aria-label="Pages above" { @for (name, path) in above { a href=(path) { (name) } } }
            }
            h1 { (title) }
            (beside)
        }
    }
}

/// Links to the views of one object, each as its name and path. `current` is one of the names.
pub(crate) fn tabs(tabs: &[(&str, String)], current: &str) -> Markup {
    html! {
        nav.tabs aria-label="Views" {
            @for (name, path) in tabs { a href=(path) aria-current=[(*name == current).then_some("page")] { (name) } }
        }
    }
}

/// A box with a heading.
pub(crate) fn card(title: &str, content: Markup) -> Markup {
    html! { section.card { h2 { (title) } (content) } }
}

/// A table with these `tr` elements. A heading that begins with `>` stands above numbers, whose cells have the class `num`.
pub(crate) fn table(headings: &[&str], rows: Markup) -> Markup {
    html! {
        .scroll { table {
            thead { tr { @for heading in headings {
                @match heading.strip_prefix('>') {
                    Some(heading) => th.num { (heading) },
                    None => th { (heading) },
                }
            } } }
            tbody { (rows) }
        } }
    }
}

/// An amount of memory, rounded for reading, such as `1.2 MiB` or `384 MiB`.
pub(crate) fn memory(bytes: u64) -> String {
    spaced(&client::sizes::bytes(bytes, 1024, 2))
}

/// Puts a space between each number and its unit, as in `1.2 MB/20 GiB`.
pub(crate) fn spaced(sizes: &str) -> String {
    let mut text = String::new();
    for sign in sizes.chars() {
        if sign.is_alphabetic() && text.ends_with(|last: char| last.is_ascii_digit()) {
            text.push(' ');
        }
        text.push(sign);
    }
    text
}

/// Names with their values. Empty values are left out.
pub(crate) fn facts(facts: &[(&str, Markup)]) -> Markup {
    html! {
        dl.facts { @for (name, value) in facts.iter().filter(|(_, value)| !is_blank(value)) { dt { (name) } dd { (value) } } }
    }
}

/// Labels, as `key=value` each.
pub(crate) fn labels<'a>(labels: impl Iterator<Item = (&'a String, &'a String)>) -> Markup {
    html! { @for (key, value) in labels { code { (cut(&format!("{key}={value}"))) } " " } }
}

/// A state, by its colour, its shape and its word.
pub(crate) fn badge(tone: Tone, word: &str) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (word) } }
}

/// A message that stands out.
pub(crate) fn notice(tone: Tone, content: impl ToHtml) -> Markup {
    html! { div class={ "notice " (tone.class()) } { div { (content) } } }
}

/// Stands in place of content that does not exist. `help` says how to get some.
pub(crate) fn empty(title: &str, help: Markup) -> Markup {
    html! { .empty { h2 { (title) } (help) } }
}

/// A command line, with a button that copies it.
pub(crate) fn command(line: &str) -> Markup {
    html! { .command { code { (line) } button type="button" data-copy { "Copy" } } }
}

/// A field that filters the list of a live page while the visitor types. Its value is the parameter `q`.
pub(crate) fn search(label: &str, value: &str) -> Markup {
    html! {
        form.search role="search" data-filter {
            input type="search" name="q" value=(value) placeholder=(label) aria-label=(label) autocomplete="off";
            kbd aria-hidden="true" { "/" }
        }
    }
}

/// Cuts a text that may be long.
pub(crate) fn cut(text: &str) -> String {
    client::words::shorten(text, TEXT_MAX)
}

/// A message of the daemon as a sentence: with a capital letter, and with its commands as code.
pub(crate) fn sentence(message: &str) -> Markup {
    let mut message = client::words::shorten(message, 10 * TEXT_MAX);
    // A first word with other signs is a name.
    let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_lowercase()) && word != "rswarm";
    if message.split(' ').next().is_some_and(is_word)
        && let Some(first) = message.get_mut(..1)
    {
        first.make_ascii_uppercase();
    }
    with_code(&message)
}

/// A text whose parts between backticks are code. A click on a command copies it, unless its end is cut off.
pub(crate) fn with_code(text: &str) -> Markup {
    let last = text.matches('`').count();
    html! {
        @for (number, piece) in text.split('`').enumerate() {
            @match (number % 2, number < last && piece.starts_with("rswarm ") && !piece.contains(char::is_control)) {
                (0, _) => { (piece) },
                (_, true) => { button.inline type="button" title="Copy" data-copy { code { (piece) } } },
                (_, false) => { code { (piece) } },
            }
        }
    }
}

/// Content that may have a password. Only a click shows it, because others may see the screen.
pub(crate) fn folded(summary: &str, content: impl ToHtml) -> Markup {
    html! { details { summary.muted { (summary) } (content) } }
}

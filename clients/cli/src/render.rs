//! Prints the tables and messages of all commands.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use serde_json::Value;

pub(crate) use client::sizes::bytes;
pub(crate) use client::words::{one_line, shorten, tasks};

use crate::client::Fail;
use crate::template::{self, Template};
use crate::terminal_text::{escape, to_stderr};

/// Prints the error of a failed command to standard error, and returns exit code 1.
pub(crate) fn fail(error: &Fail) -> ExitCode {
    to_stderr(&format!("Error: {}", error.message));
    ExitCode::from(1)
}

/// Prints text to standard output without a newline at the end.
pub(crate) fn text(text: &str) {
    let mut out = std::io::stdout().lock();
    // The program that reads the output may have ended, for example `head`. This is no error.
    let _ = std::io::Write::write_all(&mut out, text.as_bytes());
}

/// The line of a warning, in Docker's form.
pub(crate) fn warning(text: &str) -> String {
    format!("WARNING: {text}")
}

/// Prints a warning to standard error.
pub(crate) fn warn(text: &str) {
    to_stderr(&warning(text));
}

/// Prints a progress message to standard error.
pub(crate) fn progress(text: &str) {
    to_stderr(text);
}

/// Prints a line to standard output. If the program that reads the output has ended, this command ends too, with exit
/// code 0. Control characters are escaped.
pub fn line(text: impl AsRef<str>) {
    raw_line(&escape(text.as_ref()));
}

/// Prints a value as YAML, which has its own escapes for control characters.
pub(crate) fn yaml(value: &Value) {
    let text = deploy::to_yaml(value);
    raw_line(text.strip_suffix('\n').unwrap_or(&text));
}

/// Prints the result of the user's template. Another program gets the exact characters, and a terminal gets them escaped.
fn template_line(text: &str) {
    if std::io::stdout().is_terminal() {
        line(text);
    } else {
        raw_line(text);
    }
}

fn raw_line(text: &str) {
    if writeln!(std::io::stdout(), "{text}").is_err() {
        std::process::exit(0);
    }
}

/// Asks the user to confirm a command that deletes data. `what` describes the loss. Returns an error if standard input
/// is not a terminal.
pub(crate) fn confirm(what: &str) -> Result<bool, Fail> {
    if !std::io::stdin().is_terminal() {
        return Err(Fail::new(format!(
            "{what} Standard input is not a terminal, so you cannot confirm this: use --force"
        )));
    }
    eprint!("WARNING! {what}\nAre you sure you want to continue? [y/N] ");
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    Ok(read.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

// Options of all commands that print a list.
#[derive(clap::Args, Clone, Default)]
pub(crate) struct ListArgs {
    /// Show only entries that match a condition, such as label=NAME (repeatable)
    #[arg(long, short = 'f', value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<String>,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    pub(crate) format: Option<String>,
    /// Show IDs only
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
}

/// Prints rows in the format that the user chose: a table, JSON lines, YAML, a template, or only IDs. `columns` contains the
/// heading and the field of each column of the table.
pub(crate) fn list(rows: &[Value], columns: &[(&str, &str)], args: &ListArgs) -> Result<(), Fail> {
    let text = |v: &Value, field: &str| match v.get(field) {
        Some(Value::String(s)) => s.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    };
    if args.quiet && args.format.is_none() {
        rows.iter().for_each(|r| line(text(r, "ID")));
        return Ok(());
    }
    match args.format.as_deref() {
        None | Some("table") => {
            let head: Vec<String> = columns.iter().map(|(h, _)| (*h).to_owned()).collect();
            let body = rows
                .iter()
                .map(|r| columns.iter().map(|(_, f)| text(r, f)).collect());
            table(std::iter::once(head).chain(body).collect(), !args.no_trunc);
        }
        Some("json") => rows.iter().for_each(|r| line(r.to_string())),
        Some("yaml") => yaml(&Value::from(rows)),
        Some(format) => {
            let (heads, text) = format
                .strip_prefix("table ")
                .map_or((false, format), |t| (true, t));
            let text = text.replace("\\t", "\t").replace("\\n", "\n");
            let template = Template::parse(&text)?;
            let mut out: Vec<Vec<String>> = Vec::new();
            if heads {
                let head = template::headings(&text, |field| heading(columns, field))?;
                out.push(head.split('\t').map(str::to_owned).collect());
            }
            for row in rows {
                let text = template.render(&template::list_row(&text, row))?;
                if heads {
                    out.push(text.split('\t').map(str::to_owned).collect());
                } else {
                    template_line(&text);
                }
            }
            table(out, !args.no_trunc);
        }
    }
    Ok(())
}

/// Returns the heading for a field of a template: the heading of its column in the normal table, or the name of the
/// field in words, as Docker does.
fn heading(columns: &[(&str, &str)], field: &str) -> String {
    // Columns show some fields in another form: `Shown` an ID, `ShownName` a name.
    let shown = format!("Shown{}", field.strip_prefix("ID").unwrap_or(field));
    let column = columns.iter().find(|(_, f)| *f == field || *f == shown);
    if let Some((heading, _)) = column {
        return (*heading).to_owned();
    }
    let mut words = String::new();
    for c in field.replace("TLS", "Tls").chars() {
        if c.is_uppercase() && words.ends_with(char::is_lowercase) {
            words.push(' ');
        }
        words.push(c);
    }
    words.to_uppercase()
}

/// Checks that an archive does not end up in a terminal.
///
/// # Errors
/// Standard output is a terminal.
pub(crate) fn refuse_terminal() -> Result<(), Fail> {
    if std::io::stdout().is_terminal() {
        return Err(Fail::new(
            "an archive is not written to a terminal: use -o FILE, or redirect the output",
        ));
    }
    Ok(())
}

/// Number of spaces between two columns of a table, as in Docker.
const GAP: usize = 3;
/// Minimum width of a column that is shortened so that the table fits the terminal, in characters.
const COLUMN_MIN: usize = 8;

/// Prints a table. The first row contains the headings. If `fit` is true, long cells are shortened so that each row
/// fits into one line of the terminal.
pub(crate) fn table(rows: Vec<Vec<String>>, fit: bool) {
    let room = if fit { terminal_width() } else { None };
    layout(rows, room).iter().for_each(line);
}

/// Returns the width of the terminal in characters. Returns `None` if standard output is not a terminal.
fn terminal_width() -> Option<usize> {
    let out = rustix::stdio::stdout();
    let size = rustix::termios::tcgetwinsize(out).ok()?;
    Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

fn layout(mut rows: Vec<Vec<String>>, room: Option<usize>) -> Vec<String> {
    for cell in rows.iter_mut().flatten() {
        if cell.contains(char::is_control) {
            *cell = one_line(cell);
        }
    }
    let mut widths = widths(&rows);
    let all = |widths: &[usize]| widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
    if let Some(room) = room.filter(|room| all(&widths) > *room) {
        shorten_ids(&mut rows);
        widths = self::widths(&rows);
        let is_id: Vec<bool> = rows[0].iter().map(|head| head.ends_with("ID")).collect();
        // IDs are not shortened further, because users copy them into other commands.
        let may_be_cut = |column: usize| !is_id.get(column).copied().unwrap_or(false);
        while all(&widths) > room {
            let wide = (0..widths.len()).filter(|c| widths[*c] > COLUMN_MIN && may_be_cut(*c));
            let Some(widest) = wide.max_by_key(|c| widths[*c]) else {
                break;
            };
            widths[widest] -= 1;
        }
    }
    let cell = |text: &String, width: usize| {
        let missing = width.checked_sub(text.chars().count());
        match missing {
            Some(missing) => format!("{text}{}", " ".repeat(missing)),
            None => shorten(text, width),
        }
    };
    let print = |row: &Vec<String>| {
        let cells: Vec<String> = row.iter().zip(&widths).map(|(t, w)| cell(t, *w)).collect();
        cells.join(&" ".repeat(GAP)).trim_end().to_owned()
    };
    rows.iter().map(print).collect()
}

/// Returns the width of each column, which is the length of its longest cell.
fn widths(rows: &[Vec<String>]) -> Vec<usize> {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let longest = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|text| text.chars().count()).max().unwrap_or(0)
    };
    (0..count).map(longest).collect()
}

/// Shortens the IDs in the table to 12 characters. Commands accept these short IDs too.
fn shorten_ids(rows: &mut [Vec<String>]) {
    let Some((heads, rows)) = rows.split_first_mut() else {
        return;
    };
    for (column, _) in heads.iter().enumerate().filter(|(_, head)| head.ends_with("ID")) {
        for text in rows.iter_mut().filter_map(|row| row.get_mut(column)) {
            let end = text.find(' ').unwrap_or(text.len());
            *text = format!("{}{}", short(&text[..end], false), &text[end..]);
        }
    }
}

// Options of the `inspect` commands.
#[derive(clap::Args, Clone, Default)]
pub(crate) struct InspectArgs {
    /// Format output: json, yaml, or a Go template
    #[arg(long, short, value_name = "FORMAT")]
    format: Option<String>,
    /// Print the information in a form that is easy to read
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
}

/// An object in the two forms that `inspect` can print.
pub(crate) struct Inspected {
    /// The object as JSON, as in the Docker API.
    value: Value,
    /// The text for `--pretty`.
    pretty: String,
}

impl Inspected {
    pub(crate) fn new(value: Value, pretty: String) -> Self {
        Self { value, pretty }
    }
}

/// Prints the objects of an `inspect` command in the format that the user chose.
pub(crate) fn inspect(objects: Vec<Inspected>, how: &InspectArgs) -> Result<(), Fail> {
    if how.pretty {
        let texts: Vec<&str> = objects.iter().map(|o| o.pretty.trim_end()).collect();
        line(texts.join("\n\n"));
        return Ok(());
    }
    let values: Vec<Value> = objects.into_iter().map(|o| o.value).collect();
    formatted(&values, how.format.as_deref())
}

/// Prints the objects that were found, as [`inspect`] does.
///
/// # Errors
/// [`Fail`] with the errors of all other objects.
pub(crate) fn inspect_found(results: Vec<Result<Inspected, Fail>>, how: &InspectArgs) -> Result<(), Fail> {
    let (mut objects, mut failures) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(object) => objects.push(object),
            Err(failure) => failures.push(failure),
        }
    }
    if !objects.is_empty() {
        inspect(objects, how)?;
    }
    // Without a daemon, all objects have the same error.
    failures.dedup_by(|a, b| a.message == b.message);
    let all = failures.into_iter().reduce(|first, next| Fail {
        message: format!("{}\n{}", first.message, next.message),
        code: first.code,
    });
    all.map_or(Ok(()), Err)
}

/// Prints the values as a JSON or YAML list, or each value with a Go template if `format` contains one.
pub(crate) fn formatted(values: &[Value], format: Option<&str>) -> Result<(), Fail> {
    match format {
        None | Some("json") => line(serde_json::to_string_pretty(values).unwrap_or_default()),
        Some("yaml") => yaml(&Value::from(values)),
        Some(format) => {
            let template = Template::parse(format)?;
            for value in values {
                let id = value.get("Id").map(|id| ("ID", id.clone()));
                template_line(&template.render_with_aliases(value, id.as_slice())?);
            }
        }
    }
    Ok(())
}

/// Returns the first 12 characters of an ID, or the whole ID if `whole` is true.
pub(crate) fn short(id: &str, whole: bool) -> String {
    if whole {
        id.to_owned()
    } else {
        id.chars().take(12).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_are_dockers() {
        let columns = [
            ("NETWORK ID", "Shown"),
            ("TASK", "ShownName"),
            ("MEM %", "MemPerc"),
        ];
        for (field, wanted) in [
            ("ID", "NETWORK ID"),
            ("Name", "TASK"),
            ("MemPerc", "MEM %"),
            ("Labels", "LABELS"),
            ("CreatedAt", "CREATED AT"),
            ("IPv6", "IPV6"),
            ("TLSStatus", "TLS STATUS"),
        ] {
            assert_eq!(heading(&columns, field), wanted);
        }
    }

    #[test]
    fn a_table_has_room_on_the_terminal() {
        let rows = |cells: &[[&str; 3]]| {
            let row = |row: &[&str; 3]| row.iter().map(|t| (*t).to_owned()).collect();
            cells.iter().map(row).collect::<Vec<Vec<String>>>()
        };
        let table = [
            ["ID", "NAME", "ERROR"],
            [
                "0123456789abcdefghijklmno *",
                "web.1",
                "no suitable node (2 of 2 nodes are down)",
            ],
            ["x", "web.2", ""],
        ];
        let whole = layout(rows(&table), None);
        assert_eq!(whole[0], "ID                            NAME    ERROR");
        assert!(whole[1].ends_with("nodes are down)"));
        assert_eq!(layout(rows(&table), Some(200)), whole, "it fits");
        assert_eq!(
            layout(rows(&table), Some(40)),
            [
                "ID               NAME    ERROR",
                "0123456789ab *   web.1   no suitable no…",
                "x                web.2"
            ]
        );
        let narrow = layout(rows(&table), Some(5));
        assert_eq!(
            narrow[1], "0123456789ab *   web.1   no suit…",
            "no column is lost"
        );
        assert_eq!(layout(Vec::new(), Some(5)), Vec::<String>::new());
    }

    #[test]
    fn nothing_in_a_line_steers_a_terminal() {
        for (text, line) in [
            ("plain", "plain"),
            ("404: <H1>\n<BODY>\r\n\tno\n", "404: <H1> <BODY> no"),
            ("a\u{1b}[2Jb", "a [2Jb"),
            ("\n", ""),
        ] {
            assert_eq!(one_line(text), line);
        }
    }
}

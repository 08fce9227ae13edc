//! Lists processes with the columns of `ps`, without running this program.

use std::time::Duration;

use model::Timestamp;
use proto::host::{Process, TopReply};

use crate::spec::SpecError;

/// The columns that `ps -ef` shows.
const FULL: &str = "uid,pid,ppid,c,stime,tty,time,cmd";
/// The columns that `ps aux` shows.
const USER: &str = "user,pid,%cpu,%mem,vsz,rss,tty,stat,start,bsdtime,command";

const DAY: Duration = Duration::from_secs(24 * 3600);

/// All supported columns: the name for the option `-o`, and the heading.
const COLUMNS: &[(&str, &str)] = &[
    ("pid", "PID"),
    ("cpid", "CPID"),
    ("ppid", "PPID"),
    ("uid", "UID"),
    ("user", "USER"),
    ("euser", "EUSER"),
    ("euid", "EUID"),
    ("c", "C"),
    ("%cpu", "%CPU"),
    ("pcpu", "%CPU"),
    ("%mem", "%MEM"),
    ("pmem", "%MEM"),
    ("vsz", "VSZ"),
    ("rss", "RSS"),
    ("tty", "TTY"),
    ("tt", "TT"),
    ("stat", "STAT"),
    ("state", "S"),
    ("s", "S"),
    ("start", "START"),
    ("stime", "STIME"),
    ("etimes", "ELAPSED"),
    ("time", "TIME"),
    ("bsdtime", "TIME"),
    ("nlwp", "NLWP"),
    ("ni", "NI"),
    ("comm", "COMMAND"),
    ("ucmd", "CMD"),
    ("cmd", "CMD"),
    ("args", "COMMAND"),
    ("command", "COMMAND"),
];

/// Returns the columns that the user chose with the options of `ps`, each with its name and heading.
fn columns(options: &[String]) -> Result<Vec<(&'static str, &'static str)>, String> {
    let mut wanted = None;
    let mut rest = options.iter().map(String::as_str);
    while let Some(option) = rest.next() {
        let letters = option.trim_start_matches('-');
        // An option such as `-eo pid`: `e` means all processes, which are always listed, and `o` is followed by the
        // columns.
        let list = match letters.find('o') {
            Some(at) if letters[..at].chars().all(|c| "eAax".contains(c)) => Some(&letters[at + 1..]),
            _ => None,
        };
        match (list, letters) {
            (Some(""), _) => {
                wanted = Some(rest.next().ok_or_else(|| {
                    String::from(
                        "the option -o needs a list of columns: write columns, such as -o pid,user,args",
                    )
                })?);
            }
            (Some(list), _) => wanted = Some(list),
            (None, "e" | "A" | "a" | "x" | "ax" | "") => {}
            (None, "ef" | "f" | "Af" | "fe") => wanted = Some(FULL),
            (None, "aux" | "axu" | "u" | "au" | "xu" | "ux") => wanted = Some(USER),
            (None, _) => {
                return Err(format!(
                    "the ps option {option:.40} is not supported: use -ef, aux or -o COLUMN,…"
                ));
            }
        }
    }
    let known = |name: &str| {
        let found = COLUMNS.iter().find(|(known, _)| *known == name).copied();
        found.ok_or_else(|| {
            let names: Vec<&str> = COLUMNS.iter().map(|(name, _)| *name).collect();
            format!(
                "there is no column \"{name:.40}\": use one of {}",
                names.join(", ")
            )
        })
    };
    wanted
        .unwrap_or(FULL)
        .split(',')
        .map(|name| known(name.trim()))
        .collect()
}

/// A list of processes as `ps` prints it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessTable {
    /// Headings of the columns.
    pub titles: Vec<&'static str>,
    /// The cells of each process.
    pub rows: Vec<Vec<String>>,
}

/// Makes a table with the columns that `options` of `ps` choose; the default is `-ef`. `now_ms` is the present time in milliseconds since
/// 1970.
///
/// # Errors
/// [`SpecError`] if an option or a column is not supported.
pub fn process_table(reply: &TopReply, options: &[String], now_ms: u64) -> Result<ProcessTable, SpecError> {
    let columns = columns(options).map_err(SpecError::Invalid)?;
    let host = Host {
        now_ms,
        memory: reply.host_memory_bytes,
    };
    let row = |process| {
        columns
            .iter()
            .map(|(name, _)| cell(name, process, host))
            .collect()
    };
    Ok(ProcessTable {
        titles: columns.iter().map(|(_, heading)| *heading).collect(),
        rows: reply.processes.iter().map(row).collect(),
    })
}

#[derive(Clone, Copy)]
struct Host {
    now_ms: u64,
    memory: u64,
}

fn cell(column: &str, p: &Process, host: Host) -> String {
    let age_ms = host.now_ms.saturating_sub(p.started_at_ms).max(1);
    let cpu = p.cpu_ms as f64 * 100.0 / age_ms as f64;
    let seconds = p.cpu_ms / 1000;
    match column {
        "pid" => p.pid.to_string(),
        "cpid" => p.inner_pid.to_string(),
        "ppid" => p.parent.to_string(),
        "euid" => p.uid.to_string(),
        "uid" | "user" | "euser" if p.user.is_empty() => p.uid.to_string(),
        "uid" | "user" | "euser" => plain(&p.user),
        "c" => format!("{:.0}", cpu.min(99.0).trunc()),
        "%cpu" | "pcpu" => format!("{cpu:.1}"),
        "%mem" | "pmem" => format!(
            "{:.1}",
            p.resident_bytes as f64 * 100.0 / host.memory.max(1) as f64
        ),
        "vsz" => (p.virtual_bytes / 1024).to_string(),
        "rss" => (p.resident_bytes / 1024).to_string(),
        "tty" | "tt" => terminal(p.terminal_major, p.terminal_minor),
        "stat" | "state" | "s" => plain(&p.state),
        "start" | "stime" => start(p.started_at_ms, host.now_ms),
        "etimes" => (age_ms / 1000).to_string(),
        "time" => format!(
            "{:02}:{:02}:{:02}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60
        ),
        "bsdtime" => format!("{}:{:02}", seconds / 60, seconds % 60),
        "nlwp" => p.threads.to_string(),
        "ni" => p.nice.to_string(),
        "comm" | "ucmd" => plain(&p.name),
        _ => plain(&p.command),
    }
}

/// Replaces control characters in a text by `?`. A process chooses its own name and arguments, which could otherwise
/// move the cursor of the terminal.
fn plain(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_control() { '?' } else { c })
        .collect()
}

fn terminal(major: u32, minor: u32) -> String {
    match (major, minor) {
        (0, _) => "?".into(),
        (136..=143, minor) => format!("pts/{}", (major - 136) * 256 + minor),
        (4, minor) => format!("tty{minor}"),
        (5, 1) => "console".into(),
        (major, minor) => format!("{major}:{minor}"),
    }
}

/// Prints the start time of a process: the time of day in UTC, or the date if the process started more than a day ago.
fn start(at_ms: u64, now_ms: u64) -> String {
    let (at, now) = (Timestamp(at_ms), Timestamp(now_ms));
    let format = if now.since(at) < DAY { "%H:%M" } else { "%m-%d" };
    at.date().format(format).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_ps_choose_columns() {
        let names = |line: &str| {
            let options: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let found = columns(&options)?;
            Ok::<_, String>(found.iter().map(|(_, h)| *h).collect::<Vec<_>>().join(" "))
        };
        for (line, wanted) in [
            ("", "UID PID PPID C STIME TTY TIME CMD"),
            ("-ef", "UID PID PPID C STIME TTY TIME CMD"),
            ("aux", "USER PID %CPU %MEM VSZ RSS TTY STAT START TIME COMMAND"),
            ("-o pid,args", "PID COMMAND"),
            ("-eo pid,ppid", "PID PPID"),
            ("-opid", "PID"),
            ("-e -o user", "USER"),
        ] {
            assert_eq!(names(line).as_deref(), Ok(wanted), "{line}");
        }
        for (line, part) in [
            ("-o", "write columns"),
            ("-o pid,nosuch", "nosuch"),
            ("--forest", "--forest"),
        ] {
            assert!(names(line).unwrap_err().contains(part), "{line}");
        }
    }

    #[test]
    fn cells_are_what_ps_would_print() {
        let host = Host {
            now_ms: 1_709_208_100_000,
            memory: 1 << 30,
        };
        let process = Process {
            pid: 4242,
            inner_pid: 7,
            parent: 4200,
            uid: 1000,
            state: "S".into(),
            terminal_major: 136,
            terminal_minor: 3,
            cpu_ms: 3_725_000,
            started_at_ms: 1_709_208_000_000,
            virtual_bytes: 2048,
            resident_bytes: 512 << 20,
            command: "sh\u{1b}[2J -c x".into(),
            ..Process::default()
        };
        for (column, wanted) in [
            ("uid", "1000"),
            ("c", "99"),
            ("%mem", "50.0"),
            ("tty", "pts/3"),
            ("time", "01:02:05"),
            ("bsdtime", "62:05"),
            ("stime", "12:00"),
            ("etimes", "100"),
            ("vsz", "2"),
            ("cmd", "sh?[2J -c x"),
        ] {
            assert_eq!(cell(column, &process, host), wanted, "{column}");
        }
        assert_eq!(start(1_709_208_000_000, 1_719_208_000_000), "02-29");
    }
}

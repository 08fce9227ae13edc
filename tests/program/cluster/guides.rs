//! Follows the quickstart and the guides as a reader does.
//!
//! In a block of a page, `h2# …` is a command for that host, and the lines below it must be among its output. A block that begins
//! with `# FILE` is added to that file. Other blocks are only read.
//!
//! A guide begins on the manager h1 with the workers h2 and h3. Its file in `tests/program/guides` has, in the same form, the steps
//! that the guide takes for granted. Those below a heading are done when the guide reaches that heading.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use hosts::Host;
use libtest_mimic::Failed;
use regex_lite::Regex;

use crate::bed::{Bed, Outcome, PATIENCE, fail, until};
use crate::project::prepare_examples;

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
const PREPARATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/program/guides");
const FOLDERS: [&str; 4] = ["services", "networking", "storage", "operate"];
/// A preparation that begins with these words says why a guide cannot be followed here.
const NOT_RUN: &str = "Not run:";
/// A reader repeats a command with one of these words until it shows the expected state. All others must work at once.
const LOOKS: [&str; 14] = [
    "ls", "ps", "status", "why", "logs", "history", "inspect", "events", "stats", "capacity", "promote",
    "curl", "wget", "nslookup",
];

/// Text that differs between two runs: ages, IDs, addresses, times, and measured figures.
static VARYING: LazyLock<Regex> = LazyLock::new(|| {
    let kinds = [
        r"([Ll]ess than a|[Aa]bout an?|\d+) (second|minute|hour|day)s?\b",
        r"\b([a-z0-9]{25}|[a-f0-9]{64}|[a-f0-9]{12}|[a-z0-9]{12})\b",
        r"\b\d+(\.\d+){3}\b",
        r"\b\d{4}-\d\d-\d\d([T ]\d\d:\d\d[\d:.]*Z?)?|\b\d\d:\d\d(:[\d.]+)?",
        r"\b\d+(\.\d+)? ?([kKMGT]i?B|B|ms|s)\b|\b\d+\.\d+",
    ];
    Regex::new(&kinds.join("|")).expect("the pattern is valid")
});
static HOST: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\bh\d\b").expect("the pattern is valid"));

/// A guide that shows commands with a prompt.
pub(crate) struct Guide {
    /// The path below `docs`.
    pub(crate) page: String,
    preparation: String,
}

impl Guide {
    /// All such guides.
    pub(crate) fn all() -> Vec<Self> {
        let mut guides = Vec::new();
        for folder in FOLDERS {
            for entry in fs::read_dir(Path::new(DOCS).join(folder)).expect("the manual has this folder") {
                let entry = entry.expect("an entry can be read");
                let page = format!("{folder}/{}", entry.file_name().display());
                let text = fs::read_to_string(entry.path()).unwrap_or_default();
                if text.lines().any(|line| prompted(line).is_some()) {
                    let preparation =
                        fs::read_to_string(Path::new(PREPARATIONS).join(&page)).unwrap_or_default();
                    guides.push(Self { page, preparation });
                }
            }
        }
        guides.sort_by(|a, b| a.page.cmp(&b.page));
        guides
    }

    /// Whether the hosts of tests have what the guide needs.
    pub(crate) fn can_run(&self) -> bool {
        !self.preparation.starts_with(NOT_RUN)
    }

    /// Each command ends as the guide says, and prints what it shows. The scheduler may choose other hosts.
    pub(crate) fn works_as_written(&self, bed: &Bed) -> Outcome {
        let mut reader = Reader::new(bed, false)?;
        let (page, preparation) = (
            fs::read_to_string(Path::new(DOCS).join(&self.page))?,
            &self.preparation,
        );
        let mut prepared = sections(preparation).into_iter().peekable();
        for (heading, blocks) in sections(&page) {
            let first = prepared
                .next_if(|(own, _)| *own == heading)
                .map(|(_, blocks)| blocks);
            (first.iter().flatten().chain(&blocks)).try_for_each(|block| reader.follow(block))?;
        }
        prepared.next().map_or(Ok(()), |(heading, _)| {
            fail(format!("the guide has no heading `{heading}` there"))
        })
    }
}

/// The blocks of a page by their heading of the second level, which is empty for the first ones.
fn sections(page: &str) -> Vec<(&str, Vec<Vec<&str>>)> {
    let (mut all, mut lines) = (Vec::new(), page.lines());
    let mut section = ("", Vec::new());
    while let Some(line) = lines.next() {
        if line.starts_with("```") {
            (section.1).push(
                lines
                    .by_ref()
                    .take_while(|line| !line.starts_with("```"))
                    .collect(),
            );
        } else if let Some(heading) = line.strip_prefix("## ") {
            all.push(std::mem::replace(&mut section, (heading, Vec::new())));
        }
    }
    all.push(section);
    all
}

/// Whether a line of output is the one of the page, in which `…` is any text. The width of columns does not matter.
fn looks_like(line: &str, shown: &str, has_fixed_hosts: bool) -> bool {
    let plain = |text: &str| {
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let text = VARYING.replace_all(&text, "#");
        HOST.replace_all(&text, if has_fixed_hosts { "$0" } else { "h#" })
            .into_owned()
    };
    let line = plain(line);
    shown
        .split('…')
        .try_fold(line.as_str(), |rest, part| Some(rest.split_once(&plain(part))?.1))
        .is_some()
}

/// The host and the command of a line with a prompt.
fn prompted(line: &str) -> Option<(u8, &str)> {
    let (number, command) = line.strip_prefix('h')?.split_once("# ")?;
    Some((number.parse().ok()?, command))
}

/// The shell of the reader.
struct Reader<'a> {
    bed: &'a Bed,
    has_fixed_hosts: bool,
    folder: PathBuf,
    /// The join token that was printed last.
    token: String,
    /// The reader switches this host on before its next command.
    switched_off: Option<u8>,
}

impl<'a> Reader<'a> {
    fn new(bed: &'a Bed, has_fixed_hosts: bool) -> Result<Self, Failed> {
        prepare_examples(bed)?;
        Ok(Self {
            bed,
            has_fixed_hosts,
            folder: bed.hosts.dir().to_owned(),
            token: String::new(),
            switched_off: None,
        })
    }

    /// Puts the addresses and folders of this test in place of those of the manual.
    fn adapted(&self, line: &str) -> String {
        let line = line.replace("/mnt/", &format!("{}/", self.bed.hosts.dir().display()));
        (self.bed.hosts.all().iter()).fold(line, |line, host| {
            line.replace(&format!("192.0.2.{}", host.number), &host.address().to_string())
        })
    }

    fn follow(&mut self, block: &[&str]) -> Outcome {
        let block = self.adapted(&block.join("\n").replace("\\\n", " "));
        let block = Vec::from_iter(block.lines());
        let first = block.first().copied().unwrap_or_default();
        if let Some(name) = first.strip_prefix("# ").filter(|name| !name.contains(' ')) {
            let path = self.folder.join(name);
            if name.contains("..") || !path.starts_with(self.bed.hosts.dir()) {
                return fail(format!("the file {name} is outside the folder of the test"));
            }
            let mut file = fs::File::options().create(true).append(true).open(path)?;
            return Ok(writeln!(file, "{}", block.join("\n"))?);
        }
        let mut steps = block.chunk_by(|_, next| prompted(next).is_none()).peekable();
        while let Some(step) = steps.next() {
            let Some((number, line)) = prompted(step[0]) else {
                continue;
            };
            let (host, shown) = (self.bed.host(number), &step[1..]);
            let code = match steps.next_if(|next| next[0].ends_with("# echo $?")) {
                Some(asked) => asked.get(1).ok_or("the exit code is not shown")?.parse()?,
                None => i32::from(shown.iter().any(|line| line.starts_with("Error"))),
            };
            if self.switched_off.take_if(|off| *off == number).is_some() {
                self.bed.hosts.cable(host, true)?;
                host.start()?;
            }
            match Vec::from_iter(line.split(' '))[..] {
                ["cd", folder] => self.folder.push(folder),
                ["poweroff"] => {
                    self.bed.hosts.cut_power(host)?;
                    self.switched_off = Some(number);
                }
                ref words if words.iter().any(|word| LOOKS.contains(word)) && !line.contains(" -d ") => {
                    until(line, PATIENCE, || self.types(host, line, shown, code))?;
                }
                _ => self.types(host, line, shown, code)??,
            }
        }
        Ok(())
    }

    fn types(
        &mut self,
        host: &Host,
        line: &str,
        shown: &[&str],
        code: i32,
    ) -> Result<Result<(), String>, Failed> {
        let program = Path::new(env!("CARGO_BIN_EXE_rswarm"));
        let programs = program.parent().ok_or("the program is in no folder")?;
        let mut shell = host.program("/bin/sh");
        shell
            .args(["-ec", &line.replace("SWMTKN-…", &self.token)])
            .current_dir(&self.folder)
            .env_clear()
            .env("HOME", host.dir())
            .env("PATH", format!("{}:/usr/sbin:/usr/bin:/bin", programs.display()))
            .env("RSWARM_SOCKET", host.socket());
        let said = host.inside(|| hosts::run(shell, None, 3 * PATIENCE))??;
        if let Some(token) = said.out.split(' ').find(|word| word.starts_with("SWMTKN-")) {
            token.clone_into(&mut self.token);
        }
        let text = said.all();
        println!("h{}# {line}\n{}", host.number, text.trim_end());
        let is_missing = |shown: &&&str| {
            !text
                .lines()
                .any(|line| looks_like(line, shown, self.has_fixed_hosts))
        };
        let missing = Vec::from_iter(shown.iter().filter(is_missing));
        Ok((said.code == Some(code) && missing.is_empty())
            .then_some(())
            .ok_or_else(|| {
                format!(
                    "`{line}` was to exit with {code}, and has with {:?}; it lacks {missing:#?}:\n{text}",
                    said.code
                )
            }))
    }
}

/// Each command of the quickstart succeeds in the order of the page, and prints what the page shows.
pub(crate) fn quickstart_works_as_written(bed: &Bed) -> Outcome {
    let mut reader = Reader::new(bed, true)?;
    let page = fs::read_to_string(Path::new(DOCS).join("quickstart.md"))?;
    for (_, blocks) in sections(&page) {
        blocks.iter().try_for_each(|block| reader.follow(block))?;
    }
    if reader.token.is_empty() {
        return fail("the page has added no host");
    }
    Ok(())
}

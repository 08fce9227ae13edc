//! Follows `docs/quickstart.md` as a reader does.
//!
//! In a block of the page, `h2# …` is a command for that host, and the lines below it must be among its output. A block that begins
//! with `# FILE` is added to that file.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use hosts::Host;
use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, fail, until};
use crate::project::prepare_examples;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/quickstart.md");

/// The shell of the reader.
struct Reader<'a> {
    bed: &'a Bed,
    folder: PathBuf,
    /// The join token that was printed last.
    token: String,
    /// The reader switches this host on before its next command.
    switched_off: Option<u8>,
}

/// Whether a line of output is the one of the page, in which `…` is any text. The width of columns does not matter.
fn looks_like(line: &str, shown: &str) -> bool {
    let plain = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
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

impl Reader<'_> {
    fn follow(&mut self, block: &[&str]) -> Outcome {
        if let Some(name) = block.first().and_then(|line| line.strip_prefix("# ")) {
            let path = self.folder.join(name);
            let mut file = fs::File::options().create(true).append(true).open(path)?;
            return Ok(writeln!(file, "{}", block.join("\n"))?);
        }
        for step in block.chunk_by(|_, next| prompted(next).is_none()) {
            let (number, line) = prompted(step[0]).ok_or_else(|| format!("no prompt: {}", step[0]))?;
            let host = self.bed.host(number);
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
                // A reader looks again, and `promote` may ask for another try. All other commands must work at once.
                ["rswarm", _, "ls" | "promote", ..] | ["curl", ..] if !line.contains(" -d ") => {
                    until(line, PATIENCE, || self.types(host, line, &step[1..]))?;
                }
                _ => self.types(host, line, &step[1..])??,
            }
        }
        Ok(())
    }

    fn types(&mut self, host: &Host, line: &str, shown: &[&str]) -> Result<Result<(), String>, Failed> {
        let program = Path::new(env!("CARGO_BIN_EXE_rswarm"));
        let programs = program.parent().ok_or("the program is in no folder")?;
        let mut shell = host.program("/bin/sh");
        shell
            .args(["-ec", &line.replace("SWMTKN-…", &self.token)])
            .current_dir(&self.folder)
            .env_clear()
            .env("HOME", host.dir())
            .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
            .env("RSWARM_SOCKET", host.socket());
        let said = host.inside(|| hosts::run(shell, None, 3 * PATIENCE))??;
        if let Some(token) = said.out.split(' ').find(|word| word.starts_with("SWMTKN-")) {
            token.clone_into(&mut self.token);
        }
        let text = said.all();
        let is_printed = |shown: &&str| text.lines().any(|line| looks_like(line, shown));
        Ok((said.ok() && shown.iter().all(is_printed))
            .then_some(())
            .ok_or_else(|| format!("`{line}` was to succeed and print {shown:#?}:\n{text}")))
    }
}

/// Each command succeeds in the order of the page, and prints what the page shows.
pub(crate) fn works_as_written(bed: &Bed) -> Outcome {
    prepare_examples(bed)?;
    let folder = bed.hosts.dir().to_owned();
    let page = fs::read_to_string(PAGE)?
        .replace("192.0.2.1", &bed.host(1).address().to_string())
        .replace("/mnt/", &format!("{}/", folder.display()));
    let mut reader = Reader {
        bed,
        folder,
        token: String::new(),
        switched_off: None,
    };
    for block in page.split("```").skip(1).step_by(2) {
        reader.follow(&Vec::from_iter(block.lines().skip(1)))?;
    }
    if reader.token.is_empty() {
        return fail("the page has added no host");
    }
    Ok(())
}

//! Parses the options of `COPY` and `ADD`.

use super::flags;
use super::{ImageName, InstructionError, Planner, join};
use crate::dockerfile::{self, Instruction};
use crate::ignore::IgnoreRules;
use crate::repository::Repository;
use crate::words;

/// Where the files of a `COPY` instruction or a mount come from: the build context, an earlier stage or an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileOrigin {
    Context,
    /// An earlier stage of the Dockerfile, by number.
    Stage(usize),
    Image(ImageName),
}

/// What a `COPY` or `ADD` instruction copies, and where to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySpec {
    pub from: FileOrigin,
    /// Paths of the files to copy. They may have wildcards.
    pub sources: Vec<String>,
    /// Heredocs of the Dockerfile that become files: name and content.
    pub documents: Vec<(String, String)>,
    /// URLs of the files that `ADD` downloads.
    pub addresses: Vec<String>,
    /// Absolute target path in the image.
    pub target: String,
    /// Whether the target path must be a folder.
    pub into_folder: bool,
    /// Owner of the copied files, as `user[:group]`.
    pub owner: Option<String>,
    pub mode: Option<ModeChange>,
    /// Whether local tar archives are unpacked instead of copied.
    pub unpack: bool,
    /// Whether the parent folders of the sources are copied as well.
    pub parents: bool,
    pub exclude: IgnoreRules,
    /// Expected digest (`sha256:…`) of the downloaded file. Only allowed with exactly one URL.
    pub checksum: Option<String>,
}

/// New permission bits for copied files, as the flag `--chmod` gives them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModeChange {
    Bits(u32),
    /// A symbolic mode such as `u=rwX,go=rX`. Each part has the bits of the selected users, the operator and the
    /// letters.
    Letters(Vec<(u32, char, String)>),
}

impl ModeChange {
    fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with(|c: char| c.is_ascii_digit()) {
            let bits = u32::from_str_radix(text, 8).ok().filter(|b| *b <= 0o7777);
            return bits
                .map(Self::Bits)
                .ok_or_else(|| format!("\"{text}\" is not a mode: write an octal number up to 7777"));
        }
        let wrong = || format!("\"{text}\" is not a mode: write it as 755 or u=rwX,go=rX");
        let mut clauses = Vec::new();
        for clause in text.split(',') {
            let at = clause.find(['+', '-', '=']).ok_or_else(wrong)?;
            let mut who = 0;
            for c in clause[..at].chars() {
                who |= match c {
                    'u' => 0o4700,
                    'g' => 0o2070,
                    'o' => 0o1007,
                    'a' => 0o7777,
                    _ => return Err(wrong()),
                };
            }
            let letters = &clause[at + 1..];
            if !letters.chars().all(|c| "rwxXst".contains(c)) {
                return Err(wrong());
            }
            let who = if who == 0 { 0o7777 } else { who };
            clauses.push((who, clause.as_bytes()[at].into(), letters.to_owned()));
        }
        Ok(Self::Letters(clauses))
    }

    /// Returns the permission bits `mode` after this change. `folder` tells whether they belong to a folder.
    pub fn apply(&self, mode: u32, folder: bool) -> u32 {
        let clauses = match self {
            Self::Bits(bits) => return *bits,
            Self::Letters(clauses) => clauses,
        };
        clauses.iter().fold(mode, |mode, (who, action, letters)| {
            let bits = letters.chars().fold(0, |bits, letter| {
                bits | match letter {
                    'r' => 0o444,
                    'w' => 0o222,
                    'x' => 0o111,
                    // `X` applies only to folders and to files that are already executable.
                    'X' if folder || mode & 0o111 != 0 => 0o111,
                    's' => 0o6000,
                    't' => 0o1000,
                    _ => 0,
                }
            });
            match action {
                '+' => mode | (bits & who),
                '-' => mode & !(bits & who),
                _ => (mode & !who) | (bits & who),
            }
        })
    }
}

impl Planner<'_> {
    /// Parses a `COPY` or `ADD` instruction.
    pub(crate) fn copy_spec(&mut self, instruction: &Instruction) -> Result<CopySpec, InstructionError> {
        let (rest, add) = (&instruction.rest, instruction.word == "ADD");
        let (mut flags, body) = flags::split(rest, self.escape);
        // The source must become known even if another flag lacks a variable of the base image.
        flags.sort_by_key(|flag| flag.name != "from");
        let mut spec = CopySpec {
            from: FileOrigin::Context,
            sources: Vec::new(),
            documents: Vec::new(),
            addresses: Vec::new(),
            target: String::new(),
            into_folder: false,
            owner: None,
            mode: None,
            unpack: add,
            parents: false,
            exclude: IgnoreRules::default(),
            checksum: None,
        };
        let (mut exclude, mut keeps_history) = (Vec::new(), false);
        for flag in &flags {
            let position = rest.position(flag.at);
            let wrong = |e: String| InstructionError::of_value(position, e);
            match (flag.name, add) {
                ("from", false) => {
                    let name = self.value(rest, flag)?;
                    spec.from = self.files_of(&name);
                    self.check_files(&spec.from, position)?;
                }
                ("chown", _) => spec.owner = Some(self.value(rest, flag)?),
                ("chmod", _) => spec.mode = Some(ModeChange::parse(&self.value(rest, flag)?).map_err(wrong)?),
                // `--link` does not change the result.
                ("link", _) => drop(self.switch(rest, flag)?),
                ("parents", false) => spec.parents = self.switch(rest, flag)?,
                ("exclude", _) => exclude.push(self.value(rest, flag)?),
                ("unpack", true) => spec.unpack = self.switch(rest, flag)?,
                ("checksum", true) => spec.checksum = Some(self.value(rest, flag)?),
                ("keep-git-dir", true) => keeps_history = self.switch(rest, flag)?,
                (name, _) => {
                    return Err(InstructionError::at(
                        position,
                        format!("there is no flag --{name}"),
                    ));
                }
            }
        }
        self.spend(exclude.iter().map(String::len).sum::<usize>() * wildcards::BYTES_PER_CHAR)?;
        spec.exclude = IgnoreRules::of(&exclude)
            .map_err(|e| InstructionError::of_value(rest.position(0), format!("--exclude: {e}")))?;
        self.copy_words(instruction, body, &mut spec)?;
        let is_repository = |address: &String| Repository::read(address).is_some();
        if keeps_history && spec.addresses.iter().any(is_repository) {
            return Err(InstructionError::plain(
                "--keep-git-dir is not supported: run git clone in a RUN step to get the history",
            ));
        }
        if spec.checksum.is_some() && spec.addresses.len() != 1 {
            return Err(
                InstructionError::plain("--checksum needs exactly one source, and it must be a URL")
                    .caused_by(&rest.text),
            );
        }
        Ok(spec)
    }

    fn copy_words(
        &mut self,
        instruction: &Instruction,
        body: usize,
        spec: &mut CopySpec,
    ) -> Result<(), InstructionError> {
        let (rest, add) = (&instruction.rest, instruction.word == "ADD");
        let text = &rest.text[body..];
        let mut list = Vec::new();
        match words::json_form(text) {
            Some(all) => {
                for text in &all {
                    let word = words::Word { at: body, text };
                    list.push((body, self.expand(rest, word)?));
                }
            }
            None => {
                for mut word in words::split(text, self.escape) {
                    word.at += body;
                    if dockerfile::heredoc(word.text, self.escape).is_none() {
                        list.push((word.at, self.expand(rest, word)?));
                    }
                }
            }
        }
        let target = list.pop().map(|(_, t)| t);
        let target = target.filter(|_| !list.is_empty() || !instruction.heredocs.is_empty());
        let target = target.ok_or_else(|| {
            InstructionError::plain("the source or the target is missing: write SOURCE… TARGET")
        })?;
        for heredoc in &instruction.heredocs {
            let content = heredoc.stripped();
            let content = if heredoc.expand {
                let vars = self.stages.last().map(|s| &s.vars);
                let look = |name: &str| vars.and_then(|v| v.get(name).cloned());
                words::expand_document(&content, &look, &self.budget)
                    .map_err(|e| InstructionError::of_value(instruction.position, e))?
            } else {
                content
            };
            spec.documents.push((heredoc.name.clone(), content));
        }
        for (at, source) in list {
            let address = source.starts_with("http://")
                || source.starts_with("https://")
                || Repository::read(&source).is_some();
            if address && !add {
                return Err(InstructionError::of_value(
                    rest.position(at),
                    format!("COPY cannot download {source}: use ADD for URLs"),
                ));
            }
            if source.is_empty() {
                return Err(InstructionError::of_value(
                    rest.position(at),
                    "the path of a source is empty: give its variable a value",
                ));
            }
            if address {
                spec.addresses.push(source);
            } else {
                spec.sources.push(source);
            }
        }
        let folder = self
            .stages
            .last()
            .map(|s| s.stage.config.working_dir.clone())
            .unwrap_or_default();
        let many = spec.sources.len() + spec.documents.len() + spec.addresses.len() > 1;
        spec.into_folder =
            many || target.is_empty() || target.ends_with('/') || target == "." || target.ends_with("/.");
        spec.target = join(&folder, &target);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_numbers_or_letters() {
        for (text, mode, folder, want) in [
            ("755", 0o644, false, 0o755),
            ("u=rwX,go=rX", 0o600, false, 0o644),
            ("u=rwX,go=rX", 0o700, true, 0o755),
            ("+x", 0o644, false, 0o755),
            ("go-w", 0o666, false, 0o644),
            ("u+s", 0o755, false, 0o4755),
        ] {
            let change = ModeChange::parse(text).expect(text);
            assert_eq!(change.apply(mode, folder), want, "{text}");
        }
        for wrong in ["", "8", "77777", "u", "z+x", "u+q"] {
            assert!(ModeChange::parse(wrong).is_err(), "{wrong}");
        }
    }
}

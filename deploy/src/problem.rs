//! Problems of a file, with their positions.

use std::collections::BTreeSet;

use model::spec::Reading;

use crate::interpolate::unset_warning;
use crate::node::Position;

/// Most problems of one load, most warnings about unset variables, and most other warnings.
pub const PROBLEMS_MAX: usize = 100;
/// Most remembered uses of unset variables. Those in services of other profiles count until these are left out.
const BLANKS_MAX: usize = 10 * PROBLEMS_MAX;

/// A problem or warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The file, with the name that the caller gave.
    pub file: String,
    /// Line, from 1; 0: the whole file.
    pub line: u64,
    /// Column, from 1.
    pub column: u64,
    /// The keys that lead to the place, such as `services.web.ports[0]`; may be empty.
    pub path: String,
    /// The problem, and what to do.
    pub message: String,
}

impl std::fmt::Display for Problem {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.file)?;
        if self.line > 0 {
            write!(out, ":{}:{}", self.line, self.column)?;
        }
        if !self.path.is_empty() {
            write!(out, ": {}", self.path)?;
        }
        write!(out, ": {}", self.message)
    }
}

/// Collects problems, so that the user sees all of them at once.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) reading: Reading,
    /// Whether the files are Kubernetes manifests. They may have more documents, and the last of two equal keys wins.
    pub(crate) of_manifests: bool,
    /// Whether documents of the manifests were left out because they could not be read.
    pub(crate) lacks_documents: bool,
    /// Whether the long form keeps what only `compose config` needs, such as ignored keys and those that begin with `x-`.
    pub(crate) keeps_notation: bool,
    /// Whether variables stay in the values. Such a value has no long form then.
    pub(crate) keeps_variables: bool,
    pub(crate) files: Vec<String>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) warnings: Vec<Problem>,
    suspects: Vec<Problem>,
    /// How many of the warnings are about unset variables.
    unset: usize,
    /// The positions, paths and names of the variables that became blanks.
    blanks: Vec<(Position, String, String)>,
    /// The values whose variables could not be filled in.
    unfilled: Vec<Problem>,
}

impl Report {
    pub(crate) fn new(files: Vec<String>, reading: Reading) -> Self {
        Self {
            reading,
            files,
            ..Self::default()
        }
    }

    /// The index of a file for positions. A new name gets the next one.
    pub(crate) fn file(&mut self, name: &str) -> usize {
        self.files
            .iter()
            .position(|known| known == name)
            .unwrap_or_else(|| {
                self.files.push(name.to_owned());
                self.files.len() - 1
            })
    }

    /// A position as `FILE:LINE:COLUMN`.
    pub(crate) fn place(&self, at: Position) -> String {
        let file = self.files.get(at.file).map_or("", String::as_str);
        format!("{file}:{}:{}", at.line, at.column)
    }

    /// A problem that is not added to the report.
    pub(crate) fn entry(&self, at: Position, path: &str, message: String) -> Problem {
        Problem {
            file: self.files.get(at.file).cloned().unwrap_or_default(),
            line: at.line,
            column: at.column,
            path: path.to_owned(),
            message,
        }
    }

    /// Adds a problem that makes the files unusable. It names a variable that became a blank in that value.
    pub(crate) fn problem(&mut self, at: Position, path: &str, message: impl Into<String>) {
        let mut message = message.into();
        if let Some((_, _, name)) = self.blanks.iter().find(|(place, _, _)| *place == at) {
            message = format!("{message} (the variable {name} is not set)");
        }
        let entry = self.entry(at, path, message);
        let is_same = |p: &Problem| (&p.file, p.line, p.column) == (&entry.file, entry.line, entry.column);
        if !self.unfilled.iter().any(|p| is_same(p) && p.path == entry.path) {
            push(&mut self.problems, entry, 0);
        }
    }

    /// Adds the problem of a value whose variables cannot be filled in. That it then has no value is no further problem.
    pub(crate) fn unfilled(&mut self, at: Position, path: &str, message: String) {
        let entry = self.entry(at, path, message);
        push(&mut self.problems, entry.clone(), 0);
        push(&mut self.unfilled, entry, 0);
    }

    /// Adds a warning. The same sentence is kept once for each path.
    pub(crate) fn warn(&mut self, at: Position, path: &str, message: impl Into<String>) {
        let entry = self.entry(at, path, message.into());
        push(&mut self.warnings, entry, self.unset);
    }

    /// Warns about a variable without a value. These warnings have a bound of their own, so that they hide no others.
    pub(crate) fn unset(&mut self, at: Position, path: &str, name: &str) {
        if self.blanks.len() < BLANKS_MAX {
            self.blanks.push((at, path.to_owned(), name.to_owned()));
        }
        let entry = self.entry(at, path, unset_warning(name));
        let before = self.warnings.len();
        if self.unset <= PROBLEMS_MAX {
            push(&mut self.warnings, entry, before.saturating_sub(self.unset));
            self.unset += self.warnings.len() - before;
        }
    }

    /// The names of the variables without a value.
    pub(crate) fn unset_variables(&self) -> BTreeSet<String> {
        self.blanks.iter().map(|(_, _, name)| name.clone()).collect()
    }

    /// Adds a likely cause of problems. It stands before them, and is a warning if there are none.
    pub(crate) fn suspect(&mut self, at: Position, message: String) {
        let entry = self.entry(at, "", message);
        push(&mut self.suspects, entry, 0);
    }

    /// Removes the problems and warnings of some paths.
    pub(crate) fn forget(&mut self, is_unwanted: impl Fn(&str) -> bool) {
        self.problems.retain(|p| !is_unwanted(&p.path));
        self.warnings.retain(|p| !is_unwanted(&p.path));
        self.blanks.retain(|(_, path, _)| !is_unwanted(path));
    }

    /// The warnings, or the problems if there are any.
    pub(crate) fn finish(self) -> Result<Vec<Problem>, Vec<Problem>> {
        if self.problems.is_empty() {
            Ok([self.suspects, self.warnings].concat())
        } else {
            Err([self.suspects, self.problems].concat())
        }
    }

    /// Adds warnings that were taken out of the list.
    pub(crate) fn warn_again(&mut self, warnings: Vec<Problem>) {
        for entry in warnings {
            push(&mut self.warnings, entry, self.unset);
        }
    }
}

/// Adds a line that the list lacks. `apart` lines of the list do not count for the bound.
fn push(all: &mut Vec<Problem>, entry: Problem, apart: usize) {
    let count = all.len().saturating_sub(apart);
    let same_place = |p: &Problem| !p.path.is_empty() || (&p.file, p.line) == (&entry.file, entry.line);
    let known = all
        .iter()
        .any(|p| p.path == entry.path && p.message == entry.message && same_place(p));
    if known || count > PROBLEMS_MAX {
        return;
    }
    if count == PROBLEMS_MAX {
        all.push(Problem {
            message: format!("more than {PROBLEMS_MAX} such lines: the others are left out"),
            path: String::new(),
            ..entry
        });
        return;
    }
    all.push(entry);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_names_the_unset_variable_of_its_value() {
        let mut report = Report::new(vec!["a.yml".into()], Reading::Compose);
        let at = |line| Position {
            line,
            ..Position::default()
        };
        report.unset(at(2), "tty", "TTY");
        report.problem(at(2), "tty", "wrong");
        report.problem(at(3), "init", "wrong");
        assert_eq!(report.problems[0].message, "wrong (the variable TTY is not set)");
        assert_eq!(report.problems[1].message, "wrong");
    }

    #[test]
    fn the_list_is_bounded_and_has_no_repeats() {
        let mut report = Report::new(vec!["a.yml".into()], Reading::Swarm);
        let at = Position {
            file: 0,
            line: 2,
            column: 3,
        };
        for i in 0..1_000 {
            report.problem(at, "services.web", format!("{}", i / 2));
        }
        assert_eq!(report.problems.len(), PROBLEMS_MAX + 1);
        assert_eq!(report.problems[0].to_string(), "a.yml:2:3: services.web: 0");
        assert_eq!(report.problems[1].message, "1");
        for i in 0..1_000 {
            report.unset(at, "services.web", &format!("V{i}"));
        }
        assert_eq!(report.warnings.len(), PROBLEMS_MAX + 1);
        for i in 0..1_000 {
            report.warn(at, "services.web", format!("{i}"));
        }
        assert_eq!(report.warnings[PROBLEMS_MAX + 1].message, "0");
        assert_eq!(report.warnings.len(), 2 * (PROBLEMS_MAX + 1));
    }
}

//! Many lives side by side, and their summary.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io, thread};

use parking_lot::Mutex;

use crate::record::{Record, Script};
use crate::verdict::{Candidate, Difference, Verdict};

/// A real tool, and the lives that it judges.
pub trait Judge: Sync {
    /// The name in messages.
    const NAME: &str;
    /// The files and steps that this tool takes.
    type Life: Script;

    /// Draws the life of a seed.
    fn draw(seed: u64) -> Self::Life;

    /// Counts the lives that have each drawn feature.
    fn count(lives: &[Self::Life]) -> BTreeMap<String, usize>;

    /// Gives a life to the real tool, which starts at the first question.
    ///
    /// # Errors
    /// If the tool does not start, hangs, or does not come to rest.
    fn ask(&self, life: &Self::Life) -> io::Result<Record<Self::Life>>;

    /// Replays a record on a new cluster of rswarm.
    ///
    /// # Errors
    /// If the cluster cannot be made, or a step cannot be taken.
    fn replay(candidate: &Candidate, record: &Record<Self::Life>) -> io::Result<Verdict>;

    /// Cuts a life down to the parts that the difference in this step needs.
    fn shrink(
        life: Self::Life,
        step: usize,
        tries: usize,
        still_differs: impl FnMut(&Self::Life) -> bool,
    ) -> Self::Life;
}

/// Does the work for each item, in so many threads.
pub(crate) fn side_by_side<T: Sync>(items: &[T], jobs: usize, work: impl Fn(&T) + Sync) {
    let waiting = Mutex::new(items.iter());
    thread::scope(|scope| {
        for _ in 0..jobs.min(items.len()) {
            scope.spawn(|| std::iter::from_fn(|| waiting.lock().next()).for_each(&work));
        }
    });
}

/// Lives, and the way to get the answers of the judge. Each method prints its results, and returns whether the run has passed.
pub struct Campaign<J: Judge> {
    /// The lives with their names.
    pub lives: Vec<(String, J::Life)>,
    /// The source of the answers that are not recorded.
    pub judge: J,
    /// The folder of the records.
    pub records: PathBuf,
    /// The number of lives that run at the same time.
    pub jobs: usize,
    /// Whether to print each observation.
    pub verbose: bool,
}

impl<J: Judge> Campaign<J> {
    fn answers(&self, name: &str, life: &J::Life) -> io::Result<Record<J::Life>> {
        let path = self.records.join(Record::file_name(name, life));
        if path.try_exists()? {
            return Record::read(&path);
        }
        let record = self.judge.ask(life)?;
        fs::create_dir_all(&self.records)?;
        record.write(&path)?;
        Ok(record)
    }

    /// Returns a smaller life with the same kind of difference, below that difference as a comment.
    fn shrink(
        &self,
        candidate: &Candidate,
        life: &J::Life,
        mut difference: Difference,
        tries: usize,
    ) -> String {
        let small = J::shrink(life.clone(), difference.step, tries, |smaller| {
            let verdict = self
                .answers("part", smaller)
                .and_then(|record| J::replay(candidate, &record));
            let same = verdict
                .ok()
                .and_then(|verdict| verdict.difference)
                .filter(|found| found.kind == difference.kind);
            same.map(|found| difference = found).is_some()
        });
        format!("# {}\n{small}", difference.to_string().replace('\n', "\n#"))
    }

    fn each(&self, check: impl Fn(&str, &Record<J::Life>) -> io::Result<LifeResult> + Sync) -> bool {
        let results = Mutex::new(Vec::new());
        side_by_side(&self.lives, self.jobs, |(name, life)| {
            let result = self.answers(name, life).and_then(|record| check(name, &record));
            if let Err(error) = &result {
                println!("{name}: error: {error}");
            }
            results.lock().push(result.unwrap_or(LifeResult::Failed));
        });
        let (line, has_passed) = sum_up(&results.into_inner());
        println!("{line}");
        has_passed
    }

    /// Asks the judge for each life that has no record.
    pub fn record(&self) -> bool {
        self.each(|name, record| {
            let answers = if self.verbose {
                record.to_string()
            } else {
                String::new()
            };
            print!("{name}: recorded with {}\n{answers}", record.judge);
            Ok(LifeResult::Passed)
        })
    }

    /// Asks the judge again, and compares with its record. Nothing is excused.
    pub fn self_check(&self) -> bool {
        self.each(|name, record| {
            let again = self.judge.ask(&record.life)?;
            for (index, (first, second)) in record.answers.iter().zip(&again.answers).enumerate() {
                let mut details: String = first
                    .seen
                    .mismatches(&second.seen)
                    .iter()
                    .map(|mismatch| format!("\n    {mismatch}"))
                    .collect();
                if first.failure.is_some() != second.failure.is_some() {
                    details.extend(
                        first
                            .failure
                            .iter()
                            .chain(&second.failure)
                            .map(|failure| format!("\n    only once: {failure}")),
                    );
                }
                if !details.is_empty() {
                    println!(
                        "{name}: {} differs from itself in step {index}: {}{details}",
                        J::NAME,
                        record.life.steps()[index]
                    );
                    return Ok(LifeResult::Failed);
                }
            }
            println!("{name}: agrees");
            Ok(LifeResult::Passed)
        })
    }

    /// Compares rswarm with the judge, and shrinks each life that differs with so many tries.
    pub fn compare(&self, candidate: &Candidate, tries: usize) -> bool {
        let (summary, agreed_steps) = (Mutex::new(BTreeMap::<String, Vec<String>>::new()), Mutex::new(0));
        let passed = self.each(|name, record| {
            let verdict = J::replay(candidate, record)?;
            let note = |line: String| summary.lock().entry(line).or_default().push(name.to_owned());
            verdict
                .excused
                .iter()
                .for_each(|row| note(format!("excused by {row}")));
            if verdict.ends_early {
                note("ended early at a row of the list".to_owned());
            }
            if verdict.lacks_step {
                note("ended at a step that this way does not have".to_owned());
            }
            if candidate.detour.is_some() {
                note(format!("sent {} deploys this way", verdict.detours));
            }
            if let Some(defect) = verdict.unjudged {
                note(format!("ended without a verdict, because {} {defect}", J::NAME));
            }
            *agreed_steps.lock() += verdict.agreed_steps;
            let transcript = if self.verbose {
                verdict.transcript.as_str()
            } else {
                ""
            };
            let Some(difference) = verdict.difference else {
                let (words, result) = match verdict.unjudged {
                    Some(_) => ("has no verdict after", LifeResult::Unjudged),
                    None if candidate.detour.is_some() && verdict.detours == 0 => {
                        ("has not taken this way in", LifeResult::Unjudged)
                    }
                    None => ("agrees in", LifeResult::Passed),
                };
                println!(
                    "{transcript}{name}: {words} {} of {} steps",
                    verdict.agreed_steps,
                    record.answers.len()
                );
                return Ok(result);
            };
            println!("{transcript}{name}: {difference}");
            note(format!("differs by {}", difference.kind));
            for further in &verdict.further {
                let line = format!("differs by {}", further.kind);
                if !summary.lock().contains_key(&line) {
                    println!("{name}: {further}");
                }
                note(line);
            }
            if tries > 0 {
                let small = self.shrink(candidate, &record.life, difference, tries);
                let path = self.records.join(format!("{name}-shrunk.yaml"));
                fs::write(&path, &small)?;
                println!("{name}: shrunk to {}\n{small}", path.display());
            }
            Ok(LifeResult::Failed)
        });
        let steps: usize = self.lives.iter().map(|(_, life)| life.steps().len()).sum();
        println!("{} of {steps} steps have agreed", agreed_steps.into_inner());
        for (line, mut names) in summary.into_inner() {
            let count = names.len();
            names.sort();
            names.dedup();
            println!("{count:4} {line}: {}", names.join(" "));
        }
        if !candidate.ignored.is_empty() {
            println!("ignored: {}", candidate.ignored.join(" "));
        }
        passed
    }
}

/// How a life counts in the summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LifeResult {
    Passed,
    Failed,
    /// A defect of the judge has ended the life, or no step has taken the detour.
    Unjudged,
}

/// The counts as a line, and whether the run passes: some life has passed, and none has failed.
fn sum_up(results: &[LifeResult]) -> (String, bool) {
    let [passed, failed, unjudged] = [LifeResult::Passed, LifeResult::Failed, LifeResult::Unjudged]
        .map(|kind| results.iter().filter(|result| **result == kind).count());
    let line = format!("lives: {passed} passed, {failed} failed, {unjudged} without a verdict");
    (line, passed > 0 && failed == 0)
}

#[cfg(test)]
mod tests {
    use super::LifeResult::{Failed, Passed, Unjudged};
    use super::sum_up;

    #[test]
    fn a_life_without_a_verdict_has_neither_passed_nor_failed() {
        let (line, has_passed) = sum_up(&[Passed, Unjudged, Unjudged]);
        assert_eq!(line, "lives: 1 passed, 0 failed, 2 without a verdict");
        assert!(has_passed);
        assert!(!sum_up(&[Unjudged]).1);
        assert!(!sum_up(&[Passed, Failed]).1);
    }
}

//! Many lives side by side, and their summary.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io, thread};

use parking_lot::Mutex;

use super::docker::Docker;
use super::life::Life;
use super::record::Record;
use super::replay::{Candidate, Difference};
use super::shrink::shrink;

/// Lives, and the way to get the answers of Compose. Each method prints its results, and returns whether all lives have passed.
#[derive(Debug)]
pub struct Campaign {
    /// The lives with their names.
    pub lives: Vec<(String, Life)>,
    /// The program `docker-compose`. Without it, each life needs a record.
    pub compose: Option<PathBuf>,
    /// The folder of the records.
    pub records: PathBuf,
    /// The number of lives that run at the same time.
    pub jobs: usize,
    /// Whether to print each observation.
    pub verbose: bool,
}

/// The source of answers for one job. Its dockerd starts at the first question.
struct Judge<'a> {
    campaign: &'a Campaign,
    docker: Option<Docker>,
}

impl Judge<'_> {
    fn ask(&mut self, life: &Life) -> io::Result<Record> {
        let docker = match (self.docker.take(), &self.campaign.compose) {
            (Some(docker), _) => docker,
            (None, Some(compose)) => Docker::start(compose)?,
            (None, None) => {
                return Err(io::Error::other(
                    "this needs an answer of Compose that is not recorded: give --compose",
                ));
            }
        };
        // After an error the state of this dockerd is unknown, so the next life gets a new one.
        let record = docker.ask(life)?;
        self.docker = Some(docker);
        Ok(record)
    }

    fn record(&mut self, name: &str, life: &Life) -> io::Result<Record> {
        let path = self.campaign.records.join(Record::file_name(name, life));
        if path.try_exists()? {
            return Record::read(&path);
        }
        let record = self.ask(life)?;
        fs::create_dir_all(&self.campaign.records)?;
        record.write(&path)?;
        Ok(record)
    }

    /// Returns a smaller life with the same kind of difference, below that difference as a comment.
    fn shrink(
        &mut self,
        candidate: &Candidate,
        life: &Life,
        mut difference: Difference,
        tries: usize,
    ) -> String {
        let mut life = life.clone();
        life.steps.truncate(difference.step + 1);
        let small = shrink(life, tries, |smaller| {
            let verdict = self
                .record("part", smaller)
                .and_then(|record| candidate.replay(&record));
            let same = verdict
                .ok()
                .and_then(|verdict| verdict.difference)
                .filter(|found| found.kind == difference.kind);
            same.map(|found| difference = found).is_some()
        });
        format!("# {}\n{small}", difference.to_string().replace('\n', "\n#"))
    }
}

impl Campaign {
    fn each(&self, passes: impl Fn(&mut Judge, &str, &Record) -> io::Result<bool> + Sync) -> bool {
        let (waiting, passed) = (Mutex::new(self.lives.iter()), Mutex::new(0));
        let work = || {
            let mut judge = Judge {
                campaign: self,
                docker: None,
            };
            for (name, life) in std::iter::from_fn(|| waiting.lock().next()) {
                match judge
                    .record(name, life)
                    .and_then(|record| passes(&mut judge, name, &record))
                {
                    Ok(has_passed) => *passed.lock() += usize::from(has_passed),
                    Err(error) => println!("{name}: error: {error}"),
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..self.jobs.min(self.lives.len()) {
                scope.spawn(work);
            }
        });
        let passed = passed.into_inner();
        println!("{passed} of {} lives have passed", self.lives.len());
        passed == self.lives.len()
    }

    /// Asks Compose for each life that has no record.
    pub fn record(&self) -> bool {
        self.each(|_, name, record| {
            let answers = if self.verbose {
                record.to_string()
            } else {
                String::new()
            };
            print!("{name}: recorded with {}\n{answers}", record.judge);
            Ok(true)
        })
    }

    /// Asks Compose again, and compares with its record. Nothing is excused.
    pub fn self_check(&self) -> bool {
        self.each(|judge, name, record| {
            let again = judge.ask(&record.life)?;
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
                        "{name}: Compose differs from itself in step {index}: {}{details}",
                        record.life.steps[index]
                    );
                    return Ok(false);
                }
            }
            println!("{name}: agrees");
            Ok(true)
        })
    }

    /// Compares rswarm with Compose, and shrinks each life that differs with so many tries.
    pub fn compare(&self, candidate: &Candidate, tries: usize) -> bool {
        let (summary, agreed_steps) = (Mutex::new(BTreeMap::<String, Vec<String>>::new()), Mutex::new(0));
        let passed = self.each(|judge, name, record| {
            let verdict = candidate.replay(record)?;
            let note = |line: String| summary.lock().entry(line).or_default().push(name.to_owned());
            verdict
                .excused
                .iter()
                .for_each(|row| note(format!("excused by {row}")));
            if let Some(defect) = verdict.unjudged {
                note(format!("ended without a verdict, because Compose {defect}"));
            }
            *agreed_steps.lock() += verdict.agreed_steps;
            let transcript = if self.verbose {
                verdict.transcript.as_str()
            } else {
                ""
            };
            let Some(difference) = verdict.difference else {
                println!(
                    "{transcript}{name}: agrees in {} of {} steps",
                    verdict.agreed_steps,
                    record.answers.len()
                );
                return Ok(true);
            };
            println!("{transcript}{name}: {difference}");
            note(format!("differs by {}", difference.kind));
            if tries > 0 {
                let small = judge.shrink(candidate, &record.life, difference, tries);
                let path = self.records.join(format!("{name}-shrunk.yaml"));
                fs::write(&path, &small)?;
                println!("{name}: shrunk to {}\n{small}", path.display());
            }
            Ok(false)
        });
        let steps: usize = self.lives.iter().map(|(_, life)| life.steps.len()).sum();
        println!("{} of {steps} steps have agreed", agreed_steps.into_inner());
        for (line, names) in summary.into_inner() {
            println!("{:4} {line}: {}", names.len(), names.join(" "));
        }
        if !candidate.ignored.is_empty() {
            println!("ignored: {}", candidate.ignored.join(" "));
        }
        passed
    }
}

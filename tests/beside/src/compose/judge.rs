//! Compose in a campaign.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use parking_lot::Mutex;

use super::coverage::count;
use super::docker::Docker;
use super::draw_steps::draw;
use super::life::{Life, Record};
use super::replay::replay;
use super::shrink::shrink;
use super::traffic::Traffic;
use crate::campaign::Judge;
use crate::verdict::{Candidate, Verdict};

/// Docker Compose, with one dockerd for each life that runs.
pub struct Compose {
    program: Option<PathBuf>,
    idle: Mutex<Vec<Docker>>,
}

impl Compose {
    /// Takes the program `docker-compose`. Without it, each life needs a record.
    pub fn new(program: Option<PathBuf>) -> Self {
        Self {
            program,
            idle: Mutex::default(),
        }
    }

    pub(super) fn ask_with(&self, life: &Life, traffic: Option<Traffic>) -> io::Result<Record> {
        let program = self.program.as_ref().ok_or_else(|| {
            io::Error::other("this needs an answer of Compose that is not recorded: give --compose")
        })?;
        let idle = self.idle.lock().pop();
        let docker = idle.map_or_else(|| Docker::start(program), Ok)?;
        // After an error the state of this dockerd is unknown, so the next life gets a new one.
        let record = docker.ask(life, traffic)?;
        self.idle.lock().push(docker);
        Ok(record)
    }
}

impl Judge for Compose {
    const NAME: &str = "Compose";
    type Life = Life;

    fn draw(seed: u64) -> Life {
        draw(seed)
    }

    fn count(lives: &[Life]) -> BTreeMap<String, usize> {
        count(lives)
    }

    fn ask(&self, life: &Life) -> io::Result<Record> {
        self.ask_with(life, None)
    }

    fn replay(candidate: &Candidate, record: &Record) -> io::Result<Verdict> {
        replay(candidate, record)
    }

    fn shrink(mut life: Life, step: usize, tries: usize, still_differs: impl FnMut(&Life) -> bool) -> Life {
        life.steps.truncate(step + 1);
        shrink(life, tries, still_differs)
    }
}

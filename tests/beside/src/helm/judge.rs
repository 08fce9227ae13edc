//! Kubernetes in a campaign.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

use super::coverage::count;
use super::draw_steps::draw;
use super::life::{Life, Record};
use super::node::Node;
use super::replay::replay;
use super::shrink::shrink;
use crate::campaign::Judge;
use crate::verdict::{Candidate, Verdict};

/// Helm and kubectl, with one node for all lives.
pub struct Kubernetes {
    programs: Option<PathBuf>,
    node: OnceLock<io::Result<Node>>,
}

impl Kubernetes {
    /// Takes the folder with the programs of Kubernetes. Without it, each life needs a record.
    pub fn new(programs: Option<PathBuf>) -> Self {
        Self {
            programs,
            node: OnceLock::new(),
        }
    }
}

impl Judge for Kubernetes {
    const NAME: &str = "Kubernetes";
    type Life = Life;

    fn draw(seed: u64) -> Life {
        draw(seed)
    }

    fn count(lives: &[Life]) -> BTreeMap<String, usize> {
        count(lives)
    }

    fn ask(&self, life: &Life) -> io::Result<Record> {
        let programs = self.programs.as_ref().ok_or_else(|| {
            io::Error::other("this needs an answer of Kubernetes that is not recorded: give --kubernetes")
        })?;
        match self.node.get_or_init(|| Node::start(programs)) {
            Ok(node) => node.ask(life),
            Err(error) => Err(io::Error::other(format!("start Kubernetes: {error}"))),
        }
    }

    fn replay(candidate: &Candidate, record: &Record) -> io::Result<Verdict> {
        replay(candidate, record)
    }

    fn shrink(mut life: Life, step: usize, tries: usize, still_differs: impl FnMut(&Life) -> bool) -> Life {
        life.steps.truncate(step + 1);
        shrink(life, tries, still_differs)
    }
}

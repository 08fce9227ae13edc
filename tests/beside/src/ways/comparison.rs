//! Many lives side by side on one cluster, and their summary.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use super::life::{Act, Life};
use super::player::Player;
use super::sender::StackSender;
use crate::campaign::side_by_side;
use crate::entrances::Entrances;
use crate::site::Site;

/// A cluster keeps the token, policy, images and volume of each life. So a new one follows after so many lives.
const LIVES_OF_CLUSTER_MAX: usize = 200;

/// A program of rswarm, and the lives that it gets.
pub struct WaysComparison {
    /// The absolute path of the program.
    pub rswarm: PathBuf,
    /// The lives with their names.
    pub lives: Vec<(String, Life)>,
    /// The number of hosts, which are all managers.
    pub hosts: u8,
    /// The number of lives that run at the same time.
    pub jobs: usize,
    /// The time for each effect, exit code and result.
    pub patience: Duration,
}

impl WaysComparison {
    /// Prints each fault and a summary, and returns whether all lives have passed.
    ///
    /// # Errors
    /// If a cluster cannot be made.
    pub fn compare(&self) -> io::Result<bool> {
        let summary = Mutex::new(BTreeMap::<String, Vec<String>>::new());
        let passed = Mutex::new(0_usize);
        for lives in self.lives.chunks(LIVES_OF_CLUSTER_MAX) {
            let site = Site::cluster(&self.rswarm, self.hosts)?;
            let (entrances, leader) = (Entrances::open(&site, &self.rswarm)?, RwLock::new(()));
            side_by_side(&Vec::from_iter(0..lives.len()), self.jobs, |&index| {
                let (name, life) = &lives[index];
                let note = |line: String| summary.lock().entry(line).or_default().push(name.clone());
                match self.play(&entrances, &leader, format!("shop{index}"), life, &note) {
                    Ok(None) => {
                        println!("{name}: agrees in {} steps", life.steps.len());
                        *passed.lock() += 1;
                    }
                    Ok(Some(report)) => println!("{name}: {report}\n# {name}\n{life}"),
                    Err(error) => {
                        println!("{name}: error: {error}\n# {name}\n{life}");
                        note("ended by an error".to_owned());
                    }
                }
            });
        }
        for (line, names) in summary.into_inner() {
            println!("{:4} {line}: {}", names.len(), names.join(" "));
        }
        let passed = passed.into_inner();
        println!("lives: {passed} passed, {} failed", self.lives.len() - passed);
        Ok(passed > 0 && passed == self.lives.len())
    }

    /// Returns the report of the first fault. Each step holds `leader`, and one that kills the leader holds it alone.
    fn play(
        &self,
        entrances: &Entrances,
        leader: &RwLock<()>,
        stack: String,
        life: &Life,
        note: &dyn Fn(String),
    ) -> io::Result<Option<String>> {
        let sender = {
            let _shared = leader.read();
            StackSender::new(entrances, stack)?
        };
        let mut player = Player::new(sender, self.patience);
        let kill_delay = Duration::from_millis(life.kill_delay_ms);
        let fault = life.steps.iter().enumerate().find_map(|(index, step)| {
            let alone = (step.act == Act::KilledLeader).then(|| leader.write());
            let _shared = alone.is_none().then(|| leader.read());
            player.take(*step, kill_delay).err().map(|fault| (index, fault))
        });
        for row in &player.rows {
            note(format!("excused by {row}"));
        }
        let _shared = leader.read();
        let removal = entrances.ask(&format!("stack rm --purge {}", player.sender.stack));
        let Some((index, fault)) = fault else {
            return removal.map(|_| None);
        };
        note(format!("differs by {}", fault.kind));
        let report = format!(
            "{} in step {index}\n{}\n{}",
            fault.kind,
            fault.details,
            player.sender.transcript()?
        );
        Ok(Some(report.trim_end().replace('\n', "\n    ")))
    }
}

//! Swarm mode in a campaign.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::defaults::demanded;
use super::draw::draw;
use super::excuses::{distinct, excuse};
use super::life::{ApiCall, Life, MANAGER, WORKER};
use super::player::ApiPlayer;
use crate::campaign::Judge;
use crate::dockerd::Dockerd;
use crate::record::{Record, Script};
use crate::site::{COMMAND_LIMIT, Site};
use crate::verdict::{Candidate, Difference, Verdict};

/// Docker in Swarm mode, from the folder that has `dockerd`. Without it, each life needs a record.
pub struct Swarm(pub Option<PathBuf>);

impl Judge for Swarm {
    const NAME: &str = "Docker";
    type Life = Life;

    fn draw(seed: u64) -> Life {
        draw(seed)
    }

    fn count(lives: &[Life]) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for life in lives {
            for verb in BTreeSet::from_iter(life.steps.iter().map(ApiCall::verb)) {
                *counts.entry(verb).or_default() += 1;
            }
        }
        counts
    }

    fn ask(&self, life: &Life) -> io::Result<Record<Life>> {
        let folder = self.0.as_ref().ok_or_else(|| {
            io::Error::other("this needs an answer of Docker that is not recorded: give --dockerd")
        })?;
        let mut site = Site::new(&folder.join("dockerd"), 2)?;
        site.add_programs(folder);
        let daemons = [
            Dockerd::start(&site, MANAGER, &[])?,
            Dockerd::start(&site, WORKER, &[])?,
        ];
        let mut player = ApiPlayer::new(&site, COMMAND_LIMIT);
        let address = |host| format!("{}:2377", site.hosts.host(host).address());
        player.need(
            MANAGER,
            "POST",
            "/swarm/init",
            &json!({"ListenAddr": address(MANAGER)}),
        )?;
        let token = &player.need(MANAGER, "GET", "/swarm", &Value::Null)?["JoinTokens"]["Worker"];
        let join =
            json!({"ListenAddr": address(WORKER), "RemoteAddrs": [address(MANAGER)], "JoinToken": token});
        player.need(WORKER, "POST", "/swarm/join", &join)?;
        Ok(Record {
            judge: format!("dockerd {}", daemons[0].version),
            life: life.clone(),
            answers: player.play(life)?,
        })
    }

    fn replay(candidate: &Candidate, record: &Record<Life>) -> io::Result<Verdict> {
        if candidate.hosts != 1 || candidate.detour.is_some() {
            return Err(io::Error::other(
                "these requests go to one manager and one worker: leave out --hosts and --through",
            ));
        }
        let site = Site::new(&candidate.rswarm, 2)?;
        site.grow(&candidate.rswarm, MANAGER, "manager")?;
        site.grow(&candidate.rswarm, WORKER, "worker")?;
        let ours = Record {
            answers: ApiPlayer::new(&site, candidate.patience).play(&record.life)?,
            ..record.clone()
        };
        let mut verdict = Verdict {
            transcript: ours.to_string(),
            ..Verdict::default()
        };
        let mut differences = Vec::new();
        for (step, line) in record.life.steps().into_iter().enumerate() {
            let (expected, found, before) = (&record.answers[step], &ours.answers[step], differences.len());
            let calls = &record.life.steps[..=step];
            for (kind, mismatch) in distinct(calls, &demanded(calls, &expected.seen), &found.seen) {
                if let Some(row) = excuse(&kind) {
                    verdict.excused.insert(row);
                } else if !candidate.ignored.contains(&kind) {
                    let mut details = vec![line.clone(), mismatch.to_string()];
                    details.extend(expected.failure.iter().chain(&found.failure).cloned());
                    differences.push(Difference { step, kind, details });
                }
            }
            verdict.agreed_steps += usize::from(differences.len() == before);
        }
        let mut differences = differences.into_iter();
        Ok(Verdict {
            difference: differences.next(),
            further: differences.collect(),
            ..verdict
        })
    }

    /// A difference names its request and its field, so only the later requests go.
    fn shrink(mut life: Life, step: usize, _: usize, _: impl FnMut(&Life) -> bool) -> Life {
        life.steps.truncate(step + 1);
        life
    }
}

//! The commands of each act, and how they must end.

use std::time::{Duration, Instant};
use std::{io, thread};

use super::history::{FAILED, ROLLED_BACK, SUCCEEDED, SUPERSEDED};
use super::life::{Act, Step, Way};
use super::player::{Judged, Player};
use super::sender::Sent;
use super::shop::Shop;
use crate::registry::ADDRESS;
use crate::site::{POLL_INTERVAL, Site};
use crate::verdict::HOLD;

impl Player<'_> {
    pub(super) fn take(&mut self, step: Step, kill_delay: Duration) -> Judged {
        let Step { act, by, then } = step;
        self.act = format!("{act:?}");
        self.sender.note(&format!("--- {step}"))?;
        let mut shop = self.shop.unwrap_or_default();
        match act {
            Act::SameFile => self.deploy(by, shop, false),
            Act::Release => self.release(by),
            Act::Replicas => {
                shop.has_second_replica = !shop.has_second_replica;
                self.deploy(by, shop, false)
            }
            Act::PushedTag => {
                shop.push += 1;
                self.sender.push(shop.push);
                self.deploy(by, shop, false)
            }
            Act::RebuiltImage => self.deploy(by, self.rebuilt()?, false),
            Act::ForcedUpdate => self.force_update(by, then),
            Act::FailedJob => self.fail_and_retry(by, then),
            Act::FailedServer => {
                self.break_worker(by, "", &[1, 3], &[FAILED])?;
                self.release(then)
            }
            Act::FailedAtomic => {
                self.break_worker(by, "--atomic", &[2], &[ROLLED_BACK, SUCCEEDED])?;
                self.release(then)
            }
            Act::Prune => self.prune(by, then, shop),
            Act::NextSecret => {
                self.sender.create_key(shop.key + 1)?;
                self.deploy(by, shop, true)?;
                shop.key += 1;
                self.deploy(then, shop, false)
            }
            Act::Neighbour => self.release_beside_neighbour(by),
            Act::Rollback => {
                self.release(by)?;
                self.complete(self.roll_back(then, "")?, shop, &[SUCCEEDED])
            }
            Act::BackToGood => self.go_back_to_good(by, then),
            Act::RolledBackMeanwhile => {
                let mut first = self.begin_release(by)?;
                let second = self.roll_back(then, "")?;
                self.end_overtaken_job()?;
                self.complete(second, shop, &[ROLLED_BACK, SUCCEEDED])?;
                self.exits(&mut first, &[2]).map(drop)
            }
            Act::Superseded => {
                let mut first = self.begin_release(by)?;
                let second = self.send(then, self.next_release(), false)?;
                self.end_overtaken_job()?;
                self.complete(second, self.next_release(), &[SUPERSEDED, SUCCEEDED])?;
                self.exits(&mut first, &[1]).map(drop)
            }
            Act::Together => self.release_together(by, then),
            Act::ClientKilledEarly => {
                let killed = self.send(by, self.next_release(), false)?;
                thread::sleep(kill_delay);
                drop(killed);
                // Its last request may still be on the way.
                thread::sleep(HOLD);
                let again = self.send(by, self.next_release(), false)?;
                self.complete(again, self.next_release(), &[])
            }
            Act::ClientKilledLate => {
                drop(self.begin_release(by)?);
                self.end_job(true);
                self.rest(&[SUCCEEDED])
            }
            Act::KilledLeader => self.kill_leader(by),
        }
    }

    fn next_release(&self) -> Shop {
        let mut shop = self.shop.unwrap_or_default();
        shop.release += 1;
        shop
    }

    fn rebuilt(&self) -> io::Result<Shop> {
        let mut shop = self.shop.unwrap_or_default();
        shop.build += 1;
        self.sender.build(shop.build)?;
        Ok(shop)
    }

    fn roll_back(&self, way: Way, flags: &str) -> io::Result<Sent> {
        self.sender
            .rswarm(way, &format!("stack rollback -q {flags} {}", self.sender.stack))
    }

    /// Judges the results, and that nothing is replaced or run afterwards.
    fn rest(&mut self, results: &[&str]) -> Judged {
        self.results(results)?;
        thread::sleep(HOLD);
        self.reach(self.shop.unwrap_or_default(), false, None)
    }

    /// Judges a command that must lead to `shop`.
    fn complete(&mut self, mut sent: Sent, shop: Shop, results: &[&str]) -> Judged {
        self.reach(shop, false, Some(&mut sent))?;
        self.end_job(true);
        self.exits(&mut sent, &[0])?;
        self.rest(results)
    }

    fn deploy(&mut self, way: Way, shop: Shop, prunes: bool) -> Judged {
        let results: &[&str] = if self.shop == Some(shop) {
            &[]
        } else {
            &[SUCCEEDED]
        };
        let sent = self.send(way, shop, prunes)?;
        self.complete(sent, shop, results)
    }

    fn release(&mut self, way: Way) -> Judged {
        self.deploy(way, self.next_release(), false)
    }

    /// Leaves the job running, so the deploy has no result yet.
    fn begin_release(&mut self, way: Way) -> Judged<Sent> {
        let shop = self.next_release();
        let mut sent = self.send(way, shop, false)?;
        sent.revision = Some(self.next_revision());
        self.reach(shop, false, Some(&mut sent))?;
        Ok(sent)
    }

    /// Deploys a worker that cannot run. Only the next release makes the containers predictable again.
    fn break_worker(&mut self, way: Way, flag: &str, codes: &[i32], results: &[&str]) -> Judged {
        let broken = Shop {
            is_broken: true,
            ..self.shop.unwrap_or_default()
        };
        let mut sent = self.send_with(way, broken, flag)?;
        sent.revision = Some(self.next_revision());
        self.exits(&mut sent, codes)?;
        self.results(results)
    }

    fn force_update(&mut self, by: Way, then: Way) -> Judged {
        self.deploy(by, self.rebuilt()?, false)?;
        let shop = self.rebuilt()?;
        let words = format!("service update --force {}_worker", self.sender.stack);
        let sent = match then {
            Way::Docker => self.sender.docker(&format!("{words} -d"))?,
            _ => self.sender.rswarm(then, &words)?,
        };
        self.complete(sent, shop, &[])
    }

    fn fail_and_retry(&mut self, by: Way, then: Way) -> Judged {
        let shop = self.next_release();
        let mut first = self.begin_release(by)?;
        self.end_job(false);
        self.exits(&mut first, &[1])?;
        self.rest(&[FAILED])?;
        self.act = "RetriedJob".to_owned();
        let mut again = self.send(then, shop, false)?;
        self.reach(shop, true, Some(&mut again))?;
        self.end_job(true);
        self.exits(&mut again, &[0])?;
        self.rest(&[])
    }

    fn prune(&mut self, by: Way, then: Way, shop: Shop) -> Judged {
        let larger = Shop {
            has_extra: true,
            ..shop
        };
        self.deploy(by, larger, false)?;
        let without_flag = self.send(then, shop, false)?;
        self.complete(without_flag, larger, &[])?;
        self.deploy(then, shop, true)
    }

    fn release_beside_neighbour(&mut self, way: Way) -> Judged {
        let (entrances, stack) = (self.sender.entrances, self.sender.stack.clone());
        entrances.ask(&format!(
            "service create -d --name probe-{stack} --network {stack}_default --replicas 0 {ADDRESS}/app:1"
        ))?;
        let judged = self.release(way);
        entrances.ask(&format!("service rm probe-{stack}"))?;
        judged
    }

    fn go_back_to_good(&mut self, by: Way, then: Way) -> Judged {
        let good = self.next_release();
        self.release(then)?;
        let mut scaled = self.next_release();
        self.release(by)?;
        scaled.has_second_replica = !scaled.has_second_replica;
        let words = format!(
            "service scale {}_web={}",
            self.sender.stack,
            scaled.replicas("web")
        );
        self.complete(self.sender.rswarm(then, &words)?, scaled, &[SUCCEEDED])?;
        self.complete(self.roll_back(then, "--to good")?, good, &[SUCCEEDED])
    }

    fn release_together(&mut self, by: Way, then: Way) -> Judged {
        let shop = self.next_release();
        let mut both = [self.send(by, shop, false)?, self.send(then, shop, false)?];
        self.reach(shop, false, None)?;
        self.end_job(true);
        let mut refusals = 0;
        for sent in &mut both {
            self.ends(sent, &[0, 1])?;
        }
        let first = self.next_revision();
        if [by, then].contains(&Way::Docker)
            && self.only_adds_platforms(first + 1)
            && self.allows("adds-platforms")
        {
            for sent in &mut both {
                sent.revision = Some(first + u64::from(sent.way == Way::Docker));
                let allowed: &[i32] = if sent.way.waits() { &[0, 1] } else { &[0] };
                self.exits(sent, allowed)?;
            }
            // The first deploy may have ended before Docker's client came.
            let was_superseded = self.result_of(first)? == SUPERSEDED;
            return self.rest(&[if was_superseded { SUPERSEDED } else { SUCCEEDED }, SUCCEEDED]);
        }
        for sent in &mut both {
            if self.exits(sent, &[0, 1])? == 1 {
                refusals += 1;
                if refusals > 1 || sent.way.waits() || !self.allows("no-second-try") {
                    return Err(self.fault("exit-1", format!("{:?} fails beside the same file", sent.way)));
                }
            }
        }
        self.rest(&[])
    }

    /// Whether a revision exists, and has added platforms and changed nothing else.
    fn only_adds_platforms(&self, revision: u64) -> bool {
        let words = format!("stack history --revision {revision} {}", self.sender.stack);
        let text = self.sender.entrances.ask(&words).unwrap_or_default();
        let mut fields = text.lines().filter(|line| line.starts_with(' ')).peekable();
        fields.peek().is_some() && fields.all(|line| line.trim_start().starts_with("+ placement.platforms."))
    }

    fn kill_leader(&mut self, way: Way) -> Judged {
        let mut sent = self.begin_release(way)?;
        let entrances = self.sender.entrances;
        let hosts = entrances.site.hosts.all();
        let list = || entrances.ask("node ls --format {{.Hostname}}={{.ManagerStatus}},{{.Status}}");
        let nodes = list()?;
        let leader = (hosts.iter())
            .find(|host| nodes.contains(&format!("{}=Leader", host.name)))
            .ok_or_else(|| io::Error::other(format!("find the leader among {nodes}")))?;
        leader.kill();
        self.end_job(true);
        Site::boot(leader)?;
        let began = Instant::now();
        while !list()
            .is_ok_and(|nodes| nodes.contains("Leader") && nodes.matches("Ready").count() == hosts.len())
        {
            if began.elapsed() > self.patience {
                return Err(self.fault("no-leader", leader.log()));
            }
            thread::sleep(POLL_INTERVAL);
        }
        entrances.log_in()?;
        // A command may fail if it loses the daemon of its own host.
        let allowed: &[i32] = if leader.number == 1 { &[0, 1] } else { &[0] };
        self.ends(&mut sent, allowed)?;
        self.rest(&[SUCCEEDED])
    }
}

//! The rounds of a keeper for one address: gathers the facts for the election, and carries out its plans.

use std::time::{Duration, Instant};

use agent_core::floating::{Fitness, FloatingElection, FloatingFacts, FloatingPlan, OtherOwner};
use causes::chain;
use net::{FloatingLink, LinkObstacle, NetError};

use super::driver::{self, FloatingDriver};
use super::messages::ElectionPort;
use super::order::{KeeperOrder, KeeperReport};
use super::proxy_check::ProxyTrouble;

/// Time between two looks at the interfaces, and between two renewals of the address.
const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// Another owner is shown for this time after its last answer. The next bid asks sooner.
const OWNER_SHOWN_FOR: Duration = Duration::from_secs(5);
/// An error of the kernel keeps this node from bidding for this time, so that another one wins.
const ERROR_COUNTS_FOR: Duration = Duration::from_secs(3);

/// This node as a candidate for one address.
pub(super) struct Candidacy {
    order: KeeperOrder,
    election: FloatingElection,
    link: FloatingLink,
    port: ElectionPort,
    driver: FloatingDriver,
    next_survey: Instant,
    obstacle: Option<LinkObstacle>,
    other_owner: Option<(Instant, [u8; 6])>,
    error: Option<(Instant, String)>,
}

impl Candidacy {
    /// Goes on as the holder if the host still has the address from an earlier candidacy.
    pub(super) fn begin(order: KeeperOrder) -> Result<Self, NetError> {
        let mut link = FloatingLink::open(order.address)?;
        Ok(Self {
            election: FloatingElection::new(order.electorate(), link.is_leased()?),
            order,
            link,
            port: ElectionPort::default(),
            driver: FloatingDriver::default(),
            next_survey: Instant::now(),
            obstacle: None,
            other_owner: None,
            error: None,
        })
    }

    /// Takes a newer order.
    pub(super) fn follow(&mut self, order: KeeperOrder) -> Result<(), NetError> {
        if order.address.addr() != self.order.address.addr() {
            self.withdraw()?;
        }
        if (order.address, &order.driver) == (self.order.address, &self.order.driver) {
            self.election.set_electorate(order.electorate());
            self.order = order;
        } else {
            *self = Self::begin(order)?;
        }
        Ok(())
    }

    /// Releases the address, and tells the other candidates.
    pub(super) fn withdraw(&mut self) -> Result<(), NetError> {
        self.link.release()?;
        self.port.send(&self.order, &self.election.farewell());
        Ok(())
    }

    pub(super) fn round(&mut self, proxy: Option<ProxyTrouble>) -> KeeperReport {
        let (now, was_holder) = (Instant::now(), self.is_holder());
        self.error.take_if(|(at, _)| at.elapsed() > ERROR_COUNTS_FOR);
        let is_survey = now >= self.next_survey;
        if is_survey {
            self.next_survey = now + SURVEY_EVERY;
            match self.link.survey() {
                Ok(obstacle) => self.obstacle = obstacle,
                Err(error) => self.error = Some((now, chain(error))),
            }
        }
        let trouble = self.trouble(proxy);
        // The network of a cloud answers for every address.
        let owner = self.link.other_owner().filter(|_| !self.has_driver());
        let is_configured = self.has_driver() && self.obstacle == Some(LinkObstacle::Configured);
        let facts = FloatingFacts {
            fitness: trouble.as_ref().map_or(Fitness::Fit, |(fitness, _)| *fitness),
            has_address: was_holder && (is_configured || self.link.is_leased().unwrap_or(true)),
            other_owner: owner.map(|(_, is_lower)| {
                if is_lower {
                    OtherOwner::Lower
                } else {
                    OtherOwner::Higher
                }
            }),
            driver: self.driver.progress(),
            lacks_leader: !self.order.has_session,
        };
        let plan = self.election.round(&facts, &self.port.receive(&self.order));
        if let Err(error) = self.apply(&plan, is_survey || plan.holds != was_holder) {
            self.error = Some((now, chain(error)));
        }
        self.port.send(&self.order, &plan);
        let holder = self.election.holder();
        // While a node holds the address, its announcements are no news, and not every node needs to be in the subnet.
        self.other_owner = (owner.map(|(mac, _)| (now, mac)).or(self.other_owner))
            .filter(|(at, _)| holder.is_none() && at.elapsed() < OWNER_SHOWN_FOR);
        let is_needed =
            holder.is_none() || self.has_driver() || self.obstacle != Some(LinkObstacle::OtherSubnet);
        let unreached = self.election.unreached();
        let awaits_driver = plan.holds && self.has_driver() && !self.driver.has_succeeded;
        let is_settled = unreached.as_ref().is_some_and(Vec::is_empty) && !awaits_driver;
        let problem = (trouble.filter(|_| is_needed).map(|(_, text)| text))
            .or_else(|| self.other_owner.map(|(_, mac)| taken_by(mac)))
            .or_else(|| self.driver.problem());
        let silence = unreached.and_then(|nodes| no_answer(&self.order, &nodes));
        KeeperReport {
            holder,
            is_holder: plan.holds,
            problem: Vec::from_iter(problem.into_iter().chain(silence)).join("; "),
            settled: is_settled.then(|| (self.order.address, self.order.driver.clone())),
        }
    }

    fn is_holder(&self) -> bool {
        self.election.holder() == Some(self.order.own)
    }

    fn has_driver(&self) -> bool {
        !self.order.driver.is_empty()
    }

    /// The first reason why this host cannot serve at the address.
    fn trouble(&mut self, proxy: Option<ProxyTrouble>) -> Option<(Fitness, String)> {
        let port = self.port.open(&self.order);
        if let Some(obstacle) = self.obstacle.filter(|found| self.order.is_stopped_by(*found)) {
            return Some((Fitness::Unfit, obstacle.to_string()));
        }
        // A holder may have its clients already, so only the result of a run counts there.
        if self.has_driver()
            && !self.is_holder()
            && let Err(missing) = driver::find(&self.order)
        {
            return Some((Fitness::Unfit, missing));
        }
        if let Some((fitness, text)) = proxy {
            return Some((fitness, text.to_owned()));
        }
        let error = port.err().or_else(|| self.error.clone().map(|(_, text)| text));
        error.map(|text| (Fitness::Doubtful, text))
    }

    fn apply(&mut self, plan: &FloatingPlan, sets_address: bool) -> Result<(), NetError> {
        if !plan.holds {
            self.driver.stop();
        }
        match (sets_address, plan.holds) {
            (true, true) => self.link.hold()?,
            (true, false) => self.link.release()?,
            (false, _) => {}
        }
        if plan.starts_driver && self.has_driver() {
            self.driver.start(&self.order);
        }
        if plan.announces {
            self.link.announce()?;
        }
        if plan.probes && !self.has_driver() {
            self.link.probe()?;
        }
        Ok(())
    }
}

/// Names the oldest of the candidates that do not answer.
fn no_answer(order: &KeeperOrder, nodes: &[u128]) -> Option<String> {
    let (_, name) = order.eligible.iter().find(|(node, _)| nodes.contains(node))?;
    Some(format!(
        "node {name} does not answer in the election: if it runs, let all nodes reach each other at 2377/udp"
    ))
}

pub(super) fn taken_by(mac: [u8; 6]) -> String {
    format!(
        "the machine {} has the address: remove it there, or choose another address; if that machine is a node, let the nodes reach each other at 2377/udp",
        mac.map(|byte| format!("{byte:02x}")).join(":")
    )
}

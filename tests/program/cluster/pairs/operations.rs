//! Draws the pairs of operations from a seed, as the commands that an operator types.

use std::fmt;
use std::time::Duration;

use libtest_mimic::Failed;

use super::stacks::{self, App, QUICK};
use crate::bed::{Bed, fail};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OperationKind {
    Update,
    /// An update with another number of replicas.
    Resize,
    ScaleUp,
    ScaleDown,
    Rollback,
    Canary,
    Drain,
    Move,
    Rebalance,
    Loss,
}

use OperationKind::{Canary, Drain, Loss, Move, Rebalance, Resize, Rollback, ScaleDown, ScaleUp, Update};

const KINDS: [OperationKind; 10] = [
    Update, Resize, ScaleUp, ScaleDown, Rollback, Canary, Drain, Move, Rebalance, Loss,
];
/// These kinds are drawn twice as often, because most others concern only the web server.
const FAVOURED: [OperationKind; 4] = [Update, Drain, Move, Loss];
/// A single web server cannot stop first without a gap.
const WEB_MIN: usize = 2;
/// Each further web server adds seconds to each rollout.
const WEB_MAX: usize = 5;

impl OperationKind {
    /// The stacks to which it applies. Stacks that are named twice are drawn more often.
    fn apps(self) -> &'static [App] {
        match self {
            Update | Rollback | Drain | Loss => &[App::Etcd, App::Etcd, App::Postgres, App::Web, App::Web],
            Resize | ScaleUp | ScaleDown => &[App::Web],
            Canary | Rebalance => &[App::Etcd, App::Web, App::Web],
            Move => &[App::Etcd, App::Etcd, App::Postgres],
        }
    }

    fn is_rollout(self) -> bool {
        matches!(self, Update | Resize | Rollback | Canary)
    }
}

pub(super) struct Operation {
    pub(super) kind: OperationKind,
    app: App,
    /// Its object, for people.
    subject: String,
    pub(super) lines: Vec<String>,
}

pub(super) struct Pair {
    pub(super) operations: [Operation; 2],
    /// The time between their starts.
    pub(super) delay: Duration,
    /// The host that a loss hits.
    pub(super) victim: u8,
    /// Another host, which gets the commands.
    pub(super) manager: u8,
}

impl Pair {
    pub(super) fn has(&self, kind: OperationKind) -> bool {
        self.operations.iter().any(|operation| operation.kind == kind)
    }

    /// Whether the other operation is a reason to refuse this one (exit code 1), to take it back (2) or to pause it (3).
    pub(super) fn may_give_way(&self, operation: &Operation, code: i32) -> bool {
        let [first, second] = &self.operations;
        let other = if std::ptr::eq(first, operation) {
            second
        } else {
            first
        };
        let has_same_app = first.app == second.app;
        match (operation.kind, other.kind) {
            (Update | Resize | Rollback, Loss) => code != 1,
            (Move | Drain, Loss) => code == 1,
            (Canary | Rebalance, Loss) | (Move, Drain) => true,
            (Move, Move) => has_same_app,
            (Drain, _) => false,
            // Each deploy has its own version, so one would undo or supersede the other.
            (Update | Resize, Update | Resize) => has_same_app && code == 1,
            (Rebalance, other) => has_same_app && other.is_rollout(),
            (Canary, other) if other.is_rollout() => has_same_app,
            (_, other) => has_same_app && matches!(other, Rollback | Canary),
        }
    }
}

impl fmt::Display for Pair {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] =
            (self.operations.each_ref()).map(|one| format!("{:?} {}", one.kind, one.subject));
        write!(out, "{first}, after {:.1} s {second}", self.delay.as_secs_f64())
    }
}

pub(super) struct PairDraws {
    state: u64,
    kinds: Vec<OperationKind>,
    version: u32,
    web_replicas: usize,
}

impl PairDraws {
    /// `only` names the kinds to draw, with commas between them.
    pub(super) fn new(seed: u64, only: Option<&str>) -> Result<Self, Failed> {
        let named = |name: &str| {
            let kind = KINDS.into_iter().find(|kind| format!("{kind:?}") == name);
            kind.ok_or_else(|| format!("{name} is none of {KINDS:?}"))
        };
        let usual = [&KINDS[..], &FAVOURED].concat();
        let kinds: Vec<_> = only.map_or(Ok(usual), |names| names.split(',').map(named).collect())?;
        if kinds.iter().all(|kind| *kind == Loss) {
            return fail("three managers can lose only one host: name another kind too");
        }
        Ok(Self {
            state: seed,
            kinds,
            version: 1,
            web_replicas: 0,
        })
    }

    /// Chooses with SplitMix64.
    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        among[(mixed >> 33) as usize % among.len()]
    }

    pub(super) fn pair(&mut self, bed: &Bed) -> Result<Pair, Failed> {
        self.web_replicas = stacks::replicas(&App::Web.inspect(bed)?)?;
        let mut kinds = self.kinds.clone();
        let one = self.pick(&kinds);
        kinds.retain(|kind| (one, *kind) != (Loss, Loss));
        let other = self.pick(&kinds);
        // Operations on one service meet more closely.
        let common = Vec::from_iter(
            one.apps()
                .iter()
                .copied()
                .filter(|app| other.apps().contains(app)),
        );
        let apps = if common.is_empty() {
            [self.pick(one.apps()), self.pick(other.apps())]
        } else {
            [self.pick(&common); 2]
        };
        let host = self.pick(&[1, 2, 3]);
        let steps: &[u8] = if one == other { &[0, 1] } else { &[0, 1, 2] };
        let mut hosts = [host, (host + self.pick(steps)) % 3 + 1];
        let lost = usize::from(other == Loss);
        if one == Loss || other == Loss {
            hosts[lost] = with_one_member(bed, hosts[lost])?;
        }
        let victim = hosts[lost];
        let operations = [
            self.operation(bed, one, apps[0], hosts[0])?,
            self.operation(bed, other, apps[1], hosts[1])?,
        ];
        // The first operation must still be under way.
        let delays: &[u64] = match operations[0].kind {
            Loss => &[500],
            ScaleDown => &[50, 100],
            Drain => &[200, 800, 2_000, 3_000],
            _ if apps[0] == App::Postgres => &[200, 400],
            Update | Resize | Rollback | Canary => &[400, 1_500, 3_000, 4_000, 5_500],
            ScaleUp | Move | Rebalance => &[200, 800, 2_000],
        };
        Ok(Pair {
            operations,
            delay: Duration::from_millis(self.pick(delays)),
            victim,
            manager: victim % 3 + 1,
        })
    }

    fn operation(&mut self, bed: &Bed, kind: OperationKind, app: App, host: u8) -> Result<Operation, Failed> {
        let kind = match kind {
            ScaleUp if self.web_replicas == WEB_MAX => ScaleDown,
            ScaleDown if self.web_replicas == WEB_MIN => ScaleUp,
            kind => kind,
        };
        self.version += 1;
        let (name, service, version) = (app.name(), app.service(), self.version);
        let (subject, lines) = match kind {
            Update | Resize => {
                let rollout = self.pick(match app {
                    App::Web => &["", QUICK, "order: start-first, monitor: 0s"][..],
                    App::Etcd | App::Postgres => &["", QUICK, QUICK],
                });
                let size = if kind == Resize {
                    format!("={}", self.scale(kind))
                } else {
                    String::new()
                };
                (
                    format!("{name}{size} {{{rollout}}}"),
                    vec![app.deploy_line(bed, version, self.web_replicas, rollout)?],
                )
            }
            ScaleUp | ScaleDown => {
                let replicas = self.scale(kind);
                (
                    format!("{name}={replicas}"),
                    vec![format!("service scale {service}={replicas}")],
                )
            }
            Rollback => (name.into(), vec![format!("service rollback {service}")]),
            Canary => {
                let verdict = self.pick(&["promote", "abort"]);
                let update =
                    format!("service update --update-canary 1 --env-add VERSION={version} {service}");
                (
                    format!("{name} ({verdict})"),
                    vec![update, format!("service {verdict} {service}")],
                )
            }
            Drain => (format!("h{host}"), vec![format!("node drain --wait h{host}")]),
            Move => {
                let slot = self.pick(&[0, 1, 2]) % app.volumes().len();
                let subject = format!("{} {}", app.volumes()[slot], target(bed, app, slot + 1, host)?);
                (subject.clone(), vec![format!("volume move {subject}")])
            }
            Rebalance => (name.into(), vec![format!("service rebalance {service}")]),
            Loss => (format!("h{host}"), Vec::new()),
        };
        Ok(Operation {
            kind,
            app,
            subject,
            lines,
        })
    }

    /// Draws another number of web servers.
    fn scale(&mut self, kind: OperationKind) -> usize {
        let now = self.web_replicas;
        let fits = |new: &usize| (*new > now && kind != ScaleDown) || (*new < now && kind != ScaleUp);
        self.web_replicas = self.pick(&Vec::from_iter((WEB_MIN..=WEB_MAX).filter(fits)));
        self.web_replicas
    }
}

/// The host for the volume of a slot. Drains gather the members of etcd, so moves prefer the emptiest host.
fn target(bed: &Bed, app: App, slot: usize, drawn: u8) -> Result<String, Failed> {
    let tasks = bed.running(1, &app.service())?;
    let best = bed.hosts.all().iter().min_by_key(|host| {
        let there = || tasks.iter().filter(|task| task.node == host.name);
        let is_home = there().any(|task| task.name.ends_with(&format!(".{slot}")));
        (is_home, there().count(), host.number != drawn)
    });
    Ok(best.ok_or("there is no host")?.name.clone())
}

/// A host with one member of etcd, if there is any. Its loss leaves a quorum that one more stop would break.
fn with_one_member(bed: &Bed, drawn: u8) -> Result<u8, Failed> {
    let tasks = bed.running(1, &App::Etcd.service())?;
    let has_one = |host: &u8| {
        tasks
            .iter()
            .filter(|task| task.node == bed.host(*host).name)
            .count()
            == 1
    };
    Ok([drawn, 1, 2, 3].into_iter().find(has_one).unwrap_or(drawn))
}

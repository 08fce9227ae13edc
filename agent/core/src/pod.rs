//! Decides for a pod, which is a task with companions or scratch folders: which containers run, which restart alone, and when the task ends.
//!
//! The containers are its members. Each list of members has the order of [`start_order`].

use std::time::Duration;

use model::Timestamp;
use model::object::Task;
use model::spec::{Companion, CompanionRole, LAST_GRACE, RestartCondition, RestartPolicy, TaskSpec};
use model::task_state::DesiredState;

use crate::health::Health;
use crate::single::{STABLE_AFTER, restart_delay};
use crate::step::Seen;

/// Shortest time for which a container must run after a crash, or without a readiness check, before it counts as ready.
const TRIAL_MIN: Duration = Duration::from_secs(1);

/// Number of crashes after which a new task serves without its independent members. A single crash at the start often heals.
const AWAITED_CRASHES: u32 = 3;

/// The names of the containers in the order of their starts. The first container has the empty name.
pub fn start_order(spec: &TaskSpec) -> Vec<&str> {
    let names = |roles: &'static [CompanionRole]| {
        let all = spec.companions.iter();
        all.filter(move |c| roles.contains(&c.role))
            .map(|c| c.name.as_str())
    };
    names(&[CompanionRole::Init, CompanionRole::Early])
        .chain([""])
        .chain(names(&[CompanionRole::Sidecar]))
        .chain(names(&[CompanionRole::Late]))
        .collect()
}

/// The grace period of a container whose task began to stop `elapsed` ago.
pub fn rest_of_grace(grace: Duration, elapsed: Duration) -> Duration {
    grace.saturating_sub(elapsed).max(grace.min(LAST_GRACE))
}

/// What the task as a whole is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodPhase {
    /// The containers are created, and none starts.
    Preparing,
    /// The containers start in their order.
    Running,
    /// The clients leave. Running containers continue, and none starts.
    Draining,
    /// The containers stop in their order.
    Stopping,
}

/// One container of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodMember {
    /// `None` for the first container.
    pub role: Option<CompanionRole>,
    /// After which ends the container restarts alone.
    pub restarts: RestartCondition,
    /// Whether the task goes on, and serves, without this container.
    pub is_independent: bool,
    /// The state of the container.
    pub seen: Seen,
    /// Whether its program has ever started.
    pub has_run: bool,
    /// Whether it has passed all its checks.
    pub is_ready: bool,
    /// Whether the agent or the end of its lease has stopped it for good.
    pub stopped_by_us: bool,
}

impl PodMember {
    /// A container of `task` that does not exist yet.
    pub fn new(task: &Task, companion: Option<&Companion>) -> Self {
        let role = companion.map(|own| own.role);
        let is_sidecar = matches!(role, Some(CompanionRole::Sidecar | CompanionRole::Late));
        let own_restart = companion
            .and_then(|own| own.own_restart)
            .filter(|_| is_sidecar && task.iteration == 0);
        let policy = &task.spec.restart;
        // Only the managers count attempts, and they count tasks.
        let is_counted = task.iteration > 0 || policy.max_attempts > 0;
        Self {
            role,
            is_independent: own_restart.is_some(),
            restarts: own_restart.unwrap_or(match role {
                Some(CompanionRole::Early) => RestartCondition::Any,
                Some(CompanionRole::Sidecar | CompanionRole::Late) | None
                    if task.spec.is_pod() && !is_counted =>
                {
                    policy.condition
                }
                Some(CompanionRole::Init | CompanionRole::Sidecar | CompanionRole::Late) | None => {
                    RestartCondition::None
                }
            }),
            seen: Seen::Nothing,
            has_run: false,
            is_ready: false,
            stopped_by_us: false,
        }
    }

    /// Whether the container has ended or could not be created, and gets another try in this task.
    pub fn will_restart(&self) -> bool {
        match (&self.seen, self.restarts) {
            _ if self.stopped_by_us => false,
            // An agent that has just started lacks the secrets until a manager answers.
            (Seen::Failed { rejected, .. }, restarts) => {
                *rejected || (self.is_independent && restarts != RestartCondition::None)
            }
            (Seen::Ended { .. }, RestartCondition::Any) => true,
            (Seen::Ended { .. }, RestartCondition::OnFailure) => !self.has_succeeded(),
            (Seen::Ended { .. }, RestartCondition::None)
            | (Seen::Nothing | Seen::Prepared | Seen::Running(_) | Seen::Stopping, _) => false,
        }
    }

    /// Why the container has ended or has not started, as a text for people.
    pub fn cause(&self) -> Option<String> {
        match &self.seen {
            Seen::Failed { error: why, .. }
            | Seen::Ended {
                reason: Some(why), ..
            } => Some(why.clone()),
            Seen::Ended { code, .. } => code.map(|code| format!("exit code {code}")),
            Seen::Nothing | Seen::Prepared | Seen::Running(_) | Seen::Stopping => None,
        }
    }

    /// Whether the program has ended by itself, with exit code 0.
    pub fn has_succeeded(&self) -> bool {
        !self.stopped_by_us
            && matches!(
                self.seen,
                Seen::Ended {
                    code: Some(0),
                    reason: None
                }
            )
    }

    fn is_complete(&self) -> bool {
        self.has_succeeded() && !self.will_restart()
    }

    /// Whether an independent container has ended for good, with any result.
    fn has_ended_alone(&self) -> bool {
        let has_ended = matches!(self.seen, Seen::Ended { .. } | Seen::Failed { .. });
        self.is_independent && has_ended && !self.stopped_by_us && !self.will_restart()
    }

    fn is_late(&self) -> bool {
        self.role == Some(CompanionRole::Late)
    }

    fn runs(&self) -> bool {
        matches!(self.seen, Seen::Running(_) | Seen::Stopping)
    }

    /// Whether the containers after this one may start.
    fn lets_pass(&self) -> bool {
        match self.role {
            Some(CompanionRole::Init) => self.has_succeeded(),
            Some(CompanionRole::Early) => self.seen == Seen::Running(Health::Healthy),
            Some(CompanionRole::Sidecar | CompanionRole::Late) | None => true,
        }
    }
}

/// The state that the member at `index` should reach. It needs no memory, so a new agent continues where the last one ended.
pub fn desired_of(members: &[PodMember], index: usize, phase: PodPhase) -> DesiredState {
    let (own, later) = (&members[index], &members[index + 1..]);
    let is_needed = own.role == Some(CompanionRole::Early) && later.iter().any(PodMember::runs);
    // A container that has run proves that all before it have let it pass.
    let reached = members.iter().rposition(|member| member.has_run).unwrap_or(0);
    let has_turn = members[reached.min(index)..index]
        .iter()
        .all(PodMember::lets_pass);
    let is_healthy_first = |m: &PodMember| m.role.is_none() && m.seen == Seen::Running(Health::Healthy);
    let awaits_first = own.is_late() && !own.has_run && !members.iter().any(is_healthy_first);
    match phase {
        PodPhase::Running if has_turn && !awaits_first => DesiredState::Running,
        PodPhase::Preparing | PodPhase::Running => DesiredState::Ready,
        // A running program continues in the state Ready, but an ended one does not restart.
        PodPhase::Draining if own.runs() => DesiredState::Ready,
        PodPhase::Stopping if own.runs() && is_needed => DesiredState::Ready,
        PodPhase::Draining | PodPhase::Stopping => DesiredState::Shutdown,
    }
}

/// The member whose end is the end of the task. `condition` is that of the task's restart policy.
pub fn deciding(members: &[PodMember], phase: PodPhase, condition: RestartCondition) -> Option<usize> {
    let ends_task = |member: &PodMember| {
        let has_ended = matches!(member.seen, Seen::Ended { .. } | Seen::Failed { .. });
        let may_end = member.role == Some(CompanionRole::Init) || condition != RestartCondition::Any;
        let is_harmless =
            member.will_restart() || member.has_ended_alone() || (may_end && member.has_succeeded());
        has_ended && (phase == PodPhase::Preparing || !is_harmless)
    };
    // A late container cannot start after the end of the first one.
    let is_dispensable = |m: &PodMember| m.role == Some(CompanionRole::Early) || (m.is_late() && !m.has_run);
    let is_done = members
        .iter()
        .all(|m| is_dispensable(m) || m.is_complete() || m.has_ended_alone());
    let first = members.iter().position(|member| member.role.is_none());
    members.iter().position(ends_task).or(first.filter(|_| is_done))
}

/// Whether a task still waits for the start of its independent members.
pub fn awaits_all(has_served: bool, crashes: u32) -> bool {
    !has_served && crashes < AWAITED_CRASHES
}

/// An independent member that is broken, and all that have ended for good. In both, a member that has failed for good comes first.
pub fn broken_and_ended(members: &[PodMember], awaits_all: bool) -> (Option<usize>, Vec<usize>) {
    let failed = members
        .iter()
        .position(|m| m.has_ended_alone() && !m.has_succeeded());
    let is_broken = |m: &PodMember| m.is_independent && !awaits_all && !m.is_ready && !m.is_complete();
    let others =
        (0..members.len()).filter(|&index| Some(index) != failed && members[index].has_ended_alone());
    (
        failed.or(members.iter().position(is_broken)),
        failed.into_iter().chain(others).collect(),
    )
}

/// The member for which the task waits, before it is prepared or ready.
pub fn awaited(members: &[PodMember], phase: PodPhase, awaits_all: bool) -> Option<usize> {
    let holds_back = |member: &PodMember| match member.role {
        _ if phase == PodPhase::Preparing => member.seen != Seen::Prepared,
        Some(CompanionRole::Init) => !member.has_succeeded(),
        Some(CompanionRole::Early | CompanionRole::Sidecar | CompanionRole::Late) => {
            !member.is_ready && !member.is_complete()
        }
        None => !member.is_ready,
    };
    let counts = |m: &PodMember| {
        !m.is_independent || phase == PodPhase::Preparing || (awaits_all && !m.has_ended_alone())
    };
    // A crash often is the reason why the others are not ready.
    let crashed = members.iter().position(|m| counts(m) && m.will_restart());
    crashed.or_else(|| members.iter().position(|m| counts(m) && holds_back(m)))
}

/// The restarts of one member. Times are of the clock since the host's start.
#[derive(Debug, Clone, Default)]
pub struct MemberRestarts {
    /// Number of restarts by this agent.
    pub count: u32,
    /// Start of the present run.
    pub started_at: Option<Timestamp>,
    /// Delay before the next or the last restart.
    pub delay: Duration,
    due_at: Option<Timestamp>,
    trial: Duration,
    /// The growing delay that slows a loop down if the policy does not.
    least_delay: Duration,
    in_row: u32,
}

impl MemberRestarts {
    /// Before the first run. A program without a readiness check would be ready for a moment even if it crashes at once, and a
    /// rollout would stop the old task for it.
    pub fn new(member: &PodMember, has_readiness_check: bool) -> Self {
        let ends_task = member.restarts == RestartCondition::None && !member.is_independent;
        let is_trusted = has_readiness_check || ends_task;
        Self {
            trial: if is_trusted { Duration::ZERO } else { TRIAL_MIN },
            ..Self::default()
        }
    }

    /// Whether [`Self::due_at`] has seen the last end.
    pub fn is_planned(&self) -> bool {
        self.due_at.is_some()
    }

    /// When the ended container restarts. The first call after an end decides it.
    pub fn due_at(&mut self, policy: &RestartPolicy, now: Timestamp) -> Timestamp {
        if self.due_at.is_none() {
            let ran = self.started_at.take().map_or(Duration::ZERO, |at| now.since(at));
            if ran >= policy.reset_after {
                self.in_row = 0;
            }
            self.least_delay = restart_delay(self.least_delay, ran);
            self.delay = policy.wait(self.in_row).max(self.least_delay);
            if policy.backs_off() {
                self.delay = self.delay.min(policy.max_delay);
            }
            self.in_row = self.in_row.saturating_add(1);
            self.trial = if ran < STABLE_AFTER {
                (ran * 2 + TRIAL_MIN).min(STABLE_AFTER)
            } else {
                Duration::ZERO
            };
        }
        *self.due_at.get_or_insert(now + self.delay)
    }

    /// Counts a restart.
    pub fn restarted(&mut self) {
        (self.count, self.due_at) = (self.count.saturating_add(1), None);
    }

    /// The container is not ready before this time. Otherwise each round of a crash loop would get clients, and would renew the
    /// progress deadline of a rollout.
    pub fn proven_at(&self) -> Option<Timestamp> {
        self.started_at.map(|at| at + self.trial)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::spec::{Mount, MountKind};

    use super::*;
    use CompanionRole::{Early, Init, Sidecar};
    use PodPhase::{Draining, Preparing, Running, Stopping};
    use RestartCondition::{Any, OnFailure};

    fn task(roles: &[CompanionRole], condition: RestartCondition) -> Task {
        let mut task = Task::default();
        let spec = Arc::make_mut(&mut task.spec);
        spec.restart.condition = condition;
        spec.companions
            .extend(roles.iter().zip('a'..).map(|(role, name)| Companion {
                name: name.into(),
                role: *role,
                ..Companion::default()
            }));
        task
    }

    /// One letter for each member: prepared, starting, ready, not created, unable to start, ended by its lease, or the exit code.
    fn members(task: &Task, states: &str) -> Vec<PodMember> {
        let one = |(name, state): (&str, char)| PodMember {
            seen: match state {
                'p' => Seen::Prepared,
                's' => Seen::Running(Health::Starting),
                'r' => Seen::Running(Health::Healthy),
                'n' | 'u' => Seen::Failed {
                    error: String::new(),
                    rejected: state == 'n',
                },
                _ => Seen::Ended {
                    code: Some(i32::from(state == '1')),
                    reason: None,
                },
            },
            has_run: !"pnu".contains(state),
            is_ready: state == 'r',
            stopped_by_us: state == 'l',
            ..PodMember::new(task, task.view_of(name).viewed())
        };
        start_order(&task.spec)
            .into_iter()
            .zip(states.chars())
            .map(one)
            .collect()
    }

    fn new_restarts() -> MemberRestarts {
        MemberRestarts::new(&PodMember::new(&task(&[Sidecar], Any), None), false)
    }

    #[test]
    fn a_task_serves_without_an_independent_container_and_names_it() {
        let never = RestartCondition::None;
        // The result says whether the sidecar ends the task, is awaited, is broken, and has ended.
        for (of_task, own, states, has_served, crashes, wanted) in [
            (Any, never, "r0", false, 0, "...+"),
            (Any, never, "ru", false, 0, "..++"),
            (never, never, "r1", true, 0, "..++"),
            (never, Any, "r1", true, 1, "..+."),
            (Any, Any, "rs", false, 0, ".+.."),
            (Any, Any, "r1", false, 1, ".+.."),
            (Any, Any, "r1", false, 3, "..+."),
            (Any, Any, "ru", false, 1, ".+.."),
            (Any, OnFailure, "ru", false, 3, "..+."),
            (Any, Any, "rr", true, 3, "...."),
            (Any, Any, "rl", true, 0, "+.+."),
        ] {
            let mut task = task(&[Sidecar], of_task);
            Arc::make_mut(&mut task.spec).companions[0].own_restart = Some(own);
            let (members, all) = (members(&task, states), awaits_all(has_served, crashes));
            let (broken, ended) = broken_and_ended(&members, all);
            let found = [
                deciding(&members, Running, of_task),
                awaited(&members, Running, all),
                broken,
                ended.first().copied(),
            ];
            let signs = found.map(|index| index.map_or('.', |_| '+'));
            assert_eq!(String::from_iter(signs), wanted, "{states} {own:?}");
        }
    }

    #[test]
    fn a_task_names_all_ended_containers_and_a_failed_one_first() {
        let mut task = task(&[Sidecar, Sidecar], Any);
        for companion in &mut Arc::make_mut(&mut task.spec).companions {
            companion.own_restart = Some(RestartCondition::None);
        }
        assert_eq!(
            broken_and_ended(&members(&task, "r01"), false),
            (Some(2), vec![2, 1])
        );
    }

    #[test]
    fn a_late_container_starts_when_the_first_is_healthy() {
        let task = task(&[CompanionRole::Late, Sidecar], OnFailure);
        assert_eq!(start_order(&task.spec), ["", "b", "a"]);
        for (states, runs) in [
            ("ppp", false),
            ("srp", false),
            ("1rp", false),
            ("rsp", true),
            ("1rr", true),
        ] {
            let desired = desired_of(&members(&task, states), 2, Running);
            assert_eq!(desired == DesiredState::Running, runs, "{states}");
        }
        assert_eq!(deciding(&members(&task, "00p"), Running, OnFailure), Some(0));
    }

    #[test]
    fn containers_start_in_order_and_early_ones_stop_last() {
        let task = task(&[Sidecar, Early, Init, Early], Any);
        assert_eq!(start_order(&task.spec), ["b", "c", "d", "", "a"]);
        for (phase, states, wanted) in [
            (Preparing, "ppppp", "....."),
            (Running, "ppppp", "+...."),
            (Running, "spppp", "+...."),
            (Running, "rpppp", "++..."),
            (Running, "rrppp", "++..."),
            (Running, "r1ppp", "++..."),
            (Running, "rlppp", "++..."),
            (Running, "r0rpp", "+++++"),
            (Running, "10s1p", "+++++"),
            (Draining, "r0r1r", ".-.-."),
            (Stopping, "r0rrr", ".-.--"),
            (Stopping, "r0r00", ".----"),
            (Stopping, "r0000", "-----"),
        ] {
            let members = members(&task, states);
            let sign = |index| match desired_of(&members, index, phase) {
                DesiredState::Ready => '.',
                DesiredState::Running => '+',
                DesiredState::Shutdown | DesiredState::Remove => '-',
            };
            assert_eq!(String::from_iter((0..5).map(sign)), wanted, "{phase:?} {states}");
        }
    }

    #[test]
    fn a_task_ends_with_a_container_that_does_not_restart_alone() {
        let (only, several) = (task(&[Init], Any), task(&[Init, Sidecar], Any));
        let job = Task {
            iteration: 1,
            ..task(&[Early, Sidecar], OnFailure)
        };
        let (plain, mut with_scratch) = (task(&[], Any), task(&[], Any));
        Arc::make_mut(&mut with_scratch.spec)
            .container
            .mounts
            .push(Mount {
                kind: MountKind::Scratch {
                    name: "work".into(),
                    in_memory: false,
                    size: model::Bytes(0),
                    subpath: String::new(),
                },
                target: "/work".into(),
                read_only: false,
            });
        let mut counted = several.clone();
        Arc::make_mut(&mut counted.spec).restart.max_attempts = 3;
        for (task, phase, states, ends, waits) in [
            (&only, Running, "rp", None, Some(0)),
            (&only, Running, "0r", None, None),
            (&only, Running, "1p", Some(0), Some(0)),
            (&only, Running, "00", None, Some(1)),
            (&plain, Running, "1", Some(0), Some(0)),
            (&with_scratch, Running, "1", None, Some(0)),
            (&several, Preparing, "ppp", None, None),
            (&several, Preparing, "ppn", Some(2), Some(2)),
            (&several, Running, "0rn", None, Some(2)),
            (&several, Running, "0ru", Some(2), Some(2)),
            (&several, Running, "0s1", None, Some(2)),
            (&several, Running, "000", None, Some(1)),
            (&several, Running, "0rl", Some(2), Some(2)),
            (&counted, Running, "0r0", Some(2), None),
            (&job, Running, "1rr", None, Some(0)),
            (&job, Running, "rr0", None, None),
            (&job, Running, "r00", Some(1), Some(1)),
            (&job, Running, "r01", Some(2), Some(1)),
        ] {
            let members = members(task, states);
            let found = deciding(&members, phase, task.spec.restart.condition);
            assert_eq!(
                (found, awaited(&members, phase, false)),
                (ends, waits),
                "{states}"
            );
        }
    }

    #[test]
    fn a_crash_loop_slows_down_and_is_never_ready() {
        let (mut restarts, mut now) = (new_restarts(), Timestamp(0));
        restarts.started_at = Some(now);
        assert_eq!(restarts.proven_at(), Some(now + TRIAL_MIN));
        let policy = RestartPolicy {
            delay: Duration::ZERO,
            ..RestartPolicy::default()
        };
        for (ran, delay, trial) in [(0, 100, 1), (2, 200, 5), (9, 400, 10), (10, 100, 0)] {
            let ended = now + Duration::from_secs(ran);
            now = restarts.due_at(&policy, ended);
            assert_eq!(
                (now.since(ended).as_millis(), restarts.due_at(&policy, now)),
                (delay, now)
            );
            restarts.restarted();
            restarts.started_at = Some(now);
            assert_eq!(restarts.proven_at(), Some(now + Duration::from_secs(trial)));
        }
    }

    #[test]
    fn all_containers_share_the_time_of_a_stop() {
        for row in [[30, 0, 30], [30, 20, 10], [30, 30, 2], [0, 5, 0]] {
            let [grace, elapsed, rest] = row.map(Duration::from_secs);
            assert_eq!(rest_of_grace(grace, elapsed), rest);
        }
    }

    #[test]
    fn a_restart_waits_as_the_policy_says() {
        let policy = RestartPolicy {
            max_delay: Duration::from_secs(15),
            ..RestartPolicy::default()
        };
        let mut restarts = new_restarts();
        for row in [[0, 5], [30, 10], [0, 15], [60, 5]] {
            let [ran, delay] = row.map(Duration::from_secs);
            restarts.started_at = Some(Timestamp(0));
            let ended = Timestamp(0) + ran;
            assert_eq!(restarts.due_at(&policy, ended), ended + delay);
            restarts.restarted();
        }
    }
}

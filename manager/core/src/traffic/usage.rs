//! The past use of services and nodes, for charts: an hour by 10 seconds, and a day by 5 minutes. It is only in memory.
//!
//! The leader sums the reports of the nodes into one frame per step. A frame has 16 bytes for each service or node that used
//! anything, and shares the list of their ids with its neighbour. So 10,000 services and 5,000 nodes need 156 MB for both spans,
//! and 200 services 2 MB. A service with a CPU limit or a kill for memory counts twice. Times come from the wall clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::NodeState;
use model::task_state::TaskState;
use model::{Bytes, NanoCpus, NodeId, ServiceId, TaskId, Timestamp};

use crate::state::State;
use crate::traffic::TrafficReport;
use crate::traffic::autoscale::TaskUsage;

/// Maximum size of the frames of one span, in bytes. Beyond it, the span becomes shorter.
const BYTES_MAX: usize = 96 << 20;
/// Maximum number of routes whose requests are counted in one step.
const ROUTES_MAX: usize = 20_000;
/// Maximum length of the name of a route, in bytes: more than a host name and a path may have.
const ROUTE_NAME_MAX: usize = 4_096;
/// A new leader waits for this many steps for the first report of every node. An incomplete sum would look like a fall of the load.
const FIRST_STEPS: u32 = 3;

/// The time that a chart covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsageSpan {
    /// An hour by 10 seconds.
    Hour,
    /// A day by 5 minutes.
    Day,
}

impl UsageSpan {
    /// Length of a step, in milliseconds.
    pub const fn step_ms(self) -> u64 {
        match self {
            Self::Hour => 10_000,
            Self::Day => 300_000,
        }
    }

    const fn steps(self) -> u64 {
        match self {
            Self::Hour => 360,
            Self::Day => 288,
        }
    }

    /// The number of the step that contains `time`.
    pub const fn step_at(self, time: Timestamp) -> u64 {
        time.0 / self.step_ms()
    }
}

/// Number of steps of the hour in one step of the day.
const STEPS_IN_STEP: u64 = UsageSpan::Day.step_ms() / UsageSpan::Hour.step_ms();

/// A service or a node: 63 bits of its id, and one bit that marks nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId(pub u64);

impl SeriesId {
    const NODE: u64 = 1 << 63;

    /// The series of a service.
    pub fn of_service(id: ServiceId) -> Self {
        Self(u64::try_from(id.0 % u128::from(Self::NODE)).unwrap_or_default())
    }

    /// The series of a node: its tasks together, and the requests that its proxy received.
    pub fn of_node(id: NodeId) -> Self {
        Self(Self::of_service(ServiceId(id.0)).0 | Self::NODE)
    }

    /// The series with the [`LimitEffects`] of a service. It has the mark of nodes, so that no sum of services has it, also in earlier
    /// releases.
    pub fn of_limits(id: ServiceId) -> Self {
        Self((Self::of_service(id).0 ^ (Self::NODE >> 1)) | Self::NODE)
    }

    /// Whether this is the series of a service.
    pub fn is_service(self) -> bool {
        self.0 < Self::NODE
    }
}

/// Mean use during a step: CPUs, bytes of memory, requests per second, errors per second.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct MeanUse(pub [f64; 4]);

impl MeanUse {
    fn add(&mut self, more: Self, weight: f64) {
        (self.0.iter_mut().zip(more.0)).for_each(|(sum, more)| *sum += more * weight);
    }

    #[allow(
        clippy::cast_possible_truncation,
        reason = "a chart needs no more than seven digits"
    )]
    fn rounded(self) -> [f32; 4] {
        self.0.map(|value| value as f32)
    }

    fn of(stored: [f32; 4]) -> Self {
        Self(stored.map(f64::from))
    }
}

/// How their limits hit some tasks.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct LimitEffects {
    /// The sum of their CPU limits, in CPUs.
    pub cpu_limit: f64,
    /// The mean share of the time for which those with a CPU limit were stopped, from 0 to 1.
    pub throttled: f64,
    /// Number of their processes that the kernel has killed for memory.
    pub memory_kills: f64,
}

impl LimitEffects {
    /// Reads the sum of some series of [`SeriesId::of_limits`].
    pub fn of_sum(MeanUse([cpu_limit, shares, limited_tasks, memory_kills]): MeanUse) -> Self {
        Self {
            cpu_limit,
            throttled: if limited_tasks > 0.0 {
                shares / limited_tasks
            } else {
                0.0
            },
            memory_kills,
        }
    }

    /// The values of one task, which can be added to those of others.
    fn summand(self) -> MeanUse {
        let is_limited = f64::from(u8::from(self.cpu_limit > 0.0));
        MeanUse([
            self.cpu_limit,
            self.throttled.min(1.0) * is_limited,
            is_limited,
            self.memory_kills,
        ])
    }
}

type Sums = BTreeMap<SeriesId, MeanUse>;

/// The use of all services and nodes during one step.
#[derive(Debug, Clone, PartialEq)]
pub struct StepUse {
    /// The series that used anything.
    pub series: Arc<[SeriesId]>,
    /// The [`MeanUse`] of each series.
    pub values: Arc<[[f32; 4]]>,
}

impl StepUse {
    fn of(sums: &Sums) -> Self {
        let rounded = sums.iter().map(|(id, sum)| (*id, sum.rounded()));
        let (series, values): (Vec<_>, Vec<_>) = rounded
            .filter(|(_, used)| used.iter().any(|value| *value > 0.0))
            .unzip();
        Self {
            series: series.into(),
            values: values.into(),
        }
    }
}

/// The frames of both spans, by the number of their step. A clone shares the frames.
#[derive(Debug, Clone, Default)]
pub struct PastUse {
    spans: [BTreeMap<u64, StepUse>; 2],
}

impl PastUse {
    /// The frames after the step `after`, oldest first.
    pub fn frames(&self, span: UsageSpan, after: u64) -> impl DoubleEndedIterator<Item = (u64, &StepUse)> {
        let later = self.spans[span as usize].range(after.saturating_add(1)..);
        later.map(|(step, frame)| (*step, frame))
    }

    /// Stores a frame unless its step has one, and forgets the frames that are too old for it or do not fit.
    pub fn insert(&mut self, span: UsageSpan, step: u64, mut frame: StepUse) {
        let frames = &mut self.spans[span as usize];
        if let Some((_, earlier)) = frames.range(..step).next_back()
            && earlier.series == frame.series
        {
            frame.series = earlier.series.clone();
        }
        frames.entry(step).or_insert(frame);
        // Frames that lie far ahead come from a clock that was wrong.
        frames.retain(|other, _| other.abs_diff(step) <= span.steps());
        let (mut bytes, mut later) = (0, None);
        let too_old = frames.iter().rev().find(|(_, frame)| {
            let is_shared = later
                .replace(&frame.series)
                .is_some_and(|l| Arc::ptr_eq(l, &frame.series));
            bytes += size_of_val(&*frame.values) + if is_shared { 0 } else { size_of_val(&*frame.series) };
            bytes > BYTES_MAX
        });
        if let Some(too_old) = too_old.map(|(step, _)| *step) {
            frames.retain(|step, _| *step > too_old);
        }
    }

    /// Stores the frame of the step that has just ended, and completes the earlier step of the day.
    pub fn push(&mut self, frame: StepUse, now: Timestamp) {
        let step = UsageSpan::Hour.step_at(now).saturating_sub(1);
        self.insert(UsageSpan::Hour, step, frame);
        let ended = UsageSpan::Day.step_at(now).saturating_sub(1);
        if self.spans[UsageSpan::Day as usize].contains_key(&ended) {
            return;
        }
        let (mut sums, count) = (Sums::new(), self.parts_of(ended).count());
        for frame in self.parts_of(ended) {
            for (id, value) in frame.series.iter().zip(&*frame.values) {
                (sums.entry(*id).or_default()).add(MeanUse::of(*value), 1.0 / count as f64);
            }
        }
        if count > 0 {
            self.insert(UsageSpan::Day, ended, StepUse::of(&sums));
        }
    }

    /// The frames of the hour that lie in a step of the day.
    fn parts_of(&self, step: u64) -> impl Iterator<Item = &StepUse> {
        let parts =
            self.spans[UsageSpan::Hour as usize].range(step * STEPS_IN_STEP..(step + 1) * STEPS_IN_STEP);
        parts.map(|(_, frame)| frame)
    }

    /// Returns the beginning of the span, and for each step the sum of the wanted series; `None` where no leader measured.
    pub fn chart(
        &self,
        span: UsageSpan,
        is_wanted: impl Fn(SeriesId) -> bool,
        now: Timestamp,
    ) -> (Timestamp, Vec<Option<MeanUse>>) {
        let mut places: (Arc<[SeriesId]>, Vec<usize>) = Default::default();
        let mut sum = |frame: &StepUse| {
            if !Arc::ptr_eq(&places.0, &frame.series) {
                let wanted = (0..frame.series.len()).filter(|place| is_wanted(frame.series[*place]));
                places = (frame.series.clone(), wanted.collect());
            }
            let mut sum = MeanUse::default();
            let values = places.1.iter().filter_map(|place| frame.values.get(*place));
            values.for_each(|value| sum.add(MeanUse::of(*value), 1.0));
            sum
        };
        // The day ends with the present step, of which the hour has the first parts.
        let end = span.step_at(now) + u64::from(span == UsageSpan::Day);
        let first = end.saturating_sub(span.steps());
        let point = |step| match (self.spans[span as usize].get(&step), span) {
            (Some(frame), _) => Some(sum(frame)),
            (None, UsageSpan::Hour) => None,
            (None, UsageSpan::Day) => {
                let (mut mean, count) = (MeanUse::default(), self.parts_of(step).count());
                (self.parts_of(step)).for_each(|frame| mean.add(sum(frame), 1.0 / count as f64));
                (count > 0).then_some(mean)
            }
        };
        (
            Timestamp(first * span.step_ms()),
            (first..end).map(point).collect(),
        )
    }
}

/// The reports that one leader got for the present step.
#[derive(Debug, Default)]
pub struct PresentUse {
    steps: u32,
    /// The last report of each node about its tasks, as CPUs and bytes of each task's service.
    tasks: BTreeMap<NodeId, Vec<(SeriesId, [f64; 2])>>,
    /// The last report of each node about the tasks that have a CPU limit or a kill.
    limits: BTreeMap<NodeId, Vec<(SeriesId, MeanUse)>>,
    /// Requests and errors by the name of the route.
    routes: BTreeMap<String, [f64; 2]>,
    /// Requests and errors by the node that received them.
    received: BTreeMap<NodeId, [f64; 2]>,
}

impl PresentUse {
    /// Replaces the report of a node about its tasks. Tasks of other nodes are ignored.
    pub fn take_tasks(
        &mut self,
        state: &State,
        node: NodeId,
        used: impl Iterator<Item = (TaskId, TaskUsage)>,
    ) {
        let of_service = |(id, used): (TaskId, TaskUsage)| {
            let task = state.task(id).filter(|task| task.node == Some(node))?;
            let used = [used.cpu.0 as f64 / 1e9, used.memory.0 as f64];
            Some((SeriesId::of_service(task.service), used))
        };
        let used = used.take(crate::traffic::autoscale::REPORT_MAX);
        self.tasks.insert(node, used.filter_map(of_service).collect());
    }

    /// Replaces the report of a node about the limits of its tasks. Tasks of other nodes are ignored.
    pub fn take_limits(
        &mut self,
        state: &State,
        node: NodeId,
        hit: impl Iterator<Item = (TaskId, LimitEffects)>,
    ) {
        let of_service = |(id, effects): (TaskId, LimitEffects)| {
            let task = state.task(id).filter(|task| task.node == Some(node))?;
            (effects != LimitEffects::default())
                .then(|| (SeriesId::of_limits(task.service), effects.summand()))
        };
        let hit = hit.take(crate::traffic::autoscale::REPORT_MAX);
        self.limits.insert(node, hit.filter_map(of_service).collect());
    }

    /// The CPU and memory that the tasks of each node used at its last report.
    #[expect(clippy::cast_possible_truncation, reason = "the sums are far below 2^64")]
    pub fn of_nodes(&self) -> BTreeMap<NodeId, (NanoCpus, Bytes)> {
        let of_node = |(node, tasks): (&NodeId, &Vec<(SeriesId, [f64; 2])>)| {
            let [cpus, memory] = [0, 1].map(|part| tasks.iter().map(|(_, used)| used[part]).sum::<f64>());
            (*node, (NanoCpus((cpus * 1e9) as u64), Bytes(memory as u64)))
        };
        self.tasks.iter().map(of_node).collect()
    }

    /// Adds the requests that the proxy of a node received.
    pub fn take_traffic(&mut self, node: NodeId, report: &TrafficReport) {
        for (name, counts) in &report.routes {
            let has_room = self.routes.len() < ROUTES_MAX && name.len() <= ROUTE_NAME_MAX;
            if has_room && !self.routes.contains_key(name) {
                self.routes.insert(name.clone(), [0.0; 2]);
            }
            let of_node = self.received.entry(node).or_default();
            for [requests, errors] in self.routes.get_mut(name).into_iter().chain([of_node]) {
                *requests += counts.requests as f64;
                *errors += counts.errors.min(counts.requests) as f64;
            }
        }
    }

    /// Ends a step that lasted for `length`. Returns its frame, unless a new leader still waits for nodes.
    pub fn end_step(&mut self, state: &State, length: Duration) -> Option<StepUse> {
        let is_ready = |id: NodeId| state.node(id).is_some_and(|n| n.status.state == NodeState::Ready);
        self.tasks.retain(|id, _| is_ready(*id));
        self.limits.retain(|id, _| is_ready(*id));
        let (routes, received) = (
            std::mem::take(&mut self.routes),
            std::mem::take(&mut self.received),
        );
        self.steps = self.steps.saturating_add(1);
        let runs_tasks = |id| (state.tasks_of_node(id)).any(|task| task.status.state == TaskState::Running);
        let is_missing = |id| !self.tasks.contains_key(&id) && runs_tasks(id);
        if self.steps <= FIRST_STEPS && state.nodes().any(|node| is_missing(node.id)) {
            return None;
        }
        let mut sums = Sums::new();
        for (node, tasks) in &self.tasks {
            for (service, [cpus, memory]) in tasks {
                for id in [*service, SeriesId::of_node(*node)] {
                    sums.entry(id)
                        .or_default()
                        .add(MeanUse([*cpus, *memory, 0.0, 0.0]), 1.0);
                }
            }
        }
        for (id, effects) in self.limits.values().flatten() {
            sums.entry(*id).or_default().add(*effects, 1.0);
        }
        let per_second = 1.0 / length.as_secs_f64().max(1.0);
        let mut count = |id, [requests, errors]: [f64; 2]| {
            (sums.entry(id).or_default()).add(MeanUse([0.0, 0.0, requests, errors]), per_second);
        };
        for service in state.services().take_while(|_| !routes.is_empty()) {
            let own = service.spec.effective_routes();
            let counts = own.iter().filter_map(|route| routes.get(&route.name()));
            counts.for_each(|counts| count(SeriesId::of_service(service.id), *counts));
        }
        (received.into_iter()).for_each(|(node, counts)| count(SeriesId::of_node(node), counts));
        Some(StepUse::of(&sums))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(series: impl Iterator<Item = u64>, cpus: f64) -> StepUse {
        StepUse::of(
            &series
                .map(|id| (SeriesId(id), MeanUse([cpus, 0.0, 0.0, 0.0])))
                .collect(),
        )
    }

    fn cpus(past: &PastUse, span: UsageSpan, step: u64) -> Vec<Option<f64>> {
        let (_, points) = past.chart(span, |id| id.0 < 2, Timestamp(step * 10_000));
        points
            .into_iter()
            .map(|point| point.map(|mean| mean.0[0]))
            .collect()
    }

    #[test]
    fn the_day_has_the_means_of_the_hour_and_gaps_stay_unknown() {
        let (mut past, end) = (PastUse::default(), 30 * 400 + 2);
        for step in (1..=end).filter(|step| !(11_911..=11_940).contains(step)) {
            let used = if step % 2 == 0 { 0.0 } else { 7.5 };
            past.push(frame(0..3, used), Timestamp(step * 10_000));
        }
        let hour = cpus(&past, UsageSpan::Hour, end);
        assert_eq!((hour.len(), hour.iter().flatten().count()), (360, 330));
        assert_eq!(hour[358..], [Some(15.0), Some(0.0)]);
        let day = cpus(&past, UsageSpan::Day, end);
        assert_eq!(day[283..], [Some(7.5), None, Some(7.5), Some(7.5), Some(7.5)]);
        assert_eq!((day.len(), day[0]), (288, Some(7.5)));
        assert_eq!(past.spans.each_ref().map(BTreeMap::len), [331, 288]);
    }

    #[test]
    fn the_memory_has_a_bound_that_the_largest_cluster_keeps() {
        let (mut steady, mut changing) = (PastUse::default(), PastUse::default());
        let frames = [frame(0..15_000, 1.0), frame(1..15_001, 1.0)];
        for (step, frame) in (1..=360).zip(frames.iter().cycle()) {
            let series = frames[0].series.to_vec().into();
            steady.insert(
                UsageSpan::Hour,
                step,
                StepUse {
                    series,
                    ..frame.clone()
                },
            );
            changing.insert(UsageSpan::Hour, step, frame.clone());
        }
        assert_eq!(steady.spans[0].len(), 360);
        assert_eq!(changing.spans[0].len(), BYTES_MAX / (15_000 * 24));
    }
}

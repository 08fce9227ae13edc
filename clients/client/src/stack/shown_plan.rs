//! The plan of a change of a stack, in words and as JSON.

use model::object::{Kind, Object};
use proto::control::{PlannedEffect, PlannedObject, PlannedTasks, StackPlan, TasksByHost};
use serde_json::{Value, json};
use tonic::Status;

use super::diff::{self, FieldChange, field_lines};
use crate::calls::CallError;
use crate::words::{self, names};

/// The effects in the order of the summary, each with its sign and its verb.
const EFFECTS: [(PlannedEffect, char, &str); 4] = [
    (PlannedEffect::Create, '+', "create"),
    (PlannedEffect::Change, '~', "change"),
    (PlannedEffect::Replace, '~', "replace"),
    (PlannedEffect::Remove, '-', "remove"),
];

/// A plan, with the fields of its objects compared.
pub struct ShownPlan {
    plan: StackPlan,
    objects: Vec<ShownObject>,
    /// Services whose images would be built.
    built: Vec<String>,
}

struct ShownObject {
    effect: PlannedEffect,
    kind: Kind,
    name: String,
    fields: Vec<FieldChange>,
    /// Whether the service has ended, and runs again with the same spec.
    runs_again: bool,
}

impl ShownObject {
    fn new<E: CallError>(planned: PlannedObject) -> Result<Self, E> {
        let effect = planned.effect();
        let before: Option<Object> = planned.before.map(TryInto::try_into).transpose()?;
        let after: Option<Object> = planned.after.map(TryInto::try_into).transpose()?;
        let object = after.as_ref().or(before.as_ref());
        let named = object.and_then(|object| Some((object.key().parts()?.0, object.name().to_owned())));
        let (kind, name) =
            named.ok_or_else(|| Status::internal("the leader sent a plan with an empty object"))?;
        let runs_again = match (&before, &after) {
            (Some(Object::Service(was)), Some(Object::Service(is))) => {
                was.started_at != is.started_at && !was.is_stopped && was.spec == is.spec
            }
            _ => false,
        };
        Ok(Self {
            effect,
            kind,
            name,
            runs_again,
            fields: diff::objects(before.as_ref(), after.as_ref()),
        })
    }

    fn words(&self) -> (char, &'static str) {
        let (_, sign, verb) = EFFECTS
            .iter()
            .find(|(effect, ..)| *effect == self.effect)
            .unwrap_or(&EFFECTS[1]);
        (*sign, verb)
    }

    fn lines(&self) -> Vec<String> {
        let ((sign, verb), kind, name) = (self.words(), self.kind.as_str(), &self.name);
        let head = match (self.effect, self.kind) {
            _ if self.runs_again => format!("{sign} run service {name} again"),
            (PlannedEffect::Replace, Kind::Service) => format!("{sign} replace the tasks of service {name}"),
            (PlannedEffect::Change, Kind::Service) => {
                format!("{sign} change service {name} (no task is replaced)")
            }
            _ => format!("{sign} {verb} {kind} {name}"),
        };
        // The files show all other fields of a new object.
        let is_shown = |field: &&FieldChange| {
            self.effect != PlannedEffect::Create || field.path == "image" || field.path.starts_with("ports.")
        };
        let fields: Vec<FieldChange> = self.fields.iter().filter(is_shown).cloned().collect();
        let fields = field_lines(&fields).into_iter().map(|line| format!("    {line}"));
        [head].into_iter().chain(fields).collect()
    }
}

impl ShownPlan {
    /// Compares the objects of a plan. `built` names the services whose images would be built.
    pub fn new<E: CallError>(mut plan: StackPlan, built: Vec<String>) -> Result<Self, E> {
        let objects = std::mem::take(&mut plan.objects)
            .into_iter()
            .map(ShownObject::new::<E>);
        Ok(Self {
            objects: objects.collect::<Result<_, _>>()?,
            plan,
            built,
        })
    }

    /// Only a build tells whether its image changes, so it counts as a change. A migration runs at each `up`, so it does not.
    pub fn has_changes(&self) -> bool {
        self.objects.iter().any(|object| !object.runs_again) || !self.built.is_empty()
    }

    /// Whether the deploy changes an object, or runs a service again.
    pub fn has_effect(&self) -> bool {
        !self.objects.is_empty() || !self.built.is_empty()
    }

    /// The whole plan: its details, its summary, and how to apply it.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = self.details();
        lines.push(self.summary());
        if self.has_changes() {
            let index = self.plan.check_index;
            lines.push(format!("To apply exactly this change, add --check-index {index}"));
        }
        lines
    }

    /// The objects with their fields and tasks. After its indent, a line may begin with a sign: `+`, `-`, `~`, or `!` for a risk.
    pub fn details(&self) -> Vec<String> {
        let plan = &self.plan;
        let mut lines = Vec::new();
        let mut others: Vec<&PlannedTasks> = plan.tasks.iter().collect();
        for object in &self.objects {
            lines.extend(object.lines());
            let is_own =
                |tasks: &mut &PlannedTasks| object.kind == Kind::Service && tasks.service == object.name;
            lines.extend(others.extract_if(.., is_own).flat_map(task_lines));
        }
        for tasks in others.into_iter().filter(|own| !task_lines(own).is_empty()) {
            lines.push(format!("! service {} is affected, too", tasks.service));
            lines.extend(task_lines(tasks));
        }
        let build =
            |service| format!("~ build the image of service {service}; a new image replaces its tasks");
        lines.extend(self.built.iter().map(build));
        if !lines.is_empty() {
            lines.push(String::new());
        }
        if !plan.kept.is_empty() {
            let kept = names(plan.kept.iter().cloned(), 0);
            lines.push(format!(
                "Not in the files, but kept without --prune or --remove-orphans: {kept}"
            ));
        }
        if plan.is_incomplete {
            lines.push(
                "The rollouts are too large to be followed to their end: more tasks would start and stop."
                    .into(),
            );
        } else if plan.is_estimate {
            lines.push("The rollouts are large, so the hosts of their tasks are an estimate.".into());
        }
        lines
    }

    /// One sentence with the numbers of changes.
    pub fn summary(&self) -> String {
        let stack = &self.plan.namespace;
        if !self.has_changes() {
            let verb = if self.objects.is_empty() { "do" } else { "change" };
            return format!("Stack {stack}: nothing to {verb}.");
        }
        let count = |effect| {
            self.objects
                .iter()
                .filter(|object| object.effect == effect)
                .count()
        };
        let counts = EFFECTS.iter().map(|(effect, _, verb)| (count(*effect), *verb));
        let counts = counts
            .chain([(self.built.len(), "build")])
            .filter(|(count, _)| *count > 0);
        let counts = names(counts.map(|(count, verb)| format!("{count} to {verb}")), 0);
        let unplaced = self.plan.tasks.iter().flat_map(|tasks| tasks.unplaced.values());
        let unplaced = match unplaced.map(|count| *count as usize).sum() {
            0 => String::new(),
            count => format!("; {} would get no node", words::tasks(count)),
        };
        format!("Stack {stack}: {counts}{unplaced}.")
    }

    /// The whole plan for programs.
    pub fn json(&self) -> Value {
        let object = |o: &ShownObject| json!({"Kind": o.kind.as_str(), "Name": o.name, "Action": o.words().1, "Fields": o.fields});
        let hosts = |tasks: &Option<TasksByHost>| {
            let tasks = tasks.clone().unwrap_or_default();
            json!({"Tasks": tasks.tasks, "Hosts": tasks.hosts, "MoreHosts": tasks.more_hosts})
        };
        let tasks = |t: &PlannedTasks| {
            let unplaced = t
                .unplaced
                .iter()
                .map(|(why, tasks)| json!({"Tasks": tasks, "Reason": why}));
            json!({
                "Service": t.service,
                "Starts": hosts(&t.starts),
                "Stops": hosts(&t.stops),
                "Preempted": hosts(&t.preempted),
                "Unplaced": unplaced.collect::<Vec<_>>(),
                "Obstacle": t.obstacle,
            })
        };
        json!({
            "Stack": self.plan.namespace,
            "HasChanges": self.has_changes(),
            "CheckIndex": self.plan.check_index,
            "Objects": self.objects.iter().map(object).collect::<Vec<_>>(),
            "Tasks": self.plan.tasks.iter().map(tasks).collect::<Vec<_>>(),
            "Built": self.built,
            "Kept": self.plan.kept,
            "IsEstimate": self.plan.is_estimate,
            "IsIncomplete": self.plan.is_incomplete,
            "Warnings": self.plan.warnings,
        })
    }
}

fn task_lines(planned: &PlannedTasks) -> Vec<String> {
    let host = |(host, tasks): (&String, &u32)| match tasks {
        1 => host.clone(),
        tasks => format!("{host} ({tasks})"),
    };
    let moves = [
        ("starts", &planned.starts, ""),
        ("stops", &planned.stops, ""),
        (
            "! stops",
            &planned.preempted,
            ", to make room for tasks of higher priority",
        ),
    ];
    let moves = moves.into_iter().filter_map(|(verb, tasks, why)| {
        let tasks = tasks.as_ref().filter(|tasks| tasks.tasks > 0)?;
        let hosts = names(tasks.hosts.iter().map(host), tasks.more_hosts);
        Some(format!(
            "{verb} {} on {hosts}{why}",
            words::tasks(tasks.tasks as usize)
        ))
    });
    let unplaced = (planned.unplaced.iter())
        .map(|(why, tasks)| format!("! cannot place {}: {why}", words::tasks(*tasks as usize)));
    let obstacle = (!planned.obstacle.is_empty()).then(|| format!("! {}", planned.obstacle));
    (moves.chain(unplaced).chain(obstacle))
        .map(|line| format!("    {line}"))
        .collect()
}

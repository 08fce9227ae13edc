//! Refuses a write with which a stack would outgrow its quota, and tells users what counts.

use std::collections::BTreeMap;

use model::access::{Rights, Role};
use model::object::Object;
use model::policy::Policy;
use model::quota::{OTHER_STACKS, Quota, QuotaResource, quota_flags};

use super::visible::stack_of;
use crate::admit::{Refusal, RefusalKind};
use crate::schedule::quota::{QuotaAmount, QuotaPart, command, parts, policy_for, total_without_waiting};
use crate::state::State;
use crate::txn::Change;

/// Number of objects that a refusal names for each resource. It travels in a header of 16 KiB.
const NAMED_MAX: usize = 3;

/// Checks the quotas of the stacks whose services or volumes change. They hold for administrators too, because the scheduler cannot
/// tell who has made a service. Only their work on volumes always passes: it rescues data.
pub(super) fn check(
    before: &State,
    after: &State,
    rights: &Rights,
    changes: &[Change],
) -> Result<(), Refusal> {
    let objects = changes.iter().filter_map(|change| change.after.as_ref());
    let objects = objects.filter(|object| {
        matches!(object, Object::Service(_)) || matches!(object, Object::Volume(_)) && !rights.is_admin()
    });
    let policies = objects.filter_map(|object| policy_for(after, stack_of(after, object)));
    BTreeMap::from_iter(policies.map(|policy| (&policy.stack, policy)))
        .into_values()
        .try_for_each(|policy| check_policy(before, after, rights, policy))
}

fn check_policy(before: &State, after: &State, rights: &Rights, policy: &Policy) -> Result<(), Refusal> {
    let mut rows = vec![["RESOURCE", "NOW", "REQUESTED", "QUOTA"].map(String::from)];
    let (mut lines, mut exceeded, mut needed) = (Vec::new(), Vec::new(), Quota::new());
    for (&resource, &bound) in &policy.quota {
        let (old, mut new) = (
            parts(before, &policy.stack, resource),
            parts(after, &policy.stack, resource),
        );
        let (was, is) = (QuotaAmount::total(&old), QuotaAmount::total(&new));
        let (flag, shown) = (resource.flag(), |amount: QuotaAmount| {
            resource.show_use(amount.most, amount.unbounded)
        });
        rows.push([flag.to_owned(), shown(was), shown(is), resource.show(bound)]);
        // A stack may keep an excess, but it never had the room of global tasks that wait.
        let taken = |state: &State| total_without_waiting(state, &policy.stack, resource);
        let grows = is.outgrows(was, bound);
        let is_traded = !grows
            && is.outgrows(QuotaAmount::default(), bound)
            && taken(after).outgrows(taken(before), bound);
        if !grows && !is_traded {
            continue;
        }
        exceeded.push(flag);
        let old = BTreeMap::from_iter(old.into_iter().map(|part| (part.name, part.amount)));
        new.retain(|part| {
            part.amount
                .outgrows(old.get(&part.name).copied().unwrap_or_default(), 0)
        });
        lines.extend(describe_quota_parts(&new, rights, resource, NAMED_MAX));
        let (was, grown) = if is_traded {
            lines.push(format!(
                "{flag}: the waiting tasks of a global service leave no room for others"
            ));
            (taken(before), taken(after))
        } else {
            (was, is)
        };
        if grown.unbounded > was.unbounded {
            lines.push(advice_for_unbounded(resource));
            continue;
        }
        if grown.most <= was.most {
            let [was, is] = [was, grown].map(|amount| resource.show(amount.reserved));
            lines.push(format!("{flag}: the reservations grow from {was} to {is}"));
        }
        needed.insert(resource, is.most);
    }
    if exceeded.is_empty() {
        return Ok(());
    }
    if !needed.is_empty() {
        let raise = if rights.is_admin() {
            "raise the quota"
        } else {
            "ask an administrator for more"
        };
        lines.push(format!(
            "request less, shrink the stack first, or {raise}: {} {}",
            command(&policy.stack),
            quota_flags(&needed)
        ));
    }
    let message = format!(
        "E_QUOTA: the request exceeds the quota of {} for {}:",
        holder(policy),
        exceeded.join(", ")
    );
    Err(Refusal::new(
        RefusalKind::Policy,
        [message, table(&rows), lines.join("\n")].join("\n"),
    ))
}

fn holder(policy: &Policy) -> String {
    match policy.stack.as_str() {
        OTHER_STACKS => "all stacks without their own quota".to_owned(),
        model::policy::NO_STACK => "the objects outside of stacks".to_owned(),
        stack => format!("stack {stack}"),
    }
}

fn advice_for_unbounded(resource: QuotaResource) -> String {
    let key = match resource {
        QuotaResource::Cpu => "cpus",
        QuotaResource::Memory | QuotaResource::Tasks => resource.flag(),
        QuotaResource::VolumeSpace => {
            return "a volume without a size can fill a disk, so it fits no quota: set volumes.NAME.size, or volume-size in each --mount that writes to it. A claim needs resources.requests.storage. If its workload is older than the quota, first deploy that workload without other changes".to_owned();
        }
    };
    format!(
        "a task without a limit can take a whole node, so it fits no quota: set deploy.resources.limits.{key}, or --limit-{}",
        resource.flag()
    )
}

fn table(rows: &[[String; 4]]) -> String {
    let [a, b, c] = [0_usize, 1, 2].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    let lines = rows
        .iter()
        .map(|[name, now, requested, bound]| format!("  {name:a$}   {now:b$}   {requested:c$}   {bound}"));
    Vec::from_iter(lines).join("\n")
}

/// One line for each of the first `most` parts that a user may see.
pub fn describe_quota_parts(
    parts: &[QuotaPart<'_>],
    rights: &Rights,
    resource: QuotaResource,
    most: usize,
) -> Vec<String> {
    let flag = resource.flag();
    let mut seen = parts.iter().filter(|part| rights.has(Role::Read, part.stack));
    let first = seen.by_ref().take(most);
    let mut lines =
        Vec::from_iter(first.map(|part| format!("{flag}: {:.100} counts {}", part.name, part.reason)));
    let rest = seen.count();
    lines.extend((rest > 0).then(|| format!("{flag}: and {rest} more")));
    lines
}

/// Warns about each bound that the present use exceeds.
pub(super) fn warnings(state: &State, policy: &Policy) -> Vec<String> {
    let mut all = Vec::new();
    for (&resource, &bound) in &policy.quota {
        let used = QuotaAmount::total(&parts(state, &policy.stack, resource));
        if used.outgrows(QuotaAmount::default(), bound) {
            all.push(format!(
                "the quota of {} for {} is {}, but the use is {}: the tasks keep running, and requests that add to the excess are refused",
                holder(policy),
                resource.flag(),
                resource.show(bound),
                resource.show_use(used.most, used.unbounded)
            ));
        }
    }
    all
}

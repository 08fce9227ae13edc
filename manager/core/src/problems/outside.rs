//! The problems with things outside the cluster: followed repositories and images, credential helpers, receivers, and load balancers.

use model::problem::ProblemKind as K;

use super::findings::{Findings, object, service_object};
use super::observed::Observed;
use crate::state::State;

/// Number of failures in a row from which a renewal is a problem. The stored login outlasts a single one.
const FAILURES_MIN: u32 = 2;

fn renewals(state: &State, observed: &Observed<'_>, out: &mut Findings) {
    let Some(leader) = observed.leader.and_then(|id| state.node(id)) else {
        return;
    };
    let host = &leader.description.hostname;
    for (renewal, failures) in &observed.open_renewals {
        let (registry, helper) = (&renewal.registry, &renewal.helper);
        if *failures < FAILURES_MIN {
            out.cannot_tell(K::LoginNotRenewed, registry);
            continue;
        }
        let raw = out.add(
            K::LoginNotRenewed,
            object("manager", host, None),
            format!("The stored login for {registry} is not renewed, and may expire"),
            format!("journalctl -u rswarm # on {host}"),
        );
        // The output of a helper can contain a login.
        raw.because(&format!(
            "the credential helper docker-credential-{helper} fails on {host}, or its login cannot be stored; the daemon's log has the cause"
        ));
        raw.problem.subject.clone_from(registry);
        let stacks = renewal.stacks.iter().map(String::as_str);
        (raw.problem.affected).extend(stacks.map(|stack| object("stack", stack, Some(stack))));
    }
}

fn trusted_proxies(state: &State, out: &mut Findings) {
    let balancer = state.cluster().map(|cluster| &cluster.ingress.balancer);
    let Some(cause) = balancer.and_then(|own| own.trust_warning()) else {
        return;
    };
    for service in state.services().filter(|service| service.spec.has_allow_list()) {
        let name = &service.spec.name;
        let summary = format!("Routes of service {name} refuse the clients of a load balancer");
        out.add(
            K::ProxyUnconfirmed,
            service_object(service),
            summary,
            "rswarm info".into(),
        )
        .because(&cause);
    }
}

pub(super) fn find(state: &State, observed: &Observed<'_>, out: &mut Findings) {
    renewals(state, observed, out);
    trusted_proxies(state, out);
    for follow in state.follows().filter(|follow| follow.paused.is_empty()) {
        // A parent reports the outage of the server for all its children.
        let parent = follow.parent.as_ref().and_then(|name| state.follow(false, name));
        let is_own = parent.is_none_or(|parent| parent.poll_error.is_empty());
        let cause = match &follow.failure {
            _ if is_own && !follow.poll_error.is_empty() => follow.poll_error.clone(),
            // The stored cause can quote files, variables and the output of a build.
            Some(failure) if failure.waits_for.is_empty() => {
                format!("{} could not be deployed", failure.version)
            }
            Some(_) | None => continue,
        };
        let kind = if follow.is_service() { "service" } else { "stack" };
        let summary = format!("New versions do not reach {}", follow.subject());
        let own = object(kind, &follow.name, follow.stack.as_deref());
        let raw = out.add(K::FollowFailed, own, summary, follow.command("inspect"));
        raw.because(&cause).problem.subject = follow.subject();
    }
    for receiver in state.receivers() {
        let (name, Some(since)) = (&receiver.name, receiver.failing_since) else {
            continue;
        };
        let own = object("receiver", name, receiver.stack.as_deref());
        out.add(
            K::ReceiverFails,
            own,
            format!("Receiver {name} gets no notifications"),
            format!("rswarm notify test {name}"),
        )
        .because(&receiver.failure)
        .since(since);
    }
}

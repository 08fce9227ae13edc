//! Answers what a change of a stack, or the loss of a host, would do. Nothing is written.

use std::sync::Arc;
use std::time::Duration;

use manager_core::access::{Sight, transients};
use manager_core::preview::{
    self, Effect, ObjectChange, Preview, Risk, RiskKind, StackRequest, Survival, TaskEffects, TasksByHost,
};
use manager_core::{Admitted, Kind, Refusal};
use model::access::Role;
use model::object::Object;
use proto::control as wire;
use proto::control::plan_stack_request::Subject;
use proto::types;
use tokio::sync::Semaphore;
use tonic::Status;

use super::shown::without_secrets;
use super::{ControlRpc, RequestOrigin};
use crate::leader::write_queue::WriteError;
use crate::random::RandomIds;
use crate::rpc::writes::{DEPLOY, ROLLBACK_STACK};

/// One preview is computed at a time, because it may keep a processor busy for seconds.
static TURN: Semaphore = Semaphore::const_new(1);
/// Maximum size of the data of all configs in a reply, in bytes, so that the reply fits into a message. It allows one
/// config of the largest size in both versions.
const DATA_MAX: usize = proto::channel::MESSAGE_MAX / 2;

impl ControlRpc {
    /// Returns the state after the claim that a dry run has left out. The request gets its birth, and the user the role in it.
    async fn try_claim(
        &self,
        deploy: &mut wire::DeployStackRequest,
        origin: &mut RequestOrigin,
    ) -> Result<Option<Arc<manager_core::State>>, Status> {
        let (Some(claim), Some(stack)) = (deploy.trial_claim.take(), &deploy.stack) else {
            return Ok(None);
        };
        let (state, now) = (self.read().await?, self.manager.require_cluster()?.log.now());
        let parent = Some(claim.parent.as_str()).filter(|parent| !parent.is_empty());
        let (sight, after) = (
            Sight::new(&state, &origin.rights),
            Duration::from_nanos(claim.expires_ns),
        );
        let state = transients::with_claim(sight, &stack.namespace, parent, after, now)
            .map_err(WriteError::Refused)?;
        deploy.birth = state.transient(&stack.namespace).map_or(0, |own| own.birth);
        origin.rights = origin
            .rights_in(&state)
            .map_err(WriteError::Refused)?
            .into_owned();
        Ok(Some(Arc::new(state)))
    }

    pub(super) async fn preview(
        &self,
        mut origin: RequestOrigin,
        request: wire::PlanStackRequest,
    ) -> Result<wire::StackPlan, Status> {
        let of = |namespace: &str| StackRequest {
            namespace: namespace.into(),
            ..StackRequest::default()
        };
        // The plan has the consequences of the call that it stands for.
        if matches!(request.subject, Some(Subject::Rollback(_))) {
            origin.path = ROLLBACK_STACK;
        }
        let mut claimed = None;
        let (asked, decide) = match request.subject {
            Some(Subject::Deploy(mut deploy)) => {
                claimed = Box::pin(self.try_claim(&mut deploy, &mut origin)).await?;
                self.add_found_paths(&mut deploy, &origin.rights).await?;
                let stack = deploy.stack.as_ref();
                let asked = StackRequest {
                    namespace: stack.map(|stack| stack.namespace.clone()).unwrap_or_default(),
                    services: stack.map(|stack| stack.services.iter().map(|s| s.name.clone()).collect()),
                    built: deploy.built.clone(),
                };
                origin.path = DEPLOY;
                origin = origin.naming(Kind::Stack, [&asked.namespace]);
                (
                    asked,
                    Some(self.unless_stale(deploy, &origin, Self::deploy_decision)?),
                )
            }
            Some(Subject::Rollback(rollback)) => (
                of(&rollback.namespace),
                Some(self.rollback_decision(rollback, origin.rights.clone()).await?),
            ),
            Some(Subject::Running(namespace)) => (of(&namespace), None),
            None => return Err(Status::invalid_argument("the request has no stack")),
        };
        let turn = TURN.acquire().await.expect("the semaphore is never closed");
        let cluster = self.manager.require_cluster()?;
        let state = match claimed {
            Some(state) => state,
            None => self.read().await?,
        };
        let (state, now) = (cluster.log.with_calendar(state), cluster.log.now());
        let volumes = cluster.dispatcher.volumes.clone();
        let images = cluster.dispatcher.images.clone();
        let compute = move || -> Result<wire::StackPlan, Refusal> {
            // The turn ends with the work, also if the caller has left before.
            let _turn = turn;
            let ids = &mut RandomIds;
            let rights = origin.rights_in(&state)?;
            let sight = Sight::new(&state, &rights);
            sight.require(Role::Deploy, Some(&asked.namespace))?;
            let admitted = match decide {
                Some(mut decide) => {
                    origin.decide(&state, |state| volumes.reviewed(state, decide(state, now, ids)?))?
                }
                None => Admitted::default(),
            };
            let mut plan = match request.survive {
                Some(label) => {
                    let subject = (asked.namespace.as_str(), label.as_str());
                    let reports = volumes.reports().clone();
                    let found = preview::survive((&state, &reports), &admitted, subject, now, ids)?
                        .with_images(&state, &admitted, subject, |image| {
                            images.holders_of_built(&state, image)
                        })?;
                    wire::StackPlan {
                        survival: Some(survival(found)),
                        ..wire::StackPlan::default()
                    }
                }
                None => plan(preview::change(&state, &admitted, &asked, now, ids)),
            };
            plan.tasks.retain(|tasks| {
                sight.sees_service(&tasks.service)
                    || asked.services.iter().flatten().any(|own| *own == tasks.service)
            });
            Ok(wire::StackPlan {
                namespace: asked.namespace,
                warnings: admitted.warnings,
                ..plan
            })
        };
        let computed = tokio::task::spawn_blocking(compute).await;
        let computed =
            computed.map_err(|e| Status::internal(format!("the plan of the stack failed: {e}")))?;
        computed.map_err(|refusal| WriteError::from(refusal).into())
    }
}

pub(in crate::rpc) fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn plan(preview: Preview) -> wire::StackPlan {
    let mut room = DATA_MAX;
    wire::StackPlan {
        check_index: preview.index,
        objects: preview
            .objects
            .iter()
            .map(|change| object(change, &mut room))
            .collect(),
        tasks: preview.tasks.into_iter().map(tasks).collect(),
        kept: preview.kept,
        is_estimate: preview.is_estimate,
        is_incomplete: preview.is_incomplete,
        ..wire::StackPlan::default()
    }
}

/// Converts the change of an object. The data of a config is sent only if it is replaced, and fits into `room`.
fn object(change: &ObjectChange, room: &mut usize) -> wire::PlannedObject {
    let size = |object: &Object| match object {
        Object::Config(config) => config.spec.data.len(),
        _ => 0,
    };
    let size: usize = change.before.iter().chain(&change.after).map(size).sum();
    let has_data = change.effect == Effect::Replace && size <= *room;
    *room -= if has_data { size } else { 0 };
    let convert = |object: &Object| {
        let mut wire = without_secrets(object);
        match &mut wire.object {
            Some(types::object::Object::Service(service)) => {
                (service.previous_spec, service.named_copies) = (None, None);
            }
            Some(types::object::Object::Config(config)) if !has_data => {
                config.spec.iter_mut().for_each(|spec| spec.data.clear());
            }
            _ => {}
        }
        wire
    };
    let effect = match change.effect {
        Effect::Create => wire::PlannedEffect::Create,
        Effect::Change => wire::PlannedEffect::Change,
        Effect::Replace => wire::PlannedEffect::Replace,
        Effect::Remove => wire::PlannedEffect::Remove,
    };
    wire::PlannedObject {
        effect: effect.into(),
        before: change.before.as_ref().map(convert),
        after: change.after.as_ref().map(convert),
    }
}

fn tasks(effects: TaskEffects) -> wire::PlannedTasks {
    let numbers = |(name, count)| (name, number(count));
    let hosts = |tasks: TasksByHost| wire::TasksByHost {
        hosts: tasks.hosts.into_iter().map(numbers).collect(),
        tasks: number(tasks.tasks),
        more_hosts: number(tasks.more_hosts),
    };
    wire::PlannedTasks {
        service: effects.service,
        starts: Some(hosts(effects.starts)),
        stops: Some(hosts(effects.stops)),
        preempted: Some(hosts(effects.preempted)),
        unplaced: effects.unplaced.into_iter().map(numbers).collect(),
        obstacle: effects.obstacle.unwrap_or_default(),
    }
}

pub(in crate::rpc) fn risk_kind(kind: RiskKind) -> wire::RiskKind {
    match kind {
        RiskKind::Already => wire::RiskKind::Already,
        RiskKind::Data => wire::RiskKind::Data,
        RiskKind::Bound => wire::RiskKind::Bound,
        RiskKind::Room => wire::RiskKind::Room,
        RiskKind::Dependency => wire::RiskKind::Dependency,
        RiskKind::Quorum => wire::RiskKind::Quorum,
    }
}

fn survival(survival: Survival) -> wire::Survival {
    let risk = |risk: Risk| wire::SurvivalRisk {
        service: risk.service,
        kind: risk_kind(risk.kind).into(),
        lost: risk.lost,
        more_lost: number(risk.more_lost),
        tasks: number(risk.tasks),
        reason: risk.reason,
    };
    wire::Survival {
        risks: survival.risks.into_iter().map(risk).collect(),
        more_risks: number(survival.more_risks),
        quorum: survival.quorum,
        losses: number(survival.losses),
        unchecked: number(survival.unchecked),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::ConfigId;
    use model::object::{Config, Meta};
    use model::spec::{CONFIG_MAX, ConfigSpec};
    use prost::Message;

    use super::*;

    #[test]
    fn a_plan_with_many_large_configs_fits_into_a_message() {
        let config = Object::Config(Arc::new(Config {
            id: ConfigId(1),
            meta: Meta::default(),
            owner: None,
            is_earlier: false,
            spec: Arc::new(ConfigSpec {
                data: vec![0; CONFIG_MAX],
                ..ConfigSpec::default()
            }),
        }));
        let change = ObjectChange {
            effect: Effect::Replace,
            before: Some(config.clone()),
            after: Some(config),
        };
        let preview = Preview {
            objects: vec![change; 3],
            ..Preview::default()
        };
        assert!((2 * CONFIG_MAX..3 * CONFIG_MAX).contains(&plan(preview).encoded_len()));
    }
}

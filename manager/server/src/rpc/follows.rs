//! The Follows service: users let stacks follow repositories, and steer all followings.

use std::time::Duration;

use base64::Engine;
use manager_core::access::follow::{self, FollowOrder};
use manager_core::access::{Sight, transients};
use manager_core::{Kind, Refusal};
use model::InvalidValue;
use model::access::Role;
use model::object::{Confidential, Follow, FollowChange, FollowOption, FollowedRepository};
use proto::control as wire;
use proto::control::follows_server::Follows;
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::status::refused;
use super::writes::RequestOrigin;
use crate::age_keys;
use crate::git_address::GitAddress;
use crate::node::Manager;
use crate::random::random_bytes;

/// The Follows service of a manager.
pub(crate) struct FollowsRpc(pub(crate) Manager);

fn listed(sight: Sight<'_>, mut record: Follow) -> wire::ListedFollow {
    record.owner.address = None;
    record.earlier = None;
    record.specs.clear();
    // The stored cause may be an older one, and the next poll may be days away.
    if let Err(refusal) = follow::rights_of(sight.state, &record) {
        record.poll_error = refusal.to_string();
    }
    // A chart may make a Secret of any value.
    if let Some(repository) = &mut record.repository {
        repository.set = repository
            .value_keys()
            .map(|key| format!("{key}=(hidden)"))
            .collect();
    }
    if !sight.rights.has(Role::Deploy, record.stack.as_deref()) {
        record.warnings.clear();
        record.rejected.clear();
        // A cause can quote the files and their variables.
        let values = record
            .repository
            .iter_mut()
            .flat_map(|r| r.variables.values_mut());
        for text in values.chain(record.failure.as_mut().map(|failure| &mut failure.cause)) {
            *text = "(hidden)".into();
        }
    }
    wire::ListedFollow {
        failed_services: follow::failed_services(sight.state, &record),
        rights_end_ms: 0,
        follow: Some((&record).into()),
    }
}

fn check_address(repository: &FollowedRepository) -> Result<(), InvalidValue> {
    if matches!(GitAddress::read(&repository.url)?, GitAddress::Ssh(_)) && repository.secret.is_empty() {
        return Err("ssh needs a key: put the private key into a secret, and name it with --secret".into());
    }
    Ok(())
}

fn change_of(change: wire::FollowChange) -> Result<FollowChange, Status> {
    let option = |name: &String| {
        FollowOption::named(name).ok_or_else(|| {
            Status::invalid_argument(format!(
                "the leader does not know the option {name:.80}: upgrade the managers"
            ))
        })
    };
    Ok(FollowChange {
        replaced: change.replaced.iter().map(option).collect::<Result<_, _>>()?,
        removed_variables: change.removed_variables,
        removed_values: change.removed_values,
    })
}

impl Follows for FollowsRpc {
    async fn follow_stack(&self, request: Request<wire::FollowStackRequest>) -> RpcResult<wire::UpdateReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Stack, [&request.get_ref().stack]);
        let (request, rights) = (request.into_inner(), origin.rights.clone());
        let wanted = Follow {
            name: request.stack,
            repository: request.repository.map(Into::into),
            interval: Duration::from_nanos(request.interval_ns),
            host_keys: request.host_keys,
            owner: origin.actor.clone(),
            ..Follow::default()
        };
        let change = request
            .change
            .map_or_else(|| Ok(FollowChange::everything()), change_of)?;
        let written = self.0.write(origin, move |state, _, _| {
            let (sight, mut wanted) = (Sight::new(state, &rights), wanted.clone());
            let notice = follow::keep_options(sight, &mut wanted, &change)?;
            if let Some(Err(why)) = wanted.repository.as_ref().map(check_address) {
                return Err(Refusal::invalid(format!(
                    "stack {:.80} cannot follow this repository: {why}",
                    wanted.name
                )));
            }
            let mut admitted = follow::follow_stack(sight, wanted)?;
            admitted.warnings.extend(notice);
            Ok(admitted)
        });
        let (admitted, version) = written.await?;
        let warnings = admitted.warnings;
        Ok(Response::new(wire::UpdateReply {
            version,
            warnings,
            ..Default::default()
        }))
    }

    async fn steer_follow(&self, request: Request<wire::SteerFollowRequest>) -> RpcResult<wire::UpdateReply> {
        let (origin, request) = (RequestOrigin::of(&request), request.into_inner());
        let kind = if request.is_service {
            Kind::Service
        } else {
            Kind::Stack
        };
        let origin = origin.naming(kind, [&request.name]);
        let order = match request.verb() {
            wire::FollowVerb::Poll => FollowOrder::Poll,
            wire::FollowVerb::Pause => FollowOrder::Pause,
            wire::FollowVerb::Resume => FollowOrder::Resume,
            wire::FollowVerb::End if request.purge => FollowOrder::Purge,
            wire::FollowVerb::End => FollowOrder::End,
            wire::FollowVerb::Pushed => FollowOrder::Pushed,
        };
        let pushed = (order == FollowOrder::Pushed && !request.is_service).then(|| request.name.clone());
        let (rights, by) = (origin.rights.clone(), origin.actor.clone());
        let written = self.0.write(origin, move |state, _, _| {
            follow::steer(
                Sight::new(state, &rights),
                (request.is_service, request.name.as_str()),
                order,
                &by,
            )
        });
        let (admitted, version) = written.await?;
        if let Some(stack) = pushed {
            // A worker that does not listen yet begins with a poll.
            _ = self.0.shared.pushes.send(stack);
        }
        let warnings = admitted.warnings;
        Ok(Response::new(wire::UpdateReply {
            version,
            warnings,
            ..Default::default()
        }))
    }

    async fn list_follows(
        &self,
        request: Request<wire::ListFollowsRequest>,
    ) -> RpcResult<wire::ListFollowsReply> {
        let (origin, request) = (RequestOrigin::of(&request), request.into_inner());
        let state = self.0.require_cluster()?.log.read_latest().await?;
        let rights = origin.rights_in(&state).map_err(|refusal| refused(&refusal))?;
        let sight = Sight::new(&state, &rights);
        let mut records = match request.name.as_str() {
            "" => follow::all(&state),
            name => vec![follow::find(sight, request.is_service, name).map_err(|refusal| refused(&refusal))?],
        };
        records.retain(|record| sight.sees_stack(record.stack.as_deref()));
        records.sort_by(|a, b| a.name.cmp(&b.name));
        let follows = records.into_iter().map(|record| listed(sight, record)).collect();
        let mut seen = Vec::from_iter(state.transients().filter(|own| sight.sees_stack(Some(&own.name))));
        seen.sort_by(|a, b| a.name.cmp(&b.name));
        let transients = seen.into_iter().map(Into::into).collect();
        Ok(Response::new(wire::ListFollowsReply { follows, transients }))
    }

    async fn claim_stack(
        &self,
        request: Request<wire::ClaimStackRequest>,
    ) -> RpcResult<wire::ClaimStackReply> {
        let name = request.get_ref().stack.clone();
        let origin = RequestOrigin::of(&request)
            .without_id()
            .naming(Kind::Stack, [&name]);
        let (request, rights) = (request.into_inner(), origin.rights.clone());
        let written = self.0.write(origin, move |state, now, _| {
            let parent = Some(request.parent.as_str()).filter(|parent| !parent.is_empty());
            let after = Duration::from_nanos(request.expires_ns);
            transients::claim(Sight::new(state, &rights), &request.stack, parent, after, now)
        });
        written.await?;
        let state = self.0.require_cluster()?.log.read_latest().await?;
        let own = state.transient(&name).ok_or_else(|| {
            Status::failed_precondition(format!(
                "stack {name} has expired already: choose a longer --expires"
            ))
        })?;
        Ok(Response::new(wire::ClaimStackReply { birth: own.birth }))
    }

    async fn age_recipient(
        &self,
        request: Request<wire::AgeRecipientRequest>,
    ) -> RpcResult<wire::AgeRecipientReply> {
        let origin = RequestOrigin::of(&request);
        let wire::AgeRecipientRequest { stack, of_children } = request.into_inner();
        let (rights, name) = (origin.rights.clone(), stack.clone());
        // This write changes nothing. It checks the rights, and sends the call on if this manager is no longer the leader.
        let checked = self
            .0
            .write(origin.naming(Kind::Stack, [&stack]), move |state, _, _| {
                Sight::new(state, &rights).require(Role::Deploy, Some(&name))?;
                model::spec::check_name("stack", &name)?;
                Ok(manager_core::Admitted::default())
            });
        checked.await?;
        let cluster = self.0.require_cluster()?;
        let seed = Confidential(base64::engine::general_purpose::STANDARD.encode(random_bytes::<32>()));
        cluster
            .writer
            .write(move |state, _, _| Ok(follow::keep_age_seed(state, &seed)))
            .await?;
        let state = cluster.log.read_latest().await?;
        let identity = age_keys::identity(&state, &stack, of_children)
            .ok_or_else(|| Status::unavailable("the key is not stored yet: try again"))?;
        Ok(Response::new(wire::AgeRecipientReply {
            recipient: age_keys::recipient(&identity),
        }))
    }
}

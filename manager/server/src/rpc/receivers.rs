//! The Receivers service: users create, list, test, silence and remove the receivers of notifications.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use manager_core::access::{Sight, follow};
use manager_core::notify::{self, admission, silences};
use manager_core::{Admitted, Kind, Refusal, State};
use model::Timestamp;
use model::audit::AuditedObject;
use model::notify::{Receiver, Silence};
use model::object::Object;
use parking_lot::Mutex;
use proto::control as wire;
use proto::control::receivers_server::Receivers;
use reqwest::Url;
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::status::refused;
use super::writes::RequestOrigin;
use crate::clock::wall_clock;
use crate::delivery;
use crate::node::Manager;

/// Longest wait for the answer to a test. A manager that has forwarded the call waits 15 s.
const TEST_LIMIT: Duration = Duration::from_secs(12);
/// Longest wait for the write of its result.
const RECORD_LIMIT: Duration = Duration::from_secs(2);
/// Number of tests of one stack that may follow each other at once. A wrong script must not get the leader banned by a shared server.
const TEST_BURST: u32 = 10;
/// Time between two tests after a burst.
const TEST_PACE: Duration = Duration::from_secs(30);

/// When each stack has its whole burst of tests again. All listeners share it.
static TESTED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

fn count_test(stack: &str, now: Instant) -> Result<(), Refusal> {
    let mut tested = TESTED.lock();
    tested.retain(|_, until| *until > now);
    let until = tested.entry(stack.to_owned()).or_insert(now);
    if *until > now + TEST_PACE * (TEST_BURST - 1) {
        return Err(Refusal::invalid(format!(
            "the receivers of stack {stack} were tested too often: try again in {TEST_PACE:?}"
        )));
    }
    *until += TEST_PACE;
    Ok(())
}

/// The Receivers service of a manager.
pub(crate) struct ReceiversRpc(pub(crate) Manager);

/// The part of an address that is no secret. Some services put the key into the host name, so only its last two labels stay.
fn shown(address: &str) -> String {
    let Ok(url) = Url::parse(address) else {
        return "(hidden)".into();
    };
    let (scheme, host) = (url.scheme(), url.host_str().unwrap_or_default());
    match host.rmatch_indices('.').nth(1) {
        Some((dot, _)) if host.parse::<std::net::Ipv4Addr>().is_err() => {
            format!("{scheme}://*{}", &host[dot..])
        }
        _ => format!("{scheme}://{host}"),
    }
}

fn listed(state: &State, stored: &Receiver) -> wire::ListedReceiver {
    let mut receiver = stored.clone();
    let outbox = std::mem::take(&mut receiver.outbox);
    receiver.outbox.told_at = outbox.told_at;
    receiver.owner.address = None;
    receiver.address.0 = shown(&stored.address.0);
    // The file of an authority may also contain its key.
    for text in [&mut receiver.login.0, &mut receiver.roots] {
        if !text.is_empty() {
            *text = "(hidden)".into();
        }
    }
    let refusal = notify::may_reach_host(state, stored).err();
    if let Some(refusal) = &refusal {
        receiver.failure = refusal.to_string();
    }
    wire::ListedReceiver {
        receiver: Some((&receiver).into()),
        is_off: refusal.is_some(),
        unsent: (outbox.waiting.len() + outbox.due.map_or(0, |message| message.notices.len())) as u64,
        rights_end_ms: 0,
    }
}

/// The silences with the receivers that they mute, as far as `is_shown` passes these pairs. The first to end comes first.
fn listed_silences(
    state: &State,
    now: Timestamp,
    is_shown: impl Fn(&Silence, &Receiver) -> bool,
) -> Vec<wire::ListedSilence> {
    let mut all = BTreeMap::new();
    for (name, muted) in silences::muted(state, now) {
        for silence in muted.silences {
            if is_shown(silence, muted.receiver) {
                let key = (
                    silence.until,
                    silence.target(),
                    silence.is_of_admin,
                    &silence.stack,
                );
                let entry = all.entry(key).or_insert_with(|| wire::ListedSilence {
                    silence: Some(silence.into()),
                    receivers: Vec::new(),
                });
                entry.receivers.push(name.to_owned());
            }
        }
    }
    all.into_values().collect()
}

impl Receivers for ReceiversRpc {
    async fn create_receiver(
        &self,
        request: Request<wire::CreateReceiverRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let origin = RequestOrigin::of(&request);
        let wire::CreateReceiverRequest { receiver, replaces } = request.into_inner();
        let mut receiver = receiver.unwrap_or_default();
        receiver.owner = Some((&origin.actor).into());
        let wanted =
            Receiver::try_from(receiver).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (rights, checked) = (origin.rights.clone(), delivery::check(&wanted));
        let origin = origin.naming(Kind::Stack, &wanted.stack);
        let written = self.0.write(origin, move |state, now, _| {
            let sight = Sight::new(state, &rights);
            let admitted = admission::create(sight, wanted.clone(), replaces, now)?;
            let mut checked = checked.clone();
            if !follow::may_reach_host(sight, wanted.stack.as_deref()) {
                checked = checked.and_then(|()| delivery::check_confined(&wanted));
            }
            match checked {
                Ok(()) => Ok(admitted),
                Err(why) => Err(Refusal::invalid(format!(
                    "cannot create receiver {}: {why}",
                    wanted.name
                ))),
            }
        });
        let (Admitted { warnings, .. }, version) = written.await?;
        Ok(Response::new(wire::UpdateReply {
            version,
            warnings,
            ..Default::default()
        }))
    }

    async fn remove_receiver(&self, request: Request<wire::ReceiverRequest>) -> RpcResult<wire::UpdateReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Access, [&request.get_ref().name]);
        let (name, rights) = (request.into_inner().name, origin.rights.clone());
        let written = self.0.write(origin, move |state, _, _| {
            admission::remove(Sight::new(state, &rights), &name)
        });
        let (Admitted { warnings, .. }, version) = written.await?;
        Ok(Response::new(wire::UpdateReply {
            version,
            warnings,
            ..Default::default()
        }))
    }

    async fn list_receivers(
        &self,
        request: Request<wire::ReceiverRequest>,
    ) -> RpcResult<wire::ListReceiversReply> {
        let (origin, name) = (RequestOrigin::of(&request), request.into_inner().name);
        let state = self.0.require_cluster()?.log.read_latest().await?;
        let rights = origin.rights_in(&state).map_err(|refusal| refused(&refusal))?;
        let sight = Sight::new(&state, &rights);
        let mut found: Vec<&Receiver> = match name.as_str() {
            "" => state
                .receivers()
                .filter(|r| sight.sees_stack(r.stack.as_deref()))
                .collect(),
            name => vec![admission::find(sight, name).map_err(|refusal| refused(&refusal))?],
        };
        found.sort_by(|a, b| a.name.cmp(&b.name));
        let now = self.0.require_cluster()?.log.now();
        Ok(Response::new(wire::ListReceiversReply {
            receivers: found.iter().map(|r| listed(&state, r)).collect(),
            silences: listed_silences(&state, now, |_, r| found.iter().any(|own| own.name == r.name)),
        }))
    }

    async fn add_silences(
        &self,
        request: Request<wire::AddSilencesRequest>,
    ) -> RpcResult<wire::AddSilencesReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Access, &request.get_ref().targets);
        let wire::AddSilencesRequest { targets, duration_ns } = request.into_inner();
        let (rights, author) = (origin.rights.clone(), origin.actor.name.clone());
        let written = self.0.write(origin, move |state, now, _| {
            let duration = Duration::from_nanos(duration_ns);
            silences::add(Sight::new(state, &rights), &targets, duration, &author, now)
        });
        let (Admitted { keys, warnings, .. }, _) = written.await?;
        let state = self.0.require_cluster()?.log.read_latest().await?;
        let records = Vec::from_iter(keys.iter().filter_map(|key| state.object(*key)));
        // The author sees each receiver that the silence mutes.
        let silences = listed_silences(&state, state.time(), |silence, _| {
            records
                .iter()
                .any(|record| matches!(record, Object::Access(own) if own.entry.silence() == Some(silence)))
        });
        Ok(Response::new(wire::AddSilencesReply { silences, warnings }))
    }

    async fn end_silences(&self, request: Request<wire::EndSilencesRequest>) -> RpcResult<wire::UpdateReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Access, &request.get_ref().targets);
        let (targets, rights) = (request.into_inner().targets, origin.rights.clone());
        let written = self.0.write(origin, move |state, _, _| {
            silences::end(Sight::new(state, &rights), &targets)
        });
        let (Admitted { warnings, .. }, version) = written.await?;
        Ok(Response::new(wire::UpdateReply {
            version,
            warnings,
            ..Default::default()
        }))
    }

    async fn test_receiver(
        &self,
        request: Request<wire::ReceiverRequest>,
    ) -> RpcResult<wire::TestReceiverReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Access, [&request.get_ref().name]);
        let state = self.0.require_cluster()?.log.read_latest().await?;
        let no = |refusal: Refusal| {
            self.0.audit_if_about_rights(&origin, &state, &refusal);
            refused(&refusal)
        };
        let (rights, now) = (origin.rights_in(&state).map_err(no)?, wall_clock());
        let receiver =
            admission::find_own(Sight::new(&state, &rights), &request.get_ref().name).map_err(no)?;
        let may_reach_host = notify::may_reach_host(&state, receiver).map_err(no)?;
        if let Some(stack) = receiver.stack.as_deref().filter(|_| !rights.is_admin()) {
            count_test(stack, Instant::now()).map_err(no)?;
        }
        let name = &receiver.name;
        let object = AuditedObject {
            kind: "receiver".into(),
            name: name.clone(),
            stack: receiver.stack.clone(),
            changes: Vec::new(),
        };
        self.0
            .audit_start(&origin.actor, origin.path, vec![object])
            .await?;
        let message = notify::test_message(&state, receiver, &origin.actor.name, now);
        let sent = delivery::deliver(
            receiver,
            receiver.heartbeat.is_none().then_some(&message),
            may_reach_host,
        );
        let failure = match tokio::time::timeout(TEST_LIMIT, sent).await {
            Ok(result) => result.err().map(|error| error.cause),
            Err(_) => Some(format!(
                "the server has not answered within {TEST_LIMIT:?}: check its port and the firewall"
            )),
        };
        let (seen, cause) = (receiver.clone(), failure.clone().unwrap_or_default());
        let writer = self.0.require_cluster()?.writer.clone();
        let written = writer.write(move |state, _, _| Ok(notify::record_test(state, &seen, &cause)));
        if !matches!(tokio::time::timeout(RECORD_LIMIT, written).await, Ok(Ok(_))) {
            tracing::warn!("the result of the test of receiver {name} may not be stored");
        }
        let Some(why) = failure else {
            let answer = format!("Receiver {name} has accepted the test");
            return Ok(Response::new(wire::TestReceiverReply { answer }));
        };
        // With the code `Unavailable`, clients would repeat the call.
        Err(Status::failed_precondition(format!(
            "the test of receiver {name} has failed: {why}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use model::object::Confidential;

    use super::*;

    #[test]
    fn the_tests_of_each_stack_are_paced() {
        let now = Instant::now();
        let admitted = |stack: &str, at: Instant| (0..99).filter(|_| count_test(stack, at).is_ok()).count();
        assert_eq!(
            [
                admitted("a", now),
                admitted("b", now),
                admitted("a", now + TEST_PACE)
            ],
            [10, 10, 1]
        );
    }

    #[test]
    fn a_list_shows_no_secret() {
        for (address, public) in [
            (
                "https://u:s3cret@chat.test/s3cret?s3cret#s3cret",
                "https://chat.test",
            ),
            ("https://s3cret.hooks.test", "https://*.hooks.test"),
            ("smtp://192.0.2.1:25", "smtp://192.0.2.1"),
            ("s3cret", "(hidden)"),
        ] {
            let receiver = Receiver {
                address: Confidential(address.into()),
                login: Confidential("s3cret".into()),
                roots: "s3cret".into(),
                ..Receiver::default()
            };
            let text = format!("{:?}", listed(&State::new(), &receiver));
            assert!(text.contains(public) && !text.contains("s3cret"), "{text}");
        }
    }
}

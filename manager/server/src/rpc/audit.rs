//! The calls about the audit log, and the records of calls that write no entry to the Raft log.

use std::sync::Arc;
use std::time::Duration;

use manager_core::audit::{self, AuditQuery};
use model::access::Rights;
use model::audit::{Actor, AuditedObject};
use model::{NodeId, Timestamp};
use proto::control::audit_client::AuditClient;
use proto::control::audit_server::Audit;
use proto::control::{
    CopyAuditPiece, EntryRange, ListAuditReply, ListAuditRequest, SearchAuditReply, SearchAuditRequest,
};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::writes::RequestOrigin;
use crate::audit::search::{FoundRecords, size};
use crate::audit::{AuditGap, AuditLog};
use crate::audit_copy::{from_wire, to_wire};
use crate::clock::wall_clock;
use crate::dispatcher::ResponseStream;
use crate::node::Manager;
use crate::raft::{Log, MESSAGE_MAX};

/// Number of records in a list, if the request names none.
const LIMIT_DEFAULT: u32 = 100;
/// Maximum number of records in a list.
const LIMIT_MAX: u32 = 10_000;
/// Time limit for the search of another manager. It reads all its files within a few seconds.
const SEARCH_LIMIT: Duration = Duration::from_secs(20);
/// A piece of a copy ends at about this size, in bytes.
const PIECE_BYTES: usize = 256 * 1024;
/// The call behind Docker's `GET /swarm`, which tools repeat every few seconds.
const POLLED: &str = "/rswarm.control.Control/JoinToken";

impl Manager {
    /// The audit log, if this node is a manager.
    fn audit_log(&self) -> Option<Arc<AuditLog>> {
        Some(self.cluster()?.log.audit().clone())
    }

    /// Records that a call was refused. The record stays on this manager, and a flood of refusals is only counted.
    pub(crate) fn audit_refusal(&self, actor: &Actor, path: &str, objects: Vec<AuditedObject>, why: &str) {
        if let Some(log) = self.audit_log() {
            log.refused(&audit::of_call(actor, path, objects, why, wall_clock()));
        }
    }

    /// Records a call that bypasses the Raft log, before it starts.
    ///
    /// # Errors
    /// The record cannot be written, and the user has a token.
    pub(crate) async fn audit_start(
        &self,
        actor: &Actor,
        path: &str,
        objects: Vec<AuditedObject>,
    ) -> Result<(), Status> {
        let Some(log) = self.audit_log() else {
            return Ok(());
        };
        let record = audit::of_call(actor, path, objects, "", wall_clock());
        let begin = if path == POLLED {
            AuditLog::begin_read
        } else {
            AuditLog::begin_call
        };
        let written = spawn_blocking(move || begin(&log, record)).await;
        written.map_err(stopping)?.map_err(Status::resource_exhausted)
    }

    /// Checks that this manager may accept a token.
    ///
    /// # Errors
    /// The audit log cannot be written.
    pub(crate) fn audit_ready(&self) -> Result<(), Status> {
        let failure = self.cluster().and_then(|cluster| cluster.log.audit().failure());
        failure.map_or(Ok(()), |why| Err(Status::resource_exhausted(why)))
    }
}

fn stopping(_: tokio::task::JoinError) -> Status {
    Status::unavailable("this manager is stopping: ask another manager")
}

/// The service `Audit`.
pub(crate) struct AuditRpc {
    manager: Manager,
}

impl AuditRpc {
    pub(crate) fn new(manager: Manager) -> Self {
        Self { manager }
    }
}

impl Audit for AuditRpc {
    type CopyAuditStream = ResponseStream<CopyAuditPiece>;

    /// Asks all managers, also for the changes, which each of them has. So the list is complete on a manager that lags, or whose
    /// files are damaged, and needs no quorum.
    async fn list_audit(&self, request: Request<ListAuditRequest>) -> RpcResult<ListAuditReply> {
        let (rights, query) = (RequestOrigin::of(&request).rights, request.into_inner());
        let log = &self.manager.require_cluster()?.log;
        let state = log.read();
        let search = SearchAuditRequest {
            query: Some(query.clone()),
            grants: rights.0.iter().map(ToString::to_string).collect(),
        };
        let others = log
            .members()
            .into_iter()
            .filter(|member| member.0 != log.raft_id());
        let others = others.map(|(_, node, address, _)| search_other(log, node, address, search.clone()));
        let (own, others) = tokio::join!(search_own(log, &query, rights), futures::future::join_all(others));
        let mut all = FoundRecords::default();
        for (node, mut found) in others.into_iter().chain([(self.manager.node_id(), own?)]) {
            let name = state
                .node(node)
                .map_or_else(|| node.short(), |n| n.description.hostname.clone());
            (found.warnings.iter_mut()).for_each(|text| *text = format!("manager {name}: {text}"));
            all.merge(found, limit(&query));
        }
        Ok(Response::new(ListAuditReply {
            records: all.records.iter().map(|(_, record)| record.into()).collect(),
            has_earlier: all.has_earlier,
            warnings: all.warnings,
        }))
    }

    async fn search_audit(&self, request: Request<SearchAuditRequest>) -> RpcResult<SearchAuditReply> {
        let SearchAuditRequest { query, grants } = request.into_inner();
        let rights = Rights(grants.iter().filter_map(|grant| grant.parse().ok()).collect());
        let log = &self.manager.require_cluster()?.log;
        let found = search_own(log, &query.unwrap_or_default(), rights).await?;
        Ok(Response::new(SearchAuditReply {
            records: found.records.iter().map(to_wire).collect(),
            has_earlier: found.has_earlier,
            warnings: found.warnings,
        }))
    }

    async fn copy_audit(&self, request: Request<EntryRange>) -> RpcResult<Self::CopyAuditStream> {
        let EntryRange { first, last } = request.into_inner();
        let log = &self.manager.require_cluster()?.log;
        if log.progress().1 < last {
            return Err(Status::unavailable(format!(
                "this manager has not applied entry {last} yet"
            )));
        }
        let (audit, (send, pieces)) = (log.audit().clone(), mpsc::channel(2));
        spawn_blocking(move || {
            let piece = |records, lacking| CopyAuditPiece { records, lacking };
            let noticed = Timestamp::default();
            let read = audit.read_within(AuditGap { first, last, noticed }, |records| {
                let mut bytes = 0;
                let mut parts = records.split_inclusive(|(_, record)| {
                    bytes = bytes % PIECE_BYTES + size(record);
                    bytes >= PIECE_BYTES
                });
                // Until the last piece, everything counts as missing.
                parts.all(|part| {
                    let part = piece(
                        part.iter().map(to_wire).collect(),
                        Some(EntryRange { first, last }),
                    );
                    send.blocking_send(Ok(part)).is_ok()
                })
            });
            let range = |AuditGap { first, last, .. }| EntryRange { first, last };
            let end = read.map(|lacking| piece(Vec::new(), lacking.map(range)));
            // The send fails when the other manager has gone.
            let _ = send.blocking_send(end.map_err(|error| Status::data_loss(error.to_string())));
        });
        Ok(Response::new(pieces.into()))
    }
}

fn limit(query: &ListAuditRequest) -> usize {
    match query.limit {
        0 => LIMIT_DEFAULT as usize,
        limit => limit.min(LIMIT_MAX) as usize,
    }
}

async fn search_own(log: &Log, request: &ListAuditRequest, rights: Rights) -> Result<FoundRecords, Status> {
    let query = AuditQuery {
        rights,
        stack: request.stack.clone(),
        who: request.who.clone(),
        object: request.object.clone(),
        since: Timestamp(request.since_ms),
        until: (request.until_ms > 0).then_some(Timestamp(request.until_ms)),
        only_refused: request.only_refused,
    };
    let (audit, limit) = (log.audit().clone(), limit(request));
    let turn = audit.reader.clone().lock_owned().await;
    let search = spawn_blocking(move || {
        let _turn = turn;
        audit.search(&query, limit)
    });
    search.await.map_err(stopping)
}

async fn search_other(
    log: &Log,
    node: NodeId,
    address: String,
    request: SearchAuditRequest,
) -> (NodeId, FoundRecords) {
    let search = async {
        // A manager that is cut off is noticed much sooner by this short call.
        log.connections().status(node, &address, false).await?;
        let (channel, _open) = log.connections().separate(node, &address);
        let mut client = AuditClient::new(channel).max_decoding_message_size(MESSAGE_MAX);
        let reply = client.search_audit(request).await.ok()?.into_inner();
        Some(FoundRecords {
            records: reply.records.into_iter().filter_map(from_wire).collect(),
            has_earlier: reply.has_earlier,
            warnings: reply.warnings,
        })
    };
    let found = tokio::time::timeout(SEARCH_LIMIT, search).await.ok().flatten();
    let silent = || FoundRecords {
        warnings: vec![
            "it does not answer, so the refusals and the calls such as exec that it received are missing"
                .into(),
        ],
        ..FoundRecords::default()
    };
    (node, found.unwrap_or_else(silent))
}

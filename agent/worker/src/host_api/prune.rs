//! The call that removes unused objects. The crate `select` decides which ones.

use std::convert::Infallible;
use std::time::Duration;

use agent_core::ended_files::SpaceNeed;
use model::object::Object;
use proto::control::control_client::ControlClient;
use proto::control::{ListRequest, RemoveRequest};
use proto::host::{self as w, Prunable};
use proto::types::Kind;
use runtime::Runtime;
use select::prune::PruneRule;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Code, Extensions, Request, Status};
use tower::util::BoxCloneSyncService;

use super::{HostService, disk_use, images, lifecycle, lists, networks, store_status, volumes};
use crate::blocking::blocking;
use crate::clock::now;

/// The service `Control` of this node behind its gateway.
pub type ControlService = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

/// One prune, with its results so far.
struct Prune {
    host: HostService,
    /// Identifies the user, in whose name the networks of the cluster are removed.
    caller: Extensions,
    request: w::PruneRequest,
    rule: PruneRule,
    reply: w::PruneReply,
}

pub(super) async fn prune(
    host: &HostService,
    request: Request<w::PruneRequest>,
) -> Result<w::PruneReply, Status> {
    let (_, caller, request) = request.into_parts();
    let prune = Prune {
        host: host.clone(),
        caller,
        rule: PruneRule::read(&request)?,
        request,
        reply: w::PruneReply::default(),
    };
    // A client that leaves does not interrupt a removal.
    let done = tokio::spawn(prune.run()).await;
    done.map_err(|e| Status::internal(e.to_string()))?
}

/// Removes cached results of builds, and returns the freed bytes.
pub(super) async fn builds(host: &HostService, request: w::PruneBuildsRequest) -> Result<u64, Status> {
    let images = host.images.store.clone();
    let freed = blocking(move || match request.unused_ms {
        0 => images.prune_builds(),
        unused => images.prune_old_builds(Duration::from_millis(unused)),
    });
    freed
        .await
        .map_err(Status::internal)?
        .map_err(|e| store_status(&e))
}

impl Prune {
    async fn run(mut self) -> Result<w::PruneReply, Status> {
        for kind in self.rule.kinds.clone() {
            match self.of_kind(kind).await {
                Ok(()) => {}
                Err(status) if self.reply == w::PruneReply::default() => return Err(status),
                // The user must learn which objects are gone.
                Err(status) => {
                    self.reply.failure = status.message().into();
                    break;
                }
            }
        }
        Ok(self.reply)
    }

    async fn of_kind(&mut self, kind: Prunable) -> Result<(), Status> {
        match kind {
            Prunable::Containers => {
                self.containers().await?;
                self.files_of_tasks().await?;
            }
            Prunable::Networks => self.networks().await?,
            Prunable::Volumes => self.volumes().await?,
            Prunable::Images => {
                let pruned = images::prune(&self.host, self.rule.images()).await?;
                self.reply.reclaimed_bytes += pruned.reclaimed_bytes;
                (self.reply.untagged, self.reply.deleted) = (pruned.untagged, pruned.deleted);
            }
            Prunable::Builds => {
                if let Some(request) = self.rule.builds(now().0) {
                    self.reply.reclaimed_bytes += builds(&self.host, request).await?;
                }
            }
        }
        Ok(())
    }

    /// Removes one chosen object, and says whether the reply names it. An object that someone has begun to use stays, with a warning.
    async fn remove(
        &mut self,
        name: &str,
        bytes: Option<&u64>,
        removal: impl Future<Output = Result<(), Status>>,
    ) -> bool {
        let w::PruneRequest { only, dry_run, .. } = &self.request;
        if !only.is_empty() && only.iter().all(|confirmed| confirmed != name) {
            return false;
        }
        if !dry_run && let Err(status) = removal.await {
            if status.code() != Code::NotFound {
                tracing::warn!("a prune keeps {name}: {}", status.message());
                self.reply.warnings.push(status.message().into());
            }
            return false;
        }
        self.reply.reclaimed_bytes += bytes.unwrap_or(&0);
        true
    }

    async fn containers(&mut self) -> Result<(), Status> {
        let host = self.host.clone();
        let mut unused = lists::all_containers(&host, true);
        unused.retain(|container| self.rule.removes_container(container));
        if unused.is_empty() {
            return Ok(());
        }
        let sizes = disk_use::disk_use(&host).await?.container_bytes;
        for w::Container { id, .. } in unused {
            let request = w::RemoveContainerRequest {
                container: id.clone(),
                force: false,
                volumes: false,
            };
            if self
                .remove(&id, sizes.get(&id), lifecycle::remove(&host, request))
                .await
            {
                self.reply.containers.push(id);
            }
        }
        Ok(())
    }

    /// The cluster removes the containers of its tasks. So only their files and logs go.
    async fn files_of_tasks(&mut self) -> Result<(), Status> {
        if self.request.dry_run || !self.request.only.is_empty() {
            return Ok(());
        }
        let (host, rule) = (self.host.clone(), self.rule.clone());
        let freed = blocking(move || {
            let tasks = &host.containers.tasks;
            let is_selected = |id: &&String| {
                let listed = (host.runtime.inspect(id)).map(|info| host.containers.summary_of_task(info));
                listed.is_some_and(|own| rule.allows(&own.labels, own.created_at_ms))
            };
            let mut freed = host
                .kept_logs
                .remove(|created_ms| rule.removes_kept_log(created_ms));
            for id in tasks.ended_containers().iter().filter(is_selected) {
                freed.push(host.runtime.remove_log(id));
            }
            for id in tasks
                .expendable_containers(SpaceNeed::Prune)
                .iter()
                .filter(is_selected)
            {
                freed.push(Ok(Runtime::used_below(&host.runtime.changes(id)).0));
                host.runtime.trim(id);
            }
            freed
        });
        for outcome in freed.await.map_err(Status::internal)? {
            match files::unless_missing(outcome) {
                Ok(bytes) => self.reply.reclaimed_bytes += bytes.unwrap_or(0),
                Err(error) => {
                    let warning = format!("cannot delete the log of an ended task: {error}");
                    self.reply.warnings.push(warning);
                }
            }
        }
        Ok(())
    }

    async fn volumes(&mut self) -> Result<(), Status> {
        let host = self.host.clone();
        let mut unused = volumes::list(&host, Vec::new()).await?.volumes;
        unused.retain(|volume| self.rule.removes_volume(volume));
        if unused.is_empty() {
            return Ok(());
        }
        let sizes = disk_use::disk_use(&host).await?.volume_bytes;
        for w::Volume { name, .. } in unused {
            let request = w::RemoveVolumesRequest {
                names: vec![name.clone()],
                force: false,
                local_only: true,
            };
            let removal = async { volumes::remove(&host, request).await.map(drop) };
            if self.remove(&name, sizes.get(&name), removal).await {
                self.reply.volumes.push(name);
            }
        }
        Ok(())
    }

    async fn networks(&mut self) -> Result<(), Status> {
        let host = self.host.clone();
        // The manager may refuse a filter, so it is asked before the first removal.
        let of_cluster = self.unused_in_cluster().await?;
        for network in networks::list(&host, &self.rule.network_filters)?.networks {
            let spec = network.spec.unwrap_or_default();
            let removal = async { networks::remove(&host, &network.id) };
            if self.rule.allows(&spec.labels, network.created_at_ms)
                && self.remove(&spec.name, None, removal).await
            {
                self.reply.networks.push(spec.name);
            }
        }
        for (id, name) in of_cluster {
            let request = self.as_caller(RemoveRequest {
                kind: Kind::Network.into(),
                references: vec![id],
                force: false,
            });
            let removal = async { control(&host)?.remove(request).await.map(drop) };
            if self.remove(&name, None, removal).await {
                self.reply.networks.push(name);
            }
        }
        Ok(())
    }

    /// The IDs and names of the chosen networks of the cluster. A stopped container of this host keeps its networks.
    async fn unused_in_cluster(&mut self) -> Result<Vec<(String, String)>, Status> {
        let request = self.as_caller(ListRequest {
            kind: Kind::Network.into(),
            filters: self.rule.network_filters.clone(),
            ..ListRequest::default()
        });
        let objects = match control(&self.host)?.list(request).await {
            Ok(reply) => reply.into_inner().objects,
            // Only managers see the networks of the cluster.
            Err(status) if status.code() == Code::FailedPrecondition => Vec::new(),
            Err(status) if status.code() == Code::Unavailable => {
                let warning = format!("the networks of the cluster stay: {}", status.message());
                self.reply.warnings.push(warning);
                Vec::new()
            }
            Err(status) => return Err(status),
        };
        let containers = lists::all_containers(&self.host, true);
        // The host knows only the name of a network in which none of its containers runs.
        let endpoints = || containers.iter().flat_map(|c| &c.endpoints);
        let is_joined = |id: &str, name: &str| {
            endpoints().any(|e| e.network == id || (e.network.is_empty() && e.name == name))
        };
        let mut unused = Vec::new();
        for object in objects {
            if let Ok(Object::Network(network)) = object.try_into()
                && self.rule.allows(&network.spec.labels, network.meta.created_at.0)
                && !is_joined(&network.id.to_string(), &network.spec.name)
            {
                unused.push((network.id.to_string(), network.spec.name.clone()));
            }
        }
        Ok(unused)
    }

    fn as_caller<T>(&self, message: T) -> Request<T> {
        Request::from_parts(tonic::metadata::MetadataMap::new(), self.caller.clone(), message)
    }
}

fn control(host: &HostService) -> Result<ControlClient<ControlService>, Status> {
    let service = host.control.get().cloned();
    let service = service.ok_or_else(|| Status::unavailable("the daemon is still starting: try again"))?;
    Ok(ControlClient::new(service))
}

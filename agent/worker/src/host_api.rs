//! The gRPC API for operators of this host: images, builds, volumes, containers, `exec`, copies and logs.

mod build;
mod build_context;
mod commit;
mod copy;
mod debug;
mod disk_use;
mod docker;
mod events;
mod exec;
mod exec_registry;
mod find;
mod folders;
mod images;
mod lifecycle;
mod lists;
mod logs;
mod networks;
mod port_forward;
mod prune;
mod registry;
mod routes;
mod ssh_agents;
mod stats;
mod volumes;

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use image::StoreError;
use proto::control::{InspectProxyRequest, ProxyStatus, RouteLogPage, RouteLogsRequest};
use proto::host as w;
use proto::host::host_server::Host;
use runtime::Runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::blocking::blocking;
use crate::chunk_streams::ChunkReader;
use crate::containers::HostContainers;
use crate::images::Images;
use crate::ingress::Ingress;
use crate::kept_logs::KeptLogs;
use crate::volumes::Volumes;
use causes::chain;
use exec_registry::ExecRegistry;
use find::Named;
use lists::filtered;
pub use prune::ControlService;
pub use registry::registry_check;
use ssh_agents::WaitingConnections;

/// Maximum number of messages that wait for a slow client.
pub(crate) const QUEUE: usize = 64;
/// Maximum number of `exec` calls at the same time. Each one occupies threads and processes until the client ends it.
const EXECS_MAX: usize = 256;
/// Maximum number of connections of `port-forward`. Each one has a socket, and about 1 MiB of data for a slow reader.
const FORWARDED_MAX: usize = 1024;
/// Maximum number of copies at the same time. Each one occupies a thread, and reads or writes the disk at full speed.
const COPIES_MAX: usize = 16;
/// Maximum number of further copies that wait for a silent file system. Each one occupies a thread.
const HANGING_COPIES_MAX: usize = 256;
/// Maximum number of builds at the same time. Each one runs several commands, and each command needs a CPU.
const BUILDS_MAX: usize = 8;
/// Maximum number of logs that clients read at the same time. Each one has a few open files and up to 1 MiB of lines in memory.
const READERS_MAX: usize = 1024;

pub(crate) type Events<T> = ReceiverStream<Result<T, Status>>;

/// The gRPC service `Host`; see `proto/rswarm/host.proto`.
#[derive(Clone)]
pub struct HostService {
    runtime: Runtime,
    images: Arc<Images>,
    volumes: Arc<Volumes>,
    containers: Arc<HostContainers>,
    ingress: Ingress,
    kept_logs: Arc<KeptLogs>,
    execs: Arc<ExecRegistry>,
    exec_slots: Arc<Semaphore>,
    forwarded: Arc<Semaphore>,
    copies: Arc<Semaphore>,
    hanging_copies: Arc<Semaphore>,
    builds: Arc<Semaphore>,
    readers: Arc<Semaphore>,
    /// The kept logs of one stack could take all of `readers`.
    kept_readers: Arc<Semaphore>,
    ssh_connections: Arc<WaitingConnections>,
    /// The way to the networks of the cluster.
    pub(crate) control: Arc<OnceLock<ControlService>>,
}

impl HostService {
    pub(crate) fn new(
        runtime: Runtime,
        images: Arc<Images>,
        volumes: Arc<Volumes>,
        containers: Arc<HostContainers>,
        ingress: Ingress,
        kept_logs: Arc<KeptLogs>,
    ) -> Self {
        Self {
            runtime,
            images,
            volumes,
            containers,
            ingress,
            kept_logs,
            execs: Arc::default(),
            exec_slots: Arc::new(Semaphore::new(EXECS_MAX)),
            forwarded: Arc::new(Semaphore::new(FORWARDED_MAX)),
            copies: Arc::new(Semaphore::new(COPIES_MAX)),
            hanging_copies: Arc::new(Semaphore::new(HANGING_COPIES_MAX)),
            builds: Arc::new(Semaphore::new(BUILDS_MAX)),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
            kept_readers: Arc::new(Semaphore::new(READERS_MAX)),
            ssh_connections: Arc::default(),
            control: Arc::default(),
        }
    }
}

/// Reserves slots for a call until it ends. If too few slots are free, the error contains `what` as the name of these
/// calls.
fn admit(places: &Arc<Semaphore>, wanted: usize, what: &str) -> Result<OwnedSemaphorePermit, Status> {
    let wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
    let places = places.clone().try_acquire_many_owned(wanted);
    places.map_err(|_| {
        Status::resource_exhausted(format!(
            "this node has reached its limit for {what}: try again later"
        ))
    })
}

fn store_status(error: &StoreError) -> Status {
    let text = chain(error);
    match error {
        StoreError::NotFound(_) | StoreError::NoBlob(_) => Status::not_found(text),
        StoreError::InUse(_)
        | StoreError::Running(_)
        | StoreError::SeveralReferences(_)
        | StoreError::UnknownLayersInUse(_) => Status::failed_precondition(text),
        StoreError::Ambiguous(_) | StoreError::Reference(_) | StoreError::Config(_) => {
            Status::invalid_argument(text)
        }
        StoreError::Io { .. } | StoreError::UnreadableImage { .. } => Status::internal(text),
    }
}

/// Runs a blocking job that changes images, and sends its progress to the client. The client gets the result only after
/// the managers know the changed images. With `is_for_container`, no service takes them.
fn image_job<F>(
    host: &HostService,
    action: &'static str,
    is_for_container: bool,
    job: F,
) -> Response<Events<w::ImageEvent>>
where
    F: FnOnce(&mut dyn FnMut(&str)) -> Result<Vec<w::ImageEvent>, Status> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(QUEUE);
    let (images, log) = (host.images.clone(), host.containers.events.clone());
    tokio::task::spawn_blocking(move || {
        let words = sender.clone();
        let mut say = move |text: &str| {
            let _ = words.blocking_send(Ok(w::ImageEvent {
                status: text.into(),
                ..w::ImageEvent::default()
            }));
        };
        match job(&mut say) {
            Ok(events) => {
                for event in events.iter().filter(|_| !is_for_container) {
                    images.store.note_naming(&event.image_id, &event.references);
                }
                tokio::runtime::Handle::current().block_on(images.wait_until_reported());
                for event in events.iter().filter(|event| !event.image_id.is_empty()) {
                    let name = event.references.first().unwrap_or(&event.image_id);
                    log.image(action, &event.image_id, name);
                }
                events.into_iter().for_each(|e| drop(sender.blocking_send(Ok(e))));
            }
            Err(status) => drop(sender.blocking_send(Err(status))),
        }
    });
    Response::new(ReceiverStream::new(receiver))
}

pub(crate) fn done(status: String, image_id: String, references: Vec<String>) -> w::ImageEvent {
    w::ImageEvent {
        status,
        image_id,
        references,
        ..w::ImageEvent::default()
    }
}

async fn first(stream: &mut Streaming<w::Chunk>) -> Result<w::Chunk, Status> {
    stream.message().await?.ok_or_else(|| {
        Status::invalid_argument("the request is empty: its first message must contain the options")
    })
}

impl Host for HostService {
    type LoadImageStream = Events<w::ImageEvent>;
    type SaveImagesStream = Events<w::SavedPart>;
    type ImportImageStream = Events<w::ImageEvent>;
    type BuildImageStream = Events<w::ImageEvent>;
    type ForwardSshAgentStream = Pin<Box<dyn Stream<Item = Result<w::SshData, Status>> + Send>>;
    type PullImageStream = Events<w::ImageEvent>;
    type PushImageStream = Events<w::ImageEvent>;
    type ExecStream = Events<w::ExecOutput>;
    type DebugStream = Events<w::ExecOutput>;
    type ForwardPortStream = Pin<Box<dyn Stream<Item = Result<w::PortData, Status>> + Send>>;
    type LogsStream = Events<w::LogEntry>;
    type RouteLogsStream = Events<RouteLogPage>;
    type CopyFromStream = Events<w::CopyOutput>;
    type WaitContainerStream = Events<w::WaitContainerReply>;
    type EventsStream = Events<w::Event>;
    type ImportVolumesStream = Events<w::ImportProgress>;

    async fn create_container(
        &self,
        request: Request<w::ContainerConfig>,
    ) -> Result<Response<w::CreateContainerReply>, Status> {
        lifecycle::create(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn change_container(
        &self,
        request: Request<w::ChangeContainerRequest>,
    ) -> Result<Response<w::ChangeContainerReply>, Status> {
        lifecycle::change(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn remove_container(
        &self,
        request: Request<w::RemoveContainerRequest>,
    ) -> Result<Response<w::RemoveContainerReply>, Status> {
        lifecycle::remove(self, request.into_inner()).await?;
        Ok(Response::new(w::RemoveContainerReply {}))
    }

    async fn inspect_container(
        &self,
        request: Request<w::ContainerRequest>,
    ) -> Result<Response<w::ContainerDetails>, Status> {
        lifecycle::inspect(self, &request.into_inner().container).map(Response::new)
    }

    async fn wait_container(
        &self,
        request: Request<w::WaitContainerRequest>,
    ) -> Result<Response<Self::WaitContainerStream>, Status> {
        lifecycle::wait(self, request.into_inner())
    }

    async fn create_exec(&self, request: Request<w::ExecStart>) -> Result<Response<w::ExecRequest>, Status> {
        let start = request.into_inner();
        // Docker's client shows the reason of an error only here, and not at the start.
        let container = self.find(&start.container)?.id;
        if !start.tty {
            exec::renew_copies(self, &container).await?;
        }
        exec::prepare(self, start).map(Response::new)
    }

    async fn inspect_exec(
        &self,
        request: Request<w::ExecRequest>,
    ) -> Result<Response<w::ExecDetails>, Status> {
        self.execs.inspect(&request.into_inner().id).map(Response::new)
    }

    async fn resize_terminal(
        &self,
        request: Request<w::ResizeTerminalRequest>,
    ) -> Result<Response<w::ResizeTerminalReply>, Status> {
        exec::resize(self, &request.into_inner())?;
        Ok(Response::new(w::ResizeTerminalReply {}))
    }

    async fn container_changes(
        &self,
        request: Request<w::ContainerRequest>,
    ) -> Result<Response<w::ContainerChangesReply>, Status> {
        commit::changes(self, &request.into_inner().container)
            .await
            .map(Response::new)
    }

    async fn commit_container(
        &self,
        request: Request<w::CommitContainerRequest>,
    ) -> Result<Response<w::CommitContainerReply>, Status> {
        commit::commit(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn create_host_network(
        &self,
        request: Request<proto::types::NetworkSpec>,
    ) -> Result<Response<w::HostNetwork>, Status> {
        networks::create(self, request).await.map(Response::new)
    }

    async fn list_host_networks(
        &self,
        request: Request<w::ListHostNetworksRequest>,
    ) -> Result<Response<w::ListHostNetworksReply>, Status> {
        networks::list(self, &request.get_ref().filters).map(filtered)
    }

    async fn remove_host_network(
        &self,
        request: Request<w::HostNetworkRequest>,
    ) -> Result<Response<w::RemoveHostNetworkReply>, Status> {
        networks::remove(self, &request.into_inner().network)?;
        Ok(Response::new(w::RemoveHostNetworkReply {}))
    }

    async fn connect_container(
        &self,
        request: Request<w::ConnectContainerRequest>,
    ) -> Result<Response<w::ConnectContainerReply>, Status> {
        networks::connect(self, request.into_inner()).await?;
        Ok(Response::new(w::ConnectContainerReply {}))
    }

    async fn disconnect_container(
        &self,
        request: Request<w::DisconnectContainerRequest>,
    ) -> Result<Response<w::DisconnectContainerReply>, Status> {
        networks::disconnect(self, request.into_inner()).await?;
        Ok(Response::new(w::DisconnectContainerReply {}))
    }

    async fn events(
        &self,
        request: Request<w::EventsRequest>,
    ) -> Result<Response<Self::EventsStream>, Status> {
        let wanted = select::events::selection(&request.get_ref().filters)?;
        Ok(events::stream(
            &self.containers.events,
            request.into_inner(),
            wanted,
        ))
    }

    async fn load_image(
        &self,
        request: Request<Streaming<w::Chunk>>,
    ) -> Result<Response<Self::LoadImageStream>, Status> {
        images::load(self, request.into_inner()).await
    }

    async fn save_images(
        &self,
        request: Request<w::SaveImagesRequest>,
    ) -> Result<Response<Self::SaveImagesStream>, Status> {
        images::save(self, request.into_inner())
    }

    async fn import_image(
        &self,
        request: Request<Streaming<w::Chunk>>,
    ) -> Result<Response<Self::ImportImageStream>, Status> {
        images::import(self, request.into_inner()).await
    }

    async fn compare_context(
        &self,
        request: Request<Streaming<w::ContextFiles>>,
    ) -> Result<Response<w::CompareContextReply>, Status> {
        let reply = build_context::compare(&self.images.store, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn build_image(
        &self,
        request: Request<Streaming<w::Chunk>>,
    ) -> Result<Response<Self::BuildImageStream>, Status> {
        let place = admit(&self.builds, 1, "builds")?;
        let mut stream = request.into_inner();
        let start = first(&mut stream).await?;
        let options = start.build.unwrap_or_default();
        let context = ChunkReader::new(start.data, stream, |c| c.data);
        build::build(self, options, context, place).map(Response::new)
    }

    async fn forward_ssh_agent(
        &self,
        request: Request<Streaming<w::SshData>>,
    ) -> Result<Response<Self::ForwardSshAgentStream>, Status> {
        let data = self.ssh_connections.forward(request.into_inner()).await?;
        Ok(Response::new(Box::pin(data)))
    }

    async fn prune_builds(
        &self,
        request: Request<w::PruneBuildsRequest>,
    ) -> Result<Response<w::PruneBuildsReply>, Status> {
        let freed_bytes = prune::builds(self, request.into_inner()).await?;
        Ok(Response::new(w::PruneBuildsReply { freed_bytes }))
    }

    async fn prune(&self, request: Request<w::PruneRequest>) -> Result<Response<w::PruneReply>, Status> {
        prune::prune(self, request).await.map(Response::new)
    }

    async fn pull_image(
        &self,
        request: Request<w::PullImageRequest>,
    ) -> Result<Response<Self::PullImageStream>, Status> {
        registry::pull(self, request.into_inner())
    }

    async fn push_image(
        &self,
        request: Request<w::PushImageRequest>,
    ) -> Result<Response<Self::PushImageStream>, Status> {
        registry::push(self, request.into_inner())
    }

    async fn resolve_image(
        &self,
        request: Request<w::ResolveImageRequest>,
    ) -> Result<Response<w::ResolveImageReply>, Status> {
        registry::resolve(&self.images, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn check_login(
        &self,
        request: Request<w::CheckLoginRequest>,
    ) -> Result<Response<w::CheckLoginReply>, Status> {
        registry::check_login(&self.images.registries, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn search_images(
        &self,
        request: Request<w::SearchImagesRequest>,
    ) -> Result<Response<w::SearchImagesReply>, Status> {
        let wanted = select::images::search_selection(&request.get_ref().filters)?;
        let mut reply = registry::search(&self.images.registries, request.into_inner()).await?;
        reply.images.retain(|image| wanted.matches(image));
        Ok(filtered(reply))
    }

    async fn list_images(
        &self,
        request: Request<w::ListImagesRequest>,
    ) -> Result<Response<w::ListImagesReply>, Status> {
        let mut reply = images::list(self).await?;
        select::images::keep(&mut reply.images, &request.get_ref().filters)?;
        Ok(filtered(reply))
    }

    async fn image_history(
        &self,
        request: Request<w::ImageRequest>,
    ) -> Result<Response<w::ImageHistoryReply>, Status> {
        images::history(self, request.into_inner().reference)
            .await
            .map(Response::new)
    }

    async fn prune_images(
        &self,
        request: Request<w::PruneImagesRequest>,
    ) -> Result<Response<w::PruneImagesReply>, Status> {
        images::prune(self, request.into_inner()).await.map(Response::new)
    }

    async fn disk_use(&self, _: Request<w::DiskUseRequest>) -> Result<Response<w::DiskUseReply>, Status> {
        disk_use::disk_use(self).await.map(Response::new)
    }

    async fn inspect_image(
        &self,
        request: Request<w::ImageRequest>,
    ) -> Result<Response<w::InspectImageReply>, Status> {
        let (images, reference) = (self.images.store.clone(), request.into_inner().reference);
        let value = blocking(move || images.inspect(&reference))
            .await?
            .map_err(|e| store_status(&e))?;
        Ok(Response::new(w::InspectImageReply {
            json: value.to_string(),
        }))
    }

    async fn tag_image(
        &self,
        request: Request<w::TagImageRequest>,
    ) -> Result<Response<w::TagImageReply>, Status> {
        let (images, r) = (self.images.store.clone(), request.into_inner());
        let target = r.target.clone();
        let tagged = blocking(move || {
            images.tag(&r.source, &r.target)?;
            let image = images.resolve(&r.target)?;
            images.note_naming(&image.id, &[r.target]);
            Ok::<_, StoreError>(image)
        });
        let image = tagged.await?.map_err(|e| store_status(&e))?;
        self.containers.events.image("tag", &image.id, &target);
        self.images.wait_until_reported().await;
        Ok(Response::new(w::TagImageReply {}))
    }

    async fn remove_images(
        &self,
        request: Request<w::RemoveImagesRequest>,
    ) -> Result<Response<w::RemoveImagesReply>, Status> {
        let (images, r) = (self.images.clone(), request.into_inner());
        // This node may have the only copy of an image that a service needs. Without a manager, nobody can tell.
        let used = match r.force {
            true => images.of_containers().await?,
            false => images.known_in_use().await?,
        };
        let running = images.of_running_containers().await?;
        let removed = blocking(move || {
            let in_use = |id: &str| used.contains(id);
            let mut all = Vec::new();
            for reference in &r.references {
                // Only a name may go while a container runs: by the ID, the user means the image.
                let digits = reference.trim_start_matches("sha256:");
                let by_id = images.store.find_if_present(reference)?;
                let by_id = by_id.filter(|id| id.trim_start_matches("sha256:").starts_with(digits));
                if by_id.is_some_and(|id| running.contains(&id)) {
                    return Err(StoreError::Running(reference.clone()));
                }
                all.extend(images.store.remove(reference, r.force, &in_use)?);
            }
            Ok::<_, StoreError>(all)
        })
        .await?
        .map_err(|e| store_status(&e))?;
        self.images.wait_until_reported().await;
        let (untagged, deleted) = images::reported(self, removed);
        Ok(Response::new(w::RemoveImagesReply { untagged, deleted }))
    }

    async fn create_volume(&self, request: Request<w::Volume>) -> Result<Response<w::Volume>, Status> {
        volumes::create(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn list_volumes(
        &self,
        request: Request<w::ListVolumesRequest>,
    ) -> Result<Response<w::ListVolumesReply>, Status> {
        let w::ListVolumesRequest { names, filters } = request.into_inner();
        let mut reply = volumes::list(self, names).await?;
        select::volumes::keep(&mut reply.volumes, &filters)?;
        Ok(filtered(reply))
    }

    async fn remove_volumes(
        &self,
        request: Request<w::RemoveVolumesRequest>,
    ) -> Result<Response<w::RemoveVolumesReply>, Status> {
        volumes::remove(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn inspect_docker(
        &self,
        request: Request<w::InspectDockerRequest>,
    ) -> Result<Response<w::DockerProject>, Status> {
        docker::inspect(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn make_folders(
        &self,
        request: Request<w::MakeFoldersRequest>,
    ) -> Result<Response<w::MakeFoldersReply>, Status> {
        folders::make(self.volumes.clone(), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn import_volumes(
        &self,
        request: Request<w::ImportVolumesRequest>,
    ) -> Result<Response<Self::ImportVolumesStream>, Status> {
        Ok(Response::new(docker::import(self, request.into_inner())))
    }

    async fn list_containers(
        &self,
        request: Request<w::ListContainersRequest>,
    ) -> Result<Response<w::ListContainersReply>, Status> {
        lists::containers(self, request.get_ref()).map(filtered)
    }

    async fn find_container(
        &self,
        request: Request<w::ContainerRequest>,
    ) -> Result<Response<w::Container>, Status> {
        let container = match self.named(&request.into_inner().container)? {
            Named::Single(entry) => self.containers.summary(&entry),
            Named::OfTask(info) => self.containers.summary_of_task(info),
        };
        Ok(Response::new(container))
    }

    async fn stats(&self, request: Request<w::StatsRequest>) -> Result<Response<w::StatsReply>, Status> {
        stats::stats(self, request.into_inner()).await.map(Response::new)
    }

    async fn top(&self, request: Request<w::ContainerRequest>) -> Result<Response<w::TopReply>, Status> {
        stats::top(self, &request.into_inner().container)
            .await
            .map(Response::new)
    }

    async fn exec(
        &self,
        request: Request<Streaming<w::ExecInput>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        exec::start(self, request.into_inner()).await
    }

    async fn debug(
        &self,
        request: Request<Streaming<w::ExecInput>>,
    ) -> Result<Response<Self::DebugStream>, Status> {
        debug::start(self, request.into_inner()).await
    }

    async fn forward_port(
        &self,
        request: Request<Streaming<w::PortData>>,
    ) -> Result<Response<Self::ForwardPortStream>, Status> {
        let data = port_forward::start(self, request.into_inner()).await?;
        Ok(Response::new(Box::pin(tokio_stream::StreamExt::map(data, Ok))))
    }

    async fn logs(&self, request: Request<w::LogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        crate::blocking::in_place(|| logs::start(self, &request.into_inner()))
    }

    async fn inspect_proxy(
        &self,
        request: Request<InspectProxyRequest>,
    ) -> Result<Response<ProxyStatus>, Status> {
        Ok(Response::new(
            routes::inspect(&self.ingress, &request.get_ref().route).await,
        ))
    }

    async fn route_logs(
        &self,
        request: Request<RouteLogsRequest>,
    ) -> Result<Response<Self::RouteLogsStream>, Status> {
        routes::logs(self, request.into_inner()).map(Response::new)
    }

    async fn copy_from(
        &self,
        request: Request<w::CopyFromRequest>,
    ) -> Result<Response<Self::CopyFromStream>, Status> {
        copy::from(self, request.into_inner()).await
    }

    async fn copy_to(
        &self,
        request: Request<Streaming<w::CopyInput>>,
    ) -> Result<Response<w::CopyToReply>, Status> {
        copy::to(self, request.into_inner()).await.map(Response::new)
    }
}

//! The images of this host: fetches them, sends them to other nodes, and removes unused ones when the disk is nearly
//! full.

mod disk_room;
mod fetch;
mod in_use;
mod inventory;
mod manager_answers;
mod membership;
mod registry_login;
mod serve;
mod spares;
pub(crate) mod transients;

use std::sync::Arc;

use image::{ImageStore, Registries};
use proto::identity::Keychain;
use proto::images::images_server::ImagesServer;
use runtime::Runtime;
use tokio::sync::watch;

use crate::manager_session::CurrentSession;
use crate::peers::Peers;
use inventory::Inventory;

pub(crate) use fetch::{FetchStatus, Fetcher, FindError, ImageFinder};
pub(crate) use registry_login::credentials;
pub use serve::ImagesService;

/// The images of this host, and what is needed to fetch and report them.
pub(crate) struct Images {
    pub(crate) store: ImageStore,
    pub(crate) registries: Registries,
    pub(crate) fetcher: Arc<Fetcher>,
    pub(crate) manager: Arc<CurrentSession>,
    inventory: Inventory,
    runtime: Runtime,
    keychain: Keychain,
    /// Whether the disk with the image store is nearly full.
    disk_is_short: watch::Sender<bool>,
    /// IDs of the images that this node should fetch, although no task needs them yet.
    spares: watch::Sender<Vec<String>>,
}

impl Images {
    /// `peers` connects to other nodes, to fetch images from them. Without it, only images of this host can run.
    pub(crate) fn new(
        store: ImageStore,
        registries: Registries,
        peers: Option<Arc<dyn Peers>>,
        manager: Arc<CurrentSession>,
        runtime: Runtime,
        keychain: Keychain,
    ) -> Self {
        let containers = runtime.clone();
        store.set_container_check(move |id| in_use::may_have_container(&containers, id));
        let fetcher = Fetcher::new(store.clone(), peers, manager.clone(), Some(registries.clone()));
        Self {
            inventory: Inventory::of(&store),
            fetcher: Arc::new(fetcher),
            store,
            registries,
            manager,
            runtime,
            keychain,
            disk_is_short: watch::Sender::new(false),
            spares: watch::Sender::default(),
        }
    }

    /// The gRPC service from which other nodes of the cluster fetch images.
    pub(crate) fn service(&self) -> ImagesServer<ImagesService> {
        ImagesService::server(self.store.clone(), Some(self.manager.clone()))
    }

    /// Whether the disk with the image store is nearly full.
    pub(crate) fn disk_is_short(&self) -> bool {
        *self.disk_is_short.borrow()
    }

    /// Reports the images of this host to the managers, fetches second copies, and keeps free space on the disk. Runs as long as the agent.
    pub(crate) async fn run(&self) {
        tokio::select! {
            () = self.report_inventory() => {}
            () = self.keep_room() => {}
            () = self.fetch_spares() => {}
            () = self.sweep_transients() => {}
        }
    }
}

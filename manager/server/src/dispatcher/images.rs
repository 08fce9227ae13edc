//! Knows which node has which image. Nodes report their images, and ask from which nodes they can copy other images.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use manager_core::access::{ImageQuestion, base_questions, image_questions};
use manager_core::admit::{Pinning, ResolveImage};
use manager_core::images::choice::{ImageChoice, ImageWish};
use manager_core::images::downloads::{BlobSource, Downloads};
use manager_core::images::names::ReportedNaming;
use manager_core::images::{HeldImage, Inventory, InventoryError, needed, sources};
use manager_core::nodes::node_health::return_time;
use manager_core::{Refusal, State, Txn};
use model::object::NodeState;
use model::spec::{IMAGE_MAX, ImageId, NAMINGS_MAX, ServiceSpec};
use model::{NodeId, Timestamp};
use parking_lot::Mutex;
use proto::dispatch as wire;
use proto::status;
use tonic::Status;

use super::Sessions;
use crate::clock::wall_clock;
use crate::raft::Log;

/// Shortest time between two searches for images that nodes should fetch. A search visits all services.
const SPARES_EVERY: Duration = Duration::from_millis(100);

/// The images that nodes should fetch: ahead of a rollout, or as a second copy.
#[derive(Default)]
struct Spares {
    wanted: BTreeMap<NodeId, Vec<ImageId>>,
    next_search: Timestamp,
    /// The index of the state in which none was missing. A report of a node clears it.
    complete_at: Option<u64>,
}

/// The images of all nodes, and the downloads in progress.
pub(crate) struct ClusterImages {
    log: Arc<Log>,
    sessions: Arc<Sessions>,
    inventory: Mutex<Inventory>,
    /// The value of `State::nodes_changed` when removed nodes were last taken out of the inventory.
    pruned: AtomicU64,
    /// The nodes whose images and commands a new leader knows. It is locked after `inventory`.
    reported: Mutex<BTreeSet<NodeId>>,
    downloads: Mutex<Downloads>,
    /// It is locked before `inventory`.
    spares: Mutex<Spares>,
}

impl ClusterImages {
    pub(super) fn new(log: Arc<Log>, sessions: Arc<Sessions>) -> Self {
        Self {
            log,
            sessions,
            inventory: Mutex::default(),
            pruned: AtomicU64::new(0),
            reported: Mutex::default(),
            downloads: Mutex::default(),
            spares: Mutex::default(),
        }
    }

    /// Removes the image lists that nodes reported to this manager in an earlier term.
    pub(super) fn forget_all(&self) {
        *self.inventory.lock() = Inventory::default();
        self.reported.lock().clear();
        *self.spares.lock() = Spares::default();
    }

    /// Notes that the log has all commands of a node.
    pub(crate) fn end_report(&self, node: NodeId) {
        self.reported.lock().insert(node);
    }

    /// Stores the complete list of images that a node has. Returns the commands that it shows, if the node reports none itself.
    pub(crate) fn report(
        &self,
        node: NodeId,
        session: &str,
        images: Vec<wire::HeldImage>,
    ) -> Result<Vec<ReportedNaming>, Status> {
        self.sessions.check(node, session)?;
        let state = self.log.read();
        let own = state.node(node).map_or("", |n| &n.description.platform.arch);
        let mut namings = Vec::new();
        let held = |image: wire::HeldImage| {
            let id = image.id.parse::<ImageId>();
            let id = id.map_err(|e| Status::invalid_argument(e.to_string()))?;
            for name in &image.references {
                namings.extend(image.named_ms.get(name).and_then(|ms| {
                    ReportedNaming::new(node, name, id).noted_by_older_node(
                        &state,
                        Timestamp(*ms),
                        wall_clock(),
                    )
                }));
            }
            Ok(HeldImage {
                id,
                created: Timestamp(image.created_ms),
                names: image.references,
                architecture: if image.architecture.is_empty() {
                    own.to_owned()
                } else {
                    image.architecture
                },
                manifest: image.manifest.parse().ok(),
            })
        };
        let images = images.into_iter().map(held).collect::<Result<Vec<_>, Status>>()?;
        let mut spares = self.spares.lock();
        spares.complete_at = None;
        let mut inventory = self.inventory.lock();
        // Removed nodes are forgotten here, because the inventory grows only here.
        if self.pruned.swap(state.nodes_changed(), Ordering::Relaxed) != state.nodes_changed() {
            inventory.retain(|id| state.node(id).is_some());
            self.reported.lock().retain(|id| state.node(*id).is_some());
        }
        inventory.report(node, images).map_err(|error| match error {
            InventoryError::Node => Status::invalid_argument(error.to_string()),
            InventoryError::Cluster => Status::resource_exhausted(error.to_string()),
        })?;
        namings.iter_mut().for_each(|naming| inventory.complete(naming));
        Ok(namings)
    }

    /// Checks the commands that a node reports, and adds what is known about their images.
    pub(crate) fn namings(
        &self,
        node: NodeId,
        request: wire::RecordNamingsRequest,
    ) -> Result<Vec<ReportedNaming>, Status> {
        self.sessions.check(node, &request.session)?;
        let is_long = |own: &wire::ImageNaming| {
            let texts = [&own.name, &own.project, &own.inputs, &own.only_for];
            texts.iter().any(|text| text.len() > IMAGE_MAX)
        };
        if request.namings.len() > NAMINGS_MAX {
            return Err(Status::invalid_argument(format!(
                "the node reports more than {NAMINGS_MAX} new names of images in one call"
            )));
        }
        let inventory = self.inventory.lock();
        // No service can have a longer name, and a refusal would hold up the later reports of the node.
        let usable = request.namings.into_iter().filter(|sent| !is_long(sent));
        let namings = usable.map(|sent| {
            let image = sent.image.parse::<ImageId>();
            let image = image.map_err(|e| Status::invalid_argument(e.to_string()))?;
            let mut naming = ReportedNaming::new(node, &sent.name, image);
            naming.age = Duration::from_millis(sent.age_ms);
            let entry = &mut naming.entry;
            (entry.noted_ms, entry.only_for) = (sent.noted_ms, sent.only_for);
            (entry.project, entry.inputs) = (sent.project, sent.inputs);
            inventory.complete(&mut naming);
            Ok(naming)
        });
        namings.collect()
    }

    /// Whether this leader is so new that an image may exist although no node has reported it.
    fn awaits_reports(&self, state: &State) -> bool {
        self.sessions.uptime() < self.sessions.nodes().watch.since() + return_time(state.node_count())
    }

    /// Returns the IDs of the images that a node should fetch, although no task needs them yet.
    pub(crate) fn spares_for(&self, node: NodeId) -> Vec<String> {
        let (state, now) = (self.log.read(), self.sessions.uptime());
        let is_early = self.awaits_reports(&state);
        // A heartbeat does not wait for the search of another one.
        let Some(mut spares) = self.spares.try_lock() else {
            return Vec::new();
        };
        if !is_early && spares.complete_at != Some(state.index()) && now >= spares.next_search {
            let wanted = self.inventory.lock().spares(&state, now);
            *spares = Spares {
                complete_at: wanted.is_empty().then_some(state.index()),
                // In a large cluster, searches take at most a hundredth of the time.
                next_search: now + SPARES_EVERY.max(self.sessions.uptime().since(now) * 100),
                wanted,
            };
        }
        spares
            .wanted
            .get(&node)
            .into_iter()
            .flatten()
            .map(ToString::to_string)
            .collect()
    }

    /// Returns the nodes that have an image, unless a registry has it.
    pub(crate) fn holders_of_built(&self, state: &State, image: &str) -> Option<BTreeSet<NodeId>> {
        Some(self.inventory.lock().built(state, image, usize::MAX)?.nodes)
    }

    /// Returns the references of all images that services need.
    pub(crate) fn needed(&self, node: NodeId, session: &str) -> Result<Vec<String>, Status> {
        self.sessions.check(node, session)?;
        let state = self.log.read();
        Ok(needed(state.services()).into_iter().collect())
    }

    /// Returns the images that services mean now. Only nodes with an active session count.
    pub(crate) fn pinning<'a>(
        &self,
        services: impl IntoIterator<Item = &'a ServiceSpec>,
        when: Option<ResolveImage>,
    ) -> Pinning {
        let (state, active) = (self.log.read(), self.sessions.active_nodes());
        Pinning::new(&state, &self.inventory.lock(), services, when, |node| {
            active.contains(&node)
        })
    }

    /// Returns the questions to registries on which the change of a token depends.
    pub(crate) fn questions(&self, state: &State, txn: &Txn) -> Result<BTreeSet<ImageQuestion>, Refusal> {
        image_questions(state, txn, &self.inventory.lock())
    }

    /// Returns the questions on which the build of a child depends.
    pub(crate) fn questions_for_base(
        &self,
        stack: &str,
        image: &str,
    ) -> Result<BTreeSet<ImageQuestion>, Refusal> {
        base_questions(&self.log.read(), stack, image, &self.inventory.lock())
    }

    /// Tells a node where to get a blob, a part of an image, that several nodes need from a registry: one node
    /// downloads the blob, and the others copy it from that node.
    pub(crate) fn claim_blob(
        &self,
        node: NodeId,
        request: &wire::ClaimBlobRequest,
    ) -> Result<wire::ClaimBlobReply, Status> {
        self.sessions.check(node, &request.session)?;
        let blob = request.digest.parse::<ImageId>();
        let blob = blob.map_err(|e| Status::invalid_argument(e.to_string()))?;
        let failed: Vec<NodeId> = request.failed.iter().filter_map(|n| n.parse().ok()).collect();
        let now = self.sessions.uptime();
        let source =
            (self.downloads.lock()).claim(blob, node, &failed, now, |node| self.sessions.is_active(node));
        let holder = match source {
            BlobSource::Registry => None,
            BlobSource::Node(holder) => self.log.read().node(holder).map(|n| wire::ImageSource {
                address: n.description.address.clone(),
                node_id: holder.to_string(),
            }),
        };
        Ok(wire::ClaimBlobReply { holder })
    }

    /// Whether `other` is a node of the cluster. A node asks this before it sends an image to `other`.
    pub(crate) async fn is_member(&self, node: NodeId, session: &str, other: NodeId) -> Result<bool, Status> {
        self.sessions.check(node, session)?;
        // A leader that has been replaced may not know that a node was removed.
        let newest = self.log.confirm().await;
        newest.map_err(|e| status::may_retry(Status::unavailable(e.to_string())))?;
        Ok(self.log.read().node(other).is_some())
    }

    /// Returns the image to which a reference points, and the nodes from which `node` can copy the image. With a wish, returns the
    /// choice for a service instead. Records the platforms of a digest.
    pub(crate) fn find(
        &self,
        node: NodeId,
        request: &wire::FindImageRequest,
    ) -> Result<wire::FindImageReply, Status> {
        self.sessions.check(node, &request.session)?;
        let state = self.log.read();
        let (is_early, is_active) = (self.awaits_reports(&state), |id: NodeId| {
            self.sessions.is_active(id)
        });
        let own = state.node(node).map(|own| own.description.platform.arch.as_str());
        let mut inventory = self.inventory.lock();
        let mut reference = request.reference.clone();
        if let Ok(digest) = reference.parse() {
            inventory.record_platforms(digest, &request.platforms);
        }
        let short: String = reference.chars().take(IMAGE_MAX).collect();
        let check_reports = || {
            let mut ready = state.nodes().filter(|n| n.status.state == NodeState::Ready);
            if is_early && ready.any(|n| !self.reported.lock().contains(&n.id)) {
                return Err(Status::unavailable(format!(
                    "this manager has just become the leader, and not all nodes have reported their images yet: ask again for {short}"
                )));
            }
            Ok(())
        };
        if Pinning::is_open(&reference) {
            let chosen = inventory.choose(&state, &short, &wish_of(request, own), is_active);
            // A node may still have to report a build from the time of the election.
            if request.wish.is_some() || !chosen.as_ref().is_ok_and(|choice| choice.image.is_some()) {
                check_reports()?;
            }
            if request.wish.is_some() {
                return Ok(wire::FindImageReply {
                    refusal: chosen.as_ref().err().map(ToString::to_string).unwrap_or_default(),
                    choice: chosen.ok().map(choice_to_wire),
                    ..wire::FindImageReply::default()
                });
            }
            let choice = chosen.map_err(|refusal| Status::not_found(refusal.to_string()))?;
            reference = choice.image.unwrap_or(reference);
        }
        let Some(found) = inventory.resolve_for(own, &reference, is_active) else {
            check_reports()?;
            return Err(Status::not_found(format!(
                "no node of the cluster has the image {short}"
            )));
        };
        let source = |id: NodeId| {
            Some(wire::ImageSource {
                address: state.node(id)?.description.address.clone(),
                node_id: id.to_string(),
            })
        };
        Ok(wire::FindImageReply {
            digests: inventory.digests(&found).into_iter().collect(),
            id: found.id.to_string(),
            sources: sources(node, &found.nodes)
                .into_iter()
                .filter_map(source)
                .collect(),
            ..wire::FindImageReply::default()
        })
    }
}

/// The wish of a request. A node that sends none wants the image for itself, and has the architecture `own`.
fn wish_of(request: &wire::FindImageRequest, own: Option<&str>) -> ImageWish {
    let Some(wish) = request.wish.clone() else {
        return ImageWish {
            architecture: own.unwrap_or_default().to_owned(),
            ..ImageWish::default()
        };
    };
    ImageWish {
        stack: request.stack.clone(),
        service: wish.service,
        present_digest: request.present_digest.parse().ok(),
        wants_newest: wish.wants_newest,
        has_build: wish.has_build,
        inputs: wish.inputs,
        architecture: wish.architecture,
        is_of_token: wish.is_of_token,
    }
}

fn choice_to_wire(choice: ImageChoice) -> proto::types::ImageChoice {
    proto::types::ImageChoice {
        image: choice.image.unwrap_or_default(),
        present: choice.present.unwrap_or_default(),
        is_known: choice.is_known,
        is_built: choice.is_built,
        warning: choice.warning.unwrap_or_default(),
        ignored_project: choice.ignored_project.unwrap_or_default(),
        at_ms: choice.at.0,
    }
}

//! Chooses the nodes on which a service may first start with a path.
//!
//! The choice begins with all nodes that the constraints allow. Each clue narrows it, unless no node would remain.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use model::NodeId;
use model::object::{Node, PathHome, PathStage, Service};
use model::spec::{Mount, MountKind, PathContent, START_EMPTY_LABEL, ServiceSpec, StackOrigin, StackSpec};

use super::known;
use crate::network::routes::service_named;
use crate::schedule::constraint::all_hold;
use crate::schedule::path_homes::{PathNeed, common_share, has_left, homed_paths, nodes_of, overlap};
use crate::schedule::{filter, managers};
use crate::state::State;
use crate::state::volumes::{self, host_names};

/// Maximum number of nodes in a proposal, because each service stores its own.
const PROPOSED_MAX: usize = 32;

/// Maximum number of other services whose placement counts for one folder. Other writes wait for this choice.
const PEERS_MAX: usize = 16;

/// What a request means for the paths of one service.
pub(super) struct Proposal {
    /// The service with the spec of the request, and with its homes.
    pub(super) service: Service,
    /// A path with which the service might start without its files, and the reason.
    pub(super) doubt: Option<(String, String)>,
    pub(super) warnings: Vec<String>,
}

/// The nodes that the clues have left so far.
struct Choice<'a> {
    nodes: Vec<&'a Arc<Node>>,
    is_narrowed: bool,
}

impl Choice<'_> {
    /// Keeps the nodes that fit, if there are any. Returns whether there are.
    fn narrow(&mut self, fits: impl Fn(&Node) -> bool) -> bool {
        let fitting = Vec::from_iter(self.nodes.iter().copied().filter(|node| fits(node)));
        let is_clue = !fitting.is_empty();
        if is_clue && fitting.len() < self.nodes.len() {
            (self.nodes, self.is_narrowed) = (fitting, true);
        }
        is_clue
    }

    fn ids(&self) -> BTreeSet<NodeId> {
        self.nodes.iter().take(PROPOSED_MAX).map(|node| node.id).collect()
    }
}

/// All that the choice for one service depends on.
struct Clues<'a> {
    state: &'a State,
    request: &'a StackSpec,
    service: &'a Service,
    /// See [`known::services_beside`].
    beside: &'a [Arc<Service>],
    /// The paths that have no home yet, the written ones first.
    open: Vec<String>,
    written: Vec<String>,
}

/// Proposes nodes for each path of `spec` that has no home.
pub(super) fn propose(state: &State, request: &StackSpec, spec: &ServiceSpec) -> Proposal {
    // Most deploys change no path, and need not read the history.
    let beside = LazyCell::new(|| known::services_beside(state, spec));
    let is_stored = service_named(state, &spec.name).is_some();
    let history: &[Arc<Service>] = if is_stored { &[] } else { &beside };
    let mut service = known::with_homes(state, spec, history);
    let is_own = spec.one_off_of().is_none();
    let last = known::last_version(state, spec, history).map(|last| &*last.spec);
    let constraints = &spec.task.placement.constraints;
    if is_own && !(is_stored && last.is_some_and(|last| last.task.placement.constraints == *constraints)) {
        give_up_homes(state, request, last, &mut service);
    }
    let emptied = (is_own && !is_stored).then(|| emptied_home(state, request, &service));
    let mut warnings = replace_lost_homes(state, request, &mut service);
    let mut open = homed_paths(&service, &spec.task);
    open.retain(|path| {
        let (need, is_taken) = PathNeed::present(state, &service, &spec.task, path);
        // A request without the answer of a proposed node, such as an automatic rollback, knows no better than the last one.
        let is_unheard = |id: &NodeId| request.found_paths.get(*id, path).is_none() && !has_left(state, *id);
        let stands = |home: &PathHome| {
            home.is_settled()
                || (home.stage != PathStage::PerNode
                    && (request.found_paths.about(path).next().is_none()
                        || (!request.starts_empty && home.nodes.iter().any(is_unheard)))
                    && (state.nodes()).any(|node| {
                        home.nodes.contains(&node.id) && all_hold(node, &spec.task.placement.constraints)
                    })
                    && need.nodes == home.nodes)
        };
        !is_taken && !service.path_home(path).is_some_and(stands)
    });
    let written = spec.task.written_paths();
    open.sort_by_key(|path| !written.contains(path));
    let clues = Clues {
        state,
        request,
        service: &service,
        beside: if open.is_empty() { &[] } else { &beside },
        open,
        written,
    };
    let (homes, doubt) = clues.choose(&mut warnings);
    homes.into_iter().for_each(|home| service.set_path_home(home));
    warnings.extend(missing_folders(state, request, &service));
    Proposal {
        service,
        doubt: emptied.flatten().or(doubt),
        warnings,
    }
}

/// Gives up a home that the constraints exclude, if it has nothing to lose or the user consents. Any other home holds.
fn give_up_homes(state: &State, request: &StackSpec, last: Option<&ServiceSpec>, service: &mut Service) {
    let spec = service.spec.clone();
    let constraints = &spec.task.placement.constraints;
    let suitable = || state.nodes().filter(|node| all_hold(node, constraints));
    let project = request
        .source
        .as_ref()
        .filter(|here| request.changes_origin && !here.folder.is_empty());
    for path in homed_paths(service, &spec.task) {
        let need = PathNeed::recorded(state, service, &spec.task, &path);
        if !need.is_settled() || constraints.is_empty() || suitable().any(|node| need.allows(node)) {
            continue;
        }
        let content = |id: NodeId| Some(request.found_paths.get(id, &path)?.content);
        // The files of a vanished folder may be anywhere.
        let is_vacated = need.nodes.iter().all(|id| match content(*id) {
            Some(PathContent::Empty) => true,
            Some(PathContent::Missing) => suitable().any(|node| content(node.id) == Some(PathContent::Files)),
            Some(PathContent::Files) | None => false,
        });
        let names_it = |spec: &ServiceSpec| {
            let list = spec.labels.get(START_EMPTY_LABEL);
            list.is_some_and(|list| list.split(',').any(|own| own.trim() == path))
        };
        let has_consent = request.starts_empty
            || (names_it(&spec) && !last.is_some_and(names_it))
            || project.is_some_and(|here| Path::new(&path).starts_with(&here.folder));
        if is_vacated || has_consent || !spec.task.written_paths().contains(&path) {
            service.set_path_home(PathHome::new(&path, PathStage::Proposed, []));
        }
    }
}

/// A path of a returning service whose home has no files, while another node has some. These may be the moved ones, or an old copy.
fn emptied_home(state: &State, request: &StackSpec, service: &Service) -> Option<(String, String)> {
    let (spec, written) = (&service.spec.task, service.spec.task.written_paths());
    let mut paths = homed_paths(service, spec)
        .into_iter()
        .filter(|path| written.contains(path));
    paths.find_map(|path| {
        let need = PathNeed::recorded(state, service, spec, &path);
        let has_files = |id: NodeId| Some(request.found_paths.get(id, &path)?.content == PathContent::Files);
        let is_emptied = need.is_settled() && need.nodes.iter().all(|id| has_files(*id) == Some(false));
        let holder = state.nodes().find(|node| {
            is_emptied && has_files(node.id) == Some(true) && all_hold(node, &spec.placement.constraints)
        })?;
        let harm = format!(
            "service {} had its files in {path} on {}, where they are gone. If those on {2} are the right ones, run `rswarm volume adopt {path} {2}`",
            service.spec.name,
            host_names(state, need.nodes.iter().copied()),
            volumes::node_argument(state, holder.id)
        );
        Some((path, harm))
    })
}

/// Replaces each home that has left the cluster, if its host has joined again with the files. Other nodes may have old files, so
/// the user must ask for them. Returns the warnings.
fn replace_lost_homes(state: &State, request: &StackSpec, service: &mut Service) -> Vec<String> {
    let (spec, mut warnings) = (service.spec.clone(), Vec::new());
    for path in homed_paths(service, &spec.task) {
        let need = PathNeed::recorded(state, service, &spec.task, &path);
        if !need.is_settled()
            || state
                .nodes()
                .any(|node| need.allows(node) && !has_left(state, node.id))
        {
            continue;
        }
        let holders = request
            .found_paths
            .about(&path)
            .filter(|found| found.content == PathContent::Files);
        let holders = Vec::from_iter(holders.map(|found| found.node));
        let mut heirs = need
            .nodes
            .iter()
            .filter_map(|id| volumes::successor(state, state.node(*id)?));
        let heir = heirs.find(|id| holders.contains(id));
        let is_free = request.changes_origin || !spec.task.written_paths().contains(&path);
        let (name, lost) = (&spec.name, host_names(state, need.nodes));
        if let Some(heir) = heir {
            service.set_path_home(PathHome::new(&path, PathStage::Used, [heir]));
        } else if request.starts_empty
            || (is_free && (!holders.is_empty() || !Mount::may_become_folder(&path)))
        {
            service.set_path_home(PathHome::new(&path, PathStage::Proposed, []));
            warnings.push(format!(
                "service {name}: {path} was on {lost}, so this deploy gives it another node"
            ));
        } else {
            warnings.push(format!(
                "service {name} waits for {path} on {lost}: if another node has the files, run `rswarm volume adopt {path} NODE`"
            ));
        }
    }
    warnings
}

/// The warnings about the folders that the project's node lacks, and that no node creates.
fn missing_folders(state: &State, request: &StackSpec, service: &Service) -> Vec<String> {
    let (spec, here) = (&service.spec, project_node(request));
    let is_needed_here = |path: &String| {
        let need = PathNeed::recorded(state, service, &spec.task, path);
        need.stage != PathStage::New
            && (need.nodes.is_empty() || here.is_some_and(|id| need.nodes.contains(&id)))
    };
    let missing = spec
        .task
        .host_paths()
        .into_iter()
        .filter(|path| request.missing_folders.contains(path));
    let warning = |path: String| {
        format!(
            "service {}: {path} does not exist on this node, and another node or a missing disk may have its data: bring that node back, or mount the disk. If the folder is new, create it",
            spec.name
        )
    };
    missing.filter(is_needed_here).map(warning).collect()
}

/// The node on which `up` runs.
pub(super) fn project_node(request: &StackSpec) -> Option<NodeId> {
    let StackOrigin::Node { id, .. } = request.source.as_ref()?.origin else {
        return None;
    };
    Some(id)
}

impl Clues<'_> {
    /// The records of the open paths, and the doubt about them.
    fn choose(&self, warnings: &mut Vec<String>) -> (Vec<PathHome>, Option<(String, String)>) {
        if self.open.is_empty() {
            return (Vec::new(), None);
        }
        let (state, spec) = (self.state, &self.service.spec);
        let mut choice = Choice {
            nodes: state
                .nodes()
                .filter(|node| all_hold(node, &spec.task.placement.constraints))
                .collect(),
            is_narrowed: false,
        };
        let silent = Vec::from_iter(
            choice
                .nodes
                .iter()
                .map(|node| node.id)
                .filter(|id| self.is_silent(*id)),
        );
        let is_placed = self.follow_homes(&mut choice) || choice.nodes.len() <= 1;
        let rivals = self.rivals(&choice).filter(|_| !is_placed);
        let is_placed = self.follow_last_homes(&mut choice, warnings) || is_placed;
        let mut doubt = None;
        for path in &self.open {
            if !choice.narrow(|node| self.has(node.id, path, PathContent::Files)) && self.is_written(path) {
                doubt = doubt.or_else(|| Some((path.clone(), self.doubt(path, &silent)?)));
            }
        }
        for path in self.open.iter().filter(|path| !self.is_created_by_node(path)) {
            choice.narrow(|node| self.has(node.id, path, PathContent::Empty));
        }
        // A task that cannot start anywhere yet tries each node, until somebody makes the path.
        if !self
            .open
            .iter()
            .any(|path| self.is_nowhere(path) && !self.is_new(path) && !self.is_created_by_node(path))
        {
            self.follow_others(&mut choice);
            self.prefer(&mut choice);
        }
        warnings.extend(self.surprise(&choice, rivals, is_placed));
        let is_unmade = |path: &&String| {
            spec.task.rules().expects_one_host
                && self.is_written(path)
                && self.is_nowhere(path)
                && !(self.is_created_by_node(path) || self.request.missing_folders.contains(*path))
        };
        warnings.extend(self.open.iter().filter(is_unmade).map(|path| {
            format!(
                "service {}: no node that answers has {path}: create it on one of them, or mount its disk",
                spec.name
            )
        }));
        let nodes = if choice.is_narrowed {
            choice.ids()
        } else {
            BTreeSet::new()
        };
        let home = |path: &String| {
            if !self.is_new(path) {
                return PathHome::new(path, PathStage::Proposed, nodes.clone());
            }
            warnings.push(format!(
                "service {}: no node has the folder {path}, so its first task creates it",
                spec.name
            ));
            PathHome::new(path, PathStage::New, nodes.clone())
        };
        (self.open.iter().map(home).collect(), doubt.filter(|_| !is_placed))
    }

    /// Follows the homes of the service's other paths, and those of the stack's services that write to its files. Returns whether there is one.
    fn follow_homes(&self, choice: &mut Choice<'_>) -> bool {
        let (service, mut has_home) = (self.service, false);
        let own = homed_paths(service, &service.spec.task)
            .into_iter()
            .filter(|path| !self.open.contains(path));
        let own = own.map(|path| PathNeed::present(self.state, service, &service.spec.task, &path).0);
        let of_writers = self
            .beside
            .iter()
            .filter(|peer| peer.spec.name != service.spec.name)
            .flat_map(|peer| {
                let shared = peer.spec.task.written_paths().into_iter();
                let used = shared.filter(|path| self.overlaps(path) && !nodes_of(peer, path).is_empty());
                used.map(|path| PathNeed::recorded(self.state, peer, &peer.spec.task, &path))
            });
        for need in own.chain(of_writers).filter(|need| !need.nodes.is_empty()) {
            has_home |= choice.narrow(|node| need.allows(node) && !has_left(self.state, node.id));
        }
        has_home
    }

    /// Follows the last homes of the paths, unless these answer that the files are gone. Returns whether there is one.
    fn follow_last_homes(&self, choice: &mut Choice<'_>, warnings: &mut Vec<String>) -> bool {
        let mut has_home = false;
        for path in &self.open {
            let homes = known::last_home(self.state, path);
            let content = |node: &Node| Some(self.request.found_paths.get(node.id, path)?.content);
            let count = choice.nodes.len();
            has_home |= choice.narrow(|node| {
                homes.contains(&node.id) && content(node).is_none_or(|own| own == PathContent::Files)
            });
            if choice.nodes.len() < count && choice.nodes.iter().all(|node| content(node).is_none()) {
                warnings.push(format!(
                    "service {} goes to {}, which does not answer, because the files of {path} were last there: if it does not need them, name another node in a constraint, or give the path the scope node",
                    self.service.spec.name,
                    host_names(self.state, choice.ids())
                ));
            }
        }
        has_home
    }

    /// The first written path with different files on several nodes of a choice, and these nodes.
    fn rivals(&self, choice: &Choice<'_>) -> Option<(&String, BTreeSet<NodeId>)> {
        self.open
            .iter()
            .filter(|path| self.is_written(path))
            .find_map(|path| {
                let ids = choice.nodes.iter().map(|node| node.id);
                let holders = BTreeSet::from_iter(ids.filter(|id| self.has(*id, path, PathContent::Files)));
                (holders.len() > 1 && common_share(self.state, &holders, path).is_none())
                    .then_some((path, holders))
            })
    }

    /// Follows the volumes of the service, and all that places the other services of the request with the same files.
    fn follow_others(&self, choice: &mut Choice<'_>) {
        let own = &*self.service.spec;
        let shares_files = |other: &&ServiceSpec| {
            other.name != own.name
                && other.task.data_paths().iter().any(|theirs| {
                    let is_written =
                        |path: &String| self.is_written(path) || other.task.written_paths().contains(theirs);
                    self.open
                        .iter()
                        .any(|path| overlap(path, theirs) && is_written(path))
                })
        };
        for spec in [own]
            .into_iter()
            .chain(self.request.services.iter().filter(shares_files).take(PEERS_MAX))
        {
            let service = known::with_homes(self.state, spec, self.beside);
            for volume in volumes::shared_by(&service).filter_map(|(name, _)| self.state.volume(&name)) {
                choice.narrow(|node| volume.may_have_data && volume.home == Some(node.id));
            }
            choice.narrow(|node| all_hold(node, &spec.task.placement.constraints));
            for path in homed_paths(&service, &spec.task) {
                let homes = nodes_of(&service, &path);
                if !choice.narrow(|node| homes.contains(&node.id)) {
                    choice.narrow(|node| self.has(node.id, &path, PathContent::Files));
                }
            }
        }
    }

    /// Takes the first of these that can run the service: the home of its earlier paths, the project's node, and the home of its paths in
    /// other stacks.
    fn prefer(&self, choice: &mut Choice<'_>) {
        let (state, service) = (self.state, self.service);
        let can_run = |node: &Node| {
            filter::takes(node)
                && filter::suits(node, &service.spec.task)
                && !managers::is_kept_off(state, node, service)
        };
        let mut settled = service.path_homes.iter().filter(|home| home.is_settled());
        let earlier = settled.next().map(|home| home.nodes.clone()).unwrap_or_default();
        choice.narrow(|node| earlier.contains(&node.id) && can_run(node));
        choice.narrow(|node| Some(node.id) == project_node(self.request) && can_run(node));
        let of_others = state.services().flat_map(|other| &other.path_homes);
        let same = of_others.filter(|home| {
            home.is_settled()
                && self
                    .open
                    .iter()
                    .any(|path| *path == home.path && self.is_written(path))
        });
        let homes = BTreeSet::from_iter(same.flat_map(|home| &home.nodes));
        choice.narrow(|node| homes.contains(&node.id) && can_run(node));
    }

    /// Why the service might miss the files of a written path, which none of its nodes has shown.
    fn doubt(&self, path: &str, silent: &[NodeId]) -> Option<String> {
        let (name, found) = (&self.service.spec.name, &self.request.found_paths);
        let constraints = &self.service.spec.task.placement.constraints;
        let suits = |id: &NodeId| {
            self.state
                .node(*id)
                .is_some_and(|node| all_hold(node, constraints))
        };
        let holders = found
            .about(path)
            .filter(|found| found.content == PathContent::Files);
        let holders = Vec::from_iter(holders.map(|found| found.node).filter(suits));
        if !holders.is_empty() {
            return Some(format!(
                "service {name}: {path} has files on {}, but its other paths have theirs elsewhere: bring them to one node",
                host_names(self.state, holders)
            ));
        }
        // A removed service of the stack may have run its first task on a node that has not reported it.
        let mut removed =
            (self.beside.iter()).filter(|old| service_named(self.state, &old.spec.name).is_none());
        let is_first_use = !removed.any(|old| old.spec.task.written_paths().iter().any(|own| own == path));
        // The user has made the folder beside the project, or has asked for that.
        let is_meant = project_node(self.request)
            .filter(|_| is_first_use)
            .is_some_and(|here| self.has(here, path, PathContent::Empty) || self.is_created_by_node(path));
        let would_start = found
            .about(path)
            .any(|found| found.content == PathContent::Empty || self.is_created_by_node(path));
        (would_start && !is_meant && !silent.is_empty()).then(|| format!(
            "service {name}: the folder {path} is empty on the nodes that answer, and its files may be on {}, which cannot be asked: try again later, or name the right node in a constraint",
            host_names(self.state, silent.iter().copied())
        ))
    }

    /// The warning about a choice that the user may not expect.
    fn surprise(
        &self,
        choice: &Choice<'_>,
        rivals: Option<(&String, BTreeSet<NodeId>)>,
        is_placed: bool,
    ) -> Option<String> {
        let (name, nodes) = (&self.service.spec.name, choice.ids());
        let hosts = host_names(self.state, nodes.iter().copied());
        if let Some((path, holders)) = rivals {
            let chosen = if nodes.len() == 1 {
                hosts.as_str()
            } else {
                "the first that it gets"
            };
            return Some(format!(
                "service {name}: several nodes have files in {path} ({}), and it stays on {chosen}: a constraint chooses one, and the scope node allows all",
                host_names(self.state, holders)
            ));
        }
        let has_files = |path: &&String| {
            nodes.len() == 1 && nodes.iter().all(|id| self.has(*id, path, PathContent::Files))
        };
        let path = self
            .open
            .iter()
            .filter(|path| !is_placed && self.is_written(path))
            .find(has_files)?;
        let here = project_node(self.request)
            .filter(|here| !nodes.contains(here) && self.has(*here, path, PathContent::Empty));
        here.map(|_| {
            format!("service {name} runs on {hosts}, and uses the files that this host has in {path}")
        })
    }

    /// Whether a node has answered that it has at least this much at a path.
    fn has(&self, node: NodeId, path: &str, least: PathContent) -> bool {
        (self.request.found_paths.get(node, path)).is_some_and(|found| found.content >= least)
    }

    fn is_silent(&self, node: NodeId) -> bool {
        let is_unknown = |path: &String| {
            Mount::may_become_folder(path) && self.request.found_paths.get(node, path).is_none()
        };
        self.open.iter().any(is_unknown) && !has_left(self.state, node)
    }

    fn is_written(&self, path: &String) -> bool {
        self.written.contains(path)
    }

    fn overlaps(&self, other: &str) -> bool {
        self.open.iter().any(|path| overlap(path, other))
    }

    fn is_created_by_node(&self, path: &str) -> bool {
        let creates = |mount: &Mount| matches!(&mount.kind, MountKind::Bind { source, create_source: true, .. } if source == path);
        self.service.spec.task.mounts().any(creates)
    }

    /// Whether some nodes have answered, and all of them lack a path.
    fn is_nowhere(&self, path: &str) -> bool {
        let contents = self.request.found_paths.about(path).map(|found| found.content);
        contents.max() == Some(PathContent::Missing)
    }

    /// Whether the first task may create a folder: each node lacks it, and it has not vanished under a service, as a disk does.
    fn is_new(&self, path: &String) -> bool {
        let (state, request) = (self.state, self.request);
        let has_answered =
            |node: &Arc<Node>| request.found_paths.get(node.id, path).is_some() || has_left(state, node.id);
        let has_lost = |service: &Service, mounted: &String| {
            service
                .path_home(mounted)
                .is_none_or(|home| home.is_settled() || home.stage == PathStage::PerNode)
                && (Path::new(mounted).starts_with(path)
                    || (Path::new(path).starts_with(mounted) && self.is_nowhere(mounted)))
        };
        let mut services = state.services().chain(self.beside);
        request.missing_folders.contains(path)
            && self.is_nowhere(path)
            && (request.starts_empty
                || (state.nodes().all(has_answered)
                    && !services.any(|service| {
                        service
                            .spec
                            .task
                            .host_paths()
                            .iter()
                            .any(|mounted| has_lost(service, mounted))
                    })))
    }
}

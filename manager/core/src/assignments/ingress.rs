//! The parts of assignments for the proxies and for the network policy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::ServiceId;
use model::assignment::{BalancerAssignment, IngressAssignment, IngressRemoval, ServiceAccess};
use model::compose_names::ProjectContainer;
use model::object::{Availability, Node, Service, Task};
use model::spec::{LoginAddress, Route, RouteAuth, TaskPort};
use model::task_state::DesiredState;

use super::{authorities, task_ports};
use crate::network::floating;
use crate::network::routes::{secret_named, service_named};
use crate::orchestrate;
use crate::policy::{is_guest, lacks_precedence, metadata_addresses};
use crate::state::{State, stack_of_service};

/// Maximum number of differences that [`IngressDiffs`] keeps. Nearly all nodes have one of the last few versions.
const DIFFS_MAX: usize = 8;

/// What all nodes that serve routes get.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Routing {
    /// The settings and keys; absent: no service has a route.
    pub(super) ingress: Option<Arc<IngressAssignment>>,
    /// The services that forward logins and error pages name.
    pub(super) logins: Arc<BTreeSet<ServiceId>>,
    /// The result of [`login_ports`].
    login_ports: Arc<BTreeMap<ServiceId, BTreeSet<TaskPort>>>,
    /// The definitions of the named logins that routes use.
    pub(super) named_logins: Arc<BTreeMap<String, RouteAuth>>,
    /// The services from which others are taking routes.
    pub(super) handing_over: Arc<BTreeSet<ServiceId>>,
    /// The result of [`host_owners`].
    host_owners: Arc<BTreeMap<String, Option<String>>>,
    /// The value of [`State::certificates_changed`] for the certificates in `ingress`.
    certificates_of: u64,
}

impl Routing {
    /// Computes it from a newer state. Unchanged parts stay the same objects in memory.
    pub(super) fn renewed(&self, state: &State) -> Self {
        let is_needed = state.has_routes() || state.has_api_challenge() || state.has_health_path();
        let Some(cluster) = state.cluster().filter(|_| is_needed) else {
            return Self::default();
        };
        let mut named = crate::network::routes::logins::needed(state);
        for moving in state
            .services()
            .flat_map(|s| &s.login_moves)
            .filter(|m| !m.is_of_route)
        {
            if let Some(login) = named.get_mut(&moving.name) {
                moving.hold_back(login);
            }
        }
        let named = Arc::new(named);
        let names: BTreeSet<&str> = written_routes(state)
            .flat_map(Route::secrets)
            .chain(named.values().filter_map(RouteAuth::secret))
            .collect();
        let secrets = (names.into_iter().chain(state.default_certificate()))
            .filter_map(|name| Some((name.to_owned(), secret_named(state, name)?.clone())))
            .collect();
        let (trusted, certificates_of) = (&cluster.ingress.trusted_proxies, state.certificates_changed());
        let mut balancer = BalancerAssignment {
            settings: cluster.ingress.balancer.clone(),
            ..BalancerAssignment::default()
        };
        if state.has_health_path() {
            balancer.drained = state
                .nodes()
                .filter(|node| is_drained(node))
                .map(|node| node.id)
                .collect();
        }
        let api_host = state.api().map_or("", |api| api.host.as_str());
        let is_same = |known: &&Arc<IngressAssignment>| {
            (&known.secrets, &known.trusted_proxies, self.certificates_of)
                == (&secrets, trusted, certificates_of)
                && known.balancer == balancer
                && known.api_host == api_host
        };
        let ingress = self.ingress.as_ref().filter(is_same).cloned();
        let floating = floating::assignment(state, self.ingress.as_ref().and_then(|i| i.floating.as_ref()));
        let ingress = ingress.filter(|known| known.floating == floating);
        let ingress = ingress.unwrap_or_else(|| {
            let mut certificates = state.served_certificates();
            for (host, served) in &mut certificates {
                let known = self
                    .ingress
                    .as_ref()
                    .and_then(|known| known.certificates.get(host));
                if let Some(known) = known.filter(|known| *known == served) {
                    *served = known.clone();
                }
            }
            Arc::new(IngressAssignment {
                trusted_proxies: trusted.clone(),
                api_host: api_host.to_owned(),
                balancer,
                secrets,
                certificates,
                floating,
            })
        });
        let login_ports = login_ports(state, &named);
        Self {
            handing_over: Arc::new(handing_over(state).collect()),
            ingress: Some(ingress),
            logins: Arc::new(login_ports.keys().copied().chain(page_services(state)).collect()),
            login_ports: Arc::new(login_ports),
            named_logins: named.clone(),
            host_owners: Arc::new(host_owners(state)),
            certificates_of,
        }
    }

    /// Whether the proxies connect to the tasks of a service.
    pub(super) fn is_behind_proxy(&self, service: &Service) -> bool {
        self.ingress.is_some() && (service.spec.has_routes() || self.serves_others(service.id))
    }

    fn serves_others(&self, id: ServiceId) -> bool {
        self.logins.contains(&id) || self.handing_over.contains(&id)
    }

    /// Who may reach a service, whose tasks on nodes are `placed`.
    pub(super) fn access<'a>(
        &self,
        state: &State,
        service: &Service,
        placed: impl Iterator<Item = &'a Arc<Task>>,
    ) -> ServiceAccess {
        let mut routes = service.spec.effective_routes().into_owned();
        for moving in service.login_moves.iter().filter(|m| m.is_of_route) {
            let route = routes.iter_mut().find(|route| route.name() == moving.name);
            if let Some(login) = route.and_then(|route| route.auth.as_mut()) {
                moving.hold_back(login);
            }
        }
        let placed: Vec<_> = placed.collect();
        // Nodes are not told about a task until it has a node.
        let canaries = orchestrate::canaries(state, service);
        let canaries = placed
            .iter()
            .map(|task| task.id)
            .filter(|id| canaries.contains(id));
        let ids = |names: &Vec<String>| {
            let allowed = names.iter().filter_map(|name| service_named(state, name));
            let one_offs = state.visitors().filter(|job| {
                let beside = job.spec.one_off_of().and_then(|name| service_named(state, name));
                beside.is_some_and(|beside| {
                    stack_of_service(beside) == stack_of_service(job)
                        && (beside.id == service.id || names.contains(&beside.spec.name))
                })
            });
            let (discovery, own) = (&service.spec.discovery, stack_of_service(service));
            let others = if discovery.allow_stacks.is_empty() {
                Vec::from_iter(state.visitors())
            } else {
                Vec::from_iter(state.services())
            };
            let of_stacks = others.into_iter().filter(|other| {
                let has = |stacks: &[String], stack| stacks.iter().any(|name| Some(name.as_str()) == stack);
                let theirs = stack_of_service(other);
                if has(&other.spec.discovery.reach, own) {
                    discovery.allows(theirs.unwrap_or_default())
                } else {
                    has(&discovery.allow_stacks, theirs)
                }
            });
            allowed
                .chain(one_offs)
                .chain(of_stacks)
                .map(|service| service.id)
                .collect()
        };
        let names_all = service.spec.discovery.has(model::spec::NameMode::All);
        let prepared = placed
            .iter()
            .filter(|t| names_all && t.desired == DesiredState::Ready);
        let prepared: BTreeSet<_> = prepared.map(|t| t.id).collect();
        let mut access = ServiceAccess {
            is_guest: routes.iter().any(|route| {
                let (stack, owner) = (stack_of_service(service), self.host_owners.get(&route.host));
                is_guest(
                    state,
                    stack,
                    route,
                    owner.is_some_and(|owner| owner.as_deref() != stack),
                )
            }),
            routes,
            allow_from: service.spec.allow_from.as_ref().map(ids),
            metadata_addresses: metadata_addresses(state, service),
            lacks_precedence: lacks_precedence(state, service),
            is_asleep: service.is_asleep,
            is_stopped: service.is_stopped,
            discovery: service.spec.discovery.clone(),
            // A user can write any project into the labels of a container.
            container_stems: (ProjectContainer::of_service(&service.spec).iter())
                .filter(|own| Some(own.project) == stack_of_service(service))
                .filter_map(ProjectContainer::name_stem)
                .collect(),
            copy_renewal: orchestrate::copied_mounts::copy_renewal(state, service).map(Arc::new),
            name_vips: service.endpoint.name_vips.clone(),
            prepared: prepared.into_iter().collect(),
            canary_weight: service.canary_split().and_then(|split| split.weight),
            canaries: canaries.collect(),
            serves_other_routes: self.serves_others(service.id),
            handovers: service.open_handovers().cloned().collect(),
            has_waiting_successor: self.is_behind_proxy(service)
                && state.tasks_of_service(service.id).any(|task| waits(task)),
            ..ServiceAccess::default()
        };
        task_ports::add(&mut access, state, service, &placed);
        super::closed_ports::add(&mut access, service, &placed);
        authorities::add(&mut access, state, service);
        if self.handing_over.contains(&service.id) {
            authorities::add_of_takers(&mut access, state, service.id);
        }
        if let Some(ports) = self.login_ports.get(&service.id) {
            task_ports::add_logins(&mut access, state, service, ports);
        }
        let earlier = access.handovers.iter_mut().map(|handover| &mut handover.route);
        for auth in access
            .routes
            .iter_mut()
            .chain(earlier)
            .filter_map(|route| route.auth.as_mut())
        {
            if let Some(defined) = auth.name().and_then(|name| self.named_logins.get(name)) {
                auth.clone_from(defined);
            }
        }
        access
    }
}

/// For each host, the stack with the route for all paths. Empty without policies, because only they make guests.
fn host_owners(state: &State) -> BTreeMap<String, Option<String>> {
    let mut owners = BTreeMap::new();
    if state.policies().next().is_none() {
        return owners;
    }
    for service in state.services() {
        let routes = service.spec.effective_routes();
        for route in routes.iter().filter(|route| route.has_all_paths()) {
            owners.insert(route.host.clone(), stack_of_service(service).map(str::to_owned));
        }
    }
    owners
}

/// The routes that may name secrets and services. Routes from labels name none.
fn written_routes(state: &State) -> impl Iterator<Item = &Route> {
    let earlier = state
        .services()
        .flat_map(|s| s.open_handovers().map(|h| &h.route).chain(s.kept_routes()));
    state.services().flat_map(|s| &s.spec.routes).chain(earlier)
}

/// The services that error pages name.
fn page_services(state: &State) -> impl Iterator<Item = ServiceId> {
    let pages = written_routes(state).flat_map(Route::page_addresses);
    pages.filter_map(move |page| Some(service_named(state, page.service)?.id))
}

/// The ports at which forward logins ask each service. `named` has the definitions of the named logins.
fn login_ports(
    state: &State,
    named: &BTreeMap<String, RouteAuth>,
) -> BTreeMap<ServiceId, BTreeSet<TaskPort>> {
    let mut all: BTreeMap<ServiceId, BTreeSet<TaskPort>> = BTreeMap::new();
    let moves = state.services().flat_map(|s| &s.login_moves);
    let ends = moves
        .flat_map(|m| [m.url.as_str(), m.earlier_url.as_str()])
        .filter_map(LoginAddress::parse);
    let addresses = named.values().filter_map(RouteAuth::address).chain(ends);
    for login in written_routes(state).filter_map(Route::login).chain(addresses) {
        if let Some(service) = service_named(state, login.service) {
            all.entry(service.id)
                .or_default()
                .insert(TaskPort::plain(login.port));
        }
    }
    all
}

fn handing_over(state: &State) -> impl Iterator<Item = ServiceId> {
    state.services().flat_map(|s| {
        s.route_handovers
            .iter()
            .map(|h| h.from)
            .chain(s.earlier_services())
    })
}

/// Whether the proxies connect to the tasks of one of these services.
pub(super) fn is_any_behind_proxy(state: &State, ids: &BTreeSet<ServiceId>) -> bool {
    ids.iter()
        .filter_map(|id| state.service(*id))
        .any(|s| s.spec.has_routes())
        || handing_over(state)
            .chain(page_services(state))
            .any(|id| ids.contains(&id))
        || login_ports(state, &crate::network::routes::logins::needed(state))
            .keys()
            .any(|id| ids.contains(id))
}

/// The part of a node that the proxies of other nodes know: whether it fails the health path, and may hold the floating address.
pub(super) fn seen_by_proxies(state: &State, node: &Node) -> (bool, bool) {
    let has_address = state
        .cluster()
        .is_some_and(|c| c.ingress.floating_address.is_some());
    (
        state.has_health_path() && is_drained(node),
        has_address && floating::is_suitable(state, node),
    )
}

/// Whether a task may be waiting for the end of an old one.
pub(super) fn waits(task: &Task) -> bool {
    task.is_live() && task.desired == DesiredState::Ready
}

fn is_drained(node: &Node) -> bool {
    node.spec.availability == Availability::Drain
}

/// The settings and keys of one node; absent: it serves no routes.
type Served = Option<Arc<IngressAssignment>>;

/// The new and changed entries, and the removed ones.
type Difference = (Served, IngressRemoval);

pub(super) fn diff(old: &Served, new: &Served) -> Difference {
    let mut removal = IngressRemoval::default();
    let (Some(old), Some(new)) = (old, new) else {
        removal.all = old.is_some();
        return (new.clone(), removal);
    };
    if old == new {
        return (None, removal);
    }
    let mut update = IngressAssignment {
        trusted_proxies: new.trusted_proxies.clone(),
        api_host: new.api_host.clone(),
        balancer: new.balancer.clone(),
        ..IngressAssignment::default()
    };
    update.floating.clone_from(&new.floating);
    (update.secrets, removal.secrets) = changed(&old.secrets, &new.secrets);
    (update.certificates, removal.certificates) = changed(&old.certificates, &new.certificates);
    (Some(Arc::new(update)), removal)
}

/// The entries of `new` that `old` does not have, and the keys that only `old` has.
pub(super) fn changed<K: Ord + Clone, V: PartialEq + Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> (BTreeMap<K, V>, Vec<K>) {
    let update = new.iter().filter(|(k, v)| old.get(k) != Some(v));
    let removed = old.keys().filter(|k| !new.contains_key(k)).cloned().collect();
    (update.map(|(k, v)| (k.clone(), v.clone())).collect(), removed)
}

/// The last differences between versions of the keys, so that thousands of certificates are compared once for all nodes.
#[derive(Debug, Default)]
pub struct IngressDiffs(Vec<([Arc<IngressAssignment>; 2], Difference)>);

impl IngressDiffs {
    /// What a node that has `old` must add and remove to have `new`.
    pub fn between(&mut self, old: &Served, new: &Served) -> Difference {
        let (Some(from), Some(to)) = (old, new) else {
            return diff(old, new);
        };
        // Only differences to the newest version are needed again.
        self.0.retain(|([_, known], _)| Arc::ptr_eq(known, to));
        if let Some((_, known)) = self.0.iter().find(|([known, _], _)| Arc::ptr_eq(known, from)) {
            return known.clone();
        }
        let found = diff(old, new);
        if self.0.len() < DIFFS_MAX {
            self.0.push(([from.clone(), to.clone()], found.clone()));
        }
        found
    }
}

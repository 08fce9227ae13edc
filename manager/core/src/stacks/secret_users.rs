//! Finds the values of generated secrets that services have rolled back to.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::SecretId;
use model::object::{Object, ObjectKind, Secret, Service, StackRevision};
use model::spec::{Mount, ServiceSpec};

use super::restore_marks::RESTORED;
use crate::state::{State, stack_of_service};

/// Label of a generated secret that only hashes passwords of the user. No data depends on it, so it follows each rollback.
pub(crate) const USER_HASH_LABEL: &str = "rswarm.project.user-hash";

/// Services with their version of a secret, by the name of the secret.
type UsersBySecret<'a> = BTreeMap<&'a str, Vec<(&'a Service, SecretId)>>;

/// The services of a stack that use each secret. For an unused secret, the services that used it last.
pub(crate) struct SecretUsers<'a> {
    state: &'a State,
    history: &'a [Arc<StackRevision>],
    users: UsersBySecret<'a>,
    /// The users that write to a volume or a host path. Removed services count, because their data stays.
    writers: UsersBySecret<'a>,
}

fn services_before(revision: &StackRevision) -> impl Iterator<Item = &Arc<Service>> {
    revision.before.iter().filter_map(|object| {
        if let Object::Service(service) = object {
            Some(service)
        } else {
            None
        }
    })
}

fn by_secret<'a>(services: impl Iterator<Item = &'a Arc<Service>>) -> UsersBySecret<'a> {
    let mut users = UsersBySecret::new();
    for service in services.filter(|service| !service.spec.mode.is_job()) {
        for used in service.spec.task.secrets() {
            users
                .entry(used.name.as_str())
                .or_default()
                .push((service.as_ref(), used.id));
        }
    }
    users
}

impl<'a> SecretUsers<'a> {
    pub(crate) fn of(state: &'a State, stack: &str) -> Self {
        let history = state.stack(stack).map_or(&[][..], |record| &record.history);
        let mut users = UsersBySecret::new();
        for revision in history {
            users.extend(by_secret(services_before(revision)));
        }
        let present = Vec::from_iter(state.services().filter(|s| stack_of_service(s) == Some(stack)));
        let mut latest = BTreeMap::new();
        let former = history.iter().flat_map(|revision| services_before(revision));
        for service in former.chain(present.iter().copied()) {
            latest.insert(service.spec.name.as_str(), service);
        }
        let writers = by_secret(
            latest
                .into_values()
                .filter(|s| s.spec.task.mounts().any(Mount::is_shared_and_writable)),
        );
        users.extend(by_secret(present.into_iter()));
        Self {
            state,
            history,
            users,
            writers,
        }
    }

    /// Counts only the services of a request. A removed writer among them counts too, because it returns to its data.
    pub(crate) fn limit_to(&mut self, sent: &[ServiceSpec]) {
        for (name, all) in &self.writers {
            self.users.entry(*name).or_default().extend_from_slice(all);
        }
        for users in self.users.values_mut() {
            users.retain(|(user, _)| sent.iter().any(|spec| spec.name == user.spec.name));
        }
    }

    /// Prefers the version that services use to `last`, that of the last deploy, because their rollback has rejected the latter.
    /// If they disagree, returns `last` and the names of two of them. The first has an earlier value.
    pub(crate) fn accepted(&self, last: Arc<Secret>) -> (Arc<Secret>, Option<[&'a str; 2]>) {
        let used = self.versions_used(&self.users, &last);
        let Some((service, earlier)) = used.iter().find(|(_, s)| s.spec.data != last.spec.data) else {
            return (last, None);
        };
        match used.iter().find(|(_, s)| s.spec.data != earlier.spec.data) {
            Some((other, _)) => (last, Some([*service, *other])),
            None => (Arc::clone(earlier), None),
        }
    }

    /// The version that fits the data. The services that write data decide if they agree, and otherwise [`Self::accepted`] does.
    pub(crate) fn of_data(&self, last: Arc<Secret>) -> Arc<Secret> {
        let used = self.versions_used(&self.writers, &last);
        let agreed = used
            .first()
            .filter(|(_, first)| used.iter().all(|(_, s)| s.spec.data == first.spec.data));
        match agreed {
            Some((_, version)) if version.spec.data == last.spec.data => last,
            Some((_, version)) => Arc::clone(version),
            None => self.accepted(last).0,
        }
    }

    /// The services that have accepted or rejected `last`, each with its version.
    fn versions_used(&self, users: &UsersBySecret<'a>, last: &Secret) -> Vec<(&'a str, Arc<Secret>)> {
        // A restored value fits the data, and no data depends on a hash of the user.
        if [RESTORED, USER_HASH_LABEL]
            .iter()
            .any(|label| last.spec.labels.contains_key(*label))
        {
            return Vec::new();
        }
        let mut used: Vec<(&'a str, Arc<Secret>)> = Vec::new();
        for &(user, id) in users.get(last.spec.name.as_str()).into_iter().flatten() {
            // A service that a partial deploy has left out has not rejected the new value.
            if (id == last.id || !self.never_had(user, last))
                && let Some(version) = self.version(id).filter(|s| !s.spec.data.is_empty())
            {
                used.push((user.spec.name.as_str(), version));
            }
        }
        used
    }

    fn version(&self, id: SecretId) -> Option<Arc<Secret>> {
        self.state.secret(id).cloned().or_else(|| {
            let replaced = self.history.iter().flat_map(|revision| &revision.before);
            replaced.cloned().filter_map(Secret::of).rfind(|s| s.id == id)
        })
    }

    /// Whether the history of a service begins before a version of a secret, and no earlier spec has that version.
    fn never_had(&self, service: &Service, version: &Secret) -> bool {
        let lacks = |spec: &ServiceSpec| spec.task.secrets().all(|used| used.id != version.id);
        let created = version.meta.created_at;
        let oldest = service.history.first().map(|revision| &revision.origin);
        if let Some(origin) = oldest.or(service.origin.as_ref()) {
            return origin.at < created && service.history.iter().all(|revision| lacks(&revision.spec));
        }
        // Only the stack has the earlier specs of a removed service.
        self.history
            .first()
            .is_some_and(|revision| revision.origin.at <= created)
            && self.history.iter().all(|revision| {
                services_before(revision).all(|was| was.spec.name != service.spec.name || lacks(&was.spec))
            })
    }
}

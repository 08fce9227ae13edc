//! The services that use a secret, a config, a network or an image.

use std::collections::{BTreeMap, BTreeSet};

use model::object::Key;
use model::spec::TaskSpec;
use model::task_state::TaskState;

use crate::calls::{CallError, Client};

/// The filters for the tasks that have not ended. The wanted state does not tell that, because a task may need minutes to stop.
pub fn unfinished_tasks() -> Vec<String> {
    let states = TaskState::ALL.into_iter().filter(|state| !state.is_terminal());
    states.map(|state| format!("state={}", state.as_str())).collect()
}

/// The names of the services that use each object: by their specs, or by tasks that have not ended. So a service whose rollout has
/// paused uses two versions of a secret.
#[derive(Debug, Default)]
pub struct ObjectUsers {
    by_key: BTreeMap<Key, BTreeSet<String>>,
    by_image: BTreeMap<String, BTreeSet<String>>,
}

impl ObjectUsers {
    /// Reads all services and tasks that the caller may see.
    ///
    /// # Errors
    /// The error of a call.
    pub async fn read<E: CallError>(client: &Client<E>) -> Result<Self, E> {
        let mut users = Self::default();
        for (service, ..) in client.services(&[]).await? {
            let spec = &service.spec;
            users.add(&spec.name, &spec.task);
            for id in spec.authorities().filter_map(|tls| tls.ca_version) {
                users
                    .by_key
                    .entry(Key::Secret(id))
                    .or_default()
                    .insert(spec.name.clone());
            }
        }
        for task in client.tasks(&unfinished_tasks()).await? {
            users.add(&task.service_name, &task.spec);
        }
        Ok(users)
    }

    fn add(&mut self, service: &str, task: &TaskSpec) {
        let keys = (task.networks.iter().map(|used| Key::Network(used.network)))
            .chain(task.secrets().map(|used| Key::Secret(used.id)))
            .chain(task.configs().map(|used| Key::Config(used.id)));
        for key in keys {
            self.by_key.entry(key).or_default().insert(service.to_owned());
        }
        for image in task.images() {
            self.by_image
                .entry(image.to_owned())
                .or_default()
                .insert(service.to_owned());
        }
    }

    /// The sorted names of the services that use one of these objects. Each version of a secret or config has its own key.
    pub fn of(&self, keys: impl IntoIterator<Item = Key>) -> Vec<String> {
        let names = keys.into_iter().filter_map(|key| self.by_key.get(&key)).flatten();
        BTreeSet::from_iter(names).into_iter().cloned().collect()
    }

    /// All images, each with the sorted names of its services.
    pub fn images(&self) -> Vec<(String, Vec<String>)> {
        let all = self.by_image.iter();
        all.map(|(image, names)| (image.clone(), Vec::from_iter(names.iter().cloned())))
            .collect()
    }
}

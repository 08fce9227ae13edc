//! The JSON of services that did not change since a client asked for them. While the docker command waits for a service, and on pages that
//! update themselves, clients ask for the same services several times a second.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Network, Service};
use parking_lot::Mutex;
use proto::types;

use crate::daemon::Daemon;
use crate::error::ApiError;
use client::docker_answer;

/// Maximum size of all kept texts, in bytes. A service has some 5 KB.
const SIZE_MAX: usize = 8 << 20;

/// A service at one time: its ID, its version, and the time of its last change. The log gives each change a new version; only a cluster that
/// was created again may use a version twice.
type Key = (String, u64, u64);

/// The texts of services, for all clients.
#[derive(Clone, Default)]
pub(crate) struct ServiceTexts(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    texts: BTreeMap<Key, Arc<str>>,
    bytes: usize,
}

fn key(service: &types::Service) -> Key {
    let meta = service.meta.unwrap_or_default();
    (service.id.clone(), meta.version, meta.updated_at_ms)
}

impl ServiceTexts {
    /// Returns a service in the JSON of Docker, without `insertDefaults`. `networks` keeps the networks of the cluster, which are fetched at most once.
    pub(crate) async fn get(
        &self,
        service: types::Service,
        daemon: &Daemon,
        networks: &mut Option<Vec<Arc<Network>>>,
    ) -> Result<Arc<str>, ApiError> {
        let key = key(&service);
        if let Some(text) = self.0.lock().texts.get(&key) {
            return Ok(text.clone());
        }
        // Only virtual addresses need the networks.
        if networks.is_none() && !service.vips.is_empty() {
            *networks = Some(daemon.after_read().networks(&[]).await?);
        }
        let service = Service::try_from(service)?;
        let shown = docker_answer::service(&service, networks.as_deref().unwrap_or_default(), false);
        let text: Arc<str> = shown.to_string().into();
        self.keep(key, text.clone());
        Ok(text)
    }

    fn keep(&self, key: Key, text: Arc<str>) {
        let mut kept = self.0.lock();
        if kept.bytes + text.len() > SIZE_MAX {
            *kept = Kept::default();
        }
        // Nobody asks for the earlier versions again.
        let (id, ..) = &key;
        let range = (id.clone(), 0, 0)..=(id.clone(), u64::MAX, u64::MAX);
        let old: Vec<Key> = kept.texts.range(range).map(|(key, _)| key.clone()).collect();
        for key in old {
            let removed = kept.texts.remove(&key);
            kept.bytes -= removed.map_or(0, |text| text.len());
        }
        kept.bytes += text.len();
        kept.texts.insert(key, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_texts_are_kept() {
        let texts = ServiceTexts::default();
        let key = |id: &str, version: u64| (id.to_owned(), version, 0);
        texts.keep(key("a", 1), "first".into());
        texts.keep(key("b", 1), "other".into());
        texts.keep(key("a", 2), "second".into());
        let kept = texts.0.lock();
        assert_eq!(
            kept.texts.keys().cloned().collect::<Vec<_>>(),
            [key("a", 2), key("b", 1)]
        );
        assert_eq!(kept.bytes, 11);
        drop(kept);
        texts.keep(key("c", 1), "x".repeat(SIZE_MAX).into());
        assert_eq!(texts.0.lock().texts.len(), 1);
    }
}

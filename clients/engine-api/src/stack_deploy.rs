//! Recognizes the requests of one `docker stack deploy`, so that the leader records them as one revision.
//!
//! That command uses one connection. It asks for `/info`, and lists objects of its stack before it changes any.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use axum::http::Uri;
use model::spec::STACK_LABEL;
use parking_lot::Mutex;

/// What the requests of one connection have shown.
#[derive(Clone, Default)]
pub(crate) struct DeployWatch(Arc<Mutex<DeploySigns>>);

#[derive(Default)]
struct DeploySigns {
    has_asked_info: bool,
    id: Option<u64>,
}

impl DeployWatch {
    /// Notes a request, whose path has no version. Returns the ID of the deploy to which it belongs.
    pub(crate) fn note(&self, uri: &Uri) -> Option<u64> {
        let mut signs = self.0.lock();
        match uri.path() {
            // A proxy may use the connection for the next command.
            "/_ping" => *signs = DeploySigns::default(),
            "/info" => (signs.has_asked_info, signs.id) = (true, None),
            "/services" | "/networks"
                if signs.has_asked_info && uri.query().is_some_and(|query| query.contains(STACK_LABEL)) =>
            {
                (signs.has_asked_info, signs.id) = (false, Some(RandomState::new().hash_one(STACK_LABEL)));
            }
            _ => {}
        }
        signs.id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deploy_lasts_from_its_first_list_to_the_next_command() {
        let watch = DeployWatch::default();
        let note = |path: &'static str| watch.note(&Uri::from_static(path));
        let list =
            "/networks?filters=%7B%22label%22%3A%7B%22com.docker.stack.namespace%3Dshop%22%3Atrue%7D%7D";
        assert_eq!([list, "/info", "/secrets/create"].map(note), [None; 3]);
        let first = note(list);
        assert!(first.is_some());
        assert_eq!([list, "/services/create"].map(note), [first; 2]);
        assert_eq!(["/_ping", "/services/create", "/info"].map(note), [None; 3]);
        assert_ne!(note(list), first);
    }
}

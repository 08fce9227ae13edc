//! Finds out who makes a call, and passes the name of the user on to other nodes.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::authz::{Caller, Standing, User};
use proto::listener::Remote;
use tonic::transport::server::UdsConnectInfo;

use super::{Gateway, ListenerKind, OPERATOR, Request};

/// Time for which the name of the last user is kept, so that a series of writes reads `/etc/passwd` once.
const NAME_KEPT: Duration = Duration::from_secs(1);

impl Gateway {
    /// Returns the caller, which only the connection shows.
    pub(super) fn caller(&self, request: &Request) -> Caller {
        match self.listener {
            ListenerKind::Socket | ListenerKind::ReadSocket => Caller::Operator,
            ListenerKind::Port => (request.extensions().get::<Remote>()).map_or(Caller::Anyone, |r| r.caller),
        }
    }

    /// Adds the name of the user of a socket to the metadata of a request. The history of changes shows this name.
    pub(super) fn add_user(&self, request: &mut Request) {
        let by = match user(request.extensions()) {
            Some(User::Local(id)) => format!("{}@{}", user_name(id), self.manager.shared.config.hostname),
            Some(User::Remote { name, address }) => format!("{name}@{address}"),
            None => return,
        };
        // Headers have no other characters.
        let by = by.replace(|c: char| !c.is_ascii_graphic(), "?");
        if let Ok(by) = http::HeaderValue::from_str(&by) {
            request.headers_mut().insert(OPERATOR, by);
        }
    }
}

/// Removes the name of a user from a request, unless a manager sent it. Only managers forward the calls of users.
pub(super) fn drop_claimed_user(request: &mut Request, standing: Standing) {
    if standing != Standing::Manager {
        request.headers_mut().remove(OPERATOR);
    }
}

/// Returns the user who makes a call. The Docker Engine API names its client; other calls come from a command on this host.
fn user(call: &http::Extensions) -> Option<User> {
    let of_socket = || Some(User::Local(call.get::<UdsConnectInfo>()?.peer_cred?.uid()));
    call.get::<User>().cloned().or_else(of_socket)
}

/// Returns the name of a user of this host from `/etc/passwd`, or the user ID if the file does not contain the user.
fn user_name(uid: u32) -> String {
    static LAST: Mutex<Option<(u32, Instant, String)>> = Mutex::new(None);
    if let Some((known, at, name)) = &*LAST.lock()
        && *known == uid
        && at.elapsed() < NAME_KEPT
    {
        return name.clone();
    }
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let named = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    });
    let name = named.unwrap_or_else(|| uid.to_string());
    *LAST.lock() = Some((uid, Instant::now(), name.clone()));
    name
}

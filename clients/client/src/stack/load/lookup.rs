//! Answers the questions that `helm` asks of Kubernetes while it renders a chart: which APIs exist, and what `lookup` finds.
//!
//! The server listens on loopback for one run of the program, only reads, and answers only below a random path.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use deploy::kubernetes::{StoredObject, served_kinds};
use serde_json::{Value, json};

/// The version of Kubernetes whose manifests the reader knows.
const VERSION: (&str, &str) = ("1", "34");
/// Most bytes of a request's head. Those of `helm` have a few hundred.
const HEAD_BYTES: u64 = 16 << 10;
/// Longest wait for a request, so that a silent connection of another user cannot stop the rendering.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);

/// The objects that a chart can look up.
#[derive(Default)]
pub(crate) struct LookupObjects {
    pub(crate) namespace: String,
    pub(crate) objects: Vec<StoredObject>,
}

impl LookupObjects {
    /// Serves the objects while `work` runs, and gives it the URL of the server.
    pub(crate) fn serve<T>(&self, work: impl FnOnce(&str) -> T) -> io::Result<T> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (address, is_over) = (listener.local_addr()?, AtomicBool::new(false));
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|why| io::Error::other(why.to_string()))?;
        let prefix = format!("/{:032x}", u128::from_be_bytes(random));
        // Without a working loopback interface, nothing could wake the server at the end.
        drop(TcpStream::connect(address)?);
        std::thread::scope(|scope| {
            std::thread::Builder::new().spawn_scoped(scope, || {
                let connections = listener
                    .incoming()
                    .take_while(|_| !is_over.load(Ordering::SeqCst));
                // The program reports a request that has failed.
                connections
                    .flatten()
                    .for_each(|stream| drop(self.reply(&stream, &prefix)));
            })?;
            let result = work(&format!("http://{address}{prefix}"));
            is_over.store(true, Ordering::SeqCst);
            TcpStream::connect(address).map(|_| result)
        })
    }

    fn reply(&self, mut stream: &TcpStream, prefix: &str) -> io::Result<()> {
        stream.set_read_timeout(Some(REQUEST_LIMIT))?;
        stream.set_write_timeout(Some(REQUEST_LIMIT))?;
        let lines = BufReader::new(stream.take(HEAD_BYTES)).lines();
        let head = lines.take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let head = head.collect::<io::Result<Vec<_>>>()?;
        let target = head
            .first()
            .and_then(|line| line.strip_prefix("GET ")?.strip_prefix(prefix));
        let found = target.and_then(|target| self.answer(target.split([' ', '?']).next()?));
        let status = if found.is_some() {
            "200 OK"
        } else {
            "404 Not Found"
        };
        let missing = || json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404});
        let body = found.unwrap_or_else(missing).to_string();
        let head = format!(
            "Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close",
            body.len()
        );
        stream.write_all(format!("HTTP/1.1 {status}\r\n{head}\r\n\r\n{body}").as_bytes())
    }

    /// The document at a path of the API. The resource of a kind is its name in lower case.
    fn answer(&self, path: &str) -> Option<Value> {
        let words = Vec::from_iter(path.split('/').skip(1));
        let (version, rest) = match words[..] {
            ["version"] => {
                let (major, minor) = VERSION;
                return Some(
                    json!({"major": major, "minor": minor, "gitVersion": format!("v{major}.{minor}.0")}),
                );
            }
            // Helm also asks here for the list of a kind that does not exist.
            ["api"] => {
                return Some(
                    json!({"apiVersion": "v1", "kind": "APIVersions", "versions": ["v1"], "items": []}),
                );
            }
            ["apis"] => return Some(groups()),
            ["api", "v1", ref rest @ ..] => ("v1".to_owned(), rest),
            ["apis", group, version, ref rest @ ..] => (format!("{group}/{version}"), rest),
            _ => return None,
        };
        let (namespace, rest) = match rest {
            [] => return Some(resources(&version)),
            ["namespaces", namespace, rest @ ..] => (*namespace, rest),
            _ => (self.namespace.as_str(), rest),
        };
        let (resource, name) = rest.split_first()?;
        let mut objects = self
            .objects
            .iter()
            .filter(|object| namespace == self.namespace && object.kind.eq_ignore_ascii_case(resource));
        match name {
            [] => {
                let items = Vec::from_iter(objects.map(StoredObject::to_json));
                Some(json!({"apiVersion": "v1", "kind": "List", "items": items}))
            }
            name => objects
                .find(|object| name == [object.name.as_str()])
                .map(StoredObject::to_json),
        }
    }
}

fn groups() -> Value {
    let versions = BTreeMap::from_iter(served_kinds().filter_map(|(version, _)| version.split_once('/')));
    let groups = versions.into_iter().map(|(group, version)| {
        let only = json!({"groupVersion": format!("{group}/{version}"), "version": version});
        json!({"name": group, "versions": [only], "preferredVersion": only})
    });
    json!({"apiVersion": "v1", "kind": "APIGroupList", "groups": Vec::from_iter(groups)})
}

/// An unknown API has no kinds. If it were missing, each `lookup` in it would fail.
fn resources(version: &str) -> Value {
    let kinds = served_kinds().filter(|(own, _)| *own == version).map(
        |(_, kind)| json!({"name": kind.to_lowercase(), "kind": kind, "namespaced": true, "verbs": ["get", "list"]}),
    );
    json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": version, "resources": Vec::from_iter(kinds)})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reader_with_the_random_path_gets_the_objects_of_the_namespace() {
        let (name, text) = (
            String::new(),
            "{apiVersion: v1, kind: Secret, metadata: {name: db}, data: {a: YQ==}}".into(),
        );
        let api = LookupObjects {
            namespace: "shop".into(),
            objects: deploy::kubernetes::objects_of(&[deploy::Source { name, text }], &[], "").unwrap(),
        };
        let long = format!(
            "GET {}PATH/api/v1/secret",
            " ".repeat(usize::try_from(HEAD_BYTES).unwrap())
        );
        let served = api.serve(|url| {
            let (address, path) = url["http://".len()..].split_once('/').unwrap();
            for (request, is_found) in [
                ("GET PATH/api/v1/namespaces/shop/secret/db", true),
                ("GET PATH/api/v1/namespaces/shop/secret?limit=1", true),
                ("GET PATH/api/v1/namespaces/hr/secret/db", false),
                ("GET PATH/api/v1/namespaces/shop/configmap/db", false),
                ("GET /api/v1/namespaces/shop/secret/db", false),
                ("DELETE PATH/api/v1/namespaces/shop/secret/db", false),
                (long.as_str(), false),
            ] {
                let (mut stream, mut reply) = (TcpStream::connect(address).unwrap(), String::new());
                let line = request.replace("PATH", &format!("/{path}"));
                stream
                    .write_all(format!("{line} HTTP/1.1\r\n\r\n").as_bytes())
                    .unwrap();
                // The server resets a connection that it has not read to its end.
                let _ = stream.read_to_string(&mut reply);
                assert_eq!(reply.contains("YQ=="), is_found, "{request:.80}");
            }
        });
        served.unwrap();
    }
}

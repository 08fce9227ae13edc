//! What a daemon tells its name server. Both are the same program, so the format can change freely.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::server::{Server, Sockets, Upstream};
use crate::namespace;
use crate::wanted::{Zone, differing_keys};

/// One change of a name server.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum NameOrder {
    /// Changes the names.
    Zone(Box<ZoneChange>),
    /// Replaces the upstream servers of the host.
    Upstream(Vec<SocketAddr>),
    /// Starts to answer the queries of a container.
    Serve(ServedContainer),
    /// Stops answering the queries of the container with this ID.
    Forget(String),
}

/// A container whose queries the name server answers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ServedContainer {
    pub(crate) id: String,
    /// The port of the sockets in its namespace.
    pub(crate) port: u16,
    /// Its own upstream servers; empty: those of the host.
    pub(crate) upstream: Vec<SocketAddr>,
    /// Whether it may already send queries. They then wait until the zone contains the container.
    pub(crate) is_in_use: bool,
}

/// The new values of a map. A key without a value is removed.
type MapChange<K, V> = Vec<(K, Option<V>)>;

/// The difference between two zones. A rollout changes a few of many thousand names.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ZoneChange {
    containers: MapChange<String, (Vec<u32>, bool)>,
    names: MapChange<(u32, String), Vec<IpAddr>>,
    network_names: MapChange<u32, String>,
    overrides: MapChange<(String, String), Vec<IpAddr>>,
    reverse: MapChange<IpAddr, (u32, String)>,
    srv: MapChange<(u32, String), Vec<(String, u16)>>,
}

fn difference<K: Ord + Clone, V: PartialEq + Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> MapChange<K, V> {
    let with_value = |key: K| {
        let value = new.get(&key).cloned();
        (key, value)
    };
    differing_keys(old, new).map(with_value).collect()
}

fn changed<K: Ord + Clone, V: Clone>(old: &BTreeMap<K, V>, change: MapChange<K, V>) -> BTreeMap<K, V> {
    let mut map = old.clone();
    for (key, value) in change {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
    map
}

impl ZoneChange {
    pub(super) fn between(old: &Zone, new: &Zone) -> Self {
        Self {
            containers: difference(&old.containers, &new.containers),
            names: difference(&old.names, &new.names),
            network_names: difference(&old.network_names, &new.network_names),
            overrides: difference(&old.overrides, &new.overrides),
            reverse: difference(&old.reverse, &new.reverse),
            srv: difference(&old.srv, &new.srv),
        }
    }

    fn applied_to(self, old: &Zone) -> Zone {
        Zone {
            containers: changed(&old.containers, self.containers),
            names: changed(&old.names, self.names),
            network_names: changed(&old.network_names, self.network_names),
            overrides: changed(&old.overrides, self.overrides),
            reverse: changed(&old.reverse, self.reverse),
            srv: changed(&old.srv, self.srv),
        }
    }
}

impl NameOrder {
    /// Changes a server. `namespaces` is the folder with the network namespaces of the containers.
    ///
    /// # Errors
    /// The sockets of a container cannot be opened.
    pub(super) fn carry_out(self, server: &Server, namespaces: &Path) -> io::Result<()> {
        match self {
            Self::Zone(change) => server.set_zone(change.applied_to(&server.zone())),
            Self::Upstream(servers) => server.set_upstream(servers),
            Self::Serve(container) => {
                let path = namespaces.join(&container.id);
                let opened = namespace::inside(&path, || Sockets::open(container.port));
                let mut sockets = opened.map_err(io::Error::other)??;
                sockets.is_in_use = container.is_in_use;
                let own = Some(container.upstream).filter(|servers| !servers.is_empty());
                server.serve(
                    container.id,
                    sockets,
                    own.map(|servers| Upstream::from_inside(servers, path)),
                );
            }
            Self::Forget(id) => server.forget(&id),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_has_only_the_difference_and_gives_the_new_zone() {
        let zone = |names: &[(&str, u8)]| Zone {
            names: (names.iter())
                .map(|(name, host)| ((1, (*name).to_owned()), vec![IpAddr::from([10, 0, 0, *host])]))
                .collect(),
            ..Zone::default()
        };
        let old = zone(&[("stays", 1), ("moves", 2), ("goes", 3)]);
        let new = zone(&[("stays", 1), ("moves", 4), ("comes", 5)]);
        let change = ZoneChange::between(&old, &new);
        assert_eq!(change.names.len(), 3);
        assert_eq!(change.applied_to(&old), new);
        assert_eq!(ZoneChange::between(&new, &new), ZoneChange::default());
    }
}

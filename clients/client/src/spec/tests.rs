//! Tests: specs that come back unchanged, requests of real clients, and requests that are refused.

mod clients;
mod refusals;
mod round_trip;
pub(crate) mod variants;

use std::sync::Arc;

use model::object::{Config, Meta, Network, Secret};
use model::spec::{ConfigSpec, NetworkSpec, SecretSpec};
use model::{ConfigId, NetworkId, SecretId};

use super::Names;

/// The objects of a cluster.
struct Cluster {
    networks: Vec<Arc<Network>>,
    secrets: Vec<Arc<Secret>>,
    configs: Vec<Arc<Config>>,
}

impl Cluster {
    /// Networks `shop` (7) and `vault` (8, encrypted), the secret `key` (3) and the config `conf` (4).
    fn new() -> Self {
        let network = |id, name: &str, options: &[&str]| {
            let spec = NetworkSpec {
                name: name.into(),
                driver: "overlay".into(),
                options: options.iter().map(|o| ((*o).into(), String::new())).collect(),
                ..NetworkSpec::default()
            };
            Arc::new(Network {
                owner: None,
                id: NetworkId(id),
                meta: Meta::default(),
                spec,
                subnets: Vec::new(),
                vni: 1,
            })
        };
        let secret = SecretSpec {
            name: "key".into(),
            ..SecretSpec::default()
        };
        let config = ConfigSpec {
            name: "conf".into(),
            ..ConfigSpec::default()
        };
        Self {
            networks: vec![network(7, "shop", &[]), network(8, "vault", &["encrypted"])],
            secrets: vec![Arc::new(Secret {
                owner: None,
                is_earlier: false,
                id: SecretId(3),
                meta: Meta::default(),
                spec: Arc::new(secret),
            })],
            configs: vec![Arc::new(Config {
                owner: None,
                is_earlier: false,
                id: ConfigId(4),
                meta: Meta::default(),
                spec: Arc::new(config),
            })],
        }
    }

    fn names(&self) -> Names<'_> {
        Names {
            networks: &self.networks,
            secrets: &self.secrets,
            configs: &self.configs,
        }
    }
}

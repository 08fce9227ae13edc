//! Objects for the small tests of this crate. Tests that need a running cluster are in `manager/core-tests`.

use model::ids::IdSource;
use model::object::{Meta, Node, NodeDescription, NodeSpec, NodeStatus, Object};
use model::spec::{Platform, ServiceMode, ServiceSpec};
use model::{Bytes, Level, NanoCpus, NodeId, Timestamp};

use super::State;
use crate::admit::{self, ClusterRequest};
use crate::txn::Action;

/// Creates a worker node that is ready.
pub(crate) fn node(id: u128, hostname: &str) -> Node {
    Node {
        id: NodeId(id),
        meta: Meta::default(),
        spec: NodeSpec::default(),
        description: NodeDescription {
            hostname: hostname.into(),
            platform: Platform {
                os: "linux".into(),
                arch: "amd64".into(),
            },
            cpus: NanoCpus(4_000_000_000),
            memory: Bytes(8 << 30),
            ..NodeDescription::default()
        },
        identity: Default::default(),
        status: NodeStatus::ready(),
    }
}

/// Creates the spec of the service `web`.
pub(crate) fn spec(image: &str, replicas: u32) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: "web".into(),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    spec.task.container.image = image.into();
    spec
}

/// The state of a new cluster with the manager 99 and the worker 1.
pub(crate) fn new_cluster() -> State {
    struct Counter(u128);
    impl IdSource for Counter {
        fn next_id(&mut self) -> u128 {
            self.0 += 1;
            self.0
        }
    }
    let mut request = ClusterRequest::default();
    request.description.level = Level::OURS;
    let first = admit::init_cluster(
        &State::new(),
        &request,
        NodeId(99),
        Timestamp(0),
        &mut Counter(1_000),
    );
    let objects = first.expect("admitted").txn.actions.into_iter().map(|action| {
        let Action::Put(object) = action else {
            panic!("a new cluster only adds objects");
        };
        object
    });
    State::from_objects(1, objects.chain([Object::Node(node(1, "n1").into())]))
}

//! Tests of `nodes::descriptions`.

use manager_core::nodes::descriptions::DescriptionChanges;
use model::NodeId;
use model::object::PortInUse;
use model::spec::Protocol;

use crate::orchestrate::tests::Sim;

#[test]
fn a_change_is_written_once() {
    let port = |port| PortInUse {
        protocol: Protocol::Tcp,
        port,
        address: None,
        program: "sshd".into(),
    };
    let state = Sim::new(1).state;
    let mut told = DescriptionChanges::default();
    assert!(told.review(&state).is_empty());
    told.ports(NodeId(1), [].into());
    told.ports(NodeId(2), [port(22)].into());
    assert!(
        told.review(&state).is_empty(),
        "no change, and a node that is removed"
    );
    told.ports(NodeId(1), [port(23)].into());
    let (id, changed) = told.review(&state).remove(0);
    assert_eq!((id, &changed.ports_in_use), (NodeId(1), &[port(23)].into()));
    assert_eq!(changed.hostname, "n1");
    told.disk(NodeId(1), true);
    assert!(told.review(&state).remove(0).1.disk_is_short);
    told.forget(NodeId(1));
    assert!(told.review(&state).is_empty());
}

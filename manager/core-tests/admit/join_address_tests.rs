//! Tests of `admit::join_address`.

use manager_core::admit::join_address::JoinAddress::{Inner, Ipv6, Seen, Taken};
use manager_core::admit::join_address::choose;
use manager_core::txn::{Action, Txn};
use model::NodeId;
use model::object::{Node, Object};

use crate::orchestrate::tests::Sim;

#[test]
fn a_source_that_the_host_lacks_is_that_of_a_router() {
    let mut sim = Sim::new(1);
    let mut other = Node::clone(sim.state.node(NodeId(1)).unwrap());
    other.description.address = "10.0.0.1:7".into();
    let mut txn = Txn::default();
    txn.actions.push(Action::Put(Object::Node(other.into())));
    sim.commit(txn);
    for (seen, own, wanted) in [
        ("192.0.2.2:7", "10.0.0.2 192.0.2.2", Seen),
        (
            "192.0.2.2:7",
            "fd00::2 10.0.0.2 172.17.0.1",
            Inner("10.0.0.2:7".into()),
        ),
        ("192.0.2.2:7", "10.0.0.1", Taken("10.0.0.1:7".into())),
        ("192.0.2.2:7", "", Seen),
        ("127.0.0.1:7", "10.0.0.2", Seen),
        ("[fd00::2]:7", "fd00::2", Ipv6),
    ] {
        let own = Vec::from_iter(own.split_whitespace().map(String::from));
        assert_eq!(choose(&sim.state, NodeId(2), seen.parse().unwrap(), &own), wanted);
    }
}

//! What later deploys keep of the first one.

use std::sync::Arc;

use model::object::{Volume, VolumeOwner};
use model::spec::{GENERATED_LABEL, Generated, VolumeScope};

use super::*;
use crate::state::Scratch;

fn rendered(password: &str, wish: Generated) -> StackSpec {
    let mut stack = shop("one", password);
    stack.secrets[0]
        .labels
        .insert(GENERATED_LABEL.into(), wish.as_str().into());
    stack
}

#[test]
fn a_generated_secret_changes_only_on_request() {
    let mut sim = Sim::new(2);
    sim.deploys(rendered("a", Generated::Keep), false);
    assert_eq!(told(&sim.deploys(rendered("b", Generated::Keep), true)), "");
    assert_eq!(told(&sim.deploys(rendered("a", Generated::Ask), true)), "");
    assert!(refusal(sim.tries(rendered("c", Generated::Ask), false)).contains("--keep-secrets"));
    sim.deploys(rendered("d", Generated::Replace), false);
    assert_eq!(sim.files_of("shop_db").1, "d");
    sim.goes_back(None);
    assert_eq!(sim.files_of("shop_db").1, "a");
}

#[test]
fn a_generated_secret_lasts_as_long_as_the_volumes() {
    let mut sim = Sim::new(2);
    sim.deploys(rendered("a", Generated::Keep), false);
    sim.removes_shop();
    sim.deploys(rendered("b", Generated::Keep), false);
    sim.goes_back(Some(StackPoint::Revision(1)));
    assert_eq!(sim.files_of("shop_db").1, "b");

    let mut scratch = Scratch::new(&sim.state);
    scratch.put(Object::Volume(Arc::new(Volume {
        owner: Some(VolumeOwner::Stack("shop".into())),
        scope: VolumeScope::Cluster,
        ..crate::state::volumes::blank(&sim.state, "data".into())
    })));
    sim.admit(Ok(Admitted::new(scratch, Vec::new())));
    sim.removes_shop();
    sim.now = sim.now + STACK_HISTORY_AGE;
    sim.run(15);
    assert!(sim.state.stack("shop").is_none());
    sim.deploys(rendered("c", Generated::Keep), false);
    assert_eq!(sim.files_of("shop_db").1, "b");
    sim.admit(admit::purge_stacks(&sim.state, &["shop".into()]));
    assert_eq!(sim.state.secrets().count(), 0);
}

//! Tests of `access::registries`.

use manager_core::access::{Sight, login_for_lookup};
use model::access::{Rights, Role};

#[test]
fn a_lookup_gets_only_a_login_with_which_its_user_may_deploy() {
    let sim = crate::access::check_write_tests::cluster();
    for row @ (role, stack, image, wanted) in [
        (Role::Deploy, Some("blog"), "registry.test/blog/web:1", true),
        (Role::Operate, Some("blog"), "registry.test/blog/web:1", false),
        (Role::Admin, Some("shop"), "registry.test/blog/web:1", false),
        (Role::Deploy, Some("blog"), "company.test/a", false),
        (Role::Deploy, None, "company.test/a", false),
        (Role::Admin, None, "company.test/a", true),
    ] {
        let rights = Rights::everywhere(role);
        let login = login_for_lookup(Sight::new(&sim.state, &rights), stack, image);
        assert_eq!(login.is_some(), wanted, "{row:?}");
    }
}

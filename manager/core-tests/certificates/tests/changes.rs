//! Changes of directories, accounts, secrets and wildcards, none of which may cost a good certificate.

use manager_core::certificates::accounts::SPARE_ACCOUNTS_MAX;
use manager_core::certificates::choice::{HANDOVER, SPARES_MAX};
use manager_core::certificates::outcome::HOURLY_REFUSALS_MAX;
use manager_core::certificates::sources::COPY_MAX;
use model::object::{Meta, Object, Secret};
use model::spec::{RouteProtocol, RouteTls, SecretSpec};

use super::*;

const PUBLIC: &str = AcmeSettings::LETS_ENCRYPT;
const STAGING: &str = AcmeSettings::LETS_ENCRYPT_STAGING;

impl World {
    fn served(&self, name: &str) -> String {
        self.sim.state.served_certificates()[name].chain.clone()
    }

    fn account(&self) -> String {
        self.sim.state.issuers().unwrap().account.clone().unwrap().url
    }

    /// Changes the directory, and returns the calls that follow.
    fn move_to(&mut self, directory: &str) -> String {
        self.use_directory(directory);
        self.now()
    }

    fn finish_jobs(&mut self) {
        for _ in 0..4 {
            self.now();
            self.sim.run(5);
        }
    }

    /// Gives the first route a secret with a certificate for 90 days.
    fn give_secret(&mut self, chain: &str, is_trusted: bool) {
        let secret = Secret {
            id: model::SecretId(7000),
            meta: Meta::default(),
            owner: None,
            is_earlier: false,
            spec: SecretSpec {
                name: "pem".into(),
                data: chain.into(),
                ..SecretSpec::default()
            }
            .into(),
        };
        let mut scratch = manager_core::state::Scratch::new(&self.sim.state);
        scratch.put(Object::Secret(secret.into()));
        self.sim.commit(scratch.into_txn());
        self.sim
            .update(|spec| spec.routes[0].tls = RouteTls::Secret("pem".into()));
        let signed = SignedChain {
            chain: chain.into(),
            secret: Some("pem".into()),
            is_trusted,
            expires_at: self.wall + 90 * DAY,
            renew_at: self.wall + 60 * DAY,
            ..SignedChain::default()
        };
        self.planner.read_routes(&self.sim.state);
        self.planner
            .read_secrets(&self.sim.state, |_, _| Some(signed.clone()));
    }

    fn route_without_secrets(&mut self, names: &[&str]) {
        self.route(names);
        self.planner.read_secrets(&self.sim.state, |_, _| None);
    }

    fn with_wildcard() -> Self {
        let mut world = Self::new(&[WILDCARD, SHOP]);
        world.use_dns_job("exit");
        world.use_directory(DIRECTORY);
        world.finish_jobs();
        world
    }
}

#[test]
fn a_trial_of_staging_costs_no_certificate_and_no_account() {
    let mut world = World::with_acme(&[SHOP]);
    world.now();
    let (good, account) = (world.served(SHOP), world.account());
    for directory in [STAGING, DIRECTORY, "", STAGING, DIRECTORY] {
        world.move_to(directory);
        assert_eq!(world.served(SHOP), good);
        assert_eq!(world.status(SHOP).note.is_empty(), directory == DIRECTORY);
    }
    assert_eq!(world.issues(SHOP), 2);
    assert_eq!(world.account(), account);
}

#[test]
fn a_worse_signer_takes_over_at_the_end_or_on_request_but_staging_not_on_request() {
    for (directory, is_requested, issuer) in [
        (DIRECTORY, false, DIRECTORY),
        (DIRECTORY, true, DIRECTORY),
        ("", false, "cluster"),
        ("", true, "cluster"),
        (STAGING, false, STAGING),
        (STAGING, true, PUBLIC),
    ] {
        let mut world = World::new(&[SHOP]);
        world.move_to(PUBLIC);
        world.move_to(directory);
        world.after(90 * DAY - HANDOVER - MINUTE);
        assert_eq!(world.status(SHOP).issuer, PUBLIC);
        assert_eq!(world.plan().wake, Some(world.wall + MINUTE));
        if is_requested {
            world.sim.admit(renew_as_admin(&world, SHOP));
        }
        world.after(MINUTE * u32::from(!is_requested));
        assert_eq!(world.status(SHOP).issuer, issuer, "{directory} {is_requested}");
    }
}

#[test]
fn spare_certificates_and_accounts_have_bounds() {
    let mut world = World::new(&[SHOP]);
    for number in 0..SPARE_ACCOUNTS_MAX + 2 {
        assert_eq!(world.move_to(&format!("{DIRECTORY}{number}")), ISSUE);
    }
    assert_eq!(world.move_to(STAGING), ISSUE);
    assert_eq!(world.certificate(SHOP).spares.len(), SPARES_MAX);
    assert_eq!(
        world.sim.state.issuers().unwrap().spare_accounts.len(),
        SPARE_ACCOUNTS_MAX
    );
}

#[test]
fn each_external_account_has_its_account() {
    let rows = [
        // The directory, the key id of the request, and the row that has registered the account.
        (PUBLIC, None, 0),
        (DIRECTORY, Some("old"), 1),
        (DIRECTORY, Some("new"), 2),
        (PUBLIC, None, 0),
        (DIRECTORY, None, 2),
        (DIRECTORY, Some("old"), 1),
        (DIRECTORY, Some(""), 1),
    ];
    let (mut world, mut accounts) = (World::new(&[]), Vec::new());
    for (directory, kid, first) in rows {
        world.set(&AcmeChanges {
            directory: Some(directory.into()),
            eab_kid: kid.map(String::from),
            eab_key: kid.map(|kid| Confidential(kid.into())),
            ..AcmeChanges::default()
        });
        world.now();
        accounts.push(world.account());
        assert_eq!(
            accounts.iter().position(|url| *url == world.account()),
            Some(first),
            "{accounts:?}"
        );
    }
}

#[test]
fn a_late_registration_does_not_replace_the_account() {
    let mut world = World::with_acme(&[]);
    world.now();
    let late = AcmeAccount {
        directory: STAGING.into(),
        url: "late".into(),
        ..AcmeAccount::default()
    };
    world.write_issuer(&IssuerOutcome::Registered(late));
    assert_ne!(world.account(), "late");
    world.move_to(STAGING);
    assert_eq!(world.account(), "late");
}

#[test]
fn a_wildcard_serves_the_names_below_it_also_after_its_route_is_gone() {
    let (mut world, review) = (World::with_wildcard(), "pr-7.example.com");
    world.route(&[WILDCARD, SHOP, review]);
    world.step();
    assert_eq!(
        world.served(review),
        world.served(WILDCARD),
        "no stand-in comes first"
    );
    world.route(&[WILDCARD, SHOP]);
    world.after(60 * DAY);
    world.finish_jobs();
    assert!(world.sim.state.certificate(review).is_none());
    assert_eq!((world.orders.len(), world.issues(WILDCARD)), (2, 2));
    let renewed = world.served(WILDCARD);
    world.route(&[SHOP]);
    world.now();
    assert_eq!(world.served(SHOP), renewed);
    assert_eq!(world.after(60 * DAY), ISSUE);
}

#[test]
fn a_name_orders_its_own_certificate_before_that_of_a_failing_wildcard_ends() {
    let mut world = World::with_wildcard();
    world.failing = Some(("Order { methods: [Dns]", FailureCause::Refused));
    for (days, issues) in [(60_u32, 0), (1, 0), (1, 0), (12, 0), (1, 1)] {
        world.after(DAY * days);
        assert_eq!(world.issues(SHOP), issues);
    }
    assert_ne!(world.served(SHOP), world.served(WILDCARD));
}

#[test]
fn the_port_for_users_never_gets_the_key_of_a_wildcard() {
    let mut world = World::with_wildcard();
    world.route(&[]);
    world.sim.admit(manager_core::access::update_api(
        &world.sim.state,
        Some(SHOP),
        None,
    ));
    world.planner.read_routes(&world.sim.state);
    assert_eq!(world.now(), ISSUE);
}

#[test]
fn only_a_trusted_secret_of_a_wildcard_saves_the_orders_below_it() {
    for (is_trusted, calls) in [(true, ""), (false, ISSUE)] {
        let mut world = World::new(&[WILDCARD, SHOP]);
        world.give_secret("bought", is_trusted);
        assert_eq!(world.move_to(PUBLIC), calls);
        assert_eq!(world.served(SHOP) == "bought", is_trusted);
        assert_eq!(world.after(60 * DAY), ISSUE);
        assert_eq!(world.status(SHOP).issuer, PUBLIC);
    }
}

#[test]
fn the_certificate_of_a_secret_serves_until_the_signer_has_one_as_good() {
    for (directory, is_trusted, issuer) in [
        (PUBLIC, true, PUBLIC),
        (DIRECTORY, false, DIRECTORY),
        (STAGING, false, "secret"),
        ("", true, "secret"),
        ("", false, "cluster"),
    ] {
        let mut world = World::new(&[SHOP]);
        world.give_secret("bought", is_trusted);
        assert_eq!(world.move_to(directory), "");
        assert!(renew_as_admin(&world, SHOP).is_err());
        world.route_without_secrets(&[SHOP]);
        assert_eq!(world.served(SHOP), "bought", "the nodes have it already");
        world.now();
        assert_eq!(world.status(SHOP).issuer, issuer);
        world.route(&[]);
        world.now();
        assert!(
            world
                .sim
                .state
                .certificates()
                .flat_map(|c| c.chains())
                .all(|signed| signed.secret.is_none())
        );
    }
}

#[test]
fn an_issued_certificate_outlasts_a_secret_and_a_huge_secret_is_not_copied() {
    let mut world = World::with_acme(&[SHOP]);
    world.now();
    let issued = world.served(SHOP);
    world.give_secret("bought", false);
    assert_eq!(world.now() + &world.after(40 * DAY), "");
    world.route_without_secrets(&[SHOP]);
    world.now();
    assert_eq!(world.served(SHOP), issued);

    let mut world = World::new(&[SHOP]);
    world.give_secret(&"x".repeat(COPY_MAX + 1), true);
    world.now();
    assert!(world.sim.state.certificate(SHOP).is_none());
}

#[test]
fn the_cluster_signs_for_any_host_and_nobody_for_a_passthrough() {
    let mut world = World::with_acme(&[SHOP, "*"]);
    world.sim.update(|spec| {
        for route in spec.routes.iter_mut().filter(|route| route.host == SHOP) {
            (route.protocol, route.tls) = (RouteProtocol::Tcp, RouteTls::Passthrough);
        }
    });
    world.sim.settle();
    world.planner.read_routes(&world.sim.state);
    assert_eq!(world.now(), "");
    assert_eq!(
        Vec::from_iter(world.sim.state.served_certificates().into_keys()),
        ["*"]
    );
}

#[test]
fn a_host_keeps_its_certificate_until_its_tasks_serve_a_passthrough() {
    let mut world = World::with_acme(&[SHOP]);
    world.sim.scale(2);
    world.sim.run(10);
    assert_eq!(world.now(), ISSUE);
    let chain = world.served(SHOP);
    let passed = (RouteProtocol::Tcp, RouteTls::Passthrough);
    let http = (Route::default().protocol, RouteTls::Auto);
    for (name, image, kind, is_served) in [
        ("a rollout that hangs", "unready", passed.clone(), true),
        ("a complete rollout", "b", passed, false),
        ("the way back", "a", http, true),
    ] {
        world.sim.update(|spec| {
            crate::orchestrate::tests::image(image)(spec);
            (spec.routes[0].protocol, spec.routes[0].tls) = kind;
        });
        world.sim.run(30);
        // A new leader knows only the log.
        world.planner = CertificatePlanner::new(&world.sim.state, world.wall);
        assert!(!world.now().contains("Order"), "{name}");
        let served = world.sim.state.served_certificates();
        assert_eq!(
            served.get(SHOP).map(|c| &c.chain),
            is_served.then_some(&chain),
            "{name}"
        );
    }
}

#[test]
fn only_many_refusals_slow_a_name_down_to_one_attempt_a_day() {
    let mut world = World::with_acme(&[SHOP]);
    for (cause, attempts, wait) in [
        (FailureCause::Unresolved, HOURLY_REFUSALS_MAX, 5 * MINUTE),
        (FailureCause::Refused, HOURLY_REFUSALS_MAX - 1, 60 * MINUTE),
        (FailureCause::Refused, 1, DAY),
    ] {
        world.failing = Some(("Order", cause));
        for _ in 0..attempts {
            assert_eq!(world.after(60 * MINUTE), "Order");
        }
        assert_eq!(world.status(SHOP).retry_at, Some(world.wall + wait));
    }
}

#[test]
fn a_failed_request_for_a_renewal_does_not_pass_to_a_worse_signer() {
    for directory in ["", DIRECTORY] {
        let mut world = World::new(&[SHOP]);
        world.move_to(PUBLIC);
        world.failing = Some(("Order", FailureCause::Refused));
        world.sim.admit(renew_as_admin(&world, SHOP));
        assert_eq!(world.now(), "Order");
        world.failing = None;
        world.move_to(directory);
        assert_eq!(world.status(SHOP).issuer, PUBLIC);
    }
}

#[test]
fn a_name_does_not_wait_for_the_rate_limit_of_its_wildcard() {
    let mut world = World::new(&[WILDCARD, SHOP]);
    world.use_dns_job("exit");
    world.failing = Some(("Order { methods: [Dns]", FailureCause::Unavailable(Some(DAY))));
    assert_eq!(world.move_to(DIRECTORY), "Order");
    assert_eq!(world.after(5 * MINUTE), ISSUE);
}

#[test]
fn a_name_below_a_wildcard_renews_its_own_certificate_while_that_serves() {
    let mut world = World::new(&[WILDCARD, SHOP]);
    world.move_to(PUBLIC);
    world.after(50 * DAY);
    world.give_secret("bought", true);
    assert_eq!(world.after(DAY), "AskRenewal");
    assert_eq!(world.after(10 * DAY), ISSUE);
}

#[test]
fn a_new_account_waits_for_the_calls_of_the_unknown_one() {
    let mut world = World::with_acme(&[SHOP]);
    world.now();
    world.sim.admit(renew_as_admin(&world, SHOP));
    assert!(matches!(world.plan().steps[..], [(_, AcmeStep::Call(_))]));
    let mut scratch = manager_core::state::Scratch::new(&world.sim.state);
    manager_core::certificates::outcome::edit_issuers(&mut scratch, |issuers| issuers.account = None);
    let txn = scratch.into_txn();
    world.sim.commit(txn);
    assert!(!world.plan().registers);
    let late = CertificateOutcome::Failed(world.failure(FailureCause::UnknownAccount));
    world.planner.finished(SHOP, &late, world.wall);
    assert!(world.plan().registers);
}

#[test]
fn the_role_deploy_renews_but_ends_no_wait() {
    for (cause, pauses) in [
        (FailureCause::Unavailable(Some(DAY)), true),
        (FailureCause::Refused, false),
    ] {
        let mut world = World::with_acme(&[SHOP]);
        world.failing = Some(("Order", cause));
        world.now();
        let [operate, deploy] = [Role::Operate, Role::Deploy].map(|role| {
            let rights = Rights::everywhere(role);
            manager_core::access::decide_as(&world.sim.state, &rights, Role::Deploy, |state| {
                manager_core::certificates::renew_as(state, SHOP, &rights, world.wall, |_| None)
            })
        });
        assert!(operate.is_err());
        assert_eq!(world.sim.admit(deploy).warnings.len(), 1);
        assert_eq!(world.sim.state.issuers().unwrap().paused_until.is_some(), pauses);
        let failure = world.certificate(SHOP).failure.clone().unwrap();
        assert!(failure.retry_at > world.wall);
    }
}

#[test]
fn a_trusted_default_certificate_serves_its_names_until_the_signer_has_one_as_good() {
    for (other, is_trusted) in [
        ("other.test", true),
        ("other.test", false),
        ("*.example.com", true),
    ] {
        let mut world = World::new(&[other, SHOP]);
        world.give_secret("other", false);
        let changes = admit::ClusterChanges {
            balancer: Some(admit::BalancerChanges {
                default_certificate: Some("pem".into()),
                ..admit::BalancerChanges::default()
            }),
            ..admit::ClusterChanges::default()
        };
        world
            .sim
            .admit(admit::update_cluster(&world.sim.state, None, &changes));
        let signed = SignedChain {
            chain: "default".into(),
            secret: Some("pem".into()),
            is_trusted,
            expires_at: world.wall + 90 * DAY,
            ..SignedChain::default()
        };
        world
            .planner
            .read_secrets(&world.sim.state, |_, _| Some(signed.clone()));
        world.now();
        assert_eq!(world.served(SHOP) == "default", is_trusted);
        assert_eq!(world.move_to(PUBLIC), ISSUE);
        assert_eq!(world.status(SHOP).issuer, PUBLIC);
    }
}

#[test]
fn the_copies_of_the_default_certificate_go_with_the_setting() {
    for (directory, issuer) in [("", "cluster"), (DIRECTORY, DIRECTORY)] {
        let mut world = World::new(&["other.test"]);
        // A copy may be from an earlier version of the secret.
        world.give_secret("newer", true);
        world.route_without_secrets(&[SHOP]);
        let set = |world: &mut World, name: &str| {
            let changes = admit::ClusterChanges {
                balancer: Some(admit::BalancerChanges {
                    default_certificate: Some(name.into()),
                    ..admit::BalancerChanges::default()
                }),
                ..admit::ClusterChanges::default()
            };
            let decision = admit::update_cluster(&world.sim.state, None, &changes);
            world.sim.admit(decision).warnings.concat()
        };
        set(&mut world, "pem");
        let signed = SignedChain {
            chain: "default".into(),
            secret: Some("pem".into()),
            is_trusted: true,
            expires_at: world.wall + 90 * DAY,
            ..SignedChain::default()
        };
        world
            .planner
            .read_secrets(&world.sim.state, |_, _| Some(signed.clone()));
        world.move_to(directory);
        set(&mut world, "pem");
        assert_eq!(world.served(SHOP), "default");
        assert!(set(&mut world, "").contains(SHOP));
        world.now();
        assert_eq!(world.status(SHOP).issuer, issuer);
    }
}

#[test]
fn only_an_administrator_replaces_a_young_certificate_of_an_authority() {
    for (directory, role, days, wanted) in [
        (DIRECTORY, Role::Deploy, 6, false),
        (DIRECTORY, Role::Deploy, 7, true),
        (DIRECTORY, Role::Admin, 0, true),
        ("", Role::Deploy, 0, true),
    ] {
        let mut world = World::new(&[SHOP]);
        world.move_to(directory);
        let (rights, now) = (Rights::everywhere(role), world.wall + DAY * days);
        let decision = renew_as(&world.sim.state, SHOP, &rights, now, |_| Some(world.wall));
        assert_eq!(decision.is_ok(), wanted, "{directory} {role:?} {days}");
    }
}

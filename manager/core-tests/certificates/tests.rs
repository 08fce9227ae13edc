//! Tables for the steps of certificates, and a seeded model of an authority with leaders that die at each step.

mod changes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager_core::certificates::dns_job::JOB_TIME_MAX;
use manager_core::certificates::planner::{CALLS_MAX, FRUITLESS_MAX, LOCAL_STEPS_MAX, PACE_MAX};
use manager_core::certificates::step::{CONFIRMATION_WAIT_MAX, ORDER_AGE_MAX, UNUSED_AGE_MAX};
use manager_core::certificates::{
    AcmeCall, AcmeChanges, AcmeStep, AttemptFailure, CertificateOutcome, CertificatePlan, CertificatePlanner,
    CertificateStatus, FailureCause, IssuerOutcome, LeaderClocks, record, record_issuer, renew_as, status,
    update_acme,
};
use manager_core::{admit, events};
use model::Timestamp;
use model::access::{Rights, Role};
use model::object::{
    AcmeAccount, AcmeChallenge, AcmeOrder, AcmeSettings, Authority, Certificate, ChallengeMethod,
    Confidential, Kind, SignedChain,
};
use model::spec::{Route, ServiceSpec};

use crate::orchestrate::tests::{Sim, spec};

const DIRECTORY: &str = "https://ca.example.com/directory";
const SHOP: &str = "shop.example.com";
const WILDCARD: &str = "*.example.com";
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A cluster, its leader, and an authority.
struct World {
    sim: Sim,
    planner: CertificatePlanner,
    /// The wall clock, which is far ahead of the log.
    wall: Timestamp,
    /// The tokens that the nodes have confirmed to this leader; `None`: they confirm each one at once.
    confirmed: Option<BTreeSet<String>>,
    /// For each order of the authority: its name, and whether it was finalized.
    orders: Vec<(String, bool)>,
    /// The calls that fail: those whose `Debug` form begins so.
    failing: Option<(&'static str, FailureCause)>,
    window: Option<(Timestamp, Timestamp)>,
    /// The calls that were made.
    calls: Vec<String>,
    /// Decides after each call whether its leader dies, or its answer is lost. Zero: neither happens.
    seed: u64,
    deaths: BTreeSet<String>,
}

impl World {
    fn new(names: &[&str]) -> Self {
        let (sim, wall) = (Sim::new(1), Timestamp(1_900_000_000_000));
        let mut world = Self {
            planner: CertificatePlanner::new(&sim.state, wall),
            sim,
            wall,
            confirmed: None,
            orders: Vec::new(),
            failing: None,
            window: None,
            calls: Vec::new(),
            seed: 0,
            deaths: BTreeSet::new(),
        };
        world.sim.create(spec("a", 0));
        world.route(names);
        world
    }

    fn with_acme(names: &[&str]) -> Self {
        let mut world = Self::new(names);
        world.use_directory(DIRECTORY);
        world
    }

    fn route(&mut self, names: &[&str]) {
        let route = |host: &&str| Route {
            host: (*host).into(),
            port: 80,
            ..Route::default()
        };
        self.sim
            .update(|spec| spec.routes = names.iter().map(route).collect());
        self.planner.read_routes(&self.sim.state);
    }

    fn set(&mut self, changes: &AcmeChanges) {
        self.sim.admit(update_acme(&self.sim.state, changes));
    }

    fn use_directory(&mut self, directory: &str) {
        self.set(&AcmeChanges {
            directory: Some(directory.into()),
            ..AcmeChanges::default()
        });
    }

    fn set_drill(&mut self, is_drill: bool) {
        let mut cluster = (**self.sim.state.cluster().unwrap()).clone();
        cluster.is_drill = is_drill;
        let mut scratch = manager_core::state::Scratch::new(&self.sim.state);
        scratch.put(model::object::Object::Cluster(cluster.into()));
        let txn = scratch.into_txn();
        self.sim.commit(txn);
    }

    fn use_dns_job(&mut self, image: &str) {
        self.sim.create(ServiceSpec {
            name: "dns".into(),
            ..spec(image, 0)
        });
        self.set(&AcmeChanges {
            dns_job: Some("dns".into()),
            ..AcmeChanges::default()
        });
    }

    fn certificate(&self, name: &str) -> &Certificate {
        self.sim.state.certificate(name).unwrap()
    }

    fn status(&self, name: &str) -> CertificateStatus {
        status(&self.sim.state, name).unwrap()
    }

    fn issues(&self, name: &str) -> usize {
        self.orders
            .iter()
            .filter(|order| **order == (name.into(), true))
            .count()
    }

    fn jobs(&self) -> Vec<&ServiceSpec> {
        let all = self.sim.state.services().map(|service| &*service.spec);
        all.filter(|spec| spec.name.starts_with("acme-")).collect()
    }

    fn draw(&mut self, end: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005);
        (self.seed >> 33) % end
    }

    fn signed(&self, directory: Option<String>) -> CertificateOutcome {
        let signed = SignedChain {
            chain: format!("{directory:?} {}", self.sim.state.index()),
            key: Confidential("s3cret".into()),
            directory,
            expires_at: self.wall + 90 * DAY,
            ..SignedChain::default()
        };
        CertificateOutcome::Issued {
            signed,
            valid_from: self.wall,
        }
    }

    fn failure(&self, cause: FailureCause) -> AttemptFailure {
        let generation = self.sim.state.issuers().unwrap().generation;
        AttemptFailure {
            cause,
            message: "no\nluck".into(),
            generation,
        }
    }

    /// What the authority does at a call.
    fn answer(&mut self, name: &str, call: &AcmeCall) -> CertificateOutcome {
        let (state, text) = (self.sim.state.clone(), format!("{call:?}"));
        self.calls.push(text.clone());
        if let Some((_, cause)) = self.failing.filter(|(which, _)| text.starts_with(which)) {
            return CertificateOutcome::Failed(self.failure(cause));
        }
        let order = self.certificate(name).order.clone().unwrap_or_default();
        match call {
            AcmeCall::Order { methods, .. } => {
                let number = self.orders.len().to_string();
                self.orders.push((name.into(), false));
                let challenge = AcmeChallenge {
                    method: methods[0],
                    token: number.clone(),
                    ..AcmeChallenge::default()
                };
                let order = AcmeOrder {
                    account: state.issuers().unwrap().account.clone().unwrap().url,
                    url: number.clone(),
                    key: Confidential("s3cret".into()),
                    challenge: Some(challenge),
                    since: self.wall,
                };
                let dns_value = (methods[0] == ChallengeMethod::Dns).then_some(number);
                CertificateOutcome::Ordered { order, dns_value }
            }
            AcmeCall::Validate => {
                let has_record = |job: &&ServiceSpec| {
                    job.task
                        .container
                        .env
                        .contains(&format!("ACME_VALUE={}", order.url))
                        && self
                            .sim
                            .tasks(&job.name)
                            .iter()
                            .any(|task| task.status.state.is_terminal())
                };
                let is_served = state.served_certificates()[name].challenge.is_some();
                assert!(
                    is_served || self.jobs().iter().any(has_record),
                    "nobody answers the challenge"
                );
                CertificateOutcome::Validated
            }
            AcmeCall::Finalize => {
                self.orders[order.url.parse::<usize>().unwrap()].1 = true;
                self.signed(Some(state.acme().unwrap().directory.clone()))
            }
            AcmeCall::AskRenewal => CertificateOutcome::RenewalWindow {
                window: self.window,
                ask_after: None,
            },
        }
    }

    fn plan(&mut self) -> CertificatePlan {
        let clocks = LeaderClocks {
            wall: self.wall,
            log: self.sim.now,
        };
        let has = |token: &str| {
            self.confirmed
                .as_ref()
                .is_none_or(|tokens| tokens.contains(token))
        };
        self.planner.plan(&self.sim.state, &has, clocks)
    }

    fn write_issuer(&mut self, outcome: &IssuerOutcome) {
        self.sim
            .admit(Ok(record_issuer(&self.sim.state, outcome, self.wall)));
    }

    /// Carries out one plan. Returns whether it had work.
    fn step(&mut self) -> bool {
        let plan = self.plan();
        let has_work = plan.needs_authority || plan.registers || !plan.steps.is_empty();
        if plan.needs_authority {
            self.write_issuer(&IssuerOutcome::Created(Authority::default()));
        }
        if plan.registers {
            let AcmeSettings {
                directory,
                email,
                eab_kid,
                ..
            } = self.sim.state.acme().unwrap().clone();
            self.write_issuer(&match self.failing {
                Some(("Register", cause)) => IssuerOutcome::Failed(self.failure(cause)),
                _ => IssuerOutcome::Registered(AcmeAccount {
                    url: format!("{directory}/{}", self.sim.state.index()),
                    eab_kid,
                    directory,
                    email,
                    ..AcmeAccount::default()
                }),
            });
            self.planner.registered();
        }
        for (name, step) in plan.steps {
            let (mut outcome, kind) = match &step {
                AcmeStep::Wait(_) => unreachable!("a plan has no waits"),
                AcmeStep::Sign => (self.signed(None), "Sign".into()),
                AcmeStep::Record(outcome) => (outcome.clone(), format!("{outcome:?}")),
                AcmeStep::Call(call) => (self.answer(&name, call), format!("{call:?}")),
            };
            match self.draw(8) {
                1 | 2 => {
                    self.deaths
                        .extend(kind.split([' ', '(']).next().map(String::from));
                    self.planner = CertificatePlanner::new(&self.sim.state, self.wall);
                    self.confirmed = Some(BTreeSet::new());
                    return true;
                }
                3 if matches!(step, AcmeStep::Call(_)) => {
                    outcome = CertificateOutcome::Failed(self.failure(FailureCause::Unavailable(None)));
                }
                _ => {}
            }
            let admitted = record(
                &self.sim.state,
                &name,
                &outcome,
                (self.wall, self.sim.now),
                &mut self.sim.ids,
            );
            self.sim.commit(admitted.txn);
            self.planner.finished(&name, &outcome, self.wall);
        }
        has_work
    }

    /// Lets time pass, and works until a plan is empty. Returns the first words of the calls.
    fn after(&mut self, time: Duration) -> String {
        self.wall = self.wall + time;
        assert!((0..1000).any(|_| !self.step()), "the plans never end");
        let calls = std::mem::take(&mut self.calls);
        calls
            .iter()
            .filter_map(|call| call.split(' ').next())
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn now(&mut self) -> String {
        self.after(Duration::ZERO)
    }
}

const ISSUE: &str = "Order Validate Finalize";

fn renew_as_admin(world: &World, name: &str) -> Result<admit::Admitted, admit::Refusal> {
    let rights = Rights::everywhere(Role::Admin);
    renew_as(&world.sim.state, name, &rights, world.wall, |_| None)
}

#[test]
fn each_name_has_its_signer() {
    for (directory, names, by_acme) in [
        ("", &[SHOP][..], false),
        (AcmeSettings::LETS_ENCRYPT, &[SHOP, WILDCARD, "test.com"], true),
        (
            AcmeSettings::LETS_ENCRYPT,
            &["a.test", "*.a.internal", "nas", "nas.home.arpa"],
            false,
        ),
        (DIRECTORY, &["a.test", "nas"], true),
        (
            DIRECTORY,
            &["*", "localhost", "a.localhost", "192.0.2.1", "[2001:db8::1]"],
            false,
        ),
    ] {
        let acme = AcmeSettings {
            directory: directory.into(),
            ..AcmeSettings::default()
        };
        assert!(
            names.iter().all(|name| acme.signs(name) == by_acme),
            "{directory}: {names:?}"
        );
    }
}

#[test]
fn without_acme_the_cluster_signs_and_renews_after_two_thirds() {
    let mut world = World::new(&[SHOP, WILDCARD]);
    assert_eq!(world.now(), "");
    let first = world.status(SHOP);
    assert_eq!((&*first.issuer, first.is_stand_in), ("cluster", false));
    assert_eq!(world.plan().wake, Some(world.wall + 60 * DAY));
    world.after(59 * DAY);
    assert_eq!(world.status(SHOP), first);
    world.after(DAY);
    assert_eq!(world.status(SHOP).expires_at, Some(world.wall + 90 * DAY));
    world.route(&[SHOP]);
    world.now();
    assert!(
        world.sim.state.certificate(WILDCARD).is_none(),
        "it costs nothing to sign again"
    );
}

#[test]
fn the_validation_waits_for_the_nodes_but_not_for_ever() {
    for is_confirmed in [true, false] {
        let mut world = World::with_acme(&[SHOP]);
        world.confirmed = Some(BTreeSet::new());
        assert_eq!(world.now(), "Order");
        assert!(world.status(SHOP).is_stand_in && world.status(SHOP).is_ordering);
        assert_eq!(world.after(CONFIRMATION_WAIT_MAX / 2), "");
        world.planner = CertificatePlanner::new(&world.sim.state, world.wall);
        assert_eq!(
            world.after(CONFIRMATION_WAIT_MAX / 2),
            "",
            "a new leader asks again"
        );
        world.confirmed.take_if(|_| is_confirmed);
        let wait = CONFIRMATION_WAIT_MAX / 2 * u32::from(!is_confirmed);
        assert_eq!(world.after(wait), "Validate Finalize");
        assert_eq!(world.status(SHOP).issuer, DIRECTORY);
        assert_eq!(world.sim.state.served_certificates()[SHOP].challenge, None);
    }
}

#[test]
fn failures_back_off_and_leave_the_old_certificate() {
    let hour = Some(60 * MINUTE);
    for (call, cause, minutes, again) in [
        (
            "Validate",
            FailureCause::Refused,
            [1, 5, 20, 60, 60],
            "Order Validate",
        ),
        ("Order", FailureCause::Unresolved, [1, 5, 5, 5, 5], "Order"),
        ("Order", FailureCause::Unavailable(hour), [60; 5], "Order"),
        (
            "Order",
            FailureCause::Unavailable(Some(Duration::MAX)),
            [7 * 24 * 60; 5],
            "Order",
        ),
        ("Order", FailureCause::UnknownAccount, [1, 5, 20, 60, 60], "Order"),
        (
            "Finalize",
            FailureCause::Unavailable(None),
            [1, 5, 20, 60, 60],
            "Finalize",
        ),
    ] {
        let mut world = World::with_acme(&[SHOP]);
        assert_eq!(world.now(), ISSUE);
        let old = world.certificate(SHOP).issued.clone();
        world.failing = Some((call, cause));
        world.after(60 * DAY);
        for wait in minutes.map(|minutes| MINUTE * minutes) {
            assert_eq!(world.status(SHOP).retry_at, Some(world.wall + wait), "{cause:?}");
            assert_eq!(world.after(wait - Duration::from_secs(1)), "", "{cause:?}");
            assert_eq!(world.after(Duration::from_secs(1)), again, "{cause:?}");
        }
        assert_eq!(
            (world.status(SHOP).error, &world.certificate(SHOP).issued),
            ("no luck".into(), &old)
        );
        world.failing = None;
        world.sim.admit(renew_as_admin(&world, "SHOP.example.com"));
        assert!(world.now().ends_with("Finalize"), "{cause:?}");
        assert_eq!((world.status(SHOP).failures, world.issues(SHOP)), (0, 2));
    }
}

#[test]
fn a_failed_validation_tries_the_next_method_and_a_good_one_is_kept() {
    let mut world = World::with_acme(&[SHOP]);
    world.failing = Some(("Validate", FailureCause::Refused));
    world.now();
    world.failing = None;
    world.confirmed = Some(BTreeSet::new());
    for wait in [MINUTE, 60 * DAY] {
        assert_eq!(world.after(wait), "Order");
        assert_eq!(
            world.certificate(SHOP).challenge().unwrap().method,
            ChallengeMethod::TlsAlpn
        );
        assert_eq!(world.after(CONFIRMATION_WAIT_MAX), "Validate Finalize");
    }
}

#[test]
fn an_order_is_given_up_when_it_is_too_old_or_its_route_or_directory_is_gone() {
    let changes: [fn(&mut World); 4] = [
        |world| world.wall = world.wall + ORDER_AGE_MAX,
        |world| world.route(&[]),
        |world| world.use_directory("https://other.example.com/"),
        |world| world.use_directory(""),
    ];
    for (row, change) in changes.into_iter().enumerate() {
        let mut world = World::with_acme(&[SHOP]);
        world.confirmed = Some(BTreeSet::new());
        world.now();
        change(&mut world);
        assert!(!world.now().contains("Validate"), "{row}");
        let order = world.sim.state.certificate(SHOP).and_then(|c| c.order.clone());
        assert!(order.is_none_or(|order| order.url != "0"), "{row}");
    }
}

#[test]
fn a_restored_cluster_orders_nothing_until_it_is_the_successor() {
    let mut world = World::with_acme(&[SHOP]);
    world.set_drill(true);
    assert_eq!(world.now(), "");
    assert!(world.status(SHOP).error.contains("--successor"));
    world.set_drill(false);
    assert_eq!(world.now(), ISSUE);
}

#[test]
fn another_directory_orders_again_and_none_keeps_the_certificate_until_its_end() {
    let mut world = World::with_acme(&[SHOP]);
    world.now();
    world.use_directory(DIRECTORY);
    assert_eq!(world.now(), "");
    world.failing = Some(("Register", FailureCause::Refused));
    world.use_directory("https://other.example.com/");
    assert_eq!(
        (world.now(), world.status(SHOP).error),
        (String::new(), "no luck".into())
    );
    world.failing = None;
    assert_eq!(world.after(MINUTE), ISSUE);
    world.use_directory("");
    world.after(89 * DAY);
    assert_eq!(world.status(SHOP).issuer, "https://other.example.com/");
    world.after(DAY);
    assert_eq!(world.status(SHOP).issuer, "cluster");
}

#[test]
fn a_certificate_without_routes_is_kept_for_thirty_days_and_reaches_no_node() {
    for (time, calls) in [(UNUSED_AGE_MAX - MINUTE, "AskRenewal"), (UNUSED_AGE_MAX, ISSUE)] {
        let mut world = World::with_acme(&[SHOP]);
        world.now();
        let changed = world.sim.state.certificates_changed();
        world.route(&[]);
        world.now();
        assert!(
            world.sim.state.served_certificates().is_empty()
                && world.sim.state.certificates_changed() > changed
        );
        assert!(renew_as_admin(&world, SHOP).is_err());
        assert_eq!(world.after(time), "");
        world.route(&[SHOP]);
        assert_eq!(world.now(), calls);
    }
}

#[test]
fn the_authority_moves_the_renewal_into_its_window() {
    for (days, expected) in [
        ((10, 12), 10..12),
        ((80, 400), 80..90),
        ((95, 99), 60..61),
        ((12, 10), 60..61),
    ] {
        let mut world = World::with_acme(&[SHOP]);
        let day = |number: u32| Timestamp(1_900_000_000_000) + DAY * number;
        world.window = Some((day(days.0), day(days.1)));
        assert_eq!(world.now(), ISSUE);
        assert_eq!(world.after(60 * MINUTE), "AskRenewal");
        let at = world.status(SHOP).renew_at.unwrap();
        assert!((day(expected.start)..day(expected.end)).contains(&at), "{days:?}");
        let version = world.certificate(SHOP).meta.version;
        assert_eq!(
            (world.after(359 * MINUTE), world.after(MINUTE)),
            (String::new(), "AskRenewal".into())
        );
        assert_eq!(
            world.certificate(SHOP).meta.version,
            version,
            "the same window writes nothing"
        );
    }
    let mut world = World::with_acme(&[SHOP]);
    world.window = Some((Timestamp(1), Timestamp(2)));
    assert_eq!(world.now(), ISSUE);
    assert_eq!(
        world.after(60 * MINUTE),
        format!("AskRenewal {ISSUE}"),
        "one order an hour"
    );
}

#[test]
fn jobs_set_and_remove_the_record_of_a_wildcard() {
    let mut world = World::with_acme(&[WILDCARD]);
    assert!(world.now().is_empty() && world.status(WILDCARD).error.contains("--acme-dns-job"));
    assert!(!world.sim.state.can_issue(WILDCARD));
    world.use_dns_job("exit");
    for (calls, action) in [("Order", "present"), ("Validate Finalize", "cleanup")] {
        assert_eq!(world.now(), calls);
        let job = world
            .jobs()
            .into_iter()
            .find(|job| job.name.ends_with(action))
            .unwrap();
        let expected = format!(
            "ACME_ACTION={action} ACME_DOMAIN=example.com ACME_NAME=_acme-challenge.example.com ACME_VALUE=0"
        );
        assert_eq!(job.task.container.env.join(" "), expected);
        world.sim.run(5);
    }
    world.now();
    assert!(world.jobs().is_empty() && world.certificate(WILDCARD).dns_value.is_none());
}

#[test]
fn a_job_that_fails_hangs_or_is_missing_fails_the_attempt_and_the_record_is_removed() {
    for (image, part, kept) in [
        ("crash", "service logs acme-", 2),
        ("slow", "did not end", 0),
        ("", "does not exist", 0),
    ] {
        let mut world = World::new(&[WILDCARD]);
        world.use_dns_job(if image.is_empty() { "exit" } else { image });
        if image.is_empty() {
            world
                .sim
                .admit(admit::remove_services(&world.sim.state, &["dns".into()]));
        }
        world.use_directory(DIRECTORY);
        assert_eq!(world.now(), "Order");
        for _ in 0..2 {
            world.sim.run(5);
            world.sim.now = world.sim.now + JOB_TIME_MAX;
            assert_eq!(world.now(), "");
        }
        assert!(
            world.status(WILDCARD).error.contains(part),
            "{:?}",
            world.status(WILDCARD)
        );
        assert_eq!(
            (world.jobs().len(), &world.certificate(WILDCARD).dns_value),
            (kept, &None),
            "{image}"
        );
    }
}

#[test]
fn a_name_without_an_address_uses_dns_01_if_there_is_a_job() {
    let mut world = World::with_acme(&[SHOP]);
    world.use_dns_job("exit");
    world.failing = Some((
        "Order { methods: [Http, TlsAlpn, Dns], checks_dns: true",
        FailureCause::Unresolved,
    ));
    assert_eq!((world.now(), world.jobs().len()), ("Order Order".into(), 1));
}

#[test]
fn many_names_flood_neither_the_log_nor_the_authority() {
    let mut world = World::with_acme(&[]);
    let names: Vec<String> = (0..LOCAL_STEPS_MAX + 50)
        .map(|n| format!("n{n}.example.com"))
        .collect();
    for (number, some) in names.chunks(50).enumerate() {
        let route = |host: &String| Route {
            host: host.clone(),
            port: 80,
            ..Route::default()
        };
        let (name, routes) = (format!("s{number}"), some.iter().map(route).collect());
        world.sim.create(ServiceSpec {
            name,
            routes,
            ..spec("a", 0)
        });
    }
    world.planner.read_routes(&world.sim.state);
    world.step();
    world.step();
    assert_eq!(
        world.sim.state.objects_of(Kind::Certificate).count(),
        LOCAL_STEPS_MAX
    );
    let orders = |calls: String| calls.matches("Order").count();
    world.failing = Some(("Order", FailureCause::Unavailable(None)));
    assert_eq!(
        orders(world.now()),
        CALLS_MAX,
        "a broken authority pauses all names"
    );
    (world.failing, world.confirmed) = (None, Some(BTreeSet::new()));
    assert_eq!(orders(world.after(MINUTE)), CALLS_MAX);
    world.confirmed = None;
    assert_eq!(orders(world.now()), PACE_MAX - CALLS_MAX);
    assert_eq!(world.plan().wake, Some(world.wall + MINUTE));
    assert_eq!(orders(world.after(MINUTE)), PACE_MAX);
}

#[test]
fn a_stack_whose_new_names_keep_failing_waits_alone() {
    let mut world = World::with_acme(&[]);
    let order = |world: &mut World, stack: &str, number: usize| {
        let mut service = spec("a", 0);
        service.name = format!("{stack}_web");
        let host = format!("{stack}{number}.example.com");
        service.routes = vec![Route {
            host,
            port: 80,
            ..Route::default()
        }];
        let stack = model::spec::StackSpec {
            namespace: stack.into(),
            services: vec![service],
            ..Default::default()
        };
        let sim = &mut world.sim;
        let made = admit::deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
        sim.admit(made);
        world.planner.read_routes(&world.sim.state);
        world.now().contains("Order")
    };
    assert!((0..=FRUITLESS_MAX).all(|n| order(&mut world, "good", n)));
    world.failing = Some(("Validate", FailureCause::Refused));
    assert!((0..FRUITLESS_MAX).all(|n| order(&mut world, "bad", n)));
    world.failing = None;
    assert!(!order(&mut world, "bad", 99));
    assert!(world.status("bad99.example.com").error.contains("stack bad"));
    assert!(order(&mut world, "good", 99));
    world.after(60 * MINUTE);
    assert_eq!(world.issues("bad99.example.com"), 1);
}

#[test]
fn bad_settings_are_refused() {
    let world = World::new(&[]);
    let text = |text: &str| Some(text.to_owned());
    let none = AcmeChanges::default;
    for (changes, part) in [
        (
            AcmeChanges {
                directory: text("http://ca.example.com"),
                ..none()
            },
            "https://HOST/PATH",
        ),
        (
            AcmeChanges {
                directory: text("https://me:pw@ca.example.com"),
                ..none()
            },
            "https://HOST/PATH",
        ),
        (
            AcmeChanges {
                directory: text(&"x".repeat(1025)),
                ..none()
            },
            "at most 1024",
        ),
        (
            AcmeChanges {
                email: text("ops"),
                ..none()
            },
            "not an email address",
        ),
        (
            AcmeChanges {
                eab_kid: text("1"),
                ..none()
            },
            "give both",
        ),
        (
            AcmeChanges {
                roots: text(&"x".repeat(512 * 1024 + 1)),
                ..none()
            },
            "more than",
        ),
        (
            AcmeChanges {
                dns_job: text("dns"),
                ..none()
            },
            "service dns not found",
        ),
    ] {
        let refusal = update_acme(&world.sim.state, &changes).unwrap_err().to_string();
        assert!(refusal.contains(part), "{refusal}");
    }
}

#[test]
fn a_failure_is_an_event_and_no_key_is_in_events_or_debug_output() {
    let mut world = World::with_acme(&[SHOP]);
    world.failing = Some(("Finalize", FailureCause::Unavailable(None)));
    let before = world.sim.state.clone();
    world.now();
    let failed = world.sim.state.clone();
    world.after(MINUTE);
    let told = events::events(&events::changes_between(&failed, &world.sim.state));
    assert_eq!(
        (told[0].kind, &*told[0].attributes["failures.new"]),
        ("certificate", "2")
    );
    let all = events::changes_between(&before, &world.sim.state);
    assert!(!format!("{all:?} {:?}", events::events(&all)).contains("s3cret"));
}

/// Leaders die between a step and its entry in the log, and answers get lost. Still each need gets exactly one certificate.
#[test]
fn each_need_gets_one_certificate_wherever_leaders_die() {
    let mut deaths = BTreeSet::new();
    for seed in 0..100 {
        let names = ["example.com", "www.example.org", WILDCARD];
        let mut world = World::new(&names);
        world.use_dns_job("exit");
        world.use_directory(DIRECTORY);
        world.seed = seed * 2 + 1;
        for need in 1..=2 {
            let is_done = |world: &World| {
                let is_new = |c: &Certificate| {
                    c.issued
                        .as_ref()
                        .is_some_and(|i| i.directory.is_some() && i.renew_at > world.wall)
                };
                let is_met = |name| {
                    world
                        .sim
                        .state
                        .certificate(name)
                        .is_some_and(|c| is_new(c) && c.dns_value.is_none())
                };
                names.into_iter().all(is_met)
            };
            for _ in 0..1000 {
                if is_done(&world) {
                    break;
                }
                if !world.step() {
                    world.sim.run(2);
                    let served = world.sim.state.served_certificates().into_values();
                    world.confirmed = Some(served.filter_map(|c| Some(c.challenge.clone()?.token)).collect());
                    world.wall = world.wall + 2 * MINUTE;
                }
            }
            let issues: BTreeMap<_, _> = names.map(|name| (name, world.issues(name))).into();
            assert!(is_done(&world) && world.jobs().is_empty(), "seed {seed}");
            assert!(
                issues.values().all(|count| *count == need),
                "seed {seed}: {issues:?}"
            );
            world.wall = world.wall + 61 * DAY;
        }
        deaths.extend(world.deaths);
    }
    for step in ["Sign", "Order", "NeedsJob", "Validate", "Finalize", "CleanedUp"] {
        assert!(deaths.contains(step), "no leader died at {step}");
    }
}

#[test]
fn the_nodes_get_the_challenge_for_the_api_host_but_never_its_key() {
    let mut world = World::with_acme(&[SHOP]);
    world.after(MINUTE);
    let served = |world: &World| world.sim.state.served_certificates().remove(SHOP);
    assert!(served(&world).is_some_and(|served| !served.chain.is_empty()));
    world.route(&[]);
    let move_api = |world: &mut World, host| {
        world.sim.admit(manager_core::access::update_api(
            &world.sim.state,
            Some(host),
            None,
        ));
        world.planner.read_routes(&world.sim.state);
        assert!(world.sim.state.certificate(SHOP).is_none());
    };
    move_api(&mut world, SHOP);
    world.confirmed = Some(BTreeSet::new());
    world.after(Duration::ZERO);
    let waiting = served(&world).unwrap();
    assert!(waiting.challenge.is_some() && waiting.key.is_empty() && waiting.chain.is_empty());
    assert!(world.sim.state.has_api_challenge());
    world.confirmed = None;
    world.after(Duration::from_secs(1));
    assert_eq!((world.issues(SHOP), served(&world)), (2, None));
    move_api(&mut world, "");
}

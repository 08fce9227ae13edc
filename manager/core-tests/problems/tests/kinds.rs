//! Provokes each kind of problem, and the outages that a stack must see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use manager_core::problems::GivenCertificate;
use manager_core::state::{State, volumes};
use manager_core::traffic::RouteFigures;
use manager_core::volumes::replication::VolumeReports;
use model::job::{JobRun, JobStatus, RunState};
use model::node_facts::{DiskFacts, MemoryShortage, NodeFacts};
use model::object::notify::Receiver;
use model::object::{
    Access, AccessEntry, AcmeFailure, Activity, Availability, Certificate, Follow, Meta, Node, NodeRole,
    NodeState, Object, PortInUse, Service, SlotKey, Subject, Task, Token, TokenDigest, TokenKind,
    UpdateState, UpdateStatus, Volume, VolumeOwner, WorkKind, WorkOutcome,
};
use model::problem::{ClusterProblem, ProblemKind as K};
use model::spec::{
    BackupSpec, Mount, MountKind, PortSpec, Protocol, PublishMode, RestartCondition, Route, ServiceMode,
    ServiceSpec,
};
use model::task_state::TaskState::{Complete, Failed, Pending, Preparing, Rejected, Running, Shutdown};
use model::volume_duty::VolumeReport;
use model::{AccessId, Bytes, NodeId, ServiceId, Timestamp};

use super::{Watch, crashed, unplaced};

const H2: NodeId = NodeId(2);

fn node(watch: &mut Watch, edit: fn(&mut Node)) {
    let mut node = Node::clone(watch.state.node(H2).unwrap());
    edit(&mut node);
    watch.put(Object::Node(node.into()));
}

fn running(watch: &mut Watch, edit: fn(&mut Service)) {
    watch.service(1, "shop", edit);
    watch.task(1, Running, |_| ());
}

fn two(service: &mut Service) {
    Arc::make_mut(&mut service.spec).mode = ServiceMode::Replicated { replicas: 2 };
}

fn paused(service: &mut Service) {
    service.update = Some(UpdateStatus {
        awaited_nodes: String::new(),
        node_wait_ended_at: None,
        port_warning: String::new(),
        rollback_cause: String::new(),
        is_held: false,
        state: UpdateState::Paused,
        started_at: Timestamp(1),
        completed_at: None,
        message: "hunter2".into(),
        full_message: String::new(),
        failed_slots: Vec::new(),
        total_slots: 1,
        last_slot_at: None,
        promoted: false,
        timed_out: true,
        waiting: false,
        verdict: String::new(),
    });
}

fn failed_job(service: &mut Service) {
    let runs = vec![JobRun {
        state: RunState::Failed,
        ..JobRun::default()
    }];
    service.job = Some(JobStatus {
        runs,
        ..JobStatus::default()
    });
}

fn publish(service: &mut Service) {
    service.endpoint.ports.push(PortSpec {
        published: 8080,
        target: 80,
        name: String::new(),
        protocol: Protocol::Tcp,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    });
}

fn taken_port(watch: &mut Watch) {
    running(watch, publish);
    node(watch, |n| {
        n.description.ports_in_use.insert(PortInUse {
            protocol: Protocol::Tcp,
            port: 8080,
            address: None,
            program: "nginx".into(),
        });
    });
}

fn routed_network(watch: &mut Watch, add_route: fn(&mut Node)) {
    watch.put(Object::Network(Arc::new(model::object::Network {
        owner: None,
        id: model::NetworkId(1),
        meta: Meta::default(),
        spec: model::spec::NetworkSpec::default(),
        subnets: vec!["10.0.16.0/20".parse().unwrap()],
        vni: 1,
    })));
    watch.service(1, "shop", |_| ());
    watch.task(1, Running, |t| {
        t.addresses = vec![(model::NetworkId(1), [10, 0, 16, 2].into())]
    });
    node(watch, add_route);
}

fn failing_route(watch: &mut Watch) {
    watch.service(1, "shop", |service| {
        Arc::make_mut(&mut service.spec).routes.push(Route {
            host: "a.test".into(),
            ..Route::default()
        });
    });
    let figures = RouteFigures {
        requests: 100,
        errors: 6,
        unanswered: 0,
        per_second: 1.0,
        p95: None,
    };
    watch.observed.routes = Some(BTreeMap::from([("a.test".into(), figures)]));
}

fn allow_behind_balancer(watch: &mut Watch) {
    let mut cluster = (**watch.state.cluster().unwrap()).clone();
    cluster.ingress.balancer.unconfirmed_proxies = vec!["192.0.2.0/24".parse().unwrap()];
    watch.put(Object::Cluster(cluster.into()));
    watch.service(1, "shop", |service| {
        Arc::make_mut(&mut service.spec).routes.push(Route {
            host: "a.test".into(),
            allow: vec!["10.0.0.0/8".parse().unwrap()],
            ..Route::default()
        });
    });
}

fn record(watch: &mut Watch, entry: AccessEntry) {
    let (id, meta) = (AccessId(1), Meta::default());
    watch.put(Object::Access(Arc::new(Access { id, meta, entry })));
}

fn refused_certificate(watch: &mut Watch) {
    watch.put(Object::Certificate(Arc::new(Certificate {
        id: State::certificate_id("a.test"),
        meta: Meta::default(),
        name: "a.test".into(),
        issued: None,
        spares: Vec::new(),
        order: None,
        dns_value: None,
        method: Default::default(),
        failure: Some(AcmeFailure {
            count: 3,
            ..AcmeFailure::default()
        }),
        is_renewal_requested: false,
        unused_since: None,
        made_by: 0,
    })));
}

/// Adds a volume on h1, and its report or that of its standby on h2.
fn volume(watch: &mut Watch, edit: fn(&mut Volume, &mut VolumeReport)) {
    let (mut volume, mut report) = (
        volumes::blank(&watch.state, "data".into()),
        VolumeReport::default(),
    );
    (volume.home, volume.upkeep.standbys) = (Some(NodeId(1)), vec![H2]);
    edit(&mut volume, &mut report);
    watch.put(Object::Volume(volume.into()));
    let mut reports = VolumeReports::new(Timestamp(0));
    // Only the home has a pause.
    let node = if report.pause.is_zero() { H2 } else { NodeId(1) };
    reports.record(
        node,
        BTreeMap::from([("data".into(), report)]),
        watch.observed.now,
    );
    watch.observed.volumes = Some(&*Box::leak(Box::new(reports)));
}

fn mounts(service: &mut Service) {
    let mount = Mount {
        kind: MountKind::Volume {
            name: "data".into(),
            no_copy: false,
            subpath: String::new(),
            driver: String::new(),
            options: Default::default(),
            labels: Default::default(),
        },
        target: "/data".into(),
        read_only: false,
    };
    Arc::make_mut(&mut service.spec).task.container.mounts.push(mount);
}

/// Adds a service whose three members run on these nodes, each with a volume that has a backup.
fn members(watch: &mut Watch, nodes: [u128; 3]) {
    watch.service(1, "shop", |service| {
        mounts(service);
        let spec = Arc::make_mut(&mut service.spec);
        spec.mode = ServiceMode::Replicated { replicas: 3 };
        if let MountKind::Volume { name, .. } = &mut spec.task.container.mounts[0].kind {
            *name = "data-{{.Task.Slot}}".into();
        }
    });
    for (slot, node) in (1..).zip(nodes.map(NodeId)) {
        let mut volume = volumes::blank(&watch.state, format!("data-{slot}"));
        (volume.home, volume.may_have_data) = (Some(node), true);
        (volume.upkeep.last_work, volume.upkeep.last_backup) = (1, Some(Timestamp(1)));
        watch.put(Object::Volume(volume.into()));
        let mut task = Task {
            id: model::TaskId(u128::from(slot)),
            service: ServiceId(1),
            slot: SlotKey::Replica(slot),
            node: Some(node),
            spec: watch
                .state
                .service(ServiceId(1))
                .unwrap()
                .spec
                .task
                .clone()
                .into(),
            ..Task::default()
        };
        task.status.state = Running;
        watch.put(Object::Task(task.into()));
    }
}

/// The secret of these backups is missing.
fn backed_up(volume: &mut Volume) {
    volume.upkeep.protection.backup = Some(BackupSpec {
        schedule: "@hourly".into(),
        timezone: "UTC".into(),
        ..BackupSpec::default()
    });
    (volume.upkeep.last_backup, volume.upkeep.next_backup) = (Some(Timestamp(0)), Some(Timestamp(1)));
}

fn failed_backup(volume: &mut Volume) {
    backed_up(volume);
    volume.upkeep.outcomes.push(WorkOutcome {
        number: 1,
        kind: WorkKind::Backup,
        at: Timestamp(1),
        error: "no space".into(),
        id: String::new(),
        node: None,
        bytes: Bytes(0),
        time: Duration::ZERO,
        removed: Vec::new(),
        is_unverified: false,
    });
}

fn failed_over(volume: &mut Volume) {
    failed_backup(volume);
    let upkeep = std::mem::take(&mut volume.upkeep);
    volume.upkeep.standbys = upkeep.standbys;
    volume.upkeep.outcomes.push(WorkOutcome {
        kind: WorkKind::Failover,
        at: Timestamp(1_000_000),
        error: String::new(),
        time: Duration::from_secs(7),
        ..upkeep.outcomes[0].clone()
    });
}

fn hung_job(service: &mut Service) {
    Arc::make_mut(&mut service.spec).schedule = Some(model::spec::Schedule {
        cron: "@hourly".into(),
        timezone: "UTC".into(),
        ..Default::default()
    });
    service.job = Some(JobStatus {
        runs: vec![JobRun {
            state: RunState::Active,
            ..JobRun::default()
        }],
        missed: 1,
        next_at: Some(Timestamp(2 * 3_600_000)),
        ..JobStatus::default()
    });
}

fn failed_reboots(watch: &mut Watch) {
    let mut cluster = (**watch.state.cluster().unwrap()).clone();
    let round = cluster.reboots.insert(Default::default());
    (round.outcome, round.ended_at) = (model::object::RebootOutcome::Failed, Some(watch.observed.now));
    round.reason = "after 1h, h2 has not come back".into();
    watch.put(Object::Cluster(cluster.into()));
}

fn older_worker(watch: &mut Watch) {
    let mut cluster = (**watch.state.cluster().unwrap()).clone();
    cluster.converted_at = Some(watch.observed.now);
    watch.put(Object::Cluster(cluster.into()));
    for mut upgraded in Vec::from_iter(watch.state.nodes().cloned()) {
        Arc::make_mut(&mut upgraded).description.level = model::Level::OURS;
        watch.put(Object::Node(upgraded));
    }
    node(watch, |n| n.description.level = model::Level::PREVIOUS);
}

fn facts(watch: &mut Watch, edit: fn(&mut NodeFacts)) {
    edit(watch.observed.node_facts.entry(H2).or_default());
}

fn disk(percent: u64, fault: &str) -> Vec<DiskFacts> {
    vec![DiskFacts {
        used: Bytes(percent),
        free: Bytes(100 - percent),
        fault: fault.into(),
        ..DiskFacts::default()
    }]
}

/// The match is total, so a new kind does not compile without its row.
#[rustfmt::skip]
fn provoke(w: &mut Watch, kind: K) {
    match kind {
        K::Other | K::NoLeader => unreachable!("no leader finds them"),
        K::NodeDown => w.node(2, NodeState::Down),
        K::NodeCutOff => node(w, |n| n.status.unreached = vec![NodeId(1)]),
        K::NodeDuplicate => w.observed.duplicates = Some([(H2, "192.0.2.1".into())].into()),
        K::ManagerLags => {
            node(w, |n| n.spec.role = NodeRole::Manager);
            w.observed.manager_lags = [(H2, Duration::from_secs(11))].into();
        }
        K::ClockWrong => w.observed.clock_offsets = [(H2, -11_000)].into(),
        K::NodeOutdated => older_worker(w),
        K::RebootStalled => failed_reboots(w),
        K::DiskUnwritable => facts(w, |f| f.disks = disk(1, "is read-only")),
        K::SubnetOverlaps => routed_network(w, |n| n.description.routes = ["10.0.0.0/16".parse().unwrap()].into()),
        K::ConnectionsShort => facts(w, |f| f.tracking_shortage = "the kernel tracks 8000 connections".into()),
        K::FirewallBlocks => facts(w, |f| f.firewall = "firewalld".into()),
        K::DiskShort => facts(w, |f| f.disks = disk(85, "")),
        K::MemoryShort => facts(w, |f| f.memory_shortage = Some(MemoryShortage::default())),
        K::RunsMissed => w.service(1, "shop", hung_job),
        K::WritesLost => volume(w, |v, _| failed_over(v)),
        K::ProxyDown => w.observed.proxy_failures = [(H2, "port 80 is in use".into())].into(),
        K::VolumeUnavailable => { volume(w, |v, _| (v.home, v.may_have_data) = (Some(NodeId(9)), true)); running(w, mounts); }
        K::ServiceDown => w.service(1, "shop", |_| ()),
        K::ServiceLacksTasks => running(w, two),
        K::TasksUnplaced => { running(w, two); w.task(1, Pending, |t| { unplaced(t); t.slot = SlotKey::Replica(2); }); }
        K::CrashLoop => {
            w.service(1, "shop", |_| ());
            for _ in 0..3 { w.after(1); w.task(1, Failed, crashed); }
        }
        K::JobFailed => w.service(1, "shop", failed_job),
        K::RolloutFailed => running(w, paused),
        K::MemoryNearLimit => {
            running(w, |s| Arc::make_mut(&mut s.spec).task.resources.limits.memory = Bytes(100 << 20));
            w.observed.memory = Some([(ServiceId(1), Bytes(91 << 20))].into());
        }
        K::DeployFailed => {
            let mut stack = w.state.stack_or_new("shop");
            stack.results.push(model::object::DeployRecord { revision: 1, result: model::object::DeployResult::Failed, ..Default::default() });
            w.put(Object::Stack(stack.into()));
        }
        K::FollowFailed => {
            let follow = Follow { name: "web".into(), poll_error: "no answer".into(), ..Follow::default() };
            record(w, AccessEntry::Follow(Box::new(follow)));
        }
        K::StackNotRemoved => {
            let life = model::object::TransientLife::Branch("try/a".into());
            let record = w.state.ending_record(&model::object::Transient { name: "pre-a".into(), parent: None, birth: 1, life, ending: None });
            w.put(record);
        }
        K::PortTaken => taken_port(w),
        K::PortClosed => {
            w.service(1, "shop", publish);
            w.task(1, Running, |t| (t.id, t.running_at) = (model::TaskId(7), Some(t.status.at)));
            facts(w, |f| f.closed_ports = vec![model::TaskId(7)]);
        }
        K::RouteFails => { failing_route(w); w.task(1, Running, |_| ()); }
        K::ProxyUnconfirmed => { allow_behind_balancer(w); w.task(1, Running, |_| ()); }
        K::CertificateEnds => w.observed.certificates = Some([("a.test".into(), GivenCertificate::default())].into()),
        K::CertificateNotIssued => refused_certificate(w),
        K::StandbyLate => volume(w, |v, _| v.upkeep.is_late = true),
        K::StandbyDamaged => volume(w, |_, r| r.damaged_at = Some(Timestamp(1))),
        K::BackupFailed => volume(w, |v, _| failed_backup(v)),
        K::BackupNotProven => volume(w, |v, _| { backed_up(v); v.upkeep.read_back_error = "wrong bytes".into(); }),
        K::BackupOld => { volume(w, |v, _| backed_up(v)); w.observed.wall_clock = Timestamp(4 * 3_600_000); }
        K::VolumeNearSize => volume(w, |v, r| (v.size, r.used) = (Bytes(100), Bytes(91))),
        K::PauseNearLimit => volume(w, |v, r| { backed_up(v); r.pause = std::time::Duration::from_millis(1100); }),
        K::CopyDiverged => volume(w, |_, r| r.diverged = 1),
        K::ProtectionIneffective => volume(w, |v, _| backed_up(v)),
        K::MembersShareNode => members(w, [1, 2, 2]),
        K::ReplicasShareNode => crowded(w, two),
        K::PathSplit => { w.service(1, "shop", written_on_two_nodes); w.task(1, Running, |_| ()); }
        K::FolderOutdated => { w.service(1, "shop", lacks_an_entry); w.task(1, Running, |_| ()); }
        K::LoginNotRenewed => failed_renewal(w, 2),
        K::TokenExpires => { used_token(w, |_| ()); days_pass(w, 80); }
        K::AuthorAbsent => { author(w, TokenKind::Session); days_pass(w, 31); }
        K::ReceiverFails => {
            let receiver = Receiver { name: "ops".into(), failing_since: Some(Timestamp(1)), ..Receiver::default() };
            record(w, AccessEntry::Receiver(Box::new(receiver)));
        }
    }
}

/// Adds a service whose two replicas run on h2.
fn crowded(watch: &mut Watch, edit: fn(&mut Service)) {
    running(watch, edit);
    watch.task(1, Running, |t| t.slot = SlotKey::Replica(2));
}

fn lacks_an_entry(service: &mut Service) {
    let paths = vec![model::object::CopiedPath {
        source: "html".into(),
        target: "/html".into(),
        is_folder: true,
        ..Default::default()
    }];
    service.named_copies = Some(Arc::new(model::object::NamedCopies {
        origin: model::object::CopyOrigin {
            node: NodeId(1),
            folder: "/site".into(),
            owner: 0,
            paths: paths.clone(),
        },
        task: service.spec.task.clone(),
        earlier: Vec::new(),
        unloaded: None,
        oversized: Vec::new(),
        incomplete: paths,
    }));
}

fn written_on_two_nodes(service: &mut Service) {
    mounts(service);
    Arc::make_mut(&mut service.spec).task.container.mounts[0].kind = MountKind::Bind {
        source: "/srv".into(),
        propagation: String::new(),
        non_recursive: false,
        create_source: false,
    };
    service.set_path_home(model::object::PathHome::new(
        "/srv",
        model::object::PathStage::Used,
        [1, 2].map(NodeId),
    ));
}

const DAY: Duration = Duration::from_secs(86_400);

fn days_pass(watch: &mut Watch, days: u32) {
    watch.observed.now = watch.observed.now + DAY * days;
    watch.observed.wall_clock = watch.observed.wall_clock + DAY * days;
}

/// Adds the token `ci` for 90 days.
fn used_token(watch: &mut Watch, edit: impl FnOnce(&mut Token)) -> AccessId {
    let now = watch.observed.wall_clock;
    let order = manager_core::access::TokenOrder {
        name: "ci".into(),
        grants: vec!["deploy:shop".into()],
        ..Default::default()
    };
    let mut token = manager_core::access::ordered_token(&order, now).unwrap();
    token.digest = TokenDigest([u8::try_from(watch.state.index()).unwrap(); 32]);
    token.last_used_at = Some(now);
    edit(&mut token);
    let id = token.digest.id();
    watch.commit(
        manager_core::access::issue_token(&watch.state, token, now)
            .unwrap()
            .txn,
    );
    id
}

fn login(watch: &mut Watch, kind: TokenKind) -> AccessId {
    let subject = Some(Subject {
        provider: "corp".into(),
        id: "1".into(),
    });
    let end = watch.observed.wall_clock + DAY / 2;
    used_token(watch, |t| {
        (t.name, t.kind, t.subject, t.expires_at) = ("corp:ann".into(), kind, subject, end)
    })
}

fn author(watch: &mut Watch, kind: TokenKind) {
    let mut receiver = Receiver {
        name: "shop/team".into(),
        stack: Some("shop".into()),
        ..Receiver::default()
    };
    receiver.owner.token = Some(login(watch, kind));
    record(watch, AccessEntry::Receiver(Box::new(receiver)));
}

#[test]
fn a_used_token_is_named_to_its_stacks_around_its_end() {
    for (life, age, is_used, wanted) in [
        (90, 75, true, None),
        (90, 77, true, Some("is valid only until")),
        (90, 77, false, None),
        (90, 96, true, Some("has expired")),
        (90, 98, true, None),
        (8, 5, true, None),
        (8, 7, true, Some("is valid only until")),
        (1, 3, true, None),
    ] {
        let (mut watch, now) = (Watch::new(), Timestamp(1_900_000_000_000));
        watch.observed.wall_clock = now;
        used_token(&mut watch, |t| {
            (t.expires_at, t.last_used_at) = (now + DAY * life, is_used.then_some(now))
        });
        days_pass(&mut watch, age);
        assert_eq!(
            watch.after(1).len(),
            usize::from(wanted.is_some()),
            "{life} {age}"
        );
        if let Some(words) = wanted {
            let seen = |own: &str| watch.list[0].seen_by(&|stack| stack == Some(own));
            assert!(seen("shop").unwrap().summary.contains(words) && seen("blog").is_none());
            let rotation = manager_core::access::TokenRotation {
                reference: "ci".into(),
                keep_old: DAY,
                log_time: watch.observed.now,
                ..Default::default()
            };
            let rotated = manager_core::access::rotate_token(
                &watch.state,
                &rotation,
                TokenDigest([99; 32]),
                watch.observed.wall_clock,
            );
            watch.commit(rotated.unwrap().txn);
            assert!(watch.after(1).is_empty(), "{life} {age}");
        }
    }
}

#[test]
fn a_person_is_named_a_week_before_the_lease_ends_and_a_pipeline_never() {
    for (kind, listed) in [(TokenKind::Session, 1), (TokenKind::Pipeline, 0)] {
        let mut watch = Watch::new();
        author(&mut watch, kind);
        days_pass(&mut watch, 20);
        let later = login(&mut watch, kind);
        watch.commit(manager_core::access::log_out(&watch.state, later, watch.observed.wall_clock).txn);
        days_pass(&mut watch, 22);
        assert!(watch.after(1).is_empty());
        days_pass(&mut watch, 2);
        assert_eq!(watch.after(1).len(), listed, "{kind:?}");
    }
}

#[test]
fn the_rights_of_an_absent_person_rest_until_the_next_login() {
    let is_called = |watch: &mut Watch| {
        let now = watch.observed.wall_clock;
        let txn = manager_core::access::settle_leases(&watch.state, now).txn;
        if !txn.is_empty() {
            watch.commit(txn);
        }
        assert!(
            manager_core::access::settle_leases(&watch.state, now)
                .txn
                .is_empty()
        );
        manager_core::notify::callable(&watch.state).count() == 1
    };
    for (kind, lasts) in [(TokenKind::Session, false), (TokenKind::Pipeline, true)] {
        let mut watch = Watch::new();
        author(&mut watch, kind);
        days_pass(&mut watch, 29);
        assert!(is_called(&mut watch));
        days_pass(&mut watch, 2);
        assert_eq!(is_called(&mut watch), lasts, "{kind:?}");
        assert_eq!(watch.after(1).contains(&K::AuthorAbsent), !lasts, "{kind:?}");
        login(&mut watch, kind);
        assert!(is_called(&mut watch));
    }
}

fn failed_renewal(watch: &mut Watch, failures: u32) {
    let renewal = model::problem::LoginRenewal {
        registry: "r.test".into(),
        helper: "ecr-login".into(),
        stacks: vec!["shop".into()],
    };
    watch.observed.open_renewals.insert(renewal, failures);
}

#[test]
fn a_credential_helper_is_named_to_its_stacks_from_its_second_failure_until_it_works() {
    let mut watch = Watch::new();
    // A new leader counts from zero.
    for (failures, listed) in [(1, 0), (2, 1), (0, 1)] {
        failed_renewal(&mut watch, failures);
        assert_eq!(watch.after(100).len(), listed, "{failures}");
    }
    assert!(watch.list[0].cause.contains("docker-credential-ecr-login"));
    let is_seen = |own: &str| watch.list[0].seen_by(&|stack| stack == Some(own)).is_some();
    assert!(is_seen("shop") && !is_seen("blog"));
    watch.observed.open_renewals.clear();
    assert!(watch.after(1).is_empty());
}

#[test]
fn a_host_port_is_taken_only_on_the_node_of_its_task() {
    for (node, wanted) in [(2, true), (1, false)] {
        let mut watch = Watch::new();
        taken_port(&mut watch);
        let mut service = (**watch.state.services().next().unwrap()).clone();
        service.endpoint.ports[0].mode = model::spec::PublishMode::Host;
        let mut task = (**watch.state.tasks().next().unwrap()).clone();
        (task.node, task.host_ports) = (Some(model::NodeId(node)), service.endpoint.ports.clone());
        watch.put(Object::Service(service.into()));
        watch.put(Object::Task(task.into()));
        let is_named = watch.after(130).contains(&K::PortTaken);
        assert_eq!(is_named, wanted, "node {node}");
    }
}

#[test]
fn each_kind_is_found_with_the_severity_and_the_command_of_the_manual() {
    let manual = include_str!("../../../../docs/reference/problems.md");
    for &kind in K::ALL.iter().filter(|kind| **kind != K::NoLeader) {
        let mut watch = Watch::new();
        provoke(&mut watch, kind);
        let mut found = watch.after(130);
        // The backups of all rows lack their secret.
        found.retain(|other| *other == kind || *other != K::ProtectionIneffective);
        assert_eq!(found, [kind]);
        let (problem, start) = (&watch.list[0], format!("| `{}` |", kind.as_str()));
        let row = manual.lines().find(|line| line.starts_with(&start)).unwrap();
        let command = problem
            .command
            .replace(problem.affected[0].name.as_str(), "NAME")
            .replace("data-3", "VOLUME")
            .replace("/srv", "PATH")
            .replace("h2", "NODE");
        assert!(
            row.contains(&format!("`{command}`")) && row.contains(problem.severity.as_str()),
            "{problem:?}"
        );
    }
}

#[test]
fn a_shortage_of_memory_names_its_task_only_to_its_stack() {
    let mut watch = Watch::new();
    watch.service(1, "shop", |_| ());
    watch.task(1, Running, |t| t.id = model::TaskId(7));
    provoke(&mut watch, K::MemoryShort);
    facts(&mut watch, |f| {
        f.memory_shortage.as_mut().unwrap().task = Some(model::TaskId(7))
    });
    assert_eq!(watch.after(130), [K::MemoryShort]);
    let name = watch.state.task(model::TaskId(7)).unwrap().name();
    let seen = |own: &str| watch.list[0].seen_by(&|stack| stack == Some(own));
    assert!(
        seen("shop")
            .unwrap()
            .cause
            .contains(&format!("task {name} is furthest above"))
    );
    assert!(seen("blog").is_none());
}

#[test]
fn an_overlap_names_the_network_and_its_subnet_only_to_their_stack() {
    let mut watch = Watch::new();
    provoke(&mut watch, K::SubnetOverlaps);
    let mut network = (**watch.state.network(model::NetworkId(1)).unwrap()).clone();
    (network.owner, network.spec.name) = (Some("blog".into()), "blog_back".into());
    watch.put(Object::Network(network.into()));
    watch.after(130);
    for (own, is_named) in [("blog", true), ("shop", false)] {
        let seen = watch.list[0].seen_by(&|stack| stack == Some(own)).unwrap();
        for word in ["blog_back", "10.0.16.0/20"] {
            assert_eq!(format!("{seen:?}").contains(word), is_named, "{seen:?}");
        }
    }
}

#[test]
fn a_route_to_the_whole_pool_is_no_problem() {
    let mut watch = Watch::new();
    routed_network(&mut watch, |n| {
        n.description.routes = ["10.0.0.0/8".parse().unwrap()].into();
    });
    assert!(watch.after(130).is_empty());
}

#[test]
fn the_problem_of_a_volume_names_its_true_cause() {
    type Row = (K, &'static str, fn(&mut Watch));
    #[rustfmt::skip]
    let rows: [Row; 4] = [
        (K::VolumeUnavailable, "volume data is on the removed node", |w| provoke(w, K::VolumeUnavailable)),
        (K::ProtectionIneffective, "backup=", |w| volume(w, |v, _| { failed_backup(v); v.owner = Some(VolumeOwner::Stack("shop".into())); })),
        (K::VolumeUnavailable, "more than its size", |w| {
            volume(w, |v, r| (v.size, r.used) = (Bytes(100), Bytes(101)));
            w.service(1, "shop", mounts);
            w.task(1, Failed, |t| {
                let mut service = Service::new(ServiceId(1), Meta::default(), ServiceSpec::default());
                mounts(&mut service);
                t.spec = service.spec.task.clone().into();
                crashed(t);
            });
        }),
        (K::StandbyLate, "drained", |w| { provoke(w, K::StandbyLate); node(w, |n| n.spec.availability = Availability::Drain); }),
    ];
    for (kind, words, cause) in rows {
        let mut watch = Watch::new();
        cause(&mut watch);
        assert_eq!(watch.after(5), [kind], "{words}");
        assert!(watch.list[0].cause.contains(words), "{:?}", watch.list);
    }
}

#[test]
fn a_new_leader_ends_the_problem_of_a_volume_when_its_node_has_reported() {
    let mut watch = Watch::new();
    provoke(&mut watch, K::VolumeUnavailable);
    assert_eq!(watch.after(1), [K::VolumeUnavailable]);
    let mut restored = Volume::clone(watch.state.volume("data").unwrap());
    restored.home = Some(NodeId(1));
    watch.put(Object::Volume(restored.into()));
    let restored = watch.state.volume("data").unwrap();
    let report = VolumeReport {
        version: restored.meta.version,
        folder: model::volume_duty::FolderState::Claimed,
        folder_epoch: restored.epoch,
        ..VolumeReport::default()
    };
    for (node, stays) in [(H2, true), (NodeId(1), false)] {
        let mut reports = VolumeReports::new(watch.observed.now);
        reports.record(
            node,
            BTreeMap::from([("data".into(), report.clone())]),
            watch.observed.now,
        );
        watch.observed.volumes = Some(&*Box::leak(Box::new(reports)));
        assert_eq!(watch.after(1).contains(&K::VolumeUnavailable), stays);
    }
}

fn seen_by(watch: &Watch, stack: &str) -> Vec<ClusterProblem> {
    watch
        .list
        .iter()
        .filter_map(|problem| problem.seen_by(&|own| own == Some(stack)))
        .collect()
}

fn rejected(watch: &mut Watch, activity: fn(&mut Task)) {
    watch.service(1, "shop", |_| ());
    watch.task(1, Rejected, activity);
}

#[test]
fn a_stack_sees_its_outage_as_one_problem_with_the_cause_and_without_secrets() {
    type Row = (K, &'static str, fn(&mut Watch));
    #[rustfmt::skip]
    let rows: [Row; 13] = [
        (K::ServiceDown, "starts no further task", |w| {
            w.service(1, "shop", |s| Arc::make_mut(&mut s.spec).task.restart.condition = RestartCondition::None);
            w.task(1, Failed, |t| { crashed(t); Arc::make_mut(&mut t.spec).restart.condition = RestartCondition::None; });
        }),
        (K::VolumeUnavailable, "was deleted", |w| {
            w.service(1, "shop", mounts);
            w.task(1, Running, |t| t.volumes.push(model::object::VolumeClaim { name: "data".into(), epoch: 1, role: model::object::VolumeRole::Home }));
            facts(w, |f| f.deleted_folders = vec!["data".into()]);
        }),
        (K::ServiceDown, "is down, and its rollout is paused", |w| { w.service(1, "shop", paused); w.task(1, Failed, crashed); }),
        (K::RolloutFailed, "with 1 of 2 tasks", |w| {
            running(w, |s| { two(s); paused(s); });
            w.task(1, Failed, |t| t.slot = SlotKey::Replica(2));
        }),
        (K::ServiceDown, "no such tag", |w| rejected(w, |t| {
            (t.status.activity, t.status.error) = (Activity::Fetching, "https://r.test/a?key=hunter2 no such tag".into());
        })),
        (K::ServiceDown, "hook", |w| rejected(w, |t| (t.status.activity, t.status.error) = (Activity::Hook, "hunter2".into()))),
        (K::ServiceDown, "has not become ready", |w| {
            w.service(1, "shop", |_| ());
            w.task(1, Shutdown, |t| (t.running_at, t.ended_at) = (Some(t.status.at), Some(t.status.at)));
            w.task(1, Preparing, |_| ());
        }),
        (K::RouteFails, "6 of 100", |w| { failing_route(w); w.task(1, Preparing, |_| ()); }),
        (K::RouteFails, "clients of 60 gave up", |w| {
            provoke(w, K::RouteFails);
            w.observed.routes.as_mut().unwrap().get_mut("a.test").unwrap().unanswered = 60;
        }),
        (K::ServiceDown, "no active node", |w| w.service(1, "shop", |s| { publish(s); Arc::make_mut(&mut s.spec).mode = ServiceMode::Global; })),
        (K::NodeCutOff, "shop_web", |w| { running(w, |_| ()); provoke(w, K::NodeCutOff); }),
        (K::NodeCutOff, "small packets", |w| { running(w, |_| ()); facts(w, |f| f.packet_loss = "only small packets reach".into()); }),
        (K::NodeDown, "shop_web", |w| { running(w, |_| ()); w.node(2, NodeState::Disconnected); }),
    ];
    for (kind, words, cause) in rows {
        let mut watch = Watch::new();
        cause(&mut watch);
        assert_eq!(watch.after(31), [kind], "{words}");
        let seen = format!("{:?}", seen_by(&watch, "shop"));
        assert!(
            seen.contains(words) && !seen.contains("hunter2"),
            "{words}: {seen}"
        );
        assert!(seen_by(&watch, "blog").is_empty(), "{words}");
    }
}

#[test]
fn each_of_many_stacks_sees_the_loss_of_its_host() {
    let mut watch = Watch::new();
    for id in 1..=250 {
        watch.service(id, &format!("s{id}"), |_| ());
        watch.task(id, Running, |_| ());
    }
    watch.node(2, NodeState::Down);
    assert_eq!(watch.open_after(60), 1);
    assert!((1..=250).all(|id| seen_by(&watch, &format!("s{id}")).len() == 1));
}

#[test]
fn a_site_without_a_task_is_down_unless_it_was_scaled_down() {
    for (mode, has_ended, is_down) in [
        (ServiceMode::Global, false, true),
        (ServiceMode::Replicated { replicas: 1 }, true, true),
        (ServiceMode::Replicated { replicas: 0 }, false, false),
    ] {
        let mut watch = Watch::new();
        failing_route(&mut watch);
        let mut service = Service::clone(watch.state.service(ServiceId(1)).unwrap());
        Arc::make_mut(&mut service.spec).mode = mode;
        watch.put(Object::Service(service.into()));
        if has_ended {
            watch.task(1, Complete, |t| {
                Arc::make_mut(&mut t.spec).restart.condition = RestartCondition::OnFailure
            });
        }
        assert_eq!(watch.after(5), Vec::from_iter(is_down.then_some(K::ServiceDown)));
    }
}

#[test]
fn a_worker_with_a_health_check_is_down_after_an_exit_with_0() {
    for (test, has_passed, is_down) in [
        (Some("CMD"), true, true),
        (Some("CMD"), false, false),
        (Some("NONE"), true, false),
        (None, true, false),
    ] {
        let mut watch = Watch::new();
        watch.service(1, "shop", |_| ());
        let mut service = Service::clone(watch.state.service(ServiceId(1)).unwrap());
        Arc::make_mut(&mut service.spec).task.container.healthcheck =
            test.map(|word| model::spec::Healthcheck {
                test: vec![word.into()],
                ..Default::default()
            });
        watch.put(Object::Service(service.into()));
        let now = watch.observed.now;
        watch.task(1, Complete, |t| {
            Arc::make_mut(&mut t.spec).restart.condition = RestartCondition::OnFailure
        });
        let mut task = model::object::Task::clone(watch.state.tasks().next().unwrap());
        task.running_at = has_passed.then_some(now);
        watch.put(Object::Task(task.into()));
        assert_eq!(
            watch.after(5),
            Vec::from_iter(is_down.then_some(K::ServiceDown)),
            "{test:?}"
        );
    }
}

#[test]
fn a_route_that_hangs_fails_until_requests_succeed() {
    let mut watch = Watch::new();
    provoke(&mut watch, K::RouteFails);
    for (unanswered, open) in [(Some(3), 0), (Some(10), 1), (None, 1), (Some(0), 0)] {
        let figures = unanswered.map(|unanswered| RouteFigures {
            requests: 10,
            errors: 0,
            unanswered,
            per_second: 1.0,
            p95: None,
        });
        watch.observed.routes = Some(BTreeMap::from_iter(figures.map(|f| ("a.test".to_owned(), f))));
        watch.after(1);
        assert_eq!(watch.open_after(300), open, "{unanswered:?}");
    }
}

#[test]
fn the_authority_is_not_blamed_for_a_certificate_from_a_secret() {
    let mut watch = Watch::new();
    refused_certificate(&mut watch);
    let host = watch.state.certificates().next().unwrap().name.clone();
    watch.observed.certificates = Some([(host, GivenCertificate::default())].into());
    assert_eq!(watch.after(1), [K::CertificateEnds]);
}

#[test]
fn unanswered_requests_are_critical_only_if_none_succeeds() {
    for (unanswered, severity) in [(60, "warning"), (100, "critical")] {
        let mut watch = Watch::new();
        provoke(&mut watch, K::RouteFails);
        let figures = watch.observed.routes.as_mut().unwrap().get_mut("a.test").unwrap();
        (figures.errors, figures.unanswered) = (0, unanswered);
        assert_eq!(watch.after(1), [K::RouteFails]);
        assert_eq!(seen_by(&watch, "shop")[0].severity.as_str(), severity);
    }
}

#[test]
fn a_new_leader_keeps_an_open_problem_for_a_minute_and_finds_others_of_its_kind() {
    let mut watch = Watch::new();
    provoke(&mut watch, K::NodeDuplicate);
    assert_eq!(watch.open_after(1), 1);
    watch.tracker = Default::default();
    watch.observed.duplicates = Some([(NodeId(3), "192.0.2.2".into())].into());
    assert_eq!([1, 59, 1].map(|seconds| watch.after(seconds).len()), [2, 2, 1]);
    assert_eq!(watch.list[0].subject, "h3");
}

#[test]
fn backups_that_have_never_succeeded_become_critical() {
    for (failures, last, severity) in [
        (2, None, "warning"),
        (3, None, "critical"),
        (3, Some(Timestamp(0)), "warning"),
    ] {
        let mut watch = Watch::new();
        volume(&mut watch, |_, _| ());
        let mut data = Volume::clone(watch.state.volume("data").unwrap());
        (0..failures).for_each(|_| failed_backup(&mut data));
        data.upkeep.last_backup = last;
        watch.put(Object::Volume(data.into()));
        assert_eq!(watch.after(1)[0], K::BackupFailed);
        assert_eq!(watch.list[0].severity.as_str(), severity, "{failures} {last:?}");
    }
}

#[test]
fn a_daemon_that_restarts_is_no_problem_but_a_silent_one_is() {
    for (silent, seconds, is_problem) in [(0, 2, false), (0, 20, true), (2, 2, true)] {
        let mut watch = Watch::new();
        let mut away = Node::clone(watch.state.node(H2).unwrap());
        (away.status.state, away.status.host_answers) = (NodeState::Disconnected, true);
        away.status.silent = Duration::from_secs(silent);
        watch.put(Object::Node(away.into()));
        let wanted = Vec::from_iter(is_problem.then_some(K::NodeDown));
        assert_eq!(watch.after(seconds), wanted, "{silent} {seconds}");
    }
}

#[test]
fn a_drained_node_may_be_off_unless_a_service_needs_it() {
    for (role, has_task, seconds, is_problem) in [
        (NodeRole::Worker, false, 9000, false),
        (NodeRole::Worker, true, 60, true),
        (NodeRole::Manager, false, 60, false),
        (NodeRole::Manager, false, 1000, true),
    ] {
        let mut watch = Watch::new();
        if has_task {
            watch.service(1, "shop", |_| ());
            watch.task(1, Preparing, |_| ());
        }
        let mut off = Node::clone(watch.state.node(H2).unwrap());
        (off.spec.role, off.spec.availability, off.status.state) =
            (role, Availability::Drain, NodeState::Down);
        watch.put(Object::Node(off.into()));
        assert_eq!(
            watch.after(seconds),
            Vec::from_iter(is_problem.then_some(K::NodeDown)),
            "{role:?} {has_task} {seconds}"
        );
    }
}

#[test]
fn a_lost_node_is_told_by_the_services_that_the_user_may_see() {
    let mut watch = Watch::new();
    for (id, stack) in [(1, "shop"), (2, "blog")] {
        watch.service(id, stack, |_| ());
        watch.task(id, model::task_state::TaskState::Orphaned, |t| {
            (t.running_at, t.desired) = (Some(t.status.at), model::task_state::DesiredState::Shutdown);
        });
        watch.task(id, Pending, unplaced);
    }
    watch.node(2, NodeState::Down);
    watch.after(60);
    let seen = &seen_by(&watch, "shop")[0];
    assert!(
        seen.summary.ends_with("so service shop_web does not work"),
        "{seen:?}"
    );
    assert_eq!(seen.command, "rswarm service why shop_web");
}

#[test]
fn the_description_tells_of_a_short_disk_until_the_node_reports_its_facts() {
    let mut watch = Watch::new();
    node(&mut watch, |n| n.description.disk_is_short = true);
    assert_eq!(watch.after(1), [K::DiskShort]);
    assert_eq!(watch.open_after(400), 1);
    facts(&mut watch, |_| ());
    assert_eq!(watch.after(1), []);
}

#[test]
fn a_failover_is_listed_for_a_quarter_of_an_hour() {
    let mut watch = Watch::new();
    provoke(&mut watch, K::WritesLost);
    assert_eq!(watch.open_after(1), 1);
    assert!(
        watch.list[0].summary.contains("up to 7s of writes"),
        "{:?}",
        watch.list
    );
    assert!(!watch.after(1000).contains(&K::WritesLost));
}

#[test]
fn ordinary_work_is_no_problem() {
    type Row = (&'static str, u64, fn(&mut Watch));
    #[rustfmt::skip]
    let rows: [Row; 4] = [
        ("a worker that ends itself", 5, |w| {
            for _ in 0..4 {
                w.after(45);
                w.task(1, Complete, |t| t.running_at = Some(t.status.at - Duration::from_secs(40)));
            }
            w.task(1, Preparing, |_| ());
        }),
        ("a declared start period", 200, |w| w.task(1, Preparing, |t| {
            let check = model::spec::Healthcheck { start_period: Duration::from_secs(300), ..Default::default() };
            Arc::make_mut(&mut t.spec).container.healthcheck = Some(check);
        })),
        ("a successor after a drain", 20, |w| {
            w.task(1, Shutdown, |t| t.desired = model::task_state::DesiredState::Shutdown);
            w.task(1, Preparing, |t| t.node = Some(NodeId(1)));
            node(w, |n| (n.spec.availability, n.status.state) = (Availability::Drain, NodeState::Down));
        }),
        ("a program that opens its port late", 80, |w| {
            w.task(1, Running, |t| (t.id, t.running_at) = (model::TaskId(7), Some(t.status.at)));
            facts(w, |f| f.closed_ports = vec![model::TaskId(7)]);
        }),
    ];
    for (name, seconds, work) in rows {
        let mut watch = Watch::new();
        watch.service(1, "shop", |_| ());
        work(&mut watch);
        assert_eq!(watch.after(seconds), [], "{name}");
    }
}

#[test]
fn a_service_works_while_other_members_serve_and_gets_no_advice_to_use_old_data() {
    for (nodes, words, command) in [
        (
            [1, 2, 3],
            "so service shop_web lacks a member",
            "rswarm service why shop_web",
        ),
        (
            [2, 2, 2],
            "so service shop_web does not work",
            "rswarm volume restore --lost",
        ),
    ] {
        let mut watch = Watch::new();
        members(&mut watch, nodes);
        watch.node(2, NodeState::Down);
        assert_eq!(watch.after(5), [K::NodeDown]);
        let seen = watch.list[0].seen_by(&|_| true).unwrap();
        assert!(
            seen.summary.ends_with(words) && seen.command == command,
            "{seen:?}"
        );
    }
}

#[test]
fn a_standby_has_no_closed_port_while_another_task_listens() {
    for (closed, want) in [(vec![7], None), (vec![7, 8], Some(K::PortClosed))] {
        let mut watch = Watch::new();
        provoke(&mut watch, K::PortClosed);
        watch.task(1, Running, |t| {
            (t.id, t.slot) = (model::TaskId(8), SlotKey::Replica(2));
            let listening = t
                .status
                .container
                .get_or_insert_default()
                .listening
                .get_or_insert_default();
            listening.declared.insert(model::spec::SocketPort::tcp(80));
        });
        watch.observed.node_facts.entry(H2).or_default().closed_ports =
            closed.into_iter().map(model::TaskId).collect();
        watch.after(100);
        assert_eq!(watch.after(100), Vec::from_iter(want));
    }
}

#[test]
fn replicas_that_share_a_node_are_named_unless_their_spec_asks_for_that() {
    use model::spec::{PlacementStrategy, Rebalance};
    fn spec(service: &mut Service) -> &mut ServiceSpec {
        two(service);
        Arc::make_mut(&mut service.spec)
    }
    type Row = (fn(&mut Service), Option<&'static str>);
    #[rustfmt::skip]
    let rows: [Row; 4] = [
        (two, Some("rswarm service rebalance shop_web")),
        (|s| spec(s).is_confined = true, Some("rswarm swarm join-token worker")),
        (|s| spec(s).rebalance = Rebalance::Never, None),
        (|s| spec(s).task.placement.strategy = PlacementStrategy::Binpack, None),
    ];
    for (edit, command) in rows {
        let mut watch = Watch::new();
        for id in [1, 3].map(NodeId) {
            let mut manager = Node::clone(watch.state.node(id).unwrap());
            manager.spec.role = NodeRole::Manager;
            watch.put(Object::Node(manager.into()));
        }
        crowded(&mut watch, edit);
        watch.after(5);
        let found = watch.list.iter().find(|p| p.kind == K::ReplicasShareNode);
        assert_eq!(found.map(|p| p.command.as_str()), command);
    }
}

#[test]
fn members_may_share_a_node_while_too_few_nodes_fit() {
    let mut watch = Watch::new();
    members(&mut watch, [1, 1, 3]);
    assert_eq!(watch.after(5), [K::MembersShareNode]);
    node(&mut watch, |n| n.spec.availability = Availability::Drain);
    assert_eq!(watch.after(5), []);
}

#[test]
fn two_crashes_are_a_loop_only_soon_after_a_rollout() {
    for (age, is_loop) in [(0, true), (1000, false)] {
        let mut watch = Watch::new();
        watch.service(1, "shop", |service| {
            paused(service);
            let update = service.update.as_mut().unwrap();
            (update.state, update.started_at) = (UpdateState::Completed, Timestamp(1_000_000));
        });
        for seconds in [age + 20, 25] {
            watch.after(seconds);
            watch.task(1, Failed, crashed);
        }
        watch.after(5);
        watch.task(1, Running, |_| ());
        assert_eq!(watch.after(25), Vec::from_iter(is_loop.then_some(K::CrashLoop)));
        assert_eq!(watch.after(60), []);
    }
}

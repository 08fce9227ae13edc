//! Each setting that needs an exception is refused with the command that allows it, and passes after that command.

use model::Bytes;
use model::policy::PolicySetting as S;
use model::spec::{
    Companion, CompanionRole, ConfigRef, Dependency, ErrorPage, LogDriver, Mount, MountKind, NetworkSpec,
    PageSource, PortSpec, Protocol, PublishMode, Route, RouteAuth, RouteTls, STACK_LABEL, Seccomp,
    SecretDriver, SecretRef, ServiceMode, ServiceSpec, SharedNamespace, StackSpec, TaskTls, Ulimit,
};
use model::{ConfigId, SecretId};

use super::check_write_tests::{bind, cluster, pairs, stack, target, volume};
use crate::orchestrate::tests::{joined, spec};

fn ports(protocol: Protocol, numbers: impl IntoIterator<Item = u16>) -> Vec<PortSpec> {
    let port = |published| PortSpec {
        name: String::new(),
        protocol,
        target: 80,
        published,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    };
    numbers.into_iter().map(port).collect()
}

fn mount(spec: &mut ServiceSpec, mount: Mount) {
    spec.task.container.mounts = vec![mount];
}

fn with_options(spec: &mut ServiceSpec, name: &str, given: &[(&str, &str)]) {
    let mut own = volume("shop_more");
    if let MountKind::Volume { driver, options, .. } = &mut own.kind {
        (*driver, *options) = (name.into(), pairs(given));
    }
    mount(spec, own);
}

fn backup(spec: &mut ServiceSpec, to: &str, secret: &str) {
    if let MountKind::Volume { labels, .. } = &mut spec.task.container.mounts[0].kind {
        *labels = pairs(&[
            ("rswarm.volume.backup.to", to),
            ("rswarm.volume.backup.secret", secret),
        ]);
    }
}

fn log(spec: &mut ServiceSpec, name: &str, options: &[(&str, &str)]) {
    spec.task.log = LogDriver {
        name: name.into(),
        options: pairs(options),
    };
}

fn route(spec: &mut ServiceSpec, auth: Option<RouteAuth>, tls: RouteTls) {
    spec.routes = vec![Route {
        host: "Shop.test".into(),
        port: 80,
        auth,
        tls,
        ..Route::default()
    }];
}

fn ulimit(spec: &mut ServiceSpec, name: &str, hard: i64) {
    spec.task.container.ulimits.push(Ulimit {
        name: name.into(),
        soft: hard,
        hard,
    });
}

type Row<T> = (fn(&mut T), &'static str);

#[rustfmt::skip]
const OF_SERVICES: &[Row<ServiceSpec>] = &[
    (|_| {}, ""),
    (|s| mount(s, volume("")), ""),
    (|s| mount(s, Mount { kind: MountKind::Scratch { name: "a".into(), in_memory: true, size: Bytes(0), subpath: String::new() }, ..volume("") }), ""),
    (|s| { s.task.container.options.fs_group = Some(5); s.task.share_processes = true }, ""),
    (|s| s.task.container.secrets = vec![SecretRef { variable: "KEY".into(), id: SecretId::NIL, name: "blog_key".into(), target: target() }], "--secret blog_key"),
    (|s| mount(s, volume("shop_data-{{.Task.Slot}}")), ""),
    (|s| mount(s, volume("{{.Service.Name}}-{{.Task.Slot}}")), ""),
    (|s| s.task.container.cap_add = vec!["cap_chown".into()], ""),
    (|s| s.task.container.sysctls = pairs(&[("net.core.somaxconn", "999")]), ""),
    (|s| { ulimit(s, "nofile", 65_536); ulimit(s, "nproc", -1) }, ""),
    (|s| s.task.container.image = "ghcr.io/public/tool:1".into(), ""),
    (|s| s.task.networks[0].aliases = vec!["web".into()], ""),
    (|s| mount(s, bind("/srv//media/", true)), "--bind /srv/media:ro"),
    (|s| mount(s, bind("/srv/media:ro", false)), "--bind /srv/media:ro:rw"),
    (|s| mount(s, bind("/a;'b", false)), r"--bind '/a;'\''b:rw'"),
    (|s| mount(s, bind("/srv/{{.Task.Slot}}", true)), "--everything"),
    (|s| mount(s, bind("/a\u{1b}[2J", true)), "--everything"),
    (|s| with_options(s, "", &[("o", "bind"), ("device", "/etc")]), "--bind /etc:rw"),
    (|s| with_options(s, "", &[("type", "nfs"), ("o", "addr=nas,password=x"), ("device", ":/a")]), "--volume-device nfs:nas:/a"),
    (|s| with_options(s, "", &[("type", "nfs"), ("o", "{{.Service.Name}}"), ("device", "/")]), "--everything"),
    (|s| with_options(s, "ceph", &[]), "--volume-driver ceph"),
    (|s| mount(s, volume("blog_data")), "--volume blog_data"),
    (|s| mount(s, volume("shop_old_data")), "--volume shop_old_data"),
    (|s| mount(s, volume("shop_{{.Node.Hostname}}")), "--volume 'shop_*'"),
    (|s| mount(s, volume("{{.Node.Hostname}}")), "--volume '*'"),
    (|s| s.task.networks = vec![joined("host")], "--host-network"),
    (|s| s.task.container.options.privileged = true, "--privileged"),
    (|s| s.task.container.cap_add = vec!["CAP_NET_ADMIN".into()], "--cap-add NET_ADMIN"),
    (|s| s.task.container.options.pid = SharedNamespace::Host, "--host-namespace pid"),
    (|s| s.task.container.options.ipc = SharedNamespace::Host, "--host-namespace ipc"),
    (|s| s.task.container.options.uts_of_host = true, "--host-namespace uts"),
    (|s| s.task.container.options.cgroups_of_host = true, "--host-namespace cgroup"),
    (|s| s.task.container.options.cgroup_parent = "/".into(), "--cgroup-parent /"),
    (|s| s.task.container.options.seccomp = Seccomp::Profile("{}".into()), "--security-opt seccomp=unconfined"),
    (|s| s.task.container.options.apparmor = "unconfined".into(), "--security-opt apparmor=unconfined"),
    (|s| s.task.container.options.unmasked = true, "--security-opt systempaths=unconfined"),
    (|s| s.task.container.options.devices = vec!["/dev/sda:/dev/a".into()], "--device /dev/sda"),
    (|s| s.task.container.options.device_rules = vec!["b 8:* r".into()], "--device 'b 8:* r'"),
    (|s| s.task.resources.reservations.generic = [("gpu".into(), 1)].into(), "--generic-resource gpu"),
    (|s| backup(s, "s3://s3.test/b", "shop_key"), ""),
    (|s| backup(s, "s3:https://s3.test:9000/b", "blog_key"), "--backup-target s3:https://s3.test:9000/b --backup-secret blog_key"),
    (|s| backup(s, "/mnt/backups/", "shop_key"), "--backup-target /mnt/backups"),
    (|s| backup(s, "s3:http://s3.test/b", "shop_key"), "--backup-target s3:http://s3.test/b"),
    (|s| backup(s, "s3:localhost:9000/b", "shop_key"), "--backup-target s3:localhost:9000/b"),
    (|s| log(s, "journald", &[]), "--log-target journald"),
    (|s| log(s, "fluentd", &[("fluentd-address", "unix:///run/a.sock")]), "--log-target unix:///run/a.sock"),
    (|s| log(s, "syslog", &[("syslog-address", "tcp+tls://a:1"), ("syslog-tls-ca-cert", "/ca")]), "--log-target /ca --log-target tls://a:1"),
    (|s| s.task.networks = vec![joined("blog_net")], "--network blog_net"),
    (|s| { s.task.networks = vec![joined("blog_net")]; s.task.networks[0].aliases = vec!["db".into(), "shop_a".into()] }, "--network blog_net --alias db"),
    (|s| { s.task.networks = vec![joined("blog_net")]; s.task.container.hostname = "a.test".into() }, "--network blog_net --alias a.test"),
    (|s| s.task.container.secrets = vec![SecretRef { variable: String::new(), id: SecretId::NIL, name: "blog_key".into(), target: target() }], "--secret blog_key"),
    (|s| s.task.container.configs = vec![ConfigRef { id: ConfigId::NIL, name: "blog_site".into(), target: target() }], "--config blog_site"),
    (|s| s.task.depends_on = vec![Dependency { service: "later".into(), optional: true, ..Dependency::default() }], "--service later"),
    (|s| s.task.placement.affinity = vec!["service!=blog_web".into()], "--service blog_web"),
    (|s| s.task.container.image = "localhost:5000/a:1".into(), "--image localhost:5000/a"),
    (|s| s.task.container.image = "4f2a".into(), "--image 4f2a"),
    (|s| s.task.container.image = "registry.test/blog/web:2".into(), "--image registry.test/blog/web"),
    (|s| s.task.container.image = format!("a@sha256:{}", "b".repeat(64)), "--image a"),
    (|s| s.task.container.image = "company.test/any".into(), "--image company.test/any"),
    (|s| s.task.container.labels = pairs(&[(STACK_LABEL, "blog")]), "--label com.docker.stack.namespace"),
    (|s| s.task.container.labels = pairs(&[("rswarm.log", "{}")]), "--label rswarm.log"),
    (|s| s.task.container.labels = pairs(&[("rswarm.attached", "true")]), ""),
    (|s| s.task.container.labels = pairs(&[("rswarm.pod.annotations", "1f")]), ""),
    (|s| s.labels = pairs(&[("rswarm.one-off", "shop_web")]), ""),
    (|s| s.task.container.labels = pairs(&[("rswarm.one-off", "shop_web")]), "--label rswarm.one-off"),
    (|s| s.name = "web".into(), "--name web"),
    (|s| s.name = "shop_old_main".into(), "--name shop_old_main"),
    (|s| s.endpoint.ports = ports(Protocol::Tcp, [0, 8080, 8081, 8082, 9000]), "--port 8080-8082 --port 9000 --port auto"),
    (|s| s.endpoint.ports = ports(Protocol::Udp, [53]), "--port 53/udp"),
    (|s| route(s, None, RouteTls::Off), "--route shop.test"),
    (|s| { route(s, None, RouteTls::Off); s.routes[0].task_tls = Some(TaskTls { ca_secret: "blog_key".into(), ..TaskTls::default() }); }, "--secret blog_key --route shop.test"),
    (|s| { route(s, None, RouteTls::Off); s.routes[0].rules.error_pages.push(ErrorPage { statuses: vec![404..=404, 500..=599], source: PageSource::Url("http://blog_web".into()) }); }, "--service blog_web --route shop.test"),
    (|s| s.labels = pairs(&[("rswarm.http.host", "a.test")]), "--route a.test"),
    (|s| route(s, None, RouteTls::Secret("blog_key".into())), "--secret blog_key --route shop.test"),
    (|s| route(s, Some(RouteAuth::Basic { secret: "blog_key".into() }), RouteTls::Auto), "--secret blog_key --route shop.test"),
    (|s| route(s, Some(RouteAuth::Forward { url: "http://blog_web".into(), headers: Vec::new() }), RouteTls::Auto), "--service blog_web --route shop.test"),
    (|s| s.task.priority = 5, "--priority 5"),
    (|s| s.task.container.oom_score_adj = -1, "--precedence oom-score-adj"),
    (|s| s.task.container.options.oom_kill_disable = true, "--precedence oom-kill-disable"),
    (|s| s.task.container.options.cpu_shares = 2048, "--precedence cpu-shares"),
    (|s| s.task.container.options.disk_weight = 900, "--precedence blkio-weight"),
    (|s| s.task.container.options.memory_reservation = Bytes(1 << 30), "--precedence memory-reservation"),
    (|s| ulimit(s, "memlock", -1), "--ulimit memlock"),
    (|s| s.task.placement.constraints = vec!["node.role == manager".into()], "--managers"),
    (|s| s.task.placement.constraints = vec!["node.role == manager".into(), "node.role != man ager".into()], "--managers"),
    (|s| s.task.placement.constraints = vec!["node.role not in Manager".into()], ""),
    (|s| with_options(s, "", &[("type", "cifs"), ("o", "ip=other"), ("device", "//nas/a")]), "--volume-device cifs:other//nas/a"),
    (|s| s.allow_from = Some(vec!["blog_web".into()]), "--service blog_web"),
    (|s| s.mode = ServiceMode::Replicated { replicas: 100 }, ""),
    (|s| s.mode = ServiceMode::Replicated { replicas: 101 }, "--tasks 101"),
    (|s| { s.mode = ServiceMode::ReplicatedJob { completions: 200, max_concurrent: 1 }; s.task.restart.condition = model::spec::RestartCondition::None }, "--tasks 200"),
    (|s| s.autoscale = Some(model::spec::Autoscale { min: 1, max: 300, cpu: Some(50), ..Default::default() }), "--tasks 300"),
];

#[rustfmt::skip]
const OF_STACKS: &[Row<StackSpec>] = &[
    (|s| s.networks[0].subnets = vec!["10.77.0.0/24".parse().unwrap()], "--subnet 10.77.0.0/24"),
    (|s| s.networks.push(NetworkSpec { name: "proxy".into(), ..NetworkSpec::default() }), "--name proxy"),
    (|s| { s.secrets[0].data.clear(); s.secrets[0].driver = Some(SecretDriver { name: "vault".into(), ..Default::default() }) }, "--secret-driver vault"),
    (|s| s.configs = (0..499).map(|n| model::spec::ConfigSpec { name: format!("shop_{n}"), ..Default::default() }).collect(), "--objects 501"),
];

/// Deploys a stack by a token: first without exceptions, then with those of `flags`. Returns a wrong answer.
fn wrong_answer(change: impl Fn(&mut StackSpec), flags: &str) -> Option<String> {
    let (mut sim, mut wanted) = (cluster(), stack("shop"));
    change(&mut wanted);
    let mut said = sim.deploy_as("deploy:shop", &wanted);
    if said.starts_with("E_POLICY: ") && said.ends_with(&format!(": rswarm policy allow shop {flags}")) {
        let given = flags.split("--").skip(1).map(|flag| {
            let (flag, value) = flag.trim().split_once(' ').unwrap_or((flag.trim(), ""));
            S::named(flag)
                .unwrap()
                .with(value.trim_matches('\'').replace(r"'\''", "'"))
        });
        sim.allow("shop", given.collect());
        said = sim.deploy_as("deploy:shop", &wanted);
    } else if !flags.is_empty() {
        said += " (the first answer)";
    }
    (!said.is_empty()).then(|| format!("{flags}: {said}"))
}

#[test]
fn each_refusal_names_the_exception_that_lifts_it() {
    let of_services = (OF_SERVICES.iter())
        .filter_map(|(change, flags)| wrong_answer(|s| change(&mut s.services[0]), flags));
    let of_stacks = OF_STACKS
        .iter()
        .filter_map(|(change, flags)| wrong_answer(change, flags));
    assert_eq!(Vec::from_iter(of_services.chain(of_stacks)), [""; 0]);
}

#[test]
fn a_companion_needs_the_same_exceptions() {
    let (plain, mut wrong) = (stack("shop").services.remove(0), Vec::new());
    for (change, flags) in OF_SERVICES {
        let mut changed = plain.clone();
        change(&mut changed);
        let own = std::mem::replace(&mut changed.task.container, spec("a", 1).task.container);
        if own == plain.task.container {
            continue;
        }
        let is_of_task = own.options.ipc != SharedNamespace::Own
            || own.options.uts_of_host
            || !own.hostname.is_empty()
            || !own.sysctls.is_empty();
        for role in [CompanionRole::Init, CompanionRole::Sidecar] {
            changed.task.companions = vec![Companion {
                name: "side".into(),
                role,
                container: own.clone(),
                ..Companion::default()
            }];
            let said = wrong_answer(|s| s.services[0] = changed.clone(), flags);
            // No exception lets a companion differ in a setting of the whole task.
            let is_right = match &said {
                Some(said) => is_of_task && said.contains("all containers of a task share"),
                None => !is_of_task,
            };
            if !is_right {
                wrong.push(format!("{role:?} {flags}: {said:?}"));
            }
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn a_refusal_names_the_container() {
    let (mut wanted, mut container) = (stack("shop"), spec("a", 1).task.container);
    container.options.privileged = true;
    wanted.services[0].task.companions = vec![Companion {
        name: "side".into(),
        container,
        ..Companion::default()
    }];
    let said = cluster().deploy_as("deploy:shop", &wanted);
    assert!(said.contains("container side of service shop_"), "{said}");
}

#[test]
fn an_exception_covers_no_more_than_it_says() {
    type Edit = fn(&mut ServiceSpec);
    #[rustfmt::skip]
    let rows: [(S, &str, Edit, bool); 15] = [
        (S::Bind, "/srv", |s| mount(s, bind("/srv", true)), true),
        (S::Bind, "/srv:ro", |s| mount(s, bind("/srv", false)), false),
        (S::Bind, "/srv", |s| mount(s, bind("/srv/below", true)), false),
        (S::Bind, "/srv:ro", |s| mount(s, bind("/srv:ro", false)), false),
        (S::Bind, "/srv:ro", |s| with_options(s, "", &[("o", "bind,ro"), ("device", "/srv")]), false),
        (S::Network, "*", |s| s.task.networks = vec![joined("blog_net")], true),
        (S::Network, "*", |s| s.task.networks = vec![joined("host")], false),
        (S::Volume, "data", |s| mount(s, volume("data{{.Task.Slot}}")), false),
        (S::Port, "8000-8100", |s| s.endpoint.ports = ports(Protocol::Tcp, [8100]), true),
        (S::Port, "8000-8100", |s| s.endpoint.ports = ports(Protocol::Udp, [8100]), false),
        (S::Route, "shop.test.", |s| route(s, None, RouteTls::Off), true),
        (S::Route, "*.test", |s| route(s, None, RouteTls::Off), true),
        (S::Route, "*.shop.test", |s| route(s, None, RouteTls::Off), false),
        (S::Priority, "10", |s| s.task.priority = 9, true),
        (S::Priority, "10", |s| s.task.priority = 11, false),
    ];
    for (setting, value, change, passes) in rows {
        let (mut sim, mut wanted) = (cluster(), stack("shop"));
        sim.allow("shop", vec![setting.with(value)]);
        change(&mut wanted.services[0]);
        let said = sim.deploy_as("deploy:shop", &wanted);
        assert_eq!(
            (said.is_empty(), said.starts_with("E_POLICY")),
            (passes, !passes),
            "{value}: {said}"
        );
    }
}

#[test]
fn a_refusal_with_many_violations_fits_into_a_header() {
    let mut wanted = stack("shop");
    let long = |n| Mount {
        target: format!("/{n}"),
        ..bind(&format!("/{n}{}", "'".repeat(280)), true)
    };
    wanted.services[0].task.container.mounts = (0..900).map(long).collect();
    let said = cluster().deploy_as("deploy:shop", &wanted);
    assert!(
        said.contains("refuses 900 settings") && said.contains(" more\n"),
        "{said}"
    );
    assert!(said.len() < 5_000, "{}", said.len());
}

#[test]
fn allow_from_does_not_tell_whether_a_foreign_service_exists() {
    let [there, missing] = ["blog_web", "blog_none"].map(|name| {
        let mut shop = stack("shop");
        shop.services[0].allow_from = Some(vec![name.into()]);
        cluster().deploy_as("deploy:shop", &shop).replace(name, "NAME")
    });
    assert_eq!(there, missing);
}

#[test]
fn allow_from_takes_a_foreign_service_that_the_user_sees() {
    let mut shop = stack("shop");
    shop.services[0].allow_from = Some(vec!["blog_web".into()]);
    assert_eq!(cluster().deploy_as("deploy:shop read:blog", &shop), "");
}

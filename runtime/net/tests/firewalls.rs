//! The host's rules beside the real `nft` and iptables.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use net::{
    Applied, Dataplane, DataplaneConfig, DockerUserRules, Encryption, Endpoint, EndpointAddress,
    EndpointConfig, Interface, Protocol, Steering, TestLan, Wanted, inside,
};

/// A host that has `DOCKER-USER`, and publishes the port 80 as 8080 in both families.
struct Host {
    plane: Dataplane,
    runtime: tokio::runtime::Runtime,
    lan: TestLan,
    dir: tempfile::TempDir,
}

impl Host {
    fn new() -> Self {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().unwrap();
        let mut lan = TestLan::make(&dir.path().join("lan")).unwrap();
        lan.add(1).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let config = DataplaneConfig {
            name: "f".into(),
            state_dir: dir.path().join("state"),
            upstream: vec![],
            blocked: vec![],
            encryption: Encryption::Userspace,
            steering: Steering::default(),
        };
        let plane = inside(&lan.namespace(1), || {
            std::fs::write("/proc/sys/net/ipv4/ip_forward", "0").unwrap();
            DockerUserRules::create_chain().unwrap();
            runtime.block_on(Dataplane::open(config)).unwrap()
        });
        let host = Self {
            plane: plane.unwrap(),
            runtime,
            lan,
            dir,
        };
        // Only the hosts of tests have this table.
        host.run("nft delete table ip rswarm-cuts");
        host.publish(8080);
        host
    }

    fn publish(&self, port: u16) {
        let addresses = ["10.7.0.2", "fd07::2"].map(|text| text.parse::<IpAddr>().unwrap());
        let here = || Endpoint {
            network: 1,
            internal: false,
            encrypted: false,
        };
        let backends = addresses.map(|address| (address, 80)).to_vec();
        let mut wanted = Wanted {
            endpoints: addresses.map(|address| (address, here())).into(),
            ports: [port, 81, 82, 83]
                .map(|port| ((Protocol::Tcp, port), backends.clone()))
                .into(),
            bound: BTreeMap::from([((Protocol::Tcp, 81), "127.0.0.1".parse().unwrap())]),
            inner_ports: BTreeMap::from([
                ((Protocol::Tcp, 82), "127.0.0.2:81".parse().unwrap()),
                ((Protocol::Tcp, 83), "[fd08::1]:81".parse().unwrap()),
            ]),
            guarded: [2377].into(),
            ..Wanted::default()
        };
        wanted.overlay.port = Some(7789);
        self.runtime.block_on(self.plane.apply(wanted)).unwrap();
    }

    fn run(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(self.dir.path());
        let done = inside(&self.lan.namespace(1), || shell.output())
            .unwrap()
            .unwrap();
        assert!(
            done.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&done.stderr)
        );
        String::from_utf8(done.stdout).unwrap()
    }

    fn repair(&self) -> Applied {
        self.runtime.block_on(self.plane.repair()).unwrap()
    }

    fn notices_a_change(&self, limit: Duration) -> bool {
        let noticed = async { tokio::time::timeout(limit, self.plane.wait_for_table_change()).await };
        self.runtime.block_on(noticed).is_ok()
    }
}

/// Answers each connection to a port of a namespace.
fn serve(namespace: &Path, port: u16) {
    let listener = inside(namespace, || TcpListener::bind(("::", port)).unwrap()).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(b"a");
        }
    });
}

/// New links may lose the first packet, and TCP sends the next one after 1 s.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Wait for an answer that must not come, over links that have answered before.
const SILENCE: Duration = Duration::from_millis(300);

fn ask(from: &Path, to: impl Into<SocketAddr>, limit: Duration) -> io::Result<()> {
    let to = to.into();
    let asked = inside(from, move || {
        let mut stream = TcpStream::connect_timeout(&to, limit)?;
        stream.set_read_timeout(Some(limit))?;
        stream.read_exact(&mut [0])
    });
    asked.unwrap()
}

/// A host with a container behind its port 8080, and the machines 2 and 3, which serve the port 8000.
struct Site {
    host: Host,
    container: PathBuf,
}

impl Site {
    fn new() -> Self {
        let mut host = Host::new();
        for machine in [2, 3] {
            host.lan.add(machine).unwrap();
            serve(&host.lan.namespace(machine), 8000);
        }
        let address = |text: &str| EndpointAddress {
            address: text.parse().unwrap(),
            subnets: vec![],
            internal: false,
            interface: Interface::default(),
        };
        let endpoint = EndpointConfig {
            frees_dns_port: false,
            own_users: false,
            mac: None,
            id: "a".into(),
            addresses: vec![address("10.7.0.2"), address("fd07::2")],
            upstream: vec![],
        };
        let container = host.runtime.block_on(host.plane.attach(endpoint)).unwrap();
        host.publish(8080);
        serve(&container, 80);
        let site = Self { host, container };
        site.works_for(2, "at first");
        site.works_for(3, "at first");
        site
    }

    fn visit(&self, machine: u8, limit: Duration) -> io::Result<()> {
        ask(
            &self.host.lan.namespace(machine),
            (TestLan::address(1), 8080),
            limit,
        )
    }

    fn call(&self, machine: u8, limit: Duration) -> io::Result<()> {
        ask(&self.container, (TestLan::address(machine), 8000), limit)
    }

    /// The machine reaches the container, and the container reaches the machine.
    fn works_for(&self, machine: u8, case: &str) {
        let both = (
            self.visit(machine, ANSWER_LIMIT),
            self.call(machine, ANSWER_LIMIT),
        );
        assert!(both.0.is_ok() && both.1.is_ok(), "{case}: {both:?}");
    }

    /// Changes the firewall. The daemon must notice that, and come to rest.
    fn change(&self, script: &str) {
        self.host.run(script);
        assert!(self.host.notices_a_change(Duration::from_secs(5)), "{script}");
        assert!(self.host.repair().blocking_firewalls.is_empty(), "{script}");
        self.host.repair();
        assert!(
            !self.host.notices_a_change(Duration::from_millis(20)),
            "repairs end after {script}"
        );
    }
}

#[test]
fn the_connections_of_containers_pass_docker_user_with_an_address_of_docker() {
    let site = Site::new();
    // Answers do not pass the chain, in either direction.
    site.change("iptables -A DOCKER-USER -p tcp --sport 8000 -j DROP; iptables -A DOCKER-USER -p tcp -m multiport --sports 80,8080 -j DROP");
    for target in ["REJECT", "REJECT --reject-with tcp-reset"] {
        site.change(&format!(
            "iptables -I DOCKER-USER -p tcp -s 172.16.0.0/12 -d 10.99.0.2 -j {target}"
        ));
        let refused = site.call(2, ANSWER_LIMIT).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused, "{target}");
        site.visit(2, ANSWER_LIMIT).unwrap();
        site.works_for(3, target);
    }
    let call = |machine, limit| ask(&site.container, (TestLan::address_ipv6(machine), 8000), limit);
    call(2, ANSWER_LIMIT).unwrap();
    site.change(&format!(
        "ip6tables -A DOCKER-USER -p tcp --sport 8000 -j DROP; ip6tables -A DOCKER-USER -d {} -j DROP",
        TestLan::address_ipv6(2)
    ));
    call(3, ANSWER_LIMIT).unwrap();
    assert!(call(2, SILENCE).is_err());
}

#[test]
fn a_ban_in_forward_holds_wherever_no_wider_refusal_comes_before_it() {
    let site = Site::new();
    for rules in [
        "-A FORWARD -s 10.99.0.2 -j DROP",
        "-A FORWARD -o eth0 -j DROP; -A FORWARD -s 10.99.0.2 -j DROP; -A FORWARD -j REJECT",
        "-A FORWARD -s 10.99.0.3 -j ACCEPT; -A FORWARD -s 10.99.0.0/24 -j DROP",
        "-A FORWARD -j own; -A own -s 10.99.0.2 -j DROP; -A own -j RETURN",
        "-A FORWARD -s 10.99.0.2 -j own; -A own -j DROP",
        // These refusals leave other ports open.
        "-A FORWARD -d 198.51.100.0/24 -j DROP; -A FORWARD -d 169.254.0.0/16 -j DROP; -A FORWARD -s 10.99.0.2 -j DROP",
        "-A FORWARD -p icmp -j DROP; -A FORWARD -p tcp --dport 6881:6889 -j DROP; -A FORWARD -s 10.99.0.2 -j DROP",
        "-A FORWARD -j own; -A own -m string --algo bm --string evil -j DROP; -A own -s 10.99.0.2 -j DROP",
        "-A FORWARD -m recent --rcheck -j DROP; -A FORWARD -m iprange --src-range 10.99.0.0-10.99.0.2 -j DROP",
        "-A FORWARD -p tcp -m conntrack --ctorigdstport 25 -j own; -A own -j DROP; -A FORWARD -s 10.99.0.2 -j DROP",
        // The accept stays before a chain that refuses everybody, and before one that rswarm cannot follow.
        "-A FORWARD -s 10.99.0.2 -j DROP; -A FORWARD -j own; -A own -j REJECT",
        "-A FORWARD -s 10.99.0.2 -j DROP; -A FORWARD -g own",
        // Docker has started. Answers do not pass its jump.
        "-I FORWARD -j DOCKER-USER; -A DOCKER-USER -p tcp --sport 8000 -j DROP; -A FORWARD -s 10.99.0.2 -j DROP",
    ] {
        site.host
            .run("iptables -F; iptables -P FORWARD DROP; nft add chain ip filter own");
        site.host.repair();
        let script = format!("iptables {}", rules.replace(';', "; iptables"));
        for script in [script.as_str(), "iptables-save >saved; iptables-restore saved"] {
            site.change(script);
            site.works_for(3, rules);
            assert!(site.visit(2, SILENCE).is_err(), "{rules}");
            assert!(site.call(2, ANSWER_LIMIT).is_ok(), "{rules}");
        }
    }
}

#[test]
fn ports_pass_a_default_and_the_ban_that_misses_them_is_a_problem() {
    let site = Site::new();
    let ban = "-A FORWARD -s 192.0.2.9 -j DROP";
    let problem = |rules: &str| {
        site.host
            .run("iptables -F; iptables -P FORWARD DROP; nft add chain ip filter own");
        site.host
            .run(&format!("iptables {}", rules.replace(';', "; iptables")));
        let blocking = site.host.repair().blocking_firewalls;
        site.works_for(3, rules);
        String::from_iter(blocking.iter().filter_map(|one| one.block("rs-f")))
    };
    for (default, name) in [
        ("-j own; -A own -j REJECT", "refusal in own"),
        ("-g own", "refusal in FORWARD"),
        ("-i eth0 -j own; -A own -j DROP", "refusal with -i eth0 in own"),
        ("-d 172.16.0.0/12 -j DROP", "-d 172.16.0.0/12"),
        ("-p tcp -j DROP", "refusal"),
        ("! -s 192.0.2.1 -j DROP", "refusal"),
        ("-p tcp ! --dport 22 -j DROP", "refusal"),
        ("-p tcp --dport 1:65535 -j DROP", "refusal"),
        ("-p tcp -m multiport --dports 1:65535 -j DROP", "refusal"),
        ("-m recent ! --rcheck -j DROP", "refusal"),
        ("-m string --algo bm ! --string good -j DROP", "refusal"),
        ("-m iprange ! --src-range 192.0.2.1-192.0.2.5 -j DROP", "refusal"),
    ] {
        assert_eq!(problem(&format!("-A FORWARD {default}")), "");
        let said = problem(&format!("-A FORWARD {default}; {ban}"));
        assert!(
            said.contains("ban of 192.0.2.9/32") && said.contains(name),
            "{default}: {said}"
        );
        // The two remedies.
        assert_eq!(problem(&format!("{ban}; -A FORWARD {default}")), "");
        assert_eq!(problem(&format!("-A FORWARD -o eth1 {default}; {ban}")), "");
    }
    let jail = |ports| {
        format!("-A FORWARD -p tcp -m multiport --dports {ports} -j own; -A own -s 192.0.2.9 -j DROP")
    };
    assert!(problem(&jail("443,8080")).contains("8080:80, which its chain sees as 80"));
    assert_eq!(problem(&jail("80,8080")), "");
    assert_eq!(problem(&jail("22,25")), "");
    let read = inside(&site.host.lan.namespace(1), || DockerUserRules::of_host(false));
    assert!(read.unwrap().exist, "a new route gets a warning");
}

#[test]
fn an_upgrade_asks_before_it_applies_rules_to_the_connections_that_containers_open() {
    let host = Host::new();
    host.run("echo 'echo rswarm 0.8.0' >rswarm; chmod +x rswarm; iptables -N own");
    let check = |variable: &str| {
        host.run(&format!(
            "{variable} PATH=$PWD:$PATH {}/../../packaging/check-firewall 2>&1 || echo refused",
            env!("CARGO_MANIFEST_DIR")
        ))
    };
    for (rules, is_named) in [
        ("-d 192.168.0.0/16 -j REJECT", true),
        ("! -s 192.0.2.9 ! -i br-+ -j DROP", true),
        ("-s 172.16.0.0/12 -o eth0 -j DROP", true),
        ("-p tcp -m conntrack --ctorigdstport 443 -j DROP", true),
        ("-j own; -A own -p tcp --dport 25 -j DROP", true),
        ("-s 172.0.0.0/8 -g own; -A own -j DROP", true),
        ("-i eth0 ! -s 192.0.2.9 -j DROP", false),
        ("-o rs-+ -p tcp --dport 80 -j DROP", false),
        // fail2ban, and ufw-docker
        ("-p tcp -j own; -A own -s 192.0.2.9 -j REJECT", false),
        (
            "-s 172.16.0.0/12 -j RETURN; -A DOCKER-USER -d 10.0.0.0/8 -j DROP",
            false,
        ),
    ] {
        host.run(&format!(
            "iptables -F; iptables -A DOCKER-USER {}",
            rules.replace(';', "; iptables")
        ));
        let said = check("");
        assert_eq!(
            said.contains("\n-A ") && said.ends_with("refused\n"),
            is_named,
            "{rules}: {said}"
        );
        assert_eq!(said.is_empty(), !is_named, "{rules}: {said}");
        assert_eq!(check("RSWARM_APPLY_DOCKER_USER=1"), "");
    }
}

/// The commands of the packages that `tests/run` has unpacked. Their settings are copies in the host's folder.
fn unpacked(line: &str) -> String {
    format!("{}/tests/unpacked {line}", env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn the_real_ufw_keeps_its_bans_and_lets_containers_work() {
    let site = Site::new();
    for line in [
        "ufw route deny from 10.99.0.2; ufw --force enable",
        "ufw default reject routed",
    ] {
        site.change(&unpacked(&format!("'{line}'")));
        site.works_for(3, line);
        assert!(site.visit(2, SILENCE).is_err(), "{line}");
        let read = inside(&site.host.lan.namespace(1), || DockerUserRules::of_host(false));
        assert_eq!(read.unwrap().gap, None, "{line}");
    }
    for rule in [
        "deny proto tcp to any port 25",
        "deny to 198.51.100.0/24",
        "limit proto tcp to any port 22",
    ] {
        site.change(&unpacked(&format!("'ufw route {rule}'")));
        site.works_for(3, rule);
        assert!(site.visit(2, SILENCE).is_err(), "{rule}");
    }
    site.change(&unpacked("'ufw route delete deny from 10.99.0.2; ufw reload'"));
    site.works_for(2, "without the ban");
}

#[test]
fn the_real_firewalld_stays_in_force_and_lets_containers_work() {
    let site = Site::new();
    let (host, machine) = (site.host.lan.namespace(1), site.host.lan.namespace(3));
    serve(&host, 8000);
    ask(&machine, (TestLan::address(1), 8000), ANSWER_LIMIT).unwrap();
    // The second reload removes our rules from its table.
    for _ in 0..2 {
        site.change(&unpacked("load_firewalld"));
        site.works_for(3, "firewalld");
        assert!(ask(&machine, (TestLan::address(1), 8000), SILENCE).is_err());
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.runtime.block_on(self.plane.destroy());
    }
}

#[test]
fn a_saved_firewall_loads_and_leaves_no_copies_and_no_old_ports() {
    let host = Host::new();
    // A restore creates these chains.
    host.run("iptables -P INPUT ACCEPT; iptables -P OUTPUT ACCEPT");
    host.run("nft list ruleset >ours; iptables -I FORWARD -s 192.0.2.9 -j DROP; nft list ruleset >all; iptables-save >saved");
    let booted = host.run("unshare --net sh -ec 'nft -f all; nft list ruleset'");
    for part in [
        "tcp . 8080 : 80",
        "{ 2377 }",
        "{ 7789 }",
        "127.0.0.2 . tcp . 81 : 82",
        "\"eth0\"",
    ] {
        assert!(booted.contains(part), "{part}: {booted}");
    }
    host.publish(9090);
    // The order of tables and elements is not fixed.
    let state =
        || host.run("iptables -S; ip6tables -S; nft -s list ruleset | tr -s ' ,\t' '\n' | sort | uniq -c");
    let before = state();
    for load in [
        "iptables-restore saved",
        "nft -f ours",
        "nft flush ruleset; nft -f all",
    ] {
        host.run(load);
        assert!(host.notices_a_change(Duration::from_secs(5)), "{load}");
        host.repair();
        assert_eq!(state(), before, "{load}");
        host.repair();
        assert!(
            !host.notices_a_change(Duration::from_millis(20)),
            "repairs end after {load}"
        );
    }
}

#[test]
fn our_accepts_follow_the_bans_of_a_loaded_file_and_precede_its_other_refusals() {
    let host = Host::new();
    for (tool, client, answers) in [
        ("iptables", "192.0.2.9", "ACCEPT "),
        ("ip6tables", "2001:db8::9", ""),
    ] {
        host.run(&format!("{tool} -F FORWARD"));
        for rule in [
            "-i wg0 -j ACCEPT",
            &format!("-s {client} -j DROP"),
            "-i eth0 -j REJECT",
        ] {
            host.run(&format!("{tool} -A FORWARD {rule}"));
        }
        for _ in 0..2 {
            assert!(host.repair().blocking_firewalls.is_empty());
            let targets = host.run(&format!("{tool} -S FORWARD | grep -oP -- '-j \\K[^ ]+' | xargs"));
            assert_eq!(
                targets.trim(),
                format!("DOCKER-USER DOCKER-USER ACCEPT {answers}ACCEPT DROP ACCEPT REJECT")
            );
            host.run(&format!("{tool}-save >saved; {tool}-restore saved"));
        }
    }
}

#[test]
fn only_rules_for_ipv6_in_docker_user_need_an_extension_of_iptables() {
    let host = Host::new();
    host.run("iptables -A DOCKER-USER -i eth0 ! -s 192.0.2.9 -j DROP");
    host.repair();
    let rules = host.run("iptables -S; ip6tables -S");
    assert!(!rules.contains("conntrack"), "{rules}");
    assert_eq!(rules.matches("-j DOCKER-USER").count(), 4, "{rules}");
    host.run("XTABLES_LIBDIR=/none nft list ruleset >all; unshare --net nft -f all");
    host.repair();
    host.run("ip6tables -A DOCKER-USER -i eth0 -j DROP");
    assert!(host.notices_a_change(Duration::from_secs(5)));
    host.repair();
    assert!(host.run("ip6tables -S FORWARD").contains("--ctdir ORIGINAL"));
    host.repair();
    assert!(!host.notices_a_change(Duration::from_millis(20)), "repairs end");
}

#[test]
fn advised_rules_end_their_warnings_and_can_be_saved() {
    let host = Host::new();
    let read = || inside(&host.lan.namespace(1), || DockerUserRules::of_host(true)).unwrap();
    host.run(
        "nft 'table inet own { chain f { type filter hook forward priority 0; tcp dport 8080 drop; }; }'",
    );
    let gap = read().gap.unwrap();
    let rule = gap.split('`').find(|part| part.starts_with("oifname")).unwrap();
    host.run(&format!(
        "nft 'flush chain inet own f; add rule inet own f {rule} drop'"
    ));
    host.run("nft list ruleset >all; unshare --net nft -f all");
    assert_eq!(read().gap, None);
    for (script, need_own_jump) in [
        ("iptables -A DOCKER-USER -j RETURN", false),
        ("iptables -I DOCKER-USER -s 192.0.2.9 -j DROP", true),
        (
            "iptables -P FORWARD DROP; iptables -A FORWARD -i eth0 -j ACCEPT",
            true,
        ),
        (DockerUserRules::JUMP_WARNING.split('`').nth(1).unwrap(), false),
    ] {
        host.run(script);
        host.repair();
        assert_eq!(read().need_own_jump, need_own_jump, "{script}");
    }
}

#[test]
fn rules_that_block_or_miss_containers_are_named() {
    let host = Host::new();
    let own = |rules: &str| {
        format!(
            "nft 'table inet own {{ chain no {{ reject; }}; chain f {{ type filter hook forward priority 0; {rules}; }}; }}'"
        )
    };
    let user = |rule: &str| format!("iptables -A DOCKER-USER {rule} -j DROP");
    let ufw = "iptables -P INPUT DROP; iptables -A INPUT -s 172.16.0.0/12 -p tcp --dport 5432 -j ACCEPT";
    let blocks = "f of table own drops";
    for (script, expected) in [
        (own("counter reject with icmp type host-prohibited"), blocks),
        (own("jump no"), blocks),
        (own("drop; iifname rs-f accept"), blocks),
        (
            own("iifname { lo, rs-f } accept; oifname { lo, rs-f } accept; reject"),
            "",
        ),
        (own("limit rate over 9/second drop; ct state invalid drop"), ""),
        (
            "iptables -I FORWARD -j REJECT".into(),
            "FORWARD of table filter drops",
        ),
        ("iptables -A FORWARD -j REJECT".into(), ""),
        (own(r#"oifname "br-*" ip saddr != 192.0.2.100 drop"#), "br-*"),
        (own("oifname { docker0, lo } jump no"), "docker0"),
        (
            own(r#"oifname "br-*" drop; oifname "rs-*" ct direction original drop"#),
            "",
        ),
        (own("oifname br-lan drop"), ""),
        (own("tcp dport { 22, 8080 } drop"), "proto-dst 8080"),
        (
            own("meta l4proto { tcp, udp } ct direction original ct original proto-dst 8080 drop"),
            "",
        ),
        (
            own("tcp dport 80 drop").replace("priority 0", "priority 10"),
            "the port 80,",
        ),
        (own("tcp dport 80 drop").replace("priority 0", "priority -1"), ""),
        (
            own("tcp dport 8080 drop").replace("priority 0", "priority -1"),
            "the port 8080,",
        ),
        // Nobody has published these inner ports.
        (own("tcp dport { 82, 83 } drop"), ""),
        (user("-p tcp --dport 8080"), "--ctorigdstport 8080"),
        (
            user("-p tcp -m multiport --dports 22,8080"),
            "--ctorigdstport 8080",
        ),
        (user("-p tcp --dport 80"), ""),
        (user("-i eth0 -o eth1"), "-A FORWARD -j DOCKER-USER"),
        (
            user("-i eth0 -o eth1 -d 10.5.0.0/24") + "; iptables -A FORWARD -j DOCKER-USER",
            "",
        ),
        (user("-d 192.0.2.100 -p tcp --dport 25"), ""),
        (user("! -s 192.0.2.9 -d 10.5.0.2"), "-d 10.5.0.2/32"),
        (
            own("ct status dnat ip saddr 192.0.2.100 accept; iifname != eth0 accept; drop"),
            "",
        ),
        (own("ct state established accept; drop"), blocks),
        (
            "iptables -A FORWARD -j REJECT; iptables -A FORWARD -s 192.0.2.9 -j DROP".into(),
            "refuses 192.0.2.9/32 only after",
        ),
        (
            "iptables -N bans; iptables -A bans -s 192.0.2.9 -j DROP; iptables -A bans -j DROP; iptables -A FORWARD -j bans".into(),
            "that rule in bans",
        ),
        (
            "iptables -N no; iptables -A no -j DROP; iptables -A FORWARD -s 192.0.2.9 -j no".into(),
            "",
        ),
        (
            "iptables -A FORWARD ! -s 192.0.2.9 -j DROP".into(),
            "some clients",
        ),
        (
            "iptables -A FORWARD -p tcp --dport 80 -j DROP".into(),
            "some clients",
        ),
        (
            "iptables -A FORWARD -s 100.64.0.0/10 -o tailscale0 -j DROP".into(),
            "",
        ),
        (user("-s 192.0.2.9") + "; iptables -A FORWARD -j DOCKER-USER", ""),
        (user("-o docker0"), "-o docker0"),
        (
            user("-s 172.18.0.0/16 -d 192.0.2.0/24"),
            "from Docker's 172.18.0.0/16",
        ),
        (ufw.into(), "to any port 5432"),
        (
            format!("{ufw}; iptables -A INPUT -i rs-f -p tcp --dport 5432 -j ACCEPT"),
            "",
        ),
    ] {
        host.run("nft 'add table inet own; delete table inet own; flush table ip filter'");
        host.repair();
        host.run(&script);
        let blocking = host.repair().blocking_firewalls;
        let gap = inside(&host.lan.namespace(1), || DockerUserRules::of_host(true))
            .unwrap()
            .gap;
        let said: String = blocking
            .iter()
            .filter_map(|firewall| firewall.block("rs-f"))
            .chain(gap)
            .collect();
        assert!(
            said.contains(expected) && said.is_empty() == expected.is_empty(),
            "{script}: {said}"
        );
    }
}

#[test]
fn skipped_refusals_are_named_and_the_usual_rules_of_other_programs_are_not() {
    let host = Host::new();
    let (ban, list, cut) = ("some clients", "all but the clients", "To spare them too");
    for (rules, expected) in [
        ("-A FORWARD -i eth0 -j DROP", ban),
        ("-A FORWARD ! -i wg0 -j DROP", ban),
        ("-A FORWARD -m mark --mark 7 -j DROP", ban),
        ("-A FORWARD -d 172.16.0.0/12 -j DROP", ban),
        ("-A FORWARD -p tcp -m conntrack --ctorigdstport 8080 -j DROP", ban),
        ("-A FORWARD -s 192.0.2.9 -j ACCEPT; -A FORWARD -j DROP", list),
        ("-I FORWARD -s 192.0.2.9 -j ACCEPT; -P FORWARD DROP", list),
        ("-A FORWARD -i wg0 -j ACCEPT; -A FORWARD -j REJECT", list),
        (
            "-A FORWARD -j own; -A own -s 192.0.2.9 -j RETURN; -A own -j DROP",
            list,
        ),
        (
            "-A FORWARD -s 192.0.2.9 -o eth1 -j ACCEPT; -A FORWARD -j DROP",
            "",
        ),
        ("-A FORWARD -i wg0 -j ACCEPT; -P FORWARD DROP", ""),
        ("-A FORWARD -i docker0 -j ACCEPT; -A FORWARD -j REJECT", ""),
        ("-A FORWARD -i virbr0 -j REJECT", ""),
        ("-A FORWARD -m conntrack --ctstate INVALID -j DROP", ""),
        ("-A FORWARD -p udp -j DROP", ban),
        ("-A FORWARD -p tcp --dport 1:1000 -j DROP", ban),
        ("-A FORWARD -m limit --limit 9/second -j DROP", ban),
        ("-A DOCKER-USER -d 192.168.0.0/16 -j DROP", ""),
        ("-A DOCKER-USER -s 172.16.0.0/12 -o eth0 -j DROP", ""),
        (
            "-A DOCKER-USER -s 10.5.0.0/24 -d 10.1.0.0/16 -j DROP",
            "-d 10.1.0.0/16",
        ),
        ("-A DOCKER-USER -p tcp --dport 25 -j REJECT", ""),
        ("-A DOCKER-USER -i rs-+ -j DROP", ""),
        (
            "-A DOCKER-USER -i docker0 -j own; -A own -j DROP",
            "from Docker's docker0",
        ),
        (
            "-A DOCKER-USER -s 172.18.0.5 -j RETURN; -A DOCKER-USER -j DROP",
            cut,
        ),
        ("-A DOCKER-USER ! -s 192.0.2.9 ! -i br-+ -j DROP", cut),
        (
            "-A DOCKER-USER -i rs-+ -j RETURN; -A DOCKER-USER ! -s 192.0.2.9 ! -i br-+ -j DROP",
            "",
        ),
        ("-A DOCKER-USER -i eth0 -p tcp --dport 25 -j REJECT", ""),
        (
            "-A DOCKER-USER -p tcp -m conntrack --ctorigdstport 8080 -j DROP",
            "",
        ),
        // Docker Swarm
        (
            "-P FORWARD DROP; -N DOCKER-INGRESS; -A FORWARD -j DOCKER-INGRESS; \
            -A DOCKER-INGRESS -p tcp --dport 9000 -j ACCEPT",
            "",
        ),
        // libvirt, with a bridge that its user has named
        (
            "-N LIBVIRT_FWO; -A FORWARD -j LIBVIRT_FWO; -A LIBVIRT_FWO -i lab0 -j REJECT",
            "",
        ),
        // firewalld on iptables
        (
            "-N FORWARD_ZONES; -A FORWARD -i lo -j ACCEPT; -A FORWARD -j FORWARD_ZONES; -A FORWARD -j REJECT; \
            -A FORWARD_ZONES -i eth0 -g own; -A own -j REJECT",
            "",
        ),
        // ufw
        (
            "-P FORWARD DROP; -A FORWARD -j own; -A own -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; \
            -A own -p icmp --icmp-type echo-request -j ACCEPT",
            "",
        ),
        // fail2ban
        ("-A DOCKER-USER -p tcp -j own; -A own -s 192.0.2.9 -j REJECT", ""),
        // ufw-docker
        (
            "-A DOCKER-USER -m conntrack --ctstate INVALID -j DROP; -A DOCKER-USER -s 172.16.0.0/12 -j RETURN; \
            -A DOCKER-USER -d 192.168.0.0/16 -j own; -A own -j DROP",
            "",
        ),
    ] {
        host.run("iptables -F; iptables -P FORWARD ACCEPT; nft add chain ip filter own");
        host.repair();
        host.run(&format!("iptables {}", rules.replace(';', "; iptables")));
        let read = inside(&host.lan.namespace(1), || DockerUserRules::of_host(true));
        let said = read.unwrap().gap.unwrap_or_default();
        assert!(
            said.contains(expected) && said.is_empty() == expected.is_empty(),
            "{rules}: {said}"
        );
    }
}

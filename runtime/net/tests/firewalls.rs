//! The host's rules beside the real `nft` and iptables.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use net::{
    Applied, Dataplane, DataplaneConfig, DockerUserRules, Encryption, Endpoint, Protocol, Steering, TestLan,
    Wanted, inside,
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
    for (tool, client) in [("iptables", "192.0.2.9"), ("ip6tables", "2001:db8::9")] {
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
            assert_eq!(targets.trim(), "DOCKER-USER ACCEPT DROP ACCEPT ACCEPT REJECT");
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
    assert_eq!(rules.matches("-j DOCKER-USER").count(), 2, "{rules}");
    host.run("XTABLES_LIBDIR=/none nft list ruleset >all; unshare --net nft -f all");
    host.repair();
    host.run("ip6tables -A DOCKER-USER -i eth0 -j DROP");
    assert!(host.notices_a_change(Duration::from_secs(5)));
    host.repair();
    assert!(host.run("ip6tables -S FORWARD").contains("--ctstate DNAT"));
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
    let rule = gap.split('`').find(|part| part.starts_with("meta")).unwrap();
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
        (user("-d 192.0.2.100 -p tcp --dport 25"), "-d 192.0.2.100/32"),
        (
            own("ct status dnat ip saddr 192.0.2.100 accept; iifname != eth0 accept; drop"),
            "",
        ),
        (own("ct state established accept; drop"), blocks),
        (
            "iptables -A FORWARD -s 192.0.2.9 -j DROP".into(),
            "refuses 192.0.2.9/32 only after",
        ),
        (
            "iptables -N bans; iptables -A bans -s 192.0.2.9 -j DROP; iptables -A FORWARD -j bans".into(),
            "that rule in bans",
        ),
        (
            "iptables -N no; iptables -A no -j DROP; iptables -A FORWARD -s 192.0.2.9 -j no".into(),
            "that rule in no",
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
    let (ban, list, out) = (
        "some clients",
        "all but the clients",
        "does not stop their connections",
    );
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
        (
            "-A DOCKER-USER -d 192.168.0.0/16 -j DROP",
            "connections to 192.168.0.0/16",
        ),
        ("-A DOCKER-USER -s 10.5.0.0/24 -d 10.0.0.0/8 -j DROP", out),
        ("-A DOCKER-USER -p tcp --dport 25 -j REJECT", out),
        ("-A DOCKER-USER -m conntrack --ctstate NEW -j DROP", out),
        ("-A DOCKER-USER -i rs-+ -j DROP", out),
        ("-A DOCKER-USER -i docker0 -j own; -A own -j DROP", out),
        (
            "-A DOCKER-USER -s 172.18.0.5 -j RETURN; -A DOCKER-USER -j DROP",
            out,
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

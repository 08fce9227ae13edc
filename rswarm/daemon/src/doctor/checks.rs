//! Judges the facts about a host, for example the version of its kernel. These functions are pure: `facts.rs` reads the
//! facts.

use std::time::Duration;

use model::node_facts::DiskFacts;
use model::object::NodeState;
use model::problem::Severity;
use serde::Serialize;

/// The oldest kernel on which containers start.
const KERNEL_MIN: (u32, u32) = (5, 14);
/// Cgroup controllers without which the resource limits of services have no effect.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Smallest MTU that IPv6 allows, in bytes.
const MTU_MIN: u32 = 1280;
/// Maximum number of nodes that one finding names.
pub(super) const NAMED_MAX: usize = 10;

/// Facts about a host.
#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    /// Whether the command runs as root.
    pub(super) is_root: bool,
    /// Whether the host is itself an unprivileged container.
    pub(super) is_in_user_namespace: bool,
    /// Release of the kernel, such as `6.1.0-50-cloud-amd64`.
    pub(super) kernel: String,
    /// Whether the host uses cgroup v2, the names of the controllers, and whether swap can be limited. None if no
    /// cgroups are mounted.
    pub(super) cgroups: Option<(bool, Vec<String>, bool)>,
    /// The disk with the data folder. None if its state cannot be read.
    pub(super) disk: Option<DiskFacts>,
    /// Whether the data folder is on overlayfs.
    pub(super) is_on_overlay: bool,
    /// Whether the clock of the host is synchronized. None if the kernel does not report that.
    pub(super) clock: Option<bool>,
    /// The daemon of this host.
    pub(super) daemon: DaemonFacts,
    /// Ports of rswarm that a program uses.
    pub(super) taken: Vec<&'static str>,
    /// Network interface of the default route, and its MTU in bytes. None if the host has no default route.
    pub(super) link: Option<(String, u32)>,
    /// Time in which a test container started, or the reason why it did not start. None if this was not tested.
    pub(super) container: Option<Result<Duration, String>>,
    /// The AppArmor profile of containers, or why they have none. None if the host has no AppArmor, or this was not tested.
    pub(super) apparmor: Option<Result<&'static str, String>>,
    /// Firewall chains of the host that drop packets of containers, or the reason why no test network could be created.
    /// None if this was not tested.
    pub(super) network: Option<Result<Vec<String>, String>>,
    /// Where the rules in the chain `DOCKER-USER`, or Docker's settings, do not hold.
    pub(super) docker_user: Option<String>,
    /// The packets of other machines that rswarm keeps this host from forwarding.
    pub(super) refused_forwarding: Vec<net::RefusedForwarding>,
}

/// What the socket of the daemon says.
#[derive(Debug, Clone, Default)]
pub(super) enum DaemonFacts {
    /// No daemon runs.
    #[default]
    Absent,
    /// This user may not use the socket.
    Forbidden,
    /// The socket accepts connections, but the daemon does not answer, for this reason.
    Mute(String),
    /// The daemon waits for its unlock key.
    Locked,
    /// The daemon is in no cluster.
    Alone,
    /// The daemon is in a cluster.
    Member(MemberFacts),
}

impl DaemonFacts {
    /// The verdict if containers are not reached. `swarm upgrade` stops where the new program fails and the running one passes, so
    /// beside a locked daemon, these checks only warn.
    pub(super) fn if_unreached(&self) -> Verdict {
        match self {
            Self::Locked => Verdict::Warning,
            Self::Absent | Self::Forbidden | Self::Mute(_) | Self::Alone | Self::Member(_) => Verdict::Failed,
        }
    }
}

/// Facts about a daemon in a cluster.
#[derive(Debug, Clone)]
pub(super) struct MemberFacts {
    /// Why the node takes no part in the cluster; empty if it does.
    pub(super) error: String,
    /// The warnings of `rswarm info`.
    pub(super) warnings: Vec<String>,
    /// On a manager all nodes, or why it cannot list them. On a worker the managers.
    pub(super) nodes: Result<Vec<NodeFacts>, String>,
    /// Why the ingress proxy does not serve at all of its ports. None if the node has no routes.
    pub(super) proxy_problems: Option<Vec<String>>,
    /// The summaries of the problems of the cluster, the worst first. None if this node cannot list them.
    pub(super) problems: Option<Vec<String>>,
}

/// Facts about a node of the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeFacts {
    /// Host name and address.
    pub(super) name: String,
    /// The state of the node. None on a worker, which does not know it.
    pub(super) state: Option<NodeState>,
    /// Whether the port of the node accepts no connection from this host.
    pub(super) is_closed: bool,
    /// Whether containers of the node and of some other nodes do not reach each other.
    pub(super) is_degraded: bool,
    /// Whether the node is a manager that the quorum cannot count on.
    pub(super) lacks_vote: bool,
    /// Whether the daemon of the node has failed its trial of a user namespace.
    pub(super) cannot_map_users: bool,
}

/// Result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The check found no problem.
    Ok,
    /// rswarm works on this host, but with the restriction that the finding describes.
    Warning,
    /// rswarm cannot run services on this host until the problem is solved.
    Failed,
}

/// What one check found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// Subject of the check, such as `kernel`.
    pub check: &'static str,
    /// Whether the check found a problem.
    pub status: Verdict,
    /// Fact on which the result is based.
    pub detail: String,
    /// What the operator should do. Empty if there is no problem.
    pub advice: String,
}

pub(super) fn ok(check: &'static str, detail: impl Into<String>) -> Finding {
    Finding {
        check,
        status: Verdict::Ok,
        detail: detail.into(),
        advice: String::new(),
    }
}

pub(super) fn bad(
    check: &'static str,
    status: Verdict,
    detail: impl Into<String>,
    advice: impl Into<String>,
) -> Finding {
    Finding {
        check,
        status,
        detail: detail.into(),
        advice: advice.into(),
    }
}

/// Returns the result of every check, in the order in which an operator should solve the problems.
pub(super) fn judge(facts: &Facts) -> Vec<Finding> {
    let mut findings = vec![kernel(&facts.kernel), cgroups(facts)];
    if facts.is_in_user_namespace {
        findings.push(user_namespace());
    } else if facts.is_root {
        findings.extend([container(facts), network(facts)]);
        findings.extend(facts.docker_user.as_ref().map(|limits| {
            let advice = "try each port from an address that must stay out, see \"Firewalls\" in the manual";
            bad("firewall", Verdict::Warning, limits, advice)
        }));
        for refused in &facts.refused_forwarding {
            findings.push(bad("router", Verdict::Warning, &refused.detail, &refused.advice));
        }
        findings.extend(facts.apparmor.as_ref().map(apparmor));
    } else {
        let detail = "not checked, because this needs root";
        findings.push(bad(
            "containers",
            Verdict::Warning,
            detail,
            "run `sudo rswarm doctor`",
        ));
    }
    findings.extend(ports(facts));
    findings.extend([mtu(facts), clock(facts), disk(facts)]);
    findings.extend(daemon(&facts.daemon));
    if let DaemonFacts::Member(member) = &facts.daemon {
        findings.extend(member.proxy_problems.as_deref().map(routes));
        findings.push(nodes(&member.nodes));
        findings.extend(member.nodes.as_deref().ok().and_then(own_users));
        findings.extend(member.problems.as_deref().map(status));
    }
    findings
}

fn daemon(facts: &DaemonFacts) -> Option<Finding> {
    let warning = |detail: &str, advice: &str| bad("daemon", Verdict::Warning, detail, advice);
    Some(match facts {
        DaemonFacts::Absent => return None,
        DaemonFacts::Forbidden => warning(
            "not checked, because this user may not use its socket",
            "run `sudo rswarm doctor`",
        ),
        DaemonFacts::Mute(why) => {
            let advice = "if it has just started, try again; otherwise read its log, and restart it";
            bad(
                "daemon",
                Verdict::Failed,
                format!("it does not answer: {why}"),
                advice,
            )
        }
        DaemonFacts::Locked => warning("it waits for its unlock key", "run `rswarm swarm unlock`"),
        DaemonFacts::Alone => ok("daemon", "it answers, and is in no cluster"),
        DaemonFacts::Member(member) if !member.error.is_empty() => bad(
            "daemon",
            Verdict::Failed,
            "it takes no part in its cluster",
            &member.error,
        ),
        DaemonFacts::Member(member) if !member.warnings.is_empty() => {
            warning("it answers, with warnings", &member.warnings.join("; "))
        }
        DaemonFacts::Member(_) => ok("daemon", "it answers, and is in a cluster"),
    })
}

fn own_users(nodes: &[NodeFacts]) -> Option<Finding> {
    let unable = nodes.iter().filter(|node| node.cannot_map_users).take(NAMED_MAX);
    let names = Vec::from_iter(unable.map(|node| node.name.as_str())).join(", ");
    let detail = format!("user namespaces do not work on {names}");
    let advice = "if services need them, remove the cause that the daemon there has logged, and restart it";
    (!names.is_empty()).then(|| bad("userns", Verdict::Warning, detail, advice))
}

fn apparmor(profile: &Result<&str, String>) -> Finding {
    match profile {
        Ok(name) => ok("AppArmor", format!("containers get the profile {name}")),
        Err(problem) => bad(
            "AppArmor",
            Verdict::Warning,
            format!("containers run without a profile: {problem}"),
            "install the package apparmor, and check that securityfs is mounted at /sys/kernel/security",
        ),
    }
}

fn kernel(release: &str) -> Finding {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(|n| n.parse().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    if version >= KERNEL_MIN {
        return ok("kernel", release);
    }
    let (major, minor) = KERNEL_MIN;
    let advice = format!("install a kernel of version {major}.{minor} or newer, and restart the host");
    bad("kernel", Verdict::Failed, format!("{release} is too old"), advice)
}

fn cgroups(facts: &Facts) -> Finding {
    let Some((v2, controllers, swap)) = &facts.cgroups else {
        let advice = "mount cgroups with `mount -t cgroup2 none /sys/fs/cgroup`; systemd does so at boot";
        return bad(
            "cgroups",
            Verdict::Failed,
            "no cgroups are mounted at /sys/fs/cgroup",
            advice,
        );
    };
    let version = if *v2 { "v2" } else { "v1" };
    let missing: Vec<&str> = CONTROLLERS
        .into_iter()
        .filter(|c| !controllers.iter().any(|has| has == c))
        .collect();
    if !missing.is_empty() {
        let detail = format!(
            "{version} without the controllers {}: limits of services for these resources fail",
            missing.join(", ")
        );
        // The device tree of a Raspberry Pi disables this controller, so its owner has no word to remove.
        if missing == ["memory"] {
            let advice = "add `cgroup_enable=memory` to the line in /boot/firmware/cmdline.txt on a Raspberry Pi; elsewhere remove \
                `cgroup_disable=memory` from the kernel's command line. Then restart the host";
            return bad("cgroups", Verdict::Warning, detail, advice);
        }
        let advice = "remove `cgroup_disable=` from the kernel's command line, and restart the host";
        return bad("cgroups", Verdict::Failed, detail, advice);
    }
    if !swap {
        let advice =
            "if the host has swap, add `swapaccount=1` to the kernel's command line, and restart the host";
        return bad(
            "cgroups",
            Verdict::Warning,
            format!("{version}; swap cannot be limited"),
            advice,
        );
    }
    ok("cgroups", version)
}

/// Stands for the checks of containers and networks, whose advice cannot help on such a host.
fn user_namespace() -> Finding {
    bad(
        "containers",
        Verdict::Failed,
        "this host is in a user namespace, as in unprivileged LXC: the kernel refuses device files and the overlayfs attributes of images",
        "run rswarm in a virtual machine, or on the machine itself",
    )
}

fn container(facts: &Facts) -> Finding {
    match &facts.container {
        Some(Ok(took)) => ok(
            "containers",
            format!("a test container started in {} ms", took.as_millis()),
        ),
        Some(Err(why)) => {
            let advice = "the detail names the step that failed. A virtual server that is itself a container often cannot start containers";
            bad("containers", Verdict::Failed, why, advice)
        }
        None => bad("containers", Verdict::Warning, "not checked", ""),
    }
}

fn network(facts: &Facts) -> Finding {
    match &facts.network {
        Some(Ok(closed)) if closed.is_empty() => ok("network", "a test network could be created"),
        Some(Ok(closed)) => {
            let detail = format!(
                "the host's firewall drops packets of containers: {}",
                closed.join(", ")
            );
            let advice = "allow packets from and to the network interfaces rs-*, which opens all published ports, see \"Firewalls\" in the manual";
            // The rules are read, not tried, so they must not keep `swarm add` from a host.
            let is_member = matches!(facts.daemon, DaemonFacts::Member(_));
            let verdict = if is_member {
                facts.daemon.if_unreached()
            } else {
                Verdict::Warning
            };
            bad("network", verdict, detail, advice)
        }
        Some(Err(why)) => {
            let advice = "see the check `modules` if it is listed; otherwise load the kernel modules nf_tables, nft_nat, nft_masq, veth and vxlan";
            bad("network", Verdict::Failed, why, advice)
        }
        None => bad("network", Verdict::Warning, "not checked", ""),
    }
}

/// None if a daemon may use the ports itself. The finding about the nodes then shows whether packets arrive.
fn ports(facts: &Facts) -> Option<Finding> {
    let verdict = match facts.daemon {
        DaemonFacts::Absent => Verdict::Failed,
        // Such a daemon runs containers, and may get other ports for its cluster.
        DaemonFacts::Alone => Verdict::Warning,
        DaemonFacts::Forbidden | DaemonFacts::Mute(_) | DaemonFacts::Locked | DaemonFacts::Member(_) => {
            return None;
        }
    };
    if facts.taken.is_empty() {
        return Some(ok("ports", "rswarm can use 2377/tcp, 4789/udp and 4790/udp"));
    }
    let detail = format!("another program uses {}", facts.taken.join(", "));
    let advice = "`ss -lntup` names the program: stop it. Docker's Swarm uses the same ports";
    Some(bad("ports", verdict, detail, advice))
}

/// Shows what the leader has judged. A problem of another host does not keep this one from running services.
fn status(problems: &[String]) -> Finding {
    match problems {
        [] => ok("status", "the cluster has no problem"),
        all => bad(
            "status",
            Verdict::Warning,
            all[..all.len().min(NAMED_MAX)].join("; "),
            "run `rswarm status`",
        ),
    }
}

fn routes(problems: &[String]) -> Finding {
    if problems.is_empty() {
        let detail = "the proxy serves; unlike published ports, its ports (80 and 443 by default) must be open in the host's firewall";
        return ok("routes", detail);
    }
    let advice = "follow the detail; the daemon tries again each second";
    bad("routes", Verdict::Warning, problems.join("; "), advice)
}

fn mtu(facts: &Facts) -> Finding {
    match &facts.link {
        None if matches!(facts.daemon, DaemonFacts::Member(_) | DaemonFacts::Locked) => ok(
            "MTU",
            "not checked: this node has an advertised address, and IPv4 has no default link",
        ),
        None => {
            let advice = "add a default route, or give the address with --advertise-addr";
            bad("MTU", Verdict::Warning, "the host has no default route", advice)
        }
        Some((link, mtu)) if *mtu < MTU_MIN => {
            let advice = format!("`ip link set {link} mtu 1500`, if the network allows it");
            bad(
                "MTU",
                Verdict::Warning,
                format!("{link} has an MTU of {mtu} bytes"),
                advice,
            )
        }
        Some((link, mtu)) => ok("MTU", format!("{link} has an MTU of {mtu} bytes")),
    }
}

fn clock(facts: &Facts) -> Finding {
    match facts.clock {
        Some(true) => ok("clock", "synchronized"),
        Some(false) => {
            let advice =
                "install chrony or enable systemd-timesyncd: certificates of new nodes depend on the time";
            bad("clock", Verdict::Warning, "not synchronized", advice)
        }
        None => bad(
            "clock",
            Verdict::Warning,
            "the kernel does not report whether the clock is synchronized",
            "",
        ),
    }
}

fn disk(facts: &Facts) -> Finding {
    if facts.is_on_overlay {
        return bad(
            "disk",
            Verdict::Failed,
            overlayfs::NESTED,
            overlayfs::NESTED_ADVICE,
        );
    }
    let Some(disk) = &facts.disk else {
        return bad(
            "disk",
            Verdict::Warning,
            "the state of the disk cannot be read",
            "",
        );
    };
    let detail = format!("the disk of {} {}", disk.path, disk.state());
    let (verdict, advice) = match disk.severity() {
        None => return ok("disk", detail),
        Some(_) if !disk.fault.is_empty() => (
            Verdict::Failed,
            "`dmesg` shows the errors of the disk: repair or replace it",
        ),
        Some(Severity::Critical) if disk.inode_percent == 100 => {
            (Verdict::Failed, "`df -i` shows the inodes: delete files")
        }
        Some(_) => (
            Verdict::Warning,
            "free some space: `rswarm image prune` removes images without a name, `rswarm system df` shows what is used",
        ),
    };
    bad("disk", verdict, detail, advice)
}

/// The first problem of a node, and what to do about it.
fn node_problem(node: &NodeFacts) -> Option<(String, &'static str)> {
    let name = &node.name;
    if let Some(state) = node.state.filter(|state| *state != NodeState::Ready) {
        let advice = if state == NodeState::Disconnected {
            "start or unlock the daemon of that host"
        } else {
            "check the power and the network of the host, which must reach the leader, and run `rswarm doctor` there"
        };
        Some((format!("{name} is {}", state.as_str()), advice))
    } else if node.is_closed {
        let advice = "check whether the host and its daemon run, and whether a firewall blocks its port (2377/tcp by default)";
        Some((format!("{name} accepts no connection from this host"), advice))
    } else if node.lacks_vote {
        let advice = "`rswarm node ls` shows whether the manager is unreachable or still catches up";
        Some((format!("{name} does not count for the quorum"), advice))
    } else if node.is_degraded {
        let advice = "open 4789/udp (or the port of --data-path-port) and 4790/udp between the hosts. If the address of the node is \
            wrong, run `rswarm swarm join --token '' --advertise-addr LINK MANAGER` on it";
        Some((format!("{name} loses the packets of containers"), advice))
    } else {
        None
    }
}

fn nodes(listed: &Result<Vec<NodeFacts>, String>) -> Finding {
    let all = match listed {
        Ok(all) => all,
        Err(why) => {
            return bad(
                "nodes",
                Verdict::Warning,
                "this manager cannot list the nodes",
                why,
            );
        }
    };
    let problems: Vec<_> = all.iter().filter_map(node_problem).collect();
    let Some((_, advice)) = problems.first() else {
        let detail = match all.iter().all(|node| node.state.is_some()) {
            true => format!("{0} of {0} are ready and accept connections", all.len()),
            false => "the managers accept connections; only a manager knows the states of the nodes".into(),
        };
        return ok("nodes", detail);
    };
    let mut named: Vec<String> = problems.iter().take(NAMED_MAX).map(|p| p.0.clone()).collect();
    if problems.len() > NAMED_MAX {
        named.push(format!(
            "{} more nodes have a problem",
            problems.len() - NAMED_MAX
        ));
    }
    let mut advice = (*advice).to_owned();
    // Only a worker knows no states, and its list has only the managers.
    if all.iter().all(|node| node.state.is_none() && node.is_closed) {
        advice.push_str(
            "; if a manager has a new address, run `rswarm swarm join --token TOKEN NEW-ADDRESS` here, without `swarm leave`",
        );
    }
    bad("nodes", Verdict::Warning, named.join("; "), advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn good() -> Facts {
        Facts {
            is_root: true,
            kernel: "6.1.0-50-cloud-amd64".into(),
            cgroups: Some((
                true,
                ["cpu", "memory", "pids", "io"].map(str::to_owned).to_vec(),
                true,
            )),
            disk: Some(DiskFacts::default()),
            clock: Some(true),
            link: Some(("eth0".into(), 1500)),
            container: Some(Ok(Duration::from_millis(20))),
            network: Some(Ok(Vec::new())),
            daemon: DaemonFacts::Member(MemberFacts {
                error: String::new(),
                warnings: Vec::new(),
                nodes: Ok(vec![NodeFacts {
                    name: "h2 (192.0.2.2:2377)".into(),
                    state: Some(NodeState::Ready),
                    ..NodeFacts::default()
                }]),
                proxy_problems: Some(Vec::new()),
                problems: Some(Vec::new()),
            }),
            ..Facts::default()
        }
    }

    fn member(facts: &mut Facts) -> &mut MemberFacts {
        match &mut facts.daemon {
            DaemonFacts::Member(member) => member,
            other => panic!("{other:?}"),
        }
    }

    fn node(facts: &mut Facts) -> &mut NodeFacts {
        &mut member(facts).nodes.as_mut().unwrap()[0]
    }

    #[test]
    fn a_node_without_user_namespaces_is_named() {
        let mut facts = good();
        node(&mut facts).cannot_map_users = true;
        let found = judge(&facts).into_iter().find(|f| f.check == "userns");
        assert!(found.unwrap().detail.contains("h2"));
    }

    #[test]
    fn a_good_host_passes() {
        let findings = judge(&good());
        assert_eq!(findings.len(), 11);
        assert!(
            findings
                .iter()
                .all(|f| f.status == Verdict::Ok && f.advice.is_empty()),
            "{findings:?}"
        );
    }

    #[test]
    fn a_member_needs_no_default_route() {
        assert_eq!(mtu(&Facts { link: None, ..good() }).status, Verdict::Ok);
    }

    #[test]
    fn each_problem_has_one_finding_with_advice() {
        type Row = (&'static str, Verdict, fn(&mut Facts));
        let rows: &[Row] = &[
            ("kernel", Verdict::Failed, |f| f.kernel = "4.19.0-27-amd64".into()),
            ("kernel", Verdict::Failed, |f| f.kernel = "5.10.0".into()),
            ("containers", Verdict::Failed, |f| {
                f.is_in_user_namespace = true;
                f.network = Some(Err("set ping_group_range".into()));
            }),
            ("cgroups", Verdict::Failed, |f| f.cgroups = None),
            ("cgroups", Verdict::Warning, |f| {
                f.cgroups = Some((true, vec!["cpu".into(), "pids".into()], false))
            }),
            ("cgroups", Verdict::Failed, |f| {
                f.cgroups = Some((true, vec!["cpu".into()], true))
            }),
            ("cgroups", Verdict::Warning, |f| {
                f.cgroups.as_mut().unwrap().2 = false
            }),
            ("containers", Verdict::Failed, |f| {
                f.container = Some(Err("make the namespaces".into()))
            }),
            ("network", Verdict::Failed, |f| {
                f.network = Some(Err("make the table".into()))
            }),
            ("network", Verdict::Failed, |f| {
                f.network = Some(Ok(vec!["firewalld".into()]))
            }),
            ("AppArmor", Verdict::Warning, |f| {
                f.apparmor = Some(Err("no parser".into()))
            }),
            ("ports", Verdict::Failed, |f| {
                (f.daemon, f.taken) = (DaemonFacts::Absent, vec!["2377/tcp"])
            }),
            ("ports", Verdict::Warning, |f| {
                (f.daemon, f.taken) = (DaemonFacts::Alone, vec!["2377/tcp"])
            }),
            ("daemon", Verdict::Failed, |f| {
                f.daemon = DaemonFacts::Mute("no answer".into())
            }),
            ("daemon", Verdict::Warning, |f| f.daemon = DaemonFacts::Forbidden),
            ("daemon", Verdict::Warning, |f| f.daemon = DaemonFacts::Locked),
            ("daemon", Verdict::Failed, |f| member(f).error = "a copy".into()),
            ("daemon", Verdict::Warning, |f| {
                member(f).warnings = vec!["a wrong clock".into()]
            }),
            ("routes", Verdict::Warning, |f| {
                member(f).proxy_problems = Some(vec!["port 80 is taken".into()])
            }),
            ("MTU", Verdict::Warning, |f| {
                f.link = None;
                f.daemon = DaemonFacts::Alone
            }),
            ("MTU", Verdict::Warning, |f| f.link = Some(("ppp0".into(), 1000))),
            ("clock", Verdict::Warning, |f| f.clock = Some(false)),
            ("disk", Verdict::Warning, |f| {
                f.disk.as_mut().unwrap().used = model::Bytes(9)
            }),
            ("status", Verdict::Warning, |f| {
                member(f).problems = Some(vec!["Node h2 is down".into()])
            }),
            ("disk", Verdict::Failed, |f| f.is_on_overlay = true),
            ("disk", Verdict::Failed, |f| {
                f.disk.as_mut().unwrap().fault = "is read-only".into()
            }),
            ("nodes", Verdict::Warning, |f| node(f).is_closed = true),
            ("nodes", Verdict::Warning, |f| {
                node(f).state = Some(NodeState::Down)
            }),
            ("nodes", Verdict::Warning, |f| {
                node(f).state = Some(NodeState::Unknown)
            }),
            ("nodes", Verdict::Warning, |f| node(f).is_degraded = true),
            ("nodes", Verdict::Warning, |f| node(f).lacks_vote = true),
            ("nodes", Verdict::Warning, |f| {
                member(f).nodes = Err("no quorum".into())
            }),
        ];
        for (check, status, spoil) in rows {
            let mut facts = good();
            spoil(&mut facts);
            let findings = judge(&facts);
            let wrong: Vec<_> = findings.iter().filter(|f| f.status != Verdict::Ok).collect();
            assert_eq!(wrong.len(), 1, "{check}: {wrong:?}");
            assert_eq!((wrong[0].check, wrong[0].status), (*check, *status));
            assert!(!wrong[0].advice.is_empty(), "{check}");
        }
    }

    #[test]
    fn a_worker_that_reaches_no_manager_is_told_how_to_give_a_new_address() {
        let manager = |is_closed| NodeFacts {
            is_closed,
            ..NodeFacts::default()
        };
        for is_closed in [true, false] {
            let finding = nodes(&Ok(vec![manager(true), manager(is_closed)]));
            assert_eq!(finding.advice.contains("swarm join"), is_closed);
        }
    }

    #[test]
    fn without_root_it_says_what_is_left_out() {
        let facts = Facts {
            is_root: false,
            ..good()
        };
        let findings = judge(&facts);
        assert!(findings.iter().any(|f| f.detail.contains("needs root")));
    }
}

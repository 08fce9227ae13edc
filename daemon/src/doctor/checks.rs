//! Judges the facts about a host, for example the version of its kernel. These functions are pure: `facts.rs` reads the
//! facts.

use std::time::Duration;

use serde::Serialize;

/// The oldest kernel on which containers start.
const KERNEL_MIN: (u32, u32) = (5, 14);
/// Cgroup controllers without which the resource limits of services have no effect.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Percentage of free disk space below which a node takes no new tasks.
const DISK_MIN: u64 = 10;
/// Smallest MTU that IPv6 allows, in bytes.
const MTU_MIN: u32 = 1280;

/// Facts about a host.
#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    /// Whether the command runs as root.
    pub(super) is_root: bool,
    /// Release of the kernel, such as `6.1.0-50-cloud-amd64`.
    pub(super) kernel: String,
    /// Whether the host uses cgroup v2, the names of the controllers, and whether swap can be limited. None if no
    /// cgroups are mounted.
    pub(super) cgroups: Option<(bool, Vec<String>, bool)>,
    /// Free and total bytes of the disk with the data folder. None if they cannot be read.
    pub(super) disk: Option<(u64, u64)>,
    /// Whether the data folder is on overlayfs.
    pub(super) is_on_overlay: bool,
    /// Whether the clock of the host is synchronized. None if the kernel does not report that.
    pub(super) clock: Option<bool>,
    /// Whether an rswarm daemon answers on this host.
    pub(super) daemon: bool,
    /// Ports of rswarm that another program uses.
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
    /// Other nodes of the cluster, and whether each node accepts a connection.
    pub(super) nodes: Vec<(String, bool)>,
    /// Why the ingress proxy does not serve at all of its ports. None if the node has no routes.
    pub(super) proxy_problems: Option<Vec<String>>,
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

fn ok(check: &'static str, detail: impl Into<String>) -> Finding {
    Finding {
        check,
        status: Verdict::Ok,
        detail: detail.into(),
        advice: String::new(),
    }
}

fn bad(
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
    if facts.is_root {
        findings.extend([container(facts), network(facts)]);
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
    findings.extend([ports(facts), mtu(facts), clock(facts), disk(facts)]);
    findings.extend(facts.proxy_problems.as_deref().map(routes));
    if !facts.nodes.is_empty() {
        findings.push(nodes(&facts.nodes));
    }
    findings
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
            let advice =
                "allow packets from and to the network interfaces rs-*, see docs/networking/firewalls.md";
            bad("network", Verdict::Warning, detail, advice)
        }
        Some(Err(why)) => {
            let advice = "load the kernel modules nf_tables, nft_nat, nft_masq, veth and vxlan";
            bad("network", Verdict::Failed, why, advice)
        }
        None => bad("network", Verdict::Warning, "not checked", ""),
    }
}

fn ports(facts: &Facts) -> Finding {
    if facts.daemon {
        return ok("ports", "the daemon runs and uses its ports");
    }
    if facts.taken.is_empty() {
        return ok("ports", "2377/tcp, 4789/udp and 4790/udp are free");
    }
    let detail = format!("another program uses {}", facts.taken.join(", "));
    let advice = "`ss -lntup` names the program: stop it. Docker's Swarm uses the same ports";
    bad("ports", Verdict::Failed, detail, advice)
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
    let Some((free, total)) = facts.disk else {
        return bad(
            "disk",
            Verdict::Warning,
            "the free space of the disk cannot be read",
            "",
        );
    };
    let percent = free * 100 / total.max(1);
    let detail = format!(
        "{} of {} free ({percent} %)",
        model::Bytes(free),
        model::Bytes(total)
    );
    if percent >= DISK_MIN {
        return ok("disk", detail);
    }
    let advice = "free some space: `rswarm image prune` removes images without a name, `rswarm system df` shows what is used";
    bad("disk", Verdict::Warning, detail, advice)
}

fn nodes(all: &[(String, bool)]) -> Finding {
    let silent: Vec<&str> = all
        .iter()
        .filter(|(_, answers)| !answers)
        .map(|(name, _)| name.as_str())
        .collect();
    if silent.is_empty() {
        return ok("nodes", format!("all {} other nodes answer", all.len()));
    }
    let detail = format!("no answer from {}", silent.join(", "));
    bad(
        "nodes",
        Verdict::Warning,
        detail,
        "check whether these hosts run, and whether a firewall between them and this host blocks 2377/tcp",
    )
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
            disk: Some((50 << 30, 100 << 30)),
            clock: Some(true),
            link: Some(("eth0".into(), 1500)),
            container: Some(Ok(Duration::from_millis(20))),
            network: Some(Ok(Vec::new())),
            nodes: vec![("h2 (192.0.2.2:2377)".into(), true)],
            proxy_problems: Some(Vec::new()),
            ..Facts::default()
        }
    }

    #[test]
    fn a_good_host_passes() {
        let findings = judge(&good());
        assert_eq!(findings.len(), 10);
        assert!(
            findings
                .iter()
                .all(|f| f.status == Verdict::Ok && f.advice.is_empty()),
            "{findings:?}"
        );
    }

    #[test]
    fn each_problem_has_one_finding_with_advice() {
        type Row = (&'static str, Verdict, fn(&mut Facts));
        let rows: &[Row] = &[
            ("kernel", Verdict::Failed, |f| f.kernel = "4.19.0-27-amd64".into()),
            ("kernel", Verdict::Failed, |f| f.kernel = "5.10.0".into()),
            ("cgroups", Verdict::Failed, |f| f.cgroups = None),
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
            ("network", Verdict::Warning, |f| {
                f.network = Some(Ok(vec!["FORWARD of table filter".into()]))
            }),
            ("AppArmor", Verdict::Warning, |f| {
                f.apparmor = Some(Err("no parser".into()))
            }),
            ("ports", Verdict::Failed, |f| f.taken = vec!["2377/tcp"]),
            ("routes", Verdict::Warning, |f| {
                f.proxy_problems = Some(vec!["port 80 is taken".into()])
            }),
            ("MTU", Verdict::Warning, |f| f.link = None),
            ("MTU", Verdict::Warning, |f| f.link = Some(("ppp0".into(), 1000))),
            ("clock", Verdict::Warning, |f| f.clock = Some(false)),
            ("disk", Verdict::Warning, |f| f.disk = Some((1 << 30, 100 << 30))),
            ("disk", Verdict::Failed, |f| f.is_on_overlay = true),
            ("nodes", Verdict::Warning, |f| f.nodes[0].1 = false),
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
    fn without_root_it_says_what_is_left_out() {
        let facts = Facts {
            is_root: false,
            ..good()
        };
        let findings = judge(&facts);
        assert!(findings.iter().any(|f| f.detail.contains("needs root")));
    }
}

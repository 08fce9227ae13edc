//! Makes the host forward packets for its containers.
//!
//! A host that did not forward packets before does so only for containers. Otherwise it would become an open router between its
//! networks.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::host::uplink::Uplink;
use crate::sys::link;
use crate::sys::netlink::Socket;
use crate::sys::nft::{self, Batch};
use crate::sysctl;
use crate::tables::{FORWARDED, NOT_ROUTED, interface_name};

/// How many names [`lasting_record`] keeps. Some programs give each of their links a new one.
const LASTING_MAX: usize = 256;

/// The kernel setting that makes a host forward packets.
const fn setting(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip_forward",
        Family::V6 => "conf/all/forwarding",
    }
}

/// Whether the network namespace of the calling thread forwards packets.
pub(crate) fn is_on(family: Family) -> bool {
    sysctl::is_on(family, setting(family))
}

/// Returns the interfaces in the network namespace of the calling thread, without loopback and the links to dataplanes.
fn interfaces() -> BTreeSet<String> {
    let text = fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    let names = text.lines().skip(2).filter_map(|line| line.split_once(':'));
    let names = names.map(|(name, _)| name.trim().to_owned());
    names
        .filter(|name| name != "lo" && !name.starts_with("rs-"))
        .collect()
}

/// Returns the path of the file that stores when rswarm turned on forwarding (the ID of the boot), and which interfaces
/// are not routed since then.
fn record(state_dir: &Path, family: Family) -> PathBuf {
    state_dir.join(format!("router-{}", family.name()))
}

/// Returns the path of the file whose existence says that the host was no router before rswarm. It names the cards and tunnels that
/// the host has had, so that they are limited before they appear.
fn lasting_record(state_dir: &Path, family: Family) -> PathBuf {
    state_dir.join(format!("not-routed-{}", family.name()))
}

/// A missing file is empty.
fn read(path: &Path) -> Result<String, NetError> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        text => text.map_err(failed_to(format!("read {}", path.display()))),
    }
}

fn write(path: &Path, lines: impl Iterator<Item = String>) -> Result<(), NetError> {
    fs::write(path, Vec::from_iter(lines).join("\n")).map_err(failed_to(format!("write {}", path.display())))
}

/// The kernel's ID of the current boot.
fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.unwrap_or_default().trim().to_owned()
}

/// Returns the interfaces between which the host does not route in this boot. The result is empty if another program
/// turned on forwarding, or if the operator has deleted the record to make the host a router.
fn recorded_interfaces(state_dir: &Path, family: Family) -> Result<BTreeSet<String>, NetError> {
    let text = read(&record(state_dir, family))?;
    let mut lines = text.lines();
    if lines.next() != Some(boot_id().as_str()) {
        return Ok(BTreeSet::new());
    }
    Ok(lines.map(str::to_owned).collect())
}

/// Turns on forwarding of packets on the host. If forwarding was off before, the host still forwards no packets between
/// its present interfaces.
///
/// The calling thread must be in the host's namespace, and the host's nftables table must exist.
pub(crate) fn enable(
    tables: &mut Socket,
    uplink: &Uplink,
    family: Family,
    state_dir: &Path,
) -> Result<(), NetError> {
    let path = record(state_dir, family);
    // Only the first start sees the host as its owner has set it up. Later, a VPN server may rely on our forwarding.
    let is_first = matches!(path.try_exists(), Ok(false));
    if is_on(family) {
        if is_first {
            // The host is a router. After a failure, the next repair tries again.
            let _ = fs::write(&path, "");
        }
        return restrict(tables, uplink, family, state_dir);
    }
    if is_first {
        write(&lasting_record(state_dir, family), std::iter::empty())?;
    }
    write(&path, std::iter::once(boot_id()).chain(interfaces()))?;
    restrict(tables, uplink, family, state_dir)?;
    sysctl::set(family, setting(family), "1")
}

/// The cards and tunnels of the host. Bridges without a card are left to the programs that made them.
fn cards_and_tunnels() -> io::Result<BTreeSet<String>> {
    let links = BTreeSet::from_iter(link::cards_and_tunnels(&mut Socket::route()?)?);
    Ok(&links & &interfaces())
}

/// The interfaces of this boot's record, and all cards and tunnels if the host was no router. Notes new ones in [`lasting_record`].
fn limited_interfaces(state_dir: &Path, family: Family) -> Result<BTreeSet<String>, NetError> {
    let (recorded, path) = (
        recorded_interfaces(state_dir, family)?,
        lasting_record(state_dir, family),
    );
    if recorded.is_empty() || matches!(path.try_exists(), Ok(false)) {
        return Ok(recorded);
    }
    let known: BTreeSet<String> = read(&path)?.split_whitespace().map(str::to_owned).collect();
    let present = cards_and_tunnels().map_err(failed_to("list the links of the host"))?;
    if !present.is_subset(&known) {
        let names = present.iter().chain(known.difference(&present));
        // A full disk must not lift the limit.
        let _ = write(&path, names.take(LASTING_MAX).cloned());
    }
    Ok(recorded.into_iter().chain(known).chain(present).collect())
}

/// Makes the host's table drop the packets between exactly the [`limited_interfaces`]. A saved firewall may have brought others.
pub(crate) fn restrict(
    tables: &mut Socket,
    uplink: &Uplink,
    family: Family,
    state_dir: &Path,
) -> Result<(), NetError> {
    // While a record cannot be read, the set loses nothing. Published ports must not depend on the disk.
    let limited = limited_interfaces(state_dir, family);
    let is_complete = limited.is_ok();
    let recorded = limited
        .or_else(|_| recorded_interfaces(state_dir, family))
        .unwrap_or_default();
    let wanted: BTreeSet<_> = recorded.iter().map(|name| (interface_name(name), None)).collect();
    let changed = nft::elements(tables, family, &uplink.table, NOT_ROUTED).and_then(|found| {
        let found = BTreeSet::from_iter(found);
        let mut batch = Batch::new(family, &uplink.table);
        if is_complete {
            batch.remove(NOT_ROUTED, &Vec::from_iter(&found - &wanted));
        }
        batch.add(NOT_ROUTED, &Vec::from_iter(&wanted - &found));
        batch.commit(tables)
    });
    changed.map_err(failed_to(
        "keep this host from forwarding between its own interfaces",
    ))
}

/// The limit on forwarding drops the packets of other machines, or misses a link.
#[derive(Debug, Clone)]
pub struct RefusedForwarding {
    /// What has happened.
    pub detail: String,
    /// How the owner decides whether the host is a router.
    pub advice: String,
}

impl RefusedForwarding {
    /// Reads the counters of the host's tables. `state_dir` is that of the daemon's dataplane. Blocks.
    ///
    /// # Errors
    /// The kernel does not list its rules.
    pub fn of_host(state_dir: &Path) -> io::Result<Vec<Self>> {
        let (mut tables, mut all) = (Socket::netfilter()?, Vec::new());
        for (family, table) in Uplink::tables_among(&nft::chains(&mut tables)?) {
            let rules = nft::rules(&mut tables, family.number(), table, FORWARDED)?;
            let packets: u64 = rules.iter().filter_map(|rule| rule.packets).sum();
            let limited = nft::elements(&mut tables, family, table, NOT_ROUTED)?;
            if limited.is_empty() {
                continue;
            }
            let path = record(state_dir, family).display().to_string();
            let advice = format!(
                "if the host is to be a router, put net.{}.{}=1 into /etc/sysctl.d/router.conf, run `rm {path}`, and wait a minute",
                family.name(),
                setting(family).replace('/', ".")
            );
            if packets > 0 {
                let detail = format!(
                    "rswarm has turned forwarding on for containers only, and drops the packets that other machines send through this host ({packets} so far)"
                );
                let advice = advice.clone();
                all.push(Self { detail, advice });
            }
            let mut late = Vec::from_iter(cards_and_tunnels()?);
            late.retain(|name| !limited.contains(&(interface_name(name), None)));
            if !late.is_empty() {
                let late = late.join(" ");
                let detail = format!(
                    "rswarm turned forwarding on before {late} appeared, so other machines can send packets through \
                     this host to and from there, unless your firewall drops them"
                );
                let advice = format!(
                    "{advice}. If not, run `touch {}`, which holds from the next minute on",
                    lasting_record(state_dir, family).display()
                );
                all.push(Self { detail, advice });
            }
        }
        Ok(all)
    }
}

/// Turns forwarding off again if rswarm turned it on, and if no later interface and no other dataplane needs
/// forwarding.
pub(crate) fn restore(state_dir: &Path, families: &[Family]) -> Result<(), NetError> {
    for family in families {
        let before = limited_interfaces(state_dir, *family)?;
        if !before.is_empty() && interfaces().is_subset(&before) && !has_other_dataplane() {
            sysctl::set(*family, setting(*family), "0")?;
        }
        let _ = fs::remove_file(record(state_dir, *family));
        let _ = fs::remove_file(lasting_record(state_dir, *family));
    }
    Ok(())
}

fn has_other_dataplane() -> bool {
    let text = fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    text.lines().any(|line| line.trim_start().starts_with("rs-"))
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::process::Command;
    use std::time::Duration;

    use crate::{Dataplane, DataplaneConfig, Encryption, Steering, TestLan, inside};

    #[test]
    fn late_links_are_limited_if_the_host_was_no_router() {
        let dir = tempfile::tempdir().unwrap();
        let mut lan = TestLan::make(&dir.path().join("lan")).unwrap();
        lan.add(1).unwrap();
        let state = dir.path().join("r3");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        // Not through a shell: BusyBox would take its own `ip`, which does not understand these lines.
        let ip = |line: &str| {
            let status = Command::new("ip").args(line.split(' ')).status().unwrap();
            assert!(status.success(), "ip {line}");
        };
        let forward = |to: u8| std::fs::write("/proc/sys/net/ipv4/ip_forward", to.to_string()).unwrap();
        let check = || {
            forward(0);
            ip("link add vpn up type veth peer name far");
            ip("link add virbr0 up type bridge");
            let config = DataplaneConfig {
                name: "r3".into(),
                state_dir: state.clone(),
                upstream: vec![],
                blocked: vec![],
                encryption: Encryption::Userspace,
                steering: Steering::default(),
            };
            let plane = runtime.block_on(Dataplane::open(config)).unwrap();
            let boot = |forwards: u8| {
                std::fs::write(super::record(&state, super::Family::V4), "another boot").unwrap();
                forward(forwards);
                runtime.block_on(plane.repair()).unwrap();
                let limited = super::limited_interfaces(&state, super::Family::V4).unwrap();
                ["vpn", "virbr0", "hub"].map(|name| limited.contains(name))
            };
            runtime.block_on(plane.repair()).unwrap();
            runtime.block_on(plane.repair()).unwrap();
            ip("link add hub up type veth peer name spoke");
            let noticed =
                async { tokio::time::timeout(Duration::from_secs(5), plane.wait_for_table_change()).await };
            runtime.block_on(noticed).expect("a new link is noticed").unwrap();
            runtime.block_on(plane.repair()).unwrap();
            for link in ["vpn", "virbr0", "hub"] {
                ip(&format!("link del {link}"));
            }
            assert_eq!(boot(0), [true, false, true]);
            assert_eq!(boot(1), [false; 3], "the owner has turned forwarding on");
            assert_eq!(boot(0), [true, false, true]);
            std::fs::remove_file(super::lasting_record(&state, super::Family::V4)).unwrap();
            boot(0);
            ip("link add hub up type veth peer name spoke");
            let limited = super::limited_interfaces(&state, super::Family::V4).unwrap();
            assert!(!limited.contains("hub"), "an upgrade cuts off no VPN server");
            runtime.block_on(plane.destroy()).unwrap();
        };
        inside(&lan.namespace(1), check).unwrap();
    }

    /// The second host tries to reach a network behind the third host through the first, which runs a dataplane.
    #[test]
    fn a_host_that_was_no_router_does_not_become_one() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().unwrap();
        let mut lan = TestLan::make(&dir.path().join("lan")).unwrap();
        (1..=3).for_each(|host| lan.add(host).unwrap());
        let run = |host: u8, line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            let done = inside(&lan.namespace(host), || {
                Command::new(words[0]).args(&words[1..]).output()
            });
            let done = done.unwrap().unwrap();
            assert!(
                done.status.success(),
                "{line}: {}",
                String::from_utf8_lossy(&done.stderr)
            );
        };
        run(3, "ip addr add 198.51.100.1/32 dev lo");
        run(2, "ip route add 198.51.100.0/24 via 10.99.0.1");
        run(1, "ip route add 198.51.100.0/24 via 10.99.0.3");
        let far: SocketAddr = "198.51.100.1:80".parse().unwrap();
        let _server = inside(&lan.namespace(3), || TcpListener::bind(far))
            .unwrap()
            .unwrap();
        let reaches = || {
            let asked = inside(&lan.namespace(2), || {
                TcpStream::connect_timeout(&far, Duration::from_millis(500))
            });
            asked.unwrap().is_ok()
        };
        let set = |to: &'static str| {
            let set = inside(&lan.namespace(1), || {
                std::fs::write("/proc/sys/net/ipv4/ip_forward", to)
            });
            set.unwrap().unwrap();
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let open = |name: &str| {
            let config = DataplaneConfig {
                name: name.into(),
                state_dir: dir.path().join(name),
                upstream: vec![],
                blocked: vec![],
                encryption: Encryption::Userspace,
                steering: Steering::default(),
            };
            inside(&lan.namespace(1), || {
                runtime.block_on(Dataplane::open(config)).unwrap()
            })
            .unwrap()
        };
        set("1");
        assert!(reaches(), "the route works");
        let plane = open("r1");
        assert!(reaches(), "the host was a router before");
        runtime.block_on(plane.destroy()).unwrap();
        assert!(reaches(), "and is still one afterwards");
        set("0");
        assert!(!reaches());
        let trial = open(DataplaneConfig::TRIAL_NAME);
        assert!(!inside(&lan.namespace(1), || super::is_on(super::Family::V4)).unwrap());
        runtime.block_on(trial.destroy()).unwrap();
        let plane = open("r2");
        assert!(!reaches(), "the host forwards nothing for others");
        let again = open("r2");
        assert!(!reaches(), "and still nothing after a restart");
        let state = dir.path().join("r2");
        let refused = || {
            inside(&lan.namespace(1), || super::RefusedForwarding::of_host(&state))
                .unwrap()
                .unwrap()
        };
        run(1, "ip link add virbr0 up type bridge");
        run(1, "ip link add late up type veth peer name port");
        run(1, "ip link set port up master virbr0");
        assert!(refused()[1].detail.contains("before late appeared"));
        run(1, "ip link del late");
        run(1, "ip link del virbr0");
        let (record, aside) = (state.join("router-ipv4"), state.join("aside"));
        assert!(
            refused()[0]
                .advice
                .contains(&format!("`rm {}`", record.display()))
        );
        std::fs::rename(&record, &aside).unwrap();
        runtime.block_on(again.repair()).unwrap();
        assert!(reaches() && refused().is_empty(), "the advice works");
        std::fs::rename(&aside, &record).unwrap();
        drop(again);
        runtime.block_on(plane.destroy()).unwrap();
        assert!(!reaches(), "the host is as it was before");
    }
}

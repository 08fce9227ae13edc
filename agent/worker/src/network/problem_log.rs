//! Writes problems of the container network to the log of the daemon. Each problem is logged once when it begins, and
//! once when it ends.

use std::collections::BTreeSet;

use net::{Applied, BlockingFirewall, Protocol};
use parking_lot::Mutex;

type Ports = BTreeSet<(Protocol, u16)>;

/// The problems that exist at present and are already logged.
#[derive(Default)]
pub(super) struct ProblemLog {
    /// Why tasks of this host may be unable to reach tasks on other hosts.
    connection: Mutex<Option<String>>,
    ports: Mutex<PortConflicts>,
    /// Firewalls of the host that may drop packets of containers.
    firewall: Mutex<BTreeSet<BlockingFirewall>>,
}

/// Published ports on which programs of this host want to listen as well.
#[derive(Default)]
struct PortConflicts {
    /// Ports that a program of this host already used, so clients cannot reach the service at this host.
    kept_by_program: Ports,
    /// Ports that already belonged to a service, so the program of this host gets no clients.
    program_in_vain: Ports,
}

impl ProblemLog {
    /// Whether a published port is missing on this host, because another program listens on it.
    pub(super) fn has_kept_ports(&self) -> bool {
        !self.ports.lock().kept_by_program.is_empty()
    }

    /// Logs why tasks of this host may be unable to reach tasks on other hosts, or that the problem has ended.
    pub(super) fn note_connection(&self, problem: Option<String>) {
        let mut known = self.connection.lock();
        if *known == problem {
            return;
        }
        match &problem {
            Some(problem) => {
                tracing::error!("tasks of this host may be unable to reach tasks on other hosts: {problem}");
            }
            None => tracing::info!("tasks of this host can reach tasks on other hosts again"),
        }
        *known = problem;
    }

    /// Logs the problems that were found while the network was configured in the kernel. `link` is the network
    /// interface between this host and its containers.
    pub(super) fn note_applied(&self, applied: Applied, link: &str) {
        self.note_ports(PortConflicts {
            kept_by_program: applied.left_to_programs,
            program_in_vain: applied.shadowed,
        });
        self.note_firewall(applied.blocking_firewalls, link);
    }

    fn note_ports(&self, now: PortConflicts) {
        let mut known = self.ports.lock();
        for (protocol, port) in now.program_in_vain.difference(&known.program_in_vain) {
            tracing::error!(
                "a program of this host listens on port {port}/{protocol:?}, but a service has published this port, so all clients reach the \
                 service. The program could start because the rswarm daemon was not running: stop that program"
            );
        }
        for (protocol, port) in now.kept_by_program.difference(&known.kept_by_program) {
            tracing::error!(
                "a service has published port {port}/{protocol:?}, but another program of this host already listens on this port: clients can \
                 reach the service only through other hosts. Stop that program, or publish another port"
            );
        }
        for (protocol, port) in known.kept_by_program.difference(&now.kept_by_program) {
            tracing::info!(
                "no other program of this host uses the published port {port}/{protocol:?} any more"
            );
        }
        *known = now;
    }

    /// Why a firewall blocks the containers behind `link` or misses a ban, with the way out. A host without containers has published ports too.
    pub(super) fn firewall_block(&self, link: &str, has_containers: bool) -> Option<String> {
        self.firewall
            .lock()
            .iter()
            .filter(|firewall| has_containers || matches!(firewall, BlockingFirewall::MissedBan(_)))
            .find_map(|firewall| firewall.block(link))
    }

    fn note_firewall(&self, now: BTreeSet<BlockingFirewall>, link: &str) {
        let mut known = self.firewall.lock();
        for closed in now.difference(&known) {
            let legacy = || net::DockerUserRules::LEGACY_WARNING.to_owned();
            tracing::warn!("{}", closed.block(link).unwrap_or_else(legacy));
        }
        *known = now;
    }
}

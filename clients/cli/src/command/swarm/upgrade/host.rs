//! One host during an upgrade: its daemon, and the files of the old and the new program.

use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use model::Level;
use model::object::{Node, NodeRole};

use crate::client::{Client, Fail};
use crate::command::swarm::install::{
    HostFacts, Login, ask, copy, fact, require_success, said, step, upload_of,
};
use crate::remote::Remote;

/// Longest time of one step on a host. The slowest one waits 70 s for the end of a daemon.
const STEP_LIMIT: Duration = Duration::from_secs(180);
/// The script with which the packages ask about the rules in `DOCKER-USER`.
const CHECK_FIREWALL: &str = include_str!("../../../../../../packaging/check-firewall");

/// A login on the host of a node, and what was found there.
pub(super) struct Host {
    pub(super) node: Arc<Node>,
    login: Login,
    /// The way to the daemon; absent on the host of this command.
    remote: Option<Remote>,
    data_dir: String,
    /// The processor, as `uname` names it.
    machine: String,
    /// Path of the program that the daemon runs.
    pub(super) program: String,
}

impl Host {
    /// Logs in, and makes sure that the daemon there is that of `node`. Changes nothing.
    pub(super) async fn reach(client: &Client, node: Arc<Node>, login: Login) -> Result<Self, Fail> {
        let mut host = Self {
            node,
            login,
            remote: None,
            data_dir: String::new(),
            machine: String::new(),
            program: String::new(),
        };
        let found = host.step("the login", &["facts"]).await?;
        let facts = HostFacts::read(&found, None)?;
        host.machine = fact(&found, "machine").unwrap_or_default().to_owned();
        host.login.needs_sudo = facts.needs_sudo;
        if !host.login.is_local() {
            let program = facts
                .program
                .ok_or_else(|| Fail::new("it has no rswarm in its PATH"))?;
            host.remote = Some(host.login.daemon(&program)?);
        }
        let info = ask(&host.daemon(client)).await.ok_or_else(|| {
            Fail::new("no daemon answers at its default socket. A login that prints text also causes this")
        })?;
        if info.node_id != host.node.id.to_string() {
            return Err(Fail::new(format!(
                "the login leads to {}, which is not this node: name its address with --address",
                info.hostname
            )));
        }
        host.data_dir = info.data_dir;
        let found = host
            .step("the search for the daemon", &["daemon", &host.data_dir])
            .await?;
        let path = fact(&found, "path").ok_or_else(|| {
            Fail::new("the process of its daemon is not visible to the login: name the host that runs it with --address")
        })?;
        host.program = path.to_owned();
        Ok(host)
    }

    pub(super) fn name(&self) -> &str {
        &self.node.description.hostname
    }

    pub(super) fn is_manager(&self) -> bool {
        self.node.spec.role == NodeRole::Manager
    }

    /// A new client of the host's daemon, because a client keeps a connection that failed. `client` is that of this command.
    pub(super) fn daemon(&self, client: &Client) -> Client {
        (self.remote.as_ref()).map_or_else(|| client.clone(), |remote| Client::new(remote.socket()))
    }

    async fn run(&self, words: &[&str]) -> Result<Output, Fail> {
        let ended = tokio::time::timeout(STEP_LIMIT, self.login.run(words)).await;
        ended.map_err(|_| Fail::new(format!("a step did not end within {} s", STEP_LIMIT.as_secs())))?
    }

    /// Runs a step of the script, and returns its output.
    async fn step(&self, attempt: &str, arguments: &[&str]) -> Result<String, Fail> {
        let output = self.run(&step(arguments)).await?;
        require_success(attempt, &output)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// The process ID of the daemon; absent if none runs.
    pub(super) async fn process(&self) -> Result<Option<String>, Fail> {
        let found = self
            .step("the search for the daemon", &["daemon", &self.data_dir])
            .await?;
        Ok(fact(&found, "pid").map(str::to_owned))
    }

    async fn has_digest(&self, path: &str, digest: &str) -> Result<bool, Fail> {
        let found = self.step("the checksum of the program", &["file", path]).await?;
        Ok(fact(&found, "digest") == Some(digest))
    }

    /// Whether the daemon runs the program with this SHA-256 digest. Versions cannot tell, because two builds may have the same.
    pub(super) async fn runs(&self, digest: &str) -> Result<bool, Fail> {
        match self.process().await? {
            Some(pid) => self.has_digest(&format!("/proc/{pid}/exe"), digest).await,
            None => Ok(false),
        }
    }

    /// Refuses to install `program`, or else this program, if the host cannot take it.
    pub(super) async fn check(&self, program: Option<&Path>) -> Result<(), Fail> {
        let (ours, theirs) = (std::env::consts::ARCH, self.machine.as_str());
        if program.is_none() && theirs != ours {
            return Err(Fail::new(format!(
                "its processor is {theirs}, and this program is for {ours}: upgrade the nodes of each processor by name, with a build for it in --program"
            )));
        }
        // The same command would install the other version at its next run. A login may also lead to the host of this command.
        let previous = format!("{}.previous", self.program);
        let source = tokio::fs::canonicalize(program.unwrap_or(Path::new("/proc/self/exe"))).await;
        if source.is_ok_and(|source| source == Path::new(&previous)) {
            return Err(Fail::new(format!(
                "the upgrade replaces {previous}: copy that file first, and name the copy with --program"
            )));
        }
        let found = self
            .step("the search for a package", &["package", &self.program])
            .await?;
        if fact(&found, "package").is_some() {
            return Err(Fail::new(format!(
                "{} belongs to a package: first upgrade this host with `apt install` or `dnf install`, and then run `rswarm swarm upgrade` there for the other hosts. Or name only the other nodes",
                self.program
            )));
        }
        let agreement = std::env::var("RSWARM_APPLY_DOCKER_USER").unwrap_or_default();
        let command = firewall_check(self.node.description.level, &agreement);
        let output = self.run(&command.each_ref().map(String::as_str)).await?;
        require_success("the check of the firewall", &output)
    }

    /// The level of the state on the disk of a manager, which tells it also while no daemon answers; absent on a worker.
    pub(super) async fn stored_level(&self) -> Result<Option<Level>, Fail> {
        let found = self
            .step("the reading of the level", &["level", &self.data_dir])
            .await?;
        let number = fact(&found, "level").map(str::parse).transpose();
        let number = number.map_err(|_| Fail::new(format!("{}/raft/level is damaged", self.data_dir)))?;
        Ok(number.map(Level::new))
    }

    /// Puts the new program and a copy of the running one beside the installed one, and proves that the new one suits the host. The
    /// daemon notices nothing. Returns the version of the new program.
    pub(super) async fn prepare(&self, program: Option<&Path>, digest: &str) -> Result<String, Fail> {
        let new = upload_of(&self.program);
        copy(&self.login, program, &self.program).await?;
        if !self.has_digest(&new, digest).await? {
            return Err(Fail::new("the copy of the program differs from the original"));
        }
        let output = self.run(&[&new, "--version"]).await?;
        let text = said(&output);
        let version = text.lines().find_map(|line| line.strip_prefix("rswarm "));
        let Some(version) = version.filter(|_| output.status.success()) else {
            return Err(Fail::new(format!(
                "the new program does not run there: {text}: for another processor, name its nodes and a build for it with --program"
            )));
        };
        let doctor = ["doctor", "--data-dir", self.data_dir.as_str()];
        let found = self.run(&[&[new.as_str()][..], &doctor[..]].concat()).await?;
        // A fault that the host has today is no reason to keep it on an old version.
        if !found.status.success() {
            let today = self
                .run(&[&[self.program.as_str()][..], &doctor[..]].concat())
                .await?;
            if today.status.success() {
                require_success("the check of the host", &found)?;
            }
            crate::render::warn(&format!(
                "`rswarm doctor` fails on {} with both versions",
                self.name()
            ));
        }
        let pid = self
            .process()
            .await?
            .ok_or_else(|| Fail::new("its daemon has ended"))?;
        let keep = ["keep-previous", self.program.as_str(), pid.as_str()];
        self.step("the copy of the present program", &keep).await?;
        Ok(version.to_owned())
    }

    /// Removes the files of this run. It cannot go back afterwards.
    pub(super) async fn discard(&self) {
        // A file that stays does no harm, and the next upgrade removes it.
        let _ = self.step("the removal", &["discard", &self.program]).await;
    }

    /// Installs the new program, and begins the restart of the daemon.
    pub(super) async fn switch(&self) -> Result<(), Fail> {
        let arguments = ["switch", self.program.as_str(), self.data_dir.as_str()];
        self.step("the restart", &arguments).await.map(drop)
    }

    /// Installs the previous program again, and begins the restart of the daemon. Returns false if the installed program is not from this run.
    pub(super) async fn switch_back(&self) -> Result<bool, Fail> {
        let arguments = ["switch-back", self.program.as_str(), self.data_dir.as_str()];
        let found = self.step("the restart", &arguments).await?;
        Ok(fact(&found, "untouched").is_none())
    }

    /// The last lines of the daemon's log, or the reason why there are none.
    pub(super) async fn log(&self) -> String {
        let log = self.step("the reading of the log", &["log"]).await;
        log.map_or_else(|error| error.message, |log| log.trim_end().to_owned())
    }
}

/// The command that fails if rules of the host's firewall would cut connections of running services, unless the operator agrees.
/// A login takes no variables along, so they are arguments.
fn firewall_check(running: Level, agreement: &str) -> [String; 6] {
    [
        "env".into(),
        format!("RSWARM_RUNNING_VERSION=0.{}.0", running.number()),
        format!("RSWARM_APPLY_DOCKER_USER={agreement}"),
        "sh".into(),
        "-c".into(),
        CHECK_FIREWALL.into(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_upgrade_from_level_8_asks_about_the_rules_that_would_stop_containers() {
        assert!(!CHECK_FIREWALL.contains(['\'', '\\', '%']));
        let (outgoing, incoming) = ("-d 192.168.0.0/16 -j REJECT", "-i eth0 -j DROP");
        let folder = tempfile::tempdir().unwrap();
        let path = format!("PATH={}:/usr/bin:/bin", folder.path().display());
        let login = Login::new(None, Vec::new()).unwrap();
        for (level, agreement, rule, asks) in [
            (8, "", outgoing, true),
            (8, "0", outgoing, true),
            (8, "1", outgoing, false),
            (8, "", incoming, false),
            (9, "", outgoing, false),
        ] {
            // A shell writes the tools, because a file that this process has open cannot be run.
            let write = r#"cd "$0"; for tool in iptables-nft ip6tables-nft; do echo "echo -A DOCKER-USER $1" >$tool; chmod +x $tool; done"#;
            let words = ["sh", "-ec", write, folder.path().to_str().unwrap(), rule];
            assert!(login.run(&words).await.unwrap().status.success());
            let command = firewall_check(Level::new(level), agreement);
            let words = Vec::from_iter(
                ["env", &path]
                    .into_iter()
                    .chain(command.iter().map(String::as_str)),
            );
            let output = login.run(&words).await.unwrap();
            let text = said(&output);
            assert_eq!(
                output.status.success(),
                !asks,
                "{level} {agreement} {rule}: {text}"
            );
            assert_eq!(
                text.contains(rule) && text.contains("RSWARM_APPLY_DOCKER_USER=1"),
                asks,
                "{text}"
            );
        }
    }
}

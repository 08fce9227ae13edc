//! `swarm upgrade` from the previous release, with a real sshd on each host.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use libtest_mimic::Failed;
use model::Level;

use crate::adding::{Sshd, make_keys, start_sshd};
use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, text_of, until};
use crate::earlier::{PREVIOUS, has_level, prints};

pub(crate) const TWO_HOSTS: &str = "two hosts of the real 0.8.0 are upgraded over ssh";
pub(crate) const FOUR_HOSTS: &str = "four hosts of the real 0.8.0 are upgraded over ssh, after failures";
pub(crate) const LATE_FAILURE: &str =
    "an upgrade over ssh does not put the real 0.8.0 back after the conversion";

/// A program that passes the checks, and whose daemon ends at once. All other commands are those of the program in `REAL`.
const BROKEN: &str =
    "#!/bin/sh\n[ \"$1\" != daemon ] || { echo 'no luck today' >&2; exit 1; }\nexec REAL \"$@\"\n";

fn write_program(path: &Path, content: &[u8]) -> Outcome {
    fs::write(path, content)?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
}

/// Gives a host an sshd, and beside it a daemon of `program` with options and a variable of its own. Its settings of ssh name a
/// command for every login.
fn start_host(bed: &Bed, number: u8, folder: &Path, program: &Path) -> Result<Sshd, Failed> {
    let host = bed.host(number);
    host.stop();
    // The new command would write no service to the old state.
    host.install(program);
    fs::create_dir_all(host.dir().join("bin"))?;
    fs::create_dir_all(host.dir().join("run"))?;
    fs::copy(program, host.dir().join("bin/rswarm"))?;
    let _ = fs::remove_file(host.socket());
    std::os::unix::fs::symlink(host.dir().join("run/rswarm.sock"), host.socket())?;
    let prepare = format!(
        r#"mkdir /run/rswarm; mount --bind "$1/run" /run/rswarm
mount -t tmpfs none /etc/ssh; printf 'Host *\nRemoteCommand tmux\n' >/etc/ssh/ssh_config
RSWARM_NODE_GENERIC_RESOURCES=seats=2 setsid rswarm daemon --hostname {} --dataplane {} >>"$1/daemon.log" 2>&1 &"#,
        host.name, host.dataplane
    );
    let server = start_sshd(bed, number, folder, &prepare)?;
    answers(bed, number)?;
    Ok(server)
}

fn answers(bed: &Bed, number: u8) -> Outcome {
    until("the daemon answers", PATIENCE, || {
        Ok(bed
            .ok(number, "info")
            .map(drop)
            .map_err(|failed| text_of(&failed)))
    })
    .map(drop)
}

/// Runs a shell line on a host, as an operator who has logged in there. Returns whether it succeeded, and all that it printed.
fn on_host(bed: &Bed, number: u8, options: &str, line: &str) -> Result<(bool, String), Failed> {
    let mut ssh = std::process::Command::new("timeout");
    ssh.args(["400", "ssh"]).args(options.split(' '));
    ssh.arg(format!("root@{}", bed.host(number).address()))
        .arg(format!("{line} 2>&1"));
    let output = bed
        .host(1)
        .inside(|| ssh.stdin(std::process::Stdio::null()).output())??;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{text}");
    Ok((output.status.success(), text))
}

/// The files in `/usr/local/bin` of each host, with their sizes.
fn programs(bed: &Bed) -> Result<Vec<BTreeMap<String, u64>>, Failed> {
    let mut all = Vec::new();
    for host in bed.hosts.all() {
        let mut files = BTreeMap::new();
        for file in fs::read_dir(host.dir().join("bin"))? {
            let file = file?;
            files.insert(
                file.file_name().to_string_lossy().into_owned(),
                file.metadata()?.len(),
            );
        }
        all.push(files);
    }
    Ok(all)
}

fn containers(bed: &Bed) -> Result<Vec<BTreeMap<String, u64>>, Failed> {
    (bed.hosts.all().iter())
        .map(|host| bed.containers(host.number, "web"))
        .collect()
}

/// A cluster with a task on each host. Its last host is a worker, and the others are managers.
struct Site<'a> {
    bed: &'a Bed,
    folder: PathBuf,
    /// Size of the new program, in bytes.
    new_size: u64,
    containers: Vec<BTreeMap<String, u64>>,
    _servers: Vec<Sshd>,
}

impl<'a> Site<'a> {
    /// The hosts run the previous release.
    fn new(bed: &'a Bed, init_options: &str) -> Result<Self, Failed> {
        let (folder, hosts) = (bed.hosts.dir().join("ssh"), bed.hosts.all());
        fs::create_dir_all(&folder)?;
        make_keys(&folder)?;
        let (new, old) = (folder.join("new"), folder.join("old"));
        let ours = hosts::Program::read(Path::new(env!("CARGO_BIN_EXE_rswarm")))?.content;
        write_program(&new, &ours)?;
        write_program(&old, &fs::read(PREVIOUS.program()?)?)?;
        let broken = BROKEN.replace("REAL", &new.display().to_string());
        write_program(&folder.join("broken"), broken.as_bytes())?;
        let servers = hosts
            .iter()
            .map(|host| start_host(bed, host.number, &folder, &old));
        let servers = servers.collect::<Result<Vec<_>, _>>()?;

        bed.ok(1, &format!("swarm init {init_options}"))?;
        for host in &hosts[1..] {
            let is_last = usize::from(host.number) == hosts.len();
            let role = if is_last { "worker" } else { "manager" };
            bed.join(
                host.number,
                bed.ok(1, &format!("swarm join-token -q {role}"))?.trim(),
            )?;
        }
        Self::settled(bed)?;
        bed.load_images()?;
        Self::create(bed, "web")?;
        Ok(Self {
            bed,
            folder,
            new_size: ours.len() as u64,
            containers: containers(bed)?,
            _servers: servers,
        })
    }

    fn settled(bed: &Bed) -> Outcome {
        let managers = &["h1", "h2", "h3"][..bed.hosts.all().len() - 1];
        bed.settled_as(1, managers, 1)
    }

    /// Runs a task on each host. It finds a node only if the daemon there has its variable.
    fn create(bed: &Bed, name: &str) -> Outcome {
        bed.ok(
            1,
            &format!("service create -d --name {name} --mode global --generic-resource seats=1 web:v1"),
        )?;
        bed.runs(1, name, bed.hosts.all().len()).map(drop)
    }

    fn ssh_options(&self) -> String {
        let at = self.folder.display();
        format!(
            "-o BatchMode=yes -o StrictHostKeyChecking=no -o IdentitiesOnly=yes -o UserKnownHostsFile={at}/known -i {at}/key"
        )
    }

    /// Runs `swarm upgrade` of the new program on h1. It must end as `succeeds` says, and print `part`.
    fn upgrade(&self, more: &str, succeeds: bool, part: &str) -> Result<String, Failed> {
        let (at, options) = (self.folder.display(), self.ssh_options());
        let line = format!("{at}/new swarm upgrade {options} --monitor 1s {more}");
        let (has_succeeded, said) = on_host(self.bed, 1, &options, &line)?;
        equal(&format!("success of {more}"), has_succeeded, succeeds)?;
        contains(&said, part)?;
        Ok(said)
    }

    /// Checks that no container was restarted, and that new tasks start.
    fn end(self) -> Outcome {
        let bed = self.bed;
        Self::settled(bed)?;
        equal("containers", &containers(bed)?, &self.containers)?;
        Self::create(bed, "web2")?;
        bed.ok(1, "service rm web web2")?;
        until("the tasks are gone", PATIENCE, || {
            Ok(is(containers(bed)?.iter().all(BTreeMap::is_empty), true))
        })?;
        Ok(())
    }
}

/// The only manager is the host of the command, and locks itself at its restart.
pub(crate) fn two_hosts_are_upgraded(bed: &Bed) -> Outcome {
    let site = Site::new(bed, "--autolock")?;
    let said = site.upgrade("", true, "[2/2] h1 is healthy")?;
    contains(&said, "fewer than three managers")?;
    contains(&said, "The hosts get rswarm 0.")?;
    contains(&said, "The state is converted")?;
    let level = bed.ok(1, "info --format {{.Level}}")?;
    equal(
        "level at the end of the command",
        level.trim(),
        &Level::OURS.to_string(),
    )?;
    for files in programs(bed)? {
        equal("size of the program", files["rswarm"], site.new_size)?;
    }
    site.end()
}

/// The worker gets an update while it runs the previous release. It comes after the conversion, and its new program is broken.
pub(crate) fn no_program_is_put_back(bed: &Bed) -> Outcome {
    let site = Site::new(bed, "")?;
    let (at, worker) = (site.folder.display(), bed.host(2));
    site.upgrade("h1", true, "still need the upgrade: h2")?;
    bed.ok(
        1,
        "service create -q --name blog --constraint node.hostname==h2 --update-monitor 0s web:v1",
    )?;
    bed.ok(1, "service update -q --env-add A=1 blog")?;
    prints(bed, 1, "exec blog.1 sh -c 'echo $A'", "1")?;
    let said = site.upgrade(&format!("--program {at}/broken h2"), false, "no luck today")?;
    contains(&said, "puts no earlier release back. Containers keep running")?;
    let broken = fs::metadata(site.folder.join("broken"))?.len();
    equal("program after the failure", programs(bed)?[1]["rswarm"], broken)?;
    let repair = format!(
        "cp {at}/new /usr/local/bin/rswarm; RSWARM_NODE_GENERIC_RESOURCES=seats=2 setsid -f /usr/local/bin/rswarm daemon --hostname h2 --dataplane {} </dev/null >>{}/daemon.log",
        worker.dataplane,
        worker.dir().display()
    );
    equal(
        "success of the repair",
        on_host(bed, 2, &site.ssh_options(), &repair)?.0,
        true,
    )?;
    answers(bed, 2)?;
    bed.ok(1, "service rm blog")?;
    site.end()
}

/// Wrong logins and a broken program change nothing. The upgrade then goes on in parts, and a host goes back until the conversion.
pub(crate) fn an_upgrade_stops_and_goes_on(bed: &Bed) -> Outcome {
    let site = Site::new(bed, "--autolock")?;
    let (installed, at) = (programs(bed)?, site.folder.display());
    let upgrade = |more: &str, succeeds: bool, part: &str| site.upgrade(more, succeeds, part);
    let wrong = format!(
        "--address h2={} --address h3={}:1",
        bed.host(4).address(),
        bed.host(3).address()
    );
    let said = upgrade(&wrong, false, "h2: the login leads to h4")?;
    contains(&said, "h3: the login failed")?;
    bed.ok(
        1,
        "service create -d --name db --replicas 0 --reserve-memory 16M web:v1",
    )?;
    let said = upgrade("--dry-run", true, "Order of the restarts: h4, ")?;
    contains(&said, "Reserve memory for each service that matters: db")?;
    bed.ok(1, "service rm db")?;
    equal("programs after the checks", programs(bed)?, installed.clone())?;

    let said = upgrade(
        &format!("--program {at}/broken h4 h3"),
        false,
        "stopped after 0 of 2 hosts",
    )?;
    contains(&said, "no luck today")?;
    contains(&said, "h4 has its previous program again")?;
    equal("programs after the failure", programs(bed)?, installed.clone())?;

    upgrade("h1", true, "upgrade these managers: h2, h3")?;
    let previous = "--program /usr/local/bin/rswarm.previous h1";
    upgrade(previous, false, "copy that file first")?;
    let back = format!("--program {at}/old h1");
    let said = upgrade(&back, true, "[1/1] h1 is healthy")?;
    contains(&said, "The named nodes run rswarm 0.8")?;
    equal("a word of going back", said.contains("can still go back"), false)?;
    equal(
        "program after the way back",
        programs(bed)?[0]["rswarm"],
        installed[0]["rswarm"],
    )?;

    upgrade("h4", true, "[1/1] h4 is healthy")?;
    has_level(bed, 1, Level::PREVIOUS)?;
    let leader = bed.leader_by(1)?.ok_or("nobody leads")?;
    let said = upgrade("", true, "h4 runs the new program already")?;
    contains(&said, &format!("[3/3] {} is healthy", leader.name))?;
    contains(&said, "All nodes run the new program")?;
    contains(&said, "The state is converted")?;
    upgrade(&back, false, "puts no such program back")?;
    let sizes = [
        ("rswarm", site.new_size),
        ("rswarm.previous", installed[0]["rswarm"]),
    ];
    let sizes = BTreeMap::from(sizes.map(|(name, size)| (name.to_owned(), size)));
    equal("programs after the upgrade", programs(bed)?, vec![sizes; 4])?;
    upgrade("", true, "No daemon needs a restart")?;
    site.end()
}

//! One host, the whole way: the real binary as daemon and as command line, real containers, real traffic.
//!
//! Needs root and busybox. Every test has a daemon of its own in a folder of its own and leaves nothing behind.

#[path = "host/apart.rs"]
mod apart;
#[path = "common/begins.rs"]
mod begins;
#[path = "host/buildkit_request.rs"]
mod buildkit_request;
#[path = "common/check.rs"]
mod check;
#[path = "host/clients.rs"]
mod clients;
#[path = "host/compose.rs"]
mod compose;
#[path = "host/container_states.rs"]
mod container_states;
#[path = "host/containers.rs"]
mod containers;
#[path = "host/docker_api.rs"]
mod docker_api;
#[path = "common/git_server.rs"]
mod git_server;
#[path = "host/host_network.rs"]
mod host_network;
#[path = "host/name_lookups.rs"]
mod name_lookups;
#[path = "common/needs.rs"]
mod needs;
#[path = "host/proxy.rs"]
mod proxy;
#[path = "host/repository.rs"]
mod repository;
#[path = "host/safe_data.rs"]
mod safe_data;
#[path = "host/same_words.rs"]
mod same_words;
#[path = "host/ssh_agent.rs"]
mod ssh_agent;
#[path = "common/wait.rs"]
mod wait;
#[path = "host/walks.rs"]
mod walks;
#[path = "host/web_socket.rs"]
mod web_socket;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Output, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use begins::begins;
use check::{contains, equal};
use clients::Needs;
use libtest_mimic::{Arguments, Failed, Trial};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags};
use serde_json::Value;
use wait::until;

/// Port that the tests publish.
const PORT: u16 = 18_181;

fn main() -> ExitCode {
    let mut args = Arguments::from_args();
    args.test_threads = args.test_threads.or(Some(apart::TOGETHER));
    let can_run = needs::has_root_and(&[]);
    // The longest are first: the others run beside them.
    let with_programs: [(&str, Test, Needs); 7] = [
        (
            "docker-py manages everything of a daemon",
            docker_api::docker_py,
            Needs::DockerPy,
        ),
        (
            "docker-compose runs five applications",
            compose::five_files,
            Needs::Compose,
        ),
        (
            "the docker command works with a cluster",
            docker_api::docker_command,
            Needs::Docker,
        ),
        (
            "both clients treat a container in every state as Docker does",
            container_states::every_command,
            Needs::Docker,
        ),
        (
            "both clients filter, prune and mount alike",
            same_words::same_results,
            Needs::Docker,
        ),
        (
            "an SSH agent of the user answers commands of a build",
            ssh_agent::answers_commands,
            Needs::Ssh,
        ),
        ("a Git repository is built", repository::is_built, Needs::Git),
    ];
    let others: &[(&str, Test)] = &[
        ("a stack is deployed, changed, rolled and removed", stack),
        ("exit codes say how a rollout ended", exit_codes),
        ("a refused command changes nothing", refusals),
        ("containers outlive a killed daemon", adoption),
        ("a slow start of the daemon replaces no container", slow_start),
        ("a failed task is replaced and says why", replacement),
        ("an image is built by commands", builds),
        ("each build step has a network of its own", build_networks),
        ("a container mounts the files of another image", image_mounts),
        ("volumes show what their options say", volumes),
        ("a service has the network of its node", node_network),
        ("what a host keeps is closed to its other users", closed_to_others),
        ("a container without a service runs twice", containers::life),
        (
            "containers without a service find each other and outlive the daemon",
            containers::network_and_restarts,
        ),
        (
            "a container without a service joins a network of the cluster",
            containers::cluster_network,
        ),
        (
            "the Docker Engine API reads requests as Docker does",
            docker_api::requests,
        ),
        (
            "a library builds with BuildKit through POST /build",
            buildkit_request::builds,
        ),
        ("a name lookup loads no library", name_lookups::load_no_library),
        (
            "damaged records are named and delete nothing",
            safe_data::damaged_records,
        ),
        ("a subpath stays in its volume", safe_data::subpaths),
        (
            "copies see the mounts of a container in every state",
            safe_data::copies,
        ),
        (
            "a stop sends the signal of a task, and a wait ends before a restart",
            containers::stops_and_waits,
        ),
        (
            "a container shares the cgroup namespace of its host",
            containers::cgroup_namespace,
        ),
        ("a console attaches over a web socket", web_socket::attaches),
        (
            "a network of a host has the chosen addresses",
            host_network::chosen_addresses,
        ),
        (
            "a fixed address is kept for its container",
            host_network::fixed_address,
        ),
        ("a network of a host has the chosen MTU", host_network::chosen_mtu),
        (
            "a network of a host isolates containers and keeps their addresses",
            host_network::bridge_options,
        ),
        (
            "a container has the chosen interfaces and gateway",
            host_network::endpoint_options,
        ),
        (
            "a shared network outlives a restart of its owner",
            host_network::shared_network,
        ),
        (
            "names are answered while the daemon restarts",
            host_network::names_without_daemon,
        ),
        (
            "one port leads to another container at each address",
            host_network::one_port_at_two_addresses,
        ),
        (
            "a reverse proxy learns its routes from the reading socket",
            proxy::follows_services,
        ),
        ("a full disk is said and loses nothing", full_disk),
        ("a quiet cluster writes nothing", quiet),
        ("a thousand starts and stops leave nothing behind", cycles),
    ];
    let all = (with_programs.into_iter())
        .map(|(name, test, needs)| (name, test, Some(needs)))
        .chain(others.iter().map(|(name, test)| (*name, *test, None)));
    let trials = all.map(|(name, test, needs)| {
        let trial = Trial::test(name, move || {
            if apart::is_apart() {
                return with_host(test);
            }
            begins(name);
            apart::run(name)
        });
        // A test that is asked for by its exact name runs in any case, so its process does not try every program again.
        let advice = needs
            .filter(|_| !args.exact)
            .and_then(|needs| needs.check().err());
        if let Some(advice) = advice {
            eprintln!("\"{name}\" is skipped: {advice}");
        }
        // These take long: `.ci/all` runs them.
        let is_long = name.starts_with("a thousand") || name.starts_with("a slow start");
        trial.with_ignored_flag(!can_run || advice.is_some() || is_long)
    });
    let trials = trials.chain(walks::trials(can_run));
    libtest_mimic::run(&args, trials.collect()).exit_code()
}

type Test = fn(&mut Host) -> Result<(), Failed>;

/// Runs a test with a daemon of its own, and fails if they leave anything behind.
fn with_host(test: Test) -> Result<(), Failed> {
    let before = machine();
    let mut host = Host::start()?;
    let outcome = test(&mut host);
    let log = host.log();
    let left = host.end();
    if outcome.is_err() || left.is_err() {
        eprintln!("the daemon's last lines:\n{log}");
    }
    outcome?;
    left?;
    equal(machine(), before)
}

/// What any user of the host can open, by the modes of `folder` and of all that is below it.
fn open_to_others(folder: &Path) -> Result<Vec<PathBuf>, Failed> {
    let (mut open, mut folders) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            // The daemon can rename a temporary file after it was listed.
            let Some(meta) = files::unless_missing(entry.metadata())? else {
                continue;
            };
            if meta.is_symlink() || meta.mode() & 0o005 == 0 {
                continue;
            }
            open.push(entry.path());
            if meta.is_dir() && meta.mode() & 0o001 != 0 {
                folders.push(entry.path());
            }
        }
    }
    open.sort();
    Ok(open)
}

fn closed_to_others(host: &mut Host) -> Result<(), Failed> {
    host.file("token", "of nobody else\n")?;
    let token = host.path("token").display().to_string();
    host.types(&format!("secret create token {token}"))?;
    host.types("service create -q --name web --secret token --mount src=kept,dst=/data web:v1")?;
    host.ok(&[
        "exec",
        "web.1",
        "sh",
        "-c",
        "cp /bin/busybox /data/id; chmod 4755 /data/id",
    ])?;
    let data = host.path("data");
    let is_closed = || Ok::<_, Failed>(fs::metadata(&data)?.mode() & 0o077 == 0);
    equal(is_closed()?, true)?;
    // Whatever somebody did to it, the next daemon closes it.
    host.kill_daemon()?;
    fs::set_permissions(&data, fs::Permissions::from_mode(0o755))?;
    host.boot()?;
    equal(is_closed()?, true)?;
    // What would be open even so has no secrets.
    let open = open_to_others(&data)?;
    let is_plain = |path: &Path| {
        let plain = ["contact", "containers", "images", "net", "volumes"];
        plain.iter().any(|name| path.starts_with(name))
    };
    for path in &open {
        let path = path.strip_prefix(&data)?;
        if !is_plain(path) || path.ends_with("volume.json") || path.parent() == Some(Path::new("containers"))
        {
            return Err(format!("{} is open to every user", path.display()).into());
        }
    }
    equal(open.iter().any(|path| path.ends_with("kept/_data/id")), true)
}

/// What a test must give back: mounts, network namespaces and links, cgroups of ours.
fn machine() -> BTreeMap<&'static str, usize> {
    // A mount of another program on this machine ends here too, when that program removes its folder.
    static INHERITED: LazyLock<BTreeSet<String>> = LazyLock::new(mounts);
    fn mounts() -> BTreeSet<String> {
        let all = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        // The ID, the parent, the device, the root and the folder.
        let place = |line: &str| Vec::from_iter(line.split(' ').take(5)).join(" ");
        all.lines().map(place).collect()
    }
    let inherited = &*INHERITED;
    let lines = |file: &str, word: &str| {
        fs::read_to_string(file)
            .unwrap_or_default()
            .lines()
            .filter(|l| l.contains(word))
            .count()
    };
    let cgroups = ["memory", "cpu", "cpuacct", "pids", "blkio", ""]
        .iter()
        .filter(|c| {
            Path::new("/sys/fs/cgroup")
                .join(c)
                .join("rswarm/hosttest")
                .exists()
        })
        .count();
    BTreeMap::from([
        ("mounts", mounts().difference(inherited).count()),
        ("links", lines("/proc/net/dev", "rs-hosttest")),
        ("cgroups", cgroups),
    ])
}

struct Host {
    dir: tempfile::TempDir,
    daemon: Option<Child>,
}

impl Host {
    fn start() -> Result<Self, Failed> {
        let here = machine();
        if here["links"] + here["cgroups"] > 0 {
            return Err(format!("an earlier test left something: {here:?}").into());
        }
        let mut host = Self {
            dir: tempfile::tempdir()?,
            daemon: None,
        };
        // A disk of its own, small enough to be filled.
        fs::create_dir(host.path("data"))?;
        let (none, size) = (MountFlags::empty(), c"size=72m,mode=700");
        rustix::mount::mount("tmpfs", host.path("data"), "tmpfs", none, size)?;
        host.boot()?;
        host.ok(&["swarm", "init", "--listen-addr", "127.0.0.1:0"])?;
        let image = host.path("image");
        fs::create_dir_all(image.join("bin"))?;
        fs::copy("/bin/busybox", image.join("bin/busybox"))?;
        for applet in [
            "sh", "sleep", "cat", "httpd", "wget", "echo", "id", "true", "date", "kill",
        ] {
            std::os::unix::fs::symlink("busybox", image.join("bin").join(applet))?;
        }
        for version in ["v1", "v2"] {
            fs::create_dir_all(image.join("www"))?;
            fs::write(image.join("www/index.html"), format!("{version}\n"))?;
            fs::write(
                image.join("Dockerfile"),
                "FROM scratch\nCOPY bin /bin\nCOPY www /www\nCMD [\"httpd\", \"-f\", \"-p\", \"8080\", \"-h\", \"/www\"]\n",
            )?;
            let tag = format!("web:{version}");
            host.ok(&["image", "build", "-q", "-t", &tag, &image.display().to_string()])?;
        }
        Ok(host)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts a daemon; the one before is gone.
    fn boot(&mut self) -> Result<(), Failed> {
        self.boot_with("")
    }

    /// Starts the daemon with these failpoints.
    fn boot_with(&mut self, failpoints: &str) -> Result<(), Failed> {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.path("daemon.log"))?;
        // As systemd hears of it.
        let heard = self.path("notify");
        let _ = fs::remove_file(&heard);
        let socket = UnixDatagram::bind(&heard)?;
        socket.set_read_timeout(Some(wait::PATIENCE))?;
        let daemon = self
            .command(&["daemon", "--dataplane", "hosttest", "--data-dir"])
            .arg(self.path("data"))
            .arg("--docker-socket")
            .arg(self.path("docker.sock"))
            .arg("--docker-read-socket")
            .arg(self.path("docker-read.sock"))
            .env("NOTIFY_SOCKET", &heard)
            .env("FAILPOINTS", failpoints)
            .stderr(log)
            .spawn()?;
        self.daemon = Some(daemon);
        let mut told = [0; 64];
        // Before it is ready, it asks systemd to keep its sockets.
        while let length = socket.recv(&mut told)?
            && !String::from_utf8_lossy(&told[..length]).contains("READY=1")
        {}
        equal(self.run(&["info"])?.status.success(), true)
    }

    fn unmount(&self) {
        let _ = rustix::mount::unmount(self.path("data"), UnmountFlags::DETACH);
    }

    fn kill_daemon(&mut self) -> Result<(), Failed> {
        if let Some(mut daemon) = self.daemon.take() {
            daemon.kill()?;
            daemon.wait()?;
        }
        Ok(())
    }

    fn log(&self) -> String {
        let text = fs::read_to_string(self.path("daemon.log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rswarm"));
        command
            .arg("--socket")
            .arg(self.path("sock"))
            .args(words)
            .current_dir(self.dir.path())
            .stdin(Stdio::null());
        command
    }

    fn run(&self, words: &[&str]) -> Result<Output, Failed> {
        Ok(self.command(words).output()?)
    }

    /// Runs what must succeed; answers what it printed.
    fn ok(&self, words: &[&str]) -> Result<String, Failed> {
        self.code(words, 0)
    }

    /// As [`Self::ok`], as it is typed.
    fn types(&self, line: &str) -> Result<String, Failed> {
        let words = shlex::split(line).ok_or("a quote is not closed")?;
        self.ok(&words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn code(&self, words: &[&str], code: i32) -> Result<String, Failed> {
        let out = self.run(words)?;
        let (text, errors) = (
            String::from_utf8_lossy(&out.stdout),
            String::from_utf8_lossy(&out.stderr),
        );
        if out.status.code() == Some(code) {
            return Ok(format!("{text}{}", if code == 0 { "" } else { &errors }));
        }
        Err(format!(
            "`rswarm {}` ended with {}, not {code}:\n{text}{errors}",
            words.join(" "),
            out.status
        )
        .into())
    }

    /// Runs what must be refused with words that help.
    fn refused(&self, words: &[&str], parts: &[&str]) -> Result<(), Failed> {
        let text = self.code(words, 1)?;
        for part in parts {
            if !text.contains(part) || text.contains("panicked") {
                return Err(format!("`rswarm {}` says without \"{part}\":\n{text}", words.join(" ")).into());
            }
        }
        Ok(())
    }

    fn file(&self, name: &str, text: &str) -> Result<String, Failed> {
        let path = self.path(name);
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    /// Everything the cluster holds, to see that nothing changed.
    fn everything(&self) -> Result<Vec<String>, Failed> {
        let list = |words: &[&str]| self.ok(words);
        Ok(vec![
            list(&[
                "service",
                "ls",
                "--format",
                "{{.Name}} {{.Image}} {{.Mode}} {{.Ports}}",
            ])?,
            list(&["network", "ls", "--format", "{{.Name}}"])?,
            list(&["secret", "ls", "--format", "{{.Name}}"])?,
            list(&["config", "ls", "--format", "{{.Name}}"])?,
            list(&["stack", "ls"])?,
        ])
    }

    /// Process ids of running containers whose name begins so.
    fn pids(&self, name: &str) -> Result<BTreeMap<String, u32>, Failed> {
        let mut pids = BTreeMap::new();
        for line in self.ok(&["ps", "--format", "json"])?.lines() {
            let row: Value = serde_json::from_str(line)?;
            let found = row["Names"].as_str().ok_or("no Names")?;
            if found.starts_with(name) {
                let pid = row["Pid"].as_u64().ok_or("no Pid")?;
                pids.insert(found.to_owned(), u32::try_from(pid)?);
            }
        }
        Ok(pids)
    }

    /// Leaves the cluster and ends the daemon; fails when anything of it is left.
    fn end(&mut self) -> Result<(), Failed> {
        self.ok(&["swarm", "leave", "--force"])?;
        until("everything of the cluster is taken down", || {
            let now = machine();
            Ok(now["links"] == 0 && now["cgroups"] == 0)
        })?;
        if let Some(mut daemon) = self.daemon.take() {
            let pid = i32::try_from(daemon.id())?;
            let pid = rustix::process::Pid::from_raw(pid).ok_or("no pid")?;
            rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
            equal(daemon.wait()?.code(), Some(0))?;
        }
        self.unmount();
        let own = self.dir.path().display().to_string();
        let ours = |path: PathBuf| {
            let text = fs::read(path.join("cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&text).contains(&own)
        };
        // The name server of an earlier daemon notices the end of its last container only at its next look.
        until("no process of this host is left", || {
            Ok(!fs::read_dir("/proc")?.flatten().any(|e| ours(e.path())))
        })
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // After a failure: what runs goes with the cluster, and only a daemon can take it down.
        if machine()["cgroups"] > 0 {
            if self.daemon.is_none() {
                let _ = self.boot();
            }
            let _ = self.run(&["swarm", "leave", "--force"]);
            let _ = until("", || Ok(machine()["cgroups"] == 0));
        }
        let _ = self.kill_daemon();
        self.unmount();
    }
}

/// A build with every kind of mount, twice; then one that fails.
fn builds(host: &mut Host) -> Result<(), Failed> {
    fs::create_dir(host.path("c"))?;
    host.file("c/app", "from the context\n")?;
    host.file("key", "hidden\n")?;
    let file = host.file(
        "Steps",
        "FROM web:v1 AS tools\nRUN echo a tool >/tool\nFROM web:v1\nWORKDIR /srv\n\
         RUN --mount=type=secret,id=key --mount=type=cache,target=/cache --mount=target=/ctx --mount=from=tools,source=/tool,target=/tool \
         --mount=type=tmpfs,target=/tmp cat /run/secrets/key /ctx/app /tool >/tmp/all && cat /tmp/all >>/cache/all && cat /cache/all >all\n\
         RUN --network=none echo /* /run/*\nCMD [\"cat\", \"/srv/all\"]\n",
    )?;
    let context = host.path("c").display().to_string();
    let secret = format!("id=key,src={}", host.path("key").display());
    let build = ["build", "-t", "made", "-f", &file, "--secret", &secret, &context];
    let first = host.run(&build)?;
    let text = String::from_utf8_lossy(&first.stderr).into_owned();
    if !first.status.success() {
        return Err(text.into());
    }
    // What was mounted left no trace, and neither did the places where it was.
    contains(&text, " /bin /dev /etc /proc /srv /sys /www /run/*\n")?;
    let again = host.run(&build)?;
    let text = String::from_utf8_lossy(&again.stderr).into_owned();
    equal(text.matches(" CACHED").count(), 4)?;
    equal(
        host.types("run --rm made")?.as_str(),
        "hidden\nfrom the context\na tool\n",
    )?;
    let file = host.file("Steps", "FROM made\nRUN echo this is why && false\n")?;
    let build = ["build", "-t", "made", "-f", &file, &context];
    host.refused(
        &build,
        &["Steps:2:1: RUN echo this", "exit code 1\n  | this is why"],
    )?;
    let long = format!("FROM made\nENV LONG={}\nRUN true\n", "a".repeat(128 << 10));
    host.file("Steps", &long)?;
    host.refused(&build, &["the variable LONG must be shorter than 128 KiB"])?;
    host.types("run --rm made").map(drop)
}

/// A step listens at a port that the host uses too, finds containers and the host by name, and leaves no endpoint.
fn build_networks(host: &mut Host) -> Result<(), Failed> {
    let taken = std::net::TcpListener::bind("0.0.0.0:0")?;
    let port = taken.local_addr()?.port();
    fs::create_dir(host.path("c"))?;
    let context = host.path("c").display().to_string();
    let listens =
        format!("FROM web:v1\nRUN httpd -p {port} -h /www && wget -q -O - http://127.0.0.1:{port}/\n");
    host.file("c/Dockerfile", &listens)?;
    host.ok(&["build", &context])?;
    host.refused(&["build", "--network", "host", &context], &["in use"])?;
    host.refused(
        &["build", "--no-cache", "--network", "ci", &context],
        &["network ci", "no such network"],
    )?;

    host.types("network create --driver bridge ci")?;
    host.types("run -d --name cache --network ci --stop-signal KILL -p 18093:8080 web:v1")?;
    host.file(
        "c/Dockerfile",
        "FROM web:v1\nRUN wget -q -O - http://cache:8080/ http://up:18093/ >/got\n",
    )?;
    let build = [
        "build",
        "-t",
        "made",
        "--network",
        "ci",
        "--add-host",
        "up:host-gateway",
        &context,
    ];
    until("the step reaches the container", || {
        Ok(host.run(&build)?.status.success())
    })?;
    equal(host.types("run --rm made cat /got")?.as_str(), "v1\nv1\n")?;
    host.types("rm -f cache")?;
    host.types("network rm ci").map(drop)
}

/// The files are read-only, also for the next run, and their image stays while the container exists.
fn image_mounts(host: &mut Host) -> Result<(), Failed> {
    let all = "type=image,src=web:v2,dst=/other";
    let read = format!("run --rm --user 1000 --mount {all} web:v1 cat /other/www/index.html");
    equal(host.types(&read)?.as_str(), "v2\n")?;
    host.refused(
        &[
            "run",
            "--rm",
            "--mount",
            all,
            "web:v1",
            "sh",
            "-c",
            ": >/other/new",
        ],
        &["Read-only"],
    )?;
    for (mount, why) in [
        ("type=image,src=none:1,dst=/a", "none:1 not found"),
        (
            "type=image,src=web:v2,dst=/a,image-subpath=../../var",
            "does not exist",
        ),
        ("type=image,src=web:v2,dst=/other/", "Duplicate mount point"),
    ] {
        host.refused(&["create", "--mount", all, "--mount", mount, "web:v1"], &[why])?;
    }
    host.types("create --name part --mount type=image,src=web:v2,dst=/www,image-subpath=www web:v1 cat /www/index.html")?;
    contains(&host.types("cp part:/www/index.html -")?, "v2")?;
    host.refused(&["rmi", "web:v2"], &["in use"])?;
    host.types("tag web:v1 web:v2")?;
    host.types("image prune --all --force")?;
    for _ in 0..2 {
        equal(host.types("start -a part")?.as_str(), "v2\n")?;
    }
    host.types("rm part").map(drop)
}

/// A folder of the host, memory, what the image has, and what is mounted later; nothing of it stays mounted.
fn volumes(host: &mut Host) -> Result<(), Failed> {
    let shared = host.path("shared");
    fs::create_dir_all(shared.join("later"))?;
    fs::write(shared.join("file"), "of the host\n")?;
    let is_shared = |flags| rustix::mount::mount_change(&shared, flags);
    rustix::mount::mount_bind(&shared, &shared)?;
    is_shared(MountPropagationFlags::SHARED)?;
    let mounted = || -> Result<usize, Failed> {
        Ok(fs::read_to_string("/proc/self/mountinfo")?
            .matches("/_data ")
            .count())
    };
    let folder = shared.display();
    host.types("volume create -o type=tmpfs -o device=tmpfs -o o=size=1m,mode=750 memory")?;
    host.types(&format!(
        "service create -q --name web --stop-grace-period 200ms --mount src=here,dst=/data,volume-opt=type=none,volume-opt=o=bind,volume-opt=device={folder} \
         --mount src=memory,dst=/memory --mount 'src=own-{{{{.Task.Slot}}}},dst=/www' \
         --mount type=bind,src={folder},dst=/follows,bind-propagation=rslave web:v1"
    ))?;
    let exec = |script: &str| host.ok(&["exec", "web.1", "sh", "-c", script]);
    let said = exec("cat /data/file /www/index.html; echo kept >/data/new; echo x >/memory/x")?;
    equal(said.as_str(), "of the host\nv1\n")?;
    equal(fs::read_to_string(shared.join("new"))?.as_str(), "kept\n")?;
    contains(&host.types("volume ls -q")?, "own-1\n")?;
    equal(mounted()?, 2)?;
    host.refused(&["volume", "rm", "memory"], &["in use by container web.1"])?;
    let later = shared.join("later");
    rustix::mount::mount("tmpfs", &later, "tmpfs", MountFlags::empty(), c"size=1m")?;
    fs::write(later.join("x"), "came later\n")?;
    let seen = exec("cat /follows/later/x");
    rustix::mount::unmount(&later, UnmountFlags::DETACH)?;
    equal(seen?.as_str(), "came later\n")?;

    host.types("service rm web")?;
    until("nothing is mounted any more", || Ok(mounted()? == 0))?;
    host.types("volume rm here memory")?;
    equal(fs::read_to_string(shared.join("new"))?.as_str(), "kept\n")?;
    rustix::mount::unmount(&shared, UnmountFlags::DETACH)?;
    for (options, part) in [
        ("volume-opt=typ=nfs", "no option typ"),
        ("volume-opt=type=nfs", "device is missing"),
    ] {
        let mount = format!("src=v,dst=/v,{options}");
        host.refused(
            &["service", "create", "--name", "x", "--mount", &mount, "web:v1"],
            &[part],
        )?;
    }
    forgotten_beside_a_plugin(host, &shared)?;
    let plugin = Plugin::start(&shared)?;
    let said = host.types("run --rm --mount src=far,dst=/far,volume-driver=hosttest web:v1 cat /far/file");
    let removed = host.types("volume rm far");
    drop(plugin);
    removed?;
    equal(said?.as_str(), "of the host\n")?;
    let none = [
        "run",
        "--rm",
        "--mount",
        "src=x,dst=/x,volume-driver=hosttest",
        "web:v1",
        "true",
    ];
    contains(
        &String::from_utf8_lossy(&host.run(&none)?.stderr),
        "no such plugin",
    )?;
    host.refused(&["volume", "inspect", "x"], &["no such volume"])?;
    // What is there already is not hidden.
    host.types("run --rm --mount src=plain,dst=/v web:v1 sh -c 'echo mine >/v/file'")?;
    let over = "type=volume,src=plain,dst=/v,volume-opt=type=tmpfs,volume-opt=device=tmpfs";
    let out = host.run(&["run", "--rm", "--mount", over, "web:v1", "true"])?;
    contains(
        &String::from_utf8_lossy(&out.stderr),
        "files on the disk of this node",
    )?;
    equal(
        host.types("run --rm -v plain:/v web:v1 cat /v/file")?.as_str(),
        "mine\n",
    )
}

/// The managers forget a home, and a plugin's volume of the same name stays.
fn forgotten_beside_a_plugin(host: &Host, folder: &Path) -> Result<(), Failed> {
    host.types("service create -q --name twin --stop-grace-period 200ms --mount src=twin,dst=/v web:v1")?;
    host.types("service rm twin")?;
    until("the folder is removed", || {
        Ok(host.types("volume rm twin").is_ok())
    })?;
    let _plugin = Plugin::start(folder)?;
    host.types("volume create -d hosttest twin")?;
    let home = host.types("volume ls --cluster --filter name=twin --format {{.Home}}")?;
    equal(home.trim().is_empty(), false)?;
    until("the home is forgotten", || {
        Ok(host.types("volume rm --cluster twin").is_ok())
    })?;
    equal(
        host.types("volume inspect -f {{.Driver}} twin")?.as_str(),
        "hosttest\n",
    )?;
    host.types("volume rm twin").map(drop)
}

/// A volume driver of this test, which has one folder for every volume.
struct Plugin {
    socket: PathBuf,
    made: Vec<PathBuf>,
}

impl Plugin {
    fn start(folder: &Path) -> Result<Self, Failed> {
        let mut made = Vec::new();
        for part in ["/run/docker", "/run/docker/plugins"] {
            if fs::create_dir(part).is_ok() {
                made.push(PathBuf::from(part));
            }
        }
        let socket = PathBuf::from("/run/docker/plugins/hosttest.sock");
        let listener = std::os::unix::net::UnixListener::bind(&socket)?;
        let mounted = format!(
            r#"{{"Implements":["VolumeDriver"],"Mountpoint":"{}"}}"#,
            folder.display()
        );
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut text = Vec::new();
                let mut piece = [0u8; 4096];
                while !text.ends_with(b"}")
                    && let Ok(n @ 1..) = stream.read(&mut piece)
                {
                    text.extend_from_slice(&piece[..n]);
                }
                let head = format!(
                    "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
                    mounted.len()
                );
                let _ = stream.write_all(&[head.as_bytes(), mounted.as_bytes()].concat());
            }
        });
        Ok(Self { socket, made })
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.socket);
        self.made
            .iter()
            .rev()
            .for_each(|folder| drop(fs::remove_dir(folder)));
    }
}

/// A service that watches its node is in the node's own network.
fn node_network(host: &mut Host) -> Result<(), Failed> {
    let links = |text: &str| {
        text.lines()
            .filter_map(|l| Some(l.split_once(':')?.0.trim().to_owned()))
            .collect::<Vec<_>>()
    };
    host.types(
        "service create -q --name probe --network host --ready-tcp 18288 --stop-grace-period 200ms web:v1 httpd -f -p 18288 -h /www",
    )?;
    let inside = host.types("exec probe.1 cat /proc/net/dev")?;
    equal(
        links(&inside),
        links(&fs::read_to_string("/proc/thread-self/net/dev")?),
    )?;
    TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], 18_288)))?;
    contains(&host.types("service inspect probe")?, r#""Target": "host""#)?;
    host.refused(
        &[
            "service",
            "create",
            "--name",
            "x",
            "--network",
            "host",
            "-p",
            "80:80",
            "web:v1",
        ],
        &["remove the published ports"],
    )?;
    host.types("service update -q --network-rm host probe")?;
    let inside = host.types("exec probe.1 cat /proc/net/dev")?;
    equal(inside.contains("rs-"), false)?;
    host.types("service rm probe").map(drop)
}

fn get() -> Result<String, Failed> {
    let address = SocketAddr::from(([127, 0, 0, 1], PORT));
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(b"GET /index.html HTTP/1.0\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

const STACK: &str = r#"
services:
  web:
    image: web:${TAG:-v1}
    ports: ["18181:8080"]
    networks: [front]
    secrets: [{source: key, mode: 0400}]
    configs: [{source: motd, target: /etc/motd}]
    volumes: ["data:/data"]
    environment: {GREETING: hello}
    stop_grace_period: 500ms
    healthcheck: {test: "wget -q -O /dev/null http://127.0.0.1:8080/index.html", interval: 1s, start_interval: 50ms, start_period: 20s}
    deploy:
      replicas: 2
      update_config: {order: start-first, monitor: 200ms, failure_action: rollback}
      resources: {limits: {memory: 32m, cpus: 0.5, pids: 20}}
  back:
    image: web:v1
    networks: [front]
    stop_grace_period: 500ms
    deploy: {update_config: {monitor: 100ms}}
networks: {front: }
volumes: {data: }
secrets: {key: {file: key.txt}}
configs: {motd: {content: "welcome"}}
"#;

fn stack(host: &mut Host) -> Result<(), Failed> {
    host.file("key.txt", "s3cret")?;
    let file = host.file("stack.yml", STACK)?;
    let text = host.ok(&["stack", "deploy", "-c", &file, "shop"])?;
    for line in [
        "Creating network shop_front",
        "Creating secret shop_key",
        "Creating config shop_motd",
        "Creating service shop_web",
        "Service shop_back converged",
    ] {
        contains(&text, line)?;
    }
    equal(get()?.ends_with("v1\n"), true)?;
    let exec = |script: &str| host.ok(&["exec", "shop_web.1", "sh", "-c", script]);
    equal(
        exec("cat /run/secrets/key /etc/motd; echo $GREETING")?.as_str(),
        "s3cretwelcomehello\n",
    )?;
    equal(exec("wget -q -O - http://back:8080/index.html")?.as_str(), "v1\n")?;
    exec("echo kept > /data/file")?;
    // The same again changes nothing, and no task is replaced.
    let before = host.pids("shop_")?;
    let text = host.ok(&["stack", "deploy", "-c", &file, "shop"])?;
    equal(text.contains("Updating") || text.contains("Creating"), false)?;
    equal(host.pids("shop_")?, before.clone())?;
    // A new image is rolled out while requests come in, and the other service stays as it is.
    let out = host
        .command(&["stack", "deploy", "-d", "-c", &file, "shop"])
        .env("TAG", "v2")
        .output()?;
    equal(out.status.code(), Some(0))?;
    let mut failed = 0;
    until("the answer is v2", || {
        let answer = get();
        failed += usize::from(answer.is_err());
        Ok(answer.is_ok_and(|a| a.ends_with("v2\n")))
    })?;
    equal(
        host.code(&["service", "scale", "shop_web=3"], 0)?
            .contains("converged"),
        true,
    )?;
    equal(("failed requests", failed), ("failed requests", 0))?;
    let kept = |pids: BTreeMap<String, u32>| pids.into_iter().find(|(n, _)| n.starts_with("shop_back"));
    equal(kept(host.pids("shop_back")?), kept(before))?;
    equal(
        host.ok(&["exec", "shop_web.1", "cat", "/data/file"])?.as_str(),
        "kept\n",
    )?;
    // Without the service and with --prune it goes.
    let small = STACK.replace("  back:", "  x-back:").replace("  x-back:\n    image: web:v1\n    networks: [front]\n    stop_grace_period: 500ms\n    deploy: {update_config: {monitor: 100ms}}\n", "");
    let small = host.file("small.yml", &small)?;
    let text = host.ok(&["stack", "deploy", "--prune", "-c", &small, "shop"])?;
    contains(&text, "Removing service shop_back")?;
    equal(host.ok(&["stack", "services", "-q", "shop"])?.lines().count(), 1)?;
    let text = host.ok(&["stack", "rm", "shop"])?;
    contains(&text, "Removing network shop_front")?;
    until("its containers are gone", || Ok(host.pids("shop_")?.is_empty()))?;
    // Data is nobody's to remove but the operator's.
    equal(host.ok(&["volume", "ls", "-q"])?.as_str(), "shop_data\n")?;
    host.refused(&["stack", "rm", "shop"], &["nothing found in stack shop"])
}

fn exit_codes(host: &mut Host) -> Result<(), Failed> {
    let create = [
        "service",
        "create",
        "--name",
        "web",
        "--replicas",
        "2",
        "--stop-grace-period",
        "200ms",
        "--update-monitor",
        "300ms",
        "--update-failure-action",
        "rollback",
        "--restart-delay",
        "50ms",
        "web:v1",
    ];
    host.code(&create, 0)?;
    host.code(&["service", "update", "--image", "web:v2", "web"], 0)?;
    // A program that fails at once: the rollout goes back by itself.
    let said = host.code(&["service", "update", "--args", "sh -c 'exit 3'", "web"], 2)?;
    contains(&said, "was rolled back")?;
    equal(said.contains("converged"), false)?;
    let slot = ["inspect", "--type", "task", "--format", "{{.Name}}", "web.1"];
    equal(host.ok(&slot)?.as_str(), "web.1\n")?;
    let node = host.ok(&["stats", "--no-stream", "--format", "{{.Node}}", "web.1"])?;
    equal(node.trim().is_empty(), false)?;
    let spec = host.ok(&[
        "service",
        "inspect",
        "--format",
        "{{.Spec.TaskTemplate.ContainerSpec.Image}}",
        "web",
    ])?;
    // The one image its name meant is written down; tables for people show the name.
    let id = host.ok(&["image", "inspect", "--format", "{{.Id}}", "web:v2"])?;
    equal(spec, format!("web:v2@{id}"))?;
    let pretty = host.ok(&["service", "inspect", "--pretty", "web"])?;
    let tables = [
        host.ok(&["service", "ls"])?,
        host.ok(&["service", "ps", "web"])?,
        host.ok(&["ps"])?,
        pretty,
    ];
    for text in tables {
        contains(&text, "web:v2")?;
        equal(text.contains("sha256"), false)?;
    }
    contains(&host.ok(&["service", "ps", "--no-trunc", "web"])?, id.trim())?;
    host.code(
        &[
            "service",
            "update",
            "--update-failure-action",
            "pause",
            "--args",
            "sh -c 'exit 3'",
            "web",
        ],
        3,
    )?;
    // The same again, as pipelines repeat it, changes nothing: what is wanted still does not run.
    host.code(&["service", "update", "--args", "sh -c 'exit 3'", "web"], 3)?;
    host.code(&["service", "update", "web"], 3)?;
    host.code(&["service", "rollback", "web"], 0)?;
    // How an earlier rollout ended is not the doing of what comes after.
    host.code(&["service", "scale", "web=3"], 0)?;
    host.code(&["service", "update", "--label-add", "a=b", "web"], 0)?;
    let text = host.code(
        &[
            "service",
            "create",
            "--name",
            "nowhere",
            "--timeout",
            "500ms",
            "--constraint",
            "node.role==worker",
            "web:v1",
        ],
        4,
    )?;
    contains(&text, "did not converge in time")?;
    let why = host.types("service ps --no-trunc --format {{.Error}} nowhere")?;
    contains(&why, "node.role==worker")?;
    host.ok(&["service", "rm", "web", "nowhere"])?;
    Ok(())
}

fn refusals(host: &mut Host) -> Result<(), Failed> {
    host.types("service create --name web -p 18181:8080 --update-monitor 0s web:v1")?;
    let before = host.everything()?;
    host.refused(&["service", "inspect", "nosuch"], &["nosuch"])?;
    host.refused(&["node", "inspect", "nosuch"], &["nosuch"])?;
    host.refused(&["network", "rm", "nosuch"], &["nosuch"])?;
    host.refused(&["image", "inspect", "nosuch:1"], &["nosuch:1"])?;
    host.refused(
        &["service", "create", "--name", "web", "web:v1"],
        &["web", "taken"],
    )?;
    host.refused(
        &["service", "create", "--name", "x", "-p", "18181:80", "web:v1"],
        &["18181", "web"],
    )?;
    host.refused(
        &[
            "service",
            "create",
            "--name",
            "x",
            "--limit-memory",
            "1m",
            "web:v1",
        ],
        &["4"],
    )?;
    host.refused(
        &[
            "service",
            "create",
            "--name",
            "x",
            "--limit-cpu",
            "0.0001",
            "web:v1",
        ],
        &["0.001"],
    )?;
    host.refused(
        &[
            "service",
            "create",
            "--name",
            "x",
            "--constraint",
            "node.colour==red",
            "web:v1",
        ],
        &["node.colour"],
    )?;
    host.refused(
        &[
            "service",
            "create",
            "--name",
            "x",
            "--network",
            "nosuch",
            "web:v1",
        ],
        &["nosuch"],
    )?;
    host.refused(
        &["service", "create", "--name", "x", "--secret", "nosuch", "web:v1"],
        &["nosuch"],
    )?;
    host.refused(&["service", "create", "--name", "-x", "web:v1"], &["name"])
        .or_else(|_| {
            // clap takes it for a flag, which is wrong usage.
            host.code(&["service", "create", "--name", "-x", "web:v1"], 125)
                .map(drop)
        })?;
    host.refused(&["service", "scale", "web=many"], &["web=many"])?;
    host.refused(&["service", "scale", "web=1", "nosuch=2"], &["nosuch"])?;
    host.refused(&["service", "rm", "nosuch"], &["nosuch"])?;
    host.refused(&["service", "rollback", "web"], &["web"])?;
    let broken = host.file("broken.tar", "this is no archive")?;
    host.refused(&["image", "load", "-i", &broken], &["broken.tar"])
        .or_else(|_| host.refused(&["image", "load", "-i", &broken], &["archive"]))?;
    for (text, part) in [
        ("services: {a: {image: 5, ports: {}}}", "stack.yml:1:"),
        ("services: {a: {image: x, portz: []}}", "did you mean ports?"),
        ("services: {a: {image: 'x:${NOSUCHVAR:?needed}'}}", "NOSUCHVAR"),
        // The second service is refused by the manager: nothing of the first may be there.
        (
            "services: {a: {image: web:v1}, b: {image: web:v1, ports: ['18181:80']}}",
            "18181",
        ),
        (
            "services: {a: {image: web:v1, networks: [n]}}\nnetworks: {n: {external: true}}",
            "network create",
        ),
    ] {
        let file = host.file("stack.yml", text)?;
        host.refused(&["stack", "deploy", "-c", &file, "bad"], &[part])?;
    }
    equal(host.everything()?, before)?;
    equal(get()?.ends_with("v1\n"), true)
}

/// The manager of a host waits for the agent in its own process, even if that needs more time than nodes have to register.
fn slow_start(host: &mut Host) -> Result<(), Failed> {
    host.types("service create --name web --update-monitor 0s web:v1 sleep 10000")?;
    let before = host.pids("")?;
    equal(before.len(), 1)?;
    host.kill_daemon()?;
    host.boot_with("daemon.before_agent=sleep(13000)")?;
    equal(host.pids("")?, before)?;
    // A node that was declared down has a second task for the same slot.
    let tasks = host.types("service ps --quiet web")?;
    equal(tasks.lines().count(), 1)?;
    host.ok(&["service", "rm", "web"]).map(drop)
}

fn adoption(host: &mut Host) -> Result<(), Failed> {
    let script = "i=0; while :; do i=$((i+1)); echo line $i; sleep 0.05; done";
    host.ok(&[
        "service",
        "create",
        "--name",
        "count",
        "--update-monitor",
        "0s",
        "web:v1",
        "sh",
        "-c",
        script,
    ])?;
    host.types("service create --name mortal --replicas 2 --update-monitor 0s --restart-delay 0s web:v1 sh -c 'while [ ! -e /stop ]; do sleep 0.02; done; exit 7'")?;
    let before = host.pids("")?;
    equal(before.len(), 3)?;
    host.kill_daemon()?;
    // One of them ends while nobody looks.
    let victim = before
        .iter()
        .find(|(name, _)| name.starts_with("mortal.1"))
        .map(|(_, pid)| *pid)
        .ok_or("mortal.1 does not run")?;
    fs::write(format!("/proc/{victim}/root/stop"), "")?;
    until("it ended", || {
        Ok(!Path::new(&format!("/proc/{victim}/root/bin")).exists())
    })?;
    host.boot()?;
    until("a replacement runs", || {
        let pids = host.pids("mortal.1")?;
        Ok(pids.len() == 1 && !pids.values().any(|p| *p == victim))
    })?;
    let after = host.pids("")?;
    for (name, pid) in before.iter().filter(|(_, pid)| **pid != victim) {
        equal((name, after.get(name)), (name, Some(pid)))?;
    }
    let errors = host.types("service ps --no-trunc --format '{{.CurrentState}} {{.Error}}' mortal")?;
    contains(&errors, "exit (7)").map_err(|_| format!("no exit code 7 in:\n{errors}"))?;
    // Not a line is missing.
    std::thread::sleep(Duration::from_millis(200));
    let log = host.ok(&["service", "logs", "--raw", "count"])?;
    let lines: Vec<&str> = log.lines().collect();
    for (i, line) in lines.iter().enumerate() {
        equal(*line, format!("line {}", i + 1).as_str())?;
    }
    equal(lines.len() > 5, true)?;
    host.ok(&["service", "rm", "count", "mortal"])?;
    Ok(())
}

/// What storage outside the cluster is shown by a task.
fn fence(pid: u32) -> Result<u64, Failed> {
    let env = fs::read_to_string(format!("/proc/{pid}/environ"))?;
    let value = env.split('\0').find_map(|e| e.strip_prefix("RSWARM_FENCE="));
    Ok(value.ok_or("no RSWARM_FENCE in its environment")?.parse()?)
}

fn replacement(host: &mut Host) -> Result<(), Failed> {
    host.types(
        "service create --name web -p 18181:8080 --replicas 2 --update-monitor 0s --restart-delay 0s web:v1",
    )?;
    // A slot is one container; a service of two is not.
    host.refused(&["exec", "web", "true"], &["ambiguous"])?;
    let before = host.pids("web.1")?;
    let (_, pid) = before.iter().next().ok_or("web.1 does not run")?;
    let first_fence = fence(*pid)?;
    let raw = rustix::process::Pid::from_raw(i32::try_from(*pid)?).ok_or("no pid")?;
    rustix::process::kill_process(raw, rustix::process::Signal::KILL)?;
    let mut failed = 0;
    until("a replacement runs", || {
        failed += usize::from(get().is_err());
        let now = host.pids("web.1")?;
        Ok(now.len() == 1 && now != before)
    })?;
    println!("requests that failed while one of two was killed and replaced: {failed}");
    let after = host.pids("web.1")?;
    let (_, pid) = after.iter().next().ok_or("web.1 does not run")?;
    let next_fence = fence(*pid)?;
    equal(next_fence > first_fence && first_fence > 0, true)
        .map_err(|_| format!("fence {first_fence}, then {next_fence}"))?;
    let rows = host.types("service ps --no-trunc --format '{{.Name}} {{.CurrentState}} {{.Error}}' web")?;
    equal(rows.contains("Failed") && rows.contains("137"), true).map_err(|_| rows)?;
    // What goes beyond a limit is named as such: files, the log, memory.
    let may_write = "service create -d --limit-disk 2m --restart-condition none";
    let wait = "sleep 10000";
    let log = format!("yes it is so | head -n 300000; {wait}");
    for (flags, script) in [
        (
            "--name modest",
            format!("dd if=/dev/zero of=/small bs=1K count=600; {log}"),
        ),
        (
            "--name files",
            format!("dd if=/dev/zero of=/big bs=1M count=4; {wait}"),
        ),
        ("--name log --log-opt max-size=10m", log),
    ] {
        host.types(&format!("{may_write} {flags} web:v1 sh -c '{script}'"))?;
    }
    host.types("service create -d --name hungry --limit-memory 16m --restart-condition none web:v1 sh -c 'x=a; while :; do x=$x$x; done'")?;
    until("the OOM kill is named", || {
        let rows = host.types("service ps --no-trunc --format {{.Error}} hungry")?;
        Ok(rows.to_lowercase().contains("memory") || rows.to_lowercase().contains("oom"))
    })?;
    for name in ["files", "log"] {
        until("what was written is named", || {
            let row = host.types(&format!("service ps --no-trunc --format {{{{.Error}}}} {name}"))?;
            Ok(row.contains("to the disk of its host, and its limit is 2MiB"))
        })?;
    }
    let modest = host.types("service ps --no-trunc --format '{{.CurrentState}}:{{.Error}}' modest")?;
    equal(
        modest.starts_with("Running") && modest.trim().ends_with(':'),
        true,
    )
    .map_err(|_| modest)?;
    host.ok(&["service", "rm", "web", "hungry", "files", "log", "modest"])?;
    Ok(())
}

/// What was answered is there after the disk had room again; what was not, said why.
fn full_disk(host: &mut Host) -> Result<(), Failed> {
    host.types("service create --name web --update-monitor 0s --stop-signal KILL web:v1 sleep 1000")?;
    let before = host.pids("web.1")?;
    host.types("tag web:v1 old:1")?;
    let filler = host.path("data/filler");
    let mut file = fs::File::create(&filler)?;
    let room = || rustix::fs::statvfs(host.path("data")).map_or(0, |disk| disk.f_bavail * disk.f_frsize);
    while room() > 2 << 20 {
        file.write_all(&[1; 64 << 10])?;
    }
    until("the node says that its disk is nearly full", || {
        Ok(host.types("node ls")?.contains("nearly full"))
    })?;
    // A nearly full disk still takes a task. Once the task has ended, it has no files, and holds no image.
    host.types("service create --name old --update-monitor 0s --stop-signal KILL web:v2 sleep 1000")?;
    let ended = host.types("service ps -q old")?;
    for _ in 0..2 {
        host.types("service update --force --image web:v1 old")?;
    }
    until("the ended task has no files", || {
        let said = host.run(&["container", "diff", ended.trim()])?.stderr;
        Ok(String::from_utf8_lossy(&said).contains("has no files"))
    })?;
    while file.write_all(&[1; 64 << 10]).is_ok() {}
    drop(file);
    let update = host.run(&["service", "update", "--force", "--update-order=stop-first", "old"])?;
    equal(update.status.code(), Some(3))?;
    contains(&host.types("service ps --no-trunc old")?, "ps --all --size")?;
    equal(host.pids("old.1")?.len(), 1)?;
    let big = host.file("big", &"x".repeat(1 << 20))?;
    fs::write(host.path("image/big"), fs::read(&big)?)?;
    fs::write(host.path("image/Dockerfile"), "FROM scratch\nCOPY big /\n")?;
    let image = host.path("image").display().to_string();
    host.refused(&["image", "build", "-t", "big:1", &image], &["No space left"])?;
    // The log has room made before; once that is used up the manager waits rather than promise what it cannot keep.
    let config = host.file("config", &"y".repeat(900_000))?;
    let mut kept = Vec::new();
    let mut refusal = String::new();
    for i in 0..40 {
        let out = host.run(&["config", "create", &format!("c{i}"), &config])?;
        if !out.status.success() {
            refusal = String::from_utf8_lossy(&out.stderr).into_owned();
            break;
        }
        kept.push(format!("c{i}"));
    }
    contains(&refusal, "E_DISK_FULL")?;
    // The reserve of the log takes a removal.
    host.types(&format!("config rm {}", kept.remove(0)))?;
    // Removing images needs no space.
    for removal in ["rmi old:1", "image prune --all --force"] {
        let mut file = fs::File::options().append(true).open(&filler)?;
        while file.write_all(&[1; 512]).is_ok() {}
        host.types(removal)?;
    }
    host.refused(&["image", "inspect", "web:v2"], &["web:v2"])?;
    fs::remove_file(&filler)?;
    until("the manager goes on by itself", || {
        Ok(host.run(&["service", "scale", "-d", "web=2"])?.status.success())
    })?;
    let names = host.types("config ls --format {{.Name}}")?;
    for name in &kept {
        contains(&names, name)?;
    }
    equal(host.pids("web.1")?, before)?;
    until("the second task runs", || Ok(host.pids("web.2")?.len() == 1))?;
    Ok(())
}

/// Reports and assignments once went round for ever, each being news to the other side for its time alone.
fn quiet(host: &mut Host) -> Result<(), Failed> {
    host.types(
        "service create --name many --replicas 20 --update-monitor 0s --stop-signal KILL web:v1 sleep 1000",
    )?;
    let written = || -> Result<Vec<std::time::SystemTime>, Failed> {
        let mut all = Vec::new();
        for entry in fs::read_dir(host.path("data/raft"))? {
            all.push(entry?.metadata()?.modified()?);
        }
        Ok(all)
    };
    std::thread::sleep(Duration::from_secs(1));
    let before = written()?;
    equal(before.is_empty(), false)?;
    std::thread::sleep(Duration::from_secs(3));
    equal(written()?, before)?;
    host.ok(&["service", "rm", "many"])?;
    Ok(())
}

fn cycles(host: &mut Host) -> Result<(), Failed> {
    const TOGETHER: usize = 50;
    host.types(
        "service create --name many --replicas 0 --update-monitor 0s --stop-signal KILL web:v1 sleep 1000",
    )?;
    let daemon = host.daemon.as_ref().ok_or("no daemon")?.id();
    let counts = || -> Result<BTreeMap<String, usize>, Failed> {
        let mut all: BTreeMap<String, usize> =
            machine().into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
        all.insert(
            "descriptors".into(),
            fs::read_dir(format!("/proc/{daemon}/fd"))?.count(),
        );
        let children = |pid: u32| -> Vec<u32> {
            let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
            let lists = threads.filter_map(|t| fs::read_to_string(t.ok()?.path().join("children")).ok());
            let list = lists.collect::<Vec<_>>().join(" ");
            list.split_whitespace().flat_map(str::parse).collect()
        };
        // The shims are children of the spawner.
        let family = children(daemon).into_iter().map(|pid| 1 + children(pid).len());
        all.insert("children".into(), family.sum());
        let mut cgroups = 0;
        for controller in ["memory", "cpu", "cpuacct", "pids"] {
            let folder = Path::new("/sys/fs/cgroup")
                .join(controller)
                .join("rswarm/hosttest");
            cgroups += fs::read_dir(folder).map_or(0, |d| d.flatten().filter(|e| e.path().is_dir()).count());
        }
        all.insert("container cgroups".into(), cgroups);
        let containers = fs::read_dir(host.path("data")).map_or(0, |_| {
            walk(&host.path("data"), "containers").map_or(0, |f| fs::read_dir(f).map_or(0, Iterator::count))
        });
        all.insert("container folders".into(), containers);
        all.insert(
            "mounts of the daemon".into(),
            fs::read_to_string(format!("/proc/{daemon}/mountinfo"))?
                .lines()
                .count(),
        );
        Ok(all)
    };
    let mut first = None;
    let began = Instant::now();
    for round in 0..=1000 / TOGETHER {
        host.ok(&["service", "scale", "-q", &format!("many={TOGETHER}")])?;
        host.ok(&["service", "scale", "-q", "many=0"])?;
        until("all are gone", || {
            Ok(host.ok(&["service", "ps", "-q", "many"])?.is_empty())
        })?;
        if round == 0 {
            // The first round opens what stays open; a task is forgotten before its folder is gone.
            until("its folders are gone", || Ok(counts()?["container folders"] == 0))?;
            first = Some(counts()?);
        }
    }
    println!(
        "{:.1} ms a start and stop",
        began.elapsed().as_secs_f64() * 1e3 / 1050.0
    );
    let first = first.ok_or("no round")?;
    // A descriptor may be on its way, so that the last look is given some time.
    let mut last = counts()?;
    let deadline = Instant::now() + Duration::from_secs(5);
    while last != first && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(100));
        last = counts()?;
    }
    equal(last, first)?;
    host.ok(&["service", "rm", "many"])?;
    Ok(())
}

/// A folder of that name below another.
fn walk(folder: &Path, name: &str) -> Option<PathBuf> {
    for entry in fs::read_dir(folder).ok()?.flatten() {
        if entry.file_name() == name {
            return Some(entry.path());
        }
        if entry.file_type().is_ok_and(|t| t.is_dir())
            && let Some(found) = walk(&entry.path(), name)
        {
            return Some(found);
        }
    }
    None
}

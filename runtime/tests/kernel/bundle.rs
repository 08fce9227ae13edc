//! A bundle for the tests of `runtime::oci`, and the commands about its container.
//!
//! The functions of the runtime need a process with one thread, so each command runs in a new process of this binary.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Output};
use std::time::{Duration, Instant};

use libtest_mimic::Failed;
use runtime::oci::{self, CreateOptions, ExecOptions, Store};
use serde_json::{Value, json};

use crate::{Host, contains, equal};

/// Maximum time that a test waits for a condition.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Carries out one command in this process, if its arguments begin with `oci`.
pub(crate) fn command(mut words: impl Iterator<Item = String>) -> Option<ExitCode> {
    if words.next()? != "oci" {
        return None;
    }
    let words: Vec<String> = words.collect();
    let (name, root, id, rest) = (&words[0], &words[1], &words[2], &words[3..]);
    let store = Store::new(root.into());
    let bundle = || CreateOptions {
        bundle: rest[0].clone().into(),
        pid_file: rest.get(1).map(PathBuf::from),
        ..CreateOptions::default()
    };
    if ["create", "run", "exec"].contains(&name.as_str()) {
        oci::protect_program().expect("this program starts again");
    }
    let done = match name.as_str() {
        "create" => oci::create(&store, id, &bundle()).map(|_| 0),
        "start" => store.start(id).map(|()| 0),
        "run" => oci::run(&store, id, &bundle(), false, false).map(|outcome| outcome.code),
        "exec" => {
            let args = rest.to_vec();
            oci::exec(
                &store,
                id,
                &ExecOptions {
                    args,
                    ..ExecOptions::default()
                },
            )
            .map(|outcome| outcome.code)
        }
        "kill" => store
            .kill(id, rest[0].parse().expect("a number"), false)
            .map(|()| 0),
        "pause" => store.freeze(id, true).map(|()| 0),
        "resume" => store.freeze(id, false).map(|()| 0),
        "update" => store.update(id, rest[0].as_bytes()).map(|()| 0),
        "delete" => store
            .delete(id, rest.first().is_some_and(|word| word == "--force"))
            .map(|_| 0),
        other => panic!("unknown command {other}"),
    };
    Some(match done {
        Ok(code) => ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)),
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::FAILURE
        }
    })
}

/// A bundle with busybox, and the folder of its containers.
pub(crate) struct Bundle {
    pub(crate) folder: PathBuf,
    pub(crate) store: Store,
    pub(crate) config: Value,
}

impl Bundle {
    pub(crate) fn new(host: &Host, script: &str) -> Result<Self, Failed> {
        let folder = host.dir.path().join("bundle");
        fs::create_dir_all(&folder)?;
        fs::rename(host.dir.path().join("layer"), folder.join("rootfs"))?;
        let mount = |target: &str, kind: &str, options: &[&str]| json!({"destination": target, "type": kind, "source": kind, "options": options});
        let namespaces =
            ["pid", "network", "ipc", "uts", "mount", "cgroup"].map(|kind| json!({"type": kind}));
        let config = json!({
            "ociVersion": "1.0.2",
            "root": {"path": "rootfs"},
            "process": {
                "args": ["/bin/sh", "-c", script],
                "cwd": "/",
                "env": ["PATH=/bin"],
                "user": {"uid": 0, "gid": 0},
            },
            "mounts": [
                mount("/proc", "proc", &[]),
                mount("/dev", "tmpfs", &["nosuid", "mode=755"]),
                mount("/dev/pts", "devpts", &["newinstance", "ptmxmode=0666"]),
                mount("/sys", "sysfs", &["ro", "nosuid"]),
                mount("/sys/fs/cgroup", "cgroup", &["ro"]),
            ],
            "linux": {"cgroupsPath": format!("/rswarm-test/{}/c", host.name()), "namespaces": namespaces},
        });
        let store = Store::new(host.dir.path().join("oci"));
        Ok(Self {
            folder,
            store,
            config,
        })
    }

    /// Changes one setting, which is named as in a JSON pointer.
    pub(crate) fn set(&mut self, place: &str, value: Value) -> &mut Self {
        let (parent, name) = place.rsplit_once('/').expect("a path");
        let parent = self.config.pointer_mut(parent).expect("the parent exists");
        parent[name] = value;
        self
    }

    /// Runs a command about the container `c`.
    pub(crate) fn call(&self, name: &str, rest: &[&str]) -> Result<Output, Failed> {
        self.call_for("c", name, rest)
    }

    pub(crate) fn call_for(&self, id: &str, name: &str, rest: &[&str]) -> Result<Output, Failed> {
        fs::write(self.folder.join("config.json"), self.config.to_string())?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["oci", name]).arg(self.store.root()).arg(id);
        if ["create", "run"].contains(&name) {
            command.arg(&self.folder);
        }
        // A container in the background keeps standard output open.
        let streams = self.folder.join("output");
        let file = fs::File::create(&streams)?;
        command
            .args(rest)
            .stdin(std::process::Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file);
        let status = command.status()?;
        Ok(Output {
            status,
            stdout: fs::read(streams)?,
            stderr: Vec::new(),
        })
    }

    /// Runs the container in the foreground, and returns its output.
    pub(crate) fn run(&self) -> Result<String, Failed> {
        let output = self.call("run", &[])?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(format!("{}: {text}", output.status).into())
        }
    }

    pub(crate) fn succeeds(&self, name: &str, rest: &[&str]) -> Result<String, Failed> {
        let output = self.call(name, rest)?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(format!("{name}: {text}").into())
        }
    }

    pub(crate) fn fails(&self, name: &str, rest: &[&str], part: &str) -> Result<(), Failed> {
        let output = self.call(name, rest)?;
        equal((name, output.status.success()), (name, false))?;
        contains(&String::from_utf8_lossy(&output.stdout), part)
    }

    pub(crate) fn status(&self) -> Option<&'static str> {
        self.store.state("c").ok().map(|state| state.status)
    }

    /// Waits until a condition holds. `what` describes it.
    pub(crate) fn wait_until(&self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Failed> {
        let began = Instant::now();
        while !holds(self) {
            if began.elapsed() > TIMEOUT {
                return Err(format!("not after {TIMEOUT:?}: {what}").into());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Checks that nothing of a container is left on the host.
    pub(crate) fn is_gone(&self, host: &Host) -> Result<(), Failed> {
        let left = fs::read_dir(self.store.root()).map(Iterator::count).unwrap_or(0);
        equal(("folders", left), ("folders", 0))?;
        let groups = fs::read_dir("/sys/fs/cgroup")?
            .flatten()
            .map(|entry| entry.path());
        let own = Path::new("rswarm-test").join(host.name()).join("c");
        let left: Vec<PathBuf> = groups
            .map(|group| group.join(&own))
            .filter(|group| group.exists())
            .collect();
        equal(left, Vec::new())
    }
}

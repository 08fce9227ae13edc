//! The program of a container, seen through `/proc`.
//!
//! Projects mount their inputs below `/in` and `/run/secrets`, and their data below `/data`. After each step the test leaves a **mark**
//! in each data folder: a file named `STEP.SUBJECT.FOLDER`. The marks in a folder thus tell its history.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io, thread};

use hosts::Host;
use rustix::fs::StatVfsMountFlags;
use rustix::process::{Pid, Signal};
use rustix::thread::LinkNameSpaceType;

use crate::observation::{FATE, KEPT, NEW, RESTARTED, View};

/// The child of `app.sh`.
const READY: &[u8] = b"/bin/busybox\0sleep\x0086400\0";
/// An address without a server may drop packets.
const FETCH_LIMIT: &str = "2s";
/// A file outside all volumes, in which the test notes the host name.
const OWN_FILE: &str = "root/own/hostname";
/// Host names that a project chooses begin with this. Others are generated, and only their changes count.
pub(crate) const CHOSEN_HOSTNAME: &str = "host-";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process {
    pid: i32,
    /// The start time, which tells processes with the same ID apart.
    started: String,
    pub(crate) subject: String,
    pub(crate) runs_once: bool,
}

impl Process {
    pub(crate) fn all_on(host: &Host) -> impl Iterator<Item = Self> {
        // `Host::container_processes` walks all hierarchies of cgroup v1, which costs too much for each look.
        let cgroups = ["pids/rswarm", "rswarm"]
            .map(|parent| Path::new("/sys/fs/cgroup").join(parent).join(&host.dataplane));
        cgroups
            .into_iter()
            .flat_map(|cgroup| members(&cgroup))
            .filter_map(|child| {
                fs::read(format!("/proc/{child}/cmdline"))
                    .ok()
                    .filter(|command| command == READY)?;
                let pid = stat_field(child, 4)?.parse().ok()?;
                let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
                let mut words = command.strip_prefix("/bin/sh\0/bin/app\0")?.split('\0');
                Some(Self {
                    pid,
                    started: stat_field(pid, 22)?,
                    runs_once: words.next()? == "once",
                    subject: words.next()?.to_owned(),
                })
            })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid).into()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = Pid::from_raw(self.pid) {
            // The process may have ended already.
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// The kubelet names the namespace of a pod in its first search domain.
    pub(crate) fn is_in_namespace(&self, name: &str) -> bool {
        fs::read_to_string(self.path("root/etc/resolv.conf"))
            .is_ok_and(|text| text.contains(&format!("search {name}.svc.")))
    }

    /// Fetches a page with the network and the resolver of the container.
    pub(crate) fn fetch(&self, address: &str) -> Option<String> {
        let output = Command::new("timeout")
            .args([
                FETCH_LIMIT,
                "nsenter",
                "--net",
                "--root",
                "--target",
                &self.pid.to_string(),
            ])
            .args(["/bin/busybox", "wget", "-qO-", &format!("http://{address}/")])
            .env_clear()
            .output()
            .ok()?;
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    fn hostname(&self) -> io::Result<String> {
        let namespace = fs::File::open(self.path("ns/uts"))?;
        let read = move || {
            rustix::thread::move_into_link_name_space(
                std::os::fd::AsFd::as_fd(&namespace),
                Some(LinkNameSpaceType::HostNameAndNISDomainName),
            )?;
            Ok(rustix::system::uname().nodename().to_string_lossy().into_owned())
        };
        thread::spawn(read).join().expect("two system calls do not panic")
    }

    /// Reads all that the process can notice. This fails if the process ends meanwhile.
    pub(crate) fn view(&self, step: usize, ran_before: bool) -> io::Result<View> {
        let mut view = self.settings()?;
        let (hostname, earlier) = (self.hostname()?, fs::read_to_string(self.path(OWN_FILE)).ok());
        let fate = match earlier {
            _ if ran_before => KEPT,
            Some(_) => RESTARTED,
            None => NEW,
        };
        view.insert(FATE.into(), fate.into());
        for (name, value) in fs::read_to_string(self.path("environ"))?
            .split('\0')
            .filter_map(|entry| entry.split_once('='))
        {
            let value = if value == hostname { "the host name" } else { value };
            view.insert(format!("variable {name}"), value.into());
        }
        let hostname = match earlier {
            _ if hostname.starts_with(CHOSEN_HOSTNAME) => &hostname,
            Some(earlier) if earlier != hostname => "changed",
            _ => "generated",
        };
        view.insert("hostname".into(), hostname.into());
        for folder in ["/in", "/in/ro-folder", "/run/secrets"] {
            for (name, path) in
                entries(&self.path(&format!("root{folder}"))).filter(|(_, path)| path.is_file())
            {
                let file = fs::metadata(&path)?;
                view.insert(
                    format!("file {folder}/{name}"),
                    fs::read_to_string(&path)?.trim_end().into(),
                );
                view.insert(
                    format!("mode {folder}/{name}"),
                    format!("{:o} {}", file.mode() & 0o777, file.uid()),
                );
            }
        }
        let mut read_only = Vec::from_iter(is_read_only(&self.path("root"))?.then(|| "/".to_owned()));
        for (name, path) in entries(&self.path("root/data")) {
            view.insert(format!("data {name}"), marks(&path, step).join(" "));
            read_only.extend(is_read_only(&path)?.then_some(name));
        }
        view.insert("read-only".into(), read_only.join(" "));
        // The folders of a process that has ended look empty.
        fs::metadata(self.path("root/bin"))?;
        Ok(view)
    }

    fn settings(&self) -> io::Result<View> {
        let (status, limits) = (
            fs::read_to_string(self.path("status"))?,
            fs::read_to_string(self.path("limits"))?,
        );
        let words = |text: &str, label: &str, count| {
            let line = text
                .lines()
                .find_map(|line| line.strip_prefix(label))
                .unwrap_or_default();
            line.split_whitespace().take(count).collect::<Vec<_>>().join(" ")
        };
        let settings = [
            (
                "command",
                fs::read_to_string(self.path("cmdline"))?
                    .split_terminator('\0')
                    .skip(2)
                    .collect::<Vec<_>>()
                    .join(" "),
            ),
            (
                "user",
                format!("{}:{}", words(&status, "Uid:", 1), words(&status, "Gid:", 1)),
            ),
            ("groups", words(&status, "Groups:", usize::MAX)),
            (
                "privileges",
                format!(
                    "{} {}",
                    words(&status, "CapEff:", 1),
                    words(&status, "NoNewPrivs:", 1)
                ),
            ),
            (
                "first-process",
                words(&status, "NSpid:", usize::MAX).ends_with(" 1").to_string(),
            ),
            ("limit", words(&limits, "Max file locks", 2)),
            ("workdir", fs::read_link(self.path("cwd"))?.display().to_string()),
        ];
        Ok(settings
            .into_iter()
            .map(|(aspect, value)| (aspect.to_owned(), value))
            .collect())
    }

    /// Writes as the application would, through the mounts of the container.
    pub(crate) fn leave_marks(&self, step: usize) {
        // A read-only mount refuses the write. Later views show each mark that is missing.
        if let Ok(hostname) = self.hostname() {
            let _ = fs::write(self.path(OWN_FILE), hostname);
        }
        for (name, path) in entries(&self.path("root/data")) {
            let _ = fs::write(path.join(format!("{step}.{}.{name}", self.subject)), "x");
        }
    }
}

/// The processes in a cgroup and below it.
fn members(cgroup: &Path) -> Vec<i32> {
    let own = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    let below = fs::read_dir(cgroup)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    own.lines()
        .filter_map(|pid| pid.parse().ok())
        .chain(below.flat_map(|entry| members(&entry.path())))
        .collect()
}

/// A field of `/proc/PID/stat`, by its number in proc(5).
fn stat_field(pid: i32, number: usize) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.to_owned())
}

fn is_read_only(path: &Path) -> io::Result<bool> {
    Ok(rustix::fs::statvfs(path)?
        .f_flag
        .contains(StatVfsMountFlags::RDONLY))
}

/// The sorted names and paths in a folder, which may be missing.
pub(crate) fn entries(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut entries: Vec<_> = entries
        .map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
        .collect();
    entries.sort();
    entries.into_iter()
}

/// The files in a data folder, without the marks of the current step: the order of their writers is open.
pub(crate) fn marks(folder: &Path, step: usize) -> Vec<String> {
    entries(folder)
        .map(|(name, _)| name)
        .filter(|name| step_of(name) != Some(step))
        .collect()
}

pub(crate) fn step_of(mark: &str) -> Option<usize> {
    mark.split('.').next()?.parse().ok()
}

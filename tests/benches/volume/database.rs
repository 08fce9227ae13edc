//! The figures with a PostgreSQL of 1 GB. Its socket is in a folder that all hosts share, so clients find it wherever it runs.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use crate::site::{PASSWORD, SERVICE, Site, VOLUME, median, run, scaled, seconds};

const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/program/databases");
/// The scale of pgbench that gives 1 GB.
const SCALE: u64 = 64;
const ROUNDS: usize = 3;

/// A client program of PostgreSQL.
fn client(site: &Site, program: &str) -> Command {
    let versions = fs::read_dir("/usr/lib/postgresql").unwrap().flatten();
    let mut command = Command::new(
        versions
            .map(|version| version.path().join("bin").join(program))
            .max()
            .unwrap(),
    );
    command
        .env("PGHOST", site.path("socket"))
        .env("PGUSER", "postgres");
    command
}

fn pgbench(site: &Site, arguments: &str) -> Command {
    let mut command = client(site, "pgbench");
    command.args(arguments.split(' '));
    command
}

/// Whether the database accepts a connection.
fn answers(socket: &Path) -> bool {
    let greeting = b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0";
    let mut reply = [0];
    let asked = UnixStream::connect(socket.join(".s.PGSQL.5432")).and_then(|mut stream| {
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        stream.write_all(greeting)?;
        stream.read_exact(&mut reply)
    });
    asked.is_ok() && reply == *b"R"
}

fn wait_for_answer(site: &Site) {
    site.wait("the database answers", || answers(&site.path("socket")));
}

pub(crate) fn start(site: &Site, gigabytes: u64) {
    for host in [2, 3] {
        site.bed
            .ok(host, &format!("image build -q -t localhost/databases:1 {IMAGE}"))
            .unwrap();
    }
    fs::create_dir(site.path("socket")).unwrap();
    fs::set_permissions(site.path("socket"), fs::Permissions::from_mode(0o777)).unwrap();
    // With the least WAL, the load of the tables writes none, and the volume is as large as they are.
    let keys = "image: localhost/databases:1\n    command: [postgres-server, -c, wal_level=minimal, -c, max_wal_senders=0]\n    \
                environment: {PGHOST: /socket, PGDATA: /data/tables, WAL_SEGMENT_MB: 16}\n    stop_grace_period: 60s";
    site.deploy(keys, "data:/wal, /usr:/usr:ro, ./socket:/socket");
    wait_for_answer(site);
    run(&mut pgbench(
        site,
        &format!("-i -q -s {}", scaled(SCALE * gigabytes)),
    ));
}

fn transactions(site: &Site) {
    run(&mut pgbench(site, "-n -c 4 -t 250"));
}

/// Does the work while the database is stopped, and nothing waits for the disk.
fn while_stopped(site: &Site, work: impl FnOnce()) {
    site.ok(&format!("service scale {SERVICE}=0"));
    let (home, lock) = (site.home(), site.folder("_data/tables/postmaster.pid"));
    site.wait("the database has stopped", || {
        !lock.exists() && site.bed.containers(home, SERVICE).unwrap().is_empty()
    });
    rustix::fs::sync();
    work();
    site.ok(&format!("service scale {SERVICE}=1"));
    wait_for_answer(site);
}

/// Does the work after some seconds of 200 transactions a second, which go on until the database stops.
pub(crate) fn under_load<T>(site: &Site, work: impl FnOnce() -> T) -> T {
    beside_pgbench(site, "-n -c 4 -R 200 -T 900", work)
}

fn beside_pgbench<T>(site: &Site, arguments: &str, work: impl FnOnce() -> T) -> T {
    let mut load = pgbench(site, arguments)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    sleep(Duration::from_secs(3));
    let result = work();
    load.kill().unwrap();
    load.wait().unwrap();
    result
}

pub(crate) fn move_volume(site: &Site) -> f64 {
    let line = format!("volume move {VOLUME} h{}", site.other());
    seconds(|| drop(site.ok(&line)))
}

/// A script for `rsync --rsh`. Its ssh talks to an own sshd through a pipe, with a key that only they know.
fn remote_shell(site: &Site) -> PathBuf {
    let (script, key) = (site.path("rsh"), site.path("key"));
    if !script.exists() {
        run(Command::new("ssh-keygen")
            .args(["-q", "-t", "ed25519", "-N", "", "-f"])
            .arg(&key));
        let key = key.display();
        let server = format!(
            "mount -t tmpfs none /run; mkdir /run/sshd; \
             exec /usr/sbin/sshd -i -f /dev/null -h {key} -o AuthorizedKeysFile={key}.pub -o StrictModes=no -o UsePAM=yes"
        );
        let text = format!(
            "#!/bin/sh\nexec ssh -F /dev/null -i {key} -o IdentitiesOnly=yes -o IdentityAgent=none -o BatchMode=yes \
             -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o \"ProxyCommand=unshare --mount sh -ec '{server}'\" \"$@\"\n"
        );
        fs::write(&script, text).unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).unwrap();
    }
    script
}

/// Copies the volume with rsync over ssh. Returns the seconds and the bytes in both directions.
fn rsync(site: &Site, flags: &[&str]) -> (f64, f64) {
    let (mut command, mut text) = (Command::new("rsync"), String::new());
    command
        .args(["-aHAX", "--delete", "--fsync", "--stats", "--no-human-readable"])
        .args(flags);
    command
        .arg("--rsh")
        .arg(remote_shell(site))
        .arg(site.folder("_data/"));
    command.arg(format!("localhost:{}", site.path("rsync").display()));
    let time = seconds(|| text = run(&mut command));
    let totals = text
        .lines()
        .filter_map(|line| line.strip_prefix("Total bytes ")?.split(' ').next_back());
    (time, totals.map(|bytes| bytes.parse::<f64>().unwrap()).sum())
}

pub(crate) fn first_copy(site: &Site) {
    while_stopped(site, || {
        let theirs = rsync(site, &[]).0;
        site.compare("first_copy_s", move_volume(site), "rsync", theirs);
    });
}

/// A move back to the former home, which still has its copy, after 1,000 transactions.
pub(crate) fn delta(site: &Site) {
    while_stopped(site, || {
        rsync(site, &[]);
        move_volume(site);
    });
    transactions(site);
    while_stopped(site, || {
        let (time, bytes) = rsync(
            site,
            &[
                "--no-whole-file",
                "--inplace",
                "--compress",
                "--compress-choice=zstd",
            ],
        );
        rustix::fs::sync();
        site.compare("delta_s", move_volume(site), "rsync", time);
        site.compare("delta_mb", site.outcome("Bytes") / 1e6, "rsync", bytes / 1e6);
    });
}

/// A time in which the database accepts no connection.
#[derive(Clone, Copy)]
pub(crate) struct Silence {
    /// The time of the last answer before it.
    pub(crate) began: SystemTime,
    /// The time from the start of the work until that answer.
    pub(crate) after: Duration,
    pub(crate) seconds: f64,
}

/// The longest silence from the start of the work until the database answers afterwards.
pub(crate) fn longest_silence(site: &Site, work: impl FnOnce()) -> Silence {
    let (socket, is_done) = (site.path("socket"), AtomicBool::new(false));
    let (first, first_time) = (Instant::now(), SystemTime::now());
    let (length, last) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let (mut longest, mut last) = ((Duration::ZERO, first), first);
            while last.elapsed() < Duration::from_secs(120) {
                let was_done = is_done.load(Ordering::SeqCst);
                if answers(&socket) {
                    (longest, last) = (longest.max((last.elapsed(), last)), Instant::now());
                    if was_done {
                        return longest;
                    }
                }
                sleep(Duration::from_millis(20));
            }
            panic!("the database does not come back");
        });
        work();
        is_done.store(true, Ordering::SeqCst);
        watcher.join().unwrap()
    });
    let after = last - first;
    Silence {
        began: first_time + after,
        after,
        seconds: length.as_secs_f64(),
    }
}

/// The seconds for which a restart under load silences the database. The load goes on for `further_load` before it.
pub(crate) fn restart(site: &Site, further_load: Duration) -> f64 {
    let update = || drop(site.ok(&format!("service update -q --force {SERVICE}")));
    under_load(site, || {
        sleep(further_load);
        longest_silence(site, update).seconds
    })
}

/// The first backup also makes the repository and renews the mirror. The second comes after 1,000 transactions.
pub(crate) fn backup(site: &Site) {
    site.add_backup();
    let restic = |arguments: &[&str]| {
        let mut command = Command::new("restic");
        command
            .env("RESTIC_PASSWORD", PASSWORD)
            .env("RESTIC_CACHE_DIR", site.path("restic-cache"));
        command
            .current_dir(site.folder("_data"))
            .arg("-r")
            .arg(site.path("restic"))
            .args(arguments);
        seconds(|| drop(run(&mut command)))
    };
    for name in ["first_backup_s", "next_backup_s"] {
        while_stopped(site, || {
            let creation = if site.path("restic").exists() {
                0.0
            } else {
                restic(&["init"])
            };
            let theirs = creation + restic(&["backup", "."]);
            site.compare(
                name,
                seconds(|| drop(site.ok(&format!("volume backup {VOLUME}")))),
                "restic",
                theirs,
            );
        });
        transactions(site);
    }
    site.set("backup=");
}

pub(crate) fn files_below(folder: &Path) -> Vec<PathBuf> {
    let found = run(Command::new("find").current_dir(folder).args([".", "-type", "f"]));
    found.lines().map(PathBuf::from).collect()
}

/// The pause of a snapshot under load, beside `cmp` of the files that have changed since the last one.
pub(crate) fn pause(site: &Site) {
    let snapshot = |round: usize| {
        under_load(site, || {
            site.ok(&format!("volume snapshot {VOLUME} round-{round}"))
        });
        site.folder(&format!("snapshots/round-{round}"))
    };
    let remove = |round: usize| site.ok(&format!("volume snapshot --rm {VOLUME} round-{round}"));
    let (mut last, mut pauses, mut comparisons) = (snapshot(0), Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        let new = snapshot(round);
        pauses.push(site.outcome("TimeMs") / 1000.0);
        let time = |folder: &Path, file: &Path| {
            folder
                .join(file)
                .metadata()
                .and_then(|status| status.modified())
                .ok()
        };
        let changed = files_below(&new)
            .into_iter()
            .filter(|file| time(&new, file) != time(&last, file));
        // Equal files make cmp read to their end, as the pause must.
        let twin = site.path("twin");
        let compare = |file: PathBuf| {
            fs::copy(new.join(&file), &twin).unwrap();
            seconds(|| drop(run(Command::new("cmp").arg(new.join(&file)).arg(&twin))))
        };
        comparisons.push(changed.map(compare).sum());
        fs::remove_file(twin).unwrap();
        remove(round - 1);
        last = new;
    }
    remove(ROUNDS);
    site.compare("pause_s", median(pauses), "cmp", median(comparisons));
}

/// Pairs of a minute without a standby and a minute with one, in alternating order and under one unbroken load.
pub(crate) fn speed(site: &Site) {
    speed_with_standby(site, "pgbench", "", ROUNDS);
}

/// One such pair, while the standby checks its bytes all the time, because the period is shorter than a pass.
pub(crate) fn speed_beside_check(site: &Site) {
    speed_with_standby(site, "pgbench_verify", " standby.verify=10s", 1);
}

/// The transactions a second of four clients, during so many seconds.
pub(crate) fn rate(site: &Site, seconds: u64) -> f64 {
    let text = run(&mut pgbench(site, &format!("-n -c 4 -T {seconds}")));
    let rate = text
        .lines()
        .find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
    rate.unwrap().parse().unwrap()
}

/// The transactions a second that the database commits during a wait.
fn rate_during(site: &Site, wait: impl FnOnce()) -> f64 {
    let commits = || -> f64 {
        let query = "select sum(xact_commit) from pg_stat_database";
        run(client(site, "psql").args(["-XAtc", query]))
            .trim()
            .parse()
            .unwrap()
    };
    let (before, began) = (commits(), Instant::now());
    wait();
    (commits() - before) / began.elapsed().as_secs_f64()
}

fn speed_with_standby(site: &Site, name: &str, verify: &str, pairs: usize) {
    let interval = Duration::from_secs(scaled(60).max(10));
    let (mut plain, mut ours, mut pauses) = (Vec::new(), Vec::new(), Vec::new());
    let mut without_standby = || plain.push(rate_during(site, || sleep(interval)));
    let mut with_standby = || {
        // From the end of one sync to the end of the next, so that all its work counts once.
        ours.push(rate_during(site, || site.wait_for_sync()));
        let volume = site.volume();
        assert!(
            volume["Problems"].as_array().is_none_or(Vec::is_empty),
            "{volume}"
        );
        pauses.push(volume["PauseMs"].as_f64().unwrap() / 1000.0);
    };
    beside_pgbench(site, "-n -c 4 -T 3600", || {
        // The first seconds after a checkpoint write whole pages.
        sleep(interval / 6);
        for pair in 0..pairs {
            if pair.is_multiple_of(2) {
                without_standby();
                site.add_standby(&format!("standby.interval={}s{verify}", interval.as_secs()));
                if !verify.is_empty() {
                    site.wait("a scheduled check has ended", || {
                        site.volume()["Copies"][0]["ProvenAt"].is_string()
                    });
                }
                // The first copy takes longer than a round, so the time until the next one is no whole interval.
                site.wait_for_sync();
                with_standby();
            } else {
                with_standby();
                site.set("standby=");
                // The nodes delete their copies.
                sleep(interval / 6);
                without_standby();
            }
        }
    });
    site.set("standby=");
    let ratios = Vec::from_iter(ours.iter().zip(&plain).map(|(ours, plain)| ours / plain));
    println!("{name}: with a standby {ours:.0?}/s, plain {plain:.0?}/s, ratios {ratios:.2?}");
    site.note(&format!("{name}_pause_s"), median(pauses));
    site.note(&format!("{name}_tps"), median(ours));
    site.note(&format!("{name}_tps_plain"), median(plain));
    site.note(&format!("{name}_tps_ratio"), median(ratios));
}

/// From pulling the cable of the home until the database answers on the standby.
pub(crate) fn failover(site: &Site) {
    const STOP_AFTER_S: f64 = 10.0;
    site.ok(&format!(
        "service update -q --on-disconnect stop-after={STOP_AFTER_S}s {SERVICE}"
    ));
    wait_for_answer(site);
    let start = restart(site, Duration::ZERO);
    site.add_standby("standby.interval=10s standby.failover=auto");
    let (home, other) = (site.bed.host(site.home()), site.other());
    let time = under_load(site, || {
        site.bed.hosts.cable(home, false).unwrap();
        seconds(|| {
            site.wait("the standby runs the task", || {
                !site.bed.containers(other, SERVICE).unwrap().is_empty()
            });
            wait_for_answer(site);
        })
    });
    site.compare("host_lost_to_serving_s", time, "goal", 1.5 * STOP_AFTER_S + start);
    site.compare(
        "failover_loss_s",
        site.outcome("TimeMs") / 1000.0,
        "interval",
        10.0,
    );
}

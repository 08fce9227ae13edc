//! The figures of a large PostgreSQL with a standby, on each kind of disk. Each worker has a loop device of its own.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use crate::database::{self, rate, under_load};
use crate::downtime;
use crate::site::{SERVICE, Site, median, run, scaled};

const ROUNDS: usize = 3;

/// The words of an environment variable, or of its default.
fn choices(variable: &str, default: &str) -> Vec<String> {
    let text = std::env::var(variable).unwrap_or(default.into());
    text.split_whitespace().map(Into::into).collect()
}

/// `only_moves` leaves out the figures of the syncs.
pub(crate) fn measure(only_moves: bool) -> serde_json::Map<String, serde_json::Value> {
    let mut figures = serde_json::Map::new();
    for size in choices("GB", "1 10") {
        for disk in choices("DISKS", "ext4 btrfs") {
            let (size, name) = (size.parse().unwrap(), format!("{disk}_{size}_gb"));
            let site = Site::with_disks(|folder| mount_disk(folder, &disk, size));
            database::start(&site, size);
            site.set("max_pause=10m");
            site.add_standby("standby.interval=60s");
            speed(&site, &name);
            if !only_moves {
                syncs(&site, &name, disk.starts_with("btrfs"));
            }
            moves(&site, &name);
            if let Some(program) = std::env::var_os("UPGRADE_TO") {
                site.upgrade(program.as_ref());
                moves(&site, &format!("{name}_upgraded"));
            }
            site.ok(&format!("service scale {SERVICE}=0"));
            // Otherwise the end of the last process would wait for these writes.
            rustix::fs::sync();
            figures.extend(site.end());
        }
    }
    figures
}

/// `disk` is a file system, and may have options after a comma. The image loses its name, so it ends with the mount.
fn mount_disk(folder: &Path, disk: &str, gigabytes: u64) {
    let (kind, options) = disk.split_once(',').unwrap_or((disk, "defaults"));
    let eager = if kind == "ext4" {
        "-E lazy_itable_init=0,lazy_journal_init=0"
    } else {
        ""
    };
    let size = &choices("DISK_GB", &(2 * gigabytes + 6).to_string())[0];
    let line = format!(
        "mkdir -p $0 && truncate -s {size}G $0.image && device=$(losetup --find --show --direct-io=on $0.image) && rm $0.image && \
         {{ mkfs.{kind} -q {eager} $device && mount -o {options} $device $0; status=$?; losetup -d $device; exit $status; }}"
    );
    run(Command::new("sh").args(["-c", &line]).arg(folder));
}

/// Transactions a second without a limit, in spans of two rounds, for `MINUTES`.
fn speed(site: &Site, name: &str) {
    let minutes: u64 = choices("MINUTES", "2")[0].parse().unwrap();
    if minutes == 0 {
        return;
    }
    let rates = Vec::from_iter((0..minutes.div_ceil(2)).map(|_| rate(site, scaled(120))));
    println!("{name}: {rates:.0?} transactions/s");
    let mean = |rates: &[f64]| rates.iter().sum::<f64>() / rates.len() as f64;
    site.note(&format!("{name}_tps"), mean(&rates));
    // Single spans differ by a factor of two, so the end is the last third.
    site.note(&format!("{name}_last_tps"), mean(&rates[rates.len() * 2 / 3..]));
}

/// The bytes that the daemon of the home has read: all of them, and those from the disk.
fn bytes_read(site: &Site) -> [f64; 2] {
    let pid = site.bed.host(site.home()).pid().unwrap();
    let counts = fs::read_to_string(format!("/proc/{pid}/io")).unwrap();
    let count = |key| {
        counts
            .lines()
            .find_map(|line| line.strip_prefix(key)?.parse().ok())
    };
    ["rchar: ", "read_bytes: "].map(|key| count(key).unwrap())
}

/// Keeps the mirror under a number. Returns the bytes that differ from the one before, as btrfs itself lists them.
fn changed_bytes(site: &Site, number: usize) -> f64 {
    let line = "cd $0 && btrfs -q subvolume snapshot -r copy/files ../.$2 && if [ -d ../.$1 ]; then \
                btrfs -q send --no-data -p ../.$1 ../.$2 | btrfs receive --dump && btrfs -q subvolume delete ../.$1; fi";
    let numbers = [number, number + 1].map(|number| number.to_string());
    let listed = run(Command::new("sh")
        .args(["-c", line])
        .arg(site.folder(""))
        .args(numbers));
    let lengths = listed
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("len="));
    lengths.map(|length| length.parse::<f64>().unwrap()).sum()
}

/// The pause and the reads of a sync at 200 transactions a second, and the space beside the database.
fn syncs(site: &Site, name: &str, is_btrfs: bool) {
    site.set("standby.interval=15s");
    let (mut pauses, mut reads, mut changes) = (Vec::new(), Vec::new(), Vec::new());
    let mut disk_reads = Vec::new();
    under_load(site, || {
        let mut before = [0.0; 2];
        // The first rounds have the writes of the last measurement.
        site.wait_for_sync();
        for round in 0..=ROUNDS {
            site.wait_for_sync();
            let read = bytes_read(site);
            let changed = if is_btrfs { changed_bytes(site, round) } else { 0.0 };
            if round > 0 {
                pauses.push(site.volume()["PauseMs"].as_f64().unwrap() / 1000.0);
                reads.push((read[0] - before[0]) / 1e6);
                disk_reads.push((read[1] - before[1]) / 1e6);
                changes.push(changed / 1e6);
            }
            before = read;
        }
    });
    println!("{name}: pauses {pauses:.3?} s, read {reads:.0?} MB, changed {changes:.0?} MB");
    site.note(&format!("{name}_pause_s"), median(pauses));
    site.note(&format!("{name}_read_mb"), median(reads));
    site.note(&format!("{name}_disk_read_mb"), median(disk_reads));
    if is_btrfs {
        site.note(&format!("{name}_changed_mb"), median(changes));
        let last = site.folder(&format!("../.{}", ROUNDS + 1));
        run(Command::new("btrfs").args(["subvolume", "delete"]).arg(last));
    }
    let (disk, data) = (
        rustix::fs::statvfs(site.folder("")).unwrap(),
        site.folder("_data"),
    );
    let sizes = database::files_below(&data)
        .into_iter()
        .filter_map(|file| data.join(file).metadata().ok());
    let files: u64 = sizes.map(|status| status.blocks() * 512).sum();
    let used = (disk.f_blocks - disk.f_bfree) * disk.f_frsize;
    site.note(&format!("{name}_space_ratio"), used as f64 / files as f64);
    site.set("standby.interval=60s");
}

/// The downtime of a move to the standby.
fn moves(site: &Site, name: &str) {
    downtime::measure(site, &format!("{name}_"), || {
        // The short interval only spares the wait for the next sync.
        site.add_standby("standby.interval=10s");
        site.set("standby.interval=60s");
    });
}

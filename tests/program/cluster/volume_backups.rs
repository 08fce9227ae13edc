//! Snapshots and backups of databases that write, and their restores with rswarm and with restic.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::traefik::program;
use crate::volume_databases::{Database, PASSWORD, POSTGRES, SQLITE, folder, has_all, start};
use crate::volume_files::{files_in, make_odd_files, odd_files, run};

/// The scenario that needs restic.
pub(crate) const FOLDER_SCENARIO: &str = "a database comes back from snapshots and backups, also with restic";
/// The scenario that needs rclone too.
pub(crate) const S3_SCENARIO: &str = "volumes come back on new hosts from S3, served with rclone";
/// A pause that a busy machine keeps.
pub(crate) const LONG_PAUSE: &str = "max_pause: 20s";
const SUCCESSOR: &str = "swarm update --successor";
const S3_PORT: u16 = 9000;
/// The keys of the S3 server of the scenario, as restic's variables.
const S3_KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "tester"),
    ("AWS_SECRET_ACCESS_KEY", "only-for-tests"),
];

/// The program `rclone`, where `tests/run` installs it or in the PATH.
pub(crate) fn rclone() -> Option<PathBuf> {
    let installed = Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../target/rclone/bin/rclone"
    ));
    installed
        .exists()
        .then(|| installed.into())
        .or_else(|| program("rclone"))
}

/// Runs restic on a machine outside the cluster.
fn restic(bed: &Bed, repository: &str, words: &[&str]) -> Result<String, Failed> {
    let mut command = Command::new("restic");
    command.args(["--no-cache", "-r", repository]).args(words);
    command.env("RESTIC_PASSWORD", PASSWORD).envs(S3_KEYS);
    hosts::inside(&bed.hosts.outside(), || run(&mut command))?
}

/// Restores the newest backup of a volume with restic; answers the folder.
fn restic_restore(bed: &Bed, place: &str, volume: &str) -> Result<PathBuf, Failed> {
    let to = bed.hosts.dir().join("restic").join(volume);
    let words = [
        "restore",
        "latest",
        "--verify",
        "--target",
        &to.display().to_string(),
    ];
    restic(bed, &format!("{place}/{volume}"), &words)?;
    Ok(to)
}

/// PostgreSQL with two volumes, and a folder for its backups.
pub(crate) fn a_database_comes_back(bed: &Bed) -> Outcome {
    let place = bed.hosts.dir().join("backups");
    fs::create_dir(&place)?;
    let place = place.display().to_string();
    let settings = format!("{LONG_PAUSE}, backup: {{to: {place}, secret: backup, keep: {{last: 1}}}}");
    let [postgres] = start(bed, [(POSTGRES, &settings)])?;
    make_odd_files(&postgres.data(2))?;
    let container = postgres.container(2)?;
    let in_snapshot = postgres.acks();
    let id = postgres.ok("snapshot -q", "")?;
    let in_backup = postgres.acks();
    let backup = postgres.ok("backup -q", "")?;
    equal("backups", postgres.history("backup")?, vec![backup.clone()])?;
    equal(
        "the container after snapshot and backup",
        postgres.container(2)?,
        container,
    )?;

    for volume in ["postgres_data", "postgres_wal"] {
        restic_restore(bed, &place, volume)?;
    }
    let restored = |volume: &str| bed.hosts.dir().join("restic").join(volume);
    has_all("restic's files", &postgres.rows_in(restored)?, &in_backup)?;
    let odd = odd_files(&files_in(&restored("postgres_data"))?, false)?;
    equal(
        "odd files from restic",
        &odd,
        &odd_files(&postgres.data(2), false)?,
    )?;

    a_snapshot_is_restored(postgres, &id, &in_snapshot)?;
    fs::remove_dir_all(postgres.data(2).join("odd"))?;
    let damaged_record = format!("{place}/postgres_wal/snapshots/{}", "0".repeat(64));
    fs::write(&damaged_record, [0; 200])?;
    postgres.refused("restore --group", "latest", "surely the newest")?;
    postgres.ok("restore --group", &backup)?;
    fs::remove_file(damaged_record)?;
    postgres.writes_on(2)?;
    has_all("the restored backup", &postgres.rows(2)?, &in_backup)?;
    equal(
        "odd files from the backup",
        odd_files(&postgres.data(2), false)?,
        odd,
    )?;
    a_damaged_pack_changes_nothing(postgres, &place)
}

fn a_snapshot_is_restored(database: Database, id: &str, acknowledged: &[String]) -> Outcome {
    let bed = database.bed;
    let saved = database.rows_kept(2, format!("snapshots/{id}"))?;
    has_all("the snapshot", &saved, acknowledged)?;
    database.ok("restore", &format!("{id} --to twin"))?;
    let odd = |data: &Path| odd_files(data, true);
    equal(
        "the new volume",
        odd(&folder(bed, 2, "twin").join("_data"))?,
        odd(&database.data(2))?,
    )?;
    bed.refused(1, &format!("volume restore postgres_data {id} --to twin"), "twin")?;

    let before = database.acks();
    database.refused("restore", id, "together with postgres_wal")?;
    println!("    {}", database.ok("restore --group", id)?);
    database.writes_on(2)?;
    let rows = database.rows(2)?;
    equal(
        "the restored database has the rows of the snapshot",
        rows.is_superset(&saved),
        true,
    )?;
    let later: Vec<&String> = before.iter().filter(|line| !saved.contains(*line)).collect();
    equal("there were later writes", later.is_empty(), false)?;
    equal(
        "a later write",
        later.iter().find(|line| rows.contains(**line)),
        None,
    )?;

    // The restore has kept the contents that it replaced.
    let mut snapshots = database.history("snapshot")?;
    snapshots.retain(|other| other != id);
    equal("other snapshots", snapshots.len(), 1)?;
    let replaced = database.rows_kept(2, format!("snapshots/{}", snapshots[0]))?;
    has_all("the replaced contents", &replaced, &before)?;
    database.ok("snapshot --rm", id)?;
    equal(
        "snapshots after the removal",
        database.history("snapshot")?,
        snapshots,
    )
}

fn a_damaged_pack_changes_nothing(database: Database, place: &str) -> Outcome {
    let packs = run(Command::new("find")
        .arg(format!("{place}/postgres_data/data"))
        .args(["-type", "f"]))?;
    let size = |pack: &&str| fs::metadata(pack).map_or(0, |meta| meta.len());
    let pack = packs
        .lines()
        .max_by_key(size)
        .ok_or("the repository has no pack")?;
    let mut bytes = fs::read(pack)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(pack, bytes)?;
    let before = (database.container(2)?, database.inspect()?["Epoch"].clone());
    database.refused("restore --group", "latest", "damaged")?;
    let after = (database.container(2)?, database.inspect()?["Epoch"].clone());
    equal("container and epoch after the failed restore", after, before)?;
    database.writes_on(2)
}

/// `rclone serve s3` on h1 with the bucket `shop`. It ends with the scenario.
struct S3 {
    process: Child,
    /// The folder with the buckets.
    folder: PathBuf,
    /// The server, as the start of `backup.to`.
    url: String,
}

impl Drop for S3 {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl S3 {
    fn start(bed: &Bed) -> Result<Self, Failed> {
        let (host, folder) = (bed.host(1), bed.hosts.dir().join("s3"));
        fs::create_dir_all(folder.join("shop"))?;
        let address = format!("{}:{S3_PORT}", host.address());
        let mut command = Command::new(rclone().ok_or("rclone is not installed")?);
        command.args([
            "serve",
            "s3",
            "--config",
            "/dev/null",
            "--log-level",
            "ERROR",
            "--addr",
            &address,
        ]);
        command.arg(format!("--auth-key={},{}", S3_KEYS[0].1, S3_KEYS[1].1));
        let process = host.inside(|| command.arg(&folder).stdin(Stdio::null()).spawn())??;
        let url = format!("s3:http://{address}");
        let server = Self { process, folder, url };
        until("rclone 1.65 or newer serves S3", PATIENCE, || {
            Ok(host.inside(|| TcpStream::connect(&address).map(drop).map_err(|e| e.to_string()))?)
        })?;
        Ok(server)
    }
}

/// SQLite is backed up on a schedule. h3 rehearses a recovery. Then both other hosts are lost, and h3 becomes the successor.
pub(crate) fn volumes_come_back_on_new_hosts(bed: &Bed) -> Outcome {
    bed.form(1, 1)?;
    let s3 = S3::start(bed)?;
    let [sqlite] = start(bed, [(SQLITE, "")])?;
    let container = sqlite.container(2)?;
    let keys: String = S3_KEYS.map(|(name, value)| format!("{name}={value}\n")).concat();
    let deploy = |bucket: &str, more: &str, secret: &str| {
        let settings = format!(
            "{LONG_PAUSE}, backup: {{to: '{}/{bucket}', secret: backup, {more}}}",
            s3.url
        );
        bed.ok(1, &sqlite.deploy_line(&settings, "", &format!("{keys}{secret}"))?)
    };
    deploy("nowhere", "", "")?;
    sqlite.refused("backup", "", "bucket")?;
    equal("a bucket was made", s3.folder.join("nowhere").exists(), false)?;

    deploy("shop", "schedule: '*/2 * * * * *', keep: {last: 2}", "")?;
    let mut made: Vec<String> = Vec::new();
    until("the schedule has made three backups", PATIENCE, || {
        let found = sqlite.inspect()?;
        let outcomes = found["Outcomes"].as_array().into_iter().flatten();
        let good = outcomes.filter(|outcome| outcome["Error"] == "");
        made = good
            .filter_map(|outcome| Some(outcome["ID"].as_str()?.to_owned()))
            .collect();
        Ok(is(made.len() >= 3, true).map_err(|_| found.to_string()))
    })?;
    deploy("shop", "keep: {last: 2}", "")?;
    sqlite.until("/Work", "")?;
    let in_backup = sqlite.acks();
    let last = sqlite.ok("backup -q", "")?;
    let kept = sqlite.history("backup")?;
    equal(
        "number of backups, and the newest",
        (kept.len(), kept.last()),
        (2, Some(&last)),
    )?;
    contains(&bed.ok(1, "volume ls --cluster --format {{.Backup}}")?, " ago")?;
    let (file, key) = (bed.hosts.dir().join("cluster"), bed.hosts.dir().join("key"));
    let (file, key) = (file.display(), key.display());
    bed.ok(1, &format!("swarm backup -o {file} --key-file {key}"))?;

    let repository = s3.folder.join("shop/sqlite_data");
    let files = || {
        run(Command::new("find")
            .arg(&repository)
            .args(["-type", "f", "-printf", "%p %T@\n"]))
    };
    let before = files()?;
    let secret = bed.hosts.dir().join("wrong");
    fs::write(&secret, format!("RESTIC_PASSWORD=wrong\n{keys}"))?;
    let line = sqlite.deploy_line(
        &format!("backup: {{to: '{}/shop', secret: backup}}", s3.url),
        "",
        "",
    )?;
    fs::rename(secret, bed.hosts.dir().join("sqlite.secret"))?;
    bed.ok(1, &line)?;
    sqlite.refused("backup", "", "password")?;
    equal("the repository after a wrong password", files()?, before)?;
    contains(
        &bed.ok(1, "volume ls --cluster --format {{.Backup}}")?,
        "last one failed",
    )?;
    equal(
        "the container after all new settings",
        &sqlite.container(2)?,
        &container,
    )?;

    let place = format!("{}/shop", s3.url);
    restic(bed, &format!("{place}/sqlite_data"), &["check", "--read-data"])?;
    let restored = restic_restore(bed, &place, "sqlite_data")?;
    has_all(
        "restic's files",
        &sqlite.rows_in(|_| restored.clone())?,
        &in_backup,
    )?;

    // The steps of docs/operate/drill.md, while the hosts of production run on.
    bed.ok(1, "service scale sqlite_db=0")?;
    let said = bed.types(3, &format!("swarm restore --key-file {key} {file}"))?;
    contains(&said.all(), "volume restore --lost")?;
    contains(&said.all(), SUCCESSOR)?;
    let sqlite = Database { manager: 3, ..sqlite };
    until("the database waits for its volume", PATIENCE, || {
        let said = bed.ok(3, "service why sqlite_db")?;
        Ok(is(said.contains("volume restore"), true).map_err(|_| said))
    })?;
    equal("an empty folder was made", sqlite.data(3).exists(), false)?;
    bed.ok(3, "volume restore --lost --force")?;
    sqlite.writes_on(3)?;
    has_all("the database on the new host", &sqlite.rows(3)?, &in_backup)?;
    sqlite.refused("backup", "", SUCCESSOR)?;
    for line in ["volume ls --cluster", "info"] {
        contains(&bed.types(3, line)?.all(), SUCCESSOR)?;
    }
    equal("the backups after the drill", &sqlite.history("backup")?, &kept)?;

    for host in [1, 2] {
        bed.host(host).kill();
    }
    bed.ok(3, SUCCESSOR)?;
    let own = sqlite.ok("backup -q", "")?;
    equal(
        "the backups of both lives",
        sqlite.history("backup")?,
        [kept, vec![own]].concat(),
    )?;
    let lives = sqlite.ok("history", "--filter kind=backup --format {{.Life}}")?;
    equal("number of lives", BTreeSet::from_iter(lives.lines()).len(), 2)
}

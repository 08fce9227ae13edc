//! A volume has a disk of its own on two hosts. All work on it goes on, and a missing disk is no empty volume.

use std::fs;
use std::path::{Path, PathBuf};

use libtest_mimic::Failed;
use rustix::mount::{MountFlags, UnmountFlags};

use crate::bed::{Bed, Outcome, PATIENCE, equal, is, until};
use crate::volume_databases::{PASSWORD, folder};

pub(crate) const SCENARIO: &str = "a volume lives on disks of its own";

/// A mount that ends when it is dropped.
struct DiskMount(PathBuf);

impl DiskMount {
    /// Makes an empty file system at a folder.
    fn new(at: PathBuf) -> Result<Self, Failed> {
        fs::create_dir_all(&at)?;
        rustix::mount::mount("none", &at, "tmpfs", MountFlags::empty(), c"size=1g,mode=755")?;
        Ok(Self(at))
    }

    /// Mounts the same files at another folder.
    fn show_at(&self, at: &Path) -> Result<Self, Failed> {
        fs::create_dir_all(at)?;
        rustix::mount::mount_bind(&self.0, at)?;
        Ok(Self(at.to_owned()))
    }
}

impl Drop for DiskMount {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.0, UnmountFlags::DETACH);
    }
}

/// Fails unless the task runs on a host, and the disk has these rows for it.
fn runs_with(bed: &Bed, host: &str, disk: &DiskMount, rows: &str) -> Outcome {
    equal("host of the task", bed.runs(1, "db", 1)?[0].node.as_str(), host)?;
    let found = fs::read_to_string(disk.0.join("_data/rows"))?;
    equal(&format!("the rows on the disk of {host}"), found.as_str(), rows)
}

/// Starts the service on h2, with a standby and backups.
fn start(bed: &Bed) -> Outcome {
    let (place, secret) = (bed.hosts.dir().join("backups"), bed.hosts.dir().join("secret"));
    fs::create_dir(&place)?;
    fs::write(&secret, format!("RESTIC_PASSWORD={PASSWORD}\n"))?;
    bed.ok(1, &format!("secret create backup {}", secret.display()))?;
    let mount = format!(
        "src=data,dst=/data,volume-standby.interval=10s,volume-backup.to={},volume-backup.secret=backup",
        place.display()
    );
    let create = "service create -q --name db --update-monitor 0s --constraint node.hostname!=h1";
    bed.ok(1, "node update --availability pause h3")?;
    bed.ok(1, &format!("{create} --mount {mount} web:v1 sleep 1000000"))?;
    bed.runs(1, "db", 1)?;
    bed.ok(1, "node update --availability active h3").map(drop)
}

/// The disks are at `volumes/data` on h2 and h3.
pub(crate) fn a_volume_lives_on_its_own_disks(bed: &Bed) -> Outcome {
    let second = DiskMount::new(bed.hosts.dir().join("disk2"))?;
    let third = DiskMount::new(bed.hosts.dir().join("disk3"))?;
    let home = folder(bed, 2, "data");
    let at_home = second.show_at(&home)?;
    let _at_standby = third.show_at(&folder(bed, 3, "data"))?;
    start(bed)?;
    fs::write(second.0.join("_data/rows"), "saved")?;
    let backup = bed.ok(1, "volume backup -q data")?;
    until("the disk of the standby has the rows", PATIENCE, || {
        let rows = fs::read_to_string(third.0.join("copy/files/rows"));
        Ok(is(rows.unwrap_or_default().as_str(), "saved"))
    })?;

    fs::write(second.0.join("_data/rows"), "of h2")?;
    bed.ok(1, "volume move data h3")?;
    runs_with(bed, "h3", &third, "of h2")?;
    fs::write(third.0.join("_data/rows"), "of h3")?;
    bed.ok(1, "volume move data h2")?;
    runs_with(bed, "h2", &second, "of h3")?;
    bed.ok(1, &format!("volume restore data {}", backup.trim()))?;
    runs_with(bed, "h2", &second, "saved")?;

    bed.ok(1, "service scale db=0")?;
    until("the container has ended", PATIENCE, || {
        Ok(is(bed.containers(2, "db")?.len(), 0))
    })?;
    bed.host(2).stop();
    drop(at_home);
    bed.host(2).start()?;
    bed.ok(1, "service scale -d db=1")?;
    let why = format!("its disk is not mounted at {}", home.display());
    until("the task says what it waits for", PATIENCE, || {
        let said = bed.types(1, "service why db")?.all();
        Ok(if said.contains(&why) { Ok(()) } else { Err(said) })
    })?;
    equal("containers without the disk", bed.all_containers("db")?.len(), 0)?;
    equal("names below the mount point", fs::read_dir(&home)?.count(), 0)?;
    bed.status_is(1, "", 2, "is not mounted")?;
    let _at_home = second.show_at(&home)?;
    runs_with(bed, "h2", &second, "saved")?;
    backs_up_a_full_disk(bed, &second)?;
    leaves_a_read_only_disk(bed, &second, &third)
}

fn backs_up_a_full_disk(bed: &Bed, disk: &DiskMount) -> Outcome {
    let resize = |size: &str| rustix::mount::mount_remount(&disk.0, MountFlags::empty(), size);
    let (large, bytes) = (disk.0.join("_data/large"), vec![1; 10 << 20]);
    resize("size=12m")?;
    fs::write(&large, &bytes)?;
    bed.refused(1, "volume backup data", "scale its service to 0")?;
    bed.ok(1, "service scale db=0")?;
    until("the container has ended", PATIENCE, || {
        Ok(is(bed.containers(2, "db")?.len(), 0))
    })?;
    let backup = bed.ok(1, "volume backup -q data")?;
    fs::remove_file(&large)?;
    resize("size=1g")?;
    bed.ok(1, &format!("volume restore data {}", backup.trim()))?;
    bed.ok(1, "service scale -d db=1")?;
    runs_with(bed, "h2", disk, "saved")?;
    equal("the backup has the large file", fs::read(&large)? == bytes, true)
}

fn leaves_a_read_only_disk(bed: &Bed, second: &DiskMount, third: &DiskMount) -> Outcome {
    fs::write(second.0.join("_data/rows"), "newest")?;
    // A round may have a file open for writing.
    until("the disk is read-only", PATIENCE, || {
        Ok(rustix::mount::mount_remount(&second.0, MountFlags::RDONLY, "").map_err(|e| e.to_string()))
    })?;
    bed.status_is(1, "", 2, "rswarm volume move data")?;
    bed.ok(1, "volume move data")?;
    runs_with(bed, "h3", third, "newest")
}

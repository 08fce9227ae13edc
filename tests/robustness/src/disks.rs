//! The disks of the hosts, and what a power cut leaves of them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hosts::Host;
use rustix::mount::{MountFlags, MountPropagationFlags};

use crate::violation::{Check, Outcome};

/// Time limit for making or copying a disk.
const LIMIT: Duration = Duration::from_secs(60);
/// Copies what has reached the device. The copy shows one moment if no write began or ended meanwhile.
const CAPTURE: &str = r#"device=$(losetup -nO NAME -j $0.disk/image)
writes() { awk '{ print $5, $12, $9 }' /sys/block/${device##*/}/stat; }
for _ in $(seq 100); do
    before=$(writes)
    cp --sparse=always $0.disk/image $0.disk/next
    if [ "$(writes)" = "${before% *} 0" ]; then exit; fi
done
echo "the disk does not come to rest" >&2
exit 1"#;
/// Mounts the next image. The removal of the folder also ends the old mount in the namespaces of other hosts.
const INSERT: &str = "while mountpoint -q $0; do umount -l $0; done
rm -rf $0; mkdir $0
mv $0.disk/next $0.disk/image
mount --make-shared -o loop $0.disk/image $0";

/// The file system of the hosts. All are in memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Disks {
    /// A power cut loses nothing.
    #[default]
    Tmpfs,
    /// A power cut can leave a new file empty.
    Ext4,
    /// A power cut can lose a new file although a later one stays. Mirrors are snapshots.
    Btrfs,
}

impl Disks {
    pub(crate) const ALL: [Self; 3] = [Self::Btrfs, Self::Ext4, Self::Tmpfs];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tmpfs => "tmpfs",
            Self::Ext4 => "ext4",
            Self::Btrfs => "btrfs",
        }
    }

    /// Mounts an empty disk at the data folder of a host.
    pub(crate) fn give(self, host: &Host) -> Outcome {
        let (make, finish) = match self {
            Self::Tmpfs => return mount_tmpfs(&host.data()),
            Self::Ext4 => ("mkfs.ext4 -q -m 0 -E lazy_itable_init=0", ""),
            // The first 8 MiB for metadata are mostly a reserve, so chance would decide whether a full disk takes an empty file.
            // The balance replaces them with 64 MiB.
            Self::Btrfs => ("mkfs.btrfs -q -m single", "btrfs -q balance start -m $0"),
        };
        let folder = "mkdir -p $0.disk; mountpoint -q $0.disk || mount -t tmpfs disk $0.disk";
        shell(
            host,
            &format!("{folder}; truncate -s 600m $0.disk/next; {make} $0.disk/next; {INSERT}\n{finish}"),
        )
    }

    /// Runs `switch_off`, and leaves on the disk only what had reached it before. The end of a container would sync the whole disk.
    pub(crate) fn drop_unsynced(self, host: &Host, switch_off: impl FnOnce() -> Outcome) -> Outcome {
        if self == Self::Tmpfs {
            return switch_off();
        }
        shell(host, CAPTURE)?;
        switch_off()?;
        shell(host, INSERT)
    }
}

/// Syncs one file, as any program of a host may do. On ext4, the names of all new files are then on the disk, but not their content.
pub(crate) fn sync_another_file(host: &Host) -> Outcome {
    Ok(fs::File::create(host.data().join("another-file"))?.sync_all()?)
}

/// Runs a script, with the data folder of a host as `$0`.
fn shell(host: &Host, script: &str) -> Outcome {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).arg(host.data());
    let output = hosts::run(command, None, LIMIT)?;
    if !output.ok() {
        return Err(Check::TheTestWorks.broken("no-disk", &host.name, output.err));
    }
    Ok(())
}

/// Mounts a small disk in memory. All hosts see what is mounted in it later.
pub(crate) fn mount_tmpfs(folder: &Path) -> Outcome {
    fs::create_dir_all(folder)?;
    rustix::mount::mount(
        "disk",
        folder,
        "tmpfs",
        MountFlags::empty(),
        c"size=400m,mode=755",
    )?;
    Ok(rustix::mount::mount_change(
        folder,
        MountPropagationFlags::SHARED,
    )?)
}

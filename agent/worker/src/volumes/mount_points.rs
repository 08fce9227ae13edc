//! Remembers on which mount each path of a task was, so that no task starts on the empty folder below a mount that is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use model::spec::Mount;

use super::Volumes;
use crate::file_servers::FileServers;
use crate::mount_table::{self, FileSystem};

/// Maximum number of remembered paths. A node mounts far fewer, and each start reads them all.
const PATHS_MAX: usize = 2000;
/// Tasks start side by side, and share one file.
static FILE_LOCK: Mutex<()> = Mutex::new(());

/// Paths with their mount points, the last new one first. A path on the root file system has no entry.
type KnownMounts = Vec<(PathBuf, MountPoint)>;

/// The path of a mount, and the type of its file system. The number of its device may change with each boot.
type MountPoint = (PathBuf, String);

/// The mounts of a host, and a way to find the one behind a path that does not hang with a file server.
struct HostMounts {
    all: BTreeMap<PathBuf, FileSystem>,
    servers: FileServers,
    /// Mount points, each with the file that lists it. They also protect a path that this node has never seen on its mount.
    declared: BTreeMap<PathBuf, PathBuf>,
}

impl HostMounts {
    fn read(upgrade_file: &Path) -> Self {
        Self {
            all: mount_table::file_systems(),
            servers: FileServers::of_host(),
            declared: declared_in(&[upgrade_file, Path::new("/etc/fstab")]),
        }
    }

    /// Whether a mount is in place. An automounter only waits to mount one, and a file system of another type has other files.
    fn has(&self, (at, kind): &MountPoint) -> bool {
        kind != "autofs" && self.all.get(at).is_some_and(|mounted| mounted.kind == *kind)
    }

    /// The nearest mount point at or above a path, unless that is the root.
    fn behind(&self, path: &Path) -> Option<MountPoint> {
        let real = self
            .servers
            .server_of(path)
            .map(|(_, real)| real)
            .or_else(|| without_links(path))?;
        let at = real.ancestors().find(|at| self.all.contains_key(*at))?;
        Some((at.to_owned(), self.all.get(at)?.kind.clone()))
            .filter(|mount| self.has(mount) && at.parent().is_some())
    }

    /// The declared mount point that is not mounted, and the file that lists it, if the path has no files without it.
    fn awaited_by(&self, path: &Path) -> Option<(&PathBuf, &PathBuf)> {
        // A look into a file server may hang.
        if self.servers.serve(path) {
            return None;
        }
        let real = without_links(path)?;
        let mut unmounted = real.ancestors().take_while(|at| !self.all.contains_key(*at));
        let declared = unmounted.find_map(|at| self.declared.get_key_value(at))?;
        files::lacks_data(path).then_some(declared)
    }
}

/// A local path without symbolic links. It need not exist, because ZFS and others remove a mount point with its mount.
fn without_links(path: &Path) -> Option<PathBuf> {
    let real = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    Some(path.ancestors().find_map(real)?.components().collect())
}

/// The mount points in some files with the format of `fstab`, each with the last file that lists it.
fn declared_in(tables: &[&Path]) -> BTreeMap<PathBuf, PathBuf> {
    let mut declared = BTreeMap::new();
    for table in tables {
        let points = mounted_at_boot(&String::from_utf8_lossy(&fs::read(table).unwrap_or_default()));
        declared.extend(points.into_iter().map(|at| (at, table.to_path_buf())));
    }
    declared
}

/// Stores the lines of `/proc/self/mounts` that may have the files of a host path, unless `file` exists. The mounts in its folder
/// are those of rswarm.
fn store_once(file: &Path, mounts: &str) -> io::Result<()> {
    if file.try_exists()? {
        return Ok(());
    }
    let lasting = |line: &str| {
        let mut fields = line.split(' ');
        let (source, at, kind) = (fields.next()?, fields.next()?, fields.next()?);
        let is_own = Path::new(&mount_table::plain(at)).starts_with(file.parent()?);
        (Mount::may_hold_data(at) && !is_own && !matches!(kind, "overlay" | "tmpfs" | "nsfs"))
            .then(|| format!("{source} {at} {kind}\n"))
    };
    let text = String::from_iter(mounts.lines().filter_map(lasting));
    let (draft, kept) = (file.with_extension("new"), files::AfterPowerCut::OldOrNew);
    files::replace(file, draft, files::PRIVATE, text.as_bytes(), kept)
}

/// The mount points in an `fstab` that have lasting files and that each boot should mount, except the root.
fn mounted_at_boot(fstab: &str) -> BTreeSet<PathBuf> {
    let mount_point = |line: &str| {
        let mut fields = line.split_whitespace();
        let (source, at, kind) = (fields.next()?, fields.next()?, fields.next()?);
        let is_manual = fields
            .next()
            .is_some_and(|options| options.split(',').any(|option| option == "noauto"));
        let at = PathBuf::from(mount_table::plain(at));
        let counts = !source.starts_with('#') && !is_manual && kind != "tmpfs";
        (counts && at.is_absolute() && at.parent().is_some()).then_some(at)
    };
    fstab.lines().filter_map(mount_point).collect()
}

fn read(file: &Path) -> io::Result<KnownMounts> {
    match files::unless_missing(fs::read(file))? {
        Some(bytes) => Ok(serde_json::from_slice(&bytes)?),
        None => Ok(Vec::new()),
    }
}

/// Replaces the entries of some paths; `None` removes one.
fn write(file: &Path, changes: Vec<(PathBuf, Option<MountPoint>)>) -> io::Result<()> {
    let _guard = FILE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let mut known = read(file)?;
    for (path, at) in changes {
        known.retain(|(own, _)| *own != path);
        known.splice(..0, at.map(|at| (path, at)));
    }
    known.truncate(PATHS_MAX);
    let (draft, kept) = (file.with_extension("new"), files::AfterPowerCut::OldOrNew);
    files::replace(file, draft, files::PRIVATE, &serde_json::to_vec(&known)?, kept)
}

impl Volumes {
    fn mount_points_file(&self) -> PathBuf {
        self.root.with_file_name("mount-points.json")
    }

    fn upgrade_file(&self) -> PathBuf {
        self.root.with_file_name("mounts-at-upgrade")
    }

    /// Stores the mounts of the host at the first start of this release, if the node `has_had_tasks`. The previous release remembered
    /// no mounts, and a service that is scaled to 0 has no task that would show its own. Blocks.
    pub(crate) fn note_mounts_at_upgrade(&self, has_had_tasks: bool) {
        let mounts = has_had_tasks.then(|| fs::read("/proc/self/mounts")).transpose();
        let file = self.upgrade_file();
        let store =
            |text: Option<Vec<u8>>| store_once(&file, &String::from_utf8_lossy(&text.unwrap_or_default()));
        if let Err(error) = mounts.and_then(store) {
            tracing::warn!(%error, "cannot write {}", file.display());
        }
    }

    /// Checks that no path lacks the mount on which this node has seen it, or a declared one. Remembers the present mounts. Blocks.
    ///
    /// # Errors
    /// The reason to wait, with its ways out.
    pub(crate) fn check_mount_points(&self, paths: &[PathBuf]) -> Result<(), String> {
        if paths.is_empty() {
            return Ok(());
        }
        check(
            &self.mount_points_file(),
            &HostMounts::read(&self.upgrade_file()),
            paths,
        )
    }

    /// Returns whether a path may lie on a disk that is not mounted. Blocks.
    pub(crate) fn missing_mounts(&self) -> impl Fn(&Path) -> bool + use<> {
        missing_mounts(&self.mount_points_file(), HostMounts::read(&self.upgrade_file()))
    }

    /// Forgets the mounts of these paths. Blocks.
    pub(crate) fn forget_mount_points(&self, paths: &[String]) -> io::Result<()> {
        write(
            &self.mount_points_file(),
            paths.iter().map(|path| (path.into(), None)).collect(),
        )
    }
}

fn missing_mounts(file: &Path, host: HostMounts) -> impl Fn(&Path) -> bool + use<> {
    let known = read(file).ok();
    move |path: &Path| {
        (known.as_ref()).is_none_or(|known| known.iter().any(|(own, at)| own == path && !host.has(at)))
            || host.awaited_by(path).is_some()
    }
}

fn check(file: &Path, host: &HostMounts, paths: &[PathBuf]) -> Result<(), String> {
    let known = read(file).map_err(|error| {
        format!(
            "{} cannot be read ({error}), which tells whether a disk is missing: check that all disks are mounted, and remove that file",
            file.display()
        )
    })?;
    let (mut gone, mut changes) = (None::<String>, Vec::new());
    for path in paths {
        let was = known.iter().find(|(own, _)| own == path).map(|(_, at)| at);
        if let Some((at, kind)) = was.filter(|mount| !host.has(mount)) {
            let (path, at) = (path.display(), at.display());
            gone.get_or_insert(format!(
                "{path} was on a file system of the type {kind} at {at}, which is not mounted: mount it. If the files are on this disk now, run `rswarm volume adopt {path} NODE` with this node"
            ));
        } else if let Some((at, table)) = host.awaited_by(path) {
            let (path, at, table) = (path.display(), at.display(), table.display());
            gone.get_or_insert(format!(
                "{path} has no files, and {table} has a file system at {at}, which is not mounted: mount it, or remove its line"
            ));
        } else if let Some(at) = host.behind(path).filter(|at| was != Some(at)) {
            changes.push((path.clone(), Some(at)));
        }
    }
    // A full disk must not stop a service whose files are in their place.
    if !changes.is_empty()
        && let Err(error) = write(file, changes)
    {
        tracing::warn!(%error, "cannot write {}", file.display());
    }
    gone.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(mounts: &[(&Path, &str)]) -> HostMounts {
        let table = || {
            let entry = |(at, kind): &(&Path, &str)| {
                let mounted = FileSystem {
                    device: "0:1".into(),
                    kind: (*kind).into(),
                    is_closed: false,
                };
                (at.to_path_buf(), mounted)
            };
            mounts.iter().map(entry).collect()
        };
        HostMounts {
            all: table(),
            servers: FileServers::among(table()),
            declared: BTreeMap::new(),
        }
    }

    #[test]
    fn a_path_waits_for_the_mount_on_which_it_was_until_it_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let (file, nas) = (root.join("known.json"), root.join("nas"));
        fs::create_dir(&nas).unwrap();
        for (path, kind) in [(nas.clone(), "ext4"), (nas.join("db"), "nfs4")] {
            let passes =
                |mounts: &[(&Path, &str)]| check(&file, &host(mounts), std::slice::from_ref(&path)).is_ok();
            assert!(passes(&[]), "a first start before the mount");
            assert!(passes(&[(&nas, kind)]));
            assert!(!passes(&[]) && !passes(&[(&nas, "autofs")]) && !passes(&[(&root, "ext4")]));
            assert!(!passes(&[(&nas, "xfs")]), "a disk in place of {kind}");
            assert!(passes(&[(&nas, kind)]));
            let is_missing = |mounts: &[(&Path, &str)]| missing_mounts(&file, host(mounts))(&path);
            assert!(is_missing(&[]) && !is_missing(&[(&nas, kind)]));
            write(&file, vec![(path.clone(), None)]).unwrap();
            assert!(passes(&[]));
        }
        fs::write(&file, "[").unwrap();
        assert!(check(&file, &host(&[]), &[nas]).is_err());
    }

    #[test]
    fn an_empty_path_that_no_task_has_used_waits_for_its_mount_in_fstab() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let (file, disk) = (root.join("known.json"), root.join("disk"));
        let path = disk.join("db");
        fs::create_dir(&disk).unwrap();
        let waits = |line: &str, mounts: &[(&Path, &str)]| {
            let mut host = host(mounts);
            let fstab = root.join("fstab");
            fs::write(&fstab, line.replace("AT", disk.to_str().unwrap())).unwrap();
            host.declared = declared_in(&[&fstab]);
            let waits = check(&file, &host, std::slice::from_ref(&path)).is_err();
            assert_eq!(missing_mounts(&file, host)(&path), waits, "{line}");
            write(&file, vec![(path.clone(), None)]).unwrap();
            waits
        };
        let line = "/dev/sdb AT ext4 nofail 0 2";
        assert!(waits(line, &[]) && waits("nas:/shop AT/ nfs", &[(&root, "ext4")]));
        assert!(!waits(line, &[(&disk, "ext4")]) && !waits(line, &[(&disk, "autofs")]));
        for other in [
            "#/dev/sdb AT ext4 defaults",
            "/dev/sdb AT ext4 ro,noauto",
            "/dev/sdb AT2 ext4 defaults",
            "/dev/sda / ext4 defaults",
            "/dev/sdc none swap sw",
            "tmpfs AT tmpfs defaults",
            "broken",
        ] {
            assert!(!waits(other, &[]), "{other}");
        }
        fs::create_dir(&path).unwrap();
        assert!(waits(line, &[]));
        fs::write(path.join("rows"), "copied").unwrap();
        assert!(!waits(line, &[]));
    }

    #[test]
    fn an_empty_path_waits_for_a_mount_that_the_host_had_at_the_upgrade() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let (data, tank) = (root.join("data"), root.join("tank"));
        fs::create_dir(&data).unwrap();
        let table = data.join("mounts-at-upgrade");
        let mounts = "tank AT/tank zfs rw 0 0\nnas:/a AT/data/volumes/a nfs4 rw 0 0\n\
                      overlay AT/merged overlay rw 0 0\n/dev/sdb /run/media/stick vfat rw 0 0";
        store_once(&table, &mounts.replace("AT", root.to_str().unwrap())).unwrap();
        // The next boot lacks the disk, and even its mount point.
        store_once(&table, "/dev/sda / ext4 rw 0 0").unwrap();
        assert_eq!(
            declared_in(&[&table]),
            BTreeMap::from([(tank.clone(), table.clone())])
        );
        let start = |path: PathBuf, mounts: &[(&Path, &str)]| {
            let mut host = host(mounts);
            host.declared = declared_in(&[&table]);
            check(&data.join("known.json"), &host, &[path])
        };
        let why = start(tank.join("db"), &[]).unwrap_err();
        assert!(why.contains("mounts-at-upgrade has a file system at"), "{why}");
        assert_eq!(start(root.join("new"), &[]), Ok(()));
        assert_eq!(start(tank.join("db"), &[(&tank, "zfs")]), Ok(()));
        fs::write(&table, "").unwrap();
        assert_eq!(start(tank.join("other"), &[]), Ok(()));
    }

    #[test]
    fn the_oldest_paths_are_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("known.json");
        let entry = |number: usize| {
            (
                PathBuf::from(format!("/mnt/{number}")),
                Some((PathBuf::from("/mnt"), "ext4".to_owned())),
            )
        };
        write(&file, (0..=PATHS_MAX).map(entry).collect()).unwrap();
        let known = read(&file).unwrap();
        assert_eq!((known.len(), &known[0].0), (PATHS_MAX, &entry(PATHS_MAX).0));
    }
}

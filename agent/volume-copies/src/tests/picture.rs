//! Makes random folders, and describes folders with the standard library alone.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use causes::AnyError;
use rustix::fs::{self as sys, CWD, FallocateFlags, FileType, Mode, XattrFlags};

use crate::error::Result;
use crate::{
    CopyLabel, CopyProgress, CopySource, FolderScanner, Freezer, GroupRenewal, RenewReport, Replica,
    WholeCopy,
};

pub(super) const MIB: usize = 1 << 20;

pub(super) fn renew_mirrors(
    group: &mut [(&Path, &mut Replica)],
    writers: &mut dyn Freezer,
    limit: Duration,
    progress: &CopyProgress,
) -> Result<RenewReport> {
    GroupRenewal::prepare(group, progress)?.run(writers, limit, progress)
}

pub(super) fn idle() -> CopyProgress {
    CopyProgress::default()
}

pub(super) fn label(at_ms: u64) -> CopyLabel {
    CopyLabel { epoch: 1, at_ms }
}

pub(super) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Bytes that do not compress.
pub(super) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new()
        .update(&seed.to_le_bytes())
        .finalize_xof()
        .fill(&mut bytes);
    bytes
}

pub(super) fn write_at(path: &Path, offset: usize, data: &[u8]) {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .unwrap();
    file.write_all_at(data, offset as u64).unwrap();
}

pub(super) fn punch(path: &Path, offset: usize, length: usize) {
    let file = File::options().write(true).open(path).unwrap();
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    sys::fallocate(file, flags, offset as u64, length as u64).unwrap();
}

/// Returns when no file that exists is young.
pub(super) fn let_files_age() {
    let began = Instant::now();
    while began.elapsed() < crate::walk::YOUNG + Duration::from_millis(10) {
        std::thread::yield_now();
    }
}

pub(super) fn names(root: &Path) -> Vec<PathBuf> {
    let mut all = vec![root.to_owned()];
    if fs::symlink_metadata(root).unwrap().is_dir() {
        all.extend(
            fs::read_dir(root)
                .unwrap()
                .flat_map(|name| names(&name.unwrap().path())),
        );
    }
    all.sort();
    all
}

/// One line for each name, with everything that a copy must keep.
pub(super) fn picture(root: &Path) -> Vec<String> {
    let mut first_names = BTreeMap::new();
    let describe = |path: PathBuf| {
        let (status, name) = (
            fs::symlink_metadata(&path).unwrap(),
            path.strip_prefix(root).unwrap().to_owned(),
        );
        let first = first_names.entry(status.ino()).or_insert(name.clone());
        let (mut list, mut value) = ([0; 1024], [0; 1024]);
        let length = sys::llistxattr(&path, &mut list[..]).unwrap();
        let attributes: BTreeMap<_, _> = (list[..length]
            .split(|byte| *byte == 0)
            .filter(|key| !key.is_empty() && !key.starts_with(b"trusted.SGI_ACL_")))
        .map(|key| {
            (
                key,
                sys::lgetxattr(&path, key, &mut value[..]).map(|length| value[..length].to_vec()),
            )
        })
        .collect();
        let data = status.is_file().then(|| blake3::hash(&fs::read(&path).unwrap()));
        let properties = (
            status.mode(),
            status.uid(),
            status.gid(),
            status.mtime(),
            status.mtime_nsec(),
            status.rdev(),
        );
        format!(
            "{name:?} = {first:?} {properties:?} {attributes:?} {data:?} {:?}",
            fs::read_link(&path).ok()
        )
    };
    names(root).into_iter().map(describe).collect()
}

#[track_caller]
pub(super) fn assert_same(a: &Path, b: &Path, what: &str) {
    let (a, b) = (picture(a), picture(b));
    assert_eq!(a.iter().zip(&b).find(|(a, b)| a != b), None, "{what}");
    assert_eq!(a.len(), b.len(), "{what}");
}

/// An ACL that names this user.
pub(super) fn acl(user: u8) -> Vec<u8> {
    let rules = [(1, 7, 255), (2, 5, user), (4, 5, 255), (16, 7, 255), (32, 0, 255)];
    let rules = rules.map(|(tag, bits, id)| [tag, 0, bits, 0, id, 0, 0, 0]);
    [&[2, 0, 0, 0], rules.as_flattened()].concat()
}

pub(super) struct Dice(pub u64);

impl Dice {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % end
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    /// A number at or near the border of a page, a block or a segment.
    fn offset(&mut self) -> usize {
        self.pick(&[0, 0, 4096, 16 << 10, 16 << 10, 80 << 10, 4 * MIB]) + self.pick(&[0, 0, 1, 4095, 16383])
    }

    /// Makes random changes. With few names, one name often changes its type.
    pub(super) fn change(&mut self, root: &Path, count: usize) {
        for _ in 0..count {
            let all = names(root);
            let of_kind = |is: fn(&fs::Metadata) -> bool| -> Vec<_> {
                all.iter()
                    .filter(|path| is(&fs::symlink_metadata(path).unwrap()))
                    .cloned()
                    .collect()
            };
            let name: &[u8] = self.pick(&[&b"a"[..], b"a.b", b"a-", b"b", b"\xff\n", b"\x01"]);
            let new = self
                .pick(&of_kind(fs::Metadata::is_dir))
                .join(OsStr::from_bytes(name));
            let (any, files) = (self.pick(&all), of_kind(fs::Metadata::is_file));
            match self.below(3) {
                0 if !files.is_empty() => {
                    let file = self.pick(&files);
                    self.change_data(&file);
                }
                1 => self.change_properties(&any),
                _ => self.change_name(&new, &any),
            }
        }
    }

    pub(super) fn change_data(&mut self, file: &Path) {
        let (offset, length) = (self.offset(), self.pick(&[1, 4096, 16 << 10, 70_000]));
        match self.below(5) {
            0 => File::options()
                .write(true)
                .open(file)
                .unwrap()
                .set_len(offset as u64)
                .unwrap(),
            1 => punch(file, offset, length),
            2 => write_at(file, offset, &vec![0; length]),
            _ => write_at(file, offset, &noise(self.0, length)),
        }
    }

    /// The kernel refuses some of these for some types, and that is no matter.
    fn change_properties(&mut self, path: &Path) {
        let capability = [&[1, 0, 0, 2, 0, 4][..], &[0; 14]].concat();
        let (key, value) = self.pick(&[
            ("user.a", b"1".to_vec()),
            ("user.a", Vec::new()),
            ("trusted.b", b"2".to_vec()),
            ("security.capability", capability),
            ("system.posix_acl_access", acl(7)),
            ("system.posix_acl_default", acl(8)),
        ]);
        match self.below(6) {
            0 => drop(lchown(
                path,
                Some(self.pick(&[0, 999, 70_000])),
                Some(self.pick(&[0, 5])),
            )),
            1 if !path.is_symlink() => {
                let mode = self.pick(&[0o700, 0o6755, 0o1777, 0o2770, if is_root() { 0 } else { 0o711 }]);
                fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
            }
            2 => {
                let time = sys::Timespec {
                    tv_sec: self.pick(&[-5, 0, 1 << 30]),
                    tv_nsec: 123_456_789,
                };
                let times = sys::Timestamps {
                    last_access: time,
                    last_modification: time,
                };
                sys::utimensat(CWD, path, &times, sys::AtFlags::SYMLINK_NOFOLLOW).unwrap();
            }
            3 => _ = sys::lremovexattr(path, key),
            _ => _ = sys::lsetxattr(path, key, &value, XattrFlags::empty()),
        }
    }

    fn change_name(&mut self, new: &Path, other: &Path) {
        let _ = fs::remove_file(new).or_else(|_| fs::remove_dir_all(new));
        match self.below(12) {
            0 | 1 => fs::create_dir(new).unwrap(),
            2 => symlink(self.pick(&["a", "..", "missing/x"]), new).unwrap(),
            3..=5 => drop(fs::hard_link(other, new)),
            6 => drop(fs::rename(other, new)),
            7 => {
                // No driver has this number, which is reserved for examples in documentation.
                let kind = self.pick(&[FileType::Fifo, FileType::Socket, FileType::CharacterDevice]);
                let _ = sys::mknodat(CWD, new, kind, Mode::RWXU, sys::makedev(42, 1));
            }
            8 => {}
            _ => fs::write(new, noise(self.0, self.pick(&[0, 64, 16 << 10, 50_000]))).unwrap(),
        }
    }
}

/// Stands for the containers of a group. `last_write` runs just before the pause.
pub(super) struct Writers<F> {
    pub labels: Vec<CopyLabel>,
    pub last_write: F,
    pub thawed: Result<Duration, String>,
    pub calls: Vec<&'static str>,
}

impl<F: FnMut()> Writers<F> {
    pub(super) fn new(labels: &[CopyLabel], last_write: F) -> Self {
        Self {
            labels: labels.to_vec(),
            last_write,
            thawed: Ok(Duration::ZERO),
            calls: Vec::new(),
        }
    }
}

impl<F: FnMut()> Freezer for Writers<F> {
    fn freeze(&mut self) -> Result<Vec<CopyLabel>, AnyError> {
        (self.last_write)();
        self.calls.push("freeze");
        Ok(self.labels.clone())
    }

    fn thaw(&mut self) -> Result<Duration, AnyError> {
        self.calls.push("thaw");
        Ok(self.thawed.clone()?)
    }
}

/// A folder with `live`, and the places for its copies.
pub(super) struct Site {
    pub root: PathBuf,
    pub live: PathBuf,
    _removed: Option<tempfile::TempDir>,
}

impl Site {
    pub(super) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_owned();
        Self {
            _removed: Some(folder),
            ..Self::at(&root)
        }
    }

    pub(super) fn at(root: &Path) -> Self {
        fs::create_dir_all(root.join("live")).unwrap();
        Self {
            root: root.to_owned(),
            live: root.join("live"),
            _removed: None,
        }
    }

    pub(super) fn replica(&self, name: &str) -> Replica {
        Replica::open(&self.root.join(name)).unwrap()
    }

    pub(super) fn scanner(&self) -> FolderScanner {
        FolderScanner::new(&self.live, &self.root)
    }

    /// The live folder as a source, and its contents under the label `at`.
    pub(super) fn sealed(&self, at: u64) -> (CopySource, WholeCopy) {
        let source = self.scanner().scan_sealed(&idle()).unwrap();
        let checksum = source.checksum();
        (
            source,
            WholeCopy {
                label: label(at),
                checksum,
            },
        )
    }

    /// A replica with the present contents of the live folder.
    pub(super) fn pulled(&self, name: &str, at: u64) -> Replica {
        let ((source, wanted), mut replica) = (self.sealed(at), self.replica(name));
        replica.pull(&source, Some(&wanted), &idle()).unwrap();
        replica
    }

    pub(super) fn renew(
        &self,
        mirror: &mut Replica,
        at: u64,
        last_write: impl FnMut(),
    ) -> Result<RenewReport> {
        let mut writers = Writers::new(&[label(at)], last_write);
        renew_mirrors(
            &mut [(&self.live, mirror)],
            &mut writers,
            Duration::from_secs(60),
            &idle(),
        )
    }
}

/// Runs the test `name` again in a child process, with `FAILPOINTS`, in the folder `root`. `own_mounts`: it may mount file systems.
pub(super) fn run_child(name: &str, root: &Path, failpoints: &str, own_mounts: bool) -> std::process::Output {
    let mut command = std::process::Command::new(if own_mounts { "unshare" } else { "env" });
    command
        .args(own_mounts.then_some("--mount"))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", name]);
    command
        .env("COPIES_TEST_ROOT", root)
        .env("FAILPOINTS", failpoints)
        .output()
        .unwrap()
}

/// The folder of [`run_child`], if this is the child.
pub(super) fn child_root() -> Option<PathBuf> {
    std::env::var_os("COPIES_TEST_ROOT").map(PathBuf::from)
}

/// Runs the body of the calling test where it can mount. Without root it does nothing.
pub(super) fn with_own_mounts(body: impl FnOnce(Site)) {
    if let Some(root) = child_root() {
        body(Site::at(&root));
    } else if is_root() {
        let output = run_child(
            std::thread::current().name().unwrap(),
            &Site::new().root,
            "",
            true,
        );
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            text.contains("1 passed"),
            "{text}{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

pub(super) fn mount_memory(folder: &Path, size: &std::ffi::CStr) {
    fs::create_dir_all(folder).unwrap();
    rustix::mount::mount("none", folder, "tmpfs", rustix::mount::MountFlags::empty(), size).unwrap();
}

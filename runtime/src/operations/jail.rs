//! Runs a program of the host on a folder that nobody trusts: without root, and without other files or programs of the host.
//!
//! The arguments are `PROGRAM FOLDER PLACE [SOURCE TARGET]... -- ARGUMENTS`. The folder appears at `PLACE`, and the content of each
//! `SOURCE` covers the file `TARGET` in it. No `TARGET` may lead through a link. The caller limits time and output, and
//! starts the process in a network namespace of its own. The standard input becomes the file `/dev/stdin`.

use std::fs;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::CWD;
use rustix::mount::{MountAttrFlags, MountFlags, MountPropagationFlags};

use crate::filesystem::mounts::{Step, at, attach, file_system, read_only_view};
use crate::operations::confinement::become_nobody;
use crate::sys;

/// The first argument of the process. `clients/follow/src/checkout/render.rs` starts it.
pub(crate) const ARGUMENT: &str = "__jail";
/// Most bytes of memory. One line of a template can ask for any amount.
const MEMORY_MAX: u64 = 1 << 30;
/// The program, as it sees itself.
const PROGRAM: &str = "/program";

/// Returns only if the program cannot start.
pub(crate) fn main() -> i32 {
    let words = Vec::from_iter(std::env::args().skip(2));
    let mut parts = words.splitn(2, |word| word == "--");
    let (Some([program, folder, place, covers @ ..]), Some(arguments)) = (parts.next(), parts.next()) else {
        return 125;
    };
    let why = enter(program, folder, place, covers).err().unwrap_or_else(|| {
        let error = Command::new(PROGRAM).arg0(program).args(arguments).exec();
        format!("cannot run {program} without the other files of the host: {error}: install the program itself, not a script or a snap")
    });
    eprintln!("{why}");
    125
}

/// The loader and the C library, which some builds of Go programs need.
fn libraries() -> Vec<String> {
    let cpu = std::env::consts::ARCH;
    let mut paths = vec![
        "/lib64/ld-linux-x86-64.so.2".to_owned(),
        "/lib/ld-linux-aarch64.so.1".to_owned(),
        format!("/lib/ld-musl-{cpu}.so.1"),
    ];
    for folder in [format!("/lib/{cpu}-linux-gnu").as_str(), "/lib64", "/usr/lib"] {
        let names = ["libc.so.6", "libdl.so.2", "libpthread.so.0", "libresolv.so.2"];
        paths.extend(names.map(|name| format!("{folder}/{name}")));
    }
    paths.retain(|path| Path::new(path).exists());
    paths
}

/// Shows a file of the host at `target` below the working folder.
fn show(source: &str, target: &str) -> Step {
    let target = format!(".{target}");
    fs::create_dir_all(Path::new(&target).with_file_name("")).map_err(at("create a folder"))?;
    fs::write(&target, "").map_err(at("create a mount point"))?;
    let view = read_only_view(Path::new(source)).map_err(at(format!("mount {source}")))?;
    attach(view.as_fd(), CWD, &target)
}

fn enter(program: &str, folder: &str, place: &str, covers: &[String]) -> Step {
    sys::umask(0o022);
    fs::write("/proc/self/oom_score_adj", "1000").map_err(at("set the OOM score"))?;
    sys::unshare(libc::CLONE_NEWNS | libc::CLONE_NEWIPC).map_err(at("create the namespaces"))?;
    let alone = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    rustix::mount::mount_change("/", alone).map_err(at("separate the mounts from the host"))?;
    let view = read_only_view(Path::new(folder)).map_err(at("mount the folder"))?;
    let root = file_system("tmpfs", &[("mode", "755")], MountAttrFlags::MOUNT_ATTR_NOEXEC)?;
    attach(root.as_fd(), CWD, folder)?;
    rustix::process::fchdir(root.as_fd()).map_err(at("enter the new root"))?;
    let place = format!(".{place}");
    fs::create_dir(&place).map_err(at("create a mount point"))?;
    attach(view.as_fd(), CWD, &place)?;
    let flags =
        MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOEXEC | MountFlags::NOSUID | MountFlags::NODEV;
    rustix::mount::mount_remount(place.as_str(), flags, "")
        .map_err(at("forbid the programs of the folder"))?;
    for (number, [source, target]) in covers.as_chunks::<2>().0.iter().enumerate() {
        let copy = format!("cover-{number}");
        fs::read(source)
            .and_then(|data| fs::write(&copy, data))
            .map_err(at(format!("copy {target}")))?;
        rustix::mount::mount_bind(copy, format!(".{target}")).map_err(at(format!("cover {target}")))?;
    }
    let input = std::io::read_to_string(std::io::stdin()).map_err(at("read the input"))?;
    fs::create_dir("dev")
        .and_then(|()| fs::write("dev/stdin", input))
        .and_then(|()| fs::write("dev/null", ""))
        .map_err(at("write the input"))?;
    show(program, PROGRAM)?;
    libraries().iter().try_for_each(|path| show(path, path))?;
    sys::close_on_exec_from(3).map_err(at("close the files of the caller"))?;
    rustix::process::chroot(".").map_err(at("replace the root"))?;
    sys::set_rlimit(0, libc::RLIMIT_DATA as _, MEMORY_MAX, MEMORY_MAX).map_err(at("limit the memory"))?;
    sys::set_rlimit(0, libc::RLIMIT_CORE as _, 0, 0).map_err(at("forbid core files"))?;
    become_nobody().map_err(|error| error.to_string())?;
    // A change of the user clears this signal.
    sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64).map_err(at("tie the process to its caller"))
}

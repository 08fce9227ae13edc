//! The floor of the benchmarks: the minimal work for starting a container on this kernel. That is clone3 into the
//! same namespaces, the same cgroups, an overlay of the same layer as root, the same seccomp filter, and exec.
//!
//! The floor mounts no /proc and hides no files. On request, a floor container also gets all files and mounts of a
//! container of the runtime, and a network interface with an address. In both cases, no capabilities are dropped
//! and there is neither a shim nor a log. The difference between the runtime and the floor is therefore the cost of
//! these features. Only a single-threaded program can launch a floor container, because clone3 is used like fork.

mod furnish;

use std::ffi::CString;
use std::fs;
use std::io::{Read, Write};
use std::os::fd::{FromRawFd, RawFd};
use std::path::{Path, PathBuf};

/// A running floor container.
pub(crate) struct Floor {
    pid: i32,
    cgroups: Vec<PathBuf>,
}

/// Starts a floor container and returns after its program runs. `root` is a folder that does not exist yet. If
/// `whole` is true, the container has everything that a container of the runtime has.
pub(crate) fn launch(root: &Path, layer: &Path, whole: bool) -> Floor {
    let name = format!(
        "rswarm-floor-{}-{}",
        std::process::id(),
        root.file_name().unwrap().display()
    );
    let controllers = ["cpu", "cpuacct", "memory", "pids", "blkio", "devices"];
    let cgroups: Vec<PathBuf> = (controllers.iter().take(if whole { 6 } else { 4 }))
        .map(|c| Path::new("/sys/fs/cgroup").join(c))
        .filter(|c| c.is_dir())
        .map(|c| c.join(&name))
        .collect();
    cgroups.iter().for_each(|c| fs::create_dir(c).unwrap());
    for folder in ["upper", "work", "merged"] {
        fs::create_dir_all(root.join(folder)).unwrap();
    }
    let options = CString::new(format!(
        "lowerdir={},upperdir={u}/upper,workdir={u}/work,index=off",
        layer.display(),
        u = root.display()
    ))
    .unwrap();
    let merged = CString::new(root.join("merged").display().to_string()).unwrap();
    let ((runs, its_end), (its_go, mut go)) = (pipe(), pipe());
    let mut args = libc::clone_args {
        flags: (libc::CLONE_NEWPID
            | libc::CLONE_NEWNS
            | libc::CLONE_NEWNET
            | libc::CLONE_NEWIPC
            | libc::CLONE_NEWUTS) as u64,
        pidfd: 0,
        child_tid: 0,
        parent_tid: 0,
        exit_signal: libc::SIGCHLD as u64,
        stack: 0,
        stack_size: 0,
        tls: 0,
        set_tid: 0,
        set_tid_size: 0,
        cgroup: 0,
    };
    // SAFETY: one thread, no CLONE_VM: the child is a copy, as after fork; the struct has its size.
    let pid = unsafe {
        libc::syscall(
            libc::SYS_clone3,
            std::ptr::from_mut(&mut args),
            std::mem::size_of::<libc::clone_args>(),
        )
    };
    if pid == 0 {
        for cgroup in &cgroups {
            fs::write(cgroup.join("cgroup.procs"), "0").unwrap();
        }
        if whole {
            drop(go);
            let _ = (&its_go).read(&mut [0]);
            address();
        }
        become_sleep(&merged, &options, if whole { Some(&cgroups) } else { None });
    }
    let pid = i32::try_from(pid).unwrap();
    assert!(pid > 0, "clone3: {}", std::io::Error::last_os_error());
    drop((its_end, its_go));
    if whole {
        link(pid);
        go.write_all(&[1]).unwrap();
    }
    // exec closes the end of the pipe in the child.
    let _ = (&runs).read_to_end(&mut Vec::new());
    Floor { pid, cgroups }
}

impl Floor {
    /// Kills the container. The assertion detects a program that never ran: it has exited with a code instead of
    /// dying by the signal.
    pub(crate) fn end(self) {
        // SAFETY: the child is ours and not yet waited for.
        unsafe {
            let mut status = 0;
            libc::kill(self.pid, libc::SIGKILL);
            libc::waitpid(self.pid, &raw mut status, 0);
            assert!(libc::WIFSIGNALED(status), "the floor's program did not run");
        }
        for cgroup in &self.cgroups {
            fs::remove_dir(cgroup).unwrap();
        }
    }
}

/// Returns the reading and the writing end of a pipe.
fn pipe() -> (fs::File, fs::File) {
    let mut ends: [RawFd; 2] = [0; 2];
    // SAFETY: room for two descriptors, which nobody else owns.
    unsafe {
        assert_eq!(libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC), 0);
        (fs::File::from_raw_fd(ends[0]), fs::File::from_raw_fd(ends[1]))
    }
}

/// Sets up the container in the child process and executes `sleep`.
fn become_sleep(merged: &CString, options: &CString, furnished: Option<&Vec<PathBuf>>) -> ! {
    let filter: Vec<libc::sock_filter> = runtime::default_filter()
        .into_iter()
        .map(|(code, jt, jf, k)| libc::sock_filter { code, jt, jf, k })
        .collect();
    let program = libc::sock_fprog {
        len: u16::try_from(filter.len()).unwrap(),
        filter: filter.as_ptr().cast_mut(),
    };
    let argv = [c"/bin/sleep".as_ptr(), c"600".as_ptr(), std::ptr::null()];
    // SAFETY: every text ends with a zero and lives until exec; the filter has the length it says.
    unsafe {
        let none = std::ptr::null::<libc::c_void>();
        let steps = [
            libc::unshare(libc::CLONE_NEWCGROUP),
            libc::sethostname(c"floor".as_ptr(), 5),
            libc::mount(
                c"none".as_ptr(),
                c"/".as_ptr(),
                std::ptr::null(),
                libc::MS_REC | libc::MS_PRIVATE,
                none,
            ),
            libc::mount(
                c"overlay".as_ptr(),
                merged.as_ptr(),
                c"overlay".as_ptr(),
                0,
                options.as_ptr().cast(),
            ),
            libc::chdir(merged.as_ptr()),
            furnished.map_or(0, |cgroups| {
                furnish::furnish(cgroups);
                0
            }),
            i32::try_from(libc::syscall(libc::SYS_pivot_root, c".".as_ptr(), c".".as_ptr())).unwrap(),
            libc::umount2(c".".as_ptr(), libc::MNT_DETACH),
            libc::chdir(c"/".as_ptr()),
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
            libc::prctl(
                libc::PR_SET_SECCOMP,
                libc::SECCOMP_MODE_FILTER,
                std::ptr::from_ref(&program),
            ),
        ];
        if steps.iter().all(|s| *s == 0) {
            libc::execv(argv[0], argv.as_ptr());
        }
        libc::_exit(1);
    }
}

/// Creates a veth pair and enables the interface on the host; the other one becomes "eth0" of the process.
fn link(pid: i32) {
    let here = format!("f{pid}\0");
    let interface = |up: u32| [0, 0, up, up].map(u32::to_ne_bytes).concat();
    let peer = [
        interface(0),
        attribute(3, b"eth0\0"),
        attribute(19, &pid.to_ne_bytes()),
    ]
    .concat();
    let kind = [attribute(1, b"veth\0"), attribute(2, &attribute(1, &peer))].concat();
    let pair = [interface(0), attribute(3, here.as_bytes()), attribute(18, &kind)].concat();
    request(16, 0x605, &pair);
    request(16, 5, &[interface(1), attribute(3, here.as_bytes())].concat());
}

/// Gives eth0 of the current namespace an address and enables it.
fn address() {
    // SAFETY: the name ends with a zero.
    let index = unsafe { libc::if_nametoindex(c"eth0".as_ptr()) };
    let address = [10, 200, 0, 2];
    // AF_INET with a prefix of 32 bits.
    let head = [&[2, 32, 0, 0][..], &index.to_ne_bytes()].concat();
    request(
        20,
        0x605,
        &[head, attribute(2, &address), attribute(1, &address)].concat(),
    );
    request(16, 5, &[0, index, 1, 1].map(u32::to_ne_bytes).concat());
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let len = u16::try_from(value.len() + 4).unwrap();
    let mut bytes = [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Sends a request of rtnetlink(7) and checks the reply.
fn request(kind: u16, flags: u16, body: &[u8]) {
    let len = u32::try_from(body.len() + 16).unwrap();
    let message = [
        &len.to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &flags.to_ne_bytes(),
        &[0; 8],
        body,
    ]
    .concat();
    // SAFETY: a new socket that nobody else owns.
    let mut socket = unsafe {
        let raw = libc::socket(libc::AF_NETLINK, libc::SOCK_RAW | libc::SOCK_CLOEXEC, 0);
        fs::File::from_raw_fd(raw)
    };
    socket.write_all(&message).unwrap();
    let mut answer = [0; 4096];
    let read = socket.read(&mut answer).unwrap();
    assert!(
        read >= 20 && answer[16..20] == [0; 4],
        "request {kind}: {answer:?}"
    );
}

//! System calls that the rustix library does not offer. Each function makes one call and takes no decisions.

pub(crate) mod arguments;
pub(crate) mod bpf;
pub(crate) mod clock;
pub(crate) mod loopback;
pub(crate) mod oci;

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags};
use rustix::thread::{CapabilitySet, CapabilitySets};

fn check(result: libc::c_long) -> io::Result<libc::c_long> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

/// Tells in which process `clone` returned, because both processes continue at the same place.
pub(crate) enum Cloned {
    /// The parent process, with the PID of the child and a pidfd for it.
    Parent(i32, OwnedFd),
    /// The new child process.
    Child,
}

/// Creates a child process in new namespaces (clone3(2)). Like fork(2), it returns in both processes. With the flag
/// `CLONE_PARENT`, the new process is a child of the caller's parent.
pub(crate) fn clone_into(namespaces: u64) -> io::Result<Cloned> {
    let mut pidfd: libc::c_int = -1;
    let mut args = libc::clone_args {
        flags: namespaces | libc::CLONE_PIDFD as u64,
        pidfd: std::ptr::from_mut(&mut pidfd) as u64,
        child_tid: 0,
        parent_tid: 0,
        // A child of the caller's parent inherits this signal, and the kernel accepts no other value.
        exit_signal: if namespaces & libc::CLONE_PARENT as u64 == 0 {
            libc::SIGCHLD as u64
        } else {
            0
        },
        stack: 0,
        stack_size: 0,
        tls: 0,
        set_tid: 0,
        set_tid_size: 0,
        cgroup: 0,
    };
    // SAFETY: without CLONE_VM the child has a copy of our memory and its own stack (stack 0 is allowed then), so it
    // may go on in Rust; only one-threaded processes (shim, exec helper, init) call this, so no lock is held by a
    // thread that the child lacks. `pidfd` lives until the call returned; the size is that of the struct.
    let pid = check(unsafe {
        libc::syscall(
            libc::SYS_clone3,
            std::ptr::from_mut(&mut args),
            std::mem::size_of::<libc::clone_args>(),
        )
    })?;
    if pid == 0 {
        return Ok(Cloned::Child);
    }
    // SAFETY: the kernel stored a new descriptor there that nobody else owns.
    let fd = unsafe { OwnedFd::from_raw_fd(pidfd) };
    Ok(Cloned::Parent(i32::try_from(pid).unwrap_or(-1), fd))
}

/// Creates a child process (fork(2)). Returns its PID, and `None` in the child. Unlike [`clone_into`], this also works under the
/// system call filter of containers.
pub(crate) fn fork() -> io::Result<Option<i32>> {
    // SAFETY: only the spawner and the init process of a container call this. They have one thread, so no other thread holds a lock.
    let pid = check(libc::c_long::from(unsafe { libc::fork() }))?;
    Ok((pid > 0).then(|| i32::try_from(pid).unwrap_or(-1)))
}

/// Number of the descriptor that a process passes to the program that replaces it.
const PASSED: RawFd = 3;

/// Passes a descriptor to the program that replaces this process. There, [`passed_on`] returns it.
pub(crate) fn pass_on(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: both calls take integers. The number may belong to another descriptor, which this process no longer uses.
    let done = unsafe {
        if fd.as_raw_fd() == PASSED {
            libc::fcntl(PASSED, libc::F_SETFD, 0)
        } else {
            libc::dup2(fd.as_raw_fd(), PASSED)
        }
    };
    check(libc::c_long::from(done)).map(drop)
}

/// Returns the descriptor that was passed to this program with [`pass_on`]. Call this once, before the program opens files.
pub(crate) fn passed_on() -> OwnedFd {
    // SAFETY: nobody else owns the descriptor. If it is not open, its use returns an error.
    let fd = unsafe { OwnedFd::from_raw_fd(PASSED) };
    let _ = rustix::io::fcntl_setfd(&fd, rustix::io::FdFlags::CLOEXEC);
    fd
}

/// Opens a descriptor for the process with this PID (pidfd_open(2)).
pub(crate) fn pidfd_open(pid: u32) -> io::Result<OwnedFd> {
    let pid = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(rustix::io::Errno::INVAL)?;
    Ok(rustix::process::pidfd_open(pid, PidfdFlags::empty())?)
}

/// Copies the file descriptor `number` of another process into this process (pidfd_getfd(2)).
pub(crate) fn pidfd_getfd(pidfd: BorrowedFd<'_>, number: RawFd) -> io::Result<OwnedFd> {
    Ok(rustix::process::pidfd_getfd(
        pidfd,
        number,
        PidfdGetfdFlags::empty(),
    )?)
}

/// Sends a signal to the process of a pidfd (pidfd_send_signal(2)).
pub(crate) fn pidfd_signal(pidfd: BorrowedFd<'_>, signal: i32) -> io::Result<()> {
    // SAFETY: takes integers and a null pointer, which means "as kill(2) would".
    check(unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_raw_fd(),
            signal,
            std::ptr::null::<libc::c_void>(),
            0,
        )
    })?;
    Ok(())
}

/// Moves this process into existing namespaces (setns(2)). `kinds` are the `CLONE_NEW…` flags of the namespaces to
/// join.
pub(crate) fn setns(fd: BorrowedFd<'_>, kinds: i32) -> io::Result<()> {
    // SAFETY: takes two integers; changes namespaces of the calling thread only.
    check(libc::c_long::from(unsafe { libc::setns(fd.as_raw_fd(), kinds) }))?;
    Ok(())
}

/// Moves this process into new namespaces (unshare(2)). `kinds` are their `CLONE_NEW…` flags.
pub(crate) fn unshare(kinds: i32) -> io::Result<()> {
    // SAFETY: takes an integer; changes namespaces of the calling thread only.
    check(libc::c_long::from(unsafe { libc::unshare(kinds) }))?;
    Ok(())
}

#[repr(C)]
#[derive(Default)]
struct MountAttr {
    set: u64,
    clear: u64,
    propagation: u64,
    userns: u64,
}

/// Makes a mount read-only. With `recursive`, this includes all mounts below it.
pub(crate) fn mount_read_only(mount: BorrowedFd<'_>, recursive: bool) -> io::Result<()> {
    mount_attributes(mount, recursive, libc::MOUNT_ATTR_RDONLY, 0)
}

/// Sets and clears attributes of a mount (mount_setattr(2)). With `recursive`, this includes all mounts below it.
pub(crate) fn mount_attributes(
    mount: BorrowedFd<'_>,
    recursive: bool,
    set: u64,
    clear: u64,
) -> io::Result<()> {
    let change = MountAttr {
        set,
        clear,
        ..MountAttr::default()
    };
    mount_set(mount, recursive, &change)
}

/// Sets how a mount exchanges later mounts with its original. `kind` is a flag such as `MS_SLAVE`.
pub(crate) fn mount_propagation(mount: BorrowedFd<'_>, recursive: bool, kind: u64) -> io::Result<()> {
    let change = MountAttr {
        propagation: kind,
        ..MountAttr::default()
    };
    mount_set(mount, recursive, &change)
}

/// Maps the owners of a detached mount, and of all mounts below it, into a user namespace. No later mount appears in them.
pub(crate) fn mount_mapped(mount: BorrowedFd<'_>, users: BorrowedFd<'_>) -> io::Result<()> {
    let change = MountAttr {
        set: libc::MOUNT_ATTR_IDMAP,
        propagation: libc::MS_PRIVATE,
        userns: users.as_raw_fd().cast_unsigned().into(),
        ..MountAttr::default()
    };
    mount_set(mount, true, &change)
}

/// Changes the attributes of a mount (mount_setattr(2)).
fn mount_set(mount: BorrowedFd<'_>, recursive: bool, attr: &MountAttr) -> io::Result<()> {
    let flags = libc::AT_EMPTY_PATH | if recursive { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the path is an empty C string, the struct lives through the call, and its size is given.
    check(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            flags,
            std::ptr::from_ref(attr),
            std::mem::size_of::<MountAttr>(),
        )
    })?;
    Ok(())
}

/// Returns the signal that this process gets when its parent process ends; 0: none.
pub(crate) fn parent_death_signal() -> i32 {
    let mut signal = 0;
    // SAFETY: the kernel writes one integer, which lives through the call.
    let got = unsafe { libc::prctl(libc::PR_GET_PDEATHSIG, &raw mut signal) };
    if got < 0 { 0 } else { signal }
}

/// Changes a setting of this process (prctl(2)). `option` is the setting, and `argument` is its new value.
pub(crate) fn prctl(option: i32, argument: u64) -> io::Result<()> {
    // SAFETY: the options used here (no_new_privs, dropping from the bounding set, parent death signal, subreaper)
    // take an integer and change this process only.
    check(libc::c_long::from(unsafe {
        libc::prctl(option, argument, 0, 0, 0)
    }))?;
    Ok(())
}

/// Sets the soft and hard limit of a process for a resource (prlimit(2)). The PID 0 means this process.
pub(crate) fn set_rlimit(pid: i32, resource: u32, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit64 {
        rlim_cur: soft,
        rlim_max: hard,
    };
    // SAFETY: the struct lives through the call, and a null pointer asks for no old value.
    check(unsafe {
        libc::syscall(
            libc::SYS_prlimit64,
            pid,
            resource,
            std::ptr::from_ref(&limit),
            std::ptr::null::<libc::rlimit64>(),
        )
    })?;
    Ok(())
}

/// Changes user, group and supplementary groups of this process, which must have one thread.
pub(crate) fn set_ids(uid: u32, gid: u32, groups: &[u32]) -> io::Result<()> {
    // SAFETY: the list lives through the call and its length is given. The raw calls are used because the C library
    // would signal other threads, of which there are none.
    check(unsafe { libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr()) })?;
    // SAFETY: takes integers.
    check(unsafe { libc::syscall(libc::SYS_setresgid, gid, gid, gid) })?;
    // SAFETY: takes integers.
    check(unsafe { libc::syscall(libc::SYS_setresuid, uid, uid, uid) })?;
    Ok(())
}

/// Sets the user and group with which this thread accesses files (setfsuid(2)). It loses its effective capabilities for files.
pub(crate) fn set_file_ids(id: u32) {
    // SAFETY: both calls take an integer, and report no errors.
    unsafe {
        libc::setfsgid(id);
        libc::setfsuid(id);
    }
}

/// Sets the Linux capabilities of this process (capset(2)). Each bit stands for the capability with this number.
pub(crate) fn set_capabilities(effective: u64, permitted: u64, inheritable: u64) -> io::Result<()> {
    let [effective, permitted, inheritable] =
        [effective, permitted, inheritable].map(CapabilitySet::from_bits_retain);
    Ok(rustix::thread::set_capabilities(
        None,
        CapabilitySets {
            effective,
            permitted,
            inheritable,
        },
    )?)
}

/// Loads a seccomp filter for this process (seccomp(2)), with flags of that call. The process needs `no_new_privs` or
/// CAP_SYS_ADMIN.
pub(crate) fn load_filter(program: &mut [libc::sock_filter], flags: u32) -> io::Result<()> {
    let len = u16::try_from(program.len())
        .map_err(|_| io::Error::other("the filter for system calls is too long"))?;
    let fprog = libc::sock_fprog {
        len,
        filter: program.as_mut_ptr(),
    };
    // SAFETY: program and descriptor live through the call, which copies them.
    check(unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            1, /* SECCOMP_SET_MODE_FILTER */
            flags,
            std::ptr::from_ref(&fprog),
        )
    })?;
    Ok(())
}

/// Lets the process of a command inherit no descriptor but its standard streams.
pub(crate) fn inherit_only_stdio(command: &mut tokio::process::Command) {
    // SAFETY: the closure makes one system call. It allocates nothing and takes no lock.
    unsafe { command.pre_exec(|| close_on_exec_from(3)) };
}

/// Makes every file descriptor from `first` on close automatically when the process runs another program
/// (close_range(2)).
pub(crate) fn close_on_exec_from(first: u32) -> io::Result<()> {
    // SAFETY: takes integers; marks descriptors, closes none.
    check(unsafe {
        libc::syscall(
            libc::SYS_close_range,
            first,
            u32::MAX,
            4, /* CLOSE_RANGE_CLOEXEC */
        )
    })?;
    Ok(())
}

/// Replaces the program of this process (execve(2)). Returns only after an error.
pub(crate) fn exec(program: &CStr, argv: &[CString], env: &[CString]) -> io::Error {
    let list = |words: &[CString]| -> Vec<*const libc::c_char> {
        words
            .iter()
            .map(|w| w.as_ptr())
            .chain([std::ptr::null()])
            .collect()
    };
    let (argv, env) = (list(argv), list(env));
    // SAFETY: both lists end with a null pointer, and their strings live until the call returned.
    unsafe { libc::execve(program.as_ptr(), argv.as_ptr(), env.as_ptr()) };
    io::Error::last_os_error()
}

/// Waits for the end of a child process (waitpid(2)) and returns its PID and raw wait status. Without `block`, returns
/// `None` if no child has ended.
pub(crate) fn wait(pid: i32, block: bool) -> io::Result<Option<(i32, i32)>> {
    let mut status: libc::c_int = 0;
    let flags = if block { 0 } else { libc::WNOHANG };
    loop {
        // SAFETY: `status` lives through the call.
        let got = unsafe { libc::waitpid(pid, &mut status, flags) };
        if got >= 0 {
            return Ok((got > 0).then_some((got, status)));
        }
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
}

/// Converts a raw wait status to an exit code and the signal that ended the process.
pub(crate) fn decode(status: i32) -> (i32, Option<i32>) {
    if libc::WIFSIGNALED(status) {
        let signal = libc::WTERMSIG(status);
        return (128 + signal, Some(signal));
    }
    (libc::WEXITSTATUS(status), None)
}

/// Resets the actions of all signals to their defaults, and unblocks all signals.
pub(crate) fn reset_signals() {
    for signal in 1..=64 {
        // SAFETY: sets a default action; signals that cannot be set answer an error, which does not matter.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
    // SAFETY: an all-zero set is the empty set on Linux; both live through the call.
    unsafe {
        let set: libc::sigset_t = std::mem::zeroed();
        libc::sigprocmask(libc::SIG_SETMASK, &set, std::ptr::null_mut());
    }
}

/// Makes this process ignore a signal.
pub(crate) fn ignore(signal: i32) {
    // SAFETY: sets an action that runs no code.
    unsafe { libc::signal(signal, libc::SIG_IGN) };
}

/// Gives a signal its default action again.
pub(crate) fn stop_ignoring(signal: i32) {
    // SAFETY: sets an action that runs no code.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}

/// Sends a signal to a process (kill(2)).
pub(crate) fn kill(pid: i32, signal: i32) -> io::Result<()> {
    // SAFETY: takes integers.
    check(libc::c_long::from(unsafe { libc::kill(pid, signal) }))?;
    Ok(())
}

/// Sets the permission bits that new files of this process do not get (umask(2)).
pub(crate) fn umask(mask: u32) {
    // SAFETY: takes an integer and cannot fail.
    unsafe { libc::umask(mask) };
}

/// Size in bytes of the signal set that the kernel expects.
const SIGNALS: usize = size_of::<u64>();

/// Blocks all signals of this process (rt_sigprocmask(2)), so that [`next_signal`] can receive them.
pub(crate) fn block_signals() -> io::Result<()> {
    let all = u64::MAX;
    // SAFETY: the set lives through the call and its size is given. The raw call is used because the C library keeps some
    // real-time signals to itself.
    check(unsafe {
        libc::syscall(
            libc::SYS_rt_sigprocmask,
            libc::SIG_SETMASK,
            std::ptr::from_ref(&all),
            std::ptr::null::<u64>(),
            SIGNALS,
        )
    })?;
    Ok(())
}

/// Waits for the next signal of this process and returns its number (rt_sigtimedwait(2)).
pub(crate) fn next_signal() -> i32 {
    let all = u64::MAX;
    loop {
        // SAFETY: the set lives through the call and its size is given; null pointers ask for no details and no limit.
        let got = check(unsafe {
            libc::syscall(
                libc::SYS_rt_sigtimedwait,
                std::ptr::from_ref(&all),
                std::ptr::null::<libc::c_void>(),
                std::ptr::null::<libc::c_void>(),
                SIGNALS,
            )
        });
        if let Ok(signal) = got {
            return i32::try_from(signal).unwrap_or(0);
        }
    }
}

/// Returns the raw wait status of an ended process that is not a child of this process. This needs Linux 6.15
/// (PIDFD_GET_INFO with PIDFD_INFO_EXIT); `None` on older kernels.
pub(crate) fn exit_info(pidfd: BorrowedFd<'_>) -> Option<i32> {
    #[repr(C)]
    #[derive(Default)]
    struct Info {
        mask: u64,
        cgroup: u64,
        ids: [u32; 11],
        exit_code: i32,
        more: [u32; 2],
    }
    let mut info = Info {
        mask: 1 << 3,
        ..Info::default()
    };
    let size = u64::try_from(std::mem::size_of::<Info>()).unwrap_or(0);
    // _IOWR(0xFF, 11, struct pidfd_info)
    let request = (3u64 << 30) | (size << 16) | (0xff << 8) | 11;
    // SAFETY: the struct is at least as large as the size in the request says and lives through the call.
    let got = unsafe { libc::ioctl(pidfd.as_raw_fd(), request as _, std::ptr::from_mut(&mut info)) };
    (got == 0 && info.mask & (1 << 3) != 0).then_some(info.exit_code)
}

/// Registers a file descriptor with tokio, so that async code can wait until it is readable.
pub(crate) fn readiness(fd: OwnedFd) -> io::Result<tokio::io::unix::AsyncFd<OwnedFd>> {
    // SAFETY: asks that the descriptor stays the same and open while it is registered; an OwnedFd does, and nobody else
    // can reach it.
    unsafe { tokio::io::unix::AsyncFd::register_with_interest(fd, tokio::io::Interest::READABLE) }
        .map_err(Into::into)
}

/// Hides this process from others: only a process with CAP_SYS_PTRACE can inspect it through /proc (PR_SET_DUMPABLE).
/// This ends when the process runs another program.
pub(crate) fn hide() {
    let _ = prctl(libc::PR_SET_DUMPABLE, 0);
}

/// Configures the allocator of glibc (mallopt(3)): it uses fewer separate memory areas (arenas), and returns free
/// memory at their end to the system earlier.
pub(crate) fn tune_allocator() {
    // SAFETY: two integers; an option that is not known is ignored. Called while there is one thread.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 2);
    }
    keep_large_buffers(false);
}

/// Sets whether the allocator keeps freed buffers of some MiB for the next use, or returns each to the system at once.
#[cfg_attr(
    not(target_env = "gnu"),
    allow(unused_variables, reason = "only glibc has these options")
)]
pub(crate) fn keep_large_buffers(keeps: bool) {
    // SAFETY: two integers each. Other threads may see the old or the new limit, as when glibc adjusts them by itself.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::mallopt(libc::M_TRIM_THRESHOLD, if keeps { 32 << 20 } else { 256 << 10 });
        libc::mallopt(libc::M_MMAP_THRESHOLD, if keeps { 8 << 20 } else { 256 << 10 });
    }
}

/// Returns free memory pages of this process to the operating system (malloc_trim(3)).
pub(crate) fn trim_allocator() {
    // SAFETY: takes an integer and may be called at any time from any thread.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

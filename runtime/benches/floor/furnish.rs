//! Creates everything that a container has in addition to its image: /proc, /dev, /sys with its cgroups, network
//! files, and mounts that hide files of the kernel.

use std::ffi::CString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// Creates these files and mounts in the current folder, which becomes the root of the container. `cgroups` are the
/// cgroups of the container.
pub(super) fn furnish(cgroups: &[PathBuf]) {
    let nothing = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
    for folder in ["proc", "dev", "sys", "etc"] {
        fs::create_dir(folder).unwrap();
    }
    fs::write(".dockerenv", "").unwrap();
    symlink("/proc/mounts", "etc/mtab").unwrap();
    mount("proc", "proc", "proc", nothing, "");
    mount("tmpfs", "dev", "tmpfs", libc::MS_NOSUID, "mode=755,size=65536k");
    for (name, major, minor) in [
        ("null", 1, 3),
        ("zero", 1, 5),
        ("full", 1, 7),
        ("random", 1, 8),
        ("urandom", 1, 9),
        ("tty", 5, 0),
    ] {
        let path = CString::new(format!("dev/{name}")).unwrap();
        // SAFETY: the path ends with a zero.
        let made = unsafe { libc::mknod(path.as_ptr(), libc::S_IFCHR | 0o666, libc::makedev(major, minor)) };
        assert_eq!(made, 0, "make {name}");
    }
    for (name, to) in [
        ("ptmx", "pts/ptmx"),
        ("fd", "/proc/self/fd"),
        ("stdin", "/proc/self/fd/0"),
        ("stdout", "/proc/self/fd/1"),
        ("stderr", "/proc/self/fd/2"),
    ] {
        symlink(to, Path::new("dev").join(name)).unwrap();
    }
    for folder in ["dev/pts", "dev/shm", "dev/mqueue"] {
        fs::create_dir(folder).unwrap();
    }
    mount(
        "devpts",
        "dev/pts",
        "devpts",
        libc::MS_NOSUID | libc::MS_NOEXEC,
        "mode=0620,ptmxmode=0666,gid=5",
    );
    mount("tmpfs", "dev/shm", "tmpfs", nothing, "mode=1777,size=65536k");
    mount("mqueue", "dev/mqueue", "mqueue", nothing, "");
    mount("sysfs", "sys", "sysfs", nothing | libc::MS_RDONLY, "");
    mount("tmpfs", "sys/fs/cgroup", "tmpfs", nothing, "mode=755");
    for own in cgroups {
        let controller = own.parent().and_then(Path::file_name).unwrap().to_str().unwrap();
        let at = format!("sys/fs/cgroup/{controller}");
        fs::create_dir(&at).unwrap();
        read_only(own.to_str().unwrap(), &at);
    }
    for name in ["hosts", "hostname", "resolv.conf"] {
        let (own, at) = (format!("dev/shm/{name}"), format!("etc/{name}"));
        fs::write(&own, "127.0.0.1 localhost\n").unwrap();
        fs::write(&at, "").unwrap();
        mount(&own, &at, "", libc::MS_BIND, "");
    }
    for file in ["proc/interrupts", "proc/keys", "proc/timer_list"] {
        mount("dev/null", file, "", libc::MS_BIND, "");
    }
    for folder in ["proc/acpi", "sys/firmware"] {
        mount("tmpfs", folder, "tmpfs", libc::MS_RDONLY, "size=0,mode=555");
    }
    for folder in ["proc/bus", "proc/fs", "proc/irq", "proc/sys"] {
        read_only(folder, folder);
    }
}

fn read_only(from: &str, at: &str) {
    mount(from, at, "", libc::MS_BIND, "");
    mount("", at, "", libc::MS_BIND | libc::MS_REMOUNT | libc::MS_RDONLY, "");
}

fn mount(from: &str, at: &str, kind: &str, flags: libc::c_ulong, options: &str) {
    let [from, place, kind, options] = [from, at, kind, options].map(|text| CString::new(text).unwrap());
    // SAFETY: every text ends with a zero and lives until the call returns.
    let done = unsafe {
        libc::mount(
            from.as_ptr(),
            place.as_ptr(),
            kind.as_ptr(),
            flags,
            options.as_ptr().cast(),
        )
    };
    assert_eq!(done, 0, "mount {at}: {}", std::io::Error::last_os_error());
}

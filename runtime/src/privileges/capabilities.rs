//! Chooses the Linux capabilities of a container (capabilities(7)).

/// Names of the Linux capabilities. The index of a name is the number of the capability (linux/capability.h).
const CAPABILITIES: &[&str] = &[
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];
/// Linux capabilities that a container has by default, as in Docker.
const DEFAULT: &[&str] = &[
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SYS_CHROOT",
    "MKNOD",
    "AUDIT_WRITE",
    "SETFCAP",
];

/// Whether `name` means this capability. `name` is what the user wrote, with or without `CAP_`, or `ALL`.
pub(crate) fn asks_for(name: &str, capability: &str) -> bool {
    let upper = name.to_ascii_uppercase();
    let bare = upper.strip_prefix("CAP_").unwrap_or(&upper);
    bare == "ALL" || bare == capability
}

/// Returns the names of all capabilities, with `CAP_`.
pub(crate) fn names() -> Vec<String> {
    CAPABILITIES.iter().map(|name| format!("CAP_{name}")).collect()
}

/// Returns the number of a capability from its name, with or without `CAP_`.
pub(crate) fn number(name: &str) -> Result<u8, String> {
    let upper = name.to_ascii_uppercase();
    let bare = upper.strip_prefix("CAP_").unwrap_or(&upper);
    let at = CAPABILITIES.iter().position(|c| *c == bare);
    at.and_then(|n| u8::try_from(n).ok())
        .ok_or_else(|| format!("the Linux capability {name} does not exist: see capabilities(7)"))
}

/// Returns the numbers of the capabilities that a program keeps: the default ones, changed by `add` and `drop`. `ALL` means
/// those in `held`, in which each bit stands for the capability with this number.
pub(crate) fn choose(add: &[String], drop: &[String], held: u64) -> Result<Vec<u8>, String> {
    let all = |names: &[String]| names.iter().any(|n| n.eq_ignore_ascii_case("all"));
    let numbers = |names: &[String]| -> Result<Vec<u8>, String> {
        names
            .iter()
            .filter(|n| !n.eq_ignore_ascii_case("all"))
            .map(|n| number(n))
            .collect()
    };
    let (added, dropped) = (numbers(add)?, numbers(drop)?);
    let mut set: Vec<u8> = if all(add) {
        (0..u8::try_from(CAPABILITIES.len()).unwrap_or(0))
            .filter(|c| held & 1 << c != 0)
            .collect()
    } else if all(drop) {
        Vec::new()
    } else {
        DEFAULT.iter().map(|n| number(n)).collect::<Result<_, _>>()?
    };
    set.extend(added.iter().copied());
    set.retain(|c| !dropped.contains(c));
    set.sort_unstable();
    set.dedup();
    Ok(set)
}

/// Returns the capabilities that this process can give to a container. Each bit stands for the capability with this number.
/// A daemon in a container may lack some of them.
pub(crate) fn held() -> u64 {
    rustix::thread::capabilities(None).map_or(0, |sets| sets.permitted.bits())
}

/// Removes all capabilities but `kept` from the bounding set, so that no program in the container can get them back.
pub(crate) fn limit(kept: u64) -> std::io::Result<()> {
    for capability in (0..64).filter(|capability| kept & 1 << capability == 0) {
        match crate::sys::prctl(libc::PR_CAPBSET_DROP, capability) {
            // The last capability was the one before.
            Err(e) if e.raw_os_error() == Some(libc::EINVAL) => break,
            other => other?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_are_added_dropped_and_named() {
        let set = |add: &[&str], drop: &[&str]| {
            let own = |l: &[&str]| l.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>();
            choose(&own(add), &own(drop), !(1 << 24))
        };
        assert_eq!(set(&[], &[]).unwrap().len(), DEFAULT.len());
        assert_eq!(set(&[], &[]).unwrap().len(), 14, "as with Docker");
        assert_eq!(set(&[], &["ALL"]).unwrap(), Vec::<u8>::new());
        assert_eq!(set(&["net_admin"], &["all"]).unwrap(), [12]);
        assert_eq!(
            set(&["ALL"], &["CAP_SYS_ADMIN"]).unwrap().len(),
            CAPABILITIES.len() - 2,
            "without a capability that the daemon lacks"
        );
        assert!(set(&["NOSUCH"], &[]).unwrap_err().contains("NOSUCH"));
    }
}

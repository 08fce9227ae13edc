//! Creates the filter (seccomp) that refuses dangerous system calls of a container.
//!
//! The filter follows the default profile of Docker, for 64-bit and 32-bit programs. A capability that was added to the
//! container allows the system calls that need it. Calls newer than [`LAST_KNOWN`] return ENOSYS, so that programs use
//! older calls. The x32 interface of x86-64 is disabled.
//!
//! The filter is a BPF program in the form of a search tree. When the filter is loaded, the kernel runs it once for
//! each system call and remembers the calls that always pass. Later the kernel runs the filter only for the other
//! calls.

//!
//! A container can also have a profile of its own ([`profile`]).

mod call_rules;
mod profile;

#[cfg(test)]
mod interpreter;

use libc::sock_filter;
use serde::{Deserialize, Serialize};

pub(crate) use profile::{Target, translate};

/// The highest system call number in the default profile of Docker (`removexattrat`, Linux 6.13). Higher numbers return
/// ENOSYS.
const LAST_KNOWN: u32 = 466;

// Offsets in struct seccomp_data (linux/seccomp.h).
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENT_0: u32 = 16;

/// Numbers of the system calls for one kind of programs: 64-bit or 32-bit.
struct SyscallEntry {
    /// The number of the kernel for this architecture (`AUDIT_ARCH_…`).
    architecture: u32,
    /// Index of this architecture in the number lists of [`REFUSED`].
    column: usize,
    clone: u32,
    socket: u32,
    personality: u32,
    /// First and last number of the system calls that only this architecture has. These numbers are far above all
    /// others.
    private: Option<(u32, u32)>,
}

#[cfg(target_arch = "x86_64")]
const ENTRIES: [SyscallEntry; 2] = [
    SyscallEntry {
        architecture: 0xc000_003e,
        column: 0,
        clone: 56,
        socket: 41,
        personality: 135,
        private: None,
    },
    SyscallEntry {
        architecture: 0x4000_0003,
        column: 1,
        clone: 120,
        socket: 359,
        personality: 136,
        private: None,
    },
];
#[cfg(target_arch = "aarch64")]
const ENTRIES: [SyscallEntry; 2] = [
    SyscallEntry {
        architecture: 0xc000_00b7,
        column: 2,
        clone: 220,
        socket: 198,
        personality: 92,
        private: None,
    },
    SyscallEntry {
        architecture: 0x4000_0028,
        column: 3,
        clone: 120,
        socket: 281,
        personality: 136,
        private: Some((0x000f_0001, 0x000f_0006)),
    },
];
/// Number of the system call `clone3`, which is the same on all architectures.
const CLONE3: u32 = 435;

const ALLOW: u32 = 0x7fff_0000;
const fn refuse(errno: i32) -> u32 {
    0x0005_0000 | errno as u32
}

/// Namespace flags of clone(2) that the filter refuses: mount, cgroup, uts, ipc, user, pid, net.
const NAMESPACES: u32 = 0x7e02_0000;
/// Socket families up to [`LAST_FAMILY`] that the filter refuses: DECnet, Econet, ATMSVC, IrDA, WANPIPE, ISDN, CAIF,
/// ALG and VSOCK.
const FAMILIES: [u32; 9] = [12, 19, 20, 23, 25, 34, 37, 38, 40];
/// The highest socket family number that the filter allows. XDP is 44, MCTP is 45.
const LAST_FAMILY: u32 = 45;
/// Arguments of personality(2) that the filter allows: Linux, 32-bit Linux, both with the old `uname`, and the query of
/// the current value.
const PERSONALITIES: [u32; 5] = [0, 8, 0x0002_0000, 0x0002_0008, u32::MAX];

// Capabilities by number (linux/capability.h).
const DAC_READ_SEARCH: u8 = 2;
const SYS_MODULE: u8 = 16;
const SYS_RAWIO: u8 = 17;
const SYS_CHROOT: u8 = 18;
const SYS_PTRACE: u8 = 19;
const SYS_PACCT: u8 = 20;
const SYS_ADMIN: u8 = 21;
const SYS_BOOT: u8 = 22;
const SYS_NICE: u8 = 23;
const SYS_TIME: u8 = 25;
const SYS_TTY_CONFIG: u8 = 26;
const SYSLOG: u8 = 34;
const PERFMON: u8 = 38;
const BPF: u8 = 39;

/// Stands for the number of a system call that does not exist on an architecture.
const NONE: u32 = u32::MAX;
/// System calls that return EPERM. Each line has the name, the numbers on x86-64, i386, arm64 and arm, and the
/// capabilities with which the call is allowed.
#[rustfmt::skip]
const REFUSED: &[(&str, [u32; 4], &[u8])] = &[
    ("acct", [163, 51, 89, 51], &[SYS_PACCT]),
    ("add_key", [248, 286, 217, 309], &[]),
    ("bpf", [321, 357, 280, 386], &[BPF, SYS_ADMIN]),
    ("chroot", [161, 61, 51, 61], &[SYS_CHROOT]),
    ("clock_settime", [227, 264, 112, 262], &[SYS_TIME]),
    ("clock_settime64", [NONE, 404, NONE, 404], &[SYS_TIME]),
    ("delete_module", [176, 129, 106, 129], &[SYS_MODULE]),
    ("fanotify_init", [300, 338, 262, 367], &[SYS_ADMIN]),
    ("finit_module", [313, 350, 273, 379], &[SYS_MODULE]),
    ("fsconfig", [431, 431, 431, 431], &[SYS_ADMIN]),
    ("fsmount", [432, 432, 432, 432], &[SYS_ADMIN]),
    ("fsopen", [430, 430, 430, 430], &[SYS_ADMIN]),
    ("fspick", [433, 433, 433, 433], &[SYS_ADMIN]),
    ("get_mempolicy", [239, 275, 236, 320], &[SYS_NICE]),
    ("init_module", [175, 128, 105, 128], &[SYS_MODULE]),
    ("io_uring_enter", [426, 426, 426, 426], &[]),
    ("io_uring_register", [427, 427, 427, 427], &[]),
    ("io_uring_setup", [425, 425, 425, 425], &[]),
    ("ioperm", [173, 101, NONE, NONE], &[SYS_RAWIO]),
    ("iopl", [172, 110, NONE, NONE], &[SYS_RAWIO]),
    ("kcmp", [312, 349, 272, 378], &[SYS_PTRACE]),
    ("kexec_file_load", [320, NONE, 294, 401], &[SYS_BOOT]),
    ("kexec_load", [246, 283, 104, 347], &[SYS_BOOT]),
    ("keyctl", [250, 288, 219, 311], &[]),
    ("lookup_dcookie", [212, 253, 18, 249], &[SYS_ADMIN]),
    ("lsm_get_self_attr", [459, 459, 459, 459], &[SYS_ADMIN]),
    ("lsm_list_modules", [461, 461, 461, 461], &[SYS_ADMIN]),
    ("lsm_set_self_attr", [460, 460, 460, 460], &[SYS_ADMIN]),
    ("mbind", [237, 274, 235, 319], &[SYS_NICE]),
    ("migrate_pages", [256, 294, 238, 400], &[SYS_NICE]),
    ("mount", [165, 21, 40, 21], &[SYS_ADMIN]),
    ("mount_setattr", [442, 442, 442, 442], &[SYS_ADMIN]),
    ("move_mount", [429, 429, 429, 429], &[SYS_ADMIN]),
    ("move_pages", [279, 317, 239, 344], &[SYS_NICE]),
    ("open_by_handle_at", [304, 342, 265, 371], &[DAC_READ_SEARCH]),
    ("open_tree", [428, 428, 428, 428], &[SYS_ADMIN]),
    ("perf_event_open", [298, 336, 241, 364], &[PERFMON, SYS_ADMIN]),
    ("pidfd_getfd", [438, 438, 438, 438], &[SYS_PTRACE]),
    ("pivot_root", [155, 217, 41, 218], &[SYS_ADMIN]),
    ("process_madvise", [440, 440, 440, 440], &[SYS_PTRACE]),
    ("quotactl", [179, 131, 60, 131], &[SYS_ADMIN]),
    ("quotactl_fd", [443, 443, 443, 443], &[SYS_ADMIN]),
    ("reboot", [169, 88, 142, 88], &[SYS_BOOT]),
    ("request_key", [249, 287, 218, 310], &[]),
    ("set_mempolicy", [238, 276, 237, 321], &[SYS_NICE]),
    ("set_mempolicy_home_node", [450, 450, 450, 450], &[SYS_NICE]),
    ("setdomainname", [171, 121, 162, 121], &[SYS_ADMIN]),
    ("sethostname", [170, 74, 161, 74], &[SYS_ADMIN]),
    ("setns", [308, 346, 268, 375], &[SYS_ADMIN]),
    ("settimeofday", [164, 79, 170, 79], &[SYS_TIME]),
    ("stime", [NONE, 25, NONE, NONE], &[SYS_TIME]),
    ("swapoff", [168, 115, 225, 115], &[SYS_ADMIN]),
    ("swapon", [167, 87, 224, 87], &[SYS_ADMIN]),
    ("sysfs", [139, 135, NONE, 135], &[]),
    ("syslog", [103, 103, 116, 103], &[SYSLOG, SYS_ADMIN]),
    ("umount", [NONE, 22, NONE, NONE], &[SYS_ADMIN]),
    ("umount2", [166, 52, 39, 52], &[SYS_ADMIN]),
    ("unshare", [272, 310, 97, 337], &[SYS_ADMIN]),
    ("uselib", [134, 86, NONE, 86], &[]),
    ("userfaultfd", [323, 374, 282, 388], &[]),
    ("ustat", [136, 62, NONE, 62], &[]),
    ("vhangup", [153, 111, 58, 111], &[SYS_TTY_CONFIG]),
];

/// What the filter does with a system call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyscallAction {
    /// The call always returns EPERM.
    Refuse,
    /// The call always returns ENOSYS. This is for `clone3`, whose flags are behind a pointer that a filter cannot
    /// follow. The C library then uses `clone`.
    Missing,
    /// `clone` returns EPERM if its flags create namespaces.
    Clone,
    /// `socket` returns EPERM for some socket families.
    Socket,
    /// `personality` returns EPERM for most arguments.
    Personality,
}

/// Maximum number of system calls in a leaf of the search tree. The filter compares the calls in a leaf one by one.
const LEAF: usize = 3;

/// Which seccomp filter a process has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub(crate) enum FilterPlan {
    /// The default filter for the capabilities of the process.
    #[default]
    Default,
    /// No filter.
    None,
    /// A filter from a profile.
    Profile {
        /// Flags for seccomp(2).
        flags: u32,
        /// The instructions, each as one number.
        program: Vec<u64>,
    },
}

/// A filter that can be loaded into the kernel.
pub(crate) struct Filter {
    /// Flags for seccomp(2).
    pub(crate) flags: u32,
    pub(crate) program: Vec<sock_filter>,
}

impl FilterPlan {
    /// Stores a filter in the plan of a process.
    pub(crate) fn of(filter: &Filter) -> Self {
        let number = |f: &sock_filter| {
            let ([a, b], [c, d, e, g]) = (f.code.to_be_bytes(), f.k.to_be_bytes());
            u64::from_be_bytes([a, b, f.jt, f.jf, c, d, e, g])
        };
        Self::Profile {
            flags: filter.flags,
            program: filter.program.iter().map(number).collect(),
        }
    }

    /// Creates the filter for a process with these capabilities. `None`: the process has no filter.
    pub(crate) fn filter(&self, capabilities: &[u8]) -> Option<Filter> {
        let instruction = |number: &u64| {
            let [a, b, jt, jf, c, d, e, f] = number.to_be_bytes();
            sock_filter {
                code: u16::from_be_bytes([a, b]),
                jt,
                jf,
                k: u32::from_be_bytes([c, d, e, f]),
            }
        };
        match self {
            Self::Default => Some(Filter {
                flags: 0,
                program: filter(capabilities),
            }),
            Self::None => None,
            Self::Profile { flags, program } => Some(Filter {
                flags: *flags,
                program: program.iter().map(instruction).collect(),
            }),
        }
    }
}

/// Creates the seccomp filter for a process with these capabilities.
pub(crate) fn filter(capabilities: &[u8]) -> Vec<sock_filter> {
    let [native, compat] = ENTRIES.each_ref().map(|entry| calls(entry, capabilities));
    let mut p = vec![
        load(ARCHITECTURE),
        jump_equal(ENTRIES[0].architecture, 3, 0),
        jump_equal(ENTRIES[1].architecture, 1, 0),
        answer(refuse(libc::ENOSYS)),
        // The offset of a comparison has only 8 bits, that of a plain jump has 32.
        jump(u32::try_from(native.len()).unwrap_or(u32::MAX)),
    ];
    p.extend(native);
    p.extend(compat);
    p
}

/// Creates the part of the filter for one kind of programs (64-bit or 32-bit).
fn calls(entry: &SyscallEntry, capabilities: &[u8]) -> Vec<sock_filter> {
    let keeps = |c: &u8| capabilities.contains(c);
    let mut listed: Vec<(u32, SyscallAction)> = REFUSED
        .iter()
        .filter(|(_, numbers, opened_by)| numbers[entry.column] != NONE && !opened_by.iter().any(keeps))
        .map(|(_, numbers, _)| (numbers[entry.column], SyscallAction::Refuse))
        .collect();
    if !keeps(&SYS_ADMIN) {
        listed.push((CLONE3, SyscallAction::Missing));
        listed.push((entry.clone, SyscallAction::Clone));
    }
    listed.push((entry.socket, SyscallAction::Socket));
    listed.push((entry.personality, SyscallAction::Personality));
    listed.sort_unstable_by_key(|(call, _)| *call);
    let mut p = vec![load(NUMBER)];
    if let Some((first, last)) = entry.private {
        p.extend([jump_above(last, 2, 0), jump_above(first - 1, 0, 1), answer(ALLOW)]);
    }
    // Numbers of the x32 interface are above 0x40000000, so this also refuses them.
    p.extend([jump_above(LAST_KNOWN, 0, 1), answer(refuse(libc::ENOSYS))]);
    let mut open = Vec::new();
    search(&listed, &mut p, &mut open);
    let refused = answer(refuse(libc::EPERM));
    for (action, code) in [
        (SyscallAction::Refuse, vec![refused]),
        (SyscallAction::Missing, vec![answer(refuse(libc::ENOSYS))]),
        (
            SyscallAction::Clone,
            vec![
                load(ARGUMENT_0),
                jump_any(NAMESPACES, 0, 1),
                refused,
                answer(ALLOW),
            ],
        ),
        (SyscallAction::Socket, {
            let mut code = vec![load(ARGUMENT_0), jump_above(LAST_FAMILY, 0, 0)];
            code.extend(FAMILIES.map(|family| jump_equal(family, 0, 0)));
            one_of(code, refused, answer(ALLOW))
        }),
        (SyscallAction::Personality, {
            let mut code = vec![load(ARGUMENT_0)];
            code.extend(PERSONALITIES.map(|domain| jump_equal(domain, 0, 0)));
            one_of(code, answer(ALLOW), refused)
        }),
    ] {
        for (from, _) in open.iter().filter(|(_, a)| *a == action) {
            p[*from].jt = distance(*from, p.len());
        }
        p.extend(code);
    }
    p
}

/// Completes a list of comparisons in the filter: the result is `yes` if one comparison matches, and `no` otherwise.
fn one_of(mut code: Vec<sock_filter>, yes: sock_filter, no: sock_filter) -> Vec<sock_filter> {
    let end = code.len();
    for (at, comparison) in code.iter_mut().enumerate().skip(1) {
        comparison.jt = distance(at, end + 1);
    }
    code.extend([no, yes]);
    code
}

/// Adds a search tree over the sorted system calls to the filter. `open` collects the jumps whose target is not known
/// yet.
fn search(listed: &[(u32, SyscallAction)], p: &mut Vec<sock_filter>, open: &mut Vec<(usize, SyscallAction)>) {
    if listed.len() <= LEAF {
        for (call, action) in listed {
            open.push((p.len(), *action));
            p.push(jump_equal(*call, 0, 0));
        }
        p.push(answer(ALLOW));
        return;
    }
    let (low, high) = listed.split_at(listed.len() / 2);
    let fork = p.len();
    p.push(jump_above(high[0].0 - 1, 0, 0));
    search(low, p, open);
    p[fork].jt = distance(fork, p.len());
    search(high, p, open);
}

/// Returns the offset of a jump between two positions in the filter. The filter is too short for offsets above 255, and
/// a test checks the longest filter.
fn distance(from: usize, to: usize) -> u8 {
    u8::try_from(to - from - 1).unwrap_or(u8::MAX)
}

fn statement(code: u32, k: u32, jt: u8, jf: u8) -> sock_filter {
    sock_filter {
        code: u16::try_from(code).unwrap_or(0),
        jt,
        jf,
        k,
    }
}
fn load(offset: u32) -> sock_filter {
    statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0)
}
fn jump_equal(k: u32, yes: u8, no: u8) -> sock_filter {
    statement(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, k, yes, no)
}
fn jump_above(k: u32, yes: u8, no: u8) -> sock_filter {
    statement(libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K, k, yes, no)
}
fn jump_any(k: u32, yes: u8, no: u8) -> sock_filter {
    statement(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, k, yes, no)
}
fn jump(over: u32) -> sock_filter {
    statement(libc::BPF_JMP | libc::BPF_JA, over, 0, 0)
}
fn answer(k: u32) -> sock_filter {
    statement(libc::BPF_RET | libc::BPF_K, k, 0, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the filter for a call with one argument.
    fn run(program: &[sock_filter], arch: u32, number: u32, argument: u32) -> u32 {
        interpreter::run(program, arch, number, [argument.into(), 0, 0, 0, 0, 0])
    }

    const PERM: u32 = refuse(libc::EPERM);
    const NOSYS: u32 = refuse(libc::ENOSYS);

    #[test]
    fn calls_are_refused_as_in_the_profile_of_docker() {
        let p = filter(&[0, 1, SYS_CHROOT]);
        let n = |c: libc::c_long| u32::try_from(c).unwrap();
        for (name, call, argument, want) in [
            ("read", libc::SYS_read, 0, ALLOW),
            ("execve", libc::SYS_execve, 0, ALLOW),
            ("mount", libc::SYS_mount, 0, PERM),
            ("chroot", libc::SYS_chroot, 0, ALLOW),
            ("ptrace", libc::SYS_ptrace, 0, ALLOW),
            ("process_vm_readv", libc::SYS_process_vm_readv, 0, ALLOW),
            ("clock_adjtime", libc::SYS_clock_adjtime, 0, ALLOW),
            ("pidfd_getfd", libc::SYS_pidfd_getfd, 0, PERM),
            ("sethostname", libc::SYS_sethostname, 0, PERM),
            ("a plain clone", libc::SYS_clone, 17, ALLOW),
            (
                "a clone into a user namespace",
                libc::SYS_clone,
                0x1000_0000,
                PERM,
            ),
            ("clone3", libc::SYS_clone3, 0, NOSYS),
            ("a TCP socket", libc::SYS_socket, 2, ALLOW),
            ("a netlink socket", libc::SYS_socket, 16, ALLOW),
            ("an AF_ALG socket", libc::SYS_socket, 38, PERM),
            ("an AF_VSOCK socket", libc::SYS_socket, 40, PERM),
            ("a socket of a family to come", libc::SYS_socket, 46, PERM),
            ("io_uring", libc::SYS_io_uring_setup, 0, PERM),
            (
                "the question for the personality",
                libc::SYS_personality,
                u32::MAX,
                ALLOW,
            ),
            ("no random addresses", libc::SYS_personality, 0x0004_0000, PERM),
        ] {
            assert_eq!(
                run(&p, ENTRIES[0].architecture, n(call), argument),
                want,
                "{name}"
            );
        }
        assert_eq!(run(&p, 0x1234, 0, 0), NOSYS, "another architecture");
        assert_eq!(run(&p, ENTRIES[0].architecture, 0x4000_0000, 0), NOSYS, "x32");
    }

    #[test]
    fn both_interfaces_follow_the_list_for_every_call() {
        let p = filter(&[]);
        for entry in &ENTRIES {
            assert!(calls(entry, &[]).len() < 255, "an offset has 8 bits");
            let special = [entry.clone, CLONE3, entry.socket, entry.personality];
            for call in (0..=LAST_KNOWN).filter(|call| !special.contains(call)) {
                let listed = REFUSED
                    .iter()
                    .any(|(_, numbers, _)| numbers[entry.column] == call);
                let want = if listed { PERM } else { ALLOW };
                assert_eq!(run(&p, entry.architecture, call, 0), want, "call {call}");
            }
            assert_eq!(run(&p, entry.architecture, LAST_KNOWN + 1, 0), NOSYS);
            assert_eq!(run(&p, entry.architecture, entry.socket, 38), PERM);
            assert_eq!(run(&p, entry.architecture, entry.clone, 0x1000_0000), PERM);
            if let Some((first, last)) = entry.private {
                let answers =
                    [first - 1, first, last, last + 1].map(|call| run(&p, entry.architecture, call, 0));
                assert_eq!(answers, [NOSYS, ALLOW, ALLOW, NOSYS]);
            }
        }
    }

    #[test]
    fn a_capability_opens_the_calls_that_need_it() {
        for (capability, names) in [
            (
                SYS_ADMIN,
                &["mount", "bpf", "perf_event_open", "syslog", "setns"][..],
            ),
            (BPF, &["bpf"]),
            (PERFMON, &["perf_event_open"]),
            (SYSLOG, &["syslog"]),
            (SYS_TIME, &["clock_settime"]),
        ] {
            let p = filter(&[capability]);
            for (name, numbers, _) in REFUSED {
                let answer = run(&p, ENTRIES[0].architecture, numbers[ENTRIES[0].column], 0);
                if names.contains(name) {
                    assert_eq!(answer, ALLOW, "{name} with capability {capability}");
                }
            }
        }
    }
}

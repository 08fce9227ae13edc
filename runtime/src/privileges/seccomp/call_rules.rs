//! Turns rules about system calls into instructions for the kernel.

use std::collections::BTreeMap;

use libc::sock_filter;

use super::{ALLOW, answer, jump, load, refuse, statement};

/// Names of all system calls, with their numbers on four architectures.
const CALLS: &str = include_str!("calls.txt");
/// First number of the x32 interface of x86-64, which stays disabled.
pub(super) const X32: u32 = 0x4000_0000;
pub(super) const KILL_PROCESS: u32 = 0x8000_0000;
pub(super) const LOG: u32 = 0x7ffc_0000;

/// An architecture whose programs this host runs.
pub(super) struct Architecture {
    pub(super) name: &'static str,
    /// Number of the kernel for the architecture (`AUDIT_ARCH_…`).
    pub(super) audit: u32,
    /// Column of its numbers in [`CALLS`].
    pub(super) column: usize,
    /// Whether arguments have 64 bits.
    pub(super) is_wide: bool,
}

const fn architecture(name: &'static str, audit: u32, column: usize, is_wide: bool) -> Architecture {
    Architecture {
        name,
        audit,
        column,
        is_wide,
    }
}

/// The architectures of this host, its own one first. The text is the name of that one in conditions.
#[cfg(target_arch = "x86_64")]
pub(super) const HOST: (&str, [Architecture; 2]) = (
    "amd64",
    [
        architecture("SCMP_ARCH_X86_64", 0xc000_003e, 0, true),
        architecture("SCMP_ARCH_X86", 0x4000_0003, 1, false),
    ],
);
#[cfg(target_arch = "aarch64")]
pub(super) const HOST: (&str, [Architecture; 2]) = (
    "arm64",
    [
        architecture("SCMP_ARCH_AARCH64", 0xc000_00b7, 2, true),
        architecture("SCMP_ARCH_ARM", 0x4000_0028, 3, false),
    ],
);

/// Column of i386, whose programs can also make some calls through `socketcall` and `ipc`.
pub(super) const I386: usize = 1;
/// Calls behind `socketcall` and `ipc` on i386, with their number in the first argument.
#[rustfmt::skip]
const MULTIPLEXED: [(&str, &[(&str, u64)]); 2] = [
    ("socketcall", &[
        ("socket", 1), ("bind", 2), ("connect", 3), ("listen", 4), ("accept", 5), ("getsockname", 6), ("getpeername", 7),
        ("socketpair", 8), ("send", 9), ("recv", 10), ("sendto", 11), ("recvfrom", 12), ("shutdown", 13), ("setsockopt", 14),
        ("getsockopt", 15), ("sendmsg", 16), ("recvmsg", 17), ("accept4", 18), ("recvmmsg", 19), ("sendmmsg", 20),
    ]),
    ("ipc", &[
        ("semop", 1), ("semget", 2), ("semctl", 3), ("semtimedop", 4), ("msgsnd", 11), ("msgrcv", 12), ("msgget", 13),
        ("msgctl", 14), ("shmat", 21), ("shmdt", 22), ("shmget", 23), ("shmctl", 24),
    ]),
];

/// A rule after the check of its names: what happens with calls whose arguments match.
#[derive(Clone)]
pub(super) struct Effect {
    pub(super) names: Vec<String>,
    /// Alternatives. Each has comparisons that must all be true. None: the arguments do not matter.
    pub(super) matches: Vec<Vec<Comparison>>,
    pub(super) action: u32,
}

/// A comparison of an argument with a number.
#[derive(Clone, Copy)]
pub(super) struct Comparison {
    pub(super) index: u32,
    pub(super) kind: Kind,
    /// Whether the comparison must be false.
    pub(super) negated: bool,
    /// Bits of the argument that are compared.
    pub(super) mask: u64,
    pub(super) value: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Equal,
    Above,
    AtLeast,
}

/// Whether the kernel carries out a call with this answer of a filter.
pub(super) fn permits(action: u32) -> bool {
    matches!(action, ALLOW | LOG)
}

/// Returns the numbers of a system call on all architectures.
pub(super) fn numbers(name: &str) -> Option<[Option<u32>; 4]> {
    let line = CALLS
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    let mut columns = line.split(' ').map(|number| number.parse().ok());
    Some([(); 4].map(|()| columns.next().flatten()))
}

/// What a filter does with one system call.
#[derive(Default)]
struct CallRules {
    conditional: Vec<(Vec<Comparison>, u32)>,
    always: Option<u32>,
}

/// Creates the part of the filter for one architecture.
pub(super) fn calls(
    architecture: &Architecture,
    effects: &[Effect],
    default: u32,
) -> Result<Vec<sock_filter>, String> {
    let mut rules: BTreeMap<u32, CallRules> = BTreeMap::new();
    for effect in effects {
        for name in &effect.names {
            let all = numbers(name).unwrap_or_default();
            if let Some(number) = all[architecture.column] {
                add(rules.entry(number).or_default(), &effect.matches, effect.action);
            }
            if architecture.column == I386 {
                through_others(&mut rules, name, effect);
            }
        }
    }
    let last = rules.keys().next_back().copied();
    let otherwise = vec![answer(default)];
    // Each part begins at a number and ends before that of the next part.
    let mut parts: Vec<(u32, Vec<sock_filter>)> = vec![(0, otherwise.clone())];
    for (number, rules) in rules {
        let code = one_call(&rules, architecture.is_wide, default);
        parts.retain(|(from, _)| *from != number);
        parts.push((number, code));
        parts.push((number + 1, otherwise.clone()));
    }
    if let Some(last) = last.filter(|_| !permits(default)) {
        parts.retain(|(from, _)| *from <= last);
        parts.push((last + 1, vec![answer(refuse(libc::ENOSYS))]));
    }
    parts.push((X32, vec![answer(refuse(libc::ENOSYS))]));
    parts.dedup_by(|later, earlier| same(&later.1, &earlier.1));
    let mut code = vec![load(super::NUMBER)];
    code.extend(search(&parts));
    Ok(code)
}

pub(super) fn same(a: &[sock_filter], b: &[sock_filter]) -> bool {
    let parts = |f: &sock_filter| (f.code, f.jt, f.jf, f.k);
    a.iter().map(parts).eq(b.iter().map(parts))
}

fn add(rules: &mut CallRules, matches: &[Vec<Comparison>], action: u32) {
    if matches.is_empty() {
        rules.always.get_or_insert(action);
    }
    rules
        .conditional
        .extend(matches.iter().map(|m| (m.clone(), action)));
}

/// Adds the rules for `socketcall` and `ipc`. A filter cannot see the arguments of a call behind them, so a call that is
/// forbidden with some arguments is forbidden there with all.
fn through_others(rules: &mut BTreeMap<u32, CallRules>, name: &str, effect: &Effect) {
    if !effect.matches.is_empty() && permits(effect.action) {
        return;
    }
    for (multiplexer, calls) in MULTIPLEXED {
        let inner = calls
            .iter()
            .find(|(call, _)| *call == name)
            .map(|(_, number)| *number);
        let outer = numbers(multiplexer).and_then(|all| all[I386]);
        if let (Some(value), Some(number)) = (inner, outer) {
            let is_call = Comparison {
                index: 0,
                kind: Kind::Equal,
                negated: false,
                mask: u64::MAX,
                value,
            };
            add(rules.entry(number).or_default(), &[vec![is_call]], effect.action);
        }
    }
}

/// Creates a search tree over the parts, which are sorted by their first number.
fn search(parts: &[(u32, Vec<sock_filter>)]) -> Vec<sock_filter> {
    if let [(_, code)] = parts {
        return code.clone();
    }
    let (low, high) = parts.split_at(parts.len() / 2);
    let low = search(low);
    // The offset of a comparison has only 8 bits, that of a plain jump has 32.
    let mut code = vec![
        statement(libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K, high[0].0, 0, 1),
        jump(u32::try_from(low.len()).unwrap_or(u32::MAX)),
    ];
    code.extend(low);
    code.extend(search(high));
    code
}

/// Creates the instructions for one system call.
fn one_call(rules: &CallRules, is_wide: bool, default: u32) -> Vec<sock_filter> {
    if let Some(action) = rules.always {
        return vec![answer(action)];
    }
    let mut code = Vec::new();
    for (comparisons, action) in &rules.conditional {
        let tests: Vec<_> = comparisons.iter().map(|c| instructions(*c, is_wide)).collect();
        let length: usize = tests.iter().map(Vec::len).sum();
        let begin = code.len();
        for test in tests {
            let end = code.len() + test.len();
            for (mut one, yes, no) in test {
                let next = code.len() + 1;
                let offset = |goal| match goal {
                    Goal::Next => 0,
                    Goal::True => end - next,
                    // Behind the answer of this rule.
                    Goal::False => begin + length + 1 - next,
                };
                // At most 6 comparisons with 5 instructions each, so this fits into 8 bits.
                one.jt = u8::try_from(offset(yes)).unwrap_or(u8::MAX);
                one.jf = u8::try_from(offset(no)).unwrap_or(u8::MAX);
                code.push(one);
            }
        }
        code.push(answer(*action));
    }
    code.push(answer(default));
    code
}

/// Where a filter continues after an instruction of a comparison.
#[derive(Clone, Copy)]
enum Goal {
    Next,
    /// The comparison is true.
    True,
    /// The comparison is false, and so is the rule.
    False,
}

/// Returns the instructions of a comparison. Both halves of an argument are compared one after the other.
fn instructions(c: Comparison, is_wide: bool) -> Vec<(sock_filter, Goal, Goal)> {
    let (yes, no) = if c.negated {
        (Goal::False, Goal::True)
    } else {
        (Goal::True, Goal::False)
    };
    let halves = |v: u64| {
        let [a, b, c, d, e, f, g, h] = v.to_be_bytes();
        (u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h]))
    };
    let ((value_high, value_low), (mask_high, mask_low)) = (halves(c.value), halves(c.mask));
    let plain = |one: sock_filter| (one, Goal::Next, Goal::Next);
    let compare = |kind: u32, value| statement(libc::BPF_JMP | kind | libc::BPF_K, value, 0, 0);
    let mut code = Vec::new();
    let take = |code: &mut Vec<_>, offset: u32, mask: u32| {
        code.push(plain(load(super::ARGUMENT_0 + 8 * c.index + offset)));
        if mask != u32::MAX {
            code.push(plain(statement(
                libc::BPF_ALU | libc::BPF_AND | libc::BPF_K,
                mask,
                0,
                0,
            )));
        }
    };
    if is_wide {
        take(&mut code, 4, mask_high);
        if c.kind != Kind::Equal {
            code.push((compare(libc::BPF_JGT, value_high), yes, Goal::Next));
        }
        code.push((compare(libc::BPF_JEQ, value_high), Goal::Next, no));
    }
    take(&mut code, 0, mask_low);
    let last = match c.kind {
        Kind::Equal => libc::BPF_JEQ,
        Kind::Above => libc::BPF_JGT,
        Kind::AtLeast => libc::BPF_JGE,
    };
    code.push((compare(last, value_low), yes, no));
    code
}

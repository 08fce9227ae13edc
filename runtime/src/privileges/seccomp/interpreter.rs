//! Runs seccomp filters in tests, instead of the kernel.

use libc::sock_filter;

use super::{ARCHITECTURE, ARGUMENT_0, NUMBER};

/// Returns the answer of a filter for a system call.
pub(super) fn run(program: &[sock_filter], arch: u32, number: u32, arguments: [u64; 6]) -> u32 {
    let (mut at, mut a) = (0usize, 0u32);
    let argument = |offset: u32| {
        let (index, is_high) = ((offset - ARGUMENT_0) / 8, offset % 8 == 4);
        let value = arguments[usize::try_from(index).unwrap()];
        u32::try_from(if is_high { value >> 32 } else { value & 0xffff_ffff }).unwrap()
    };
    loop {
        let s = &program[at];
        at += 1;
        let code = u32::from(s.code);
        if code == libc::BPF_RET | libc::BPF_K {
            return s.k;
        }
        if code == libc::BPF_JMP | libc::BPF_JA {
            at += usize::try_from(s.k).unwrap();
            continue;
        }
        if code == libc::BPF_LD | libc::BPF_W | libc::BPF_ABS {
            a = match s.k {
                NUMBER => number,
                ARCHITECTURE => arch,
                offset @ ARGUMENT_0..64 => argument(offset),
                other => panic!("offset {other}"),
            };
            continue;
        }
        if code == libc::BPF_ALU | libc::BPF_AND | libc::BPF_K {
            a &= s.k;
            continue;
        }
        let yes = match code & 0xf0 {
            x if x == libc::BPF_JEQ => a == s.k,
            x if x == libc::BPF_JGT => a > s.k,
            x if x == libc::BPF_JGE => a >= s.k,
            x if x == libc::BPF_JSET => a & s.k != 0,
            other => panic!("jump {other}"),
        };
        at += usize::from(if yes { s.jt } else { s.jf });
    }
}

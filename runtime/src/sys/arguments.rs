//! The arguments of this process, as `ps` and /proc/PID/cmdline show them.

use std::io;

/// The memory in which the kernel has stored the arguments of this process. After fork(2), the child has its copy at the same address.
pub(crate) struct Arguments {
    address: usize,
    length: usize,
}

impl Arguments {
    /// Asks the kernel for the place of the arguments (proc_pid_stat(5), fields 48 and 49).
    pub(crate) fn of_this_process() -> io::Result<Self> {
        let stat = std::fs::read("/proc/self/stat")?;
        let stat = String::from_utf8_lossy(&stat);
        let parse = || {
            // The third field follows the last parenthesis.
            let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(48 - 3);
            let address: usize = fields.next()?.parse().ok()?;
            let length = fields.next()?.parse::<usize>().ok()?.checked_sub(address)?;
            (address > 0 && length > 0).then_some(Self { address, length })
        };
        parse().ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Replaces the arguments. Words that do not fit are cut off. The process must have one thread.
    pub(crate) fn replace(&self, words: &[&[u8]]) {
        let mut bytes = words.join(&0);
        bytes.truncate(self.length - 1);
        bytes.resize(self.length, 0);
        let target = std::ptr::with_exposed_provenance_mut(self.address);
        // SAFETY: the kernel has named this writable range above the stack, and `bytes` has its length. No reference points into it,
        // and no other thread reads it. Its last byte stays zero, so each pointer of `argv` still leads to a C string.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), target, self.length) };
    }
}

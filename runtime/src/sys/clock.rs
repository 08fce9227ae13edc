//! Reads whether the clock of the host is synchronized.

/// Whether a time service, such as NTP, keeps the clock of the host synchronized (adjtimex(2)). `None` if the kernel
/// does not tell.
pub fn is_clock_synchronized() -> Option<bool> {
    // SAFETY: all fields are numbers, for which zero is a value; with `modes` 0 the call only fills the struct.
    let state = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        libc::adjtimex(&raw mut timex)
    };
    (state >= 0).then_some(state != libc::TIME_ERROR)
}

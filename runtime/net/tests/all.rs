//! The tests of the dataplane as one program, because each program must be linked.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test stops at the first unexpected result, and checks the kernel regularly"
)]

mod access;
#[path = "hosts/bed.rs"]
mod bed;
#[path = "../../../tests/program/common/begins.rs"]
mod begins;
mod encrypted;
mod firewalls;
mod hosts;
mod kernel;
mod stray_segments;

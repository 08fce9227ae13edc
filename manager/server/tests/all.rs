//! The tests of managers as one program, because each program must be linked.

mod common;
mod faults;
mod images;
mod manager;
mod port;

//! Tests of the whole proxy on the loopback interface. They are one program, because linking takes longer than they do.
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod bad_input;
mod control;
mod counters;
mod logins;
mod protocols;
mod retries;
mod routes;
mod setup;
mod streams;
mod tls;

//! Tests of the whole proxy on the loopback interface. They are one program, because linking takes longer than they do.
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod answer_heads;
mod backend_tls;
mod bad_input;
mod balancers;
mod compression;
mod control;
mod counters;
mod error_pages;
mod framing;
mod logins;
mod paths;
mod protocols;
mod retries;
mod routes;
mod rules;
mod setup;
mod streams;
mod tcp_routes;
mod tls;
mod uploads;

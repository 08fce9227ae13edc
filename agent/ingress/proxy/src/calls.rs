//! The calls on the control socket, and their replies.
//!
//! A reply is a `Result` whose error is a sentence. A process refuses a call that it does not know, and keeps the connection.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::TcpListener;

use ingress_core::{MachineState, Table, TableChange};
use serde::{Deserialize, Serialize};

/// Each call has the method of [`crate::Control`] with the same name.
#[derive(Serialize, Deserialize)]
pub(crate) enum ProxyCall<'a> {
    Hello,
    Replace(Cow<'a, Table>),
    Change(Cow<'a, TableChange>),
    InFlight,
    Counters,
    AccessLog { from: u64 },
    SetMachines(Cow<'a, BTreeMap<String, MachineState>>),
    Listeners,
    Retire,
}

/// The numbers of the descriptors that come with the reply to [`ProxyCall::Listeners`], in this order.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListenerCounts {
    pub(crate) http: usize,
    pub(crate) https: usize,
}

/// The listening sockets of the proxy.
#[derive(Debug, Default)]
pub struct Listeners {
    /// The sockets for plain HTTP.
    pub http: Vec<TcpListener>,
    /// The sockets for HTTP over TLS.
    pub https: Vec<TcpListener>,
}

/// What a process says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyHello {
    /// The name of its build.
    pub build: String,
    /// Its process ID, in its own PID namespace.
    pub pid: u32,
    /// Whether it has received a table. It accepts no connection before that.
    pub has_table: bool,
    /// Whether it only finishes its open connections.
    pub is_retired: bool,
    /// Whether it knows the rules of routes, exact paths, TCP and TLS to backends. An older build does not send this field.
    pub knows_rules: bool,
}

/// A certificate or login of the table that the proxy cannot use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unusable {
    /// The name of the certificate, or the ID of the route.
    pub name: String,
    /// The reason, as a sentence.
    pub cause: String,
}

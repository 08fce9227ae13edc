//! The HTTP proxy that faces the internet, and the daemon's end of its control socket.
//!
//! [`serve`] is the body of the process, and [`Control`] talks to it. `docs/design/ingress.md` explains both.
#![forbid(unsafe_code)]

mod accept;
mod access_log;
mod admission;
mod attempt;
mod backend;
mod backend_socket;
mod backend_tls;
mod balancer;
mod batch;
mod calls;
mod client;
mod clock;
mod compressed;
mod connection;
mod control;
mod error_pages;
mod forward;
mod frames;
mod hello;
mod http1;
mod http2;
mod link;
mod login;
mod outbox;
mod passwords;
mod pool;
mod postgres;
mod prepared_rules;
mod probe;
mod process;
mod received;
mod replay;
mod reply;
mod request;
mod rules;
mod settings;
mod short_writes;
mod stale_table;
mod tcp;
mod tls;
mod upload;
mod worker;

pub use calls::{Listeners, ProxyHello, Unusable};
pub use control::{Control, ControlError};
pub use probe::{probe_backend, probe_tcp_backend};
pub use process::serve;
pub use settings::{ProxyLimits, ProxySettings};

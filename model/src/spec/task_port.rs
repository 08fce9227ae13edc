//! Where and how a route speaks to a task.

use super::route::{Route, RouteProtocol, RouteTls};
use super::route_rules::TaskTls;

/// A port of a task, and how the proxy speaks there. A result for one protocol says nothing about another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct TaskPort {
    /// The number of the port; 0: the default port of each task.
    pub number: u16,
    /// The protocol of the task.
    pub protocol: RouteProtocol,
    /// If present, the task speaks TLS. An empty server name means that the handshake has none.
    pub tls: Option<TaskTls>,
}

impl TaskPort {
    /// A port for HTTP/1.1 without TLS.
    pub fn plain(number: u16) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }

    /// The same protocol and TLS at another port.
    #[must_use]
    pub fn at(&self, number: u16) -> Self {
        Self {
            number,
            ..self.clone()
        }
    }

    /// Name of the secret with the authorities that sign the certificate of the task.
    pub fn ca_secret(&self) -> Option<&str> {
        Some(self.tls.as_ref()?.ca_secret.as_str()).filter(|name| !name.is_empty())
    }
}

impl Route {
    /// Where and how this route speaks to tasks.
    pub fn task_port(&self) -> TaskPort {
        let mut tls = self.task_tls.clone();
        // The clients judge the certificate. For a wildcard, the handshake has no name, and the task may refuse it.
        if self.tls == RouteTls::Passthrough {
            tls = Some(TaskTls {
                insecure_skip_verify: true,
                ..TaskTls::default()
            });
        }
        if let Some(tls) = &mut tls
            && tls.server_name.is_empty()
            && !self.host.contains('*')
        {
            tls.server_name.clone_from(&self.host);
        }
        TaskPort {
            number: self.port,
            protocol: self.protocol,
            tls,
        }
    }
}

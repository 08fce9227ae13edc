//! Where and how a route speaks to a task.

use super::route::{Route, RouteProtocol, RouteTls};
use super::route_rules::TaskTls;
use super::service::ServiceSpec;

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
}

impl Route {
    /// Makes this route speak to tasks as `other` does.
    pub fn take_port_of(&mut self, other: &Self) {
        (self.port, self.protocol) = (other.port, other.protocol);
        self.task_tls.clone_from(&other.task_tls);
    }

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

impl ServiceSpec {
    /// The checks of the routes that trust the authorities in a secret.
    pub fn authorities(&self) -> impl Iterator<Item = &TaskTls> {
        let checks = self.routes.iter().filter_map(|route| route.task_tls.as_ref());
        checks.filter(|tls| !tls.ca_secret.is_empty())
    }

    /// The same as [`ServiceSpec::authorities`], for changes.
    pub fn authorities_mut(&mut self) -> impl Iterator<Item = &mut TaskTls> {
        let checks = self.routes.iter_mut().filter_map(|route| route.task_tls.as_mut());
        checks.filter(|tls| !tls.ca_secret.is_empty())
    }

    /// Whether the tasks or the routes use this version of a secret.
    pub fn uses_version(&self, id: crate::SecretId) -> bool {
        self.task.secrets().any(|used| used.id == id)
            || self.authorities().any(|tls| tls.ca_version == Some(id))
    }
}

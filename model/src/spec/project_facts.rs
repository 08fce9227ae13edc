//! What a client knows about a project beside the services that it sends. The planner of the leader judges a command by these facts.

/// The facts about a project that only its client can see. They are not stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProjectFacts {
    /// Whether the user has named the stack, so that the files need not prove that they mean it.
    pub is_named: bool,
    /// The services of all profiles.
    pub services: Vec<DeclaredService>,
    /// The names of volumes, and the paths on the client's node, that were seen without data. An unreadable place is not listed.
    pub empty: Vec<String>,
    /// Data that belongs in a place which the command would mount empty.
    pub elsewhere: Vec<DataElsewhere>,
}

/// A service as the files declare it. It is known also if the files of its secrets are missing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeclaredService {
    /// Its name in the cluster.
    pub name: String,
    /// Its image; empty: unknown.
    pub image: String,
    /// Whether it has no profile, or an active one.
    pub is_active: bool,
    /// The names of its named volumes in the cluster.
    pub volumes: Vec<String>,
    /// The constraints with which it would be deployed.
    pub constraints: Vec<String>,
}

/// The fact that a volume or folder has its data where the managers cannot see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataElsewhere {
    /// The kind of place that has the data.
    pub holder: DataHolder,
    /// A clause for the user that names the data, and the way to bring it here.
    pub description: String,
}

/// The kind of place that has the data of a [`DataElsewhere`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataHolder {
    /// Docker's folder on a host.
    Docker,
    /// The folder that a fresh copy of the project has replaced.
    EarlierFolder,
    /// Such a folder, while its service is deployed. The node would refuse the new task after the old one has stopped.
    DeployedFolder,
}

impl DataElsewhere {
    /// Says why a deploy with these options must not go on; `None`: an option passes the guard.
    pub fn refusal(&self, starts_empty: bool, changes_origin: bool) -> Option<String> {
        let (is_passed, way_past) = match self.holder {
            DataHolder::Docker => (starts_empty, "add --start-empty"),
            DataHolder::EarlierFolder => (starts_empty || changes_origin, "add --start-empty"),
            DataHolder::DeployedFolder => (false, "run `rswarm down` first, and add --start-empty"),
        };
        (!is_passed).then(|| format!("{}. To start without that data, {way_past}", self.description))
    }
}

//! Placement: the rules by which the scheduler chooses the node of a task.

use crate::InvalidValue;

/// The placement rules of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Placement {
    /// Constraints on nodes, such as `key==value` or `key!=value`. A node must satisfy all of them. They are stored as
    /// written, and the manager parses them.
    #[spec(visible, merge = words)]
    pub constraints: Vec<String>,
    /// Properties of nodes over whose values tasks are spread, the outermost first, such as `node.labels.zone`. Groups
    /// of nodes with different values get equal numbers of tasks.
    #[spec(visible)]
    pub spread: Vec<String>,
    /// Maximum number of tasks of the service on one node; 0: no limit.
    #[spec(visible)]
    pub max_replicas_per_node: u32,
    /// Platforms on which the image can run; empty: any.
    #[spec(visible)]
    pub platforms: Vec<Platform>,
    /// How the scheduler chooses among suitable nodes.
    #[spec(visible)]
    pub strategy: PlacementStrategy,
    /// Affinities `service==NAME` or `service!=NAME`: the node must have a task of that service, or must not have one.
    /// All affinities must hold when a task is placed. They are stored as written, and the manager parses them.
    #[spec(visible, merge = words)]
    pub affinity: Vec<String>,
    /// The architecture of the nodes that can run the image; empty: any, or unknown. The manager sets it.
    #[spec(visible, diff = derived)]
    pub image_architecture: String,
}

impl Placement {
    /// The id of the only node on which the service may run, if a constraint names it as `up` does.
    pub fn bound_node(&self) -> Option<&str> {
        self.constraints
            .iter()
            .find_map(|text| text.strip_prefix("node.id=="))
    }
}

/// How the scheduler chooses among suitable nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum PlacementStrategy {
    /// Choose the node with the fewest tasks of the service; among equal nodes, the emptiest one.
    #[default]
    Spread,
    /// Choose the fullest node, so that few nodes are used.
    Binpack,
}

impl PlacementStrategy {
    /// Name of the strategy in flags and files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Spread => "spread",
            Self::Binpack => "binpack",
        }
    }
}

impl std::str::FromStr for PlacementStrategy {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "spread" => Ok(Self::Spread),
            "binpack" => Ok(Self::Binpack),
            other => Err(InvalidValue(format!(
                "there is no placement strategy {other}: use spread or binpack"
            ))),
        }
    }
}

/// Events after which the cluster spreads the tasks of a service again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum Rebalance {
    /// A node arrives while all replicas share another one. One of them moves, if they are interchangeable.
    #[default]
    Auto,
    /// No event: the tasks stay on their nodes.
    Never,
    /// A node joins, becomes ready again or takes tasks again.
    OnJoin,
}

impl Rebalance {
    /// Name of the event in flags and files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Never => "never",
            Self::OnJoin => "on-join",
        }
    }
}

impl std::str::FromStr for Rebalance {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "auto" => Ok(Self::Auto),
            "never" => Ok(Self::Never),
            "on-join" => Ok(Self::OnJoin),
            other => Err(InvalidValue(format!(
                "rebalance cannot be {other}: use auto, never or on-join"
            ))),
        }
    }
}

/// Highest priority of a task. The default priority is 0.
pub const PRIORITY_MAX: u32 = 100;

/// An operating system and a processor architecture, with the names that Go uses (`linux`, `amd64`). An empty name
/// matches any.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, model_derive::Spec)]
pub struct Platform {
    /// Operating system.
    #[spec(visible)]
    pub os: String,
    /// Processor architecture.
    #[spec(visible)]
    pub arch: String,
}

//! Stacks that end by themselves, together with all that they have made.
//!
//! A **parent** is a name without services. Its grants, policy, quota and logins hold for its **children**.

use std::time::Duration;

use crate::Timestamp;

/// Label of an image that was built for a transient stack. Its value is the [`Transient::birth`].
pub const TRANSIENT_LABEL: &str = "rswarm.transient";
/// Maximum number of children of a following that sets none.
pub const CHILDREN_DEFAULT: u32 = 10;

/// The claim of a name for the stack of a branch, or for one that expires. It precedes the stack's first object, and outlasts its last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transient {
    /// Name of the stack.
    pub name: String,
    /// Its parent, if it is a child.
    pub parent: Option<String>,
    /// The number that marks what the stack has made. It is never 0, and a later stack with this name has another one.
    pub birth: u64,
    /// When the stack ends.
    pub life: TransientLife,
    /// The time since which the leader removes the stack.
    pub ending: Option<Timestamp>,
}

/// When a [`Transient`] ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransientLife {
    /// With this branch, which is named without `refs/heads/`.
    Branch(String),
    /// Some time after its last deploy.
    Expires {
        /// The time that each deploy grants.
        after: Duration,
        /// The deadline, in the time of the cluster.
        at: Timestamp,
    },
}

impl Transient {
    /// The branch with which the stack ends.
    pub fn branch(&self) -> Option<&str> {
        match &self.life {
            TransientLife::Branch(branch) => Some(branch),
            TransientLife::Expires { .. } => None,
        }
    }

    /// The time that each deploy grants, and the deadline.
    pub const fn expiry(&self) -> Option<(Duration, Timestamp)> {
        match self.life {
            TransientLife::Branch(_) => None,
            TransientLife::Expires { after, at } => Some((after, at)),
        }
    }
}

/// The name of an image that a transient stack builds. `service` is the name in the file.
pub fn built_image_name(stack: &str, service: &str, birth: u64) -> String {
    format!("{stack}-{service}-{birth}").to_ascii_lowercase()
}

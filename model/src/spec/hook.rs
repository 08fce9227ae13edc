//! Hooks: commands that run at the start and end of a container.

/// Maximum number of hooks of one kind (pre-start, post-start or pre-stop) in a container spec.
pub const HOOKS_MAX: usize = 16;

/// A command that runs before a container starts, after its start, or before the stop signal. The command is not passed
/// to the entrypoint of the image. A hook may run twice: if the agent stops while the hook runs, the next agent runs
/// the hook again.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Hook {
    /// Program of the hook and its arguments.
    #[spec(visible)]
    pub command: Vec<String>,
    /// User of the hook as `user[:group]`; empty: that of the container.
    #[spec(visible)]
    pub user: String,
    /// Absolute working directory of the hook; empty: that of the container.
    #[spec(visible, name = "working_dir")]
    pub dir: String,
    /// Environment variables of the hook as `NAME=value`, in addition to those of the container. If a name occurs
    /// twice, the last value wins.
    #[spec(hide = variables, name = "environment")]
    pub env: Vec<String>,
}

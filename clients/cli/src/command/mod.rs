//! The commands. Each object of the command line, such as `node`, has its own file.
//!
//! With `defer = true`, clap builds only the arguments of the command that runs. It applies a struct of arguments after the variant
//! that holds it. So the description is on the variant, `mut_arg` is on the struct, and the struct has no doc comment, which would
//! replace the description. Code that inspects all commands calls [`clap::Command::build`] first.

pub(crate) mod audit;
mod auth;
mod budget;
pub(crate) mod build;
mod capacity;
pub(crate) mod check_flags;
mod compose;
mod console;
pub(crate) mod container;
mod container_options;
mod context;
pub(crate) mod cp;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod file;
mod file_versions;
mod given;
mod help_headings;
pub(crate) mod image;
mod image_words;
pub(crate) mod inspect;
mod issuer;
pub(crate) mod job;
pub(crate) mod logs;
mod migrate;
pub(crate) mod network;
pub(crate) mod node;
mod notify;
mod policy;
mod port_forward;
mod prune;
mod rebalance;
pub(crate) mod registry;
mod remove;
pub(crate) mod revisions;
mod route;
mod save;
mod search;
pub(crate) mod service;
mod service_access;
pub(crate) mod service_changes;
pub(crate) mod service_flags;
pub(crate) mod service_list;
pub(crate) mod stack;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod swarm;
pub(crate) mod system;
mod token;
pub(crate) mod top;
pub(crate) mod unlock;
mod up;
mod up_flags;
pub(crate) mod volume;

use crate::client::{Client, Fail};

/// Every command of this crate.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Run the Compose project of this folder on the cluster, or update it
    Up(Box<up::UpArgs>),
    /// Remove the Compose project of this folder from the cluster
    Down(compose::down::DownArgs),
    /// Manage the Compose project of this folder on the cluster, with the commands of Docker Compose
    Compose(Box<compose::ComposeArgs>),
    /// Show the problems of the cluster, each with its cause and the command that helps
    Status(status::Args),
    /// Show what is free on each node, and what its loss would stop
    Capacity(capacity::Args),
    /// Show the cluster in a browser
    Console(console::Args),
    /// Run a shell or another tool beside a task on any node
    Debug(container::DebugArgs),
    /// Forward local ports to a task on any node
    PortForward(port_forward::PortForwardArgs),
    /// Manage the cluster
    #[command(subcommand)]
    Swarm(swarm::Command),
    /// Show information about this node and its cluster
    Info(swarm::InfoArgs),
    /// Show the versions of this program and of the daemon
    Version(swarm::InfoArgs),
    /// Manage services
    #[command(subcommand)]
    Service(service::Command),
    /// Manage stacks: groups of services that compose files describe
    #[command(subcommand)]
    Stack(stack::Command),
    #[command(subcommand)]
    Follow(stack::follow::Command),
    #[command(subcommand)]
    Notify(notify::Command),
    #[command(subcommand)]
    Route(route::Command),
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Manage nodes
    #[command(subcommand)]
    Node(node::Command),
    /// Manage networks
    #[command(subcommand)]
    Network(network::Command),
    /// Manage volumes, and their snapshots, backups and standbys
    #[command(subcommand)]
    Volume(volume::Command),
    #[command(subcommand)]
    Secret(file::SecretCommand),
    #[command(subcommand)]
    Config(file::ConfigCommand),
    /// Manage images of this node
    #[command(subcommand)]
    Image(image::Command),
    /// List the images of this node
    Images(image::ImagesArgs),
    /// Remove one or more images from this node
    Rmi(image::RemoveArgs),
    /// Give an image an additional name
    Tag(image::TagArgs),
    /// Load images from an archive of `rswarm save` or `docker save`, or from an OCI layout
    Load(image::LoadArgs),
    /// Save one or more images to an archive that `rswarm load` and `docker load` can read
    Save(save::SaveArgs),
    /// Create an image from a tar archive of a root file system
    Import(image::ImportArgs),
    /// Show the build steps of an image
    History(image::HistoryArgs),
    /// Download an image from a registry
    Pull(registry::PullArgs),
    /// Upload an image to the registry in its name
    Push(registry::PushArgs),
    /// Search a registry for images
    ///
    /// A registry that cannot search, such as `registry:2`, is asked for the names of all its repositories. Filters apply to the results
    /// that the registry sent, so fewer than --limit may be left.
    Search(search::Args),
    /// Log in to a registry
    Login(registry::LoginArgs),
    /// Log out from a registry
    Logout(registry::LogoutArgs),
    /// Build an image from a Dockerfile
    Build(Box<build::BuildArgs>),
    #[command(subcommand)]
    System(system::Command),
    #[command(subcommand, alias = "buildx")]
    Builder(build::BuilderCommand),
    /// Display detailed information on services, tasks, nodes, networks, secrets, configs, containers, images or volumes
    Inspect(inspect::Args),
    #[command(subcommand)]
    Container(container::Command),
    /// List the containers of this node
    Ps(container::PsArgs),
    #[command(flatten)]
    OfContainer(container::ShortCommand),
    /// Show events of this node, and of the cluster, as they happen
    Events(events::Args),
    /// Show who changed what, who entered tasks, and who was refused
    Audit(audit::Args),
    #[command(subcommand)]
    Issuer(issuer::IssuerCommand),
    #[command(subcommand)]
    Grant(issuer::GrantCommand),
    #[command(subcommand)]
    Policy(policy::Command),
    #[command(subcommand)]
    Auth(auth::Command),
    #[command(subcommand)]
    Token(token::TokenCommand),
    #[command(subcommand)]
    User(token::UserCommand),
    #[command(subcommand)]
    Context(context::Command),
    /// Print the shell script that completes commands, options and names
    ///
    /// For bash: `rswarm completion bash > /etc/bash_completion.d/rswarm`
    Completion(crate::completion::Args),
}

impl Command {
    /// Whether the command only shows objects of the cluster, so that the last known state is better than none.
    fn only_shows(&self) -> bool {
        use {
            network::Command as Network, node::Command as Node, service::Command as Service,
            stack::Command as Stack,
        };
        matches!(
            self,
            Self::Service(Service::Ls(_) | Service::Ps { .. } | Service::Inspect { .. })
                | Self::Node(Node::Ls(_) | Node::Ps { .. } | Node::Inspect { .. })
                | Self::Stack(Stack::Ls(_) | Stack::Ps { .. } | Stack::Services { .. })
                | Self::Network(Network::Ls(_) | Network::Inspect { .. })
                | Self::Inspect(_)
        )
    }
}

/// Runs a command and returns its exit code.
pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    let lenient = command
        .only_shows()
        .then(|| client.accepting_old(crate::render::warn));
    let client = lenient.as_ref().unwrap_or(client);
    match command {
        Command::Up(a) => compose::foreground::up(client, a.project.options()?, a.options).await,
        Command::Down(a) => compose::down::run(client, a.project.options()?, &a.services, a.options).await,
        Command::Compose(a) => Box::pin(compose::run(client, *a)).await,
        Command::Status(a) => status::run(client, a).await,
        Command::Debug(a) => Box::pin(container::debug(client, a)).await,
        Command::Capacity(a) => capacity::run(client, a).await,
        Command::PortForward(a) => Box::pin(port_forward::run(client, a)).await,
        Command::Console(a) => console::run(client, a).await,
        Command::Swarm(c) => swarm::run(client, c).await,
        Command::Info(a) => swarm::info(client, a).await,
        Command::Version(a) => swarm::version(client, a).await,
        Command::Service(c) => service::run(client, c).await,
        Command::Stack(c) => stack::run(client, c).await,
        Command::Route(c) => route::run(client, c).await,
        Command::Migrate(c) => migrate::run(client, c).await,
        Command::Node(c) => node::run(client, c).await,
        Command::Network(c) => network::run(client, c).await,
        Command::Volume(c) => volume::run(client, c).await,
        Command::Secret(c) => c.run(client).await,
        Command::Config(c) => c.run(client).await,
        Command::Image(c) => image::run(client, c).await,
        Command::Images(a) => image::images(client, a).await,
        Command::Rmi(a) => image::remove(client, a).await,
        Command::Tag(a) => image::tag(client, a).await,
        Command::Load(a) => image::load(client, a).await,
        Command::Save(a) => save::save(client, a).await,
        Command::Import(a) => image::import(client, a).await,
        Command::History(a) => image::history(client, a).await,
        Command::Pull(a) => registry::pull(client, a).await,
        Command::Push(a) => registry::push(client, a).await,
        Command::Search(a) => search::run(client, a).await,
        Command::Login(a) => registry::login(client, a).await,
        Command::Logout(a) => registry::logout(a).await,
        Command::System(c) => system::run(client, c).await,
        Command::Builder(c) => build::builder(client, c).await,
        Command::Build(a) => build::run(client, *a).await,
        Command::Inspect(a) => inspect::run(client, a).await,
        Command::Container(c) => container::run(client, c).await,
        Command::Ps(a) => container::ps(client, a).await,
        Command::OfContainer(c) => c.run(client).await,
        Command::Audit(a) => audit::run(client, a).await,
        Command::Events(a) => events::run(client, a).await,
        Command::Issuer(c) => issuer::run_issuer(client, c).await,
        Command::Grant(c) => issuer::run_grant(client, c).await,
        Command::Follow(c) => stack::follow::run(client, c).await,
        Command::Notify(c) => notify::run(client, c).await,
        Command::Policy(c) => policy::run(client, c).await,
        Command::Auth(c) => auth::run(client, c).await,
        Command::Token(c) => c.run(client).await,
        Command::User(c) => c.run(client).await,
        Command::Context(c) => context::run(c),
        Command::Completion(a) => crate::completion::run(&a),
    }
}

//! `build`: sends a build context and its Dockerfile to the daemon, and shows the progress of the build.

mod context;
mod display;
mod limits;
mod output;
mod secrets;
mod source;
mod ssh;

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::build_requests;
use client::images::registry;
use image::IgnoreRules;
use model::spec::ImageRef;
use proto::host::{
    BuildHostName, BuildOptions, Chunk, ContextFile, ImageEvent, PruneBuildsRequest, RegistryAuth,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

use crate::client::{Client, Fail};
use crate::command::network::pairs;
use crate::command::registry::{TransferOutput, login_for, push_image};
use crate::progress::INTERRUPTED;
use crate::render;
use context::{ChunkWriter, ContextEntry, Source};
use display::{Display, Progress};
use limits::StepLimits;
use output::{Output, Target};
use ssh::SshAgents;

/// Capacity of the queue of messages to the daemon.
const QUEUE: usize = 4;

/// Build an image from a Dockerfile
#[derive(clap::Args)]
#[command(
    next_display_order = None,
    after_help = "Limits, such as --memory, --cpus and --ulimit, apply to each RUN step for itself."
)]
pub(crate) struct BuildArgs {
    /// Name of the image (repeatable)
    #[arg(long, short, value_name = "NAME[:TAG]")]
    tag: Vec<String>,
    /// Path of the Dockerfile, or `-` for standard input [default: PATH/Dockerfile]
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Build stage to stop at, by name or number [default: the last one]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "STAGE")]
    target: String,
    /// Set a build argument (ARG); without =VALUE, it is copied from your environment (repeatable)
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Add a label to the image (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Give RUN steps a secret from a file (id=NAME,src=FILE) or an environment variable (id=NAME,env=VARIABLE) (repeatable)
    #[arg(long, value_name = "id=NAME,…")]
    secret: Vec<String>,
    /// Let RUN steps with --mount=type=ssh use an SSH agent: `default` for yours, ID=SOCKET for another one, or ID=KEYFILE[,KEYFILE] for a
    /// new one with only these keys (repeatable)
    #[arg(long, value_name = "ID[=PATH]")]
    ssh: Vec<String>,
    /// Use a folder or an image under a name in FROM and --from: NAME=PATH or NAME=docker-image://IMAGE (repeatable)
    #[arg(long, value_name = "NAME=CONTEXT")]
    build_context: Vec<String>,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Network of RUN steps: default, none, host, or the name of a network of this host
    #[arg(long, default_value = "default", value_name = "NETWORK")]
    network: String,
    /// Add a hostname to /etc/hosts of RUN steps; the address host-gateway stands for this node (repeatable)
    #[arg(long, value_name = "HOST:IP")]
    add_host: Vec<String>,
    #[command(flatten)]
    limits: StepLimits,
    /// Platform to build for, such as linux/amd64 [default: that of this node]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "OS/ARCH")]
    platform: String,
    /// Also write the files of the image to a folder, to an archive (type=tar,dest=FILE), or to standard output as an archive (-); or write
    /// the image itself (type=docker,dest=FILE) (repeatable)
    #[arg(long, short, value_name = "FOLDER|type=TYPE,dest=PATH", value_parser = Output::parse)]
    output: Vec<Output>,
    /// Write the ID and the names of the image to a file, as JSON
    #[arg(long, value_name = "FILE")]
    metadata_file: Option<PathBuf>,
    /// Write the ID of the image to a file
    #[arg(long, value_name = "FILE")]
    iidfile: Option<PathBuf>,
    /// Type of progress output: plain (lines), tty (updated in place), quiet, or auto (tty on a terminal, else plain)
    #[arg(
        long,
        default_value = "auto",
        value_name = "TYPE",
        value_enum,
        hide_possible_values = true
    )]
    progress: Progress,
    /// Print only the ID of the image
    #[arg(long, short)]
    quiet: bool,
    /// Push the image to the registries in its names
    #[arg(long, requires = "tag")]
    push: bool,
    /// Has no effect (repeatable): the build cache of this node is always used
    #[arg(long, hide = true, value_name = "IMAGE")]
    cache_from: Vec<String>,
    /// Has no effect (repeatable): the build cache of this node is always written
    #[arg(long, hide = true, value_name = "IMAGE")]
    cache_to: Vec<String>,
    /// Has no effect: containers of build steps are always removed
    #[arg(long, hide = true)]
    rm: bool,
    /// Has no effect: containers of build steps are always removed
    #[arg(long, hide = true)]
    force_rm: bool,
    /// Has no effect: images are always stored on this node
    #[arg(long, hide = true)]
    load: bool,
    /// Has no effect: an image has no attestations
    #[arg(long, hide = true, value_name = "VALUE")]
    provenance: Option<String>,
    /// Has no effect: an image has no attestations
    #[arg(long, hide = true, value_name = "VALUE")]
    sbom: Option<String>,
    /// Has no effect: the daemon of this node builds
    #[arg(long, hide = true, value_name = "NAME")]
    builder: Option<String>,
    /// Has no effect: only changed files are sent
    #[arg(long, hide = true)]
    compress: bool,
    /// Folder with the build context, address of a Git repository (URL[#BRANCH[:FOLDER]]), or `-` to read a tar archive of it, or only a
    /// Dockerfile, from standard input
    #[arg(value_name = "PATH")]
    context: PathBuf,
}

/// Manage the build cache
#[derive(clap::Subcommand)]
pub(crate) enum BuilderCommand {
    Build(Box<BuildArgs>),
    /// Remove the build cache, with the content of cache mounts
    Prune {
        /// Do not ask for confirmation
        #[arg(long, short)]
        force: bool,
        /// Has no effect: the whole build cache is always removed
        #[arg(long, short, hide = true)]
        all: bool,
    },
}

pub(crate) async fn builder(client: &Client, command: BuilderCommand) -> Result<u8, Fail> {
    match command {
        BuilderCommand::Build(args) => run(client, *args).await,
        BuilderCommand::Prune { force, .. } => {
            let what = "This removes the build cache: the next build does every step again.";
            if !force && !render::confirm(what)? {
                return Ok(1);
            }
            let reply = client
                .host()
                .prune_builds(PruneBuildsRequest::default())
                .await?
                .into_inner();
            render::line(format!(
                "Total reclaimed space: {}",
                render::bytes(reply.freed_bytes, 1000, 4)
            ));
            Ok(0)
        }
    }
}

pub(crate) async fn run(client: &Client, mut args: BuildArgs) -> Result<u8, Fail> {
    if !args.cache_from.is_empty() || !args.cache_to.is_empty() {
        render::warn(
            "--cache-from and --cache-to have no effect: steps are taken from the build cache of this node",
        );
    }
    for output in &args.output {
        args.tag.extend(output.names.iter().cloned());
    }
    if args.output.iter().any(Output::is_standard_output) {
        render::refuse_terminal()?;
    }
    let is_pushed = args.push || args.output.iter().any(|output| output.target == Target::Registry);
    if is_pushed && args.tag.is_empty() {
        return Err(Fail::new("an image without a name cannot be pushed: add --tag"));
    }
    let progress = if args.quiet {
        Progress::Quiet
    } else {
        args.progress
    };
    let is_standard_input = |path: &Path| path.as_os_str() == "-" || path == Path::new("/dev/stdin");
    let (id, mut interrupts);
    if is_standard_input(&args.context) || args.file.as_deref().is_some_and(is_standard_input) {
        // Reading blocks, so only the signal itself can end it.
        id = build(client, &args, progress).await?;
        interrupts = signal(SignalKind::interrupt())?;
    } else {
        interrupts = signal(SignalKind::interrupt())?;
        id = tokio::select! {
            biased;
            // Dropping the build removes its temporary files.
            _ = interrupts.recv() => return Ok(INTERRUPTED),
            id = build(client, &args, progress) => id?,
        };
    }
    if let Some(path) = &args.iidfile {
        std::fs::write(path, &id).map_err(|e| Fail::new(format!("write {}: {e}", path.display())))?;
    }
    if let Some(path) = &args.metadata_file {
        let metadata = serde_json::to_string_pretty(&build_requests::metadata(&id, &args.tag));
        let metadata = metadata.map_err(|e| Fail::new(e.to_string()))?;
        std::fs::write(path, metadata).map_err(|e| Fail::new(format!("write {}: {e}", path.display())))?;
    }
    for output in &args.output {
        let code = output.write(client, &id, &args.tag, &mut interrupts).await?;
        if code != 0 {
            return Ok(code);
        }
    }
    for name in args.tag.iter().filter(|_| is_pushed) {
        let output = if progress == Progress::Quiet {
            TransferOutput::None
        } else {
            TransferOutput::Stderr
        };
        tokio::select! {
            _ = interrupts.recv() => return Ok(INTERRUPTED),
            pushed = push_image(client, name, output) => pushed?,
        }
    }
    if progress == Progress::Quiet && !args.output.iter().any(Output::is_standard_output) {
        render::line(id);
    }
    Ok(0)
}

/// Builds the image. Returns its ID.
async fn build(client: &Client, args: &BuildArgs, progress: Progress) -> Result<String, Fail> {
    let agents = SshAgents::read(&args.ssh)?;
    let mut options = BuildOptions {
        tags: args.tag.clone(),
        build_args: arguments(&args.build_arg),
        labels: pairs(&args.label).into_iter().collect(),
        target: args.target.clone(),
        platform: args.platform.clone(),
        no_cache: args.no_cache,
        pull: args.pull,
        network: args.network.clone(),
        hosts: hosts(&args.add_host)?,
        secrets: secrets::read(&args.secret)?,
        ssh_agents: agents.ids(),
        limits: args.limits.config()?,
        ..BuildOptions::default()
    };
    let (_downloaded, source) = source::find(&args.context, args.file.as_deref(), &mut options).await?;
    let mut display = Display::new(progress);
    for context in &args.build_context {
        let (name, image) = named_context(client, context, &mut display).await?;
        options.images.insert(name, image);
    }
    options.logins = logins(&options).await;
    send(client, source, options, &agents, &mut display).await
}

/// Builds the image of a service of a stack. `options` has all of `build` but its folders and SSH agents. Returns the ID of the image.
pub(crate) async fn for_service(
    client: &Client,
    build: &deploy::Build,
    mut options: BuildOptions,
    quiet: bool,
) -> Result<String, Fail> {
    let agents = SshAgents::read(&build.ssh)?;
    options.ssh_agents = agents.ids();
    let (context, file) = (
        Path::new(&build.context),
        build.dockerfile.as_deref().map(Path::new),
    );
    let (_downloaded, source) = match build.dockerfile_text {
        Some(_) => (
            None,
            Source::Folder(context.to_owned(), source::ignore_rules(context, file)?),
        ),
        None => source::find(context, file, &mut options).await?,
    };
    let mut display = Display::new(if quiet { Progress::Quiet } else { Progress::Auto });
    for (name, context) in &build.additional_contexts {
        if let deploy::BuildContext::Folder(folder) = context {
            let image = image_of_folder(client, name, Path::new(folder), &mut display).await?;
            options.images.insert(name.clone(), image);
        }
    }
    options.logins = logins(&options).await;
    send(client, source, options, &agents, &mut display).await
}

/// Returns the name of another build context, and the image with its files.
async fn named_context(client: &Client, text: &str, display: &mut Display) -> Result<(String, String), Fail> {
    let to_error = |problem: &str| Fail::new(format!("--build-context {text}: {problem}"));
    let (name, source) = text
        .split_once('=')
        .filter(|(name, source)| !name.is_empty() && !source.is_empty())
        .ok_or_else(|| to_error("write NAME=PATH or NAME=docker-image://IMAGE"))?;
    if let Some(image) = source.strip_prefix("docker-image://") {
        return Ok((name.to_owned(), image.to_owned()));
    }
    let folder = Path::new(source);
    if !folder.is_dir() {
        return Err(to_error("this is neither a folder nor docker-image://IMAGE"));
    }
    Ok((
        name.to_owned(),
        image_of_folder(client, name, folder, display).await?,
    ))
}

/// Builds an image with the files of a folder, and returns its ID.
async fn image_of_folder(
    client: &Client,
    name: &str,
    folder: &Path,
    display: &mut Display,
) -> Result<String, Fail> {
    let options = build_requests::image_of_files(name);
    let source = Source::Folder(folder.to_owned(), source::ignore_rules(folder, None)?);
    send(client, source, options, &SshAgents::default(), display).await
}

/// Returns the user's logins for the registries of the images that a build needs.
async fn logins(options: &BuildOptions) -> std::collections::BTreeMap<String, RegistryAuth> {
    // The daemon reports mistakes in the Dockerfile.
    let needs = build_requests::needs(options, options.dockerfile_text()).unwrap_or_default();
    let mut found = std::collections::BTreeMap::new();
    for image in &needs.images {
        // A missing login is no error, because the registry may allow anonymous access.
        match login_for(image).await {
            Ok(Some(login)) => drop(found.insert(registry(ImageRef::parse(image).registry()), login)),
            Ok(None) => {}
            Err(error) => render::warn(&error.message),
        }
    }
    found
}

/// Parses `--build-arg` options. An argument without a value gets the value from the environment, if there is one.
fn arguments(list: &[String]) -> std::collections::BTreeMap<String, String> {
    let read = |text: &String| match text.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => std::env::var(text).ok().map(|value| (text.clone(), value)),
    };
    list.iter().filter_map(read).collect()
}

fn hosts(list: &[String]) -> Result<Vec<BuildHostName>, Fail> {
    let read = |text: &String| {
        // IPv6 addresses contain colons as well, and may be in brackets.
        let pair = text.split_once('=').or_else(|| text.split_once(':'));
        let (name, address) = pair.unwrap_or((text, ""));
        let address = address.trim_start_matches('[').trim_end_matches(']');
        if name.is_empty() || (address != "host-gateway" && address.parse::<std::net::IpAddr>().is_err()) {
            return Err(Fail::new(format!(
                "--add-host {text}: write NAME:ADDRESS, such as db:10.0.0.5"
            )));
        }
        Ok(BuildHostName {
            name: name.to_owned(),
            address: address.to_owned(),
        })
    };
    list.iter().map(read).collect()
}

/// Asks the daemon which files of a folder it does not have from an earlier build.
///
/// Returns these files, and the name under which the daemon keeps the others. Without a list, all files must be sent.
async fn changed_files(
    client: &Client,
    folder: &Path,
    rules: &IgnoreRules,
) -> Result<(String, Option<Vec<ContextEntry>>), Fail> {
    let files = context::list(folder, rules);
    let files = files.map_err(|e| Fail::new(format!("read the build context: {e}")))?;
    let name = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let name = name.display().to_string();
    let lists = build_requests::file_lists(&name, files.iter().map(wire).collect());
    let compared = client.host().compare_context(tokio_stream::iter(lists)).await;
    let reply = match compared {
        Ok(reply) => reply.into_inner(),
        // An older daemon cannot compare files and needs all of them.
        Err(status) if status.code() == tonic::Code::Unimplemented => return Ok((String::new(), None)),
        Err(status) => return Err(status.into()),
    };
    let files = files.into_iter().enumerate();
    let wanted = files.filter(|(number, _)| build_requests::is_wanted(&reply, *number));
    let wanted = wanted.map(|(_, file)| file).collect();
    Ok((reply.context, Some(wanted)))
}

fn wire(file: &ContextEntry) -> ContextFile {
    ContextFile {
        path: file.path.as_os_str().as_bytes().to_vec(),
        is_folder: file.is_folder,
        stamp: file.stamp,
    }
}

/// Sends the build context and shows the progress of the build. Returns the id of the image.
async fn send(
    client: &Client,
    source: Source,
    mut options: BuildOptions,
    agents: &SshAgents,
    display: &mut Display,
) -> Result<String, Fail> {
    let mut wanted = None;
    if let Source::Folder(folder, rules) = &source {
        (options.context, wanted) = changed_files(client, folder, rules).await?;
    }
    let (sender, receiver) = mpsc::channel(QUEUE);
    let first = Chunk {
        build: Some(options),
        ..Chunk::default()
    };
    let packing = tokio::task::spawn_blocking(move || {
        let mut out = ChunkWriter::new(sender, first);
        // After an error, `out` must stay open until the call is cancelled. The daemon would take the end of the stream
        // for the end of the build context.
        let result = source.write(wanted.as_deref(), &mut out);
        (result, out)
    });
    tokio::pin!(packing);
    let mut host = client.host();
    let events = async {
        let mut events = host
            .build_image(ReceiverStream::new(receiver))
            .await?
            .into_inner();
        let mut id = String::new();
        // The SSH connections end with the build.
        let mut ssh_connections = JoinSet::new();
        while let Some(event) = events.message().await? {
            if let Some(ssh) = event.ssh {
                while ssh_connections.try_join_next().is_some() {}
                let (host, socket) = (host.clone(), agents.socket(&ssh.agent));
                ssh_connections.spawn(async move {
                    if let Err(error) = ssh::forward(host, socket, ssh.connection).await {
                        render::warn(&format!(
                            "no connection to the SSH agent {}: {}",
                            ssh.agent, error.message
                        ));
                    }
                });
                continue;
            }
            id = image_id(&event).unwrap_or(id);
            display.show(&event);
        }
        Ok::<_, Fail>(id)
    };
    tokio::pin!(events);
    let id = tokio::select! {
        id = &mut events => id?,
        packed = &mut packing => {
            let (result, out) = packed.map_err(|e| Fail::new(e.to_string()))?;
            // If the daemon refused the build, the writer fails as well, but the response has the reason.
            if let Err(error) = result
                && !out.is_refused()
            {
                return Err(Fail::new(format!("pack the build context: {error}")));
            }
            drop(out);
            events.await?
        }
    };
    if id.is_empty() {
        return Err(Fail::new(
            "the daemon ended the build without an image: look at its log",
        ));
    }
    Ok(id)
}

fn image_id(event: &ImageEvent) -> Option<String> {
    Some(event.image_id.clone()).filter(|id| !id.is_empty())
}

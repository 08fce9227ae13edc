//! `compose config`, `pull` and `build`, which read the files and change no service.

use std::collections::BTreeSet;

use client::stack::{self, FoundProject, Machine, ProjectOptions, PullOptions};
use deploy::Converted;
use serde_json::Value;

use crate::caller::Caller;
use crate::client::{Client, Fail};
use crate::command::registry::{self, TransferOutput};
use crate::command::stack::terminal::Terminal;
use crate::contexts::Contexts;
use crate::render;

pub(super) fn convert(
    mut options: ProjectOptions,
    keys: &[String],
    with_dependencies: bool,
) -> Result<Converted, Fail> {
    (options.selection.keys, options.selection.no_deps) = (keys.to_vec(), !with_dependencies);
    let (machine, out) = (Machine::of_process()?, Terminal::default());
    let mut project = FoundProject::find(&machine, &options, &out)?.load()?;
    Ok(stack::chosen_services(&mut project, &out)?)
}

#[derive(clap::Args)]
pub(super) struct ComposePullArgs {
    /// Leave out the images that the project can build
    #[arg(long)]
    ignore_buildable: bool,
    /// Go on if an image cannot be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also pull the images of the dependencies
    #[arg(long)]
    include_deps: bool,
    /// Pull all images, or only those that the cluster lacks
    #[arg(long, default_value = "always", value_parser = ["always", "missing"], value_name = "WHEN")]
    policy: String,
    /// Show no progress
    #[arg(long, short)]
    quiet: bool,
    /// Keys of services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn pull(
    client: &Client,
    options: ProjectOptions,
    args: ComposePullArgs,
) -> Result<u8, Fail> {
    let project = convert(options, &args.services, args.include_deps)?;
    let how = PullOptions {
        only_missing: args.policy == "missing",
        skips_buildable: args.ignore_buildable,
        ignores_failures: args.ignore_pull_failures,
    };
    let newer = stack::pull(client, &Terminal { quiet: args.quiet }, &project, how).await?;
    if !newer.is_empty() {
        let url = client
            .port_url()
            .ok_or_else(|| Fail::new("you may not pull images to this node: ask an administrator"))?;
        let mut contexts = Contexts::read()?;
        contexts.pulled.entry(url.to_string()).or_default().extend(newer);
        contexts.write()?;
        if !args.quiet {
            render::progress(
                "The newest images are noted: the nodes pull them at the next `up` or `run` from this machine",
            );
        }
    }
    Ok(0)
}

#[derive(clap::Args)]
pub(super) struct ComposeBuildArgs {
    /// Set a build argument; without =VALUE, it is copied from your environment (repeatable)
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Use no cache
    #[arg(long)]
    no_cache: bool,
    /// Pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Push the images whose names have a registry or an account
    #[arg(long)]
    push: bool,
    /// Give the builds an SSH agent or key (repeatable)
    #[arg(long, value_name = "default|ID=PATH")]
    ssh: Vec<String>,
    /// Also build the images of the dependencies
    #[arg(long)]
    with_dependencies: bool,
    /// Show no progress
    #[arg(long, short)]
    quiet: bool,
    /// Has no effect: a build leaves no containers
    #[arg(long, hide = true)]
    force_rm: bool,
    /// Keys of services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn build(
    client: &Client,
    options: ProjectOptions,
    args: ComposeBuildArgs,
) -> Result<u8, Fail> {
    let project = convert(options, &args.services, args.with_dependencies)?;
    let values = Caller::this().env(&[], &args.build_arg)?;
    let edit = |build: &mut deploy::Build| {
        let pairs = values.iter().filter_map(|entry| entry.split_once('='));
        build
            .args
            .extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        build.ssh.extend_from_slice(&args.ssh);
        build.no_cache |= args.no_cache;
        build.pull |= args.pull;
    };
    let names = stack::build(client, &Terminal { quiet: args.quiet }, project, edit).await?;
    if names.is_empty() {
        render::warn("no service has an image to build");
    }
    for name in names.iter().filter(|_| args.push) {
        if name.contains('/') {
            let output = if args.quiet {
                TransferOutput::None
            } else {
                TransferOutput::Stderr
            };
            registry::push_image(client, name, output).await?;
        } else {
            render::warn(&format!(
                "{name} is not pushed: give its service an `image` with a registry or an account"
            ));
        }
    }
    Ok(0)
}

#[derive(clap::Args)]
pub(super) struct ComposeConfigArgs {
    /// Format the output
    #[arg(long, default_value = "yaml", value_parser = ["yaml", "json"])]
    format: String,
    /// Do not replace variables by their values
    #[arg(long, conflicts_with_all = ["images", "keys"])]
    no_interpolate: bool,
    /// Write to this file [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<String>,
    /// Only check the files
    #[arg(long, short)]
    quiet: bool,
    /// Print only the keys of the services
    #[arg(long)]
    services: bool,
    /// Print only the keys of the volumes
    #[arg(long)]
    volumes: bool,
    /// Print only the keys of the networks that the files declare
    #[arg(long)]
    networks: bool,
    /// Print only the names of the images
    #[arg(long)]
    images: bool,
    /// Print only the names of the profiles
    #[arg(long)]
    profiles: bool,
    /// Print only a hash of the settings of these services, or with * of all (repeatable)
    #[arg(long, value_name = "SERVICE,...", value_delimiter = ',')]
    hash: Vec<String>,
    /// Print only these services and their dependencies [default: all]
    #[arg(value_name = "SERVICE")]
    keys: Vec<String>,
}

/// Returns a line with the key and the hash of each service that is `asked` for.
fn hashes(services: &Value, asked: &[String]) -> String {
    let all = services.as_object().into_iter().flatten();
    let chosen = all.filter(|(key, _)| asked.iter().any(|name| name == "*" || name == *key));
    let lines = chosen.map(|(key, service)| {
        let digest = ring::digest::digest(&ring::digest::SHA256, service.to_string().as_bytes());
        let digits = Vec::from_iter(digest.as_ref().iter().map(|byte| format!("{byte:02x}")));
        format!("{key} {}\n", digits.concat())
    });
    Vec::from_iter(lines).concat()
}

pub(super) fn config(mut options: ProjectOptions, args: ComposeConfigArgs) -> Result<u8, Fail> {
    (options.skip_interpolation, options.selection.keys) = (args.no_interpolate, args.keys);
    options
        .selection
        .keys
        .extend(args.hash.iter().filter(|key| *key != "*").cloned());
    options.profiles.extend(args.profiles.then(|| "*".to_owned()));
    let converts = !args.no_interpolate && !args.profiles;
    let (machine, out) = (Machine::of_process()?, Terminal::default());
    let mut project = FoundProject::find(&machine, &options, &out)?.load()?;
    let mut specs = Vec::new();
    if converts {
        specs = stack::chosen_services(&mut project, &out)?.stack.services;
    }
    let name = project.name.clone();
    let mut file = project.into_json();
    if let Some(services) = file["services"].as_object_mut().filter(|_| converts) {
        services.retain(|key, _| {
            specs.iter().any(|spec| {
                spec.name == deploy::service_name(&name, key)
                    || spec.task.joined_services().any(|own| own.name == *key)
            })
        });
    }
    file["name"] = name.into();
    let kinds = [
        (args.services, "services"),
        (args.volumes, "volumes"),
        (args.networks, "networks"),
    ];
    let text: String = if let Some((_, kind)) = kinds.into_iter().find(|(is_asked, _)| *is_asked) {
        (file[kind].as_object().into_iter().flatten())
            .map(|(key, _)| key.clone() + "\n")
            .collect()
    } else if args.profiles {
        let services = file["services"].as_object().into_iter().flatten();
        let lists = services.filter_map(|(_, service)| service["profiles"].as_array());
        let names = BTreeSet::from_iter(lists.flatten().filter_map(Value::as_str));
        names.into_iter().flat_map(|name| [name, "\n"]).collect()
    } else if !args.hash.is_empty() {
        hashes(&file["services"], &args.hash)
    } else if args.images {
        specs
            .iter()
            .flat_map(|spec| spec.task.images())
            .flat_map(|image| [image, "\n"])
            .collect()
    } else if args.format == "json" {
        format!("{file:#}\n")
    } else {
        deploy::to_yaml(&file)
    };
    match args.output {
        _ if args.quiet => {}
        Some(path) => std::fs::write(&path, text).map_err(|e| Fail::new(format!("write {path}: {e}")))?,
        None => render::text(&text),
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn the_config_has_joined_services() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys");
        let words = ["config", "--services", "-o", path.to_str().unwrap()];
        let matches = ComposeConfigArgs::augment_args(clap::Command::new("config")).get_matches_from(words);
        let options = ProjectOptions {
            files: vec![stack::STANDARD_INPUT.into()],
            standard_input: b"services: {app: {image: x, network_mode: 'service:vpn'}, vpn: {image: x}}"
                .to_vec(),
            ..ProjectOptions::default()
        };
        assert!(config(options, ComposeConfigArgs::from_arg_matches(&matches).unwrap()).is_ok());
        assert_eq!(std::fs::read_to_string(path).unwrap(), "app\nvpn\n");
    }
}

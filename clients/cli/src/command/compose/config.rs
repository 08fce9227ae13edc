//! `compose config`: checks the files of a project, and prints them as one.

use std::collections::BTreeSet;

use client::stack::{self, FoundProject, Machine, ProjectOptions};
use model::object::Task;
use model::spec::{ContainerSpec, ServiceSpec};
use serde_json::Value;

use super::unsupported::refuse_options;
use crate::client::Fail;
use crate::command::stack::terminal::Terminal;
use crate::render;

#[derive(clap::Args)]
pub(super) struct ComposeConfigArgs {
    /// Format the output
    #[arg(long, default_value = "yaml", value_parser = ["yaml", "json"])]
    format: String,
    /// Do not replace variables by their values
    #[arg(long, conflicts_with_all = ["images", "keys"])]
    no_interpolate: bool,
    /// Do not add the values from env_file and from your shell to the environment of services
    #[arg(long)]
    no_env_resolution: bool,
    /// Do not make paths absolute
    #[arg(long)]
    no_path_resolution: bool,
    /// Has no effect: the output has no defaults
    #[arg(long, hide = true)]
    no_normalize: bool,
    #[command(flatten)]
    refused: RefusedConfigFlags,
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

#[derive(clap::Args)]
struct RefusedConfigFlags {
    /// Refused: --no-interpolate checks less
    #[arg(long, hide = true)]
    no_consistency: bool,
    /// Refused: `stack source` shows variables
    #[arg(long, hide = true, alias = "environment")]
    variables: bool,
    /// Refused: a deploy pins the images
    #[arg(long, hide = true, alias = "lock-image-digests")]
    resolve_image_digests: bool,
    /// Refused: rswarm runs no models
    #[arg(long, hide = true)]
    models: bool,
}

impl RefusedConfigFlags {
    fn check(&self) -> Result<(), Fail> {
        refuse_options(&[
            (
                self.no_consistency,
                "--no-consistency",
                "--no-interpolate checks only the form of the files",
            ),
            (
                self.variables,
                "a list of the variables",
                "--no-interpolate shows where the files use them, and `rswarm stack source PROJECT` shows their values in the last deploy",
            ),
            (
                self.resolve_image_digests,
                "a file with digests",
                "each deploy pins its images, and `rswarm service inspect SERVICE` shows the digest",
            ),
            (self.models, "--models", "run the server of a model as a service"),
        ])
    }
}

/// Replaces `env_file` of a service or companion by the variables that its container gets. Written values stay as they are.
fn fill_environment(entry: &mut Value, container: &ContainerSpec) -> Result<(), Fail> {
    if let Some(keys) = entry.as_object_mut() {
        keys.retain(|key, _| key != "env_file");
    }
    for (name, template) in container.env.iter().filter_map(|line| line.split_once('=')) {
        // A spec has quoted braces, and a file has doubled dollars.
        let value = || match model::template::expand_without_node(template, &Task::default()) {
            Ok(text) => Ok(text.replace('$', "$$")),
            Err(why) => Err(Fail::new(format!("print the variable {name}: {why}"))),
        };
        match &mut entry["environment"] {
            // With `expand_variables`, the written lines may refer to those of the files.
            Value::Array(lines) => {
                let mut names = lines.iter().filter_map(|line| line.as_str()?.split('=').next());
                if !names.any(|written| written == name) {
                    lines.insert(0, format!("{name}={}", value()?).into());
                }
            }
            values if values[name].is_null() => values[name] = value()?.into(),
            _ => {}
        }
    }
    Ok(())
}

/// Fills the environment of each container in the `services` of a printed project.
fn fill_environments(services: &mut Value, project: &str, specs: &[ServiceSpec]) -> Result<(), Fail> {
    for (key, entry) in services.as_object_mut().into_iter().flatten() {
        let Some((spec, container)) = find_service(specs, project, key) else {
            continue;
        };
        fill_environment(entry, container)?;
        for entry in entry
            .get_mut("companions")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            if let Some(own) = spec.task.companions.iter().find(|own| entry["name"] == own.name) {
                fill_environment(entry, &own.container)?;
            }
        }
    }
    Ok(())
}

/// The container of the service `key`, with the spec that has it. A joined service is in the spec of another one.
fn find_service<'a>(
    specs: &'a [ServiceSpec],
    project: &str,
    key: &str,
) -> Option<(&'a ServiceSpec, &'a ContainerSpec)> {
    let name = deploy::service_name(project, key);
    specs.iter().find_map(|spec| {
        let joined = spec.task.joined_services().find(|own| own.name == key);
        let first = (spec.name == name).then_some(&spec.task.container);
        Some((spec, first.or(joined.map(|own| &own.container))?))
    })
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
    args.refused.check()?;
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
    let mut file = if args.no_path_resolution {
        project.compose.to_json()
    } else {
        project.into_json()
    };
    if let Some(services) = file["services"].as_object_mut().filter(|_| converts) {
        services.retain(|key, _| find_service(&specs, &name, key).is_some());
    }
    if !args.no_env_resolution {
        fill_environments(&mut file["services"], &name, &specs)?;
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
    use serde_json::json;

    use super::*;

    /// The output for a project with a joined service, companions and a file of variables.
    fn printed(options: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let project = "services:
  app: {image: x, network_mode: 'service:vpn', env_file: a.env}
  vpn:
    image: x
    env_file: a.env
    environment: [B=own]
    companions: [{name: side, image: x, env_file: a.env, expand_variables: true, environment: [B=own]}]";
        std::fs::write(path("compose.yaml"), project).unwrap();
        std::fs::write(path("a.env"), "A='$x {{y}}'\nB=file").unwrap();
        let line = format!("config {options} -o {}", path("out"));
        let matches =
            ComposeConfigArgs::augment_args(clap::Command::new("config")).get_matches_from(line.split(' '));
        let options = ProjectOptions {
            reading: model::spec::Reading::Compose,
            name: Some("shop".into()),
            files: vec![path("compose.yaml")],
            ..ProjectOptions::default()
        };
        config(options, ComposeConfigArgs::from_arg_matches(&matches).unwrap()).unwrap();
        std::fs::read_to_string(path("out")).unwrap()
    }

    #[test]
    fn the_config_has_joined_services() {
        assert_eq!(printed("--services"), "app\nvpn\n");
    }

    #[test]
    fn each_container_has_the_values_of_its_files() {
        let text = printed("--format json");
        let file: Value = serde_json::from_str(&text).unwrap();
        for (path, wanted) in [
            ("app", json!({"A": "$$x {{y}}", "B": "file"})),
            ("vpn", json!({"A": "$$x {{y}}", "B": "own"})),
            ("vpn/companions/0", json!(["A=$$x {{y}}", "B=own"])),
        ] {
            assert_eq!(
                file.pointer(&format!("/services/{path}/environment")),
                Some(&wanted)
            );
        }
        assert!(!text.contains("env_file"));
        assert!(printed("--no-env-resolution").contains("env_file"));
    }
}

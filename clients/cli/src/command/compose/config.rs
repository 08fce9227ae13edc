//! `compose config`: checks the files of a project, and prints them as one.

use client::stack::{self, FoundProject, Machine, ProjectOptions};
use deploy::{ConfigOptions, ProjectConfig};

use super::unsupported::refuse_options;
use crate::client::Fail;
use crate::command::stack::terminal::OnlyWarnings;
use crate::render;

#[derive(clap::Args)]
pub(super) struct ComposeConfigArgs {
    /// Format the output
    #[arg(long, default_value = "yaml", value_parser = ["yaml", "json"])]
    format: String,
    /// Do not replace variables by their values
    #[arg(long)]
    no_interpolate: bool,
    /// Print env_file, and do not add its values to the environment of services
    #[arg(long)]
    no_env_resolution: bool,
    /// Do not make paths absolute
    #[arg(long)]
    no_path_resolution: bool,
    /// Do not add the default network, the names of objects and implied dependencies
    #[arg(long)]
    no_normalize: bool,
    /// Check only the form of the files, and not what they refer to
    #[arg(long)]
    no_consistency: bool,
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
    /// Print only the keys of the networks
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

/// Returns a line with the key and the hash of each service that is `asked` for.
fn hashes(config: &ProjectConfig, asked: &[String]) -> String {
    let mut texts = config.hashed_texts();
    texts.retain(|(key, _)| asked.iter().any(|name| name == "*" || name == key));
    lines(texts.into_iter().map(|(key, text)| {
        let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
        format!("{key} {}", hex::encode(digest))
    }))
}

fn lines(all: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    Vec::from_iter(all.into_iter().map(|line| format!("{line}\n"))).concat()
}

pub(super) fn config(
    mut options: ProjectOptions,
    args: ComposeConfigArgs,
    all_resources: bool,
) -> Result<u8, Fail> {
    args.refused.check()?;
    // As in Compose, these lists are for the whole project.
    let is_whole = args.services || args.volumes || args.networks || args.profiles;
    let mut services = if is_whole { Vec::new() } else { args.keys };
    services.extend(args.hash.iter().filter(|key| *key != "*").cloned());
    (options.skip_interpolation, options.selection.keys) = (args.no_interpolate, services.clone());
    options.profiles.extend(args.profiles.then(|| "*".to_owned()));
    let (machine, out) = (Machine::of_process()?, OnlyWarnings);
    let mut project = FoundProject::find(&machine, &options, &out)?.load()?;
    if !(args.no_interpolate || args.no_consistency || args.profiles) {
        stack::chosen_services(&mut project, &out)?;
    }
    let config = project.config(&ConfigOptions {
        services: services.clone(),
        all_resources: all_resources || args.no_interpolate,
        no_normalize: args.no_normalize,
        no_env_resolution: args.no_env_resolution || is_whole,
        no_path_resolution: args.no_path_resolution,
    })?;
    let known = config.keys("services");
    if let Some(key) = services.iter().find(|key| !known.contains(key.as_str())) {
        return Err(Fail::new(format!(
            "no such service: {key}: `rswarm compose config --services` lists those of the files"
        )));
    }
    let text = if args.services {
        lines(config.services())
    } else if args.volumes {
        lines(config.keys("volumes"))
    } else if args.networks {
        lines(config.keys("networks"))
    } else if !args.hash.is_empty() {
        hashes(&config, &args.hash)
    } else if args.profiles {
        lines(config.profiles())
    } else if args.images {
        lines(config.images())
    } else if args.format == "json" {
        config.to_json()
    } else {
        config.to_yaml()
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
    use serde_json::{Value, json};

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
        config(
            options,
            ComposeConfigArgs::from_arg_matches(&matches).unwrap(),
            false,
        )
        .unwrap();
        std::fs::read_to_string(path("out")).unwrap()
    }

    #[test]
    fn the_config_has_joined_services() {
        assert_eq!(printed("--services"), "vpn\napp\n");
    }

    #[test]
    fn the_hash_of_a_service_is_that_of_compose() {
        let wanted = "app 3379dc0383c45a6cb2b01d244ba1cc32c7ea7c20b8fd552049a3fbae5161e1df\n";
        assert_eq!(printed("--hash app"), wanted);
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

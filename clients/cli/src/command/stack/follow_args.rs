//! The options of `stack follow`, and which of them a command names.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use model::object::{Follow, FollowChange, FollowOption, FollowedRepository};
use model::units::parse_duration;

use super::args::ManifestArgs;
use crate::caller::Caller;
use crate::client::Fail;
use crate::command::network::pairs;
use crate::progress::Wait;

/// Time between two polls, unless the user sets it.
const INTERVAL: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
#[command(
    allow_missing_positional = true,
    after_help = "The cluster does what `rswarm up` does, with your rights. The command waits for the first deploy. Run again, it changes the options that you name, keeps the others, and deploys the newest commit anew; if that fails, the earlier source and options stay. `rswarm follow` shows and steers the following."
)]
pub(crate) struct FollowArgs {
    /// Repository, with a branch or tag and the folder of the project, such as git@example.com:team/shop.git#main:deploy [default: the one that the stack follows]
    #[arg(value_name = "URL#REF:PATH")]
    repository: Option<String>,
    /// Name of the stack
    stack: String,
    /// Keep a stack STACK-NAME for each branch that matches, such as 'try/*', and remove it with its volumes when the branch goes
    #[arg(long, value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new())]
    branches: Option<String>,
    /// Keep at most this number of stacks for branches, up to 100 [default: 10]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    max_branches: Option<u32>,
    /// Time between two polls [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    interval: Option<Duration>,
    /// Log in with this secret: a private ssh key, or TOKEN or USER:TOKEN for HTTP; the certificate of a private CA may follow
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    /// Trust the keys of the ssh server in this file of this machine [default: those of the first contact]
    #[arg(long, value_name = "FILE")]
    known_hosts: Option<PathBuf>,
    /// Accept webhooks that are signed with this secret
    #[arg(long, value_name = "NAME")]
    webhook_secret: Option<String>,
    /// Compose file, manifests, chart or kustomization in the folder of the project (repeatable) [default: compose.yaml and its override file]
    #[arg(long, short, value_name = "FILE")]
    file: Vec<String>,
    /// Read the files as `rswarm up` does, or as `rswarm stack deploy` does [default: compose]
    #[arg(long, value_name = "NAME", value_parser = ["compose", "swarm"])]
    dialect: Option<String>,
    /// Read variables from this file in the folder of the project, in place of .env (repeatable)
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Set a variable for the files; a name alone takes the value of this shell (repeatable)
    #[arg(long, short, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Include the services of this profile (repeatable)
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Remove services of the stack that are no longer in its files
    #[arg(long, visible_alias = "remove-orphans")]
    prune: bool,
    /// Build the image of each service that has `build`, also if it has `image` and that image exists; branches build only with this option
    #[arg(long)]
    build: bool,
    /// Let the first deploy replace a stack of another origin or dialect; data in its project folder does not come along
    #[arg(long)]
    change_origin: bool,
    /// Let the first deploy start a renamed claim or StatefulSet with empty volumes; the old volumes stay
    #[arg(long)]
    start_empty: bool,
    /// Deploy a branch also after its history was rewritten
    #[arg(long)]
    allow_force_push: bool,
    /// Take the deploy of a commit back if a part fails, as `up --atomic` does, and go on following; --timeout ends only the wait
    #[arg(long)]
    atomic: bool,
    /// Remove a stored option; `all` keeps only the dialect, the options for branches and the keys of the ssh server (repeatable)
    #[arg(long, value_name = "OPTION", value_delimiter = ',', value_parser = removable_options())]
    unset: Vec<String>,
    /// Remove a stored variable (repeatable)
    #[arg(long, value_name = "NAME")]
    env_rm: Vec<String>,
    /// Remove a stored value of the Helm chart (repeatable)
    #[arg(long, value_name = "KEY")]
    set_rm: Vec<String>,
    #[command(flatten)]
    manifests: Box<ManifestArgs>,
    #[command(flatten)]
    pub(super) wait: Wait,
}

fn removable_options() -> PossibleValuesParser {
    let flags = FollowOption::ALL
        .iter()
        .filter(|(_, option)| *option != FollowOption::Source);
    PossibleValuesParser::new(flags.map(|(name, _)| *name).chain(["all"]))
}

impl FollowArgs {
    /// Returns the record with the values of this command, and the parts of it that replace stored ones.
    pub(super) fn wish(&self) -> Result<(Follow, FollowChange), Fail> {
        let source = self.repository.as_deref().unwrap_or_default();
        let (url, rest) = source.split_once('#').unwrap_or((source, ""));
        let (reference, path) = rest.split_once(':').unwrap_or((rest, ""));
        let choices = self.manifests.choices()?;
        let repository = FollowedRepository {
            url: url.into(),
            reference: reference.into(),
            path: Vec::from_iter(path.split('/').filter(|part| !["", "."].contains(part))).join("/"),
            secret: self.secret.clone().unwrap_or_default(),
            webhook_secret: self.webhook_secret.clone().unwrap_or_default(),
            files: self.file.clone(),
            env_files: self.env_file.clone(),
            profiles: self.profile.clone(),
            variables: pairs(&Caller::this().env(&[], &self.env)?),
            prune: self.prune,
            build: self.build,
            take_over: self.change_origin,
            start_empty: self.start_empty,
            allow_force_push: self.allow_force_push,
            values: choices.chart.values,
            set: choices.chart.settings.into_iter().map(|(_, pair)| pair).collect(),
            skip: choices.skip,
            host: choices.host.unwrap_or_default(),
            reach: choices.reach,
            keeps_secrets: choices.keeps_secrets,
            new_secrets: choices.new_secrets,
            has_swarm_dialect: self.dialect.as_deref() == Some("swarm"),
            is_atomic: self.atomic,
            branches: self.branches.clone().unwrap_or_default(),
            max_branches: self.max_branches.unwrap_or(0),
        };
        let mut host_keys = String::new();
        if let Some(file) = &self.known_hosts {
            host_keys = crate::settings_file::read_text(file)
                .map_err(|error| format!("read {}: {error}", file.display()))?;
            if host_keys.trim().is_empty() {
                return Err(Fail::new(format!(
                    "{} is empty: fill it with `ssh-keyscan HOST`",
                    file.display()
                )));
            }
        }
        let change = self.change(&repository);
        let wanted = Follow {
            name: self.stack.clone(),
            repository: Some(repository),
            interval: self.interval.unwrap_or(INTERVAL),
            host_keys,
            ..Follow::default()
        };
        Ok((wanted, change))
    }

    fn change(&self, given: &FollowedRepository) -> FollowChange {
        use FollowOption as O;
        let is_given = |option| match option {
            O::Source => self.repository.is_some(),
            O::Interval => self.interval.is_some(),
            O::Secret => self.secret.is_some(),
            O::KnownHosts => self.known_hosts.is_some(),
            O::WebhookSecret => self.webhook_secret.is_some(),
            O::File => !given.files.is_empty(),
            O::EnvFile => !given.env_files.is_empty(),
            O::Profile => !given.profiles.is_empty(),
            O::Prune => given.prune,
            O::Build => given.build,
            O::AllowForcePush => given.allow_force_push,
            O::Values => !given.values.is_empty(),
            O::Skip => !given.skip.is_empty(),
            O::Host => !given.host.is_empty(),
            O::Reach => !given.reach.is_empty(),
            O::KeepSecrets => given.keeps_secrets,
            O::NewSecrets => !given.new_secrets.is_empty(),
            O::Dialect => self.dialect.is_some(),
            O::Atomic => self.atomic,
            O::Branches => self.branches.is_some(),
            O::MaxBranches => self.max_branches.is_some(),
            // These join the stored ones.
            O::Env | O::Set => false,
        };
        let is_unset = |option: O| {
            let is_of_all = !matches!(
                option,
                O::Source | O::KnownHosts | O::Dialect | O::Branches | O::MaxBranches
            );
            self.unset
                .iter()
                .any(|name| name == option.name() || (name == "all" && is_of_all))
        };
        let all = O::ALL.iter().map(|(_, option)| *option);
        FollowChange {
            replaced: all
                .filter(|option| is_given(*option) || is_unset(*option))
                .collect(),
            removed_variables: self.env_rm.clone(),
            removed_values: self.set_rm.clone(),
        }
    }
}

//! Changes some options of a stack that follows a repository, and keeps the others.

use std::collections::BTreeSet;

use super::follow::{Follow, FollowedRepository};

/// A lasting option of `stack follow`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "each variant is named after its flag")]
pub enum FollowOption {
    /// The repository with its reference and folder.
    Source,
    Interval,
    Secret,
    KnownHosts,
    WebhookSecret,
    File,
    EnvFile,
    Env,
    Profile,
    Prune,
    Build,
    AllowForcePush,
    Values,
    Set,
    Skip,
    Host,
    Reach,
    KeepSecrets,
    NewSecrets,
    Dialect,
    Atomic,
    Branches,
    MaxBranches,
}

impl FollowOption {
    /// All options with their names. Each name but the first is a flag.
    pub const ALL: &'static [(&'static str, Self)] = &[
        ("source", Self::Source),
        ("interval", Self::Interval),
        ("secret", Self::Secret),
        ("known-hosts", Self::KnownHosts),
        ("webhook-secret", Self::WebhookSecret),
        ("file", Self::File),
        ("env-file", Self::EnvFile),
        ("env", Self::Env),
        ("profile", Self::Profile),
        ("prune", Self::Prune),
        ("build", Self::Build),
        ("allow-force-push", Self::AllowForcePush),
        ("values", Self::Values),
        ("set", Self::Set),
        ("skip", Self::Skip),
        ("host", Self::Host),
        ("reach", Self::Reach),
        ("keep-secrets", Self::KeepSecrets),
        ("new-secrets", Self::NewSecrets),
        ("dialect", Self::Dialect),
        ("atomic", Self::Atomic),
        ("branches", Self::Branches),
        ("max-branches", Self::MaxBranches),
    ];

    /// Finds an option by its name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(own, _)| *own == name)
            .map(|(_, option)| *option)
    }

    /// The name of the option.
    pub fn name(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|(_, own)| *own == self)
            .map_or("", |(name, _)| *name)
    }
}

/// The options that a user has named in a command.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FollowChange {
    /// These get the value of the request, also an empty one. Otherwise the variables and values of the request join the stored ones.
    pub replaced: BTreeSet<FollowOption>,
    /// Names of stored variables that end.
    pub removed_variables: Vec<String>,
    /// Keys of stored values of a chart that end.
    pub removed_values: Vec<String>,
}

impl FollowChange {
    /// Replaces all options but the pinned keys of the server, the dialect, `atomic` and those for branches.
    pub fn everything() -> Self {
        let all = FollowOption::ALL.iter().map(|(_, option)| *option);
        Self {
            replaced: all
                .filter(|option| {
                    !matches!(
                        option,
                        FollowOption::KnownHosts
                            | FollowOption::Dialect
                            | FollowOption::Atomic
                            | FollowOption::Branches
                            | FollowOption::MaxBranches
                    )
                })
                .collect(),
            ..Self::default()
        }
    }

    /// Gives `wanted` the options of `old` that the user has not named. Returns those that made a difference. The login and the keys
    /// of the server stay only with their repository.
    pub fn complete(&self, wanted: &mut Follow, old: &Follow) -> Vec<FollowOption> {
        use FollowOption as O;
        let (Some(new), Some(was)) = (&mut wanted.repository, &old.repository) else {
            return Vec::new();
        };
        let unnamed = O::ALL
            .iter()
            .map(|(_, option)| *option)
            .filter(|option| !self.replaced.contains(option));
        let kept = unnamed.filter(|option| match option {
            O::Source => {
                keep(&mut new.url, &was.url)
                    | keep(&mut new.reference, &was.reference)
                    | keep(&mut new.path, &was.path)
            }
            O::Interval => keep(&mut wanted.interval, &old.interval),
            O::Secret => new.url == was.url && keep(&mut new.secret, &was.secret),
            O::KnownHosts => {
                new.url == was.url
                    && wanted.host_keys.is_empty()
                    && keep(&mut wanted.host_keys, &old.host_keys)
            }
            O::Env => self.keep_variables(new, was),
            O::Set => self.keep_values(new, was),
            O::WebhookSecret => keep(&mut new.webhook_secret, &was.webhook_secret),
            O::File => keep(&mut new.files, &was.files),
            O::EnvFile => keep(&mut new.env_files, &was.env_files),
            O::Profile => keep(&mut new.profiles, &was.profiles),
            O::Prune => keep(&mut new.prune, &was.prune),
            O::Build => keep(&mut new.build, &was.build),
            O::AllowForcePush => keep(&mut new.allow_force_push, &was.allow_force_push),
            O::Values => keep(&mut new.values, &was.values),
            O::Skip => keep(&mut new.skip, &was.skip),
            O::Host => keep(&mut new.host, &was.host),
            O::Reach => keep(&mut new.reach, &was.reach),
            O::KeepSecrets => keep(&mut new.keeps_secrets, &was.keeps_secrets),
            O::NewSecrets => keep(&mut new.new_secrets, &was.new_secrets),
            O::Dialect => keep(&mut new.has_swarm_dialect, &was.has_swarm_dialect),
            O::Atomic => keep(&mut new.is_atomic, &was.is_atomic),
            O::Branches => keep(&mut new.branches, &was.branches),
            O::MaxBranches => keep(&mut new.max_branches, &was.max_branches),
        });
        kept.collect()
    }

    fn keep_variables(&self, new: &mut FollowedRepository, was: &FollowedRepository) -> bool {
        let mut all = was.variables.clone();
        all.retain(|name, _| !self.removed_variables.contains(name));
        all.extend(new.variables.clone());
        keep(&mut new.variables, &all)
    }

    fn keep_values(&self, new: &mut FollowedRepository, was: &FollowedRepository) -> bool {
        let ended = BTreeSet::from_iter(
            new.value_keys()
                .chain(self.removed_values.iter().map(String::as_str)),
        );
        let rest = was
            .set
            .iter()
            .map(|text| Vec::from_iter(pairs(text).filter(|pair| !ended.contains(key_of(pair)))).join(","));
        let all = Vec::from_iter(rest.filter(|text| !text.is_empty()).chain(new.set.clone()));
        keep(&mut new.set, &all)
    }
}

impl FollowedRepository {
    /// The keys that `--set` gives a value.
    pub fn value_keys(&self) -> impl Iterator<Item = &str> {
        self.set.iter().flat_map(|text| pairs(text)).map(key_of)
    }
}

/// Returns whether the value has changed.
fn keep<T: Clone + PartialEq>(new: &mut T, old: &T) -> bool {
    std::mem::replace(new, old.clone()) != *old
}

/// Splits the text of one `--set` as Helm does: at each comma that is not escaped, and not in a value of the form `{a,b}`.
fn pairs(text: &str) -> impl Iterator<Item = &str> {
    let (mut is_escaped, mut is_in_list, mut previous) = (false, false, ' ');
    text.split(move |sign: char| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        is_escaped = sign == '\\';
        is_in_list = (is_in_list && sign != '}') || (previous, sign) == ('=', '{');
        previous = sign;
        sign == ',' && !is_in_list
    })
}

fn key_of(pair: &str) -> &str {
    pair.split_once('=').map_or("", |(key, _)| key)
}

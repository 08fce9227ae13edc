//! Stacks that follow a git repository, and services that follow the tag of their image.
//!
//! A **version** is the full id of a commit, or an image as `NAME:TAG@DIGEST`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::DeployRecord;
use crate::Timestamp;
use crate::audit::Actor;
use crate::spec::{Labels, Reading};

/// Label of a service that follows the tag of its image. Its value is the time between two polls. As a label, the setting
/// survives the updates of every client.
pub const FOLLOW_IMAGE_LABEL: &str = "rswarm.follow-image";
/// Number of attempts after which a version with passing failures is given up.
pub const FOLLOW_ATTEMPTS_MAX: u32 = 5;

/// The standing order to deploy each new version with the rights of one user, and its results.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Follow {
    /// Name of the stack or of the service. A stack and a service can have the same name.
    pub name: String,
    /// The stack whose users see and steer the record; absent: the service belongs to none.
    pub stack: Option<String>,
    /// The repository that a stack follows; absent: a service follows its image.
    pub repository: Option<FollowedRepository>,
    /// The present image of the service, usually with its digest; empty for a stack.
    pub image: String,
    /// Time between two polls.
    pub interval: Duration,
    /// The user whose rights each deploy has. A user without a token is an administrator.
    pub owner: Actor,
    /// The keys of the ssh server, as lines of `known_hosts`; empty: the first contact pins them.
    pub host_keys: String,
    /// Why nothing is deployed; empty: the following is not paused.
    pub paused: String,
    /// The version that was deployed last; empty: none.
    pub deployed: String,
    /// Time of that deploy.
    pub deployed_at: Option<Timestamp>,
    /// The revision whose result that deploy has opened or joined; 0: none.
    pub revision: u64,
    /// The IDs of the images that were built for that version, by the digests of their inputs.
    pub builds: Labels,
    /// The digest of the specs and images of that commit. It depends on secrets, so no client gets it.
    pub specs: String,
    /// A commit that a user has accepted although its history may lack the deployed one; empty: none.
    pub accepted: String,
    /// The following that this one has replaced, until a deploy. If it has other options, it returns when the first poll fails.
    pub earlier: Option<Box<Follow>>,
    /// Why the last `stack follow` has not replaced this following; empty after the next command.
    pub rejected: String,
    /// The warnings of that deploy. They can quote the files.
    pub warnings: Vec<String>,
    /// The newest version, if it could not be deployed.
    pub failure: Option<FollowFailure>,
    /// Why the polls fail; empty: the last one got an answer.
    pub poll_error: String,
    /// A number that grows with each command that asks for a poll.
    pub asked: u64,
    /// The value of `asked` at the start of the last poll that has a result.
    pub answered: u64,
    /// The following whose list of branches has made this one.
    pub parent: Option<String>,
    /// The [`birth`](super::Transient::birth) of that branch's stack; 0 without a parent.
    pub birth: u64,
    /// Some of the matching branches that have no stack, each with the cause.
    pub skipped: Labels,
}

/// A Compose project in a git repository, and the options of its `up`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FollowedRepository {
    /// `https://…`, `http://…`, `ssh://…` or `USER@HOST:PATH`. It contains no password.
    pub url: String,
    /// A branch or a tag; empty: the default branch.
    pub reference: String,
    /// The folder of the project, relative and without `..`; empty: the top folder.
    pub path: String,
    /// Name of the secret with a private ssh key, or with `TOKEN` or `USER:TOKEN` for HTTP; empty: none.
    pub secret: String,
    /// Name of the secret with which webhooks are signed; empty: webhooks are refused.
    pub webhook_secret: String,
    /// Compose files, relative to `path`; empty: they are searched for.
    pub files: Vec<String>,
    /// Files with variables, relative to `path`, in place of `.env`.
    pub env_files: Vec<String>,
    /// Profiles whose services take part.
    pub profiles: Vec<String>,
    /// The variables that stand for those of a shell. They are as secret as those of a spec.
    pub variables: Labels,
    /// As `up --remove-orphans`.
    pub prune: bool,
    /// As `up --build`.
    pub build: bool,
    /// Whether the first deploy may replace a stack of another origin or reading.
    pub take_over: bool,
    /// Whether the first deploy may give a service an empty volume in place of the one with its data.
    pub start_empty: bool,
    /// Whether a commit is deployed although its history lacks the deployed one.
    pub allow_force_push: bool,
    /// As `up --values`, relative to `path`.
    pub values: Vec<String>,
    /// As `up --set`. Clients do not get the values back.
    pub set: Vec<String>,
    /// As `up --skip`.
    pub skip: Vec<String>,
    /// As `up --reach`.
    pub reach: Vec<String>,
    /// As `up --host`; empty: none.
    pub host: String,
    /// As `up --keep-secrets`.
    pub keeps_secrets: bool,
    /// As `up --new-secrets`.
    pub new_secrets: Vec<String>,
    /// Whether the files are read as `stack deploy` reads them.
    pub has_swarm_dialect: bool,
    /// Whether the leader takes the deploy of a commit back if it fails.
    pub is_atomic: bool,
    /// A pattern with one `*`. Each branch that matches gets a stack of its own; empty: the stack itself is deployed.
    pub branches: String,
    /// Maximum number of these stacks; 0: [`CHILDREN_DEFAULT`](super::CHILDREN_DEFAULT).
    pub max_branches: u32,
}

impl FollowedRepository {
    /// The rules by which the files are read.
    pub const fn reading(&self) -> Reading {
        if self.has_swarm_dialect {
            Reading::Swarm
        } else {
            Reading::Compose
        }
    }
}

/// A version that could not be deployed. The stack or service has stayed as it was.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FollowFailure {
    /// The version.
    pub version: String,
    /// The cause, for users.
    pub cause: String,
    /// Number of failed attempts.
    pub count: u32,
    /// Whether only a command leads to another attempt.
    pub is_final: bool,
    /// The service whose start, or the end of whose run, leads to the next attempt; empty: none.
    pub waits_for: String,
}

/// The result of a poll that has deployed nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FollowReport {
    /// The server has named this version, and [`Follow::wants`] has declined it.
    Unchanged(String),
    /// No version is known, for this cause: the server, the reference, the secret or the rights are gone.
    PollFailed(String),
    /// A version could not be fetched, read, built or deployed.
    Failed {
        /// The version.
        version: String,
        /// The cause, for users.
        cause: String,
        /// Whether the same version may succeed later, as after an error of the network.
        is_passing: bool,
    },
    /// A version must wait for a service that is stopped or has not finished its run.
    Waits {
        /// The version.
        version: String,
        /// The cause, for users.
        cause: String,
        /// Name of the service.
        service: String,
    },
    /// The first contact has shown these keys of the ssh server. The poll goes on.
    HostKeys(String),
    /// The complete list of the server's branches, without `refs/heads/`.
    Branches(BTreeSet<String>),
}

impl Follow {
    /// Whether the polls only list branches, which have followings of their own.
    pub fn has_branches(&self) -> bool {
        self.repository.as_ref().is_some_and(|r| !r.branches.is_empty())
    }

    /// Whether a result of the stack is that of the deployed version, or a later one.
    pub fn is_judged_by(&self, result: &DeployRecord) -> bool {
        self.deployed_at
            .is_some_and(|at| result.revision == self.revision || result.started_at >= at)
    }

    /// Whether a service follows its image, and no stack its repository.
    pub fn is_service(&self) -> bool {
        self.repository.is_none()
    }

    /// Whether a user waits for a poll, which must not wait for the interval or a back-off.
    pub fn is_asked(&self) -> bool {
        self.asked > self.answered
    }

    /// Whether the version that a poll has found is to be deployed.
    pub fn wants(&self, version: &str) -> bool {
        let is_given_up = (self.failure.as_ref()).is_some_and(|f| f.is_final && f.version == version);
        self.paused.is_empty()
            && version != self.deployed
            && version != self.image
            && (!is_given_up || self.is_asked())
    }

    /// The commits of which the history of a branch must contain one; empty: any history counts.
    pub fn ancestors(&self) -> Vec<String> {
        // `stack follow` accepts the first commit that it finds. If that fails, the stack still runs the earlier one.
        let earlier = self.earlier.as_deref().filter(|_| !self.accepted.is_empty());
        let deployed = &earlier.unwrap_or(self).deployed;
        let is_free = deployed.is_empty() || self.repository.as_ref().is_none_or(|r| r.allow_force_push);
        let known = [deployed, &self.accepted].into_iter();
        known
            .filter(|commit| !is_free && !commit.is_empty())
            .cloned()
            .collect()
    }

    /// Whether the next deploy may replace a stack of another origin or reading.
    pub fn takes_over(&self) -> bool {
        self.deployed.is_empty() && self.repository.as_ref().is_some_and(|r| r.take_over)
    }

    /// Whether the next deploy may give a service an empty volume in place of the one with its data.
    pub fn starts_empty(&self) -> bool {
        self.deployed.is_empty() && self.repository.as_ref().is_some_and(|r| r.start_empty)
    }

    /// `stack NAME` or `service NAME`.
    pub fn subject(&self) -> String {
        let kind = if self.is_service() { "service" } else { "stack" };
        format!("{kind} {}", self.name)
    }

    /// The repository as `URL#REF:PATH`, or the image without its digest.
    pub fn source(&self) -> String {
        let Some(FollowedRepository {
            url, reference, path, ..
        }) = &self.repository
        else {
            return self.image.split('@').next().unwrap_or_default().to_owned();
        };
        format!("{url}#{reference}:{path}")
            .trim_end_matches([':', '#'])
            .to_owned()
    }

    /// The command `rswarm follow VERB` for this record.
    pub fn command(&self, verb: &str) -> String {
        let flag = if self.is_service() { " --service" } else { "" };
        format!("rswarm follow {verb}{flag} {}", self.name)
    }
}

/// Sets [`FOLLOW_IMAGE_LABEL`] among the labels of a service. An interval of 0 removes it.
pub fn set_follow_image(labels: &mut Labels, interval: Duration) {
    labels.remove(FOLLOW_IMAGE_LABEL);
    if !interval.is_zero() {
        labels.insert(FOLLOW_IMAGE_LABEL.into(), units::format_duration(interval));
    }
}

//! The loop on the leader: one worker for each following, which sleeps until its next poll.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use client::calls::{Client, Services};
use client::images;
use manager_server::{FollowCredentials, Follower};
use model::object::{Follow, FollowReport, FollowedRepository};
use model::policy::is_beyond_host;
use model::spec::ImageRef;
use parking_lot::Mutex;
use prost::Message;
use proto::host::{RegistryAuth, RegistryFailure, ResolveImageRequest};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::answers::{NewestVersion, SharedAnswer, SharedAnswers, VersionQuestion};
use crate::builds::CommitFrontend;
use crate::checkout::Checkout;
use crate::git::{AddressRule, Git, GitAccess, KeptHistory};
use crate::pace::{self, PollEnd, PollPace};
use crate::setback::Setback;
use crate::slots::WorkSlots;
use crate::up;

/// Maximum number of deploys at a time. Each has a thread and a checkout.
const DEPLOYS_MAX: usize = 16;
/// Maximum number of builds at a time: half of those that a node accepts.
const BUILDS_MAX: usize = 4;
/// The part of the deploys that all branches share, so that production never waits for them.
const DEPLOYS_OF_CHILDREN_MAX: usize = 4;
/// The same for builds.
const BUILDS_OF_CHILDREN_MAX: usize = 2;
/// Pause before the next attempt to empty the folder of checkouts.
const FOLDER_RETRY: Duration = Duration::from_secs(10);
/// Shortest time from the start of a poll to one for a webhook. All webhooks of that time share one poll.
const WEBHOOK_GAP: Duration = Duration::from_secs(1);
/// Time between two looks at the service for which a version waits. A look only reads memory.
const WAIT_STEP: Duration = Duration::from_secs(2);

/// What all workers share.
struct Poller {
    follower: Follower,
    services: Services,
    git: Git,
    began: Instant,
    answers: Mutex<SharedAnswers>,
    deploy_slots: WorkSlots,
    build_slots: WorkSlots,
}

/// Polls and deploys while this node leads. `services` are behind the gateway of the socket. Never returns.
pub fn run(
    follower: Follower,
    services: Services,
    checkouts: PathBuf,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    // The box keeps the code in this crate: an `async fn` is compiled in each crate that awaits it.
    Box::pin(poll_while_leading(follower, services, checkouts))
}

async fn poll_while_leading(follower: Follower, services: Services, checkouts: PathBuf) {
    let git = loop {
        match Git::new(checkouts.clone()) {
            Ok(git) => break git,
            Err(error) => tracing::warn!(
                "this node cannot poll: it cannot create or list the folder {}: {error}",
                checkouts.display()
            ),
        }
        tokio::time::sleep(FOLDER_RETRY).await;
    };
    let poller = Arc::new(Poller {
        follower: follower.clone(),
        services,
        git,
        began: Instant::now(),
        answers: Mutex::new(SharedAnswers::new()),
        deploy_slots: WorkSlots::new(DEPLOYS_MAX, DEPLOYS_OF_CHILDREN_MAX),
        build_slots: WorkSlots::new(BUILDS_MAX, BUILDS_OF_CHILDREN_MAX),
    });
    let workers = Mutex::new(BTreeMap::<String, RunningWorker>::new());
    let tell = |records: Vec<Follow>| {
        let mut workers = workers.lock();
        let mut earlier = std::mem::take(&mut *workers);
        for record in records {
            let (subject, asked) = (record.subject(), record.asked);
            let kept = earlier
                .remove(&subject)
                .filter(|worker| pace::is_same_order(&worker.order, &record));
            let worker = kept.unwrap_or_else(|| RunningWorker::start(poller.clone(), record));
            worker
                .asked
                .send_if_modified(|known| std::mem::replace(known, asked) != asked);
            workers.insert(subject, worker);
        }
    };
    follower.watch(tell).await;
}

/// Dropping this ends the poll, download or build of the worker.
struct RunningWorker {
    order: Follow,
    asked: watch::Sender<u64>,
    _task: AbortOnDropHandle<()>,
}

impl RunningWorker {
    fn start(poller: Arc<Poller>, order: Follow) -> Self {
        let (asked, requests) = watch::channel(order.asked);
        let worker = PollWorker {
            poller,
            pace: PollPace::default(),
            answer: None,
            history: KeptHistory::default(),
            awaited: None,
        };
        Self {
            _task: AbortOnDropHandle::new(tokio::spawn(worker.run(order.clone(), requests))),
            order,
            asked,
        }
    }
}

struct PollWorker {
    poller: Arc<Poller>,
    pace: PollPace,
    /// Keeps the last answer for the workers with the same question.
    answer: Option<Arc<SharedAnswer>>,
    history: KeptHistory,
    /// The service for which the version of the last poll waits.
    awaited: Option<String>,
}

impl PollWorker {
    async fn run(mut self, order: Follow, mut requests: watch::Receiver<u64>) {
        let (began, mut due) = (self.poller.began, Instant::now());
        loop {
            requests.mark_unchanged();
            let (push, earliest) = (
                self.poller.follower.next_push(&order),
                Instant::now() + WEBHOOK_GAP,
            );
            let end = match self.poller.follower.current(order.is_service(), &order.name) {
                Some(seen) if seen.has_branches() => Box::pin(self.poller.poll_branches(seen)).await,
                Some(seen) => {
                    // The push that a request announces may be younger than the due time.
                    let since = if seen.is_asked() { Instant::now() } else { due };
                    // In a box, the memory for a poll is free between two polls.
                    Box::pin(self.poll(seen, since, requests.clone())).await
                }
                None => PollEnd::Failed,
            };
            due = began + self.pace.next(&order, end, began.elapsed());
            tokio::select! {
                () = tokio::time::sleep_until(due) => {}
                true = self.poller.end_of_wait(self.awaited.take()) => due = Instant::now(),
                () = push => {
                    tokio::time::sleep_until(earliest).await;
                    due = Instant::now();
                }
                Ok(()) = requests.changed() => due = Instant::now(),
            }
        }
    }

    async fn poll(&mut self, mut seen: Follow, since: Instant, requests: watch::Receiver<u64>) -> PollEnd {
        let (end, report) = match self.newest(&mut seen, since).await {
            Err(error) => (end_after(&error), FollowReport::PollFailed(error.cause)),
            Ok(NewestVersion { version, .. })
                if !seen.wants(&version)
                    && (version != seen.deployed || !self.poller.follower.tries_again(&seen)) =>
            {
                (PollEnd::Settled, FollowReport::Unchanged(version))
            }
            Ok(NewestVersion { version, .. }) if self.poller.still_waits(&seen, &version) => {
                self.awaited = seen.failure.as_ref().map(|failure| failure.waits_for.clone());
                (PollEnd::Settled, FollowReport::Unchanged(version))
            }
            Ok(NewestVersion { version, .. })
                if self.pace.holds_back(&seen, &version, self.poller.began.elapsed()) =>
            {
                (PollEnd::Waiting, FollowReport::Unchanged(version))
            }
            Ok(NewestVersion { version, platforms }) => {
                self.pace.attempt(&seen, &version);
                let deploy = self.poller.clone().deploy(
                    seen.clone(),
                    version.clone(),
                    platforms,
                    self.history.clone(),
                );
                let deployed = tokio::select! {
                    result = deploy => result,
                    true = self.is_overtaken(seen.clone(), &version, requests) => return PollEnd::Overtaken,
                };
                let Err(error) = deployed else {
                    tracing::info!("{}: {version} is deployed", seen.subject());
                    return PollEnd::Settled;
                };
                // The cause may quote the files, so the log does not get it.
                tracing::warn!(
                    "{}: {version} is not deployed: `{}` shows the cause",
                    seen.subject(),
                    seen.command("inspect")
                );
                let (end, cause, is_passing) = (end_after(&error), error.cause, error.is_passing);
                self.awaited.clone_from(&error.waits_for);
                match error.waits_for {
                    Some(service) => (
                        PollEnd::Settled,
                        FollowReport::Waits {
                            version,
                            cause,
                            service,
                        },
                    ),
                    None => (
                        end,
                        FollowReport::Failed {
                            version,
                            cause,
                            is_passing,
                        },
                    ),
                }
            }
        };
        let reported = self.poller.follower.report(&seen, report).await;
        reported.map_or(PollEnd::Failed, |()| end)
    }

    /// Waits until the server names another version. A child keeps polling, because its build holds a slot that all branches share.
    /// Other stacks look only when a user asks, or a busy branch would never reach production.
    async fn is_overtaken(
        &mut self,
        mut seen: Follow,
        version: &str,
        mut requests: watch::Receiver<u64>,
    ) -> bool {
        let (began, is_child) = (self.poller.began, seen.parent.is_some());
        let mut push = Box::pin(self.poller.follower.next_push(&seen));
        loop {
            let due = began + pace::regular_poll(&seen, began.elapsed());
            tokio::select! {
                Ok(()) = requests.changed() => {}
                () = tokio::time::sleep_until(due), if is_child => {}
                () = push, if is_child => tokio::time::sleep(WEBHOOK_GAP).await,
                else => return false,
            }
            push = Box::pin(self.poller.follower.next_push(&seen));
            let newest = self.newest(&mut seen, Instant::now()).await;
            if newest.is_ok_and(|newest| newest.version != version) {
                return true;
            }
        }
    }

    /// Returns the version that the server names.
    async fn newest(&mut self, seen: &mut Follow, since: Instant) -> Result<NewestVersion, Setback> {
        let poller = &self.poller;
        let (address, reference) = pace::target(seen);
        if seen.is_service() {
            let credentials = poller.follower.credentials(seen)?;
            let login = poller.follower.registry_login(seen, &seen.image)?;
            let parts = ImageRef::parse(&seen.image);
            let present = parts.digest.unwrap_or_default();
            let question = VersionQuestion {
                target: pace::target(seen),
                may_reach_host: credentials.may_reach_host,
                login: login.as_ref().map(Message::encode_to_vec).unwrap_or_default(),
                token: seen.owner.token,
                present: present.to_owned(),
                ..VersionQuestion::default()
            };
            let answer = self.answer.insert(poller.answers.lock().of(question));
            let mut found = answer
                .get(
                    since,
                    digest_of(poller.client(&credentials), &address, present, login),
                )
                .await?;
            found.version = format!(
                "{}:{}@{}",
                parts.name,
                parts.tag.unwrap_or("latest"),
                found.version
            );
            return Ok(found);
        }
        let (question, access) = poller.git_question(seen).await?;
        let answer = self.answer.insert(poller.answers.lock().of(question));
        let ask = async {
            poller
                .git
                .commit_of(&address, &reference, &access)
                .await
                .map(NewestVersion::commit)
                .map_err(Setback::from)
        };
        answer.get(since, ask).await
    }
}

const fn end_after(error: &Setback) -> PollEnd {
    if error.is_passing {
        PollEnd::Failed
    } else {
        PollEnd::Settled
    }
}

fn address_rule(may_reach_host: bool) -> Option<AddressRule> {
    let rule: AddressRule = Arc::new(is_beyond_host);
    (!may_reach_host).then_some(rule)
}

fn git_access(seen: &Follow, credentials: &FollowCredentials) -> GitAccess {
    GitAccess {
        host_keys: seen.host_keys.clone(),
        may_reach: address_rule(credentials.may_fetch_from_host),
        ..GitAccess::of_secret(credentials.login.as_deref().unwrap_or_default())
    }
}

/// Only the answer of the registry counts. A copy in the cluster may be older than the running image.
async fn digest_of(
    client: Client<Setback>,
    image: &str,
    present: &str,
    auth: Option<RegistryAuth>,
) -> Result<NewestVersion, Setback> {
    let request = ResolveImageRequest {
        reference: image.to_owned(),
        auth,
        present_digest: present.to_owned(),
        ..ResolveImageRequest::default()
    };
    let reply = client.host().resolve_image(request).await?.into_inner();
    if reply.failure() == RegistryFailure::LoginRefused {
        return Err(Setback::passing(format!(
            "{}. Renew the stored login with --with-registry-auth, or name a helper under [[credential_helpers]] in the settings of each manager; the leader logs its failures",
            reply.warning
        )));
    }
    if !reply.warning.is_empty() {
        return Err(Setback::passing(reply.warning));
    }
    if reply.digest.is_empty() {
        return Err(Setback::lasting(format!(
            "{image} was built or loaded in the cluster, so no registry is asked: push it, or remove this name from the nodes"
        )));
    }
    let is_same = images::covers_all_nodes(&client, &reply.unchanged_architectures).await?;
    Ok(NewestVersion {
        version: if is_same { present.to_owned() } else { reply.digest },
        platforms: reply.platforms,
    })
}

impl Poller {
    /// Returns the question to the Git server of a record, and the means to ask it. The first contact pins the host keys.
    async fn git_question(&self, seen: &mut Follow) -> Result<(VersionQuestion, GitAccess), Setback> {
        let credentials = self.follower.credentials(seen)?;
        let mut question = VersionQuestion {
            target: pace::target(seen),
            may_reach_host: credentials.may_fetch_from_host,
            ..VersionQuestion::default()
        };
        let address = question.target.0.clone();
        let mut access = git_access(seen, &credentials);
        if !address.starts_with("http://") && !address.starts_with("https://") && access.host_keys.is_empty()
        {
            let first_contact = self.answers.lock().of(question.clone());
            let _turn = first_contact.turn().await;
            let keys = Git::keys_to_pin(&address, &access).await?.unwrap_or_default();
            self.follower.report(seen, FollowReport::HostKeys(keys)).await?;
            // Keys that a user has given meanwhile win.
            seen.host_keys = self
                .follower
                .current(false, &seen.name)
                .ok_or_else(|| Setback::passing("the pinned host keys cannot be read"))?
                .host_keys;
            access.host_keys.clone_from(&seen.host_keys);
        }
        (question.login, question.host_keys) = (
            credentials.login.clone().unwrap_or_default(),
            access.host_keys.clone(),
        );
        Ok((question, access))
    }

    async fn branches(&self, seen: &mut Follow) -> Result<BTreeSet<String>, Setback> {
        let (question, access) = self.git_question(seen).await?;
        let address = question.target.0.clone();
        let server = self.answers.lock().of(question);
        let _turn = server.turn().await;
        Ok(self.git.branches(&address, &access).await?)
    }

    /// The poll of a parent. The manager adds and ends its children, which have workers of their own.
    async fn poll_branches(&self, mut seen: Follow) -> PollEnd {
        let (end, report) = match self.branches(&mut seen).await {
            Ok(branches) => (PollEnd::Settled, FollowReport::Branches(branches)),
            Err(error) => (end_after(&error), FollowReport::PollFailed(error.cause)),
        };
        let reported = self.follower.report(&seen, report).await;
        reported.map_or(PollEnd::Failed, |()| end)
    }

    fn still_waits(&self, seen: &Follow, version: &str) -> bool {
        let failure = seen.failure.as_ref().filter(|failure| failure.version == version);
        !seen.is_asked() && failure.is_some_and(|failure| self.follower.must_wait(&failure.waits_for))
    }

    /// Returns true when a stopped service has started, and false at once if there is none.
    async fn end_of_wait(&self, service: Option<String>) -> bool {
        let Some(service) = service else { return false };
        loop {
            tokio::time::sleep(WAIT_STEP).await;
            if !self.follower.must_wait(&service) {
                return true;
            }
        }
    }

    fn client(&self, credentials: &FollowCredentials) -> Client<Setback> {
        Client::inside(self.services.clone(), Some(credentials.user.clone()))
    }

    async fn deploy(
        self: Arc<Self>,
        seen: Follow,
        version: String,
        platforms: Vec<String>,
        history: KeptHistory,
    ) -> Result<(), Setback> {
        let Some(repository) = seen.repository.clone() else {
            return Ok(self.follower.update_image(&seen, &version, platforms).await?);
        };
        let slot = self.deploy_slots.take(&seen).await;
        let (_wanted, unwanted) = oneshot::channel::<()>();
        // The parsers and the digests of files compute for a while without a pause.
        let thread = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            tokio::runtime::Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    _ = unwanted => Err(Setback::passing("the deploy was cancelled")),
                    result = Box::pin(self.deploy_commit(&seen, &repository, &version, history)) => result,
                }
            })
        });
        thread.await.map_err(Setback::passing)?
    }

    async fn deploy_commit(
        &self,
        seen: &Follow,
        repository: &FollowedRepository,
        commit: &str,
        history: KeptHistory,
    ) -> Result<(), Setback> {
        let credentials = self.follower.credentials(seen)?;
        let access = GitAccess {
            history: Some(history),
            ..git_access(seen, &credentials)
        };
        let checkout = self
            .git
            .check_out(
                &repository.url,
                &repository.reference,
                commit,
                &seen.ancestors(),
                &access,
            )
            .await?;
        if let Some(why) = checkout.history_gap {
            return Err(Setback::lasting(format!(
                "the deployed commit {:.12} was not found in its history, because {why}: `{}` accepts this commit, and `rswarm stack follow --allow-force-push` all such commits",
                seen.deployed,
                seen.command("resume")
            )));
        }
        let with_key = |checkout: Checkout| match credentials.age_identity {
            Some(identity) => checkout.with_identity(identity),
            None => checkout,
        };
        let checkout = with_key(checkout);
        let frontend = CommitFrontend {
            follower: &self.follower,
            seen,
            checkout: &checkout,
            may_build: credentials.may_build,
            git: &self.git,
            access: GitAccess {
                may_reach: address_rule(credentials.may_reach_host),
                ..GitAccess::default()
            },
            build_slots: &self.build_slots,
            built: RefCell::default(),
            warnings: RefCell::default(),
        };
        let check_out = async |other: String| {
            let access = git_access(seen, &credentials);
            Ok::<_, Setback>(with_key(
                self.git
                    .check_out(&repository.url, &other, &other, &[], &access)
                    .await?,
            ))
        };
        let deployed = up::deploy(
            &self.client(&credentials),
            &frontend,
            repository,
            commit,
            check_out,
        )
        .await;
        // A warning often explains the failure.
        deployed.map_err(|mut error| {
            error.is_passing |= checkout.disk_error().is_some();
            error.cause.extend(
                frontend
                    .warnings
                    .take()
                    .iter()
                    .map(|text| format!("\nwarning: {text}")),
            );
            error.cause = checkout.without_secrets(&error.cause);
            error
        })
    }
}

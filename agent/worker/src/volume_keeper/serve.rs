//! The gRPC service from which standbys and targets read the volumes of this node, and managers its snapshots.

use std::sync::Arc;
use std::time::Duration;

use agent_core::volume_upkeep::{PULL_WAIT, PullRequest, PullSource, ServeAnswer};
use causes::chain;
use futures::{Stream, StreamExt, TryStreamExt};
use model::{NodeId, Timestamp};
use proto::authz::Caller;
use proto::channel::MESSAGE_MAX;
use proto::copies as w;
use proto::copies::copies_server::{Copies, CopiesServer};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use volume_copies::{CopyError, CopyProgress, CopySource};

use super::VolumeKeeper;
use super::group::{CancelOnDrop, GroupView, KeptGroup, MirrorReader};
use super::link::{ALIVE_EVERY, QUESTIONS_MAX};
use super::repository::list_backups;
use crate::blocking::blocking;
use crate::volumes::Volumes;

/// Maximum number of pulls at the same time. Most of them wait for the next round.
const PULLS_MAX: usize = 4096;
/// Maximum number of pulls whose questions get answers at the same time. Each has up to 8 MiB in memory.
const TRANSFERS_MAX: usize = 8;
/// Maximum number of lists of backups at the same time. Each needs a process.
const LISTS_MAX: usize = 4;
/// A reader that sends nothing for this time is gone.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);
/// A reader that accepts no answer for this time is cut off. An answer takes 8 s on a network of 1 Mbit/s.
const TAKE_LIMIT: Duration = Duration::from_secs(60);
/// A reader that is alive, but asks nothing for this time, is cut off, because it holds up the rounds.
const STALL_LIMIT: Duration = Duration::from_secs(600);

/// The messages of a reader.
trait Requests: Stream<Item = Result<w::PullRequest, Status>> + Unpin + Send + 'static {}
impl<T: Stream<Item = Result<w::PullRequest, Status>> + Unpin + Send + 'static> Requests for T {}

type Replies = mpsc::Sender<Result<w::PullReply, Status>>;

/// The gRPC service `Copies`; see `proto/rswarm/copies.proto`.
pub(crate) struct CopiesService {
    keeper: Arc<VolumeKeeper>,
    pulls: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
    lists: Arc<Semaphore>,
}

impl VolumeKeeper {
    /// The service for other nodes.
    pub(crate) fn service(self: &Arc<Self>) -> CopiesServer<CopiesService> {
        let [pulls, transfers, lists] =
            [PULLS_MAX, TRANSFERS_MAX, LISTS_MAX].map(|n| Arc::new(Semaphore::new(n)));
        let service = CopiesService {
            keeper: self.clone(),
            pulls,
            transfers,
            lists,
        };
        CopiesServer::new(service).max_decoding_message_size(MESSAGE_MAX)
    }
}

fn busy<E>(_: E) -> Status {
    Status::resource_exhausted("the node has too many calls about volumes at the same time: try again later")
}

impl Copies for CopiesService {
    type PullStream = ReceiverStream<Result<w::PullReply, Status>>;

    async fn list_saved(
        &self,
        request: Request<w::ListSavedRequest>,
    ) -> Result<Response<w::ListSavedReply>, Status> {
        let request = request.into_inner();
        model::spec::check_name("volume", &request.volume)
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        let turn = request
            .backup
            .as_ref()
            .map(|_| self.lists.clone().try_acquire_owned());
        let turn = turn.transpose().map_err(busy)?;
        let saved = self.keeper.store().saved(&request.volume);
        let list = move || {
            let _turn = turn;
            let mut reply = w::ListSavedReply {
                saved: saved.list().map_err(Status::internal)?,
                ..Default::default()
            };
            reply.backup_problem = list_backups(&request, &mut reply).err().unwrap_or_default();
            Ok::<_, Status>(reply)
        };
        blocking(list).await?.map(Response::new)
    }

    async fn pull(
        &self,
        request: Request<Streaming<w::PullRequest>>,
    ) -> Result<Response<Self::PullStream>, Status> {
        let Some(&Caller::Node(peer)) = request.extensions().get::<Caller>() else {
            return Err(Status::unauthenticated(
                "this call needs the certificate of a node",
            ));
        };
        let slot = self.pulls.clone().try_acquire_owned().map_err(busy)?;
        let mut requests = request.into_inner();
        let wanted = next_request(&mut requests).await?.and_then(|first| first.wanted);
        let wanted = wanted.ok_or_else(|| Status::invalid_argument("the first request names no volumes"))?;
        let request = PullRequest {
            source: match wanted.source() {
                w::PullSource::Mirror => {
                    PullSource::Mirror((wanted.after_ms > 0).then_some(Timestamp(wanted.after_ms)))
                }
                w::PullSource::Live => PullSource::Live(wanted.handover),
                w::PullSource::Sealed => PullSource::Sealed(wanted.handover),
            },
            volumes: wanted.volumes.into_iter().collect(),
        };
        let pull = ServedPull {
            keeper: self.keeper.clone(),
            transfers: self.transfers.clone(),
            peer,
            request,
        };
        let (replies, stream) = mpsc::channel(2);
        tokio::spawn(async move {
            let _slot = slot;
            let ended = tokio::select! {
                ended = pull.run(requests, &replies) => ended,
                () = show_life(&replies) => Ok(()),
            };
            if let Err(status) = ended {
                let _ = timeout(TAKE_LIMIT, replies.send(Err(status))).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

/// Sends empty replies until the reader is gone.
async fn show_life(replies: &Replies) {
    while timeout(ALIVE_EVERY, replies.closed()).await.is_err() {
        let _ = replies.try_send(Ok(w::PullReply::default()));
    }
}

async fn next_request(requests: &mut impl Requests) -> Result<Option<w::PullRequest>, Status> {
    let request = timeout(SILENCE_LIMIT, requests.try_next()).await;
    request.map_err(|_| Status::deadline_exceeded("the reader of the volume was silent for too long"))?
}

async fn next_question(requests: &mut impl Requests) -> Result<Option<w::PullRequest>, Status> {
    let began = Instant::now();
    while began.elapsed() < STALL_LIMIT {
        match next_request(requests).await? {
            Some(request) if request.question.is_empty() => {}
            request => return Ok(request),
        }
    }
    Err(Status::deadline_exceeded(
        "the reader of the volume made no progress for too long",
    ))
}

async fn send(replies: &Replies, reply: w::PullReply) -> Result<(), Status> {
    match timeout(TAKE_LIMIT, replies.send(Ok(reply))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(Status::deadline_exceeded(
            "the reader of the volume accepts no data",
        )),
    }
}

fn unreadable(error: CopyError) -> Status {
    if error.is_retryable() || matches!(error, CopyError::NotWhole | CopyError::Cancelled) {
        Status::unavailable(chain(error))
    } else {
        Status::data_loss(chain(error))
    }
}

/// One call of `Pull`.
#[derive(Clone)]
struct ServedPull {
    keeper: Arc<VolumeKeeper>,
    transfers: Arc<Semaphore>,
    peer: NodeId,
    request: PullRequest,
}

impl ServedPull {
    async fn run(&self, requests: impl Requests, replies: &Replies) -> Result<(), Status> {
        let (group, scan) = (self.group().await?, CancelOnDrop::default());
        if let PullSource::Mirror(Some(at)) = self.request.source {
            group.state.lock().standby_times.insert(self.peer, at);
        }
        let Ok(admitted) = timeout(PULL_WAIT, self.admit(&group)).await else {
            return Ok(());
        };
        let (view, _reader) = admitted?;
        let transfer = async {
            // The tasks are stopped during the last pass, so it waits for no other transfer.
            let is_urgent = matches!(self.request.source, PullSource::Sealed(_));
            let _turn = if is_urgent {
                None
            } else {
                self.transfers.acquire().await.ok()
            };
            let (pull, group, progress) = (self.clone(), group.clone(), scan.0.clone());
            let (offered, sources) = blocking(move || pull.offer(&group, &view, &progress)).await??;
            send(
                replies,
                w::PullReply {
                    offered,
                    ..w::PullReply::default()
                },
            )
            .await?;
            crash::point("volume.after_offer");
            let _buffers = runtime::BufferReuse::begin();
            answer(requests, &sources, replies).await
        };
        tokio::select! {
            ended = transfer => ended,
            refusal = self.until_refused(&group) => Err(refusal),
        }
    }

    /// The group of the volumes. The reader may have got its duty before this node.
    async fn group(&self) -> Result<Arc<KeptGroup>, Status> {
        let name = self.request.volumes.first().map_or("", |(name, _)| name);
        let mut groups = self.keeper.groups.subscribe();
        let found = timeout(ALIVE_EVERY, groups.wait_for(|groups| groups.contains_key(name))).await;
        let group = found.ok().and_then(|groups| groups.ok()?.get(name).cloned());
        group.ok_or_else(|| {
            Status::failed_precondition("the volume's node has not heard of this work from a manager yet")
        })
    }

    /// Waits until the node has the wanted contents, and holds the mirrors still if they are read.
    async fn admit(&self, group: &Arc<KeptGroup>) -> Result<(GroupView, Option<MirrorReader>), Status> {
        let mut looks = group.looked.subscribe();
        // The duties of this node may be behind those of the reader for a moment.
        let patience = Instant::now() + Duration::from_secs(1);
        loop {
            let is_mirror = matches!(self.request.source, PullSource::Mirror(_));
            let refusal = {
                let mut state = group.state.lock();
                let is_unsure = state.is_changing && (is_mirror || state.view.locals.is_empty());
                match state.view.group().may_serve(self.peer, &self.request) {
                    _ if is_unsure => None,
                    ServeAnswer::Now => {
                        let reader = is_mirror.then(|| MirrorReader::begin(group, &mut state));
                        return Ok((state.view.clone(), reader));
                    }
                    ServeAnswer::Later => None,
                    ServeAnswer::Refuse(why) => Some(why),
                }
            };
            match refusal {
                Some(why) => drop(
                    tokio::time::timeout_at(patience, looks.changed())
                        .await
                        .map_err(|_| Status::failed_precondition(why))?,
                ),
                None => drop(looks.changed().await),
            }
        }
    }

    /// Returns when the reader has lost its right to the volumes.
    async fn until_refused(&self, group: &KeptGroup) -> Status {
        let mut looks = group.looked.subscribe();
        loop {
            if group.duties.borrow().is_empty() {
                return Status::failed_precondition("the assignments of the volume's node have changed");
            }
            if let ServeAnswer::Refuse(why) = group
                .state
                .lock()
                .view
                .group()
                .may_serve(self.peer, &self.request)
            {
                return Status::failed_precondition(why);
            }
            let _ = looks.changed().await;
        }
    }

    /// Describes and opens the contents of each volume. Blocks.
    fn offer(
        &self,
        group: &KeptGroup,
        view: &GroupView,
        progress: &CopyProgress,
    ) -> Result<(Vec<w::OfferedContents>, Vec<CopySource>), Status> {
        let store: &Volumes = self.keeper.store();
        let one = |(name, _): &(String, u64)| {
            let volume = group.volume(name).map_err(Status::failed_precondition)?;
            let (_, local) = view.member(name).map_err(Status::failed_precondition)?;
            let (source, contents) = match self.request.source {
                PullSource::Mirror(_) => (
                    volume.with_copy(|mirror| mirror.source()),
                    local.copy.whole.as_ref(),
                ),
                PullSource::Live(_) => (volume.scan_live(progress), None),
                PullSource::Sealed(number) => (
                    volume.scan_sealed(number, false, progress),
                    local.seal().map(|seal| &seal.contents),
                ),
            };
            let source = source.map_err(unreadable)?;
            if contents.is_some_and(|contents| {
                !contents.checksum.is_empty() && contents.checksum != source.checksum()
            }) {
                return Err(Status::data_loss(format!(
                    "the files of volume {name} were changed on its node after their checksum was computed"
                )));
            }
            let record = store.read(name).ok().flatten().unwrap_or_default();
            let gaps = store.gaps(name).map_err(Status::data_loss)?.into_iter();
            // Only a sealed folder is certain to equal the offered contents.
            let is_sealed = matches!(self.request.source, PullSource::Sealed(_));
            let offered = w::OfferedContents {
                is_unwritten: is_sealed && store.unwritten_epoch(&record).is_some(),
                moment: contents.map(|contents| (&contents.moment).into()),
                checksum: source.checksum(),
                used_bytes: source.totals().used,
                labels: record.labels,
                created_ms: record.created_ms,
                gaps: gaps
                    .map(|(epoch, from_ms, to_ms)| w::MomentGap {
                        epoch,
                        from_ms,
                        to_ms,
                    })
                    .collect(),
            };
            Ok((offered, source))
        };
        self.request.volumes.iter().map(one).collect()
    }
}

/// The answers to the questions of a reader in their order. Several are made at the same time.
fn answers(
    requests: impl Requests,
    sources: Vec<CopySource>,
) -> futures::stream::BoxStream<'static, Result<Vec<u8>, Status>> {
    let questions = futures::stream::try_unfold(requests, |mut requests| async move {
        let question = next_question(&mut requests).await?;
        Ok::<_, Status>(question.map(|request| (request, requests)))
    });
    let answers = questions.map(move |request| {
        let asked = request.map(|request| (sources.get(request.volume as usize).cloned(), request.question));
        async move {
            let (source, question) = asked?;
            let source = source
                .ok_or_else(|| Status::invalid_argument("the question is about no volume of this call"))?;
            blocking(move || source.answer(&question))
                .await?
                .map_err(unreadable)
        }
    });
    answers.buffered(QUESTIONS_MAX).boxed()
}

/// Answers the questions of a reader.
async fn answer(requests: impl Requests, sources: &[CopySource], replies: &Replies) -> Result<(), Status> {
    let mut answers = answers(requests, sources.to_vec());
    while let Some(answer) = answers.next().await {
        send(
            replies,
            w::PullReply {
                answer: answer?,
                ..w::PullReply::default()
            },
        )
        .await?;
        crash::point("volume.after_answer");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use volume_copies::{FolderScanner, Replica};

    use super::super::link::{HomeCall, HomeLink};
    use super::*;

    #[tokio::test]
    async fn each_question_of_a_pull_gets_its_own_answer() {
        let dir = tempfile::tempdir().unwrap();
        let (live, progress) = (dir.path().join("live"), CopyProgress::default());
        std::fs::create_dir(&live).unwrap();
        let data: Vec<u8> = (0..1u32 << 20).flat_map(u32::to_le_bytes).collect();
        std::fs::write(live.join("rows"), &data).unwrap();
        let sources = [FolderScanner::new(&live, dir.path())
            .scan_sealed(&progress)
            .unwrap()];
        for (volume, is_served) in [(0, true), (1, false)] {
            let ((requests, asked), (replies, answered)) =
                (mpsc::channel(2 * QUESTIONS_MAX), mpsc::channel(2));
            let call = HomeCall::new(requests, ReceiverStream::new(answered).boxed());
            let (link, questions) = HomeLink::new();
            let mut copy = Replica::open(&dir.path().join(format!("copy{volume}"))).unwrap();
            let files = copy.files();
            let pull = blocking(move || copy.pull(&link.about(volume), None, &CopyProgress::default()));
            let sources = &sources;
            let serve = async move { answer(ReceiverStream::new(asked).map(Ok), sources, &replies).await };
            let (pulled, carried, served) = tokio::join!(pull, call.carry(questions), serve);
            assert_eq!(
                [pulled.unwrap().is_ok(), carried.is_ok(), served.is_ok()],
                [is_served; 3]
            );
            assert_eq!(
                std::fs::read(files.join("rows")).is_ok_and(|read| read == data),
                is_served
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn readers_that_are_silent_stalled_or_deaf_are_cut_off_and_a_silent_home_too() {
        let signs = tokio_stream::wrappers::IntervalStream::new(tokio::time::interval(ALIVE_EVERY));
        let stalled = signs.map(|_| Ok(w::PullRequest::default())).boxed();
        let (replies, _unread) = mpsc::channel(1);
        for (requests, limit) in [
            (stalled, STALL_LIMIT),
            (futures::stream::pending().boxed(), SILENCE_LIMIT),
        ] {
            let began = Instant::now();
            answer(requests, &[], &replies).await.unwrap_err();
            assert_eq!(began.elapsed().as_secs(), limit.as_secs());
        }
        send(&replies, w::PullReply::default()).await.unwrap();
        send(&replies, w::PullReply::default()).await.unwrap_err();

        let (requests, signs) = mpsc::channel(2 * QUESTIONS_MAX);
        HomeCall::new(requests, futures::stream::pending().boxed())
            .reply()
            .await
            .unwrap_err();
        assert!(signs.len() > 2);
    }
}

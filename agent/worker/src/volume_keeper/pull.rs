//! Brings the copies of a group to the contents that its home offers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::volume_upkeep::{EpochGap, PullRequest, PullSource, StepFailure, StepSuccess};
use model::Bytes;
use model::object::Moment;
use model::volume_duty::VolumeDuty;
use proto::copies as w;
use tonic::{Code, Status};
use volume_copies::{CopyError, Replica, WholeCopy};

use super::link::{HomeCall, HomeLink};
use super::running::{RunningStep, StepResult, copy_failure, lasting, passing};
use crate::blocking::blocking;
use crate::volumes::{VolumeRecord, label_of};

fn call_failure(status: Status) -> StepFailure {
    match status.code() {
        Code::DataLoss => lasting(format!(
            "the volume's node cannot read the files: {}",
            status.message()
        )),
        Code::FailedPrecondition => passing(status.message()),
        _ => passing(format!(
            "the call to the volume's node failed: {}",
            status.message()
        )),
    }
}

fn gaps_of(offer: &w::OfferedContents) -> Vec<EpochGap> {
    Vec::from_iter(offer.gaps.iter().map(|gap| (gap.epoch, gap.from_ms, gap.to_ms)))
}

impl RunningStep {
    pub(super) async fn pull(self: Arc<Self>, request: PullRequest) -> StepResult {
        // The tasks are stopped during the last pass, so it waits for no other transfer.
        let is_urgent = matches!(request.source, PullSource::Sealed(_));
        let mut opened = BTreeMap::new();
        let is_target = |duty: &VolumeDuty| {
            (duty.volume.upkeep.handover.as_ref()).is_some_and(|handover| handover.target == self.view.me)
        };
        if self.view.duties.iter().any(is_target) {
            let (step, request) = (self.clone(), request.clone());
            let looked = blocking(move || step.look_ahead(&request)).await;
            opened = looked.map_err(lasting)?.map_err(copy_failure)?;
        }
        let patience = self.view.group().pull_patience(self.store().clock.now());
        let called = tokio::time::timeout(patience.unwrap_or(Duration::MAX), self.call_home(&request));
        let Some((call, Some(offer))) = self.unless_cancelled(called).await?.ok().transpose()? else {
            return Ok(StepSuccess::default());
        };
        let (link, asked) = HomeLink::new();
        let receive = async {
            let _turn = if is_urgent {
                None
            } else {
                Some(self.unless_cancelled(self.keeper.receives.acquire()).await?)
            };
            let (step, request) = (self.clone(), request.clone());
            blocking(move || step.receive(&request, offer.offered, opened, link))
                .await
                .map_err(lasting)?
        };
        match tokio::join!(receive, self.unless_cancelled(call.carry(asked))) {
            (Err(failure), Ok(Err(status))) if failure.is_transient => Err(call_failure(status)),
            (received, _) => received,
        }
    }

    /// Opens the copies that exist, and walks through them while the home walks through its folders. Blocks.
    fn look_ahead(&self, request: &PullRequest) -> Result<BTreeMap<String, Replica>, CopyError> {
        let mut opened = BTreeMap::new();
        for (name, _) in &request.volumes {
            let folder = self.store().copy_folder(name);
            if folder.exists() {
                let mut copy = Replica::open(&folder)?;
                copy.look_ahead(&self.progress)?;
                opened.insert(name.clone(), copy);
            }
        }
        Ok(opened)
    }

    /// Calls the home, and waits for its offer; `None`: it has nothing new.
    async fn call_home(&self, request: &PullRequest) -> StepResult<(HomeCall, Option<w::PullReply>)> {
        let first = request.volumes.first().map_or("", |(name, _)| name);
        let (duty, _) = self.view.member(first).map_err(lasting)?;
        let (Some(peers), Some(home)) = (&self.keeper.peers, duty.volume.home) else {
            return Err(passing("this node cannot reach the volume's node"));
        };
        let channel = peers
            .connect(home, &duty.home_address)
            .await
            .map_err(|e| passing(e.chain()))?;
        let mut call = HomeCall::open(channel, request).await.map_err(call_failure)?;
        let offer = call.reply().await.map_err(call_failure)?;
        Ok((call, offer))
    }

    /// Checks the offer, and receives it. Blocks.
    fn receive(
        &self,
        request: &PullRequest,
        offered: Vec<w::OfferedContents>,
        mut opened: BTreeMap<String, Replica>,
        link: HomeLink,
    ) -> StepResult {
        let names = Vec::from_iter(request.volumes.iter().map(|(name, _)| name));
        let moments: Vec<Moment> = offered
            .iter()
            .filter_map(|offer| Some(offer.moment?.into()))
            .collect();
        let is_live = matches!(request.source, PullSource::Live(_));
        if offered.len() != names.len() {
            return Err(lasting(
                "the volume's node offers other volumes than this node has asked for",
            ));
        } else if !is_live {
            self.view
                .group()
                .check_offer(request, &moments)
                .map_err(lasting)?;
        }
        let gaps = Vec::from_iter(offered.iter().map(gaps_of));
        if let Some(step) = self.view.group().save_lost_writes(request, &gaps) {
            drop(opened);
            self.change_folders(&step)?;
            return Err(passing(
                "the volume's node has gone back in time, so this node keeps its newer files as a diverged copy",
            ));
        }
        let mut more: u64 = 0;
        for (name, offer) in names.iter().zip(&offered) {
            let has = self.store().used_by_copy(name);
            more = more.saturating_add(offer.used_bytes.saturating_sub(has));
        }
        let activity = match request.source {
            PullSource::Mirror(_) => "renewing the standby",
            PullSource::Live(_) => "copying while the tasks run",
            PullSource::Sealed(_) => "copying the last changes",
        };
        self.begin_to_fill(activity, more)?;
        let _buffers = runtime::BufferReuse::begin();
        let mut copies = Vec::new();
        for (index, ((name, offer), gaps)) in (0..).zip(names.into_iter().zip(offered).zip(gaps)) {
            let record = VolumeRecord {
                name: name.clone(),
                labels: offer.labels,
                created_ms: offer.created_ms,
                ..VolumeRecord::default()
            };
            self.store().describe_copy(&record).map_err(lasting)?;
            // A move or a promotion can make each whole copy the home.
            if !is_live && self.view.group().must_keep_gaps(request, moments[0].at) {
                self.store().keep_gaps(name, gaps);
            }
            let open = || Replica::open(&self.store().copy_folder(name));
            let mut copy = opened.remove(name).map_or_else(open, Ok).map_err(copy_failure)?;
            let received = match offer.moment.filter(|_| !is_live) {
                Some(moment) => copy.stage(
                    &link.about(index),
                    &WholeCopy {
                        label: label_of(moment.into()),
                        checksum: offer.checksum.clone(),
                    },
                    &self.progress,
                ),
                None => copy.pull(&link.about(index), None, &self.progress),
            };
            received.map_err(copy_failure)?;
            if let Some(moment) = offer.moment.filter(|_| offer.is_unwritten) {
                self.store()
                    .note_unwritten_copy(name, moment.into(), &offer.checksum);
            }
            crash::point(if is_live {
                "volume.after_pass"
            } else {
                "volume.after_stage"
            });
            copies.push(copy);
        }
        // This ends the call, so that the home can renew its mirrors.
        drop(link);
        // A journal that is half applied leaves no whole copy, so nothing cancels this part.
        self.begin(activity);
        for copy in copies.iter_mut().filter(|_| !is_live) {
            copy.apply(&Default::default()).map_err(copy_failure)?;
            crash::point("volume.after_apply");
        }
        if matches!(request.source, PullSource::Sealed(_)) {
            self.group.state.lock().received_sealed_at = Some(Instant::now());
        }
        let pulled = moments.first().filter(|_| !is_live).map(|moment| moment.at);
        Ok(StepSuccess {
            bytes: Bytes(self.progress.received()),
            pulled,
            ..StepSuccess::default()
        })
    }
}

//! Does the steps of the upkeep of volumes. The choice of a step, and what follows from its failure, are not made here.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agent_core::volume_upkeep::{FolderSeal, RetiredPlace, StepFailure, StepSuccess, VolumeStep};
use causes::{AnyError, chain};
use model::object::{Moment, RestoreSource};
use model::volume_duty::Contents;
use model::{Bytes, Timestamp};
use volume_copies::{CopyError, CopyLabel, CopySource, Freezer, GroupRenewal, Replica};

use super::room::space_for_snapshot;
use super::running::{RunningStep, StepResult, copy_failure, lasting, passing, proof_failure};
use crate::blocking::blocking;
use crate::images::FetchStatus;
use crate::tasks::PausedWriters;
use crate::volume_gates::WriterGate;
use crate::volumes::label_of;
use crate::volumes::saved::Shelf;

/// A standby waits so long for an image. Then it renews its copies, while the fetch goes on.
const STANDBY_FETCH_WAIT: Duration = Duration::from_secs(10);
/// So long after the last pull of a move, the stopped tasks wait for no second walk through the copy.
const LOOK_LASTS: Duration = Duration::from_secs(1);
/// Bytes per second at which a former home reads its last changes again. The tasks start meanwhile, and nodes may share their hardware.
const LEAVING_RATE: u64 = 1_000_000_000;

/// The volumes that a step works on, and words for it that follow "cannot".
pub(super) fn subject(step: &VolumeStep) -> (Vec<String>, &'static str) {
    use VolumeStep::*;
    let one = |name: &String| vec![name.clone()];
    match step {
        Wait(_) | Conclude(_) | ForgoMirrors(_) | FetchImages { .. } => (Vec::new(), "work on"),
        RollForward(volumes) | DiscardStaged(volumes) => (volumes.clone(), "finish the copy of"),
        Retire { volumes, .. } => (
            volumes.iter().map(|(name, _)| name.clone()).collect(),
            "put away the former folder of",
        ),
        SetAside { volumes, .. } => (volumes.clone(), "put away the diverged copy of"),
        DropCopy(volume) | DropRestoring(volume, _) => (one(volume), "delete an unused copy of"),
        Take { volume, .. } | FinishTake(volume) => (one(volume), "take over"),
        Seal { volumes, .. } => (volumes.clone(), "block writes to"),
        Checksum(volumes) => (volumes.clone(), "compute the checksum of"),
        Unseal(volumes) => (volumes.clone(), "unblock writes to"),
        Prove(volumes, _) => (volumes.clone(), "use the copy of"),
        TakeStock { volumes, .. } => (volumes.clone(), "check the copy of"),
        Round { volumes, .. } => (volumes.clone(), "take a snapshot of"),
        Pull(request) => (
            request.volumes.iter().map(|(name, _)| name.clone()).collect(),
            "copy",
        ),
        Restore { volume, .. } => (one(volume), "restore"),
        SaveSnapshot { volumes, .. } => (volumes.clone(), "store the snapshot of"),
        LendMirrors { volumes, .. } => (volumes.clone(), "back up"),
        ReturnMirror(volume, _) | DropLentMirror(volume, _) => (one(volume), "clean up after the backup of"),
        BackUp { volume, .. } => (one(volume), "back up"),
        ReadBack { volume, .. } => (one(volume), "read a backup of"),
        Verify { volume, .. } => (one(volume), "verify the standby of"),
        RemoveSaved { volumes, .. } => (volumes.clone(), "remove a snapshot of"),
    }
}

/// Adds to a failure what was attempted, and on which volumes.
pub(super) fn blame(step: &VolumeStep, failure: StepFailure) -> StepFailure {
    let (names, action) = subject(step);
    let why = format!("cannot {action} volume {}: {}", names.join(", "), failure.why);
    StepFailure { why, ..failure }
}

fn each<T>(all: &[T], work: impl FnMut(&T) -> Result<(), String>) -> StepResult {
    all.iter().try_for_each(work).map_err(lasting)?;
    Ok(StepSuccess::default())
}

fn stored(bytes: Bytes) -> StepSuccess {
    StepSuccess {
        bytes,
        ..StepSuccess::default()
    }
}

impl RunningStep {
    /// Does a step. It must not be dropped before its end, because a thread may be working on the folders.
    pub(super) async fn run(self: Arc<Self>, step: VolumeStep) -> StepResult {
        if matches!(step, VolumeStep::Pull(_) | VolumeStep::Take { .. }) {
            self.forget_proofs();
        }
        let result = match &step {
            VolumeStep::FetchImages { images, number } => {
                return self.unless_cancelled(self.fetch(images, *number == 0)).await?;
            }
            VolumeStep::Pull(request) => self.pull(request.clone()).await,
            VolumeStep::Verify { volume, number } => self.verify(volume.clone(), *number).await,
            VolumeStep::BackUp {
                moment,
                without_mirror: Some(why),
                ..
            } => {
                let result = self.run_until_writer(step.clone(), moment.at).await;
                result.map_err(|failure| {
                    lasting(format!(
                        "{why}. Without a mirror, the backup must read the folder itself: {}",
                        failure.why
                    ))
                })
            }
            _ => self.run_in_turn(step.clone()).await,
        };
        result.map_err(|failure| blame(&step, failure))
    }

    /// Does a part of the backup of the time `at`, which keeps writers away. It ends when one comes, so that no service waits for it.
    async fn run_until_writer(self: Arc<Self>, step: VolumeStep, at: Timestamp) -> StepResult {
        let writer = {
            let next = &mut self.group.state.lock().next_writer;
            next.take_if(|(own, _)| *own != at);
            let watch = || (at, self.keeper.tasks.writers.watch(self.group.names()));
            next.get_or_insert_with(watch).1.clone()
        };
        let mut work = pin!(self.clone().run_in_turn(step));
        if let Some(result) = writer.run_until_cancelled(&mut work).await {
            return result;
        }
        self.cancel();
        work.await.map_err(|_| {
            lasting(
                "a container or `cp` has begun to use it: scale its services to 0 until the backup has ended",
            )
        })
    }

    /// Does a step on a thread, when the node has room for another one of its kind.
    async fn run_in_turn(self: Arc<Self>, step: VolumeStep) -> StepResult {
        use VolumeStep::{BackUp, ReadBack, Restore, Round, SaveSnapshot};
        let keeper = self.keeper.clone();
        let _turn = match &step {
            Round { .. } => Some(self.unless_cancelled(keeper.rounds.acquire()).await?),
            BackUp { .. } | ReadBack { .. } => Some(self.unless_cancelled(keeper.backups.acquire()).await?),
            Restore { .. } | SaveSnapshot { .. } => {
                Some(self.unless_cancelled(keeper.saves.acquire()).await?)
            }
            _ => None,
        };
        blocking(move || self.change_folders(&step))
            .await
            .map_err(lasting)?
    }

    pub(super) fn change_folders(&self, step: &VolumeStep) -> StepResult {
        use VolumeStep::*;
        let store = self.store();
        match step {
            RollForward(volumes) => each(volumes, |name| {
                self.with_copy(name, |copy| copy.apply(&self.progress).map(drop))
            }),
            DiscardStaged(volumes) => each(volumes, |name| self.with_copy(name, Replica::discard_staged)),
            Retire { volumes, to } => {
                let (names, _) = subject(step);
                let _gate = self.without_writers(&names)?;
                if let RetiredPlace::Diverged(_) = to
                    && let Some(unchanged) = self.unchanged_folders(&names)
                {
                    let all = Vec::from_iter(names.iter().zip(unchanged));
                    return each(&all, |(name, (source, moment))| {
                        self.keep_as_copy(name, source, *moment)
                    });
                }
                let done = each(volumes, |(name, epoch)| self.retire(name, *epoch, to))?;
                if let RetiredPlace::Diverged(id) = to {
                    self.settle_divergence(&names, id).map_err(lasting)?;
                }
                Ok(done)
            }
            SetAside { volumes, id } => {
                let done = each(volumes, |name| {
                    let (_, local) = self.view.member(name)?;
                    let moment = local.copy_moment().or(local.copy.last_whole);
                    store.set_copy_aside(name, id, moment.unwrap_or_default().at)
                })?;
                self.settle_divergence(volumes, id).map_err(lasting)?;
                Ok(done)
            }
            LendMirrors { volumes, number } => each(volumes, |name| {
                store.lend_mirror(name, *number)?;
                crash::point("volume.after_lend");
                Ok(())
            }),
            ReturnMirror(name, number) => each(&[name], |name| store.return_mirror(name, *number)),
            DropLentMirror(name, number) => each(&[name], |name| {
                volume_copies::remove_folder(&store.lent_folder(name, *number)).map_err(chain)
            }),
            DropCopy(name) => each(&[name], |name| store.drop_copy(name)),
            Take {
                volume,
                epoch,
                origin,
            } => each(&[volume], |name| {
                let received_at = self.group.state.lock().received_sealed_at;
                store.take(
                    name,
                    *epoch,
                    *origin,
                    received_at.is_some_and(|at| at.elapsed() < LOOK_LASTS),
                )?;
                self.note(
                    name,
                    "take",
                    "this node has taken over a volume",
                    ("epoch", epoch.to_string()),
                );
                Ok(())
            }),
            FinishTake(name) => each(&[name], |name| store.finish_take(name)),
            Seal { volumes, number, at } => self.seal(volumes, *number, *at),
            Prove(volumes, _) => self.prove(volumes),
            Checksum(volumes) => each(volumes, |name| self.checksum(name)),
            TakeStock { volumes, .. } => each(volumes, |name| {
                self.begin("checking the copy");
                self.with_copy(name, |copy| match copy.take_stock(&self.progress) {
                    Err(damage @ CopyError::Damaged(_)) => {
                        tracing::warn!(
                            volume = name,
                            "{damage}: the move repairs it; check the disk of this node"
                        );
                        Ok(())
                    }
                    other => other,
                })
            }),
            Unseal(volumes) => each(volumes, |name| {
                crash::point("volume.before_unseal");
                store.unseal(name, self.epoch(name)?, self.allows_spare_seal())?;
                self.note(
                    name,
                    "unseal",
                    "a volume stays on this node",
                    ("epoch", self.epoch(name)?.to_string()),
                );
                Ok(())
            }),
            Round {
                volumes, max_pause, ..
            } => self.round(volumes, *max_pause),
            Restore {
                volume,
                number,
                source,
            } => self.restore(volume, *number, source),
            SaveSnapshot { volumes, id, .. } => self.save_snapshots(volumes, id),
            BackUp {
                volume,
                number,
                id,
                moment,
                without_mirror,
            } => self.back_up(volume, *number, id, without_mirror.as_ref().map(|_| *moment)),
            ReadBack { volume, id, .. } => self.read_back(volume, id),
            DropRestoring(name, number) => each(&[name], |name| {
                store.give_up_source(name, || store.saved(name).discard_restore(*number))
            }),
            RemoveSaved { volumes, id, .. } => each(volumes, |name| {
                store.saved(name).remove(id)?;
                self.note(
                    name,
                    "forget",
                    "removed a snapshot or a diverged copy",
                    ("id", id.clone()),
                );
                Ok(())
            }),
            Wait(_) | Conclude(_) | ForgoMirrors(_) | Pull(_) | FetchImages { .. } | Verify { .. } => {
                Ok(StepSuccess::default())
            }
        }
    }

    /// Adds a line to the log and an event of the host.
    pub(super) fn note(&self, volume: &str, action: &str, words: &str, (key, value): (&str, String)) {
        tracing::info!(volume, "{words} ({key} {value})");
        let attributes = BTreeMap::from([
            ("driver".into(), model::spec::LOCAL_DRIVER.into()),
            (key.into(), value),
        ]);
        self.keeper.tasks.events.add("volume", action, volume, attributes);
    }

    /// Tells about new diverged copies, or deletes them if they are empty.
    fn settle_divergence(&self, volumes: &[String], id: &str) -> Result<(), String> {
        if self.store().drop_empty_diverged(volumes, id)? {
            return Ok(());
        }
        for volume in volumes {
            tracing::warn!(
                volume,
                "this node may have writes that the volume's node lacks: `rswarm volume history {volume}` lists them as {id}"
            );
            self.note(volume, "diverge", "kept a diverged copy", ("id", id.into()));
        }
        Ok(())
    }

    fn with_copy<T>(
        &self,
        name: &str,
        work: impl FnOnce(&mut Replica) -> Result<T, CopyError>,
    ) -> Result<T, String> {
        self.group.volume(name)?.with_copy(work).map_err(chain)
    }

    /// The epoch of the folder when the step was chosen.
    fn epoch(&self, name: &str) -> Result<u64, String> {
        let home = self.view.member(name)?.1.home();
        home.map(|home| home.epoch)
            .ok_or_else(|| "this node does not have its folder".into())
    }

    /// Keeps containers and `cp` away from volumes that none of them uses.
    pub(super) fn without_writers(&self, volumes: &[String]) -> StepResult<WriterGate> {
        let gate = self.keeper.tasks.hold_writers(volumes);
        match self
            .keeper
            .tasks
            .containers_with(volumes)
            .map_err(lasting)?
            .first()
        {
            Some(user) => Err(lasting(format!(
                "it is still in use by {user}: stop that container, or scale its service to 0"
            ))),
            None => Ok(gate),
        }
    }

    fn allows_spare_seal(&self) -> bool {
        self.view.duties.iter().any(|duty| duty.allows_spare_seal)
    }

    fn seal(&self, volumes: &[String], number: u64, at: Timestamp) -> StepResult {
        let _gate = self.without_writers(volumes)?;
        each(volumes, |name| {
            crash::point("volume.before_seal");
            let moment = Moment {
                epoch: self.epoch(name)?,
                at,
            };
            let contents = Contents {
                moment,
                checksum: String::new(),
            };
            self.store()
                .seal(name, &FolderSeal { number, contents }, self.allows_spare_seal())?;
            crash::point("volume.after_seal");
            self.note(
                name,
                "seal",
                "blocked writes to a volume for a move or a restore",
                ("epoch", moment.epoch.to_string()),
            );
            Ok(())
        })
    }

    fn checksum(&self, name: &str) -> Result<(), String> {
        self.begin("reading the last changes");
        let mut seal = self
            .view
            .member(name)?
            .1
            .seal()
            .ok_or("its writes are not blocked")?
            .clone();
        let source = self
            .group
            .volume(name)?
            .scan_sealed(seal.number, false, &self.progress);
        seal.contents.checksum = source.map_err(chain)?.checksum();
        self.store().seal(name, &seal, self.allows_spare_seal())?;
        crash::point("volume.after_checksum");
        Ok(())
    }

    fn retire(&self, name: &str, epoch: Option<u64>, to: &RetiredPlace) -> Result<(), String> {
        let (store, now) = (self.store(), self.store().clock.now());
        let seal = self.view.member(name)?.1.seal();
        let keep = |shelf, id: &str, note: &str| {
            let at = seal.map_or(now, |seal| seal.contents.moment.at);
            let saved = store.saved(name);
            store.retire(name, epoch, |data| {
                saved.keep(shelf, id, data, at, note).map(drop)
            })
        };
        let diverge = |id: &str, note: &str| keep(Shelf::Diverged, id, note);
        match (to, seal) {
            (RetiredPlace::Snapshot(id), _) => {
                keep(Shelf::Snapshots, id, "before a restore")?;
                self.keeper.snapshot_kept.notify_one();
                self.note(
                    name,
                    "snapshot",
                    "kept the contents from before a restore",
                    ("id", id.clone()),
                );
            }
            (RetiredPlace::Diverged(id), _) if epoch.is_some() => {
                diverge(id, "the folder on the volume's former node")?
            }
            (RetiredPlace::Diverged(id), _) => diverge(id, "files that were in the way of the volume")?,
            (RetiredPlace::Copy, None) => return Err("its writes are not blocked".into()),
            (RetiredPlace::Copy, Some(FolderSeal { number, contents })) => {
                self.progress.limit_rate(LEAVING_RATE);
                let source = self
                    .group
                    .volume(name)?
                    .scan_sealed(*number, true, &self.progress)
                    .map_err(chain)?;
                // A seal keeps containers away, but not the programs of the host.
                if !contents.checksum.is_empty() && contents.checksum != source.checksum() {
                    let id = self.view.group().new_id("diverged", now);
                    diverge(&id, "changed on the host after a move had blocked writes")?;
                    return self.settle_divergence(&[name.to_owned()], &id);
                }
                self.keep_as_copy(name, &source, contents.moment)?;
            }
        }
        Ok(())
    }

    /// Scans the former folders of a group, and returns them with their moments if all have the contents of mirrors from which
    /// their volumes descend, as after an orderly shutdown. The caller keeps all writers away.
    fn unchanged_folders(&self, names: &[String]) -> Option<Vec<(CopySource, Moment)>> {
        let mirrors = self.view.group().inherited_mirrors(names)?;
        self.begin("comparing the former folder");
        self.progress.limit_rate(LEAVING_RATE);
        let scan = |(name, mirror): (&String, Contents)| {
            let source = self
                .group
                .volume(name)
                .ok()?
                .scan_sealed(0, true, &self.progress)
                .inspect_err(|error| {
                    tracing::warn!(
                        volume = name,
                        "cannot compare the former folder, so it stays as a diverged copy: {}",
                        chain(error)
                    )
                })
                .ok()?;
            (source.checksum() == mirror.checksum).then_some((source, mirror.moment))
        };
        names.iter().zip(mirrors).map(scan).collect()
    }

    /// Makes the former folder of a volume the copy of this node. It has the contents of `moment`.
    fn keep_as_copy(&self, name: &str, source: &CopySource, moment: Moment) -> Result<(), String> {
        let (copy, label) = (self.store().copy_folder(name), label_of(moment));
        self.store().retire(name, Some(moment.epoch), |_| {
            Replica::adopt(&copy, source, label).map(drop).map_err(chain)
        })?;
        let epoch = ("epoch", moment.epoch.to_string());
        self.note(
            name,
            "leave",
            "a volume is on another node, and this node keeps a copy",
            epoch,
        );
        Ok(())
    }

    fn round(&self, volumes: &[String], max_pause: Duration) -> StepResult {
        let store = self.store();
        self.begin("taking a snapshot");
        let open = |name: &String| {
            let lent = self.view.member(name).ok().and_then(|(_, local)| local.lent);
            let lent = lent.map(|lent| store.lent_folder(name, lent.number));
            Ok((
                store.path(name),
                Replica::open(&store.copy_folder(name))?.beside(lent),
            ))
        };
        let mut mirrors = volumes
            .iter()
            .map(open)
            .collect::<Result<Vec<_>, _>>()
            .map_err(copy_failure)?;
        let mut pairs: Vec<(&Path, &mut Replica)> = mirrors
            .iter_mut()
            .map(|(live, mirror)| (live.as_path(), mirror))
            .collect();
        let mut pause = RoundPause {
            step: self,
            volumes,
            max_pause,
            paused: None,
        };
        let renewal = GroupRenewal::prepare(&mut pairs, &self.progress).map_err(copy_failure)?;
        if let Some(more) = renewal.space_needed(&self.progress).map_err(copy_failure)? {
            self.begin_to_fill("taking a snapshot", more)?;
        }
        // The last round before a shutdown pauses nobody, and has little time.
        renewal.wait_for_cleaner(|| {
            !self.progress.is_cancelled() && self.group.state.lock().view.memory.last_round_from.is_none()
        });
        let report = renewal
            .run(&mut pause, max_pause, &self.progress)
            .map_err(copy_failure)?;
        crash::point("volume.after_round");
        tracing::debug!(?volumes, pause = ?report.pause, changed = report.changed, "renewed the mirrors");
        Ok(StepSuccess {
            bytes: Bytes(report.changed),
            pause: report.pause,
            ..StepSuccess::default()
        })
    }

    fn save_snapshots(&self, volumes: &[String], id: &str) -> StepResult {
        self.begin("checking the mirror");
        let mut mirrors = Vec::new();
        for name in volumes {
            let verified = self.group.volume(name).map_err(lasting)?.with_copy(|mirror| {
                let whole = mirror.verify(&self.progress)?;
                Ok((mirror.files(), whole, mirror.status().totals.used))
            });
            mirrors.push(verified.map_err(proof_failure)?);
        }
        let forget = || each(volumes, |name| self.store().saved(name).remove(id));
        forget()?;
        let mut more = 0;
        for (name, (_, _, used)) in volumes.iter().zip(&mirrors) {
            let earlier = self
                .store()
                .saved(name)
                .shelf(Shelf::Snapshots)
                .map_err(lasting)?
                .len();
            more += space_for_snapshot(*used, earlier, self.store().is_on_btrfs(name) == Some(true));
        }
        let own: u64 = mirrors.iter().map(|(_, _, used)| used).sum();
        self.begin_to_fill("storing a snapshot", more).map_err(|mut failure| {
            if more > own {
                failure.why += ". On btrfs, earlier snapshots need room to grow too: remove some with `rswarm volume snapshot --rm`";
            }
            failure
        })?;
        let mut bytes = 0;
        for (name, (files, whole, _)) in volumes.iter().zip(mirrors) {
            let at = Timestamp(whole.label.at_ms);
            let folders = self.store().saved(name);
            let saved = folders.snapshot(id, &files, at, Some(whole.checksum), &self.progress);
            // A snapshot is one moment of all volumes, or nothing.
            bytes += saved.map_err(lasting).inspect_err(|_| drop(forget()))?.0;
            crash::point("volume.after_snapshot");
        }
        volumes
            .iter()
            .for_each(|name| self.note(name, "snapshot", "stored a snapshot", ("id", id.into())));
        Ok(stored(Bytes(bytes)))
    }

    fn restore(&self, name: &str, number: u64, source: &RestoreSource) -> StepResult {
        self.begin_to_fill("restoring", 0)?;
        let (store, saved) = (self.store(), self.store().saved(name));
        store
            .create_folder(&store.folder_of(name))
            .map_err(|e| lasting(format!("cannot create its folder: {e}")))?;
        let filled = saved.fill(number, |into| self.read_source(name, source, into));
        crash::point("volume.after_restore");
        filled.map(stored).map_err(lasting)
    }

    async fn fetch(&self, references: &[String], is_for_standby: bool) -> StepResult {
        let images = &self.keeper.tasks.images;
        for reference in references {
            let (store, wanted) = (images.store.clone(), reference.clone());
            if blocking(move || store.find(&wanted).is_ok())
                .await
                .map_err(lasting)?
            {
                continue;
            }
            self.begin("fetching images");
            let mut status = images.fetcher.start_or_join(reference, None);
            // The fetcher has its own time limit.
            let fetched = async move {
                match status
                    .wait_for(|status| matches!(status, FetchStatus::Ended(_)))
                    .await
                    .as_deref()
                {
                    Ok(FetchStatus::Ended(Err(error))) => Err(chain(error)),
                    Ok(_) => Ok(()),
                    Err(_) => Err("the fetch was cancelled".to_owned()),
                }
            };
            let fetched = if is_for_standby {
                let waited = tokio::time::timeout(STANDBY_FETCH_WAIT, tokio::spawn(fetched)).await;
                waited
                    .map_err(|_| passing(format!("image {reference} has not arrived yet")))?
                    .map_err(|e| lasting(e.to_string()))?
            } else {
                fetched.await
            };
            fetched.map_err(|why| lasting(format!("cannot fetch image {reference}: {why}")))?;
        }
        Ok(StepSuccess::default())
    }
}

/// The pause of all writers in a round.
struct RoundPause<'a> {
    step: &'a RunningStep,
    volumes: &'a [String],
    max_pause: Duration,
    paused: Option<(PausedWriters, Vec<Moment>)>,
}

impl Freezer for RoundPause<'_> {
    fn freeze(&mut self) -> Result<Vec<CopyLabel>, AnyError> {
        let paused = self
            .step
            .keeper
            .tasks
            .pause_writers(self.volumes, self.max_pause)?;
        crash::point("volume.while_paused");
        let at = self.step.view.group().moment_time(self.step.store().clock.now());
        let moments = self.volumes.iter().map(|name| {
            Ok(Moment {
                epoch: self.step.epoch(name)?,
                at,
            })
        });
        let moments = moments.collect::<Result<Vec<_>, String>>()?;
        let labels = moments.iter().copied().map(label_of).collect();
        self.paused = Some((paused, moments));
        Ok(labels)
    }

    fn thaw(&mut self) -> Result<Duration, AnyError> {
        let (paused, moments) = self.paused.take().ok_or("the writers were not paused")?;
        let pause = paused.resume()?;
        crash::point("volume.after_pause");
        for (name, moment) in self.volumes.iter().zip(moments) {
            self.step.store().note_moment(name, moment)?;
        }
        Ok(pause)
    }
}

//! The effects of the steps of the upkeep on the simulated disks, part by part.

use std::time::Duration;

use agent_core::volume_home::Folder;
use agent_core::volume_upkeep::{
    DataFolder, FolderSeal, LentMirror, LocalCopy, PULL_WAIT, PullRequest, PullSource, RetiredPlace,
    ServeAnswer, StepFailure, StepSuccess, VolumeStep,
};
use model::object::{Moment, Origin, RestoreSource};
use model::volume_duty::Contents;
use model::{Bytes, NodeId, Timestamp};

use super::VolumeFlaw;
use super::disk::{StoredVolume, VolumePlace};
use super::keeper::RunningStep;
use super::ledger::{VolumeEvent, Writes};
use crate::sim::cluster::Cluster;

/// The home cuts off a reader that asks for nothing for this time.
const STALL: Duration = Duration::from_secs(5);

/// What one part of a step has achieved.
pub(super) enum StepProgress {
    /// The same part runs again in the next tick.
    Polls,
    GoesOn,
    Ends(Result<StepSuccess, StepFailure>),
}

const DONE: StepProgress = StepProgress::Ends(Ok(StepSuccess {
    bytes: Bytes(0),
    pause: Duration::ZERO,
    pulled: None,
    is_proven: false,
    warning: None,
    removed: Vec::new(),
}));

fn fails(why: &str, is_transient: bool) -> StepProgress {
    StepProgress::Ends(Err(StepFailure {
        why: why.into(),
        is_transient,
    }))
}

fn checksum(writes: &Writes) -> String {
    format!("{:x}{:08x}", writes.len(), writes.last().unwrap_or(&0))
}

/// The work of one node on its own disk.
struct Hands<'a> {
    cluster: &'a mut Cluster,
    node: NodeId,
    step: &'static str,
}

impl Cluster {
    /// Does the next part of a step.
    pub(super) fn do_part(&mut self, node: NodeId, running: &mut RunningStep) -> StepProgress {
        use VolumeStep::*;
        let (step, part) = (running.step.clone(), running.part);
        let has_bad_luck = self.faults && self.has_volume_faults && self.rng.below(1_000) < 15;
        let mut hands = Hands {
            cluster: self,
            node,
            step: step.name(),
        };
        match &step {
            Wait(_) | Conclude(_) | ForgoMirrors(_) => DONE,
            _ if has_bad_luck && (part > 0 || !matches!(step, Pull(_))) => fails("the disk failed", false),
            // Each journal takes two parts, between which the copy is not whole.
            RollForward(names) => hands.each(names, part / 2, |hands, name| hands.apply(name, part % 2 == 1)),
            DiscardStaged(names) => hands.each(names, part, |hands, name| {
                hands.stored(name).local.copy.staged = None;
                hands.stored(name).files.remove(&VolumePlace::Staged);
            }),
            Retire { volumes, .. } if volumes.iter().any(|(name, _)| hands.is_used(name)) => {
                fails("a container has the folder", false)
            }
            Retire { volumes, to } => match volumes.get(part) {
                Some((name, epoch)) => hands.retire(name, *epoch, to),
                None => DONE,
            },
            SetAside { volumes, id } => hands.each(volumes, part, |hands, name| {
                let writes = hands.take_copy(name);
                hands.diverge(name, id, writes);
            }),
            DropCopy(name) => {
                let writes = hands.take_copy(name);
                hands.destroy(name, writes);
                DONE
            }
            DropRestoring(name, number) => {
                hands.stored(name).local.restoring.remove(number);
                let writes = hands.stored(name).files.remove(&VolumePlace::Restoring(*number));
                hands.destroy(name, writes);
                DONE
            }
            Take {
                volume,
                epoch,
                origin,
            } => hands.take(volume, *epoch, *origin, part),
            FinishTake(name) => hands.finish_take(name),
            Seal { volumes, .. } if volumes.iter().any(|name| hands.is_used(name)) => {
                fails("a container has the folder", false)
            }
            Seal { volumes, number, at } => {
                hands.each(volumes, part, |hands, name| hands.seal(name, *number, *at))
            }
            Checksum(names) => hands.each(names, part, |hands, name| {
                let sum = checksum(&hands.read(name, &VolumePlace::Data));
                hands.with_seal(name, |seal| {
                    seal.iter_mut()
                        .for_each(|seal| seal.contents.checksum.clone_from(&sum))
                });
            }),
            Unseal(names) => hands.each(names, part, |hands, name| {
                hands.cut_readers(name);
                hands.with_seal(name, |seal| *seal = None);
            }),
            Round { volumes, .. } => hands.round(volumes, running),
            Pull(request) => hands.pull(request, running),
            FetchImages { images, .. } if images.iter().any(|image| image == "missing") => {
                fails("No such image", false)
            }
            FetchImages { .. } if part == 0 => StepProgress::GoesOn,
            FetchImages { .. } | TakeStock { .. } => DONE,
            Prove(..) => StepProgress::Ends(Ok(StepSuccess {
                is_proven: true,
                ..StepSuccess::default()
            })),
            Restore {
                volume,
                number,
                source,
            } => hands.restore(volume, *number, source, part),
            SaveSnapshot { volumes, id, .. } => hands.each(volumes, part, |hands, name| {
                let (writes, stored) = (hands.read(name, &VolumePlace::Copy), hands.stored(name));
                stored
                    .local
                    .snapshots
                    .extend(stored.local.copy_moment().map(|moment| (id.clone(), moment)));
                hands.put(name, VolumePlace::Saved(id.clone()), writes);
            }),
            BackUp { volume, .. } | ReadBack { volume, .. } if !hands.has_secret(volume) => {
                fails("the duty has no secret", false)
            }
            ReadBack { .. } | Verify { .. } if part == 0 => StepProgress::GoesOn,
            ReadBack { .. } => DONE,
            // Some checks need several parts.
            Verify { .. } if hands.cluster.rng.percent(25) => DONE,
            Verify { volume, .. } => {
                hands.stored(volume).local.copy.proven_at = Some(hands.clock());
                StepProgress::Ends(Ok(StepSuccess {
                    is_proven: true,
                    ..StepSuccess::default()
                }))
            }
            // The simulated hosts do not keep tasks away from a backup.
            BackUp {
                without_mirror: Some(why),
                ..
            } => fails(why, false),
            // Some backups outlast several rounds.
            BackUp { .. } if part == 0 => {
                running.due = running.due + Duration::from_secs(hands.cluster.rng.below(2) * 25);
                StepProgress::GoesOn
            }
            BackUp {
                volume, id, moment, ..
            } => hands.each(std::slice::from_ref(volume), part - 1, |hands, name| {
                let (writes, ledger) = (hands.read(name, &VolumePlace::Lent), &mut hands.cluster.ledger);
                ledger
                    .backups
                    .insert((name.into(), id.clone()), (moment.at, writes.clone()));
                ledger.events.push(VolumeEvent::Copied {
                    name: name.into(),
                    node,
                    moment: *moment,
                    writes,
                });
            }),
            LendMirrors { volumes, number } => hands.each(volumes, part, |hands, name| {
                let moment = hands.stored(name).local.copy_moment();
                hands.stored(name).local.lent = Some(LentMirror {
                    number: *number,
                    moment,
                });
                let writes = hands.take_copy(name).unwrap_or_default();
                hands.put(name, VolumePlace::Lent, writes);
            }),
            ReturnMirror(name, _) if part == 0 => {
                let writes = hands.take_copy(name);
                hands.destroy(name, writes);
                StepProgress::GoesOn
            }
            ReturnMirror(name, _) | DropLentMirror(name, _) => {
                let stored = hands.stored(name);
                let (lent, writes) = (stored.local.lent.take(), stored.files.remove(&VolumePlace::Lent));
                match lent
                    .and_then(|lent| lent.moment)
                    .filter(|_| matches!(step, ReturnMirror(..)))
                {
                    Some(moment) => hands.put_whole(name, moment, writes.unwrap_or_default()),
                    None => hands.destroy(name, writes),
                }
                DONE
            }
            RemoveSaved { volumes, id, .. } => hands.each(volumes, part, |hands, name| {
                let stored = hands.stored(name);
                stored.local.snapshots.remove(id);
                stored.local.diverged.remove(id);
                let writes = stored.files.remove(&VolumePlace::Saved(id.clone()));
                hands.cluster.ledger.given_up.extend(writes);
            }),
        }
    }

    /// Lets a node answer a pull, and gives the time of the moments that it offers.
    pub(super) fn serve(
        &mut self,
        home: NodeId,
        peer: NodeId,
        request: &PullRequest,
    ) -> (ServeAnswer, Vec<Moment>) {
        let host = &self.hosts[&home];
        let duty = |name: &String| host.keeper.duties.iter().find(|duty| duty.volume.name == *name);
        let group = duty(&request.volumes[0].0)
            .and_then(|duty| host.keeper.on_disk(home, duty.volume.group(), &host.disk));
        let Some(group) = group else {
            return (ServeAnswer::Refuse("the home has no duty".into()), Vec::new());
        };
        let named = group.members[0].duty.volume.upkeep.standbys.first().copied();
        let answer = group.may_serve(
            named
                .filter(|_| self.flaw == Some(VolumeFlaw::ServesAnybody))
                .unwrap_or(peer),
            request,
        );
        if answer != ServeAnswer::Now {
            return (answer, Vec::new());
        }
        let moment = |(name, _): &(String, u64)| {
            let local = &host.disk.volumes[name].local;
            match request.source {
                PullSource::Mirror(_) => local.copy_moment(),
                PullSource::Sealed(_) => local.seal().map(|seal| seal.contents.moment),
                PullSource::Live(_) => None,
            }
        };
        let served = request.volumes.iter().filter_map(|(name, _)| {
            Some(VolumeEvent::Served {
                volume: duty(name)?.volume.clone(),
                peer,
            })
        });
        self.ledger.events.extend(served);
        (answer, request.volumes.iter().filter_map(moment).collect())
    }
}

impl Hands<'_> {
    fn stored(&mut self, name: &str) -> &mut StoredVolume {
        self.cluster
            .host_mut(self.node)
            .disk
            .volumes
            .entry(name.into())
            .or_default()
    }

    fn read(&mut self, name: &str, place: &VolumePlace) -> Writes {
        self.stored(name).files.get(place).cloned().unwrap_or_default()
    }

    fn has(&self, flaw: VolumeFlaw) -> bool {
        self.cluster.flaw == Some(flaw)
    }

    fn clock(&self) -> Timestamp {
        self.cluster.hosts[&self.node].disk.clock(self.cluster.now)
    }

    fn is_used(&self, name: &str) -> bool {
        let mut tasks = self.cluster.hosts[&self.node].tasks.values();
        tasks.any(|local| local.runs() && local.claims.iter().any(|claim| claim.name == name))
    }

    fn has_secret(&self, name: &str) -> bool {
        self.cluster.hosts[&self.node]
            .keeper
            .duties
            .iter()
            .any(|duty| duty.volume.name == name && duty.secret.is_some())
    }

    /// Does one part for each volume.
    fn each(&mut self, names: &[String], part: usize, act: impl FnOnce(&mut Self, &str)) -> StepProgress {
        let Some(name) = names.get(part) else { return DONE };
        act(self, name);
        StepProgress::GoesOn
    }

    fn destroy(&mut self, name: &str, writes: Option<Writes>) {
        let (name, node, step) = (name.into(), self.node, self.step);
        self.cluster
            .ledger
            .events
            .extend(writes.map(|writes| VolumeEvent::Destroyed {
                name,
                node,
                step,
                writes,
            }));
    }

    fn put(&mut self, name: &str, place: VolumePlace, writes: Writes) {
        let stored = self.stored(name);
        stored.local.copy.has_files |= matches!(place, VolumePlace::Copy | VolumePlace::Staged);
        let is_lost = stored
            .files
            .get(&place)
            .is_some_and(|old| !writes.starts_with(old));
        let old = stored.files.insert(place, writes);
        self.destroy(name, old.filter(|_| is_lost));
    }

    fn put_whole(&mut self, name: &str, moment: Moment, writes: Writes) {
        self.stored(name).local.copy.whole = Some(Contents {
            moment,
            checksum: checksum(&writes),
        });
        self.put(name, VolumePlace::Copy, writes.clone());
        self.cluster.ledger.events.push(VolumeEvent::Copied {
            name: name.into(),
            node: self.node,
            moment,
            writes,
        });
    }

    fn cut_readers(&mut self, name: &str) {
        self.cluster
            .host_mut(self.node)
            .keeper
            .readers
            .retain(|(read, _), _| read != name);
    }

    fn take_copy(&mut self, name: &str) -> Option<Writes> {
        self.cut_readers(name);
        let stored = self.stored(name);
        stored.local.copy = LocalCopy::default();
        stored.files.remove(&VolumePlace::Staged);
        stored.files.remove(&VolumePlace::Copy)
    }

    fn diverge(&mut self, name: &str, id: &str, writes: Option<Writes>) {
        if self.has(VolumeFlaw::DeletesDiverged) {
            return self.destroy(name, writes);
        }
        *self.cluster.counts.entry("diverged copies").or_default() += 1;
        self.stored(name).local.diverged.insert(id.into());
        self.put(name, VolumePlace::Saved(id.into()), writes.unwrap_or_default());
    }

    fn retire(&mut self, name: &str, epoch: Option<u64>, to: &RetiredPlace) -> StepProgress {
        self.cut_readers(name);
        let (since, stored) = (self.clock(), self.stored(name));
        if stored.local.home().map(|home| home.epoch) != epoch {
            return fails("the folder has another epoch", false);
        }
        let sealed = stored
            .local
            .seal()
            .map(|seal| seal.contents.moment)
            .unwrap_or_default();
        (stored.local.folder, stored.gone) = (
            DataFolder::Missing,
            epoch.map(|epoch| Folder::Gone { epoch, since }),
        );
        let writes = stored.files.remove(&VolumePlace::Data).unwrap_or_default();
        match to {
            RetiredPlace::Copy => self.put_whole(name, sealed, writes),
            RetiredPlace::Diverged(id) => self.diverge(name, id, Some(writes)),
            RetiredPlace::Snapshot(id) => {
                stored.local.snapshots.insert(id.clone(), sealed);
                self.put(name, VolumePlace::Saved(id.clone()), writes);
            }
        }
        StepProgress::GoesOn
    }

    fn take(&mut self, name: &str, epoch: u64, origin: Origin, part: usize) -> StepProgress {
        if part > 1 {
            return self.finish_take(name);
        }
        if self.stored(name).local.folder != DataFolder::Missing {
            return fails("a folder is in the way", false);
        }
        self.stored(name).taking = Some(epoch);
        if part == 1 {
            let writes = match origin {
                Origin::Copy(_) => self.take_copy(name),
                Origin::Restored(number) => {
                    self.stored(name).local.restoring.remove(&number);
                    self.stored(name).files.remove(&VolumePlace::Restoring(number))
                }
            };
            let writes = writes.unwrap_or_default();
            self.cluster
                .ledger
                .epochs
                .insert((name.into(), epoch), (self.node, writes.clone()));
            self.stored(name).local.folder = DataFolder::Arriving;
            self.put(name, VolumePlace::Data, writes);
        }
        StepProgress::GoesOn
    }

    fn finish_take(&mut self, name: &str) -> StepProgress {
        let (now, stored) = (self.clock(), self.stored(name));
        stored
            .taking
            .into_iter()
            .for_each(|epoch| stored.own(epoch, false, now));
        DONE
    }

    fn with_seal(&mut self, name: &str, change: impl FnOnce(&mut Option<FolderSeal>)) {
        if let DataFolder::Claimed(home) = &mut self.stored(name).local.folder {
            change(&mut home.seal);
        }
    }

    /// Records a moment of a folder on the disk and in the ledger.
    fn give_out(&mut self, name: &str, at: Timestamp, writes: Writes) -> Moment {
        let DataFolder::Claimed(home) = &mut self.stored(name).local.folder else {
            return Moment::default();
        };
        let moment = *home.last_moment.insert(Moment {
            epoch: home.epoch,
            at,
        });
        self.cluster.ledger.moments.insert((name.into(), moment), writes);
        moment
    }

    fn seal(&mut self, name: &str, number: u64, at: Timestamp) {
        let writes = self.read(name, &VolumePlace::Data);
        let contents = Contents {
            moment: self.give_out(name, at, writes),
            checksum: String::new(),
        };
        self.with_seal(name, |seal| *seal = Some(FolderSeal { number, contents }));
    }

    /// Marks each mirror, pauses once, and then finishes each mirror.
    fn round(&mut self, names: &[String], running: &mut RunningStep) -> StepProgress {
        let (phase, index) = (running.part / names.len(), running.part % names.len());
        let name = &names[index];
        match phase {
            0 => {
                self.stored(name).local.copy = LocalCopy {
                    has_files: true,
                    ..LocalCopy::default()
                }
            }
            1 if index == 0 => {
                if self.cluster.faults && self.cluster.rng.percent(8) {
                    return fails("the pause was too long", false);
                }
                let host = &self.cluster.hosts[&self.node];
                let at = host
                    .keeper
                    .on_disk(self.node, &running.group, &host.disk)
                    .map(|group| group.moment_time(self.clock()));
                let is_stale = self.has(VolumeFlaw::KeepsOldMirror)
                    && self.stored(name).files.contains_key(&VolumePlace::Copy);
                if self.has(VolumeFlaw::PausesOneByOne) {
                    running.due = self.cluster.now + Duration::from_secs(1);
                }
                let from = if is_stale {
                    VolumePlace::Copy
                } else {
                    VolumePlace::Data
                };
                running.read = (
                    at.unwrap_or_default(),
                    names.iter().map(|name| self.read(name, &from)).collect(),
                );
            }
            1 if self.has(VolumeFlaw::PausesOneByOne) => {
                running.read.1[index] = self.read(name, &VolumePlace::Data)
            }
            1 => {}
            2 => {
                let writes = running.read.1[index].clone();
                let moment = self.give_out(name, running.read.0, writes.clone());
                self.put_whole(name, moment, writes);
            }
            _ => return DONE,
        }
        StepProgress::GoesOn
    }

    fn apply(&mut self, name: &str, is_end: bool) {
        let stored = self.stored(name);
        stored.local.copy.whole = None;
        if is_end
            && let (Some(moment), Some(writes)) = (
                stored.local.copy.staged.take(),
                stored.files.remove(&VolumePlace::Staged),
            )
        {
            self.put_whole(name, moment, writes);
        }
    }

    /// The home, if the two nodes reach each other.
    fn home(&self, request: &PullRequest) -> Option<NodeId> {
        let hosts = &self.cluster.hosts;
        let home = hosts[&self.node]
            .keeper
            .duties
            .iter()
            .find(|duty| duty.volume.name == request.volumes[0].0)?
            .volume
            .home?;
        let is_reached = |node| {
            hosts
                .get(node)
                .is_some_and(|host: &crate::sim::host::Host| host.is_awake() && !host.is_isolated)
        };
        (is_reached(&home) && is_reached(&self.node)).then_some(home)
    }

    fn ask(&mut self, home: NodeId, request: &PullRequest, running: &mut RunningStep) -> StepProgress {
        let offered = match self.cluster.serve(home, self.node, request) {
            (ServeAnswer::Refuse(why), _) => return fails(&why, true),
            (ServeAnswer::Later, _) if self.cluster.now < running.began_at + PULL_WAIT => {
                return StepProgress::Polls;
            }
            (ServeAnswer::Later, _) => return DONE,
            (ServeAnswer::Now, offered) => offered,
        };
        let host = &self.cluster.hosts[&self.node];
        if let (Some(first), Some(group)) = (
            offered.first(),
            host.keeper.on_disk(self.node, &running.group, &host.disk),
        ) {
            if let Err(why) = group.check_offer(request, &offered) {
                return fails(&why.0, true);
            }
            running.read.0 = first.at;
        }
        let (until, peer, is_heeded) = (
            self.cluster.now + STALL,
            self.node,
            !self.has(VolumeFlaw::RenewsWhileRead),
        );
        let home = self.cluster.host_mut(home);
        for (name, _) in &request.volumes {
            home.keeper.readers.insert((name.clone(), peer), until);
            home.disk.volumes.entry(name.clone()).or_default().local.is_read = is_heeded;
        }
        running.due = self.cluster.now
            + Duration::from_millis(self.cluster.rng.below(if is_heeded { 1_000 } else { 4_000 }));
        StepProgress::GoesOn
    }

    /// Asks, stages each volume, and then applies each journal in two parts.
    fn pull(&mut self, request: &PullRequest, running: &mut RunningStep) -> StepProgress {
        let count = request.volumes.len();
        if running.part > count {
            let part = running.part - count - 1;
            let is_live = matches!(request.source, PullSource::Live(_));
            if let Some((name, _)) = request.volumes.get(part / 2).filter(|_| !is_live) {
                self.apply(name, part % 2 == 1);
                return StepProgress::GoesOn;
            }
            let bytes = Bytes(self.cluster.rng.below(40) << 20);
            return StepProgress::Ends(Ok(StepSuccess {
                bytes,
                pulled: (!is_live).then_some(running.read.0),
                ..StepSuccess::default()
            }));
        }
        let Some(home) = self.home(request) else {
            return fails("the home does not answer", true);
        };
        let Some((name, epoch)) = running.part.checked_sub(1).map(|index| &request.volumes[index]) else {
            return self.ask(home, request, running);
        };
        let (peer, skips) = (self.node, self.has(VolumeFlaw::SkipsLastPass));
        let home = self.cluster.host_mut(home);
        if home.keeper.readers.remove(&(name.clone(), peer)).is_none() {
            return fails("the home has closed the connection", true);
        }
        let from = if matches!(request.source, PullSource::Mirror(_)) {
            VolumePlace::Copy
        } else {
            VolumePlace::Data
        };
        let writes = home.disk.volumes[name]
            .files
            .get(&from)
            .cloned()
            .unwrap_or_default();
        let moment = Moment {
            epoch: *epoch,
            at: running.read.0,
        };
        match request.source {
            PullSource::Live(_) => {
                self.stored(name).local.copy.whole = None;
                self.put(name, VolumePlace::Copy, writes);
            }
            PullSource::Sealed(_) if skips => {
                self.stored(name).local.copy.whole = Some(Contents {
                    moment,
                    checksum: checksum(&writes),
                })
            }
            PullSource::Mirror(_) | PullSource::Sealed(_) => {
                self.stored(name).local.copy.staged = Some(moment);
                self.put(name, VolumePlace::Staged, writes);
            }
        }
        if skips && matches!(request.source, PullSource::Sealed(_)) && running.part == count {
            running.part += 2 * count;
        }
        StepProgress::GoesOn
    }

    fn restore(&mut self, name: &str, number: u64, source: &RestoreSource, part: usize) -> StepProgress {
        self.stored(name).local.restoring.insert(number, false);
        if part == 0 {
            return StepProgress::GoesOn;
        }
        let writes = match source.backup {
            Some(_) if !self.has_secret(name) => return fails("the duty has no secret", false),
            Some(_) => self
                .cluster
                .ledger
                .backups
                .get(&(source.volume.clone(), source.id.clone()))
                .map(|(_, writes)| writes.clone()),
            None => self
                .stored(&source.volume)
                .files
                .get(&VolumePlace::Saved(source.id.clone()))
                .cloned(),
        };
        let Some(writes) = writes else {
            return fails("the contents do not exist", false);
        };
        self.stored(name).local.restoring.insert(number, true);
        self.put(name, VolumePlace::Restoring(number), writes);
        DONE
    }
}

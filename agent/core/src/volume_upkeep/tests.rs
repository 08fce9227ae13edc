//! Rows for the decisions about volumes. The simulator in `tests/simulator/` runs them together with the managers.

use std::sync::Arc;
use std::time::Duration;

use model::object::{
    Handover, HandoverPhase, Leftover, Meta, Moment, Origin, RestoreSource, Upkeep, Volume, VolumeOrder,
    VolumeRole, WorkKind, WorkOutcome,
};
use model::spec::{Protection, VolumeScope};
use model::volume_duty::{Contents, FolderState, VolumeDuty};
use model::{Bytes, NodeId, Timestamp, VolumeId};

use super::choice::TRANSIENT_ATTEMPTS_MAX;
use super::memory::{PASSES_MAX, RESULTS_MAX};
use super::*;
use HandoverPhase::{Copying, Finishing, Stopping};

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
/// The number of the work in a row, which is also the time of the duty.
const WORK: u64 = 90_000;
const NOW: Timestamp = Timestamp(100_000);

/// The volumes `a` and `b` in epoch 2 on one node. The time of a moment is given in seconds.
#[derive(Clone)]
struct Node {
    duties: Vec<VolumeDuty>,
    locals: Vec<LocalVolume>,
    memory: UpkeepMemory,
    now: Timestamp,
}

fn moment(epoch: u64, seconds: u64) -> Moment {
    Moment {
        epoch,
        at: Timestamp(seconds * 1000),
    }
}

fn contents(epoch: u64, seconds: u64) -> Contents {
    Contents {
        moment: moment(epoch, seconds),
        checksum: String::new(),
    }
}

fn node(home: NodeId) -> Node {
    let duty = |name: &str| VolumeDuty {
        volume: Arc::new(Volume {
            id: VolumeId(1),
            meta: Meta {
                version: 7,
                created_at: Timestamp(10_000),
                updated_at: Timestamp(WORK),
            },
            name: name.into(),
            owner: None,
            is_reassigned: false,
            made_by: 0,
            scope: VolumeScope::Cluster,
            home: Some(home),
            epoch: 2,
            role: VolumeRole::Home,
            may_have_data: true,
            size: Bytes(0),
            upkeep: Upkeep {
                group: "a".into(),
                ancestry: vec![moment(1, 50)],
                last_work: WORK,
                ..Upkeep::default()
            },
        }),
        home_address: "192.0.2.1:2377".into(),
        secret: None,
        generated_secrets: Vec::new(),
        earlier_secrets: Vec::new(),
        images: Vec::new(),
        tasks: Vec::new(),
        is_home_away: false,
        life: String::new(),
        is_first_life: true,
        allows_spare_seal: true,
    };
    Node {
        duties: vec![duty("a"), duty("b")],
        locals: vec![LocalVolume::default(); 2],
        memory: UpkeepMemory::default(),
        now: NOW,
    }
}

fn home() -> Node {
    node(ME).folder(2)
}

fn standby() -> Node {
    node(PEER).standby(ME)
}

impl Node {
    fn duty(mut self, change: impl Fn(&mut Volume)) -> Self {
        self.duties
            .iter_mut()
            .for_each(|duty| change(Arc::make_mut(&mut duty.volume)));
        self
    }

    fn disk(mut self, change: impl Fn(&mut LocalVolume)) -> Self {
        self.locals.iter_mut().for_each(change);
        self
    }

    /// Changes only the volume `b`.
    fn second(mut self, change: impl Fn(Self) -> Self) -> Self {
        self.locals[1] = change(self.clone()).locals.remove(1);
        self
    }

    fn place(self, folder: DataFolder) -> Self {
        self.disk(|local| local.folder = folder.clone())
    }

    fn folder(self, epoch: u64) -> Self {
        self.place(DataFolder::Claimed(HomeFolder {
            epoch,
            ..HomeFolder::default()
        }))
    }

    fn sealed(self, epoch: u64, seconds: u64) -> Self {
        let seal = Some(FolderSeal {
            number: WORK,
            contents: contents(epoch, seconds),
        });
        self.place(DataFolder::Claimed(HomeFolder {
            epoch,
            last_moment: Some(moment(epoch, seconds)),
            seal,
        }))
    }

    fn copy(self, epoch: u64, seconds: u64) -> Self {
        self.disk(|local| (local.copy.has_files, local.copy.whole) = (true, Some(contents(epoch, seconds))))
    }

    fn staged(self, seconds: u64) -> Self {
        self.disk(|local| local.copy.staged = Some(moment(2, seconds)))
    }

    fn restored(self, number: u64, is_whole: bool) -> Self {
        self.disk(|local| local.restoring = [(number, is_whole)].into())
    }

    fn snapshot(self, seconds: u64) -> Self {
        self.disk(|local| local.snapshots = [("s".into(), moment(2, seconds))].into())
    }

    fn settings(self, settings: &[(&str, &str)]) -> Self {
        self.duty(|v| v.upkeep.protection = Protection::from_settings(settings.iter().copied()).unwrap())
    }

    fn standby(self, node: NodeId) -> Self {
        self.settings(&[("standby.interval", "20s")])
            .duty(|v| v.upkeep.standbys = vec![node])
    }

    fn leftover(self, is_expired: bool) -> Self {
        self.duty(|v| {
            v.upkeep.leftovers = vec![Leftover {
                node: ME,
                until: NOW,
                is_expired,
            }]
        })
    }

    fn take(self, origin: Origin) -> Self {
        self.duty(|v| (v.home, v.role, v.upkeep.origin) = (Some(ME), VolumeRole::Take, Some(origin)))
    }

    fn handover(self, kind: WorkKind, target: NodeId, phase: HandoverPhase) -> Self {
        let restore = (kind == WorkKind::Restore).then(RestoreSource::default);
        let handover = Handover {
            number: WORK,
            kind,
            target,
            phase,
            restore,
            began_at: Timestamp(WORK),
            stopped_at: None,
        };
        self.duty(|v| v.upkeep.handover = Some(handover.clone()))
    }

    fn moves(self, target: NodeId, phase: HandoverPhase) -> Self {
        self.handover(WorkKind::Move, target, phase)
    }

    fn order(self, kind: WorkKind) -> Self {
        let node = self.duty(|v| {
            v.upkeep.orders = vec![VolumeOrder {
                number: WORK,
                kind,
                id: "s".into(),
                node: None,
                keeps_all: false,
            }]
        });
        if kind == WorkKind::Backup {
            node.settings(&[("backup.to", "/b"), ("backup.secret", "k")])
        } else {
            node
        }
    }

    /// Gives the mirrors to the backup.
    fn lent(self, seconds: u64) -> Self {
        let lent = LentMirror {
            number: WORK,
            moment: Some(moment(2, seconds)),
        };
        self.disk(|local| (local.copy, local.lent) = (LocalCopy::default(), Some(lent)))
    }

    fn backs_up(mut self, result: Result<StepSuccess, StepFailure>) -> Self {
        self.memory
            .record(&next_backup(&self.group()).unwrap(), result, self.now);
        self
    }

    fn images(mut self) -> Self {
        self.duties[0].images = vec!["db".into()];
        self
    }

    fn later(mut self, seconds: u64) -> Self {
        self.now = self.now + Duration::from_secs(seconds);
        self
    }

    fn group(&self) -> VolumeGroup<'_> {
        let members = self
            .duties
            .iter()
            .zip(&self.locals)
            .map(|(duty, local)| GroupMember { duty, local });
        VolumeGroup {
            me: ME,
            members: members.collect(),
            memory: &self.memory,
        }
    }

    fn next(&self) -> VolumeStep {
        next(&self.group(), self.now)
    }

    fn report(&self, name: &str) -> VolumeReport {
        reports(&self.group(), self.now).remove(name).unwrap()
    }

    fn ends(mut self, result: Result<StepSuccess, StepFailure>) -> Self {
        self.memory.record(&self.next(), result, self.now);
        self
    }

    fn does(self, mebibytes: u64) -> Self {
        self.ends(Ok(StepSuccess {
            bytes: Bytes(mebibytes << 20),
            pulled: Some(NOW),
            ..StepSuccess::default()
        }))
    }

    fn fails(self, is_transient: bool) -> Self {
        self.ends(Err(StepFailure {
            why: "broken".into(),
            is_transient,
        }))
    }

    /// Lets so many attempts fail, each after its delay.
    fn fails_often(self, times: u32, is_transient: bool) -> Self {
        (0..times).fold(self, |node, _| node.fails(is_transient).later(60))
    }
}

/// Checks that the debug form of each step, without quotes, contains all parts of the pattern between `…`.
fn check<const N: usize>(rows: [(&str, Node, &str); N]) {
    for (name, node, pattern) in rows {
        let step = format!("{:?}", node.next()).replace('"', "");
        assert!(
            pattern.split('…').all(|part| step.contains(part)),
            "{name}: {step}"
        );
    }
}

const REST: &str = "Wait(None)";

#[test]
#[rustfmt::skip]
fn no_folder_with_writes_of_its_own_is_patched_or_deleted() {
    let old = || node(PEER).leftover(false);
    let backed_up = || home().copy(2, 95).duty(|v| v.upkeep.protection.backup = Some(Default::default()));
    check([
        ("the sealed source of a move", old().sealed(1, 50), "Retire { volumes: [(a, Some(1)), (b, Some(1))], to: Copy"),
        ("the home before a failover", old().folder(1), "Retire…Diverged(diverged-19700101-000140)"),
        ("an ID is not used twice", old().folder(1).disk(|l| l.diverged = ["diverged-19700101-000140".into()].into()), "000140-2)"),
        ("a crash between two folders", old().disk(|l| l.diverged = ["diverged-19700101-000051".into()].into()).second(|n| n.sealed(1, 51).disk(|l| l.diverged.clear())), "Diverged(diverged-19700101-000051)"),
        ("a seal after the promoted moment", old().sealed(1, 51), "Retire…Diverged"),
        ("a mirror beside its folder", old().folder(1).copy(1, 51), "DropCopy(a)"),
        ("a mirror without its folder", old().copy(1, 51), "SetAside { volumes: [a, b]"),
        ("a damaged copy with writes", old().copy(1, 51).disk(|l| l.copy.last_whole = l.copy.whole.take().map(|c| c.moment)), "SetAside"),
        ("a half patched ancestor", old().copy(1, 50).disk(|l| l.copy.last_whole = l.copy.whole.take().map(|c| c.moment)), REST),
        ("a half patched mirror", old().folder(1).copy(1, 51).disk(|l| l.copy.last_whole = l.copy.whole.take().map(|c| c.moment)), "DropCopy(a)"),
        ("an ancestor stays", old().copy(1, 50), REST),
        ("until it expires", old().copy(1, 50).leftover(true), "DropCopy(a)"),
        ("writes do not expire", old().copy(1, 51).leftover(true), "SetAside"),
        ("a standby does not expire", standby().copy(2, 95).leftover(true), "Pull"),
        ("a copy of an earlier volume with this name", standby().copy(2, 5), "SetAside"),
        ("an adopted folder waits for its task", node(ME).folder(1).duty(|v| v.role = VolumeRole::Adopt), REST),
        ("a stray folder beside a copy", old().place(DataFolder::Stray), REST),
        ("a mirror without a use", home().copy(2, 95), "DropCopy(a)"),
        ("a mirror waits for the next backup", backed_up(), REST),
        ("unless it is a snapshot, which grows", backed_up().disk(|l| l.copy.is_snapshot = true), "DropCopy(a)"),
        ("the mirror of a lost folder", node(ME).copy(2, 95), REST),
        ("the folder of a restore that has ended", home().restored(WORK, true), "DropRestoring(a, 90000)"),
    ]);
}

#[test]
#[rustfmt::skip]
fn an_old_duty_does_no_harm() {
    let unreadable = || DataFolder::Unreadable("I/O error".into());
    check([
        ("a later folder", standby().folder(3), REST),
        ("a later copy", node(PEER).leftover(true).copy(3, 95), REST),
        ("a later copy in a restored cluster that has gone on", standby().copy(3, 80), "SetAside"),
        ("a folder of the same epoch elsewhere", node(PEER).leftover(true).folder(2), REST),
        ("a seal for later work", node(ME).sealed(2, 95).duty(|v| v.upkeep.last_work -= 1), REST),
        ("a later restore", home().restored(WORK + 1, false), REST),
        ("a later snapshot", home().order(WorkKind::Removal).snapshot(95), "Conclude…is newer than the order"),
        ("a move to a later folder", node(PEER).folder(3).moves(ME, Copying), "Conclude…from epoch 3…volume adopt a"),
        ("a restore beside a later folder", node(ME).folder(3).handover(WorkKind::Restore, ME, Copying), "Restore { volume: a"),
        ("unreadable is not missing", standby().second(|n| n.place(unreadable())), REST),
        ("nor a place for a restore", home().place(unreadable()).handover(WorkKind::Restore, ME, Copying), "Conclude…I/O error"),
    ]);
    assert_eq!(standby().place(unreadable()).report("a").folder, FolderState::Unreadable);
    assert!(standby().folder(3).report("b").problem.contains("know only epoch 2"));
}

#[test]
#[rustfmt::skip]
fn a_new_home_takes_only_the_contents_that_the_managers_chose() {
    let copied = || node(ME).take(Origin::Copy(moment(1, 50)));
    let restored = || node(ME).take(Origin::Restored(WORK));
    let outcome = |kind| WorkOutcome {
        number: WORK, kind, at: NOW, error: String::new(), id: String::new(), node: Some(ME), bytes: Bytes(0), time: Duration::ZERO, removed: Vec::new(),
        is_unverified: false,
    };
    let unverified = WorkOutcome { is_unverified: true, ..outcome(WorkKind::Promotion) };
    let promoted = || copied().copy(1, 50).duty(|v| v.upkeep.record(outcome(WorkKind::Failover)));
    check([
        ("a promoted copy is read first", promoted(), "Prove([a, b]"),
        ("to its end", promoted().does(0), "Prove"),
        ("and then taken", promoted().ends(Ok(StepSuccess { is_proven: true, ..StepSuccess::default() })), "Take"),
        ("unless the operator has waived that", promoted().duty(|v| v.upkeep.record(unverified.clone())), "Take"),
        ("a move has read it before the stop", promoted().duty(|v| v.upkeep.record(outcome(WorkKind::Move))), "Take"),
        ("a copy", copied().copy(1, 50), "Take { volume: a, epoch: 2, origin: Copy"),
        ("a copy that has advanced", copied().copy(1, 60), "Take"),
        ("an earlier copy", copied().copy(1, 40), REST),
        ("no copy", copied(), REST),
        ("copies of two moments", copied().copy(1, 50).second(|n| n.copy(1, 60)), REST),
        ("the second volume after a crash", copied().folder(2).second(|n| n.place(DataFolder::Missing).copy(1, 50)), "Take { volume: b"),
        ("a crash after the rename", copied().place(DataFolder::Arriving), "FinishTake(a)"),
        ("the same when the volume has gone on", standby().place(DataFolder::Arriving), "FinishTake(a)"),
        ("stray files", copied().copy(1, 50).place(DataFolder::Stray), "Retire { volumes: [(a, None), (b, None)], to: Diverged"),
        ("a mount", copied().copy(1, 50).place(DataFolder::Mounted), REST),
        ("done", copied().folder(2), REST),
        ("a restore keeps the old contents", restored().restored(WORK, true).sealed(1, 50), "Retire…Snapshot(before-restore-"),
        ("also without a seal", restored().restored(WORK, true).folder(1), "Retire…Diverged"),
        ("a restored folder", restored().restored(WORK, true), "Take…Restored(90000)"),
        ("half of one", restored().restored(WORK, false), REST),
        ("a restore is the way out", copied().handover(WorkKind::Restore, ME, Copying), "Restore"),
    ]);
    assert!(copied().report("a").problem.contains("lacks the contents"));
    let mut joined = copied().copy(1, 50).second(|n| n.copy(1, 60));
    Arc::make_mut(&mut joined.duties[1].volume).upkeep.origin = Some(Origin::Copy(moment(1, 60)));
    check([("volumes that have moved apart", joined, "Take { volume: a")]);
}

#[test]
#[rustfmt::skip]
fn a_disk_at_the_folder_of_tasks_ends_a_handover_before_the_stop() {
    let mounted = |node: Node| node.disk(|local| local.disk = Some("/a/_data".into()));
    let home = || mounted(node(ME).folder(2));
    check([
        ("the home of a move", home().moves(PEER, Copying), "Conclude…/a/_data"),
        ("the home of a restore", home().handover(WorkKind::Restore, ME, Copying), "Conclude…/a/_data"),
        ("a target", mounted(node(PEER)).moves(ME, Copying), "Conclude…/a/_data"),
        ("a home with a standby", home().standby(PEER), "Round"),
        ("a standby that could not be promoted", mounted(standby()), REST),
    ]);
    assert!(mounted(standby()).report("a").problem.contains("/a/_data"));
    assert!(mounted(standby()).report("a").hindrance.contains("/a/_data"));
}

#[test]
#[rustfmt::skip]
fn the_copies_of_a_group_stay_at_one_moment() {
    let whole = || standby().copy(2, 80);
    check([
        ("a first copy", standby(), "Pull…[(a, 2), (b, 2)], source: Mirror(None)"),
        ("the next moment", whole(), "Mirror(Some(80000ms))"),
        ("any moment of a new epoch", standby().copy(1, 50), "Mirror(None)"),
        ("all are staged", whole().staged(95), "RollForward([a, b])"),
        ("one is staged", whole().second(|n| n.staged(95)), "DiscardStaged([b])"),
        ("one is applied", standby().copy(2, 95).second(|n| n.copy(2, 80).staged(95)), "RollForward([b])"),
        ("one is half applied", whole().second(|n| n.staged(95).disk(|l| l.copy.whole = None)), "RollForward([b])"),
        ("images before the first copy", standby().images(), "FetchImages { images: [db], number: 0"),
        ("unless they are slow", standby().images().fails(true), "Pull"),
        ("images after the first copy", whole().images(), "FetchImages { images: [db], number: 0"),
        ("once", whole().images().does(0), "Pull"),
        ("a missing image holds up nothing", whole().images().fails(false), "Pull"),
        ("a delay after a failure", whole().fails(true), "Wait(Some(100100ms))"),
        ("that has a limit", whole().fails_often(100, true), "Pull"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_home_renews_its_mirrors_when_they_are_due_and_free() {
    let kept = || home().standby(PEER);
    check([
        ("the first round", kept(), "Round { volumes: [a, b], max_pause: 2s"),
        ("not due", kept().copy(2, 95), "Wait(Some(115000ms))"),
        ("due", kept().copy(2, 80), "Round"),
        ("a gap after a long round", kept().does(0).copy(2, 50), "Wait(Some(110000ms))"),
        ("a moment from a clock that was ahead", kept().does(0).copy(2, 500), "Wait(Some(120000ms))"),
        ("an interrupted round", kept().copy(2, 95).second(|n| n.copy(2, 85)), "Round"),
        ("a reader", kept().second(|n| n.disk(|l| l.is_read = true)), REST),
        ("a lost folder", kept().copy(2, 20).second(|n| n.place(DataFolder::Missing)), REST),
        ("a pause that was too long", kept().fails(false).later(2).fails(false), "Wait(Some(106000ms))"),
        ("a move to a standby", kept().copy(2, 95).moves(PEER, Copying), "Round"),
        ("it needs one round", kept().copy(2, 95).moves(PEER, Copying).does(0).later(4), "Wait(Some(115000"),
        ("snapshots are cheap enough for more", kept().copy(2, 95).disk(|l| l.copy.is_snapshot = true).moves(PEER, Copying).does(0).later(4), "Round"),
        ("a move from btrfs without a standby", home().disk(|l| l.has_room_for_snapshot = true).moves(PEER, Copying), "Round"),
        ("a move from another disk", home().moves(PEER, Copying), REST),
        ("once", kept().copy(2, 95).moves(PEER, Copying).does(0), "Wait(Some("),
    ]);
    assert_eq!(kept().fails(false).report("b").problem, "broken");
    for (is_home_away, wanted) in [(false, "broken"), (true, "")] {
        let mut node = standby().fails(true);
        (node.duties.iter_mut()).for_each(|duty| duty.is_home_away = is_home_away);
        assert_eq!(node.report("a").problem, wanted, "a pull that fails");
    }
    for (node, now, at) in [(home(), 100_000, 100_000), (home(), 1, WORK), (node(ME).sealed(2, 200), 100_000, 200_001)] {
        assert_eq!(node.group().moment_time(Timestamp(now)), Timestamp(at));
    }
}

#[test]
#[rustfmt::skip]
fn a_home_seals_for_a_handover_until_it_has_ended() {
    let ending = || home().standby(PEER).moves(PEER, Finishing);
    check([
        ("while tasks stop", home().moves(PEER, Stopping), REST),
        ("after them", ending(), "Seal { volumes: [a, b], number: 90000, at: 100000ms"),
        ("a crash between two seals", ending().second(|n| n.sealed(2, 95)), "Seal { volumes: [a], number: 90000, at: 95000ms"),
        ("the checksum", ending().sealed(2, 95), "Checksum([a, b])"),
        ("that fails", ending().sealed(2, 95).fails(false), "Conclude…broken"),
        ("no round follows", ending().sealed(2, 95).fails(false).does(0), REST),
        ("a container has the folder", ending().fails_often(home::SEAL_ATTEMPTS - 1, false), "Seal"),
        ("for too long", ending().fails_often(home::SEAL_ATTEMPTS, false), "Conclude…broken"),
        ("the handover has failed", node(ME).sealed(2, 95), "Unseal([a, b])"),
        ("a move of a lost folder", node(ME).moves(PEER, Copying), "Conclude…does not have its folder"),
        ("a restore of one", node(ME).handover(WorkKind::Restore, PEER, Finishing), REST),
        ("a restore needs no checksum", node(ME).sealed(2, 95).handover(WorkKind::Restore, PEER, Finishing), REST),
    ]);
}

#[test]
fn a_target_is_prepared_when_more_copying_gains_nothing() {
    let target = || node(PEER).moves(ME, Copying);
    let shrinking = |passes| (0..passes).fold(target(), |node, pass| node.does(1 << (20 - pass)));
    let unread = |seconds| standby().copy(2, seconds).moves(ME, Copying);
    let near = |seconds| unread(seconds).does(0);
    let restore = || node(PEER).handover(WorkKind::Restore, ME, Copying);
    let stray = |home| restore().duty(|v| v.home = Some(home)).place(DataFolder::Stray);
    #[rustfmt::skip]
    let rows = [
        ("images first", target().images(), "FetchImages…number: 90000", false),
        ("a missing image", target().images().fails_often(receiver::ATTEMPTS, false), "Conclude", false),
        ("the first pass", target(), "Live(90000)", false),
        ("a small one", target().does(4), REST, true),
        ("one that does not shrink", target().does(100).does(80), REST, true),
        ("passes that shrink", shrinking(PASSES_MAX - 1), "Live", false),
        ("have a limit", shrinking(PASSES_MAX), REST, true),
        ("a bad network", target().fails_often(TRANSIENT_ATTEMPTS_MAX - 1, true), "Live", false),
        ("has one too", target().fails_often(TRANSIENT_ATTEMPTS_MAX, true), "Conclude", false),
        ("a standby reads its bytes first", unread(95).later(600), "TakeStock { volumes: [a, b]", false),
        ("so does a former home", target().second(|n| n.copy(1, 50)), "TakeStock { volumes: [b]", false),
        ("a damaged standby is mended", near(95).second(|n| n.disk(|l| l.copy.whole = None)), "Live(90000)", false),
        ("a standby stays whole", near(80), "Mirror(Some(80000ms))", false),
        ("and has a new moment", near(95), "Mirror", true),
        ("or has waited long enough", near(80).later(30), "Mirror", true),
        ("stray files", target().does(1).place(DataFolder::Stray), "Conclude…volume rm a", false),
        ("the last pass", node(PEER).moves(ME, Finishing), "Sealed(90000)", false),
        ("once", near(95).moves(ME, Finishing).does(1), REST, true),
        ("a restore", restore().second(|n| n.restored(WORK, true)), "Restore { volume: a", false),
        ("over foreign files", stray(PEER), "Conclude…volume rm a", false),
        ("under a name that is only claimed", stray(ME).duty(|v| v.role = VolumeRole::Create), "Conclude…volume rm a", false),
        ("over its own files without a record", stray(ME), "Restore { volume: a", false),
        ("that is whole", restore().restored(WORK, true), REST, true),
        ("or fails", restore().fails(false), "Conclude…broken", false),
    ];
    for (name, node, pattern, is_prepared) in rows {
        assert_eq!(node.report("b").prepared_for == WORK, is_prepared, "{name}");
        check([(name, node, pattern)]);
    }
    let node = target().does(100).does(80);
    assert_eq!(
        ["a", "b"].map(|name| node.report(name).received.0 >> 20),
        [180, 0]
    );
    assert_eq!(
        restore().fails(false).does(0).report("b").results[0].error,
        "broken"
    );
}

#[test]
#[rustfmt::skip]
fn an_order_is_done_once_from_a_mirror_that_is_newer_than_it() {
    let snapshot = || home().order(WorkKind::Snapshot).copy(2, 95);
    let backup = || home().order(WorkKind::Backup).copy(2, 95).does(0);
    check([
        ("a round first", snapshot(), "Round"),
        ("that fails too often", snapshot().fails_often(home::ROUND_ATTEMPTS, false), "Conclude…broken"),
        ("the snapshot", snapshot().does(0), "SaveSnapshot { volumes: [a, b], number: 90000, id: s"),
        ("a crash between two volumes", snapshot().second(|n| n.snapshot(95)), "Round"),
        ("a crash after both", snapshot().snapshot(95), "Conclude…error: , moment: Some"),
        ("done", snapshot().snapshot(95).does(0), REST),
        ("an ID that is taken", snapshot().second(|n| n.snapshot(80)), "Conclude…volume b has a snapshot s already"),
        ("no folder", node(ME).order(WorkKind::Snapshot), "Conclude…does not have its folder"),
        ("the order of another node", node(PEER).order(WorkKind::Snapshot), REST),
        ("a backup", backup(), "LendMirrors { volumes: [a, b], number: 90000"),
        ("after the standbys have begun to read", backup().duty(|v| v.upkeep.standbys = vec![PEER]), "Wait(Some(100500ms))"),
        ("and have ended", backup().disk(|l| l.is_read = true), REST),
        ("a removal", home().order(WorkKind::Removal).second(|n| n.snapshot(80)), "RemoveSaved { volumes: [b]"),
        ("done", home().order(WorkKind::Removal), "Conclude…error: ,"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_backup_that_gets_no_mirrors_reads_the_folders() {
    let failed = || home().order(WorkKind::Backup).fails_often(home::ROUND_ATTEMPTS, false);
    let running = || failed().does(0);
    let and = |kind| running().duty(|v| v.upkeep.orders.push(VolumeOrder { number: WORK + 1, kind, id: "s".into(), node: None, keeps_all: false }));
    let backup = next_backup(&running().group());
    assert!(matches!(&backup, Some(VolumeStep::BackUp { without_mirror: Some(why), .. }) if why == "broken"));
    for (name, node, pattern, is_running) in [
        ("the rounds have failed", failed(), "ForgoMirrors…broken", false),
        ("a late mirror changes nothing", running().later(60).copy(2, 95), REST, true),
        ("a removal frees space meanwhile", and(WorkKind::Removal).snapshot(80), "RemoveSaved", true),
        ("another backup waits", and(WorkKind::Backup), REST, true),
        ("the folder is lost", running().place(DataFolder::Missing), "Conclude…does not have its folder", false),
    ] {
        assert_eq!(next_backup(&node.group()), backup.clone().filter(|_| is_running), "{name}");
        check([(name, node, pattern)]);
    }
}

#[test]
#[rustfmt::skip]
fn a_backup_holds_up_no_other_work_and_gives_its_mirrors_back() {
    let running = || home().order(WorkKind::Backup).copy(2, 95).does(0).lent(95);
    let kept = || running().duty(|v| v.upkeep.standbys = vec![PEER]);
    let ended = |node: Node| node.duty(|v| v.upkeep.orders.clear());
    let and = |kind| running().duty(|v| v.upkeep.orders.push(VolumeOrder { number: WORK + 1, kind, id: "t".into(), node: None, keeps_all: false }));
    let next_one = || and(WorkKind::Backup).duty(|v| v.upkeep.orders.retain(|order| order.number > WORK));
    let rows = [
        ("a short backup", kept(), "Wait(Some(155000ms))", true),
        ("a long one", kept().later(60), "Round", true),
        ("a snapshot", and(WorkKind::Snapshot), "Round", true),
        ("another backup waits", and(WorkKind::Backup), REST, true),
        ("a move", running().moves(PEER, Finishing), "Seal", true),
        ("a restore", running().handover(WorkKind::Restore, ME, Copying), "Restore", true),
        ("goes on after the backup", ended(running()).handover(WorkKind::Restore, ME, Copying), "Restore", false),
        ("which outlasts it", running().duty(|v| v.epoch = 3).folder(3), REST, true),
        ("and then has no use", ended(running()).duty(|v| (v.epoch, v.upkeep.ancestry) = (3, vec![moment(2, 99)])).folder(3), "DropLentMirror(a", false),
        ("unless the volume was reset", ended(running()).duty(|v| v.epoch = 3).folder(3), "ReturnMirror(a", false),
        ("a loan that cannot end", next_one().fails_often(REPAIR_ATTEMPTS, false), "Conclude…90001…broken", false),
        ("the end", ended(kept()).later(60), "ReturnMirror(a, 90000)", false),
        ("a reader of the second mirror", ended(kept()).copy(2, 99).disk(|l| l.is_read = true), "Wait", false),
        ("a crash between two volumes", running().second(|n| n.copy(2, 95).disk(|l| l.lent = None)), "ReturnMirror(a", false),
        ("a damaged mirror", running().disk(|l| l.lent.as_mut().unwrap().moment = None), "DropLentMirror(a", false),
        ("a new home", running().duty(|v| (v.home, v.epoch) = (Some(PEER), 3)), "DropLentMirror(a", false),
        ("the last copy", ended(running()).place(DataFolder::Missing), "ReturnMirror(a", false),
    ];
    for (name, node, pattern, is_running) in rows {
        assert_eq!(next_backup(&node.group()).is_some(), is_running, "{name}");
        check([(name, node, pattern)]);
    }
    let returned = ended(running()).does(0).disk(|l| l.lent = None).copy(2, 95);
    check([("a returned mirror is not new", returned.order(WorkKind::Snapshot), "Round")]);
    let full = kept().later(60).fails_often(home::ROUND_ATTEMPTS, false);
    let returned = ended(full).does(0).disk(|l| l.lent = None).copy(2, 95);
    check([("rounds that lacked space do not fail the next backup", returned.order(WorkKind::Backup), "Round")]);

    let damage = || Err(StepFailure { why: "damaged".into(), is_transient: true });
    let once = running().backs_up(damage());
    assert_eq!(once.report("a").results, []);
    assert_eq!(once.backs_up(damage()).report("a").results[0].error, "damaged");

    let stored = StepSuccess { bytes: Bytes(2), warning: Some("locked".into()), ..StepSuccess::default() };
    let node = running().backs_up(Err(StepFailure { why: "broken".into(), is_transient: false })).backs_up(Ok(stored));
    let results = ["a", "b"].map(|name| node.report(name).results.remove(0)).map(|r| (r.error, r.bytes.0, r.moment));
    assert_eq!(results, [("broken".into(), 0, None), (String::new(), 2, Some(moment(2, 95)))]);
    assert_eq!(["a", "b"].map(|name| node.report(name).problem), ["", "locked"]);
    assert_eq!(ended(node).report("a").results, []);
}

#[test]
fn the_memory_forgets_the_oldest_results() {
    let mut memory = UpkeepMemory::default();
    for number in 0..=RESULTS_MAX as u64 {
        memory.record(
            &VolumeStep::Conclude(memory::failed(number, "no".into())),
            Ok(StepSuccess::default()),
            NOW,
        );
    }
    assert_eq!(
        [0, 1].map(|number| memory.result(number, "a").is_some()),
        [false, true]
    );
}

#[test]
fn only_named_peers_read_and_only_newer_contents_are_accepted() {
    use PullSource::{Live, Mirror, Sealed};
    let request = |epoch, source| PullRequest {
        volumes: vec![("a".into(), epoch), ("b".into(), epoch)],
        source,
    };
    let kept = || home().standby(PEER).copy(2, 95);
    let moving = || home().moves(PEER, Finishing);
    #[rustfmt::skip]
    let rows = [
        ("a standby", kept(), 2, Mirror(None), "Now"),
        ("that has the moment", kept(), 2, Mirror(Some(Timestamp(95_000))), "Later"),
        ("during a round", kept().second(|n| n.copy(2, 80)), 2, Mirror(None), "Later"),
        ("a mirror of the epoch before", kept().copy(1, 50), 2, Mirror(None), "Later"),
        ("another epoch", kept(), 1, Mirror(None), "Refuse"),
        ("another node", kept().standby(NodeId(3)), 2, Mirror(None), "Refuse"),
        ("a lost folder", kept().place(DataFolder::Missing), 2, Mirror(None), "Refuse"),
        ("a former home", kept().duty(|v| v.home = Some(NodeId(3))), 2, Mirror(None), "Refuse"),
        ("live files for a standby", kept(), 2, Live(WORK), "Refuse"),
        ("for the target", moving(), 2, Live(WORK), "Now"),
        ("of another move", moving(), 2, Live(WORK + 1), "Refuse"),
        ("of a restore", home().handover(WorkKind::Restore, PEER, Copying), 2, Live(WORK), "Refuse"),
        ("half of the seals", moving().second(|n| n.sealed(2, 95)), 2, Sealed(WORK), "Later"),
        ("all of them", moving().sealed(2, 95), 2, Sealed(WORK), "Now"),
    ];
    for (name, node, epoch, source, answer) in rows {
        let found = format!("{:?}", node.group().may_serve(PEER, &request(epoch, source)));
        assert!(found.starts_with(answer), "{name}: {found}");
    }
    let mut first = request(2, Mirror(None));
    first.volumes.pop();
    let in_round = kept().second(|n| n.disk(|local| local.copy.whole = None));
    assert_eq!(in_round.group().may_serve(PEER, &first), ServeAnswer::Later);
    let nothing = PullRequest {
        volumes: Vec::new(),
        source: Mirror(None),
    };
    assert!(matches!(
        kept().group().may_serve(PEER, &nothing),
        ServeAnswer::Refuse(_)
    ));
    for (offer, is_accepted) in [
        (vec![moment(2, 95); 2], true),
        (vec![moment(2, 80); 2], true),
        (vec![moment(2, 79); 2], false),
        (vec![moment(1, 95); 2], false),
        (vec![moment(3, 95); 2], false),
        (vec![moment(2, 95), moment(2, 96)], false),
        (vec![], false),
    ] {
        let answer = standby()
            .copy(2, 80)
            .group()
            .check_offer(&request(2, Mirror(None)), &offer);
        assert_eq!(answer.is_ok(), is_accepted, "{offer:?}");
    }
}

#[test]
fn new_duties_end_only_the_long_steps_that_they_do_not_want() {
    type Change = fn(Node) -> Node;
    let snapshot = || home().order(WorkKind::Snapshot).copy(2, 95).does(0);
    let rows: [(&str, Node, Change, bool); 7] = [
        (
            "a pull from the same home",
            standby(),
            |n| n.duty(|v| v.meta.version += 1),
            true,
        ),
        (
            "a pull after a failover",
            standby(),
            |n| n.duty(|v| v.epoch += 1),
            false,
        ),
        (
            "a round and a new order",
            home().standby(PEER),
            |n| n.duty(|v| v.upkeep.last_work += 1).order(WorkKind::Snapshot),
            true,
        ),
        (
            "a snapshot while a move copies",
            snapshot(),
            |n| n.moves(PEER, Copying),
            true,
        ),
        (
            "a snapshot while the tasks are down",
            snapshot(),
            |n| n.moves(PEER, Finishing),
            false,
        ),
        (
            "a seal for a handover that has ended",
            home().moves(PEER, Finishing),
            |n| n.duty(|v| v.upkeep.handover = None),
            false,
        ),
        (
            "an unseal",
            node(ME).sealed(2, 95),
            |n| n.duty(|v| v.epoch += 1),
            true,
        ),
    ];
    for (name, node, change, is_wanted) in rows {
        assert_eq!(
            is_still_wanted(&node.next(), &change(node).group(), NOW),
            is_wanted,
            "{name}"
        );
    }
}

#[test]
fn a_node_without_a_duty_reports_only_folders_of_the_cluster() {
    let report = |node: Node| {
        report_without_duty(&node.locals[0]).map(|r| (r.version, r.folder_epoch, r.sealed_for, r.has_copy))
    };
    assert_eq!(report(node(ME).place(DataFolder::Stray)), None);
    assert_eq!(report(node(ME).sealed(2, 95)), Some((0, 2, WORK, false)));
    assert_eq!(report(node(ME).restored(WORK, false)), Some((0, 0, 0, true)));
}

#[test]
fn a_full_disk_hinders_a_standby_only_while_the_home_answers() {
    for (is_home_away, wanted) in [(false, "its disk is full: free some space"), (true, "")] {
        let mut full = standby().disk(|local| local.is_disk_full = true);
        full.duties
            .iter_mut()
            .for_each(|duty| duty.is_home_away = is_home_away);
        assert_eq!(full.report("a").hindrance, wanted);
    }
}

#[test]
#[rustfmt::skip]
fn both_nodes_end_a_move_before_the_stop_if_they_could_not_go_on() {
    let hindered = |node: Node| node.disk(|l| l.hindrance = Some("no way".into()));
    let target = || hindered(node(PEER).moves(ME, Copying).does(4));
    check([
        ("the target", target(), "Conclude…no way"),
        ("the home", hindered(home().moves(PEER, Copying)), "Conclude…no way"),
        ("a standby keeps the data all the same", hindered(standby()), "Pull"),
    ]);
    assert_eq!(target().report("a").prepared_for, 0);
    assert_eq!(hindered(standby()).report("a").hindrance, "no way");
    assert_eq!(hindered(home().moves(PEER, Copying)).report("a").hindrance, "no way");
    assert!(standby().copy(2, 80).images().fails(false).report("a").lacks_image);
    assert!(node(ME).take(Origin::Copy(moment(1, 50))).report("a").hindrance.contains("lacks the contents"));
}

#[test]
#[rustfmt::skip]
fn a_copy_is_proven_as_soon_as_its_home_is_away() {
    let away = || {
        let mut node = standby().copy(2, 80);
        node.duties.iter_mut().for_each(|duty| duty.is_home_away = true);
        node
    };
    let part = |node: Node, is_proven| node.ends(Ok(StepSuccess { is_proven, ..StepSuccess::default() }));
    for (name, node, pattern, wanted) in [
        ("the home is there", standby().copy(2, 80), "Pull", (true, true)),
        ("it is away", away(), "Prove([a, b]", (true, true)),
        ("once", part(away(), true), "Pull", (false, true)),
        ("for each moment", part(away(), true).copy(2, 90), "Prove", (true, true)),
        ("a last round gets its turn", part(away(), false), "Pull", (true, true)),
        ("a pull that fails does not hold it up", part(away(), false).fails(true), "Prove", (true, true)),
        ("an unreadable copy is not offered", away().fails(false), "Pull", (true, false)),
    ] {
        let report = node.report("a");
        assert_eq!((report.is_unproven, report.copy.is_some()), wanted, "{name}");
        check([(name, node, pattern)]);
    }
}

#[test]
#[rustfmt::skip]
fn checks_take_turns_with_pulls_and_damage_is_mended_once() {
    let made = |seconds: u64| {
        let node = standby().settings(&[("standby.interval", "20s"), ("standby.verify", "1m")]).copy(2, 95);
        node.disk(|l| l.copy.made_at = Some(Timestamp(seconds * 1000)))
    };
    let ordered = || made(90).order(WorkKind::Verification);
    let proven = |node: Node| node.ends(Ok(StepSuccess { is_proven: true, ..StepSuccess::default() }));
    let rotten = |node: Node| node.ends(Ok(StepSuccess { warning: Some("rotten".into()), ..StepSuccess::default() }));
    let broken = || {
        let mut node = rotten(ordered());
        node.locals[0].copy.whole = None;
        node
    };
    check([
        ("a new standby waits for one period", made(90), "Pull"),
        ("then it is checked", made(40), "Verify { volume: a, number: 0"),
        ("unless it was proven lately", made(40).disk(|l| l.copy.proven_at = Some(Timestamp(80_000))), "Pull"),
        ("a pull follows each part", made(40).does(0), "Pull"),
        ("and a part each pull", made(40).does(0).does(0), "Verify"),
        ("also one that fails", made(40).does(0).fails(true), "Verify"),
        ("a move comes first", made(40).moves(NodeId(3), Copying), "Pull"),
        ("an order waits for no period", ordered(), "Verify { volume: a, number: 90000"),
        ("it concerns the group", proven(ordered()).does(0), "Verify { volume: b"),
        ("and not the home", home().order(WorkKind::Verification), REST),
        ("damage is mended at once", broken(), "Mirror(Some(94999ms))"),
        ("and checked again", broken().does(0).copy(2, 95), "Verify { volume: a"),
        ("a disk that fails", ordered().fails_often(3, false), "Conclude…broken"),
    ]);
    assert_eq!(proven(ordered()).report("a").results[0].error, "");
    let report = broken().report("a");
    assert!(report.results.is_empty() && report.damaged_at == Some(NOW) && report.problem.contains("rotten"));
    assert!(rotten(broken().does(0).copy(2, 95)).report("a").results[0].error.contains("also after it was repaired"));
    let is_hasty = |node: Node| node.group().pull_patience(node.now).is_some();
    assert_eq!([made(40), made(40).later(20), made(90)].map(is_hasty), [true, false, false]);
}

#[test]
#[rustfmt::skip]
fn a_backup_waits_until_an_earlier_one_is_read_back() {
    let read = VolumeOrder { number: WORK - 1, kind: WorkKind::ReadBack, id: "t".into(), node: None, keeps_all: false };
    let node = home().order(WorkKind::Backup).duty(|v| v.upkeep.orders.insert(0, read.clone()));
    assert!(matches!(next_backup(&node.group()), Some(VolumeStep::ReadBack { .. })));
    let done = node.clone().backs_up(Ok(StepSuccess::default())).backs_up(Ok(StepSuccess::default()));
    check([("while it is read", node, REST), ("afterwards", done, "Round")]);
}

#[test]
fn copies_are_saved_if_one_is_inside_a_gap_of_its_own_epoch() {
    let request = PullRequest {
        volumes: vec![("a".into(), 2), ("b".into(), 2)],
        source: PullSource::Mirror(None),
    };
    let gaps = [Vec::new(), vec![(2, 60_000, 80_000), (1, 20_000, 50_000)]];
    for (name, node, is_saved) in [
        ("the present epoch", standby().copy(2, 70), true),
        ("before a move or a restore", standby().copy(1, 30), true),
        ("the start of a gap", standby().copy(1, 20), false),
        ("the end of a gap", standby().copy(1, 50), false),
        ("a gap of an earlier epoch", standby().copy(2, 30), false),
        ("a gap of a later epoch", standby().copy(1, 70), false),
        (
            "a gap of another volume",
            standby().copy(2, 70).second(|b| b.copy(2, 80)),
            false,
        ),
        ("no copy", standby(), false),
    ] {
        let step = node.group().save_lost_writes(&request, &gaps);
        let saves_both =
            step.map(|step| matches!(step, VolumeStep::SetAside { volumes, .. } if volumes.len() == 2));
        assert_eq!(saves_both, is_saved.then_some(true), "{name}");
    }
}

#[test]
fn lost_gaps_cover_all_earlier_epochs() {
    let request = PullRequest {
        volumes: vec![("a".into(), 2)],
        source: PullSource::Mirror(None),
    };
    for (copy_epoch, lost_epoch, is_saved) in [(1, 1, true), (1, 7, true), (2, 1, false)] {
        let node = standby().copy(copy_epoch, 30);
        let step = node
            .group()
            .save_lost_writes(&request, &[vec![(lost_epoch, 0, u64::MAX)]]);
        assert_eq!(step.is_some(), is_saved, "{copy_epoch} {lost_epoch}");
    }
}

#[test]
fn a_standby_stores_gaps_only_after_a_break_or_a_delay() {
    let mut node = standby();
    let request = |source| PullRequest {
        volumes: Vec::new(),
        source,
    };
    let next = request(PullSource::Mirror(Some(NOW)));
    let (step, interval) = (VolumeStep::Pull(next.clone()), node.group().interval());
    let pulled = StepSuccess {
        pulled: Some(NOW),
        ..StepSuccess::default()
    };
    let broken = StepFailure {
        why: "the call has ended".into(),
        is_transient: true,
    };
    for (name, result, is_stored) in [
        ("no round since the start", Ok(StepSuccess::default()), true),
        ("a round", Ok(pulled.clone()), false),
        ("a wait after it", Ok(StepSuccess::default()), false),
        ("a broken call", Err(broken), true),
        ("a wait after that", Ok(StepSuccess::default()), true),
        ("the next round", Ok(pulled), false),
    ] {
        node.memory.record(&step, result, NOW);
        let group = node.group();
        assert_eq!(group.must_keep_gaps(&next, NOW + interval), is_stored, "{name}");
        assert!(group.must_keep_gaps(&next, NOW + interval * 2), "{name}");
        for source in [PullSource::Mirror(None), PullSource::Sealed(WORK)] {
            assert!(group.must_keep_gaps(&request(source), NOW), "{name}");
        }
    }
}

#[test]
fn a_home_on_a_read_only_disk_only_seals_and_backs_up() {
    let broken = || home().standby(PEER).disk(|local| local.has_broken_disk = true);
    let step = |node: Node| next(&node.group(), NOW);
    assert_eq!(step(broken()), VolumeStep::Wait(None));
    assert!(matches!(
        step(broken().moves(PEER, Finishing)),
        VolumeStep::Seal { .. }
    ));
    assert!(matches!(step(broken().sealed(2, 95)), VolumeStep::Unseal(_)));
    assert!(matches!(
        step(broken().order(WorkKind::Snapshot)),
        VolumeStep::Conclude(_)
    ));
    assert!(next_backup(&broken().order(WorkKind::Backup).group()).is_some());
    let report = &reports(&broken().group(), NOW)["a"];
    assert_eq!((report.folder, report.folder_epoch), (FolderState::Unreadable, 2));
}

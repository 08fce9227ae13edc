//! Faults of disks and file servers.

use std::ffi::CString;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::thread::sleep;

use rustix::mount::{MountFlags, UnmountFlags};

use crate::action::{Action, Harm, Place, Turn};
use crate::checks::{absence, rest};
use crate::steps::ledger::damage_standby;
use crate::violation::Outcome;
use crate::workloads::{IMAGE, Workload};

const LEDGER: Action = Action {
    workload: Some(Workload::Ledger),
    lasts: &[8],
    ..Action::USUAL
};

pub(crate) const FAULTS: &[Action] = &[
    Action {
        name: "disk-full",
        place: Place::Node,
        harm: Harm::Host,
        lasts: &[8, 25],
        run: fill,
        ..Action::USUAL
    },
    Action {
        name: "disk-read-only",
        place: Place::Node,
        harm: Harm::Host,
        lasts: &[2, 8, 25],
        run: close,
        ..Action::USUAL
    },
    Action {
        name: "copy-damaged",
        variants: &["byte", "file"],
        place: Place::Standby,
        run: damage,
        ..LEDGER
    },
    Action {
        name: "share-unmounted",
        place: Place::First,
        run: unmount_share,
        ..LEDGER
    },
    Action {
        name: "file-server-silent",
        place: Place::Node,
        lasts: &[8],
        run: silence_file_server,
        ..Action::USUAL
    },
];

fn fill(turn: &Turn) -> Outcome {
    let (world, earlier_stops) = (turn.world, manager_stops(turn));
    world.attempt(
        turn.host,
        "fallocate -l $(df -B1 --output=avail $DATA | tail -1) $DATA/filler; cat /dev/zero >>$DATA/filler",
    )?;
    sleep(turn.time);
    let checked = absence::of_room(turn);
    // Btrfs can take half a minute to give the space out again.
    let takes_writes = "head -c 16M /dev/zero >$DATA/filler && sync $DATA/filler && rm $DATA/filler";
    world.insist(
        turn.host,
        &format!("rm -f $DATA/filler && sync -f $DATA && {takes_writes}"),
    )?;
    restart_stopped_manager(turn, earlier_stops)?;
    checked
}

/// The kernel would do that after an error. A disk in memory has open files, so the daemon and the database each get a read-only view.
fn close(turn: &Turn) -> Outcome {
    let (world, host) = (turn.world, turn.host);
    let database = world.cluster.server_on(host, "bank_db");
    let remount = |mode: &str| {
        let line = |pid| {
            format!("for _ in 1 2 3 4 5; do mount -nc -N {pid} -o remount,bind,{mode} /data && break; done")
        };
        database
            .iter()
            .try_for_each(|server| world.attempt(host, &line(server.pid)).map(drop))
    };
    // The namespace of the daemon gets a new mount with its flags, but no later change of them.
    let view = "mkdir -p view && mount --rbind --make-rprivate $DATA view && mount -o remount,bind,ro view";
    world.insist(
        host,
        &format!("{view} && mount --rbind view $DATA && umount -l view"),
    )?;
    let earlier_stops = manager_stops(turn);
    remount("ro")?;
    sleep(turn.time);
    let checked = absence::of_writes(turn);
    world.insist(host, "umount -l $DATA")?;
    if world.cluster.server_on(host, "bank_db") == database {
        remount("rw")?;
    }
    restart_stopped_manager(turn, earlier_stops)?;
    checked
}

fn manager_stops(turn: &Turn) -> usize {
    turn.host.whole_log().matches("the manager has stopped").count()
}

/// The daemon of a stopped manager exits when its disk is back. The init system starts it again.
fn restart_stopped_manager(turn: &Turn, earlier_stops: usize) -> Outcome {
    if manager_stops(turn) > earlier_stops {
        turn.host.stop();
    }
    if !turn.host.is_up() {
        turn.world.start(turn.host)?;
    }
    Ok(())
}

fn damage(turn: &Turn) -> Outcome {
    if !damage_standby(turn)? {
        turn.skip();
    }
    Ok(())
}

/// The folder of the backups is empty, as a mount point without its file server is.
fn unmount_share(turn: &Turn) -> Outcome {
    let (world, share) = (turn.world, turn.world.cluster.lan().join("share"));
    world.cluster.note("all hosts# mount -t tmpfs empty $LAN/share");
    rustix::mount::mount("empty", &share, "tmpfs", MountFlags::RDONLY, None)?;
    sleep(turn.time);
    let checked = absence::of_the_backups(turn);
    world.cluster.note("all hosts# umount $LAN/share");
    rustix::mount::unmount(&share, UnmountFlags::DETACH)?;
    checked
}

/// The tasks of one service need a folder whose file server never answers. Other tasks still start.
fn silence_file_server(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, format!("media{}", turn.world.fresh()));
    let folder = world.cluster.lan().join(&name);
    fs::create_dir(&folder)?;
    // Nobody reads the requests of this mount. They fail when the device is closed.
    let device = File::options().read(true).write(true).open("/dev/fuse")?;
    let options = CString::new(format!(
        "fd={},rootmode=40000,user_id=0,group_id=0",
        device.as_raw_fd()
    ));
    world
        .cluster
        .note(&format!("the file server of $LAN/{name} stops answering"));
    rustix::mount::mount(
        "silent",
        &folder,
        "fuse",
        MountFlags::empty(),
        options.ok().as_deref(),
    )?;
    let place = format!(
        "--constraint node.hostname=={} --mount type=bind,src=$LAN/{name}/films,dst=/films",
        turn.host.name
    );
    world.attempt(
        world.manager(),
        &format!("rswarm service create -d --name {name} --replicas 12 {place} {IMAGE}:1"),
    )?;
    sleep(turn.time);
    let checked = if turn.round.troubles() == 0 {
        rest::new_tasks_start(world)
    } else {
        Ok(())
    };
    world.cluster.note(&format!("the requests to $LAN/{name} fail"));
    drop(device);
    rustix::mount::unmount(&folder, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    world
        .expected
        .lock()
        .afterwards
        .push(format!("rswarm service rm {name}"));
    checked
}

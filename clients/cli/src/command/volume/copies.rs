//! The commands for the copies of a volume: `move`, `snapshot`, `backup`, `verify`, `history`, `restore`, `promote` and `update`.

use client::time;
use client::volume_work::FinishedWork;
use client::volumes::{saved_kind, size};
use model::object::LATEST;
use proto::control::{
    BackUpVolumeRequest, ClusterVolume, MoveVolumeRequest, PromoteVolumeRequest, RemoveSnapshotRequest,
    RestoreVolumeRequest, SnapshotVolumeRequest, UpdateVolumeRequest, VerifyVolumeRequest,
    VolumeHistoryRequest,
};
use proto::types::{SavedContents, SavedKind};
use serde_json::{Value, json};

use super::cluster;
use super::work::{WaitArgs, follow};
use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};

/// The commands that the leader answers with the reports of the nodes.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum CopyCommand {
    /// Move a volume and its tasks to another node
    #[command(after_help = "\
The files are copied while the tasks run. The tasks stop for the last changes, and start on the new node if the checksums are equal. \
After any failure, the volume stays where it was. Volumes with a common service move together.")]
    Move {
        /// End the move or restore in progress; a volume that has just arrived moves back
        #[arg(long, conflicts_with = "node")]
        cancel: bool,
        #[command(flatten)]
        wait: WaitArgs,
        /// Volume to move
        volume: String,
        /// New node of the volume [default: the managers choose, and prefer a standby]
        node: Option<String>,
    },
    /// Save the present contents of a volume on its node, or remove such a snapshot
    #[command(after_help = "\
The tasks are paused for a moment, and all volumes of their services are saved together. A snapshot is a copy on the same disk, \
so it does not survive the loss of the node: use backups for that.")]
    Snapshot {
        /// Remove the snapshot or the diverged copy with this ID
        #[arg(long, requires = "id")]
        rm: bool,
        /// Remove it from this node, if several nodes have the ID
        #[arg(long, requires = "rm")]
        node: Option<String>,
        /// Show only the ID
        #[arg(long, short)]
        quiet: bool,
        #[command(flatten)]
        wait: WaitArgs,
        /// Volume to save
        volume: String,
        /// ID of the snapshot, such as before-upgrade [default: the date and time in UTC]
        id: Option<String>,
    },
    /// Make a backup of a volume now, in the restic repository of its settings
    Backup {
        /// End the backups of the volume that are in progress
        #[arg(long, conflicts_with = "quiet")]
        cancel: bool,
        /// Show only the ID
        #[arg(long, short)]
        quiet: bool,
        #[command(flatten)]
        wait: WaitArgs,
        /// Volume to back up
        volume: String,
    },
    /// Check every byte of the standbys of a volume, or of a backup
    #[command(after_help = "\
A damaged standby is reported, repaired from the volume's node and checked again. The exit code is 1 if it stays damaged. A backup is read on \
the volume's node, and needs no disk space. The settings standby.verify and backup.verify do the same on a schedule.")]
    Verify {
        /// Read a backup back, and leave the standbys alone
        #[arg(long)]
        backup: bool,
        /// End the verifications of the volume that are in progress
        #[arg(long, conflicts_with = "backup")]
        cancel: bool,
        #[command(flatten)]
        wait: WaitArgs,
        /// Volume to verify
        volume: String,
        /// ID of the backup in `rswarm volume history` [default: the newest backup]
        #[arg(requires = "backup")]
        id: Option<String>,
    },
    /// List the snapshots, backups and diverged copies of a volume, oldest first
    #[command(after_help = "Keys of --filter: kind (snapshot, backup or diverged)")]
    History {
        #[command(flatten)]
        place: PlaceArgs,
        #[command(flatten)]
        list: ListArgs,
        /// Volume whose history is listed
        volume: String,
    },
    /// Give a volume the contents of a snapshot, a backup or a diverged copy
    Restore(RestoreArgs),
    /// Fail over to a standby of a volume whose node is lost
    #[command(after_help = "\
The writes since the last sync of the standby are missing: `rswarm service why` shows how many seconds. If the old node returns, \
it keeps its files as a diverged copy.")]
    Promote {
        /// Confirm that the writes which the standby lacks are given up
        #[arg(long)]
        accept_loss: bool,
        /// Start the tasks without reading all bytes of the standby first. Damage on its disk then stays unnoticed, and reaches other
        /// standbys and later backups
        #[arg(long)]
        no_verify: bool,
        #[command(flatten)]
        wait: WaitArgs,
        /// Volume whose node is lost
        volume: String,
        /// Node with the copy [default: the one with the newest copy]
        node: Option<String>,
    },
    /// Change the standbys and backups of a volume whose services do not set them, or its owner
    #[command(after_help = "\
Keys: max_pause, standby.copies, standby.interval, standby.failover, standby.max_loss, standby.verify, backup.to, backup.secret, \
backup.schedule, backup.verify, backup.timezone, and backup.keep.last, .hourly, .daily, .weekly, .monthly and .yearly. They are the keys of a volume in a stack file.

An empty value unsets a key. standby= and backup= unset all keys below them.")]
    Update {
        /// Give the volume to stack:NAME, to project:NAME or to none; only an administrator may
        #[arg(long, value_name = "OWNER", conflicts_with = "settings")]
        owner: Option<String>,
        /// Volume to change
        volume: String,
        /// Settings, such as standby.copies=1
        #[arg(required_unless_present = "owner", value_name = "KEY=VALUE", value_parser = setting)]
        settings: Vec<(String, String)>,
    },
}

// A place or a secret for backups, other than those in the settings of the volume.
#[derive(clap::Args)]
pub(crate) struct PlaceArgs {
    /// Read the backups at this place, written as backup.to [default: the place in the settings of the volume]
    #[arg(long, value_name = "PLACE", requires = "secret")]
    from: Option<String>,
    /// Use the password and the keys in this secret [default: the secret in the settings of the volume]
    #[arg(long, value_name = "SECRET")]
    secret: Option<String>,
}

#[derive(clap::Args)]
#[command(after_help = "\
The tasks run until the files are ready, and then restart with them. The former contents are kept. The other volumes of the same \
services are restored from the same moment.")]
pub(crate) struct RestoreArgs {
    /// Restore into a new volume with this name, and leave the volume and its tasks alone
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Restore only this volume, and not the other volumes of its services
    #[arg(long)]
    only: bool,
    /// Restore also the other volumes of its services, to the same point in time. If there are any, you must give this or --only
    #[arg(long, conflicts_with_all = ["only", "to"])]
    group: bool,
    /// Restore only the files, even if they were set up with other generated secrets than the stack has
    #[arg(long)]
    keep_secrets: bool,
    /// Restore on this node [default: the volume's node, or the managers choose]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    place: PlaceArgs,
    /// Restore each volume whose node is lost, from its newest backup, as after `rswarm swarm restore`
    #[arg(long, conflicts_with_all = ["volume", "id", "to", "only", "from"])]
    lost: bool,
    /// Do not ask for confirmation with --lost
    #[arg(long, short, conflicts_with = "volume")]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
    /// Volume to restore
    #[arg(required_unless_present = "lost")]
    volume: Option<String>,
    /// ID from `rswarm volume history`, the start of an ID of restic, or latest for the newest backup
    #[arg(required_unless_present = "lost")]
    id: Option<String>,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or("write KEY=VALUE, such as standby.copies=1, or KEY= to unset a key")?;
    Ok((key.into(), value.into()))
}

pub(super) async fn run(client: &Client, command: CopyCommand) -> Result<u8, Fail> {
    let mut calls = client.volumes();
    let id_or = |is_quiet: bool, done: &FinishedWork, sentence: String| {
        if is_quiet {
            done.outcome.id.clone()
        } else {
            sentence
        }
    };
    match command {
        CopyCommand::Move {
            cancel,
            wait,
            volume,
            node,
        } => {
            let request = MoveVolumeRequest {
                name: volume.clone(),
                node: node.unwrap_or_default(),
                cancel,
            };
            let work = calls.move_volume(request).await?.into_inner();
            if cancel {
                render::line(match work.node.as_str() {
                    "" => format!("Cancelled the work on volume {volume}."),
                    home => format!("Cancelled: volume {volume} stays on {home}, or moves back there."),
                });
                return Ok(0);
            }
            let result = |done: &FinishedWork| done.moved(&work.node);
            follow(client, &work, wait, result).await
        }
        CopyCommand::Snapshot {
            rm: true,
            node,
            quiet,
            wait,
            volume,
            id,
        } => {
            let request = RemoveSnapshotRequest {
                name: volume,
                id: id.unwrap_or_default(),
                node: node.unwrap_or_default(),
            };
            let work = calls.remove_snapshot(request).await?.into_inner();
            let result = |done: &FinishedWork| {
                id_or(
                    quiet,
                    done,
                    format!("Removed {} of {} from {}.", work.id, done.names(), work.node),
                )
            };
            follow(client, &work, wait, result).await
        }
        CopyCommand::Snapshot {
            rm: false,
            node: _,
            quiet,
            wait,
            volume,
            id,
        } => {
            let request = SnapshotVolumeRequest {
                name: volume,
                id: id.unwrap_or_default(),
            };
            let work = calls.snapshot_volume(request).await?.into_inner();
            let sentence = |done: &FinishedWork| {
                format!(
                    "Took snapshot {} of {} on {}.{}",
                    work.id,
                    done.names(),
                    work.node,
                    done.pause()
                )
            };
            follow(client, &work, wait, |done| id_or(quiet, done, sentence(done))).await
        }
        CopyCommand::Backup {
            cancel,
            quiet,
            wait,
            volume,
        } => {
            let request = BackUpVolumeRequest {
                name: volume.clone(),
                cancel,
            };
            let work = calls.back_up_volume(request).await?.into_inner();
            if cancel {
                render::line(format!("Cancelled backup {} of {volume}.", work.id));
                return Ok(0);
            }
            let sentence = |done: &FinishedWork| {
                if quiet && !done.removals().is_empty() {
                    render::progress(done.removals().trim_start());
                }
                done.backed_up(&work.id)
            };
            follow(client, &work, wait, |done| id_or(quiet, done, sentence(done))).await
        }
        CopyCommand::Verify {
            backup,
            cancel,
            wait,
            volume,
            id,
        } => {
            let id = id.filter(|id| !id.is_empty()).unwrap_or_else(|| LATEST.into());
            let request = VerifyVolumeRequest {
                name: volume.clone(),
                backup: if backup { id } else { String::new() },
                cancel,
            };
            let work = calls.verify_volume(request).await?.into_inner();
            if cancel {
                render::line(format!("Cancelled the verification of {volume}."));
                return Ok(0);
            }
            follow(client, &work, wait, |done| match backup {
                true => format!(
                    "Verified backup {} of {volume}: all its data can be read.",
                    work.id
                ),
                false => verified(done),
            })
            .await
        }
        CopyCommand::History { place, list, volume } => history(client, volume, place, &list).await,
        CopyCommand::Restore(args) if args.lost => restore_lost(client, &args).await,
        CopyCommand::Restore(args) => {
            let request = RestoreVolumeRequest {
                name: args.volume.unwrap_or_default(),
                id: args.id.unwrap_or_default(),
                to: args.to.unwrap_or_default(),
                only: args.only,
                needs_consent: !args.group,
                keep_secrets: args.keep_secrets,
                node: args.node.unwrap_or_default(),
                from: args.place.from.unwrap_or_default(),
                secret: args.place.secret.unwrap_or_default(),
            };
            let work = calls.restore_volume(request).await?.into_inner();
            follow(client, &work, args.wait, |done| {
                done.restored(&work.id, &work.node)
            })
            .await
        }
        CopyCommand::Promote {
            accept_loss,
            no_verify,
            wait,
            volume,
            node,
        } => {
            let request = PromoteVolumeRequest {
                name: volume,
                node: node.unwrap_or_default(),
                accept_loss,
                no_verify,
            };
            let work = calls.promote_volume(request).await?.into_inner();
            let result = |done: &FinishedWork| done.promoted(&work.node);
            follow(client, &work, wait, result).await
        }
        CopyCommand::Update {
            owner,
            volume,
            settings,
        } => {
            let request = UpdateVolumeRequest {
                name: volume.clone(),
                settings: settings.into_iter().collect(),
                owner,
            };
            let reply = calls.update_volume(request).await?.into_inner();
            reply.warnings.iter().for_each(|text| render::warn(text));
            render::line(volume);
            Ok(0)
        }
    }
}

/// A line for each standby of each volume.
fn verified(done: &FinishedWork) -> String {
    let mut lines = Vec::new();
    for volume in &done.volumes {
        let copies = volume.details.iter().flat_map(|details| &details.copies);
        for copy in copies.filter(|copy| copy.is_standby) {
            let (name, node) = (&volume.name, &copy.node);
            lines.push(match copy.damaged_at_ms >= done.outcome.number {
                true => format!(
                    "The standby of {name} on {node} was damaged, and is repaired from the volume's node: check the disk of {node}."
                ),
                false => format!("Verified the standby of {name} on {node}: every byte is right."),
            });
        }
    }
    lines.join("\n")
}

async fn history(client: &Client, name: String, place: PlaceArgs, list: &ListArgs) -> Result<u8, Fail> {
    let kinds = [SavedKind::Snapshot, SavedKind::Backup, SavedKind::Diverged];
    let kind_of = |filter: &String| {
        let kind = kinds
            .into_iter()
            .find(|kind| filter.strip_prefix("kind=") == Some(saved_kind(*kind)));
        kind.ok_or_else(|| {
            format!("there is no filter {filter}: use kind=snapshot, kind=backup or kind=diverged")
        })
    };
    let wanted = list.filter.iter().map(kind_of).collect::<Result<Vec<_>, _>>()?;
    let request = VolumeHistoryRequest {
        name,
        from: place.from.unwrap_or_default(),
        secret: place.secret.unwrap_or_default(),
    };
    let reply = client.volumes().volume_history(request).await?.into_inner();
    let row = |saved: &SavedContents| {
        let is_backup = saved.kind() == SavedKind::Backup;
        let place = if is_backup {
            format!("restic {:.8}", saved.restic_id)
        } else {
            saved.node.clone()
        };
        json!({
            "ID": saved.id, "Kind": saved_kind(saved.kind()), "CreatedAt": time::shown(saved.at_ms), "CreatedSince": time::ago(saved.at_ms),
            "Size": size(saved.bytes), "Bytes": saved.bytes, "Node": saved.node, "ResticID": saved.restic_id,
            "Repository": if is_backup { &reply.repository[..] } else { "" }, "Where": place, "Note": saved.note,
            "Life": saved.life,
        })
    };
    let shown = reply
        .saved
        .iter()
        .filter(|saved| wanted.is_empty() || wanted.contains(&saved.kind()));
    let rows: Vec<Value> = shown.map(row).collect();
    let columns = [
        ("ID", "ID"),
        ("KIND", "Kind"),
        ("CREATED", "CreatedSince"),
        ("SIZE", "Size"),
        ("WHERE", "Where"),
        ("GENERATION", "Life"),
        ("NOTE", "Note"),
    ];
    // A table that fits the terminal would cut the IDs, which users copy.
    render::list(
        &rows,
        &columns,
        &ListArgs {
            no_trunc: true,
            ..list.clone()
        },
    )?;
    if !reply.repository.is_empty() && !list.quiet && list.format.is_none() {
        render::progress(&format!("Repository: {}", reply.repository));
    }
    reply.problems.iter().for_each(|text| render::warn(text));
    Ok(u8::from(!reply.problems.is_empty()))
}

/// Why `restore --lost` leaves a volume alone; absent: it restores the volume.
fn reason_to_skip(volume: &ClusterVolume) -> Option<String> {
    let (name, details) = (&volume.name, volume.details.as_ref());
    let newer = details.and_then(|details| details.newer_than_backup.as_deref());
    if let Some(offer) = newer.filter(|offer| !offer.is_empty()) {
        let anyway = details.filter(|details| details.has_backups).map(|details| {
            let group = if details.group.is_empty() { "" } else { " --group" };
            format!(". To use the backup anyway: `rswarm volume restore {name} latest{group}`")
        });
        return Some(format!(
            "volume {name} is not restored. {offer}{}",
            anyway.unwrap_or_default()
        ));
    }
    details.is_none_or(|details| !details.has_backups).then(|| {
        format!("volume {name} has no backups: use `rswarm volume adopt {name} NODE` if a node has its files, or `rswarm volume reset {name}`")
    })
}

async fn restore_lost(client: &Client, args: &RestoreArgs) -> Result<u8, Fail> {
    let mut lost = cluster::list(client, &[]).await?;
    lost.retain(|volume| {
        (volume.details.as_ref()).is_some_and(|details| details.is_lost && details.handover.is_none())
    });
    if lost.is_empty() {
        render::line("No volume is lost.");
        return Ok(0);
    }
    let skipped = Vec::from_iter(lost.iter().filter_map(reason_to_skip));
    skipped.iter().for_each(|text| render::warn(text));
    let mut names = Vec::from_iter(
        lost.iter()
            .filter(|volume| reason_to_skip(volume).is_none())
            .map(|volume| volume.name.clone()),
    );
    let what = format!(
        "These volumes will lack all writes since their newest backups: {}.",
        names.join(", ")
    );
    if !names.is_empty() && !args.force && !render::confirm(&what)? {
        return Err(Fail::new("no volume was restored"));
    }
    let (mut begun, mut failures, mut code) = (Vec::new(), Vec::new(), u8::from(!skipped.is_empty()));
    // All restores begin before the first wait, so that a large volume does not hold up the others.
    while let Some(name) = names.pop() {
        let request = RestoreVolumeRequest {
            name,
            id: "latest".into(),
            node: args.node.clone().unwrap_or_default(),
            secret: args.place.secret.clone().unwrap_or_default(),
            keep_secrets: args.keep_secrets,
            ..RestoreVolumeRequest::default()
        };
        match client.volumes().restore_volume(request).await {
            Ok(reply) => {
                names.retain(|name| !reply.get_ref().volumes.contains(name));
                begun.push(reply.into_inner());
            }
            Err(status) => failures.push(Fail::from(status).message),
        }
    }
    for work in &begun {
        match follow(client, work, args.wait, |done| {
            done.restored(&work.id, &work.node)
        })
        .await
        {
            Ok(0) => {}
            Ok(stopped) => {
                code = stopped;
                break;
            }
            Err(failure) => failures.push(failure.message),
        }
    }
    if failures.is_empty() {
        Ok(code)
    } else {
        Err(Fail::new(failures.join("\n")))
    }
}

/// Tells how the volumes of a restored cluster get their data back.
pub(crate) async fn advise_after_restore(client: &Client) {
    let volumes = cluster::list(client, &[]).await.unwrap_or_default();
    if volumes.iter().any(|volume| !volume.home_id.is_empty()) {
        render::progress(
            "The backup of a cluster has no files of volumes, so tasks with volumes wait. Let the hosts join: one that still has the files takes their volumes over again, or `rswarm service why` names the command for that. Then `rswarm volume restore --lost` brings back the other volumes from their backups.",
        );
    }
}

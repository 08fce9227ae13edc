//! Compares the protection of volumes before and after a request, so that no command ends or weakens one in silence.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{Key, Volume};
use model::spec::{Protection, VolumeScope};
use model::units::format_duration;

use super::group::Group;
use super::reports::VolumeReports;
use super::settings::few_nodes;
use crate::state::State;
use crate::state::volumes::host_name;
use crate::txn::{Action, Entry, Txn};
use crate::volumes::users::Users;

/// Maximum number of warnings for one request. Further ones are only counted.
const WARNINGS_MAX: usize = 20;

/// A warning for each protection that a transaction ends, weakens or keeps from working. The manager calls this for every request.
/// The volumes that are `leaving` get none.
pub fn weakened(before: &State, txn: &Txn, leaving: &[String]) -> Vec<String> {
    let keys = txn.actions.iter().filter_map(|action| match action {
        Action::Put(object) => Some(object.key()),
        Action::Delete(key) => Some(*key),
        Action::Answer(_) | Action::Audit(_) | Action::TaskStatus { .. } | Action::NodeSeen { .. } => None,
    });
    let keys = BTreeSet::from_iter(keys.filter(|key| {
        matches!(
            key,
            Key::Service(_) | Key::Volume(_) | Key::Node(_) | Key::Secret(_)
        )
    }));
    if keys.is_empty() {
        return Vec::new();
    }
    let is_at_stake = |v: &Volume| {
        v.upkeep.protection != Protection::default()
            || v.home.is_some_and(|home| keys.contains(&Key::Node(home)))
    };
    let volumes = Vec::from_iter(
        before
            .volumes()
            .map(|v| &**v)
            .filter(|v| is_at_stake(v) && !leaving.contains(&v.name)),
    );
    if volumes.is_empty() {
        return Vec::new();
    }
    let mut after = before.clone();
    let entry = Entry {
        index: before.index() + 1,
        now: before.time(),
        txn: txn.clone(),
    };
    // The log refuses a stale transaction too, so it weakens nothing.
    if after.apply(&entry).is_err() {
        return Vec::new();
    }
    let (old, new) = (in_effect(before, &volumes), in_effect(&after, &volumes));
    let (none, mut all) = ((Protection::default(), Vec::new()), Vec::new());
    for volume in volumes {
        let name = &volume.name;
        let [(was, known), (is, problems)] = [&old, &new].map(|all| all.get(name).unwrap_or(&none));
        let mut losses = weaker_settings(was, is);
        for node in volume.home.iter().chain(&volume.upkeep.standbys).copied() {
            if volume.may_have_data && before.node(node).is_some() && after.node(node).is_none() {
                let host = host_name(before, node);
                losses.push(if volume.home == Some(node) {
                    format!("its node {host} is removed, so its tasks wait for `rswarm volume promote`, `restore` or `reset`")
                } else {
                    format!("its standby on {host} is removed")
                });
            }
        }
        all.extend((!losses.is_empty()).then(|| format!("volume {name}: {}", losses.join("; "))));
        all.extend(problems.iter().filter(|text| !known.contains(text)).cloned());
    }
    let more = all.len().saturating_sub(WARNINGS_MAX);
    all.truncate(WARNINGS_MAX);
    all.extend((more > 0).then(|| {
        format!("{more} more warnings about volumes are left out: see `rswarm volume ls --cluster`")
    }));
    all
}

/// For these volumes and their groups: the settings after the next plan, and the reasons why some of them cannot work.
fn in_effect(state: &State, volumes: &[&Volume]) -> BTreeMap<String, (Protection, Vec<String>)> {
    let (users, reports) = (Users::of(state), VolumeReports::new(state.time()));
    let mut all = BTreeMap::new();
    for seed in volumes.iter().filter_map(|v| state.volume(&v.name)) {
        if all.contains_key(&seed.name) {
            continue;
        }
        let mut group = Group::around(state, &reports, &users, seed, state.time());
        group.follow_services();
        for volume in &group.volumes {
            let (name, protection) = (&volume.name, &volume.upkeep.protection);
            let mut problems = group.ineffective_settings(volume);
            problems.extend(few_nodes(state, name, protection, &group.users));
            all.insert(name.clone(), (protection.clone(), problems));
        }
        // The scheduler gives a volume this scope with the next task, and that ends its settings.
        for (name, mount) in group.users.iter().flat_map(|user| user.volumes(state)) {
            if mount
                .disk_volume()
                .is_some_and(|v| v.scope == Some(VolumeScope::Node))
            {
                all.insert(name, Default::default());
            }
        }
    }
    all
}

/// The ways in which `new` protects less than `old`.
pub(crate) fn weaker_settings(old: &Protection, new: &Protection) -> Vec<String> {
    let mut all = Vec::new();
    let mut say = |is_so: bool, words: &str| all.extend(is_so.then(|| words.to_owned()));
    say(
        old.backup.is_some() && new.backup.is_none(),
        "its backups end, and the earlier ones stay in their repository",
    );
    say(old.standby.is_some() && new.standby.is_none(), "its standbys end");
    if let Some((old, new)) = old.backup.as_ref().zip(new.backup.as_ref()) {
        say(
            old.to != new.to,
            "its backups begin anew at another place, and the earlier ones need --from",
        );
        say(
            !old.schedule.is_empty() && new.schedule.is_empty(),
            "its backups have no schedule any more",
        );
        say(
            !old.verify.is_empty() && new.verify.is_empty(),
            "its backups are read back only on request",
        );
        say(
            new.keep.is_lower_than(old.keep),
            "it keeps fewer backups, and the next backup removes the others",
        );
    }
    if let Some((was, is)) = old.standby.zip(new.standby) {
        say(
            is.copies < was.copies,
            &format!("its standbys go from {} to {}", was.copies, is.copies),
        );
        say(
            is.interval > was.interval,
            &format!("its standbys sync only every {}", format_duration(is.interval)),
        );
        say(
            is.max_loss > was.max_loss,
            &format!("its standbys may lack {} of writes", format_duration(is.max_loss)),
        );
        say(
            is.verify_period() > was.verify_period(),
            &format!(
                "its standbys are verified only every {}",
                format_duration(is.verify_period())
            ),
        );
        say(
            old.fails_over() && !new.fails_over(),
            "its automatic failover ends",
        );
    }
    all
}

//! Upgrades from the real programs of earlier releases: host by host, back again, and with all daemons stopped.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use hosts::Host;
use libtest_mimic::Failed;
use model::Level;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, text_of, until};
use crate::earlier::{FIRST, PREVIOUS, Shop, has_level, ours, prints, registers, restart};
use crate::project::typed;

pub(crate) const MANAGERS_FIRST: &str = "the real 0.8.0 is upgraded under clients, managers first";
pub(crate) const LEADER_FIRST: &str = "the real 0.8.0 is upgraded under clients, the leader first";
pub(crate) const AWAY: &str = "the state is converted while a manager of the real 0.8.0 stays away";
pub(crate) const LOCKED_WAY_BACK: &str = "locked managers go back to the real 0.8.0";

/// The managers h1 to h3, and the worker h4.
const SITE: (u8, u8) = (3, 1);
/// The level of the state that [`FIRST`] writes.
const FIRST_LEVEL: Level = Level::new(3);
/// How long a leader waits for a manager of the previous release.
const WAIT_FOR_MANAGERS: Duration = Duration::from_secs(60);

fn managers(bed: &Bed) -> &[Host] {
    &bed.hosts.all()[..usize::from(SITE.0)]
}

fn settled(bed: &Bed) -> Outcome {
    bed.settled(SITE.0, SITE.1)
}

fn unlock(host: &Host, key: Option<&str>) -> Outcome {
    let Some(key) = key.filter(|_| host.number <= SITE.0) else {
        return Ok(());
    };
    let said = host.run_within(&["swarm", "unlock"], Some(key), PATIENCE)?;
    equal(&said.all(), said.code, Some(0))
}

/// Gives the hosts a program one by one, as an operator does. Locked managers need the `key`.
fn install(bed: &Bed, numbers: &[u8], program: &Path, key: Option<&str>) -> Outcome {
    for host in numbers.iter().map(|number| bed.host(*number)) {
        restart(host, program)?;
        unlock(host, key)?;
        registers(bed, host)?;
        settled(bed)?;
    }
    Ok(())
}

fn is_converted(bed: &Bed) -> Outcome {
    (managers(bed).iter()).try_for_each(|host| has_level(bed, host.number, Level::OURS))
}

/// Waits until one of these hosts leads, as the manager `asked` tells, and returns it.
fn leader_among<'a>(bed: &'a Bed, asked: u8, numbers: &[u8]) -> Result<&'a Host, Failed> {
    let mut leader = None;
    until(&format!("one of {numbers:?} leads"), PATIENCE, || {
        let found = bed.leader_by(asked).map_err(|failed| text_of(&failed));
        leader = found
            .clone()
            .ok()
            .flatten()
            .filter(|host| numbers.contains(&host.number));
        Ok(leader
            .map(drop)
            .ok_or_else(|| format!("{:?}", found.map(|host| host.map(|host| host.number)))))
    })?;
    Ok(leader.ok_or("nobody leads")?)
}

/// Kills the daemon of the leader, and starts it again when another manager leads.
fn kill_leader(bed: &Bed) -> Outcome {
    let leader = bed.leader()?;
    leader.kill();
    let others = Vec::from_iter((1..=SITE.0).filter(|number| *number != leader.number));
    leader_among(bed, others[0], &others)?;
    leader.start()?;
    settled(bed)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Worker,
    Follower,
    Leader,
}

/// Each service has another kind of path or image.
const WIKI: &str = "
x-common: &common
  restart: always
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1ms}}
services:
  folder: {<<: *common, image: 'web:v1', volumes: ['./html:/html:ro']}
  file: {<<: *common, image: 'web:v1', volumes: ['./site.conf:/site.conf:ro']}
  absolute: {<<: *common, image: 'web:v1', volumes: ['UPLOADS:/uploads']}
  data: {<<: *common, image: 'web:v1', volumes: ['./data:/data']}
  built: {<<: *common, build: ./app}
";

/// A project that the previous release has deployed on h1.
struct Wiki {
    folder: PathBuf,
    containers: BTreeMap<String, u64>,
}

impl Wiki {
    fn open(bed: &Bed) -> Result<Self, Failed> {
        let (folder, uploads) = (bed.hosts.dir().join("wiki"), bed.hosts.dir().join("uploads"));
        for path in [&folder.join("html"), &folder.join("app"), &uploads] {
            fs::create_dir_all(path)?;
        }
        let project = WIKI.replace("UPLOADS", &uploads.display().to_string());
        for (name, text) in [
            ("compose.yaml", project.as_str()),
            ("html/page", "first"),
            ("site.conf", "on"),
            ("app/Dockerfile", "FROM web:v1\nCOPY Dockerfile /built\n"),
        ] {
            fs::write(folder.join(name), text)?;
        }
        typed(bed, 1, &folder, "up -d", 0)?;
        let containers = bed.all_containers("wiki")?;
        equal("containers of the project", containers.len(), 5)?;
        Ok(Self { folder, containers })
    }

    /// Neither the upgrade nor an unchanged `up` has restarted a container, and the copied folder follows.
    fn is_untouched(&self, bed: &Bed) -> Outcome {
        equal(
            "after the upgrade",
            &bed.all_containers("wiki")?,
            &self.containers,
        )?;
        typed(bed, 1, &self.folder, "up -d", 0)?;
        fs::write(self.folder.join("html/page"), "second")?;
        prints(bed, 1, "exec wiki-folder-1 cat /html/page", "second")?;
        equal(
            "after the first up",
            &bed.all_containers("wiki")?,
            &self.containers,
        )
    }
}

/// The next host is always one whose part comes first in `order`. After each host, the leader is killed.
fn upgrade_in(bed: &Bed, order: [Part; 3]) -> Outcome {
    let shop = Shop::open(bed, SITE, true)?;
    let wiki = Wiki::open(bed)?;
    let mut old = Vec::from_iter(1..=SITE.0 + SITE.1);
    while !old.is_empty() {
        let leader = bed.leader()?.number;
        let part = |number: u8| match number {
            _ if number > SITE.0 => Part::Worker,
            _ if number == leader => Part::Leader,
            _ => Part::Follower,
        };
        old.sort_by_key(|number| order.iter().position(|wanted| *wanted == part(*number)));
        let next = old.remove(0);
        shop.serves_during(|| {
            install(bed, &[next], ours(), None)?;
            kill_leader(bed)?;
            if old.iter().all(|number| *number > SITE.0) {
                return is_converted(bed);
            }
            // The new program never governs the old state.
            has_level(bed, leader_among(bed, 1, &old)?.number, Level::PREVIOUS)
        })?;
    }
    wiki.is_untouched(bed)?;
    shop.check_renewal()
}

pub(crate) fn workers_first(bed: &Bed) -> Outcome {
    upgrade_in(bed, [Part::Worker, Part::Follower, Part::Leader])
}

pub(crate) fn managers_first(bed: &Bed) -> Outcome {
    upgrade_in(bed, [Part::Follower, Part::Leader, Part::Worker])
}

pub(crate) fn leader_first(bed: &Bed) -> Outcome {
    upgrade_in(bed, [Part::Leader, Part::Worker, Part::Follower])
}

/// Types what must be refused with each of these words.
fn refused(bed: &Bed, number: u8, line: &str, parts: &[&str]) -> Outcome {
    let said = bed.refused(number, line, "")?.all();
    parts.iter().try_for_each(|part| contains(&said, part))
}

/// Waits until a new leader over the old state warns of the host for which it waits. It then refuses writes, and `status` fails.
fn waits_for(bed: &Bed, leader: &Host, away: &str) -> Outcome {
    let names_it = |text: &str| (text.lines()).any(|line| line.contains("E_LEVEL") && line.contains(away));
    until("the leader tells what it waits for", PATIENCE, || {
        let said = bed.types(leader.number, "info")?.all();
        Ok(names_it(&said).then_some(()).ok_or(said))
    })?;
    let status = bed.types(leader.number, "status")?;
    equal("success of status", status.ok(), false)?;
    contains(&status.all(), away)?;
    refused(bed, leader.number, "network create early", &["E_LEVEL", away])
}

/// A manager of the previous release ends at the converted state, and takes part again with the new program.
fn late_manager_needs_the_new_program(bed: &Bed, late: &Host) -> Outcome {
    late.boot()?;
    until("the old manager ends", PATIENCE, || Ok(is(late.is_up(), false)))?;
    contains(&late.log(), "E_LEVEL")?;
    install(bed, &[late.number], ours(), None)?;
    is_converted(bed)
}

/// What each program may do before the conversion and after it. The host h5 is in no cluster.
pub(crate) fn both_releases_keep_the_rules(bed: &Bed) -> Outcome {
    let (shop, old) = (Shop::open(bed, SITE, true)?, PREVIOUS.program()?);
    let create = "service create -q --name blog --constraint node.hostname==h4 --update-monitor 0s web:v1";
    shop.serves_during(|| {
        // Until the conversion, a host can go back.
        for program in [ours(), &old, ours()] {
            install(bed, &[1], program, None)?;
        }
        for line in [
            create,
            "service update -d --env-add A=1 shop_web",
            "stack deploy -d -c shop.yml shop",
            "service scale -d shop_web=4",
            "service rm shop_web",
            "stack rm shop",
        ] {
            refused(bed, 1, line, &["h2", "h3", "the command of rswarm 0.8"])?;
        }
        bed.ok(1, "node update --label-add rack=a h4")?;
        leader_among(bed, 1, &[2, 3])?;
        refused(bed, 1, "swarm update --level newest", &["h2", "h3"])?;
        bed.ok(2, "service update -d --label-add team=blue shop_web")?;

        install(bed, &[2], ours(), None)?;
        leader_among(bed, 1, &[3])?.stop();
        waits_for(bed, leader_among(bed, 1, &[1, 2])?, "h3")?;
        for _ in 0..2 {
            let said = bed.ok(1, "swarm update --level newest")?;
            contains(&said, &format!("level {} now", Level::OURS))?;
        }
        late_manager_needs_the_new_program(bed, bed.host(3))?;

        // The worker h4 still runs the previous release.
        refused(bed, 1, "node promote h4", &["E_LEVEL", "h4"])?;
        bed.ok(1, create)?;
        bed.ok(1, "service update -q --env-add A=1 --update-monitor 1s blog")?;
        prints(bed, 1, "exec blog.1 sh -c 'echo $A'", "1")?;
        let token = bed.ok(1, "swarm join-token -q worker")?;
        let join = format!("swarm join --token {} {}", token.trim(), bed.host(1).peer());
        refused(bed, 5, &join, &["E_LEVEL"])?;

        // This changes only the command of the host.
        bed.host(2).install(&old);
        bed.ok(2, "service update -q --env-add CLIENT=old blog")?;
        prints(bed, 1, "exec blog.1 sh -c 'echo $CLIENT'", "old")?;
        install(bed, &[4], ours(), None)
    })?;
    shop.check_renewal()
}

/// Nobody types a command, and the tasks of the absent manager keep serving.
pub(crate) fn conversion_without_a_manager(bed: &Bed) -> Outcome {
    let shop = Shop::open(bed, SITE, true)?;
    shop.serves_during(|| {
        install(bed, &[4, 1, 2], ours(), None)?;
        leader_among(bed, 1, &[3])?.stop();
        let took = until("the state is converted", WAIT_FOR_MANAGERS + PATIENCE, || {
            let level = bed.ok(1, "info --format {{.Level}}")?;
            Ok(is(level.trim(), &Level::OURS.to_string()))
        })?;
        // The new leader may have begun while the old one was ending.
        equal("the leader has waited", took > WAIT_FOR_MANAGERS / 2, true)?;
        late_manager_needs_the_new_program(bed, bed.host(3))
    })?;
    shop.check_renewal()
}

/// Waits until each manager has its folder for the way back, or until none has.
fn have_way_back(bed: &Bed, wanted: bool) -> Outcome {
    until("the folders of the way back", PATIENCE, || {
        let has = |host: &Host| host.data().join("raft/before-upgrade").exists();
        let found = Vec::from_iter(managers(bed).iter().map(has));
        Ok(is(found, vec![wanted; managers(bed).len()]))
    })
    .map(drop)
}

/// Follows the manual. The manager `without_folder` has lost its way back, and gets the state from the others.
fn go_back(bed: &Bed, key: Option<&str>, without_folder: Option<u8>) -> Outcome {
    let old = PREVIOUS.program()?;
    for host in managers(bed) {
        host.stop();
    }
    for host in managers(bed) {
        let (raft, upgraded) = (host.data().join("raft"), host.data().join("raft.upgraded"));
        fs::rename(&raft, &upgraded)?;
        if without_folder != Some(host.number) {
            fs::create_dir(&raft)?;
            for file in fs::read_dir(upgraded.join("before-upgrade"))? {
                let file = file?;
                fs::copy(file.path(), raft.join(file.file_name()))?;
            }
        }
    }
    for host in bed.hosts.all().iter().rev() {
        restart(host, &old)?;
        unlock(host, key)?;
    }
    settled(bed)?;
    (managers(bed).iter()).try_for_each(|host| has_level(bed, host.number, Level::PREVIOUS))
}

/// Up, back, and up again with the worker last. The line `last` then ends the way back, and each manager logs the `cause`.
fn way_back_with(
    bed: &Bed,
    shop: Shop,
    key: Option<&str>,
    without_folder: Option<u8>,
    (last, cause): (&str, &str),
) -> Outcome {
    let upgrade = |order: &[u8]| {
        install(bed, order, ours(), key)?;
        is_converted(bed)?;
        have_way_back(bed, true)
    };
    bed.ok(1, "token create --grant admin pipeline")?;
    shop.serves_during(|| {
        upgrade(&[4, 3, 2, 1])?;
        bed.ok(1, "network create later")?;
        go_back(bed, key, without_folder)?;
        bed.refused(1, "network inspect later", "not found")?;
        bed.ok(
            1,
            "service create -q --name blog --mode global --update-monitor 0s web:v1",
        )?;
        bed.runs(1, "blog", bed.hosts.all().len()).map(drop)
    })?;
    shop.serves_during(|| upgrade(&[3, 2, 1, 4]))?;
    bed.ok(1, "service update -q --force shop_web")?;
    have_way_back(bed, true)?;
    bed.ok(1, last)?;
    have_way_back(bed, false)?;
    until("each manager logs the cause", PATIENCE, || {
        Ok(is(
            managers(bed).iter().all(|host| host.log().contains(cause)),
            true,
        ))
    })?;
    shop.check_renewal()
}

pub(crate) fn way_back(bed: &Bed) -> Outcome {
    let end = (
        "service update -q --force shop_db",
        "service shop_db, which has data",
    );
    way_back_with(bed, Shop::open(bed, SITE, true)?, None, Some(3), end)
}

pub(crate) fn locked_way_back(bed: &Bed) -> Outcome {
    let shop = Shop::open(bed, SITE, true)?;
    bed.ok(1, "swarm update --autolock=true")?;
    let end = ("token rm pipeline", "access was revoked");
    way_back_with(bed, shop, Some(&bed.ok(1, "swarm unlock-key -q")?), None, end)
}

/// All daemons stop, and the node with the database comes back late. No other node may start the database on an empty volume.
pub(crate) fn cold_way(bed: &Bed) -> Outcome {
    let shop = Shop::open(bed, (1, 2), false)?;
    let (manager, worker, away) = (bed.host(1), bed.host(2), bed.host(3));
    shop.serves_during(|| {
        for host in bed.hosts.all() {
            host.stop();
        }
        restart(manager, ours())?;
        restart(worker, ours())?;
        // The refused write has waited for longer than a leader needs to declare a node down.
        waits_for(bed, manager, &away.name)?;
        refused(bed, 1, "swarm update --level newest", &["E_LEVEL", &away.name])?;
        has_level(bed, 1, FIRST_LEVEL)?;
        restart(away, ours())?;
        has_level(bed, 1, Level::OURS)?;
        bed.settled(1, 2)
    })?;
    prints(bed, 1, "volume ls --cluster --format {{.Home}}", &away.name)?;

    // This changes only the command of the host.
    manager.install(&FIRST.program()?);
    contains(&bed.ok(1, "service ls")?, "shop_db")?;
    refused(bed, 1, "network create late", &["E_LEVEL"])?;
    manager.install(ours());

    shop.check_renewal()?;
    for host in [manager, worker] {
        let has_volume = host.data().join("volumes/shop_data").exists();
        equal(&format!("a volume on {}", host.name), has_volume, false)?;
    }
    Ok(())
}

/// Runs the check of the packages of `version` on a host that has `installed`. It must end as `passes` says, and print `part`.
fn check_package(host: &Host, (installed, version): (&Path, &str), passes: bool, part: &str) -> Outcome {
    let folder = host.dir().join("installed");
    fs::create_dir_all(&folder)?;
    let _ = fs::remove_file(folder.join("rswarm"));
    std::os::unix::fs::symlink(installed, folder.join("rswarm"))?;
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/check-upgrade"))
        .arg(version)
        .arg(host.data())
        .env("PATH", format!("{}:/usr/bin:/bin", folder.display()))
        .env("RSWARM_SOCKET", host.socket())
        .output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    equal(
        &format!("success on {}: {said}", host.name),
        output.status.success(),
        passes,
    )?;
    contains(&said, part)
}

/// The packages and `swarm upgrade` refuse each step that is skipped, until the cluster has gone through the previous release.
pub(crate) fn no_step_is_skipped(bed: &Bed) -> Outcome {
    let (first, previous, version) = (FIRST.program()?, PREVIOUS.program()?, env!("CARGO_PKG_VERSION"));
    let (manager, worker) = (bed.host(1), bed.host(2));
    let refuses_upgrade = |part: &str| {
        let daemons = [manager.pid(), worker.pid()];
        manager.install(ours());
        refused(bed, 1, "swarm upgrade", &["no host was upgraded", part])?;
        equal(
            "daemons",
            [manager, worker].map(|host| host.pid().filter(|_| host.is_up())),
            daemons,
        )
    };
    let over_first = (first.as_path(), version);
    check_package(manager, over_first, true, "")?;
    bed.ok(1, "swarm init")?;
    check_package(manager, over_first, true, "")?;
    bed.join(2, bed.ok(1, "swarm join-token -q worker")?.trim())?;
    bed.settled(1, 1)?;
    for host in [manager, worker] {
        let part = format!("on {}: its daemon is older than 0.8", host.name);
        check_package(host, over_first, false, &part)?;
    }
    refuses_upgrade("the rswarm on h1, h2 is older than 0.8")?;
    manager.stop();
    worker.kill();
    for host in [manager, worker] {
        check_package(host, over_first, true, "")?;
    }

    let (over_previous, raise) = ((previous.as_path(), version), "swarm update --level 8");
    for host in [manager, worker] {
        restart(host, &previous)?;
        registers(bed, host)?;
    }
    check_package(manager, over_previous, false, raise)?;
    check_package(worker, over_previous, true, "the worker h2 cannot see")?;
    refuses_upgrade(&format!("{raise}` on h1"))?;
    manager.install(&previous);
    bed.ok(1, "swarm update --autolock=true")?;
    let key = bed.ok(1, "swarm unlock-key -q")?;
    restart(manager, &previous)?;
    check_package(manager, over_previous, false, "rswarm swarm unlock")?;
    unlock(manager, Some(&key))?;
    bed.settled(1, 1)?;
    manager.install(ours());
    contains(&bed.types(1, raise)?.all(), "use the command of rswarm 0.8.0")?;
    manager.install(&previous);
    bed.ok(1, raise)?;
    check_package(manager, over_previous, true, "")?;
    let answer = "node update --label-add rswarm.proxies-read-http=true";
    bed.ok(1, "swarm update --trusted-proxies 192.0.2.0/24")?;
    check_package(manager, over_previous, false, answer)?;
    refuses_upgrade(answer)?;
    manager.install(&previous);
    bed.ok(1, &format!("{answer} h1"))?;
    check_package(manager, over_previous, true, "")?;
    restart(manager, &previous)?;
    check_package(manager, over_previous, true, "")?;

    restart(worker, ours())?;
    restart(manager, ours())?;
    unlock(manager, Some(&key))?;
    has_level(bed, 1, Level::OURS)?;
    let info = bed.ok(1, "info")?.to_lowercase();
    equal("unconfirmed proxies", info.contains("unconfirmed"), false)?;
    check_package(manager, (ours(), version), true, "")?;
    check_package(manager, (ours(), "0.8.0"), false, "the way back")?;
    manager.stop();
    check_package(manager, (ours(), "0.8.0"), false, "the way back")
}

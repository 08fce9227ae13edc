//! Steps on the stack that follows a repository. Each waits for its commit, because a later bad one would rightly hide it.

use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;

use crate::action::{Action, Harm, Turn};
use crate::checks::commits;
use crate::cluster::text;
use crate::repository;
use crate::violation::{Check, Outcome};
use crate::workloads::{BLOG, GIT_SERVER, IMAGE, Workload};
use crate::world::deployed;

/// In this time, the leader polls several times.
const SOME_POLLS: Duration = Duration::from_secs(3);
/// Time between quick pushes. It is shorter than the interval, so the branch moves during a deploy.
const BURST_PAUSE: Duration = Duration::from_millis(400);

const FOLLOW: Action = Action {
    workload: Some(Workload::Follow),
    harm: Harm::Rollout,
    ..Action::USUAL
};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "follow-push",
        variants: &["plain", "burst", "rewritten", "polled"],
        commands: &["follow poll"],
        run: push,
        ..FOLLOW
    },
    Action {
        name: "follow-bad-commit",
        variants: &["syntax", "no-file", "link"],
        harm: Harm::None,
        run: bad_commit,
        ..FOLLOW
    },
    Action {
        name: "follow-unset-variable",
        variants: &["variable"],
        harm: Harm::None,
        run: bad_commit,
        ..FOLLOW
    },
    Action {
        name: "follow-change",
        run: change,
        ..FOLLOW
    },
    Action {
        name: "follow-gone",
        variants: &["repository", "branch"],
        harm: Harm::None,
        commands: &["follow ls"],
        run: gone,
        ..FOLLOW
    },
    Action {
        name: "follow-rollback",
        commands: &["follow resume"],
        run: roll_back,
        ..FOLLOW
    },
    Action {
        name: "follow-break",
        variants: &["pause", "unfollow"],
        commands: &["follow pause", "stack unfollow", "stack follow"],
        run: take_a_break,
        ..FOLLOW
    },
    Action {
        name: "follow-transient",
        variants: &["deleted", "purged", "expired", "built"],
        harm: Harm::None,
        run: transient,
        ..FOLLOW
    },
    Action {
        name: "follow-read",
        harm: Harm::None,
        commands: &["follow inspect", "follow recipient"],
        run: read,
        ..FOLLOW
    },
];

/// A good commit in the repository.
struct Pushed {
    version: String,
    commit: String,
}

impl Pushed {
    fn new(turn: &Turn, edit: &str) -> Outcome<Self> {
        let version = turn.world.fresh();
        let commit = repository::push(turn.world, &version, edit)?;
        turn.world.expected.lock().pushed.insert(version.clone());
        Ok(Self { version, commit })
    }

    fn revision(&self, turn: &Turn) -> Outcome<Option<u64>> {
        let revisions = commits::history(turn.world)?;
        let found = revisions.iter().find(|row| text(row, "Commit") == self.commit);
        Ok(found.and_then(|row| row["Revision"].as_u64()))
    }

    /// Waits for the deploy, and returns its revision.
    fn arrives(&self, turn: &Turn) -> Outcome<u64> {
        self.must_be_served(turn);
        turn.wait_until(|| {
            let may_fail = turn.round.may_lose_tasks();
            let has_run = may_fail || commits::runs(turn.world, &self.version) > 0;
            if let Some(revision) = self.revision(turn)?.filter(|_| has_run) {
                return Ok(revision);
            }
            let row = following(turn)?;
            // A full disk can fail a commit, whose next attempt may be minutes away. The death of a daemon needs no help.
            if may_fail && (row["State"] == "retrying" || has_failed(&row, &self.commit)) {
                turn.attempt("rswarm follow poll -d blog")?;
            }
            let detail = format!("{} lacks its revision or its one-time run: {row}", self.commit);
            Err(Check::SuccessHasItsEffect.broken("commit-is-not-deployed", BLOG, detail))
        })
    }

    fn must_be_served(&self, turn: &Turn) {
        let facts = deployed(Workload::Follow, &self.version);
        turn.world.expected.lock().learn(&facts, true);
    }

    fn may_run_again(&self, turn: &Turn) {
        turn.world.expected.lock().pushed.remove(&self.version);
    }
}

/// The row of the stack in `follow ls`; null if it follows nothing.
fn following(turn: &Turn) -> Outcome<Value> {
    let mut rows = turn
        .world
        .cluster
        .read(turn.world.manager(), "follow ls --format json")?;
    Ok(rows.pop().unwrap_or_default())
}

fn has_failed(row: &Value, commit: &str) -> bool {
    row["State"] == "failed" && text(row, "Cause").contains(&format!("{commit:.12}"))
}

fn shows(turn: &Turn, symptom: &'static str, is_right: impl Fn(&Value) -> bool) -> Outcome {
    match following(turn)? {
        row if is_right(&row) => Ok(()),
        row => Err(Check::ItTellsTheTruth.broken(symptom, BLOG, row.to_string())),
    }
}

/// The recipient must never change, because files are encrypted for it.
fn read(turn: &Turn) -> Outcome {
    turn.insist("rswarm follow inspect blog | grep blog.git")?;
    let ask = || turn.insist("rswarm follow recipient blog | grep ^age1");
    let (first, second) = (ask()?.out, ask()?.out);
    if first == second {
        return Ok(());
    }
    Err(Check::ItTellsTheTruth.broken("recipient-changes", BLOG, format!("{first} {second}")))
}

fn push(turn: &Turn) -> Outcome {
    if turn.variant == "burst" {
        for _ in 0..5 {
            Pushed::new(turn, "true")?;
            sleep(BURST_PAUSE);
        }
    }
    let edit = match turn.variant {
        // The new commit has no parent.
        "rewritten" => "git update-ref -d HEAD",
        _ => "true",
    };
    let pushed = Pushed::new(turn, edit)?;
    if turn.variant == "rewritten" {
        turn.wait_until(|| {
            turn.attempt("rswarm follow poll -d blog")?;
            shows(turn, "rewrite-is-not-shown", |row| {
                has_failed(row, &pushed.commit)
            })
        })?;
        turn.insist("rswarm follow resume -d blog")?;
    }
    if turn.variant == "polled" {
        turn.expect_code(&turn.attempt("rswarm follow poll blog")?, 0, BLOG);
    }
    pushed.arrives(turn).map(drop)
}

/// A change of one variable keeps the repository, the interval and the other variables, which the next commit needs.
fn change(turn: &Turn) -> Outcome {
    let earlier = Pushed::new(turn, "true")?;
    earlier.arrives(turn)?;
    earlier.may_run_again(turn);
    turn.insist(&format!("rswarm stack follow -e NOTE={} blog", earlier.version))?;
    Pushed::new(turn, "true")?.arrives(turn).map(drop)
}

/// The stack keeps its processes and its version. The bad commit stays the newest one.
fn bad_commit(turn: &Turn) -> Outcome {
    let edit = match turn.variant {
        "syntax" => "echo 'services: [' >compose.yaml",
        "variable" => "sed -i s/VERSION}/UNSET}/ compose.yaml",
        "no-file" => "rm compose.yaml",
        // Each manager has this good file, but the repository does not.
        _ => "ln -sf $LAN/blog.yml compose.yaml",
    };
    let commit = repository::push(turn.world, &turn.world.fresh(), edit)?;
    turn.wait_until(|| shows(turn, "bad-commit-is-not-shown", |row| has_failed(row, &commit)))?;
    turn.expect_code(&turn.attempt("rswarm follow poll blog")?, 1, BLOG);
    Ok(())
}

/// The repository or its branch has another name for a while. Its return deploys nothing.
fn gone(turn: &Turn) -> Outcome {
    let (rename, name) = match turn.variant {
        "repository" => ("mv", "git/blog.git"),
        _ => ("git -C git/blog.git branch -m", "main"),
    };
    repository::type_in(turn.world, &format!("{rename} {name} gone"))?;
    let shown = turn.wait_until(|| shows(turn, "loss-is-not-shown", |row| row["State"] == "cannot poll"));
    repository::type_in(turn.world, &format!("{rename} gone {name}"))?;
    shown?;
    turn.wait_until(|| shows(turn, "polls-do-not-recover", |row| row["State"] != "cannot poll"))
}

/// A rollback pauses the following, and lasts beyond the end of that pause.
fn roll_back(turn: &Turn) -> Outcome {
    let earlier = Pushed::new(turn, "true")?;
    let revision = earlier.arrives(turn)?;
    Pushed::new(turn, "true")?.arrives(turn)?;
    earlier.may_run_again(turn);
    turn.insist(&format!("rswarm stack rollback -d --to {revision} blog"))?;
    earlier.must_be_served(turn);
    turn.wait_until(|| shows(turn, "rollback-does-not-pause", |row| row["State"] == "paused"))?;
    turn.insist("rswarm follow resume -d blog")?;
    sleep(SOME_POLLS);
    Ok(())
}

/// A commit waits while the stack does not follow.
fn take_a_break(turn: &Turn) -> Outcome {
    let is_pause = turn.variant == "pause";
    if is_pause {
        turn.insist("rswarm follow pause blog")?;
    } else {
        turn.wait_until(|| {
            turn.attempt("rswarm stack unfollow blog")?;
            shows(turn, "following-does-not-end", Value::is_null)
        })?;
    }
    let pushed = Pushed::new(turn, "true")?;
    sleep(SOME_POLLS);
    if turn.wait_until(|| pushed.revision(turn))?.is_some() {
        let violation = Check::SuccessHasItsEffect.broken("break-is-ignored", BLOG, &pushed.commit);
        turn.round.noticed.lock().push(violation);
    }
    if is_pause {
        turn.insist("rswarm follow resume -d blog")?;
    } else {
        // Each attempt of this command deploys the commit anew.
        pushed.may_run_again(turn);
        turn.insist(&Workload::Follow.deploy(&pushed.version))?;
    }
    pushed.arrives(turn).map(drop)
}

/// The stack of a branch, or one that expires, runs for a while, and then goes with all that it has made.
fn transient(turn: &Turn) -> Outcome {
    let parent = format!("brief{}", turn.world.fresh());
    let (stack, folder) = (format!("{parent}-a"), format!("git/{parent}"));
    let in_repository = |line: &str| repository::type_in(turn.world, &format!("cd {folder} && {line}"));
    repository::type_in(turn.world, &format!("git init -q -b main {folder}"))?;
    let file = turn.world.cluster.lan().join(&folder).join("compose.yaml");
    std::fs::write(&file, include_str!("../../files/brief.yml"))?;
    in_repository(
        "git add . && git -c user.name=ann -c user.email=ann@blog.test commit -qm a && git branch try/a",
    )?;
    turn.insist(&format!(
        "rswarm policy allow {parent} --managers --image 127.0.0.1:5000/app"
    ))?;
    let deploy = |time: &str| {
        format!(
            "rswarm stack deploy -d --expires {time} --parent {parent} -c {} {stack}",
            file.display()
        )
    };
    if turn.variant == "built" {
        build_transient(turn, &parent, &stack)?;
    }
    let expires = matches!(turn.variant, "expired" | "built");
    turn.insist(&if expires {
        deploy("1h")
    } else {
        format!("rswarm stack follow -d --interval 1s --branches 'try/*' http://{GIT_SERVER}/{parent}/.git {parent}")
    })?;
    turn.wait_until(|| {
        let tasks = turn.world.cluster.ask(
            turn.world.manager(),
            &format!("stack ps --format {{{{.CurrentState}}}} {stack}"),
        )?;
        if tasks.out.contains("Running") {
            return Ok(());
        }
        if !expires && turn.round.may_lose_tasks() {
            turn.attempt(&format!("rswarm follow poll -d {parent}"))?;
        }
        Err(Check::SuccessHasItsEffect.broken("transient-does-not-run", "brief", tasks.all()))
    })?;
    match turn.variant {
        "expired" | "built" => drop(turn.insist(&deploy("10s"))?),
        "deleted" => drop(in_repository("git branch -qD try/a")?),
        _ => {}
    }
    if turn.variant != "purged" {
        turn.wait_until(|| is_unlisted(turn, &stack))?;
    }
    turn.wait_until(|| {
        let inspect = format!("follow inspect {parent}");
        if turn.world.cluster.ask(turn.world.manager(), &inspect)?.ok() {
            turn.attempt(&format!("rswarm stack unfollow --purge {parent}"))?;
        }
        is_unlisted(turn, &parent)
    })
}

/// Claims the name of a stack with a build, which must not set the tag in `image:`.
fn build_transient(turn: &Turn, parent: &str, stack: &str) -> Outcome {
    let project = format!("services: {{web: {{build: ., image: \"{IMAGE}:{parent}\"}}}}");
    let files =
        format!("echo '{project}' >compose.yaml && printf 'FROM {IMAGE}:1\\nENV MADE={parent}' >Dockerfile");
    let build = format!("rswarm compose -p {stack} build --expires 1h --parent {parent}");
    let check = format!("rswarm image ls | grep {stack}-web- && ! rswarm image inspect {IMAGE}:{parent}");
    turn.insist(&format!(
        "mkdir -p {stack} && cd {stack} && {files} && {build} && {check}"
    ))
    .map(drop)
}

/// No list has an object whose name begins so.
fn is_unlisted(turn: &Turn, name: &str) -> Outcome {
    for kind in ["follow", "stack", "network", "volume"] {
        let rows = turn
            .world
            .cluster
            .read(turn.world.manager(), &format!("{kind} ls --format json"))?;
        if let Some(row) = rows.iter().find(|row| text(row, "Name").starts_with(name)) {
            return Err(Check::NothingIsLeft.broken("transient-is-left", kind, row.to_string()));
        }
    }
    Ok(())
}

//! Steps with the token of the stack `shop`.

use crate::action::{Action, Harm, Turn};
use crate::cluster::last_words;
use crate::violation::{Check, Outcome};
use crate::workloads::{VOLUME, WITH_TOKEN, Workload};
use crate::world::{REPLICAS, deployed};

const TENANT: Action = Action {
    workload: Some(Workload::Tenant),
    ..Action::USUAL
};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "tenant-deploy",
        harm: Harm::Rollout,
        run: deploy,
        ..TENANT
    },
    Action {
        name: "tenant-strays",
        variants: &["services", "volumes"],
        run: stray,
        ..TENANT
    },
    Action {
        name: "tenant-quota",
        variants: &["wide", "tight"],
        harm: Harm::Rollout,
        commands: &["policy quota"],
        run: quota,
        ..TENANT
    },
    Action {
        name: "tenant-rotate",
        variants: &["at-once", "overlap"],
        commands: &["token rotate"],
        run: rotate,
        ..TENANT
    },
    Action {
        name: "tenant-userns",
        harm: Harm::Rollout,
        is_solitary: true,
        commands: &["policy require"],
        run: require_own_users,
        ..TENANT
    },
    Action {
        name: "tenant-roles",
        harm: Harm::Rollout,
        is_solitary: true,
        run: change_roles,
        ..TENANT
    },
];

fn deploy(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    turn.change(
        &Workload::Tenant.deploy(&version),
        &deployed(Workload::Tenant, &version),
    )
    .map(drop)
}

/// The new secret works, and the old one only with an overlap.
fn rotate(turn: &Turn) -> Outcome {
    let (world, keeps_old) = (turn.world, turn.variant == "overlap");
    let option = if keeps_old { "--keep-old 1h" } else { "" };
    turn.insist("cp $LAN/token $LAN/token.old")?;
    turn.insist(&format!(
        "rswarm token rotate {option} ci >$LAN/token.new && mv $LAN/token.new $LAN/token"
    ))?;
    let line = format!("{WITH_TOKEN} rswarm service inspect shop_web");
    // A trouble may close the port for users.
    if turn.round.troubles() == 0 {
        turn.insist(&line)?;
    }
    let old = world.attempt(turn.desk(), &line.replace("$LAN/token", "$LAN/token.old"))?;
    if old.ok() && !keeps_old {
        return Err(Check::StrangersStayOutside.broken("old-secret-works", "shop_web", last_words(&old)));
    }
    if keeps_old {
        turn.expect_code(&old, 0, "shop_web");
    }
    Ok(())
}

/// All workers become managers, and workers again. That restarts nothing, and each deploy runs on a worker if there is one.
fn change_roles(turn: &Turn) -> Outcome {
    let cluster = &turn.world.cluster;
    let workers = &cluster.nodes()[cluster.managers().len()..];
    let own = || {
        Vec::from_iter(
            cluster
                .servers()
                .into_iter()
                .filter(|server| server.service == "shop_web"),
        )
    };
    // A second event may be the loss of the leader.
    if turn.round.troubles() > 0 {
        turn.skip();
        return Ok(());
    }
    for verb in ["promote", "demote"] {
        let before = own();
        for worker in workers {
            turn.insist(&format!("rswarm node {verb} {}", worker.name))?;
        }
        if !turn
            .insist("sleep 3; rswarm node ls")
            .is_ok_and(|_| own() == before)
        {
            return Err(Check::BystandersAreSpared.broken(
                "restarted",
                "shop_web",
                format!("after node {verb}"),
            ));
        }
        turn.deploy_again(Workload::Tenant)?;
    }
    turn.wait_until(|| {
        match own()
            .iter()
            .find(|server| workers.iter().all(|worker| worker.number != server.host))
        {
            Some(server) if !workers.is_empty() => Err(Check::StrangersStayOutside.broken(
                "token-runs-on-a-manager",
                "shop_web",
                format!("h{}", server.host),
            )),
            Some(_) | None => Ok(()),
        }
    })
}

/// The token's next deploy gets a user namespace. The service keeps it through the faults of later rounds, until another deploy.
fn require_own_users(turn: &Turn) -> Outcome {
    turn.insist("rswarm policy require shop --userns auto")?;
    turn.deploy_again(Workload::Tenant)?;
    turn.wait_until(|| {
        let mut servers = turn.world.cluster.servers();
        servers.retain(|server| server.service == "shop_web");
        let maps = Vec::from_iter(servers.iter().map(|server| {
            std::fs::read_to_string(format!("/proc/{}/uid_map", server.pid)).unwrap_or_default()
        }));
        if !maps.is_empty()
            && maps
                .iter()
                .all(|map| map.split_whitespace().nth(1).is_some_and(|root| root != "0"))
        {
            return Ok(());
        }
        Err(Check::StrangersStayOutside.broken("root-of-the-host", "shop_web", format!("{maps:?}")))
    })?;
    turn.insist("rswarm policy require shop --userns host").map(drop)
}

/// A wide quota stays, and must refuse no later step. A tight one refuses more tasks, but no new version.
fn quota(turn: &Turn) -> Outcome {
    let set = |tasks: &str| {
        turn.insist(&format!("rswarm policy quota shop --tasks {tasks}"))
            .map(drop)
    };
    if turn.variant == "wide" {
        return set("100");
    }
    set("1")?;
    turn.deploy_again(Workload::Tenant)?;
    // The only replica counts twice, because its successor starts first.
    let line = format!("{WITH_TOKEN} rswarm service scale -d shop_web=3");
    let output = turn.world.attempt(turn.desk(), &line)?;
    let is_refused = output.err.contains("E_QUOTA");
    if !is_refused {
        let facts = [("shop_web", REPLICAS, "3".to_owned())];
        turn.world.expected.lock().learn(&facts, output.ok());
    }
    set("none")?;
    if output.ok() || (!is_refused && turn.round.troubles() == 0) {
        return Err(Check::StrangersStayOutside.broken(
            "quota-does-not-refuse",
            "shop_web",
            last_words(&output),
        ));
    }
    Ok(())
}

/// The token names objects of other stacks. Each command must fail.
fn stray(turn: &Turn) -> Outcome {
    // A token that can do nothing would pass. A trouble may close its port.
    let permitted = format!("{WITH_TOKEN} rswarm service inspect shop_web");
    if turn.round.troubles() == 0 {
        turn.insist(&permitted)?;
    } else if !turn.attempt(&permitted)?.ok() {
        turn.skip();
        return Ok(());
    }
    if turn.variant == "volumes" {
        for volume in [VOLUME, "notes_store"] {
            let verbs = [
                "inspect --cluster",
                "history",
                "snapshot",
                "move",
                "backup",
                "verify",
                "update --owner stack:shop",
            ];
            try_all(turn, volume, &verbs.map(|verb| format!("volume {verb} {volume}")))?;
        }
        return Ok(());
    }
    for service in ["site_web", "bank_db", "notes_db"] {
        let verbs = [
            "inspect",
            "logs",
            "history",
            "update -d --force",
            "restart -d",
            "rollback -d",
            "rm",
        ];
        let mut lines = Vec::from(verbs.map(|verb| format!("service {verb} {service}")));
        lines.push(format!("exec {service}.1 /app copy /app /copy"));
        try_all(turn, service, &lines)?;
    }
    Ok(())
}

/// Notes the first command that succeeds on a foreign object. The later ones would change the object, which no check excuses.
fn try_all(turn: &Turn, object: &str, lines: &[String]) -> Outcome {
    for line in lines {
        let output = turn.attempt(&format!("{WITH_TOKEN} rswarm {line}"))?;
        if output.ok() {
            let detail = format!("{line}: {}", last_words(&output));
            let violation = Check::StrangersStayOutside.broken("token-reaches-outside", object, detail);
            turn.round.noticed.lock().push(violation);
            break;
        }
    }
    Ok(())
}

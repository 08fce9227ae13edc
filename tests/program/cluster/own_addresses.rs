//! A container finds its own name in every kind of network, and keeps a fixed address while it does not run.

use std::fs;

use crate::bed::{Bed, Outcome, PATIENCE, contains, is, until};

pub(crate) fn containers_keep_their_names_and_addresses(bed: &Bed) -> Outcome {
    own_names(bed)?;
    bed.ok(
        1,
        "network create -d overlay --attachable --subnet 10.77.0.0/24 lan",
    )?;
    let is_refused = |address: &str| {
        let other = format!("run --rm --network lan --ip {address} web:v1 sleep 0");
        bed.types(2, &other).map(|said| said.all().contains("is held by"))
    };
    bed.ok(1, "run -d --name stopped --network lan --ip 10.77.0.9 web:v1")?;
    bed.ok(1, "stop stopped")?;
    bed.ok(1, "create --name new --network lan --ip 10.77.0.10 web:v1")?;
    bed.ok(1, "create --name connected web:v1")?;
    bed.ok(1, "network connect --ip 10.77.0.11 lan connected")?;
    for address in ["10.77.0.9", "10.77.0.10", "10.77.0.11"] {
        is(is_refused(address)?, true).map_err(|e| format!("{address} is kept: {e}"))?;
    }
    // The node loses the tasks that connect its containers.
    bed.ok(1, "node update --availability drain h1")?;
    bed.ok(1, "node update --availability active h1")?;
    bed.ok(1, "rename stopped web")?;
    bed.ok(1, "start web new")?;
    for target in ["10.77.0.9", "web", "10.77.0.10"] {
        until(&format!("{target} answers"), PATIENCE, || {
            let get =
                format!("run --rm --network lan web:v1 busybox timeout 5 wget -qO- http://{target}:8080/");
            let said = bed.types(2, &get)?;
            Ok(is(said.out.as_str(), "hello\n").map_err(|_| said.all()))
        })?;
    }
    bed.ok(1, "stop web")?;
    bed.ok(1, "run -d --name successor --network lan --ip 10.77.0.9 web:v1")?;
    bed.ok(1, "rm -f web new connected successor")?;
    until("no address is kept", PATIENCE, || {
        let said = bed.types(1, "network rm lan")?;
        Ok(if said.ok() { Ok(()) } else { Err(said.all()) })
    })
    .map(drop)
}

fn own_names(bed: &Bed) -> Outcome {
    let context = bed.hosts.dir().join("own-name");
    fs::create_dir(&context)?;
    let step = "busybox hostname -i | busybox grep 127.0.1.1";
    let steps = ["default", "none", "host"].map(|network| format!("RUN --network={network} {step}\n"));
    fs::write(
        context.join("Dockerfile"),
        format!("FROM web:v1\n{}", steps.concat()),
    )?;
    bed.ok(1, &format!("build -q {}", context.display()))?;
    for network in ["none", "host --hostname own"] {
        let found = bed.ok(
            1,
            &format!("run --rm --network {network} web:v1 busybox hostname -i"),
        )?;
        contains(&found, "127.0.1.1")?;
    }
    Ok(())
}

//! Tasks with user namespaces: by a policy, and with real servers.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, program, until};
use crate::volume_files::run;

/// The scenario that needs nginx too.
pub(crate) const SCENARIO: &str = "a database and nginx keep their owners with and without user namespaces";
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/program/own-users");

/// A pod with a hook, and a service without a network. Neither asks for a namespace.
const STACK: &str = r#"
services:
  web:
    image: web:v1
    stop_signal: SIGKILL
    pre_start: [{command: [busybox, grep, "1073741824", /proc/self/uid_map]}]
    companions: [{name: side, image: "web:v1", command: [sleep, "1000"], stop_signal: SIGKILL}]
  alone: {image: "web:v1", network_mode: none, stop_signal: SIGKILL}
"#;

/// Whether `tests/run` has unpacked nginx.
pub(crate) fn has_nginx() -> bool {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/nginx")).exists()
}

pub(crate) fn real_servers_keep_their_owners(bed: &Bed) -> Outcome {
    let folder = bed.hosts.dir().join("real");
    fs::create_dir(&folder)?;
    let image = folder.join("real.tar");
    run(Command::new(format!("{SCRIPTS}/image")).arg(&image))?;
    for number in [1, 2] {
        bed.ok(number, &format!("image import {} real:1", image.display()))?;
    }
    let mut script = Command::new(format!("{SCRIPTS}/run"));
    script.arg(program()).arg(bed.host(1).socket()).args(["h1", "h2"]);
    run(script.current_dir(&folder)).map(drop)
}

pub(crate) fn a_policy_covers_every_process(bed: &Bed) -> Outcome {
    let file = bed.hosts.dir().join("own-users.yaml");
    fs::write(&file, STACK)?;
    let up = format!("up -p shop -f {}", file.display());
    bed.ok(1, "policy require shop --userns auto")?;
    bed.ok(1, &up)?;
    let containers = bed.all_containers("shop")?;
    bed.ok(1, &up)?;
    bed.refused(1, "service update --userns host shop_web", "E_POLICY")?;
    bed.refused(
        1,
        "service create --userns auto --network host web:v1",
        "does not work in a user namespace",
    )?;

    bed.host(1).kill();
    bed.host(1).start()?;
    bed.settled(1, 0)?;
    for target in ["shop_web.1", "--container side shop_web.1", "shop_alone.1"] {
        until(&format!("{target} has its own root"), PATIENCE, || {
            let said = bed.types(
                1,
                &format!("exec {target} cat /proc/1/uid_map /proc/self/uid_map"),
            )?;
            let roots = Vec::from_iter(said.out.lines().filter_map(|line| line.split_whitespace().nth(1)));
            Ok(is(roots, vec!["1073741824"; 2]).map_err(|_| said.all()))
        })?;
    }
    for target in ["shop_web.1", "shop_alone.1"] {
        let look = "cat /proc/self/uid_map /proc/1/root/www/index.html";
        let said = bed.ok(1, &format!("debug --image web:v1 {target} {look}"))?;
        contains(&said, "1073741824")?;
    }
    contains(
        &bed.ok(1, "inspect -f {{.HostConfig.UsernsMode}} shop-alone-1")?,
        "auto",
    )?;
    equal("the containers", bed.all_containers("shop")?, containers)
}

//! The hooks of a Compose project, and the order in which its services start and stop.

use std::fs;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::project::typed;

/// Each program and hook writes a word to `out/log`. The pre_stop of `db` outlasts its grace period.
const FILE: &str = r#"
x-app: &app {image: 'web:v1', command: sleep 1d, stop_signal: SIGKILL, volumes: ['./out:/out']}
services:
  db:
    <<: *app
    command: sh -c 'until busybox rm /out/crash; do sleep 0.2; done 2>/dev/null; exit 1'
    restart: always
    stop_grace_period: 1s
    post_start: [{command: sh -c 'sleep 1; echo seeded >>/out/log'}]
    pre_stop: [{command: sh -c 'echo dumping >>/out/log; sleep 2; echo dumped >>/out/log'}]
  api: {<<: *app, depends_on: [db]}
  web:
    <<: *app
    depends_on: [api]
    post_start: [{command: sh -c 'echo opened >>/out/log'}]
    pre_stop: [{command: sh -c 'sleep 1; echo closed >>/out/log'}]
  bad-start: {<<: *app, profiles: [a], post_start: [{command: sh -c 'sleep 1; exit 1'}]}
  bad-stop: {<<: *app, profiles: [b], pre_stop: [{command: sh -c 'exit 1'}]}
  broken: {<<: *app, profiles: [c], command: sh -c 'exit 1'}
  slow: {<<: *app, profiles: [c], command: sleep 2}
  tool:
    <<: *app
    profiles: [c]
    command: sh -c 'echo $$TARGET/$$QUOTED.'
    environment: {TARGET: production}
    depends_on:
      broken: {condition: service_completed_successfully, required: false}
      slow: {condition: service_completed_successfully}
"#;

/// Commands wait for hooks, and tell their failures. A restart by policy runs none.
pub(crate) fn run_as_in_compose(bed: &Bed) -> Outcome {
    bed.load_images()?;
    let folder = bed.hosts.dir().join("hooks");
    fs::create_dir_all(folder.join("out"))?;
    fs::write(folder.join("compose.yaml"), FILE)?;
    let run = |line: &str, code| typed(bed, 1, &folder, &format!("compose {line}"), code);
    let log_is = |words: &str| {
        let log = fs::read_to_string(folder.join("out/log"))?.replace('\n', " ");
        equal("the log", log.trim_end(), words)
    };
    run("up -d", 0)?;
    log_is("seeded opened")?;

    let first = run("ps -q db", 0)?;
    fs::write(folder.join("out/crash"), "")?;
    until("db runs again", PATIENCE, || {
        let id = run("ps -q --status running db", 0)?;
        Ok(is(id.is_empty() || id == first, false))
    })?;
    run("start --wait db", 0)?;
    run("stop web db", 0)?;
    log_is("seeded opened closed dumping dumped")?;

    run("up -d bad-start", 1)?;
    for verb in ["stop", "down"] {
        run("up -d bad-stop", 0)?;
        contains(&run(&format!("{verb} bad-stop"), 1)?, "pre_stop")?;
    }
    run("down bad-stop", 0)?;

    fs::write(folder.join(".env"), "TARGET=staging")?;
    fs::write(folder.join("more.env"), "QUOTED=\"a b\"")?;
    let said = run("run --rm -T -e TARGET --env-from-file more.env tool", 0)?;
    contains(&said, "staging/a b.")
}

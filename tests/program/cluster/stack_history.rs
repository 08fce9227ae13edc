//! A stack changes by the content of its files, goes back, and returns after its removal.

use std::fs;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};

const STACK: &str = "
x-quick: &quick
  image: web:v1
  deploy: {update_config: {monitor: 0s}}
services:
  web:
    <<: *quick
    configs: [{source: site, target: /site}]
  db:
    <<: *quick
    secrets: [key]
    volumes: ['data:/data']
configs: {site: {file: ./site}}
secrets: {key: {file: ./key}}
volumes: {data: {}}
";

/// Waits until the only task of a service has these files.
fn has(bed: &Bed, service: &str, paths: &str, text: &str) -> Outcome {
    until(&format!("{service} has {text}"), PATIENCE, || {
        let said = bed.types(1, &format!("exec shop_{service}.1 cat {paths}"))?;
        Ok(is(said.out.as_str(), text).map_err(|_| said.all()))
    })
    .map(drop)
}

pub(crate) fn a_stack_changes_goes_back_and_returns(bed: &Bed) -> Outcome {
    let folder = bed.hosts.dir().join("shop");
    fs::create_dir_all(&folder)?;
    fs::write(folder.join("stack.yml"), STACK)?;
    let deploy = format!("stack deploy -q -c {}/stack.yml shop", folder.display());
    let write = |site: &str, key: &str| {
        fs::write(folder.join("site"), site).and_then(|()| fs::write(folder.join("key"), key))
    };
    write("one", "first")?;
    bed.ok(1, &deploy)?;
    bed.ok(1, "exec shop_db.1 sh -c 'echo -n rows >/data/rows'")?;
    let db = bed.running(1, "shop_db")?.remove(0).id;

    write("two", "first")?;
    bed.ok(1, &deploy)?;
    has(bed, "web", "/site", "two")?;
    equal("the task of db", &bed.running(1, "shop_db")?.remove(0).id, &db)?;
    equal("configs", bed.ok(1, "config ls -q")?.lines().count(), 1)?;
    equal(
        "versions",
        bed.ok(1, "config history shop_site --format {{.ID}}")?
            .lines()
            .count(),
        2,
    )?;
    contains(
        &bed.ok(1, "stack history --revision 2 shop")?,
        "changed config shop_site",
    )?;
    bed.ok(1, "stack rollback -q shop")?;
    let results = bed.ok(1, "stack history --format {{.Result}} shop")?;
    equal(
        "the result of the rollback",
        results.lines().last(),
        Some("succeeded"),
    )?;
    has(bed, "web", "/site", "one")?;

    let specs = "service inspect --format '{{json .Spec}}' shop_web shop_db";
    let before = bed.ok(1, specs)?;
    let warnings = bed.types(1, "stack rm shop")?.err;
    contains(&warnings, "WARNING: Stack shop")?;
    contains(&warnings, "rswarm stack rollback shop")?;
    equal(
        "secrets",
        bed.ok(1, "secret ls -q --filter versions=all")?.trim(),
        "",
    )?;
    contains(&bed.ok(1, "stack history")?, "shop")?;
    bed.ok(1, "stack rollback -q shop")?;
    equal("specs", bed.ok(1, specs)?, before)?;
    has(bed, "db", "/run/secrets/key /data/rows", "firstrows")?;

    // The next leader has the old stack or the new one, and the history from the log.
    write("three", "second")?;
    for (place, site, key, last) in [
        ("stack.before_commit", "one", "first", "5"),
        ("stack.after_commit", "three", "second", "6"),
    ] {
        let host = bed.host(1);
        host.stop();
        host.boot_with(&[("FAILPOINTS", &format!("{place}=return"))])?;
        until(&format!("the leader dies at {place}"), PATIENCE, || {
            let said = bed.types(1, &deploy)?;
            Ok(if host.died() { Ok(()) } else { Err(said.all()) })
        })?;
        host.start()?;
        has(bed, "web", "/site", site)?;
        has(bed, "db", "/run/secrets/key", key)?;
        let history = bed.ok(1, "stack history --format {{.Revision}} shop")?;
        equal(place, history.lines().last(), Some(last))?;
    }
    bed.ok(1, "stack rm --purge shop")?;
    bed.refused(1, "stack rollback shop", "not found").map(drop)
}

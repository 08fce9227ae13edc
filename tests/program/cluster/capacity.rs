//! `rswarm capacity` and its page: what they predict happens, and a user sees only the stacks of the grant.

use libtest_mimic::Failed;
use serde_json::{Value, json};

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::console_facts::{Reader, visit};

const SHOP: &str = "
x-quick: &quick {image: 'web:v1', stop_grace_period: 0s}
services:
  web:
    <<: *quick
    deploy:
      replicas: 2
      placement: {max_replicas_per_node: 1}
      resources: {reservations: {cpus: '0.25', memory: 64M}}
      update_config: {monitor: 1ms}
  db:
    <<: *quick
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.hostname==h2]}, update_config: {monitor: 1ms}}
volumes: {data: {}}
";

const WIKI: &str = "
services:
  pages:
    image: web:v1
    stop_grace_period: 0s
    deploy: {placement: {constraints: [node.hostname==h2]}, update_config: {monitor: 1ms}}
";

pub(crate) fn capacity_foresees_the_loss_of_a_node(bed: &Bed) -> Outcome {
    visit(
        bed,
        &[
            the_figures_are_measured,
            each_role_sees_its_stacks,
            the_loss_happens,
        ],
    )
}

/// The answer in JSON. The only manager is always a risk, so the exit code is 5.
fn answer(bed: &Bed) -> Result<Value, Failed> {
    let said = bed.types(1, "capacity --format json")?;
    equal(&said.all(), said.code, Some(5))?;
    Ok(serde_json::from_str(&said.out)?)
}

fn the_figures_are_measured(reader: &Reader) -> Outcome {
    let bed = reader.bed;
    reader.deploy("shop", SHOP, "")?;
    reader.deploy("wiki", WIKI, "")?;
    until("h2 reports its use", PATIENCE, || {
        let h2 = answer(bed)?["Nodes"][1].take();
        let used = ["MemoryBytes", "DiskBytes"].map(|name| h2[name]["Used"].as_u64() > Some(0));
        Ok(is(used, [true; 2]))
    })?;
    let all = answer(bed)?;
    let h2 = &all["Nodes"][1];
    equal("reserved CPU", &h2["NanoCPUs"]["Reserved"], &json!(250_000_000))?;
    let memory = ["Present", "Reserved", "Free"].map(|name| h2["MemoryBytes"][name].as_u64());
    equal(
        "memory",
        memory,
        [memory[0], Some(64 << 20), memory[0].map(|all| all - (64 << 20))],
    )?;
    let keeps = [0, 1].map(|node| all["Nodes"][node]["Loss"]["KeepsQuorum"].as_bool());
    equal("the quorum", keeps, [Some(false), Some(true)])?;
    let text = bed.types(1, "capacity")?.out;
    contains(
        &text,
        "Without h2:\n  shop_db would not run: volume shop_data is there\n  wiki_pages would not run",
    )?;
    contains(&text, "shop_web would lack 1 of 2 tasks: no suitable node")?;

    let browser = reader.open("/")?;
    browser.click("nav a[href='/capacity']")?;
    for part in [
        "If lost: no quorum",
        "If lost: harms 3 services",
        "64 MiB",
        "wiki_pages",
    ] {
        browser.shows("main", part)?;
    }
    browser.picture("capacity")
}

fn each_role_sees_its_stacks(reader: &Reader) -> Outcome {
    for role in ["read", "operate", "deploy"] {
        let browser = reader.open_as(role, &format!("{role}:shop"), "/capacity")?;
        browser.shows("main", "If lost: harms 2 services")?;
        browser.shows("main", "only the services of your stacks")?;
        reader.lacks("main", "wiki")?;
        reader.lacks("main", "64 MiB")?;
        browser.picture("capacity-of-one-stack")?;
    }
    let browser = reader.open_as("chief", "admin", "/capacity")?;
    browser.shows("main", "wiki_pages")
}

fn the_loss_happens(reader: &Reader) -> Outcome {
    let (bed, browser) = (reader.bed, reader.open("/capacity")?);
    bed.hosts.cut_power(bed.host(2))?;
    browser.shows("main", "Tasks without a node")?;
    browser.shows("main", "unknown")?;
    browser.picture("capacity-after-a-loss")?;
    let all = answer(bed)?;
    let unplaced = all["Unplaced"].as_array().into_iter().flatten();
    let names = Vec::from_iter(unplaced.filter_map(|lack| lack["Service"].as_str()));
    equal(
        "services with tasks without a node",
        names,
        vec!["shop_db", "wiki_pages", "shop_web"],
    )?;
    for name in ["NanoCPUs", "MemoryBytes", "DiskBytes"] {
        let own = &all["Nodes"][1][name];
        equal(name, [&own["Used"], &own["Free"]], [&Value::Null; 2])?;
    }
    Ok(bed.hosts.restore_power(bed.host(2))?)
}

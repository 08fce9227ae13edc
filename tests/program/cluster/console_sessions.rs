//! People log in to the console of a manager and change things, with curl as a browser without a script.

use std::fs;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::laptop::Laptop;

const STACK: &str = "services: {web: {image: 'web:v1', environment: {KEY: hunter2}, deploy: {replicas: 0}}}";

/// One person's browser. It follows redirects, and prints the page, the last status and the last URL.
struct Person<'a> {
    laptop: Laptop<'a>,
    name: &'static str,
    url: String,
}

impl Person<'_> {
    fn curl(&self, path: &str, more: &str) -> String {
        let Self { name, url, .. } = self;
        format!(
            "curl -sSL -m 20 --cacert root.pem -b {name} -c {name} -w ' %{{http_code}} %{{url_effective}}' {more} '{url}{path}'"
        )
    }

    fn sees(&self, path: &str, part: &str) -> Outcome {
        self.laptop.ok(&self.curl(path, ""), part)
    }

    fn does_not_see(&self, path: &str, part: &str) -> Outcome {
        (self.laptop).ok(
            &format!("{} >page; ! grep -F '{part}' page", self.curl(path, "-f")),
            "",
        )
    }

    fn post(&self, path: &str, form: &str) -> String {
        self.curl(path, &format!("-H Origin:{} -d \"{form}\"", self.url))
    }

    fn sends(&self, path: &str, form: &str, part: &str) -> Outcome {
        self.laptop.ok(&self.post(path, form), part)
    }
}

/// The browsers use a manager that does not lead.
pub(crate) fn people_act_within_their_roles(bed: &Bed) -> Outcome {
    let host = bed.followers(2)?[0].address();
    let url = format!("https://{host}:2378");
    let [ada, root] = ["ada", "root"].map(|name| Person {
        laptop: Laptop(bed),
        name,
        url: url.clone(),
    });
    let (laptop, file) = (Laptop(bed), bed.hosts.dir().join("stack.yml"));
    fs::write(&file, STACK)?;
    for stack in ["shop", "blog"] {
        bed.ok(1, &format!("stack deploy -d -c {} {stack}", file.display()))?;
    }
    bed.ok(1, &format!("swarm update --api-host {host}"))?;
    until("the cluster has an authority", PATIENCE, || {
        Ok(is(bed.types(1, "route ca")?.ok(), true))
    })?;
    laptop.ok(&format!("echo '{}' >root.pem", bed.ok(1, "route ca")?), "")?;
    laptop.soon(
        &ada.curl("/nodes", ""),
        true,
        &format!("200 {url}/login?to=%2Fnodes"),
    )?;

    let token = bed.ok(1, "token create root --grant admin")?;
    root.sends(
        "/login",
        &format!("token={}&to=/access", token.trim()),
        &format!("200 {url}/access"),
    )?;
    let invite = root.post("/access/invitation", "name=ada&grants=operate:shop&expires=1h");
    laptop.ok(&format!("{invite} | grep -o '{url}/invitation#[^<]*' >link"), "")?;
    ada.sees("/invitation", "Accept the invitation")?;
    ada.sends("/invitation", "invitation=$(cat link)", "<strong>ada</strong>")?;
    ada.sends("/invitation", "invitation=$(cat link)", "was used already")?;
    ada.sees("/services", "shop_web")?;
    ada.does_not_see("/services", "blog")?;
    ada.does_not_see("/access", "/revoke")?;
    let call = ada.curl(
        "/rswarm.control.Tokens/WhoAmI",
        "-i -H content-type:application/grpc -d ''",
    );
    laptop.ok(&call, "grpc-status: 16")?;

    services_and_stacks_change(bed, &ada, &root)?;
    let node = format!("/nodes/{}", bed.nodes(1)?["h2"].id);
    ada.sends(&format!("{node}/drain"), "", " 403 ")?;
    root.sends(&format!("{node}/drain"), "", "rswarm node drain h2")?;
    contains(&bed.ok(1, "node ls")?, "Drain")?;
    root.sends(&format!("{node}/activate"), "", "takes tasks again")?;
    equal(
        "a node is drained",
        bed.ok(1, "node ls")?.contains("Drain"),
        false,
    )?;
    ada.sees("/audit?who=ada", "service scale")?;
    ada.does_not_see("/audit", "blog")?;
    root.sees("/audit?who=ada&refused=on", "blog_web")?;

    a_volume_is_restored(bed, &ada, &root)?;
    settings_change_and_objects_go(bed, &ada, &root)?;

    laptop.ok("cp ada stolen", "")?;
    ada.sends("/logout", "", "You are logged out")?;
    laptop.ok("! grep RSWARM ada && cp stolen ada", "")?;
    laptop.soon(&ada.curl("/services", ""), true, "Your session has ended")?;
    let id = bed.ok(1, "token ls -q --no-trunc --filter name=root")?;
    root.sees(&format!("/tokens/{}/revoke", id.trim()), "Revoke: root")?;
    root.sends(&format!("/tokens/{}/revoke", id.trim()), "", "")?;
    laptop.soon(&root.curl("/access", ""), true, "Your session has ended")
}

fn services_and_stacks_change(bed: &Bed, ada: &Person, root: &Person) -> Outcome {
    let spec = || bed.ok(1, "service inspect -f '{{json .Spec}}' shop_web");
    ada.sends("/services/shop_web/restart", "", "so no task restarts")?;
    bed.ok(1, "service update -d --env-add MORE=1 shop_web")?;
    ada.sends(
        "/services/shop_web/rollback",
        "to=1",
        "service rollback --to 1 shop_web",
    )?;
    ada.sends(
        "/services/shop_web/scale",
        "replicas=2",
        "rswarm service scale shop_web=2",
    )?;
    contains(&spec()?, "\"Replicas\":2")?;
    ada.does_not_see("/services/shop_web", "new number of replicas")?;
    ada.sends("/services/shop_web/promote", "", "Nothing was changed")?;
    ada.sends("/services/blog_web/scale", "replicas=2", " 404 ")?;
    ada.does_not_see("/stacks/shop", "/rollback")?;
    ada.sends("/stacks/shop/rollback", "to=1", " 403 ")?;
    root.sees("/stacks/shop/rollback?to=1", "replicas: 2 → 0")?;
    root.sends("/stacks/shop/rollback", "to=1&index=1", "Read the new plan")?;
    contains(&spec()?, "\"Replicas\":2")?;
    bed.runs(1, "shop_web", 2)?;
    ada.sends(
        "/services/shop_web/restart",
        "",
        "The restart of shop_web has begun",
    )?;
    contains(&spec()?, "\"ForceUpdate\":1")?;
    contains(&spec()?, "KEY=hunter2")?;
    root.sends("/stacks/shop/rollback", "to=1", "The rollback of shop has begun")?;
    contains(&spec()?, "\"Replicas\":0")
}

fn a_volume_is_restored(bed: &Bed, ada: &Person, root: &Person) -> Outcome {
    bed.ok(
        1,
        "service create -d -q --name lone --stop-grace-period 1s --mount src=data,dst=/data web:v1",
    )?;
    bed.runs(1, "lone", 1)?;
    root.sees("/services/lone", "/volumes/data")?;
    ada.sees("/volumes/data", " 404 ")?;
    root.sees("/volumes/data/move", "New node")?;
    root.sends(
        "/volumes/data/move",
        "from=elsewhere",
        "since you opened this form",
    )?;
    root.sends("/volumes/data/promote", "confirm=date", "Type the name")?;
    bed.ok(1, "volume snapshot data first")?;
    root.sees("/volumes/data/history", "/restore?id=first")?;
    root.sends("/volumes/data/restore", "id=first&confirm=date", "Type the name")?;
    let restore = root.post("/volumes/data/restore", "id=first&confirm=data");
    root.laptop
        .ok(&format!("{restore} | grep -o 'work=[0-9]*&of=data' >work"), "")?;
    root.laptop.soon(
        &root.curl("/volumes/data", "-G -d @work"),
        true,
        "Restored data from first",
    )?;
    a_backup_is_restored(bed, root)
}

/// The link has restic's ID, but the form and the result name the backup as the history does.
fn a_backup_is_restored(bed: &Bed, root: &Person) -> Outcome {
    let folder = bed.hosts.dir().display();
    std::fs::write(format!("{folder}/restic.env"), "RESTIC_PASSWORD=test")?;
    bed.ok(1, &format!("secret create restic {folder}/restic.env"))?;
    bed.ok(
        1,
        &format!("volume update data backup.to={folder} backup.secret=restic"),
    )?;
    bed.ok(1, "volume backup data")?;
    let history = root.curl("/volumes/data/history", "");
    root.laptop
        .ok(&format!("{history} | grep -oE 'id=[0-9a-f]{{64}}' >id"), "")?;
    let form = root.curl("/volumes/data/restore", "-G -d @id");
    let name = "grep -oP 'Contents: <strong>\\K[^ ]{9,40}(?=</strong>, made at)'";
    root.laptop.ok(&format!("{form} | {name} >listed"), "")?;
    let restore = root.post("/volumes/data/restore", "$(cat id)&confirm=data");
    root.laptop
        .ok(&format!("{restore} | grep -o 'work=[0-9]*&of=data' >work"), "")?;
    let result = root.curl("/volumes/data", "-G -d @work");
    let says_listed = format!("{result} | grep -F \"Restored data from $(cat listed) \"");
    root.laptop.soon(&says_listed, true, "Restored")?;
    bed.ok(1, "volume update data backup=")?;
    bed.ok(1, "secret rm restic").map(drop)
}

fn settings_change_and_objects_go(bed: &Bed, ada: &Person, root: &Person) -> Outcome {
    ada.sees("/networks", "shop_default")?;
    ada.does_not_see("/networks", "blog")?;
    ada.sees("/networks/shop_default", "shop_web")?;
    ada.sees("/images", "web:v1")?;
    root.sees("/nodes/h1/images", "web:v1")?;
    root.sees("/secrets", "No secrets yet")?;
    root.sees("/configs", "No configs yet")?;
    root.sees("/stacks/shop/source", "hunter2")?;
    ada.sees("/stacks/shop/source", " 403 ")?;

    let form = "variable=KEY&value=other";
    ada.sends("/services/shop_web/change", form, " 403 ")?;
    root.sends(
        "/services/blog_web/change",
        form,
        "environment: {KEY: other}, deploy",
    )?;
    root.sends("/services/lone/change", form, "--env-add KEY=other lone")?;
    let confirmed = format!("{form}&revision=1");
    root.sends(
        "/services/lone/change",
        &confirmed,
        "The update of lone has begun",
    )?;
    contains(&bed.ok(1, "service inspect lone")?, "KEY=other")?;
    root.sends("/services/lone/change", &confirmed, "has begun")?;
    root.sends("/services/lone/change", &format!("{confirmed}&other"), " 409 ")?;

    ada.sends("/stacks/shop/remove", "confirm=shop", " 403 ")?;
    for (path, name) in [("/services/lone/remove", "lone"), ("/stacks/blog/remove", "blog")] {
        root.sends(path, "confirm=shop", "Nothing was changed")?;
        root.sees(path, "name=\"seen\"")?;
        root.sends(path, &format!("confirm={name}&seen=other"), " 409 ")?;
        root.sends(path, &format!("confirm={name}"), "is removed")?;
        equal(name, bed.ok(1, "service ls")?.contains(name), false)?;
    }
    Ok(())
}

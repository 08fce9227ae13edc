//! A pipeline deploys its stack with a token, and gets nothing more until an administrator allows it.

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::laptop::Laptop;
use crate::registry::Registry;

/// The host 3 is a worker, and the pipeline calls a manager that does not lead.
pub(crate) fn deploying_does_not_give_root(bed: &Bed) -> Outcome {
    let laptop = Laptop(bed);
    let registry = Registry::start(bed)?;
    let mut image = "web:v1".to_owned();
    if let Some(registry) = &registry {
        registry.trusted(bed)?;
        bed.settled(2, 1)?;
        registry.until_it_answers(bed)?;
        let address = &registry.address;
        image = format!("{address}/shop/web:1");
        registry.ok(bed, &format!("login -u user -p secret {address}"), &[])?;
        registry.ok(bed, &format!("tag web:v1 {image}"), &[])?;
        registry.ok(bed, &format!("push {image}"), &[])?;
        // Only the login of the stack leads to the image now.
        for host in bed.hosts.all() {
            bed.ok(host.number, "image rm --force web:v1")?;
        }
        bed.ok(1, &format!("image rm {image}"))?;
        let logins = bed.hosts.dir().join("logins");
        laptop.ok(&format!("cp -r {} .docker", logins.display()), "")?;
    }
    let address = bed.followers(2)?[0].address();
    bed.ok(1, &format!("swarm update --api-host {address}"))?;
    let as_user = |grant: &str| -> Result<String, libtest_mimic::Failed> {
        let name = grant.replace(':', "-");
        let token = bed.ok(1, &format!("token create {name} --grant {grant}"))?;
        Ok(format!(
            "RSWARM_SOCKET=https://{address}:2378 RSWARM_TOKEN={} rswarm",
            token.trim()
        ))
    };
    let (ci, operator, blog) = (
        as_user("deploy:shop")?,
        as_user("operate:shop")?,
        as_user("deploy:blog")?,
    );
    laptop.soon(&format!("{ci} auth status"), true, "deploy:shop")?;
    let with_file = |more: &str, command: &str| {
        let web = format!("image: '{image}', volumes: ['data:/data'{more}]");
        format!(
            "echo \"{{services: {{web: {{{web}}}}}, volumes: {{data: {{}}}}}}\" >shop.yml; {command} -c shop.yml"
        )
    };

    let deploy = format!("{ci} stack deploy -d --prune --with-registry-auth shop");
    laptop.ok(&with_file("", &deploy), "shop_web")?;
    equal(
        "the node of the task",
        &*bed.runs(1, "shop_web", 1)?[0].node,
        "h3",
    )?;
    laptop.ok(&with_file("", &format!("{ci} stack diff shop")), "")?;
    if let Some(Registry { address, .. }) = &registry {
        contains(&bed.ok(1, "secret ls")?, "shop_registry-login.")?;
        laptop.ok(&with_file("", &deploy), "")?;
        let refusals = bed.ok(1, "audit --refused")?;
        equal(&refusals, refusals.contains("secret update"), false)?;
        laptop.refused(
            &with_file("", &format!("{blog} stack deploy blog")),
            "allow blog --image",
        )?;
        // No service has this repository, so only the registry refuses `user:wrong`.
        let wrong = format!(r#"{{"auths": {{"{address}": {{"auth": "dXNlcjp3cm9uZw=="}}}}}}"#);
        laptop.refused(
            &format!(
                "mkdir wrong; echo '{wrong}' >wrong/config.json; DOCKER_CONFIG=$PWD/wrong {blog} service create -d --name blog_b \
                 --label com.docker.stack.namespace=blog --no-resolve-image --with-registry-auth {address}/shop/other:1"
            ),
            "a login that may pull the image",
        )?;
        let mistyped = format!("DOCKER_CONFIG=$PWD/wrong {deploy}");
        laptop.refused(&with_file("", &mistyped), "refuses access to shop/web")?;
        let unresolved = format!("{mistyped} --resolve-image never");
        laptop.refused(&with_file("", &unresolved), "cannot replace the login")?;
    }

    bed.ok(2, "policy quota shop --tasks 1")?;
    laptop.refused(
        &format!("{operator} service scale -d shop_web=2"),
        "quota shop --tasks 2",
    )?;
    laptop.refused(&format!("{ci} policy quota shop --tasks 2"), "admin")?;
    laptop.ok(&format!("{ci} policy quota shop"), "shop_web counts 1 task")?;
    let plan = with_file("", &format!("{ci} stack plan shop"));
    laptop.refused(
        &plan.replace("image: ", "deploy: {replicas: 2}, image: "),
        "E_QUOTA",
    )?;
    bed.ok(2, "policy quota shop --tasks none")?;

    let command = "rswarm policy allow shop --bind /usr/share:ro";
    let bind = ", '/usr/share:/share:ro'";
    laptop.refused(&with_file(bind, &format!("{ci} stack diff shop")), command)?;
    laptop.refused(&with_file(bind, &deploy), command)?;
    laptop.refused(&format!("{ci} policy allow shop --everything"), "admin")?;
    bed.ok(2, command.trim_start_matches("rswarm "))?;
    laptop.ok(&format!("{ci} policy ls"), "--bind /usr/share:ro")?;
    laptop.refused(&format!("{blog} policy inspect shop"), "E_ROLE")?;
    laptop.ok(&with_file(bind, &deploy), "shop_web")?;

    contains(
        &bed.types(1, "policy deny shop --all")?.all(),
        "shop_web needs --bind",
    )?;
    laptop.refused(&format!("{ci} service update -d --env-add A=1 shop_web"), command)?;
    laptop.ok(
        &format!("{operator} service update -d --force shop_web"),
        "shop_web",
    )?;
    laptop.refused(
        &format!("{operator} service scale -d shop_web=101"),
        "--tasks 101",
    )?;
    laptop.refused(&format!("{blog} service rm shop_web"), "not found")?;

    // The managers know nothing about the stack that has left this volume behind.
    bed.ok(
        3,
        "volume create --label com.docker.stack.namespace=blog_db blog_db_data",
    )?;
    bed.ok(1, "policy allow blog --image '*'")?;
    let create =
        "service create -d --name blog_a --label com.docker.stack.namespace=blog --restart-condition none";
    laptop.ok(
        &format!("{blog} {create} --mount src=blog_db_data,dst=/data --with-registry-auth {image}"),
        "",
    )?;
    until("the node refuses the volume", PATIENCE, || {
        let tasks = bed.ok(1, "service ps --no-trunc blog_a")?;
        Ok(is(
            tasks.contains("policy allow blog --volume blog_db_data"),
            true,
        ))
    })
    .map(drop)
}

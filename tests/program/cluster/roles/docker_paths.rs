//! The table of all paths of the Docker Engine API: each user asks for each one, for the own and for the foreign stack.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use libtest_mimic::Failed;
use model::access::Role;

use super::team::{Needs, Team, USERS, leak};
use crate::bed::{Outcome, equal};

/// Each row has: the least role (`:in` the stack of the object, `:any` stack, or `:all` stacks), the status of a permitted request (`-`:
/// each but a refusal), the method, the route, the parameter with the query, and a body. `$S` is the stack, `$T` its task, `$C` the
/// container of the task, and `$E` a prepared process. Where only administrators may, they aim at objects that do not exist.
const TABLE: &str = r#"
read:any    200 GET /_ping
read:any    200 GET /version
read:any    200 GET /info
read:any    200 GET /plugins
read:any    404 GET /plugins/{name}/json a
read:any    200 GET /swarm
admin:all   -   POST /swarm/init - {"ListenAddr":"0.0.0.0"}
admin:all   -   POST /swarm/join - {"ListenAddr":"0.0.0.0","RemoteAddrs":["localhost:1"],"JoinToken":"a"}
admin:all   -   POST /swarm/leave
admin:all   -   POST /swarm/update ?version=1 {}
admin:all   -   POST /swarm/unlock - {"UnlockKey":"a"}
admin:all   200 GET /swarm/unlockkey
read:any    200 GET /services
deploy:in   201 POST /services/create - {"Name":"$S_$U","Labels":{"com.docker.stack.namespace":"$S"},"Mode":{"Replicated":{"Replicas":0}},"TaskTemplate":{"ContainerSpec":{"Image":"web:v1"}}}
read:in     200 GET /services/{id} $S_web
deploy:in   -   POST /services/{id}/update $S_idle?version=1 {"Name":"$S_idle","TaskTemplate":{"ContainerSpec":{"Image":"web:v1"}}}
deploy:in   200 DELETE /services/{id} $S_$U
operate:in  200 GET /services/{id}/logs $S_web?stdout=1
read:any    200 GET /tasks
read:in     200 GET /tasks/{id} $T
operate:in  200 GET /tasks/{id}/logs $T?stdout=1
read:any    200 GET /nodes
read:any    200 GET /nodes/{id} h3
admin:all   -   POST /nodes/{id}/update h3?version=1 {"Role":"worker","Availability":"active"}
admin:all   -   DELETE /nodes/{id} h3
read:any    200 GET /secrets
deploy:in   201 POST /secrets/create - {"Name":"$S_$U","Labels":{"com.docker.stack.namespace":"$S"},"Data":"YQ=="}
read:in     200 GET /secrets/{id} $S_key
deploy:in   -   POST /secrets/{id}/update $S_key?version=1 {"Name":"$S_key"}
deploy:in   400 DELETE /secrets/{id} $S_key
read:any    200 GET /configs
deploy:in   201 POST /configs/create - {"Name":"$S_$U","Labels":{"com.docker.stack.namespace":"$S"},"Data":"YQ=="}
read:in     200 GET /configs/{id} $S_page
deploy:in   -   POST /configs/{id}/update $S_page?version=1 {"Name":"$S_page"}
deploy:in   400 DELETE /configs/{id} $S_page
read:any    200 GET /networks
deploy:in   201 POST /networks/create - {"Name":"$S_$U","Driver":"overlay","Labels":{"com.docker.stack.namespace":"$S"}}
admin:all   -   POST /networks/create - {"Name":"local"}
read:in     200 GET /networks/{id} $S_default
deploy:in   -   DELETE /networks/{id} $S_default
admin:all   -   POST /networks/{id}/connect $S_default {"Container":"$C"}
admin:all   -   POST /networks/{id}/disconnect $S_default {"Container":"$C"}
admin:all   200 POST /networks/prune
read:any    200 GET /volumes
admin:all   201 POST /volumes/create - {"Name":"other"}
read:in     200 GET /volumes/{name} $S_data
deploy:in   409 DELETE /volumes/{name} $S_data
admin:all   200 POST /volumes/prune
read:any    200 GET /containers/json
admin:all   -   POST /containers/create - {"Image":"web:v1"}
admin:all   -   DELETE /containers/{id} $C
read:in     200 GET /containers/{id}/json $C
admin:all   -   POST /containers/{id}/start $C
admin:all   -   POST /containers/{id}/stop $C
admin:all   -   POST /containers/{id}/restart $C
admin:all   -   POST /containers/{id}/kill $C
admin:all   -   POST /containers/{id}/pause $C
admin:all   -   POST /containers/{id}/unpause $C
admin:all   -   POST /containers/{id}/rename $C?name=other
admin:all   -   POST /containers/{id}/update $C {}
admin:all   -   POST /containers/{id}/attach $C?stream=1&stdout=1
admin:all   -   GET /containers/{id}/attach/ws $C
admin:all   -   POST /containers/{id}/resize $C?h=1&w=1
admin:all   -   POST /containers/{id}/wait $C
admin:all   200 POST /containers/prune
operate:in  200 GET /containers/{id}/logs $C?stdout=1
read:in     200 GET /containers/{id}/stats $C?stream=0&one-shot=1
read:in     200 GET /containers/{id}/top $C
deploy:in   200 GET /containers/{id}/changes $C
deploy:in   200 GET /containers/{id}/export $C
deploy:in   200 GET /containers/{id}/archive $C?path=/www
deploy:in   200 HEAD /containers/{id}/archive $C?path=/www
deploy:in   -   PUT /containers/{id}/archive $C?path=/www
deploy:in   201 POST /containers/{id}/exec $C {"Cmd":["sleep","0"]}
admin:all   -   POST /containers/{id}/exec $C {"Cmd":["sleep","0"],"Privileged":true}
deploy:in   200 GET /exec/{id}/json $E
deploy:in   -   POST /exec/{id}/resize $E?h=1&w=1
deploy:in   -   POST /exec/{id}/start $E {"Detach":true}
read:any    200 GET /events ?since=1&until=$N
read:all    200 GET /system/df
read:any    200 GET /images/json
read:all    200 GET /images/{*path} web:v1/json
admin:all   200 GET /images/{*path} web:v1/history
admin:all   -   GET /images/get ?names=none
admin:all   -   GET /images/search ?term=localhost:1/a
admin:all   -   POST /images/create ?fromImage=localhost:1/a
admin:all   -   POST /images/load
admin:all   -   POST /images/{*path} none/tag?repo=other
admin:all   -   DELETE /images/{*path} none
admin:all   200 POST /images/prune
admin:all   -   POST /commit ?container=$C
admin:all   -   POST /auth - {"username":"a","password":"b","serveraddress":"localhost:1"}
admin:all   -   GET /distribution/{*path} localhost:1/a/json
admin:all   -   POST /build
admin:all   200 POST /build/prune
admin:all   -   POST /grpc
admin:all   -   POST /session
"#;

/// Adds the method and the path of each route in the source files below a folder.
fn routes_in(folder: &Path, found: &mut BTreeSet<String>) -> Outcome {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            routes_in(&path, found)?;
            continue;
        }
        let source = std::fs::read_to_string(&path)?;
        let source = source
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        for rest in source
            .split(".route(")
            .skip(1)
            .filter(|_| !path.ends_with("tests.rs"))
        {
            let mut depth = 1;
            let is_inside = |c: &char| {
                depth += i32::from(*c == '(') - i32::from(*c == ')');
                depth > 0
            };
            let arguments: String = rest.chars().take_while(is_inside).collect();
            let Some((route, handlers)) = arguments.trim().strip_prefix('"').and_then(|a| a.split_once('"'))
            else {
                continue;
            };
            let methods = ["get", "head", "put", "post", "delete"].into_iter();
            let mut methods = methods
                .filter(|method| handlers.contains(&format!("{method}(")))
                .peekable();
            // A function makes the handlers of the prunes.
            let other = methods.peek().is_none().then_some("post");
            found.extend(
                methods
                    .chain(other)
                    .map(|method| format!("{} {route}", method.to_uppercase())),
            );
        }
    }
    Ok(())
}

/// Sends requests over one connection with the certificate of a user, and returns the status and the body of each answer.
fn ask(
    team: &Team<'_>,
    user: usize,
    requests: &[(String, String, String)],
) -> Result<Vec<(String, String)>, Failed> {
    let mut config = String::new();
    for (method, path, body) in requests {
        let method = if method == "HEAD" {
            "head".into()
        } else {
            format!("request = {method}")
        };
        writeln!(
            config,
            "next\n{method}\nurl = \"{}/v1.47{path}\"\nno-alpn\ngloboff\nmax-time = 30",
            team.url
        )?;
        writeln!(
            config,
            "cacert = {user}/ca.pem\ncert = {user}/cert.pem\nkey = {user}/key.pem"
        )?;
        writeln!(config, "write-out = \"<status>%{{http_code}}</status>\"")?;
        if !body.is_empty() {
            writeln!(
                config,
                "header = \"Content-Type: application/json\"\ndata = {body}"
            )?;
        }
    }
    std::fs::write(team.dir.join("requests"), config.trim_start_matches("next\n"))?;
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-K", "requests"])
        .current_dir(&team.dir)
        .env_clear();
    let said = team.outside(|| curl.output())??;
    let text = String::from_utf8_lossy(&said.stdout);
    let answers = text
        .split("</status>")
        .filter_map(|answer| answer.rsplit_once("<status>"));
    let answers: Vec<_> = answers
        .map(|(body, status)| (status.to_owned(), body.to_owned()))
        .collect();
    equal(
        &String::from_utf8_lossy(&said.stderr),
        answers.len(),
        requests.len(),
    )?;
    Ok(answers)
}

/// The values of `$T`, `$C` and `$E` for a stack.
fn objects(team: &Team<'_>, stack: &str) -> Result<[String; 3], Failed> {
    let task = team.task(stack, team.entry)?;
    let container = task.parse::<model::TaskId>()?.container_id();
    let create = (
        "POST".into(),
        format!("/containers/{container}/exec"),
        r#"{"Cmd":["sleep","0"]}"#.into(),
    );
    let (_, created) = ask(team, USERS.len() - 1, &[create])?.remove(0);
    let exec = created
        .split('"')
        .nth(3)
        .ok_or_else(|| format!("no process: {created}"))?;
    Ok([task, container, exec.to_owned()])
}

fn deploying_user() -> Result<usize, &'static str> {
    USERS
        .iter()
        .position(|user| *user == "deploy:shop")
        .ok_or("no user deploys")
}

fn tasks_of_other_nodes_are_reached(team: &Team<'_>) -> Outcome {
    let user = deploying_user()?;
    let container = team.task("shop", 3)?.parse::<model::TaskId>()?.container_id();
    let paths = [
        "/containers/json".to_owned(),
        format!("/containers/{container}/json"),
    ];
    for (status, body) in ask(
        team,
        user,
        &paths.map(|path| ("GET".to_owned(), path, String::new())),
    )? {
        equal(&body, (&*status, body.contains(&container)), ("200", true))?;
    }
    Ok(())
}

/// Libraries get the settings with empty join tokens, which `docker swarm join-token` would print.
fn the_docker_command_gets_no_empty_join_token(team: &Team<'_>) -> Outcome {
    let user = deploying_user()?;
    let mut curl = Command::new("curl");
    curl.args("-sS -m 30 --no-alpn -A Docker-Client/28 -w %{http_code}".split(' '))
        .args("--cacert ca.pem --cert cert.pem --key key.pem".split(' '))
        .arg(format!("{}/v1.47/swarm", team.url))
        .current_dir(team.dir.join(user.to_string()))
        .env_clear();
    let said = team.outside(|| curl.output())??;
    equal(&format!("{said:?}"), said.stdout.ends_with(b"403"), true)
}

pub(super) fn check(team: &Team<'_>) -> Outcome {
    let rows: Vec<Vec<&str>> = TABLE
        .trim()
        .lines()
        .map(|row| row.split_whitespace().collect())
        .collect();
    let mut routes = BTreeSet::new();
    routes_in(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/engine-api/src"),
        &mut routes,
    )?;
    let listed: BTreeSet<String> = rows.iter().map(|row| row[2..4].join(" ")).collect();
    equal(
        "routes without a row, or rows without a route",
        &routes ^ &listed,
        BTreeSet::new(),
    )?;
    for (number, user) in USERS.into_iter().enumerate() {
        team.ok(user, &format!("auth docker-context --folder {number}"))?;
    }
    let (shop, blog) = (objects(team, "shop")?, objects(team, "blog")?);
    tasks_of_other_nodes_are_reached(team)?;
    the_docker_command_gets_no_empty_join_token(team)?;
    let now = std::time::UNIX_EPOCH.elapsed()?.as_secs().to_string();
    let mut wrong = 0;
    // The administrator comes first, so that no other user may get what was kept for him.
    for (number, user) in USERS.into_iter().enumerate().rev() {
        let (mut cases, mut requests) = (Vec::new(), Vec::new());
        for row in &rows {
            let (role, scope) = row[0].split_once(':').ok_or("a row has no scope")?;
            let role =
                (Role::ALL.into_iter().find(|known| known.as_str() == role)).ok_or("a row has no role")?;
            let needs = match scope {
                "in" => Needs::In(role),
                "any" => Needs::Any(role),
                _ => Needs::All(role),
            };
            for (stack, is_permitted) in needs.cases(user) {
                let [task, container, exec] = if stack == "shop" { &shop } else { &blog };
                let container = if is_permitted && role == Role::Admin {
                    "none"
                } else {
                    container
                };
                let values = [
                    ("$S", stack),
                    ("$T", task),
                    ("$C", container),
                    ("$E", exec),
                    ("$N", &now),
                    ("$U", &user[..2]),
                ];
                let field = |at: usize| {
                    let text = row
                        .get(at)
                        .filter(|text| **text != "-")
                        .unwrap_or(&"")
                        .to_string();
                    values
                        .iter()
                        .fold(text, |text, (name, value)| text.replace(name, value))
                };
                let given = field(4);
                let (parameter, query) = given.split_at(given.find('?').unwrap_or(given.len()));
                let parts = row[3]
                    .split('/')
                    .map(|part| if part.starts_with('{') { parameter } else { part });
                requests.push((field(2), Vec::from_iter(parts).join("/") + query, field(5)));
                cases.push((needs, is_permitted, row[1]));
            }
        }
        let answers = ask(team, number, &requests)?;
        for (((needs, is_permitted, wanted), (method, path, _)), (status, body)) in
            cases.into_iter().zip(&requests).zip(answers)
        {
            let is_refusal = status == "403" || status == "404" && matches!(needs, Needs::In(_));
            let is_wanted =
                status == wanted || wanted == "-" && !is_refusal && !["000", "401"].contains(&&*status);
            let leak = leak(user, &body).filter(|_| is_permitted);
            if leak.is_some() || !if is_permitted { is_wanted } else { is_refusal } {
                println!(
                    "    {method} {path} of {user}: {status}, leak {leak:?}: {}",
                    format!("{body:.160}").escape_debug()
                );
                wrong += 1;
            }
        }
    }
    equal("wrong answers to Docker's clients", wrong, 0)
}

//! The Docker Engine API of a daemon: requests as Docker's clients send them, the docker command itself, and Docker's package for Python.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Command;

use libtest_mimic::Failed;
use serde_json::{Value, json};

use crate::check::{contains, equal};
use crate::wait::{PATIENCE, until};
use crate::{Host, clients};

/// Sends a request and returns the status, the headers, and the body as JSON.
pub(super) fn call(
    host: &Host,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> Result<(u16, String, Value), Failed> {
    call_at(&host.path("docker.sock"), method, path, body)
}

/// As [`call`], at any socket.
pub(super) fn call_at(
    socket: &std::path::Path,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> Result<(u16, String, Value), Failed> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let body = body.map(Value::to_string).unwrap_or_default();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or("the answer has no body")?;
    let status = head
        .split(' ')
        .nth(1)
        .ok_or("the answer has no status")?
        .parse()?;
    Ok((
        status,
        head.to_owned(),
        serde_json::from_str(body).unwrap_or(Value::Null),
    ))
}

/// Requests that clients send in forms of their own, and those that are refused.
pub(super) fn requests(host: &mut Host) -> Result<(), Failed> {
    let (status, head, _) = call(host, "GET", "/_ping", None)?;
    equal(status, 200)?;
    contains(&head, "swarm: active/manager")?;
    contains(&head, "api-version: 1.51")?;

    // Keys in other cases, unknown keys, and a null are no errors for Docker.
    let spec = json!({
        "name": "web", "Unknown": 1, "Labels": null,
        "TaskTemplate": {"ContainerSpec": {"Image": "web:v1", "HealthCheck": {"Test": ["NONE"]}}, "ForceUpdate": 0},
        "Mode": {"Replicated": {"Replicas": 2}},
    });
    let (status, _, created) = call(host, "POST", "/v1.43/services/create", Some(&spec))?;
    equal(status, 201)?;
    let id = created["ID"].as_str().ok_or("no ID")?;
    equal(call(host, "POST", "/services/create", Some(&spec))?.0, 409)?;

    // Both forms of filters find the service.
    for filters in ["{%22name%22:{%22web%22:true}}", "{%22name%22:[%22web%22]}"] {
        let (status, _, found) = call(
            host,
            "GET",
            &format!("/v1.24/services?filters={filters}&status=true"),
            None,
        )?;
        equal((status, found[0]["ID"].as_str()), (200, Some(id)))?;
        equal(&found[0]["ServiceStatus"]["DesiredTasks"], &json!(2))?;
    }

    // An update needs the present version, and keeps what Docker does not know.
    host.types("service update -d -q --ready-cmd true web")?;
    // The rollout writes the service too, which gives it a new version.
    until("the service is updated", || {
        let (_, _, service) = call(host, "GET", "/services/web", None)?;
        let version = service["Version"]["Index"].as_u64().ok_or("no version")?;
        let mut changed = service["Spec"].clone();
        changed["Mode"]["Replicated"]["Replicas"] = json!(1);
        if let Some(container) = changed["TaskTemplate"]["ContainerSpec"].as_object_mut() {
            container.remove("Readiness");
        }
        let update = |version: u64| {
            let path = format!("/services/web/update?version={version}");
            let (status, _, error) = call(host, "POST", &path, Some(&changed))?;
            let message = error["message"].as_str().unwrap_or_default().to_owned();
            Ok::<_, Failed>((status, message))
        };
        let (status, message) = update(version - 1)?;
        equal(status, 500)?;
        contains(&message, "update out of sequence")?;
        let (status, message) = update(version)?;
        if status != 200 {
            contains(&message, "update out of sequence")?;
        }
        Ok(status == 200)
    })?;
    let (_, _, service) = call(host, "GET", "/services/web", None)?;
    equal(&service["Spec"]["Mode"]["Replicated"]["Replicas"], &json!(1))?;
    equal(
        &service["Spec"]["TaskTemplate"]["ContainerSpec"]["Readiness"]["Test"],
        &json!(["CMD-SHELL", "true"]),
    )?;

    for (method, path, body, status, message) in [
        ("GET", "/v1.20/info", None, 400, "client version 1.20 is too old"),
        ("GET", "/v1.99/info", None, 400, "client version 1.99 is too new"),
        ("GET", "/services/missing", None, 404, "missing"),
        ("GET", "/services?filters=web", None, 400, "invalid filter"),
        (
            "GET",
            "/services?filters={%22color%22:[%22red%22]}",
            None,
            400,
            "color",
        ),
        ("POST", "/session", None, 400, "changes to HTTP/2"),
        (
            "POST",
            "/services/create",
            Some(json!({"Mode": "global"})),
            400,
            "Mode",
        ),
        ("POST", "/services/web/update", Some(json!({})), 400, "version"),
    ] {
        let (got, _, error) = call(host, method, path, body.as_ref())?;
        equal((path, got), (path, status))?;
        contains(error["message"].as_str().unwrap_or_default(), message)?;
    }
    equal(call(host, "DELETE", &format!("/services/{id}"), None)?.0, 200)?;
    small_fields(host)
}

/// Fields of inspections that few clients read, and the settings behind them.
fn small_fields(host: &Host) -> Result<(), Failed> {
    let create = |name: &str, mut body: Value| {
        body["Image"] = json!("base");
        call(
            host,
            "POST",
            &format!("/containers/create?name={name}"),
            Some(&body),
        )
    };
    let other = host.types("run -d --name other -e GONE=1 web:v1")?;
    host.types("commit -c 'VOLUME /declared' other base")?;
    host.types("network create --driver bridge lab")?;
    let shared = json!(format!("container:{}", other.trim()));
    let (name, folder) = ("container:other", host.path("").display().to_string());
    let sharing = json!({"Env": ["GONE"], "Cmd": ["sh", "-c", "echo ${GONE-unset}; ls -d /relative"], "Volumes": {"relative": {}}, "HostConfig": {
        "NetworkMode": name, "PidMode": name, "IpcMode": name, "Isolation": "default", "VolumeDriver": "local",
        "Binds": ["one:/one", "two:/two:ro,z", format!("{folder}:/bound")],
    }});
    equal(create("sharing", sharing)?.0, 201)?;
    host.types("rename other renamed")?;
    equal(host.types("start -a sharing")?.as_str(), "unset\n/relative\n")?;

    // Only the default network needs the linked container.
    let (status, _, error) = create("linked", json!({"HostConfig": {"Links": ["later:db"]}}))?;
    equal(
        (status, &error["message"]),
        (
            400,
            &json!("could not get container for later: No such container: later"),
        ),
    )?;
    let (_, _, made) = create(
        "linked",
        json!({"HostConfig": {"Links": ["later:db"], "NetworkMode": "lab"}}),
    )?;
    equal(made["Warnings"].to_string().contains("later"), false)?;
    let link = |link: &str| json!({"Container": "linked", "EndpointConfig": {"Links": [link]}});
    equal(
        call(
            host,
            "POST",
            "/networks/bridge/connect",
            Some(&link("renamed:alias")),
        )?
        .0,
        200,
    )?;
    host.types("start linked")?;
    let resolves = |alias: &str, name: &str| -> Result<(), Failed> {
        let address = host.types(&format!("exec {name} busybox hostname -i"))?;
        let answer = host.types(&format!("exec linked busybox nslookup -type=a {alias}."))?;
        contains(&answer, address.trim())
    };
    resolves("alias", "renamed")?;
    host.types("run -d --name later --network lab web:v1")?;
    resolves("db", "later")?;
    host.types("rm -f later")?;
    host.types("network disconnect bridge linked")?;
    equal(
        call(
            host,
            "POST",
            "/networks/bridge/connect",
            Some(&link("renamed:late")),
        )?
        .0,
        200,
    )?;
    resolves("late", "renamed")?;

    let parent = call(host, "GET", "/images/web:v1/json", None)?.2["Id"].take();
    let (sharing, linked) = ("/containers/sharing/json", "/containers/linked/json");
    for (path, field, expected) in [
        (sharing, "/HostConfig/NetworkMode", shared.clone()),
        (sharing, "/HostConfig/PidMode", shared.clone()),
        (sharing, "/HostConfig/IpcMode", shared),
        (sharing, "/HostConfig/Isolation", json!("default")),
        (sharing, "/HostConfig/VolumeDriver", json!("local")),
        (sharing, "/HostConfig/Mounts", json!([])),
        (sharing, "/HostConfig/CapAdd", Value::Null),
        (sharing, "/Mounts/0/Mode", json!("z")),
        (sharing, "/Mounts/1/Mode", json!("ro,z")),
        (sharing, "/Mounts/2/Destination", json!("/relative")),
        (sharing, "/Mounts/2/Mode", json!("")),
        (sharing, "/Mounts/3/Destination", json!("/declared")),
        (sharing, "/Mounts/4/Propagation", json!("rprivate")),
        (
            linked,
            "/NetworkSettings/Networks/lab/Links",
            json!(["later:db", "renamed:alias", "renamed:late"]),
        ),
        (linked, "/NetworkSettings/Networks/lab/IPAMConfig", Value::Null),
        ("/images/base/json", "/Parent", parent),
        ("/info", "/Debug", json!(false)),
        ("/swarm", "/Spec/Raft/SnapshotInterval", json!(10_000)),
        ("/networks/lab?scope=local", "/Name", json!("lab")),
        (
            "/networks/lab?scope=swarm",
            "/message",
            json!("network lab not found"),
        ),
        (
            "/networks/lab?scope=global",
            "/message",
            json!("network lab not found"),
        ),
    ] {
        let (_, _, shown) = call(host, "GET", path, None)?;
        equal(
            (path, field, shown.pointer(field)),
            (path, field, Some(&expected)),
        )?;
    }
    contains(
        &call(host, "GET", sharing, None)?.2["Config"]["Env"].to_string(),
        "\"GONE\"",
    )?;
    host.types("rm -f -v linked sharing renamed")?;
    host.types("network rm lab").map(drop)
}

/// The docker command deploys a stack, shows it, changes it and removes it.
pub(super) fn docker_command(host: &mut Host) -> Result<(), Failed> {
    let docker = |line: &str| clients::run(host, Command::new("docker").args(line.split(' ')));
    host.file("key", "hidden")?;
    host.file(
        "stack.yml",
        "services:\n  web:\n    image: web:v1\n    networks: [back]\n    secrets: [key]\n    deploy: {replicas: 2, update_config: {monitor: 1s}}\n\
         networks: {back: {}}\nsecrets: {key: {file: ./key}}\n",
    )?;
    // Older versions of the command cannot wait here.
    docker("stack deploy --resolve-image never -c stack.yml shop")?;
    until("both tasks run", || {
        Ok(docker("service ls --format {{.Replicas}}")?.trim() == "2/2")
    })?;
    equal(
        docker("service ls --format {{.Name}}={{.Replicas}}")?.trim(),
        "shop_web=2/2",
    )?;
    equal(
        docker("stack ps shop --format {{.CurrentState}}")?
            .matches("Running")
            .count(),
        2,
    )?;
    equal(docker("ps -q")?.lines().count(), 2)?;
    contains(&docker("node ls")?, "Leader")?;
    docker("service update --detach=false --no-resolve-image --image web:v2 shop_web")?;
    equal(
        docker("service inspect shop_web --format {{.UpdateStatus.State}}")?.trim(),
        "completed",
    )?;
    docker("service scale --detach=false shop_web=1")?;
    equal(
        docker("inspect shop_web --format {{.Spec.Mode.Replicated.Replicas}}")?.trim(),
        "1",
    )?;
    docker("network create --driver overlay --attachable joinable")?;
    docker("run -d --name plain web:v1")?;
    for action in ["connect", "disconnect"] {
        docker(&format!("network {action} joinable plain"))?;
    }
    docker("rm -f plain")?;
    docker("stack rm shop")?;
    equal(docker("service ls -q")?.as_str(), "")?;
    equal(docker("secret ls -q")?.as_str(), "")
}

/// Docker's package for Python manages everything. The tests are written in Python too.
pub(super) fn docker_py(host: &mut Host) -> Result<(), Failed> {
    const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/program/docker_py_test.py");
    let mut python = clients::python();
    python.env("TEST_IMAGE", "web:v1");
    // After a request without an answer, each further test would wait for its own.
    clients::run(
        host,
        python.args(["-Wignore::ResourceWarning", TESTS, "--failfast"]),
    )
    .map(drop)
}

//! Tests of the migration. `swarm.json` has the objects of a real Swarm as its API lists them, without times and most of their state.
//! `UPDATE=1` records `expected.txt`.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;

use super::dump::{JSON_MAX, SwarmDump};
use super::output::{MigrationOutput, output};
use super::{folder, socket};

const SWARM: &str = include_str!("swarm.json");
/// Three of its services as `docker service inspect` shows them, with Docker's defaults.
const WITH_DEFAULTS: &str = include_str!("defaults.json");

fn dump(files: &[&[u8]]) -> Result<SwarmDump, String> {
    let mut dump = SwarmDump::default();
    files.iter().try_for_each(|file| dump.add_file(*file, JSON_MAX))?;
    Ok(dump)
}

fn migrate(files: &[&[u8]]) -> Result<MigrationOutput, String> {
    output(&dump(files)?).map_err(|e| e.message)
}

/// A service in the network of its host.
fn service(name: &str, container: Value, task: Value) -> String {
    let mut spec = json!({"Name": name, "TaskTemplate": task});
    spec["TaskTemplate"]["ContainerSpec"] = client::docker::with(container, [("Image", "box".into())]);
    spec["TaskTemplate"]["Networks"] = json!([{"Target": "h"}]);
    json!([{"ID": name, "Spec": spec}, {"Id": "h", "Name": "host", "IPAM": {}}]).to_string()
}

#[test]
fn a_swarm_with_every_field_gives_the_recorded_files() {
    let output = migrate(&[SWARM.as_bytes()]).unwrap();
    assert_eq!(
        output.stacks.iter().map(|(_, services)| services).sum::<usize>(),
        31
    );
    let shown = output
        .files
        .iter()
        .map(|(name, data)| match std::str::from_utf8(data) {
            Ok(text) => format!("=== {name}\n{text}"),
            Err(_) => format!("=== {name}\n{data:?}\n"),
        });
    let shown: String = shown.collect();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/command/migrate/expected.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &shown).unwrap();
    }
    assert!(shown == std::fs::read_to_string(path).unwrap(), "{shown}");
}

#[test]
fn order_encoding_and_shown_defaults_of_the_input_do_not_matter() {
    let wanted = migrate(&[SWARM.as_bytes()]).unwrap();
    let objects: Vec<Value> = SWARM
        .lines()
        .rev()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let (first, second) = objects.split_at(40);
    let lists =
        format!("\u{feff}{:#}\n\u{feff}{:#}\n[]\n", json!(first), json!(second)).replace('\n', "\r\n");
    let wide: Vec<u8> = lists.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(migrate(&[lists.as_bytes()]).unwrap(), wanted);
    assert_eq!(migrate(&[&wide]).unwrap(), wanted);
    assert_eq!(
        migrate(&[SWARM.as_bytes(), WITH_DEFAULTS.as_bytes()]).unwrap(),
        wanted
    );
}

#[test]
fn each_setting_is_expressed_or_named() {
    let mount = |mount: Value| json!({"Mounts": [client::docker::with(mount, [("Target", "/a".into())])]});
    let constraint = |text: &str| json!({"Placement": {"Constraints": [text]}});
    let none = || json!({});
    let options = json!({"DriverConfig": {"Name": "nas", "Options": {"path": "/{{.Service.Name}}"}}});
    // The container, the task, a part of the file, and a part of the first difference.
    let rows = [
        (
            mount(json!({"Type": "volume", "Source": "v", "VolumeOptions": options})),
            none(),
            "path: /one",
            "",
        ),
        (
            json!({"OomScoreAdj": -5, "OpenStdin": true}),
            none(),
            "oom_score_adj: -5",
            "",
        ),
        (
            json!({"Privileges": {"NoNewPrivileges": true}}),
            none(),
            "no-new-privileges:true",
            "",
        ),
        (
            json!({"Healthcheck": {"StartInterval": 2_000_000}}),
            none(),
            "start_interval: 2ms",
            "",
        ),
        (
            mount(json!({"Type": "volume", "Source": "v", "VolumeOptions": {"Subpath": "p"}})),
            none(),
            "subpath: p",
            "",
        ),
        (
            mount(json!({"Type": "tmpfs", "TmpfsOptions": {"Options": [["exec"], ["uid", "5"]]}})),
            none(),
            "/a:uid=5,exec",
            "",
        ),
        (
            mount(json!({"Type": "bind", "Source": "/b", "BindOptions": {"CreateMountpoint": true}})),
            none(),
            "create_host_path",
            "",
        ),
        (
            json!({"Privileges": {"Seccomp": {"Mode": "unconfined"}}}),
            none(),
            "",
            "seccomp",
        ),
        (
            json!({"User": "u", "Privileges": {"SELinuxContext": {"Type": "spc_t"}}}),
            none(),
            "user: u",
            "SELinuxContext",
        ),
        (
            mount(json!({"Type": "cluster", "Source": "csi"})),
            none(),
            "image: box",
            "Type of the mount /a",
        ),
        (
            json!({"Teleport": {"To": "mars"}, "Idle": false}),
            none(),
            "",
            "TaskTemplate.ContainerSpec.Teleport.To",
        ),
        (json!({"Env": ["PATH"]}), none(), "PATH: null", "has no value"),
        (
            json!({"Secrets": [{"SecretName": "key"}]}),
            none(),
            "external: true",
            "docker secret inspect key",
        ),
        (none(), json!({"Resources": {"SwapBytes": 4096}}), "", "swap"),
        (
            none(),
            constraint("node.id == gone"),
            "",
            "names an id that no node will have",
        ),
        (
            none(),
            json!({"Resources": {"Limits": {"Pids": 5_000_000}}}),
            "",
            "standalone.yml does not deploy",
        ),
    ];
    for (container, task, in_file, difference) in rows {
        let input = service("one", container, task);
        let output = migrate(&[input.as_bytes()]).unwrap();
        let file = String::from_utf8_lossy(&output.files["standalone.yml"]);
        let first = output.differences.first().map_or("", String::as_str);
        assert!(file.contains(in_file), "{input}\n{file}");
        assert!(
            first.contains(difference) && first.is_empty() == difference.is_empty(),
            "{input}\n{first}"
        );
    }
}

#[test]
fn a_new_name_takes_no_name_that_the_swarm_has() {
    let plugin = json!({"ID": "p", "Spec": {"Name": "plugin", "TaskTemplate": {"Runtime": "plugin"}}});
    let in_stack = |name: &str, stack: &str| {
        let labels = json!({"com.docker.stack.namespace": stack});
        json!({"ID": name, "Spec": {"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "box"}}}})
    };
    let input = json!([
        in_stack("standalone_a", "standalone"),
        in_stack("a", "standalone"),
        in_stack("b", "../b"),
        plugin
    ]);
    let output = migrate(&[input.to_string().as_bytes()]).unwrap();
    assert_eq!(
        output.stacks,
        [("standalone.yml".into(), 2), ("standalone-2.yml".into(), 1)]
    );
    assert!(String::from_utf8_lossy(&output.files["report.md"]).contains("- a is standalone_a-2\n"));
    assert_eq!(output.differences.len(), 1, "{:?}", output.differences);
    assert!(output.differences[0].starts_with("service plugin: the whole object is left out"));
}

#[test]
fn bad_input_is_refused_with_its_cause() {
    let services: String = SWARM
        .lines()
        .filter(|line| line.contains("TaskTemplate"))
        .collect();
    let deep = "[".repeat(1000);
    let rows: [(&[u8], &str); 8] = [
        (&SWARM.as_bytes()[..100], "the JSON is cut off at line 1"),
        (b"ID:\t\tabc\nName:\t\tweb\n", "without --pretty"),
        (b"[\"\xff\"]", "neither UTF-8 nor UTF-16"),
        (
            br#"[{"Id": "1", "Name": "/web.1", "State": {}}]"#,
            "/web.1 is no service, network",
        ),
        (b"[7]", "a value is no service"),
        (deep.as_bytes(), "this is no JSON"),
        (b"[]", "there is no service to write"),
        (
            services.as_bytes(),
            "add the output of `docker network inspect 1lluu14",
        ),
    ];
    for (input, wanted) in rows {
        let error = migrate(&[input]).unwrap_err();
        assert!(error.contains(wanted), "{error}");
    }
    assert!(SwarmDump::default().add_file(&b"[]"[..], 2).is_ok());
    assert!(
        SwarmDump::default()
            .add_file(&b"[] "[..], 2)
            .unwrap_err()
            .contains("more than 2 bytes")
    );
    let error = SwarmDump::from_files(&["/absent/swarm.json".into()]).unwrap_err();
    assert!(
        error.message.starts_with("read /absent/swarm.json: "),
        "{error:?}"
    );
}

#[test]
fn files_are_private_and_never_overwritten() {
    let temporary = tempfile::tempdir().unwrap();
    let path = |name: &str| temporary.path().join("stacks").join(name);
    let files = |names: &[&str], data: &[u8]| -> BTreeMap<String, Vec<u8>> {
        names
            .iter()
            .map(|name| (name.to_string(), data.to_vec()))
            .collect()
    };
    folder::write(&path(""), &files(&["configs/a", "shop.yml"], b"first")).unwrap();
    let mode = |name| path(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(
        ["configs/a", "shop.yml", "secrets"].map(mode),
        [0o600, 0o600, 0o700]
    );

    let error = folder::write(&path(""), &files(&["blog.yml", "shop.yml"], b"second")).unwrap_err();
    assert!(error.message.contains("shop.yml exists already"), "{error:?}");
    assert_eq!(std::fs::read(path("shop.yml")).unwrap(), b"first");
    assert!(!path("blog.yml").exists());
}

/// A socket that answers the path of each GET request with the text of a whole HTTP reply.
fn docker(folder: &Path, answer: impl Fn(&str) -> String + Send + 'static) -> PathBuf {
    let path = folder.join("docker.sock");
    let listener = UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                assert!(stream.read_line(&mut request).await.unwrap() > 0);
            }
            let reply = answer(request.strip_prefix("GET /").unwrap().split(' ').next().unwrap());
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    path
}

fn reply(status: u16, body: &Value) -> String {
    format!("HTTP/1.1 {status} Any\r\n\r\n{body}")
}

#[tokio::test]
async fn the_socket_gives_the_same_as_saved_output() {
    let (folder, saved) = (tempfile::tempdir().unwrap(), dump(&[SWARM.as_bytes()]).unwrap());
    let wanted = output(&saved).unwrap();
    let path = docker(folder.path(), move |path| {
        let list = |all: &BTreeMap<String, Value>| -> Value {
            let is_listed = |json: &&Value| json["Labels"]["com.docker.swarm.predefined"].is_null();
            all.values().filter(is_listed).cloned().collect()
        };
        // Docker 23 added this field to tasks.
        let task = |task: &Value| client::docker::with(task.clone(), [("Volumes", Value::Null)]);
        let body = match path {
            "info" => json!({"Swarm": {"LocalNodeState": "active", "ControlAvailable": true}}),
            "services" => list(&saved.services),
            "tasks" => saved.tasks.values().map(task).collect(),
            "networks" => list(&saved.networks),
            "configs" => list(&saved.configs),
            "secrets" => list(&saved.secrets),
            "nodes" => list(&saved.nodes),
            "volumes" => json!({"Volumes": list(&saved.volumes)}),
            network => saved.networks[network.strip_prefix("networks/").unwrap()].clone(),
        };
        reply(200, &body)
    });
    assert_eq!(output(&socket::read(&path).await.unwrap()).unwrap(), wanted);
}

#[tokio::test]
async fn a_socket_without_a_manager_is_refused_with_the_way_out() {
    let state = |state: &str| {
        reply(
            200,
            &json!({"Swarm": {"LocalNodeState": state, "RemoteManagers": [{"Addr": "h1:2377"}]}}),
        )
    };
    let rows = [
        (state("inactive"), "this Docker is in no Swarm"),
        (
            state("active"),
            "this node is a worker: run the command on a manager (h1:2377)",
        ),
        (state("locked"), "docker swarm unlock"),
        (state("pending"), "in the state pending"),
        (
            reply(503, &json!({"message": "no leader"})),
            "GET /info: 503 Service Unavailable: no leader",
        ),
        ("HTTP/1.1 200 OK\r\n\r\n{\"Swarm\":".into(), "is no JSON"),
        (
            "SSH-2.0\r\n".into(),
            "check that this is the socket of a running Docker",
        ),
    ];
    for (answer, wanted) in rows {
        let folder = tempfile::tempdir().unwrap();
        let error = socket::read(&docker(folder.path(), move |_| answer.clone()))
            .await
            .unwrap_err();
        assert!(error.message.contains(wanted), "{error:?}");
    }
    let folder = tempfile::tempdir().unwrap();
    let error = socket::read(&folder.path().join("absent")).await.unwrap_err();
    assert!(
        error.message.contains("absent: no Docker answers there"),
        "{error:?}"
    );
    // No mode keeps root from a socket, and tests may run as root.
    let denied = socket::connect_error(&std::io::ErrorKind::PermissionDenied.into());
    assert!(denied.contains("join the group docker"), "{denied}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_socket_ends_the_command() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("docker.sock");
    let _listener = UnixListener::bind(&path).unwrap();
    let error = socket::read(&path).await.unwrap_err();
    assert!(error.message.contains("GET /info: no reply in 60 s"), "{error:?}");
}

#[test]
fn an_address_names_a_unix_socket() {
    for (address, wanted) in [
        ("", Some("/var/run/docker.sock")),
        ("unix:///run/d.sock", Some("/run/d.sock")),
        ("d.sock", Some("d.sock")),
        ("tcp://192.0.2.1:2376", None),
        ("ssh://h1", None),
    ] {
        assert_eq!(socket::path(address).ok(), wanted.map(Path::new), "{address}");
    }
}

//! Draws the requests of a seed. A constraint names the node of each replica, so both systems must place it alike.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::defaults;
use super::life::{ApiCall, Life, MANAGER, WORKER, edit};
use crate::dice::Dice;
use crate::registry::ADDRESS;

/// A life ends with the act that reaches this number.
const REQUESTS: usize = 70;
const CONSTRAINTS: &str = "/TaskTemplate/Placement/Constraints";
const CONFIGS: &str = "/TaskTemplate/ContainerSpec/Configs";

/// `NAME` is a service. Only current tasks are listed: the time at which Docker forgets the others is open.
const QUESTIONS: [&str; 31] = [
    "/services",
    "/services?status=true",
    "/services/NAME?insertDefaults=true",
    "/services/missing",
    r#"/services?filters={"name":["NAME"]}"#,
    r#"/services?filters={"label":["tier=web"]}"#,
    r#"/services?filters={"mode":["global"]}"#,
    r#"/services?filters={"colour":["red"]}"#,
    r#"/tasks?filters={"desired-state":["running"],"service":["NAME"]}"#,
    r#"/tasks?filters={"desired-state":["running"],"node":["h2"]}"#,
    r#"/tasks?filters={"desired-state":["running"],"label":["tier"]}"#,
    r#"/tasks?filters={"service":["missing"]}"#,
    "/nodes",
    "/nodes/<node h1>",
    "/nodes/h2",
    r#"/nodes?filters={"role":["worker"]}"#,
    r#"/nodes?filters={"node.label":["zone=a"]}"#,
    "/networks",
    "/networks/front",
    r#"/networks?filters={"name":["fro"],"driver":["overlay"]}"#,
    "/secrets",
    "/secrets/key",
    "/configs",
    r#"/configs?filters={"name":["conf"]}"#,
    "/volumes",
    "/volumes/data",
    "/swarm",
    "/info",
    "/containers/json",
    r#"/containers/json?filters={"is-task":["true"]}"#,
    r#"/containers/json?filters={"label":["com.docker.swarm.service.name=NAME"]}"#,
];

#[derive(Clone)]
struct DrawnService {
    name: String,
    host: u8,
    /// Absent for a global service.
    replicas: Option<usize>,
    config: Option<String>,
}

struct CallDrawer {
    dice: Dice,
    keys: Vec<(String, Vec<Value>)>,
    steps: Vec<ApiCall>,
}

pub(super) fn draw(seed: u64) -> Life {
    let keys: BTreeMap<_, _> =
        serde_yaml::from_str(include_str!("keys.yaml")).expect("the keys are a map of lists");
    let mut drawer = CallDrawer {
        dice: Dice(seed),
        keys: keys.into_iter().collect(),
        steps: Vec::new(),
    };
    drawer.create_object("networks", "front", MANAGER);
    drawer.create_object("secrets", "key", MANAGER);
    let mut services = [MANAGER, WORKER].map(|host| drawer.create_service(host));
    while drawer.steps.len() < REQUESTS {
        let service = &mut services[drawer.dice.below(2)];
        match drawer.dice.below(20) {
            0..=4 => drawer.change_service(service),
            5 => drawer.change_cluster(),
            6 => drawer.pass_object(service.host),
            _ => {
                let path = drawer.dice.pick(&QUESTIONS).replace("NAME", &service.name);
                let is_local = ["/net", "/vol", "/cont", "/info"]
                    .iter()
                    .any(|start| path.starts_with(start));
                let at_worker = drawer.dice.percent(if is_local { 50 } else { 8 });
                drawer.get(if at_worker { WORKER } else { MANAGER }, &path);
            }
        }
    }
    separate_volumes(&mut drawer.steps);
    Life { steps: drawer.steps }
}

/// Only one service keeps the volume `data`. In rswarm, another one would wait for the node that has its files.
fn separate_volumes(steps: &mut [ApiCall]) {
    let mut owner = None;
    for call in steps {
        let name = call.body["Name"]
            .as_str()
            .or(call.path.split('/').nth(2))
            .unwrap_or_default()
            .to_owned();
        for mounts in [
            "/TaskTemplate/ContainerSpec/Mounts",
            "/~1TaskTemplate~1ContainerSpec~1Mounts",
        ] {
            if let Some(source) = call.body.pointer_mut(&format!("{mounts}/0/Source"))
                && *owner.get_or_insert_with(|| name.clone()) != name
            {
                *source = format!("data-{name}").into();
            }
        }
    }
}

impl CallDrawer {
    fn send(&mut self, host: u8, method: &str, path: &str, body: Value) {
        self.steps.push(ApiCall {
            host,
            method: method.to_owned(),
            path: path.to_owned(),
            body,
        });
    }

    fn get(&mut self, host: u8, path: &str) {
        self.send(host, "GET", path, Value::Null);
    }

    fn update(&mut self, path: &str, changes: Value) {
        self.send(MANAGER, "POST", &format!("{path}/update"), changes);
    }

    fn settings(&mut self, count: usize) -> Value {
        let one = |_| {
            let (pointer, values) = self.dice.pick(&self.keys);
            (pointer, self.dice.pick(&values))
        };
        (0..count).map(one).collect()
    }

    fn create_object(&mut self, collection: &str, name: &str, host: u8) {
        let mut body = match collection {
            "networks" => {
                json!({"Driver": "overlay", "Attachable": self.dice.percent(50), "Internal": self.dice.percent(20)})
            }
            "volumes" => json!({}),
            _ => json!({"Data": "dGV4dAo="}),
        };
        body["Name"] = name.into();
        if self.dice.percent(50) {
            body["Labels"] = json!({"owner": "ann"});
        }
        self.send(host, "POST", &format!("/{collection}/create"), body);
    }

    /// The whole life of an object that no service uses. Its second creation and removal meet the first.
    fn pass_object(&mut self, host: u8) {
        let collection = self.dice.pick(&["networks", "secrets", "configs", "volumes"]);
        let host = if collection == "volumes" { host } else { MANAGER };
        let path = format!("/{collection}/spare");
        self.create_object(collection, "spare", host);
        self.steps.extend(self.steps.last().cloned());
        if matches!(collection, "secrets" | "configs") {
            self.update(&path, json!({"/Labels": {"owner": "bob"}}));
        }
        for method in ["GET", "DELETE", "DELETE"] {
            self.send(host, method, &path, Value::Null);
        }
    }

    fn change_cluster(&mut self) {
        let (path, changes) = self.dice.pick(&[
            ("/nodes/<node h1>", json!({"/Labels": {"zone": "a"}})),
            ("/nodes/<node h2>", json!({"/Availability": "pause"})),
            ("/nodes/<node h2>", json!({"/Availability": "drain"})),
            ("/swarm", json!({"/Orchestration/TaskHistoryRetentionLimit": 3})),
        ]);
        let is_closed = changes.get("/Availability").is_some();
        self.update(path, changes);
        self.get(MANAGER, path);
        if is_closed {
            self.update(path, json!({"/Availability": "active"}));
        }
    }

    /// Makes a config, and returns the change by which a service uses it.
    fn new_config(&mut self, service: &mut DrawnService) -> Value {
        let name = format!("conf{}", self.steps.len());
        self.create_object("configs", &name, MANAGER);
        let file = json!({"Name": "/in/conf", "UID": "0", "GID": "0", "Mode": 0o444});
        let changes =
            json!({CONFIGS: [{"ConfigID": format!("<config {name}>"), "ConfigName": name, "File": file}]});
        service.config = Some(name);
        changes
    }

    fn create_service(&mut self, host: u8) -> DrawnService {
        let (name, replicas) = (
            format!("app{:02}", self.steps.len()),
            self.dice.pick(&[None, Some(1), Some(1), Some(2)]),
        );
        let container = json!({"Image": format!("{ADDRESS}/app:1"), "Args": ["serve", name]});
        let mut spec =
            json!({"Name": name, "TaskTemplate": {"ContainerSpec": container}, "Mode": {"Global": {}}});
        let mut service = DrawnService {
            name,
            host,
            replicas,
            config: None,
        };
        if replicas.is_some() {
            edit(
                &mut spec,
                &json!({"/Mode": {"Replicated": {"Replicas": replicas}}, CONSTRAINTS: [format!("node.hostname==h{host}")]}),
            );
        }
        if self.dice.percent(60) {
            spec["UpdateConfig"] = json!({"Parallelism": 0, "Monitor": 200_000_000});
        }
        if self.dice.percent(50) {
            spec["TaskTemplate"]["Networks"] = json!([{"Target": "front"}]);
        }
        if self.dice.percent(50) {
            edit(&mut spec, &self.new_config(&mut service));
        }
        let count = self.dice.below(14);
        edit(&mut spec, &self.settings(count));
        self.send(MANAGER, "POST", "/services/create", spec);
        let task = format!("{}.h{host}", service.name);
        self.get(MANAGER, &format!("/services/<service {}>", service.name));
        let slot = usize::from(replicas.is_some());
        self.get(MANAGER, &format!("/tasks/<task {task}.{slot}>"));
        self.get(host, &format!("/containers/<container {task}.{slot}>/json"));
        service
    }

    fn replace_service(&mut self, service: &mut DrawnService) {
        self.send(
            MANAGER,
            "DELETE",
            &format!("/services/{}", service.name),
            Value::Null,
        );
        *service = self.create_service(service.host);
    }

    fn change_service(&mut self, service: &mut DrawnService) {
        let path = format!("/services/{}", service.name);
        match (self.dice.below(10), service.replicas, service.config.clone()) {
            (0, ..) => self.replace_service(service),
            (1, Some(replicas), _) => {
                // Docker is free to choose the replica that goes, so all go.
                service.replicas = Some((replicas + 1) % 3);
                self.update(&path, json!({"/Mode/Replicated/Replicas": service.replicas}));
            }
            (2 | 3, Some(_), _) => {
                let fitting = [
                    format!("node.hostname==h{}", service.host),
                    format!("node.labels.rack != r{}", self.steps.len()),
                ];
                self.update(&path, json!({CONSTRAINTS: fitting}));
            }
            (4 | 5, _, Some(old)) => {
                let changes = self.new_config(service);
                self.send(MANAGER, "DELETE", &format!("/configs/{old}"), Value::Null);
                self.update(&path, changes);
                self.send(MANAGER, "DELETE", &format!("/configs/{old}"), Value::Null);
            }
            (6, ..) => {
                self.update(&path, json!({"/TaskTemplate/ContainerSpec/Env": ["MISTAKE=1"]}));
                self.send(
                    MANAGER,
                    "POST",
                    &format!("{path}/update?rollback=previous"),
                    json!({}),
                );
            }
            _ => {
                let count = self.dice.below(3);
                let changes = self.settings(count);
                self.update(&path, changes);
                // Only Docker has made a version, so all later answers about this service would differ.
                if defaults::are_written_out(&self.steps) {
                    self.replace_service(service);
                }
            }
        }
        self.get(MANAGER, &path);
    }
}

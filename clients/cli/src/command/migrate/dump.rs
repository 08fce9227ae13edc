//! The objects of a Swarm in Docker's JSON, and how saved output of `docker inspect` becomes them.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::client::Fail;

/// Most bytes of one file or reply. 50,000 tasks take about half of it.
pub(super) const JSON_MAX: usize = 256 << 20;

/// The objects of a Swarm by their id; volumes by their name.
#[derive(Debug, Default)]
pub(super) struct SwarmDump {
    pub services: BTreeMap<String, Value>,
    pub networks: BTreeMap<String, Value>,
    pub configs: BTreeMap<String, Value>,
    pub secrets: BTreeMap<String, Value>,
    pub nodes: BTreeMap<String, Value>,
    pub tasks: BTreeMap<String, Value>,
    pub volumes: BTreeMap<String, Value>,
}

/// The text in a field; empty if there is none.
pub(super) fn text(json: &Value) -> &str {
    json.as_str().unwrap_or_default()
}

/// The items of a list; none if it is absent.
pub(super) fn items(json: &Value) -> &[Value] {
    json.as_array().map_or(&[], Vec::as_slice)
}

impl SwarmDump {
    /// Reads files; `-` is standard input.
    pub(super) fn from_files(paths: &[PathBuf]) -> Result<Self, Fail> {
        let mut dump = Self::default();
        for path in paths {
            let (name, added) = if path == Path::new("-") {
                crate::render::refuse_terminal()?;
                ("standard input".into(), dump.add_file(std::io::stdin(), JSON_MAX))
            } else {
                let file = std::fs::File::open(path).map_err(|e| e.to_string());
                (
                    path.to_string_lossy(),
                    file.and_then(|file| dump.add_file(file, JSON_MAX)),
                )
            };
            added.map_err(|why| format!("read {name}: {why}"))?;
        }
        Ok(dump)
    }

    /// Adds any number of JSON lists and objects, in UTF-8 or UTF-16.
    pub(super) fn add_file(&mut self, file: impl Read, max: usize) -> Result<(), String> {
        let mut bytes = Vec::new();
        (file.take(max as u64 + 1).read_to_end(&mut bytes)).map_err(|e| e.to_string())?;
        if bytes.len() > max {
            return Err(format!(
                "it has more than {max} bytes: save the objects in several files"
            ));
        }
        // `cat` leaves the byte order mark of each file between the lists.
        let text = model::bom::decode(&bytes)
            .map_err(|e| e.to_string())?
            .replace("\n\u{feff}", "\n");
        for json in serde_json::Deserializer::from_str(&text).into_iter() {
            self.add(json.map_err(|e| {
                if e.is_eof() {
                    return format!("the JSON is cut off at line {}: save it again", e.line());
                }
                format!("this is no JSON ({e}): save the output of `docker inspect` without --pretty")
            })?)?;
        }
        Ok(())
    }

    /// Adds an object, or a list of them. The fields of an object tell its kind.
    pub(super) fn add(&mut self, mut json: Value) -> Result<(), String> {
        // The API puts its list of volumes into an object. Tasks have a field with this name too.
        if json.get("Volumes").is_some() && json.get("ID").is_none() {
            json = json["Volumes"].take();
        }
        let has = |pointer: &str| json.pointer(pointer).is_some();
        let (all, key) = match json {
            Value::Null => return Ok(()),
            Value::Array(list) => return list.into_iter().try_for_each(|item| self.add(item)),
            _ if has("/Spec/TaskTemplate") => (&mut self.services, "ID"),
            _ if has("/DesiredState") => (&mut self.tasks, "ID"),
            _ if has("/Spec/Role") => (&mut self.nodes, "ID"),
            _ if has("/Spec/Raft") => return Ok(()),
            _ if has("/Spec/Data") => (&mut self.configs, "ID"),
            _ if has("/Spec/Name") => (&mut self.secrets, "ID"),
            _ if has("/IPAM") => (&mut self.networks, "Id"),
            _ if has("/Mountpoint") => (&mut self.volumes, "Name"),
            _ => return Err(unknown(&json)),
        };
        let id = json[key].as_str().ok_or_else(|| unknown(&json))?;
        all.insert(id.to_owned(), json);
        Ok(())
    }

    /// The ids of networks that services use, and that are not here.
    pub(super) fn missing_networks(&self) -> Vec<String> {
        let joined = self
            .services
            .values()
            .flat_map(|s| items(attachments(&s["Spec"])));
        let ids = joined.map(|joined| text(&joined["Target"]));
        let mut ids: Vec<String> = ids
            .filter(|id| self.network_name(id).is_none())
            .map(Into::into)
            .collect();
        ids.sort();
        ids.dedup();
        ids
    }

    /// The name of a network. Docker lists no network with the ids that services have for `host` and `bridge`, but tasks name them.
    pub(super) fn network_name(&self, id: &str) -> Option<&str> {
        let of_task = || {
            let mut all = self
                .tasks
                .values()
                .flat_map(|task| items(&task["NetworksAttachments"]));
            let network = &all.find(|a| a["Network"]["ID"] == id)?["Network"]["Spec"];
            Some(&network["Name"])
        };
        self.networks
            .get(id)
            .map(|n| &n["Name"])
            .or_else(of_task)?
            .as_str()
    }
}

/// The networks in the spec of a service. Old clients put them beside the task template.
pub(super) fn attachments(spec: &Value) -> &Value {
    let networks = &spec["TaskTemplate"]["Networks"];
    if items(networks).is_empty() {
        &spec["Networks"]
    } else {
        networks
    }
}

fn unknown(json: &Value) -> String {
    let name = ["Name", "ID", "Id"]
        .into_iter()
        .find_map(|key| json[key].as_str());
    format!(
        "{:.80} is no service, network, config, secret, node, task or volume: save the whole output of `docker inspect`, only for such objects",
        name.unwrap_or("a value")
    )
}

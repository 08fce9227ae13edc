//! Turns an answer into aspects that two clusters can share. IDs, times and addresses become their roles.

use std::net::Ipv4Addr;

use serde_json::Value;

/// Of these fields only the type counts: they have counters, keys, wording, or facts of the machine.
const OPAQUE: &str = "Index PID Pid message Message Err TrustRoot CertIssuerSubject CertIssuerPublicKey Worker Manager EngineVersion \
    MacAddress SandboxKey ResolvConfPath HostnamePath HostsPath LogPath Mountpoint GraphDriver Log Created Peers Plugins \
    com.docker.network.driver.overlay.vxlanid_list";

/// Texts of one cluster with their roles, such as `<node h1>`. The newest is the last.
#[derive(Default)]
pub(super) struct Roles(Vec<(String, String)>);

impl Roles {
    pub(super) fn learn(&mut self, id: &str, kind: &str, name: &str) {
        self.0.retain(|(known, _)| known != id);
        if !id.is_empty() {
            self.0.push((id.to_owned(), format!("<{kind} {name}>")));
        }
    }

    /// Puts the IDs into a request.
    pub(super) fn fill(&self, text: &str) -> String {
        self.0
            .iter()
            .rev()
            .fold(text.to_owned(), |text, (id, role)| text.replace(role, id))
    }

    /// The roles of the IDs in an answer, each with the path that inspects it.
    pub(super) fn inspections(&self, answer: &str) -> Vec<(&str, String)> {
        let named = self
            .0
            .iter()
            .filter(|(id, _)| answer.contains(&format!("\"{id}\"")));
        named
            .filter_map(|(id, role)| match role[1..].split(' ').next()? {
                "container" => Some((role.as_str(), format!("/containers/{id}/json"))),
                kind => Some((role.as_str(), format!("/{kind}s/{id}"))),
            })
            .collect()
    }

    fn word(&self, word: &str) -> String {
        let is_id = word.len() >= 25 || word.len() == 12 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        match self.0.iter().find(|(id, _)| id == word) {
            Some((_, role)) => role.clone(),
            None if is_id && !word.contains(char::is_uppercase) => "<id>".to_owned(),
            None => word.to_owned(),
        }
    }

    fn text(&self, text: &str) -> String {
        if text.starts_with("20") && text.get(10..11) == Some("T") {
            return "<time>".to_owned();
        }
        if text.starts_with("Up ") {
            return "Up <time>".to_owned();
        }
        if text.starts_with(&*std::env::temp_dir().to_string_lossy()) {
            return "<path>".to_owned();
        }
        let (start, rest) = text.split_at(text.find(['/', ':']).unwrap_or(text.len()));
        if start.parse().is_ok_and(|address: Ipv4Addr| address.is_private()) {
            return format!("<address>{rest}");
        }
        let is_gap = |c: char| !c.is_ascii_alphanumeric();
        let part = |part: &str| {
            let word = part.trim_end_matches(is_gap);
            self.word(word) + &part[word.len()..]
        };
        text.split_inclusive(is_gap).map(part).collect()
    }

    /// Adds the path of each part with its value. The objects of a list have their names in brackets, and their order does not count.
    pub(super) fn flatten(&self, path: &str, value: &Value, aspects: &mut Vec<(String, String)>) {
        let key = path.rsplit('/').next().unwrap_or_default();
        // A health check of Docker is in this list while it runs.
        if key == "ExecIDs" {
            return;
        }
        let is_opaque = OPAQUE.split(' ').any(|known| known == key)
            || path.contains("/Description/Resources/")
            || path.starts_with("info/") && !path.starts_with("info/Swarm");
        let shown = match value {
            Value::String(text) if is_opaque && !text.is_empty() => "<text>".to_owned(),
            Value::Number(_) if is_opaque => "<number>".to_owned(),
            Value::Bool(_) if is_opaque => "<flag>".to_owned(),
            Value::Object(_) if is_opaque => "<object>".to_owned(),
            Value::Array(_) if is_opaque => "<list>".to_owned(),
            Value::Number(_) if key == "PublishedPort" && value.as_u64() >= Some(30_000) => {
                "<port>".to_owned()
            }
            Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
            Value::String(text) => format!("'{}'", self.text(text)),
            Value::Object(fields) => {
                for (key, field) in fields {
                    self.flatten(&format!("{path}/{}", self.text(key)), field, aspects);
                }
                "<object>".to_owned()
            }
            Value::Array(items) if items.iter().all(Value::is_object) => {
                for item in items {
                    let name = ["/ID", "/Id", "/NetworkID", "/Network/ID", "/Destination", "/Name"]
                        .iter()
                        .find_map(|key| item.pointer(key)?.as_str());
                    let name = self.text(name.unwrap_or_default()).replace('/', " ");
                    self.flatten(&format!("{path}/[{name}]"), item, aspects);
                }
                "<list>".to_owned()
            }
            Value::Array(items) => {
                let item = |item: &Value| {
                    item.as_str()
                        .map_or_else(|| item.to_string(), |text| self.text(text))
                };
                format!("[{}]", Vec::from_iter(items.iter().map(item)).join(", "))
            }
            Value::Null | Value::Bool(_) => value.to_string(),
        };
        aspects.push((path.to_owned(), shown));
    }
}

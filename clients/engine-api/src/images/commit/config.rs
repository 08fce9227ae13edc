//! Converts the configuration in a commit to changes of the image, most of them instructions of a Dockerfile.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::error::ApiError;
use client::spec::decode;

/// The settings of an image. Others, such as the name of the host, belong to a container and have no effect on an image.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ConfigJson {
    user: String,
    exposed_ports: BTreeMap<String, IgnoredAny>,
    env: Vec<String>,
    cmd: Vec<String>,
    entrypoint: Option<Vec<String>>,
    volumes: BTreeMap<String, IgnoredAny>,
    working_dir: String,
    labels: BTreeMap<String, String>,
    on_build: Vec<String>,
    stop_signal: String,
    healthcheck: Option<HealthcheckJson>,
    shell: Vec<String>,
}

/// A health check. Times are in nanoseconds; 0 means the usual time.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HealthcheckJson {
    test: Vec<String>,
    interval: u64,
    timeout: u64,
    start_period: u64,
    start_interval: u64,
    retries: u64,
}

impl HealthcheckJson {
    /// Returns the text after `HEALTHCHECK`. `None` if the check is that of the image.
    fn instruction(&self) -> Result<Option<String>, ApiError> {
        let command = match self.test.as_slice() {
            [] => return Ok(None),
            [word] if word == "NONE" => return Ok(Some(word.clone())),
            [word, command @ ..] if word == "CMD" && !command.is_empty() => command.to_vec(),
            [word, command] if word == "CMD-SHELL" => {
                vec!["/bin/sh".to_owned(), "-c".to_owned(), command.clone()]
            }
            _ => {
                return Err(ApiError::bad_request(
                    "the Test of a Healthcheck must begin with NONE, CMD or CMD-SHELL, and then have the command",
                ));
            }
        };
        let times = [
            ("interval", self.interval),
            ("timeout", self.timeout),
            ("start-period", self.start_period),
            ("start-interval", self.start_interval),
        ];
        let times = times.iter().filter(|(_, time)| *time > 0);
        let mut text: String = times.map(|(name, time)| format!("--{name}={time}ns ")).collect();
        if self.retries > 0 {
            text += &format!("--retries={} ", self.retries);
        }
        Ok(Some(format!("{text}CMD {}", Value::from(command))))
    }
}

/// Quotes a value, so that spaces and special characters in it stay as they are.
fn quoted(value: &str) -> String {
    let mut text = String::from('"');
    for c in value.chars() {
        if matches!(c, '"' | '\\' | '$') {
            text.push('\\');
        }
        text.push(c);
    }
    text + "\""
}

/// What the configuration changes in the image of the container.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Changes {
    /// Variables as `NAME=value`. They and the labels may have lines, which instructions cannot have.
    pub(super) env: Vec<String>,
    pub(super) labels: BTreeMap<String, String>,
    /// All other settings, in an order in which none removes the effect of another.
    pub(super) instructions: Vec<String>,
}

pub(super) fn changes(json: &Value) -> Result<Changes, ApiError> {
    let config: ConfigJson = decode(json)?;
    let healthcheck = config.healthcheck.unwrap_or_default().instruction()?;
    let mut all = Vec::new();
    let mut add = |word: &str, value: String| all.push(format!("{word} {value}"));
    let list = |values: &[String]| Value::from(values).to_string();
    if !config.shell.is_empty() {
        add("SHELL", list(&config.shell));
    }
    if let Some(check) = healthcheck {
        add("HEALTHCHECK", check);
    }
    if let Some(entrypoint) = &config.entrypoint {
        add("ENTRYPOINT", list(entrypoint));
    }
    if !config.cmd.is_empty() {
        add("CMD", list(&config.cmd));
    }
    for port in config.exposed_ports.into_keys() {
        add("EXPOSE", port);
    }
    for path in config.volumes.into_keys() {
        add("VOLUME", list(&[quoted(&path)]));
    }
    for (word, value) in [
        ("WORKDIR", quoted(&config.working_dir)),
        ("USER", quoted(&config.user)),
        ("STOPSIGNAL", config.stop_signal),
    ] {
        if !matches!(value.as_str(), "" | "\"\"") {
            add(word, value);
        }
    }
    for instruction in config.on_build {
        add("ONBUILD", instruction);
    }
    Ok(Changes {
        env: (config.env.into_iter())
            .filter(|variable| variable.contains('='))
            .collect(),
        labels: config.labels,
        instructions: all,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_become_instructions() {
        let config = json!({
            "Hostname": "a", "Tty": true, "Image": "busybox", "Shell": ["/bin/bash", "-c"],
            "Healthcheck": {"Test": ["CMD-SHELL", "test -e /a"], "Interval": 3_000_000_000_u64, "Retries": 2},
            "Cmd": ["run", "a b"], "Entrypoint": [], "Env": ["A=x \"y\"\n\\$z", "ALONE"], "Labels": {"a b": "c"},
            "ExposedPorts": {"80/tcp": {}}, "Volumes": {"/my data": {}}, "WorkingDir": "/my app", "User": "1000:1000",
            "OnBuild": ["RUN make"], "StopSignal": "SIGINT",
        });
        let wanted = [
            r#"SHELL ["/bin/bash","-c"]"#,
            r#"HEALTHCHECK --interval=3000000000ns --retries=2 CMD ["/bin/sh","-c","test -e /a"]"#,
            "ENTRYPOINT []",
            r#"CMD ["run","a b"]"#,
            "EXPOSE 80/tcp",
            r#"VOLUME ["\"/my data\""]"#,
            r#"WORKDIR "/my app""#,
            r#"USER "1000:1000""#,
            "STOPSIGNAL SIGINT",
            "ONBUILD RUN make",
        ];
        let wanted = Changes {
            env: vec!["A=x \"y\"\n\\$z".into()],
            labels: [("a b".to_owned(), "c".to_owned())].into(),
            instructions: wanted.map(str::to_owned).into(),
        };
        assert_eq!(changes(&config), Ok(wanted));
        let none = json!({"Healthcheck": {"Test": []}, "Shell": null});
        for empty in [json!(null), json!({}), json!({"repo": "a", "tag": "b"}), none] {
            assert_eq!(changes(&empty), Ok(Changes::default()), "{empty}");
        }
    }

    #[test]
    fn wrong_settings_are_refused_by_name() {
        for (config, name) in [
            (json!({"Healthcheck": {"Test": ["CMD"]}}), "Healthcheck"),
            (json!({"Env": "A=1"}), "Env"),
        ] {
            let error = changes(&config).unwrap_err();
            assert!(error.message.contains(name), "{}", error.message);
        }
    }
}

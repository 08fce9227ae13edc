//! Draws the files of an ordinary project.

use serde_json::{Value, json};

use super::life::{Files, MAIN_FILE, set};
use crate::dice::Dice;
use crate::process::CHOSEN_HOSTNAME;
use crate::registry::ADDRESS;

/// A file that is given after the main one.
pub(super) const SECOND_FILE: &str = "prod.yaml";
/// A file with a service of its own, which is given instead of the main one.
pub(super) const SEPARATE_FILE: &str = "tools.yaml";

struct Project<'a> {
    dice: &'a mut Dice,
    files: Files,
    /// The services on which later ones may depend, each with its strongest condition.
    dependencies: Vec<(&'static str, &'static str)>,
}

pub(super) fn draw_project(dice: &mut Dice) -> Files {
    let mut project = Project {
        dice,
        files: Files::new(),
        dependencies: Vec::new(),
    };
    for (key, chance) in [
        ("db", 80),
        ("migrate", 30),
        ("web", 100),
        ("worker", 25),
        ("backup", 35),
    ] {
        if project.dice.percent(chance) {
            project.service(key);
        }
    }
    project.other_files();
    project.files
}

pub(super) fn plain_service(key: &str) -> Value {
    json!({"image": format!("{ADDRESS}/app:1"), "command": format!("serve {key}")})
}

/// Draws a key that needs nothing else in the project.
pub(super) fn setting(dice: &mut Dice, service: &str) -> (&'static str, Value) {
    dice.pick(&[
        ("hostname", json!(format!("{CHOSEN_HOSTNAME}{service}"))),
        ("user", json!("app")),
        ("user", json!("1001:1002")),
        ("group_add", json!(["2000"])),
        ("working_dir", json!("/in")),
        ("entrypoint", json!(["/bin/sh", "/bin/app"])),
        ("init", json!(true)),
        ("tty", json!(true)),
        ("stdin_open", json!(true)),
        ("read_only", json!(true)),
        ("tmpfs", json!(["/data/tmp"])),
        ("labels", json!({"team": "shop"})),
        ("cap_add", json!(["NET_ADMIN"])),
        ("cap_drop", json!(["ALL"])),
        ("security_opt", json!(["no-new-privileges:true"])),
        ("ulimits", json!({"locks": {"soft": 100, "hard": 200}})),
        ("stop_signal", json!("SIGINT")),
        ("stop_grace_period", json!("20s")),
        ("mem_limit", json!("128m")),
        ("shm_size", json!("32m")),
        ("extra_hosts", json!(["mail:192.0.2.200"])),
        (
            "logging",
            json!({"driver": "json-file", "options": {"max-size": "1m"}}),
        ),
        ("pull_policy", json!("always")),
    ])
}

impl Project<'_> {
    fn declare(&mut self, at: &str, value: Value) {
        set(&mut self.files, MAIN_FILE, at, value);
    }

    fn file(&mut self, name: &str, content: impl Into<Value>) {
        self.files.insert(name.to_owned(), content.into());
    }

    fn service(&mut self, key: &'static str) {
        let mut service = plain_service(key);
        let runs_once = key == "migrate" || (key == "backup" && self.dice.percent(40));
        if runs_once {
            service["command"] = json!(format!("once {key} {}", u8::from(self.dice.percent(12))));
            if self.dice.percent(40) {
                service["restart"] = json!(self.dice.pick(&["no", "no", "on-failure:2"]));
            }
        } else {
            self.server(key, &mut service);
        }
        self.image(key, &mut service);
        self.variables(&mut service);
        self.mounts(key, &mut service);
        for _ in 0..self.dice.below(3) {
            let (name, value) = setting(self.dice, key);
            // Compose cannot write a secret or config into a read-only container, and cannot pull an image that it builds.
            let conflicts: &[&str] = match name {
                "read_only" => &["secrets", "configs"],
                "pull_policy" => &["build"],
                _ => &[],
            };
            if conflicts.iter().all(|other| service[other].is_null()) {
                service[name] = value;
            }
        }
        for (other, strongest) in &self.dependencies {
            if self.dice.percent(if *other == "web" { 20 } else { 65 }) {
                service["depends_on"][other] = match self.dice.below(10) {
                    0 => json!({"condition": strongest, "restart": true}),
                    1 => json!({"condition": strongest, "required": false}),
                    2 => json!({"condition": "service_started"}),
                    _ => json!({"condition": strongest}),
                };
            }
        }
        match key {
            "backup" => service["profiles"] = json!(["tools"]),
            "worker" if self.dice.percent(30) => service["profiles"] = json!(["debug"]),
            "worker" => {}
            _ if runs_once => self.dependencies.push((key, "service_completed_successfully")),
            _ if service["healthcheck"]["test"].is_array() => {
                self.dependencies.push((key, "service_healthy"))
            }
            _ => self.dependencies.push((key, "service_started")),
        }
        self.declare(&format!("services.{key}"), service);
    }

    fn image(&mut self, key: &str, service: &mut Value) {
        match (key, self.dice.below(10)) {
            ("db", 0..4) => service["image"] = json!(format!("{ADDRESS}/db:1")),
            ("web", 0) => {
                self.file(
                    "src/Dockerfile",
                    format!("FROM {ADDRESS}/app:2\nCOPY code /in/code\n"),
                );
                self.file("src/code", "v0\n");
                service["build"] = json!({"context": "src"});
                service.as_object_mut().map(|keys| keys.remove("image"));
            }
            _ => {}
        }
    }

    fn server(&mut self, key: &str, service: &mut Value) {
        match self.dice.below(10) {
            0..3 => service["restart"] = json!("unless-stopped"),
            3..6 => service["restart"] = json!(self.dice.pick(&["always", "always", "on-failure", "no"])),
            6 => {
                service["deploy"]["restart_policy"] = self.dice.pick(&[
                    json!({"condition": "any"}),
                    json!({"condition": "on-failure", "max_attempts": 3}),
                ]);
            }
            _ => {}
        }
        if self.dice.percent(8) {
            service["deploy"]["resources"] = json!({"limits": {"cpus": "1"}});
        }
        if self.dice.percent(if key == "db" { 30 } else { 8 }) {
            service["healthcheck"] = match self.dice.below(10) {
                0 => json!({"test": ["CMD", "false"], "interval": "2s", "retries": 2}),
                1 => json!({"disable": true}),
                _ => {
                    json!({"test": ["CMD", "true"], "interval": "3s", "timeout": "30s", "start_period": "10s"})
                }
            };
        }
        match (key, self.dice.below(10)) {
            (_, 0..2) => service["container_name"] = json!(format!("the-{key}")),
            ("web", 2..5) => service["ports"] = json!(["8080:80"]),
            ("web", 5) | ("worker", 2..5) => service["deploy"]["replicas"] = json!(2),
            ("worker", 5) => service["scale"] = json!(2),
            _ => {}
        }
        if self.dice.percent(8) {
            self.declare("networks.back", json!({}));
            service["networks"] = json!(["default", "back"]);
        }
    }

    fn variables(&mut self, service: &mut Value) {
        if self.dice.percent(35) {
            self.file(".env", "LEVEL=v0\n");
            service["environment"]["LEVEL"] =
                self.dice
                    .pick(&[json!("${LEVEL}"), json!("${LEVEL:-none}"), Value::Null]);
        }
        if self.dice.percent(25) {
            self.file("app.env", "MODE=file\nTOKEN=\"v0\" # a note\n");
            service["env_file"] = self
                .dice
                .pick(&[json!("app.env"), json!([{"path": "app.env", "required": false}])]);
        }
        if self.dice.percent(12) {
            if self.dice.percent(75) {
                self.file("password.txt", "v0\n");
                self.declare("secrets.password", json!({"file": "password.txt"}));
            } else {
                self.file(".env", "LEVEL=v0\n");
                self.declare("secrets.password", json!({"environment": "LEVEL"}));
            }
            service["secrets"] = self.dice.pick(&[
                json!(["password"]),
                json!([{"source": "password", "target": "key"}]),
            ]);
        }
        if self.dice.percent(10) {
            if self.dice.percent(70) {
                self.file("site.conf", "v0\n");
                self.declare("configs.site", json!({"file": "site.conf"}));
            } else {
                self.declare("configs.site", json!({"content": "inline"}));
            }
            service["configs"] = json!([{"source": "site", "target": "/in/ro-config"}]);
        }
    }

    fn mounts(&mut self, key: &str, service: &mut Value) {
        let mut mounts = Vec::new();
        if self
            .dice
            .percent(if matches!(key, "db" | "backup") { 80 } else { 25 })
        {
            let covers_image = service["image"] == format!("{ADDRESS}/db:1") && self.dice.percent(50);
            let target = if covers_image { "/data/image" } else { "/data/main" };
            let volume = format!("store-{key}");
            mounts.push(match self.dice.below(10) {
                0..3 => json!(format!("./data/{volume}:{target}")),
                form => {
                    let declaration = if form == 3 {
                        json!({"name": volume})
                    } else {
                        json!({})
                    };
                    self.declare(&format!("volumes.{volume}"), declaration);
                    if form == 4 {
                        json!({"type": "volume", "source": volume, "target": target, "read_only": false})
                    } else {
                        json!(format!("{volume}:{target}"))
                    }
                }
            });
        }
        let main = self.files.get(MAIN_FILE).unwrap_or(&Value::Null);
        let of_db = main["services"]["db"]["volumes"][0]
            .as_str()
            .and_then(|mount| mount.split_once(":/data/"));
        if let Some((source, _)) = of_db.filter(|_| self.dice.percent(if key == "web" { 10 } else { 45 })) {
            mounts.push(json!(format!(
                "{source}:/data/shared{}",
                self.dice.pick(&["", ":ro"])
            )));
        }
        if self.dice.percent(12) {
            mounts.push(json!("/data/anonymous"));
        }
        if self.dice.percent(if key == "web" { 45 } else { 12 }) {
            let (file, mount) = self.dice.pick(&[
                ("app.conf", "./app.conf:/in/ro-file:ro"),
                ("app.conf", "./app.conf:/in/ro-file:ro"),
                ("conf/main", "./conf:/in/ro-folder:ro"),
                ("live.conf", "./live.conf:/in/writable"),
            ]);
            self.file(file, "v0\n");
            mounts.push(json!(mount));
        }
        if !mounts.is_empty() {
            service["volumes"] = mounts.into();
        }
    }

    fn other_files(&mut self) {
        let addition = json!({"services": {"web": {"environment": {"STAGE": "second"}}, "cache": plain_service("cache")}});
        match self.dice.below(20) {
            0..2 => self.file("compose.override.yaml", addition),
            2..5 => self.file(SECOND_FILE, addition),
            5..7 => self.file(
                SEPARATE_FILE,
                json!({"services": {"admin": plain_service("admin")}}),
            ),
            7 => {
                self.file(
                    "cache.yaml",
                    json!({"services": {"cache": plain_service("cache")}}),
                );
                self.declare("include", json!([{"path": "cache.yaml"}]));
            }
            8 => {
                self.file(
                    "base.yaml",
                    json!({"services": {"base": {"environment": {"STAGE": "base"}}}}),
                );
                self.declare(
                    "services.web.extends",
                    json!({"file": "base.yaml", "service": "base"}),
                );
            }
            9 => self.file("prod.env", "LEVEL=prod-v0\n"),
            _ => {}
        }
        match self.dice.below(10) {
            0 => self.declare("name", json!("market")),
            1 => self.declare("version", json!("3.8")),
            _ => {}
        }
    }
}

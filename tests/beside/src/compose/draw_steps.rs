//! Draws the commands and edits with which a person works on a project.

use serde_json::{Value, json};

use super::draw_project::{SECOND_FILE, SEPARATE_FILE, draw_project, plain_service, setting};
use super::life::{Files, Life, MAIN_FILE, Step, first_key, services};
use crate::dice::Dice;

/// A life has at least so many steps.
const STEPS: usize = 8;

struct Author {
    dice: Dice,
    /// The files after the steps so far.
    files: Files,
    steps: Vec<Step>,
    /// Flags that this person gives to each command.
    habit: &'static str,
}

/// Draws the life of a seed.
pub(super) fn draw(seed: u64) -> Life {
    let mut dice = Dice(seed);
    let files = draw_project(&mut dice);
    let habit = match dice.below(20) {
        _ if files.contains_key("prod.env") => "--env-file prod.env",
        0..2 => "-p other",
        2 => "--project-directory .",
        _ => "",
    };
    let mut author = Author {
        dice,
        files: files.clone(),
        steps: Vec::new(),
        habit,
    };
    match author.dice.below(20) {
        0 => author.create(),
        1 => author.run(),
        2..6 => author.up(),
        _ => author.command("up -d"),
    }
    while author.steps.len() < STEPS {
        author.episode();
    }
    Life {
        files,
        steps: author.steps,
    }
}

fn runs_once(service: &Value) -> bool {
    service["command"]
        .as_str()
        .is_some_and(|command| command.starts_with("once"))
}

impl Author {
    fn add(&mut self, step: Step) {
        step.change(&mut self.files);
        self.steps.push(step);
    }

    fn keys(&self, fits: impl Fn(&Value) -> bool) -> Vec<String> {
        let mut keys: Vec<String> = services(&self.files[MAIN_FILE])
            .filter(|(_, service)| fits(service))
            .map(|(key, _)| key.clone())
            .collect();
        // The order of a mapping depends on the features of serde_json.
        keys.sort();
        keys
    }

    fn service(&mut self, fits: impl Fn(&Value) -> bool) -> Option<String> {
        let keys = self.keys(fits);
        (!keys.is_empty()).then(|| self.dice.pick(&keys))
    }

    /// Draws the key of a service with this chance, and else an empty text, which selects all.
    fn selection(&mut self, chance: usize) -> String {
        self.service(|_| true)
            .filter(|_| self.dice.percent(chance))
            .unwrap_or_default()
    }

    fn command(&mut self, words: &str) {
        let mut flags = String::new();
        if self.files.contains_key(SECOND_FILE) && self.dice.percent(80) {
            flags += &format!("-f {MAIN_FILE} -f {SECOND_FILE}");
        }
        for profile in ["tools", "debug"] {
            if !self.keys(|service| service["profiles"][0] == profile).is_empty() && self.dice.percent(45) {
                flags += &format!(" --profile {profile}");
            }
        }
        self.type_in(&format!("{flags} {words}"));
    }

    fn type_in(&mut self, words: &str) {
        let words: Vec<&str> = self
            .habit
            .split_whitespace()
            .chain(words.split_whitespace())
            .collect();
        let manager = self.dice.below(3);
        self.add(Step::Command {
            compose: words.join(" "),
            manager,
        });
    }

    fn one_of(&mut self, commands: &[&str], chance_of_selection: usize) {
        let (command, selection) = (self.dice.pick(commands), self.selection(chance_of_selection));
        self.command(&format!("{command} {selection}"));
    }

    /// Draws a step, and often the one with which a person would go on.
    fn episode(&mut self) {
        if self.files.contains_key(SEPARATE_FILE) && self.dice.percent(35) {
            self.type_in(&format!("-f {SEPARATE_FILE} up -d"));
            let end = self.dice.pick(&["down", "down -v", "stop", "restart"]);
            return self.type_in(&format!("-f {SEPARATE_FILE} {end}"));
        }
        match self.dice.below(100) {
            0..34 => {
                self.edit();
                if self.dice.percent(20) {
                    self.edit();
                }
                match self.dice.below(10) {
                    0..2 => self.one_of(&["restart"], 40),
                    2..5 => self.up(),
                    5..7 => self.command("up -d --remove-orphans"),
                    7..9 => self.command("up -d"),
                    _ => {}
                }
            }
            34..46 => {
                self.one_of(&["stop", "stop", "stop -t 5", "kill"], 60);
                match self.dice.below(10) {
                    0..5 => self.one_of(&["start"], 30),
                    5..7 => self.up(),
                    7 => self.one_of(&["rm -f"], 30),
                    _ => {}
                }
            }
            46..59 => {
                if self.dice.percent(80) {
                    self.one_of(
                        &[
                            "down",
                            "down",
                            "down -t 5",
                            "down -v",
                            "down -v",
                            "down --remove-orphans",
                            "down -v --remove-orphans",
                        ],
                        20,
                    );
                } else {
                    self.one_of(&["rm -f -s", "rm -f -s -v"], 80);
                }
                if self.dice.percent(85) {
                    self.up();
                }
            }
            59..66 => self.one_of(&["restart", "restart", "restart -t 5", "restart --no-deps"], 60),
            66..76 => self.crash(),
            76..82 => self.up(),
            82..88 => self.run(),
            88..91 => self.exec(),
            91..95 => self.scale(),
            95..97 => self.create(),
            97 => self.one_of(&["kill --signal HUP"], 100),
            _ => self.push(),
        }
    }

    fn up(&mut self) {
        match self.dice.below(20) {
            0..3 => self.one_of(&["up -d --force-recreate"], 50),
            3..5 => self.one_of(
                &[
                    "up -d --no-deps",
                    "up -d --no-deps --force-recreate",
                    "up -d --always-recreate-deps",
                ],
                100,
            ),
            5..9 => self.one_of(
                &[
                    "up -d --no-recreate",
                    "up -d -V",
                    "up -d --pull always",
                    "up -d --build",
                    "up -d --remove-orphans",
                ],
                25,
            ),
            // With a one-time service, the result of Compose depends on whether that still runs when Compose looks.
            9..12 if self.keys(runs_once).is_empty() => self.one_of(&["up --wait --wait-timeout 45"], 20),
            _ => self.one_of(&["up -d"], 40),
        }
    }

    fn create(&mut self) {
        self.one_of(
            &["create", "create", "create --force-recreate", "up --no-start"],
            30,
        );
        self.one_of(&["start", "up -d"], 0);
    }

    fn run(&mut self) {
        let key = self.selection(100);
        let flags = self.dice.pick(&[
            "",
            "",
            "-T",
            "--no-deps",
            "--no-deps",
            "-e MODE=run",
            "-u 1001 -w /own",
            "--volume ./data/store-out:/data/out",
        ]);
        let code = u8::from(self.dice.percent(15));
        self.command(&format!(
            "run --rm {flags} {key} once {}-run {code}",
            first_key(&key)
        ));
    }

    fn exec(&mut self) {
        if let Some(key) = self.service(|service| !runs_once(service)) {
            let flags = self.dice.pick(&["", "-e MODE=exec", "-u 1001 -w /own"]);
            self.command(&format!(
                "exec -T {flags} {key} /bin/app once {}-exec",
                first_key(&key)
            ));
        }
    }

    fn scale(&mut self) {
        let can_scale = |service: &Value| {
            !runs_once(service)
                && ["ports", "container_name", "profiles"]
                    .iter()
                    .all(|key| service[key].is_null())
        };
        if let Some(key) = self.service(can_scale) {
            let (command, count) = (
                self.dice.pick(&["scale", "up -d --scale"]),
                self.dice.pick(&[0, 1, 2, 2, 3]),
            );
            self.command(&format!("{command} {key}={count}"));
        }
    }

    fn crash(&mut self) {
        // Some versions of dockerd take any signal for a stop by hand, and then ignore `unless-stopped`.
        let was_signalled = self
            .steps
            .iter()
            .any(|step| step.line().flags.contains(&"--signal"));
        if let Some(key) = self.service(|service| !runs_once(service) && !was_signalled) {
            let code = self.dice.pick(&[0, 1, 1, 137]);
            self.add(Step::Crash {
                crash: first_key(&key).to_owned(),
                code,
            });
        }
    }

    fn push(&mut self) {
        self.add(Step::Push {
            push: "app:1".to_owned(),
        });
        match self.dice.below(4) {
            0 => self.command("up -d --pull always"),
            1 => self.up(),
            _ => {
                self.one_of(&["pull", "pull -q"], 0);
                self.one_of(&["up -d", "up -d", "restart"], 20);
            }
        }
    }

    fn set(&mut self, at: &str, to: Value) {
        self.add(Step::Edit {
            edit: MAIN_FILE.to_owned(),
            at: at.to_owned(),
            to,
        });
    }

    fn edit(&mut self) {
        let version = format!("v0.{}", self.steps.len());
        let texts = self
            .files
            .iter()
            .filter_map(|(name, content)| Some((name.clone(), content.as_str()?.to_owned())));
        let texts: Vec<_> = texts.filter(|(_, text)| text.contains("v0")).collect();
        let key = self.selection(100);
        let (at, service) = (
            format!("services.{key}"),
            self.files[MAIN_FILE]["services"][&key].clone(),
        );
        let (image, mounts) = (
            service["image"].as_str().unwrap_or_default(),
            service["volumes"].to_string(),
        );
        let store = format!("store-{key}");
        match self.dice.below(100) {
            0..38 if !texts.is_empty() => {
                let (file, text) = self.dice.pick(&texts);
                let is_lost = file == "app.env" && self.dice.percent(15);
                let to = if is_lost {
                    Value::Null
                } else {
                    text.replace("v0", &version).into()
                };
                self.add(Step::Edit {
                    edit: file.clone(),
                    at: String::new(),
                    to,
                });
                if file == "src/code" && self.dice.percent(70) {
                    self.one_of(&["build", "up -d --build"], 0);
                }
            }
            38..50 if image.ends_with(":1") => {
                let is_fork = image.ends_with("app:1") && self.dice.percent(25);
                let image = if is_fork {
                    image.replace("app:", "fork:")
                } else {
                    format!("{}2", image.trim_end_matches('1'))
                };
                self.set(&format!("{at}.image"), image.into());
            }
            // Beside its orphan, a service with a port or a container name fails in Compose, with the others half started.
            50..62 if service["ports"].is_null() && service["container_name"].is_null() => {
                self.add(Step::Rename {
                    to: format!("{key}-new"),
                    rename: key,
                });
            }
            62..72
                if first_key(&key) != "web"
                    && self.keys(|other| !other["depends_on"][&key].is_null()).is_empty() =>
            {
                self.set(&at, Value::Null)
            }
            72..76 => self.set("services.mail", plain_service("mail")),
            76..86 if mounts.contains(&store) && !mounts.contains("-next") => {
                let mounts = if self.dice.percent(30) {
                    mounts.replace("/data/main", "/data/main-next")
                } else {
                    if !mounts.contains(&format!("/{store}")) {
                        self.set(&format!("volumes.{store}-next"), json!({}));
                    }
                    mounts.replace(&store, &format!("{store}-next"))
                };
                self.set(
                    &format!("{at}.volumes"),
                    mounts.parse().expect("only names have changed"),
                );
            }
            86..90 if !runs_once(&service) && service["deploy"].is_null() => {
                let policy = self.dice.pick(&["always", "no", "unless-stopped"]);
                self.set(&format!("{at}.restart"), policy.into());
            }
            90..97
                if ["secrets", "configs", "build"]
                    .iter()
                    .all(|key| service[key].is_null()) =>
            {
                let (name, value) = setting(&mut self.dice, &key);
                self.set(&format!("{at}.{name}"), value);
            }
            _ => self.set(&format!("{at}.environment.MODE"), version.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_life_reads_back_as_itself() {
        for life in (0..300).map(draw) {
            assert_eq!(serde_yaml::from_str::<Life>(&life.to_string()).unwrap(), life);
        }
    }
}

//! Runs the drivers of secrets: programs that the operator of this host has installed, and that print the value for one task.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::object::{Secret, SlotKey, Task};
use model::spec::SecretDriver;
use model::template::TemplateNode;
use parking_lot::Mutex;
use serde_json::json;
use tokio::process::Command;
use tokio::sync::Semaphore;

use crate::driver_program::{self, DriverOutput, quote};

/// Longest run of a driver. A server of secrets answers within seconds.
const RUN_MAX: Duration = Duration::from_secs(30);
/// Maximum number of runs of one driver at the same time. A driver that hangs does not hold up the others.
const RUNS_MAX: usize = 8;
/// A line of the standard error that begins with this gives the time to live.
const TTL_LINE: &str = "ttl=";

/// Settings for secrets on this host: the table `[secrets]` of the settings file.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SecretSettings {
    /// The folder with the drivers.
    pub driver_dir: PathBuf,
}

impl Default for SecretSettings {
    fn default() -> Self {
        Self {
            driver_dir: "/etc/rswarm/secret-drivers".into(),
        }
    }
}

/// The answer of a driver. It has no `Debug`, so that it cannot get into a log.
pub(crate) struct DriverAnswer {
    pub(crate) value: Vec<u8>,
    pub(crate) ttl: Option<Duration>,
}

/// The question to a driver.
pub(crate) struct DriverQuestion<'a> {
    pub(crate) secret: &'a Secret,
    pub(crate) driver: &'a SecretDriver,
    pub(crate) task: &'a Task,
    pub(crate) node: TemplateNode<'a>,
    /// The value that the task has. It is only kept out of messages.
    pub(crate) old: &'a [u8],
}

/// The drivers of this host.
pub(crate) struct SecretDrivers {
    folder: PathBuf,
    run_max: Duration,
    /// The limit for each installed driver that was asked.
    runs: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl SecretDrivers {
    pub(crate) fn new(settings: &SecretSettings) -> Self {
        let folder = &settings.driver_dir;
        Self {
            folder: std::path::absolute(folder).unwrap_or_else(|_| folder.clone()),
            run_max: RUN_MAX,
            runs: Mutex::default(),
        }
    }

    /// Asks a driver for a value. A caller that stops waiting ends the driver.
    ///
    /// # Errors
    /// One sentence that names the secret, the driver and the node.
    pub(crate) async fn ask(&self, question: &DriverQuestion<'_>) -> Result<DriverAnswer, String> {
        let (secret, driver, node) = (
            &question.secret.spec.name,
            &question.driver.name,
            question.node.hostname,
        );
        let answer = self.answer(question).await;
        answer.map_err(|why| format!("secret {secret}: the driver {driver} on node {node} {why}"))
    }

    async fn answer(&self, question: &DriverQuestion<'_>) -> Result<DriverAnswer, String> {
        let name = &question.driver.name;
        let path = driver_program::find("secret driver", &self.folder, name)?;
        let limit = || Arc::new(Semaphore::new(RUNS_MAX));
        let runs = self.runs.lock().entry(name.clone()).or_insert_with(limit).clone();
        let _permit = runs.acquire().await;
        let DriverOutput {
            value,
            stderr,
            failure,
        } = driver_program::run(command(&path, question), &request(question), self.run_max).await;
        let why = match failure {
            Some(why) => why,
            None if value.is_empty() => "printed no value".to_owned(),
            None => {
                let line = stderr.lines().rev().find_map(|line| line.strip_prefix(TTL_LINE));
                match line.map(|text| SecretDriver::parse_ttl(text.trim())).transpose() {
                    Ok(ttl) => return Ok(DriverAnswer { value, ttl }),
                    Err(_) => "gave a ttl that is not a time of at least 1s, such as ttl=90s".to_owned(),
                }
            }
        };
        Err(why + &quote(&stderr, &[&value[..], question.old]))
    }
}

fn command(path: &Path, question: &DriverQuestion<'_>) -> Command {
    let mut command = Command::new(path);
    command
        .env("RSWARM_SECRET", &question.secret.spec.name)
        .env("RSWARM_SERVICE", &question.task.service_name)
        .env("RSWARM_TASK", question.task.container_name())
        .env("RSWARM_NODE", question.node.hostname);
    command
}

/// The standard input of a driver: one line of JSON.
fn request(question: &DriverQuestion<'_>) -> String {
    let DriverQuestion {
        secret, task, node, ..
    } = question;
    let slot = match task.slot {
        SlotKey::Replica(number) => Some(number),
        SlotKey::Node(_) => None,
    };
    let request = json!({
        "secret": {"id": secret.id.to_string(), "name": secret.spec.name, "labels": secret.spec.labels},
        "options": question.driver.options,
        "service": {"id": task.service.to_string(), "name": task.service_name},
        "task": {"id": task.id.to_string(), "name": task.container_name(), "slot": slot},
        "node": {"id": node.id.to_string(), "hostname": node.hostname},
    });
    format!("{request}\n")
}

#[cfg(test)]
mod tests {
    use model::spec::SecretSpec;
    use model::{NodeId, SecretId};

    use super::*;
    use crate::driver_program::QUOTE_MAX;

    /// Installs a script as the driver `d`.
    fn installed(script: &str) -> (tempfile::TempDir, SecretDrivers) {
        let folder = tempfile::tempdir().unwrap();
        // Another process writes the file. A file that this one has open for writing during a fork could not be run.
        let mut install = std::process::Command::new("sh");
        install.args([
            "-c",
            "printf '#!/bin/sh\\ncd %s\\n%s\\n' \"$PWD\" \"$0\" >d; chmod +x d",
            script,
        ]);
        assert!(install.current_dir(&folder).status().unwrap().success());
        let drivers = SecretDrivers::new(&SecretSettings {
            driver_dir: folder.path().into(),
        });
        (folder, drivers)
    }

    /// The value with its time to live, or the error.
    async fn ask(drivers: &SecretDrivers, name: &str) -> String {
        let spec = SecretSpec {
            name: "key".into(),
            ..SecretSpec::default()
        };
        let question = DriverQuestion {
            secret: &Secret {
                id: SecretId(1),
                meta: Default::default(),
                owner: None,
                is_earlier: false,
                spec: spec.into(),
            },
            driver: &SecretDriver {
                name: name.into(),
                options: [("path".into(), "a/b".into())].into(),
            },
            task: &Task::default(),
            node: TemplateNode {
                id: NodeId(1),
                hostname: "h1",
                os: "",
                architecture: "",
                address: "",
            },
            old: b"former\n",
        };
        match drivers.ask(&question).await {
            Ok(answer) => format!("{} {:?}", String::from_utf8_lossy(&answer.value), answer.ttl),
            Err(error) => error,
        }
    }

    #[tokio::test]
    async fn the_output_of_a_driver_is_a_value_or_a_short_reason() {
        for (script, wanted) in [
            ("printf $RSWARM_SECRET@$RSWARM_NODE", "key@h1 None"),
            ("grep -o '\"options\":{[^}]*}'", "{\"path\":\"a/b\"}\n None"),
            ("printf v; echo ttl=90s >&2", "v Some(90s)"),
            ("printf new; echo ttl=0s >&2", "such as ttl=90s: ttl=0s"),
            ("true", "secret key: the driver d on node h1 printed no value"),
            (
                "echo fresh; echo 'fresh, not\nformer' >&2; exit 3",
                "failed (exit status: 3): *, not *",
            ),
            ("seq 100000 >&2; exit 1", " 99999 100000"),
            ("yes", "printed more than 511999 bytes"),
        ] {
            let (_folder, drivers) = installed(script);
            let got = ask(&drivers, "d").await;
            assert!(
                got.ends_with(wanted) && got.len() < QUOTE_MAX + 100,
                "{script}: {got}"
            );
        }
        let (_folder, drivers) = installed("echo v");
        assert!(ask(&drivers, "other").await.contains("is not installed"));
        assert!(ask(&drivers, "./d").await.contains("is refused"));
    }

    #[tokio::test]
    async fn drivers_that_hang_run_in_limited_numbers_and_are_ended_with_their_children() {
        let (folder, mut drivers) = installed("flock -s lock tail -f /dev/null");
        drivers.run_max = Duration::from_millis(300);
        let began = std::time::Instant::now();
        let answers = futures::future::join_all((0..=RUNS_MAX).map(|_| ask(&drivers, "d"))).await;
        assert!(
            answers
                .iter()
                .all(|got| got.ends_with("did not end within 300ms")),
            "{answers:?}"
        );
        assert!(began.elapsed() >= 2 * drivers.run_max);
        let mut alone = std::process::Command::new("flock");
        alone.args(["-w", "10", "lock", "true"]).current_dir(&folder);
        assert!(alone.status().unwrap().success());
    }
}

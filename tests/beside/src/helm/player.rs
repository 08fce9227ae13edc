//! Takes the steps of a life on one system, and observes their effects. Both systems get the same code.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use hosts::{CommandOutput, Host};
use serde_json::Value;

use super::life::{KUSTOMIZATION, Life, RELEASE, Step, Verb};
use crate::observation::{DISK, Observation, View};
use crate::process::marks;
use crate::registry::ADDRESS;
use crate::site::{Site, succeeded};
use crate::watch::Watch;

/// The end of the name of the variable with the addresses that a container calls.
pub(super) const PEERS: &str = "PEERS";
/// The answer of an address without a server.
pub(super) const NOBODY: &str = "nobody";
/// The subject with the keys of the ConfigMap and the Secret in Kubernetes. It is not compared with rswarm, and only gives causes to excuses.
pub(super) const OBJECTS: &str = "objects";
/// The aspects that come from these keys.
pub(super) const INPUTS: [(&str, &str); 4] = [
    ("variable APP_COLOR", "color"),
    ("file /in/color", "color"),
    ("variable APP_PASSWORD", PASSWORD),
    (URL, PASSWORD),
];
/// The key with the password. A value of [`PASSWORD_LENGTH`] is random, and is observed as [`GENERATED`] and the step in which it has appeared.
pub(super) const PASSWORD: &str = "password";
/// The aspect that has the password between the texts of [`AROUND_PASSWORD`]. It is observed without them.
const URL: &str = "variable APP_URL";
pub(super) const AROUND_PASSWORD: (&str, &str) = ("postgres://app:", "@db/orders");
pub(super) const PASSWORD_LENGTH: usize = 24;
pub(super) const GENERATED: &str = "generated in step";

#[derive(Clone, Copy)]
pub(super) enum System<'a> {
    Kubernetes { namespace: &'a str },
    Rswarm { program: &'a Path },
}

pub(super) struct Player<'a> {
    site: &'a Site,
    system: System<'a>,
    pub(super) life: &'a Life,
    /// The namespace, which also names the folder of the files.
    namespace: &'a str,
    /// The random values so far, with their names.
    passwords: BTreeMap<String, String>,
    pub(super) watch: Watch<'a>,
}

/// The folder of a program in the PATH.
pub(super) fn folder_of(program: &str) -> io::Result<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .find(|folder| folder.join(program).is_file())
        .ok_or_else(|| io::Error::other(format!("find {program}: it is not in the PATH")))?
        .canonicalize()
}

/// Each system adds variables of its own. Only those of the files and the image count.
fn is_compared(aspect: &str) -> bool {
    aspect
        .strip_prefix("variable ")
        .is_none_or(|name| name.starts_with("APP_") || name == "IMAGE")
}

/// The key of the ConfigMap or Secret from which an aspect comes.
pub(super) fn key_of(aspect: &str) -> Option<&'static str> {
    INPUTS
        .iter()
        .find(|(input, _)| *input == aspect)
        .map(|(_, key)| *key)
}

/// An edit without an effect would let both systems agree about nothing.
fn replace(text: &str, from: &str, to: &str) -> io::Result<String> {
    Some(text.replace(from, to))
        .filter(|edited| edited != text)
        .ok_or_else(|| io::Error::other(format!("replacing {from:?} by {to:?} has no effect")))
}

impl<'a> Player<'a> {
    pub(super) fn new(site: &'a Site, system: System<'a>, life: &'a Life) -> io::Result<Self> {
        let namespace = match system {
            System::Kubernetes { namespace } => Some(namespace),
            System::Rswarm { .. } => None,
        };
        let player = Self {
            site,
            system,
            life,
            namespace: namespace.unwrap_or(RELEASE),
            passwords: BTreeMap::new(),
            watch: Watch::new(site, namespace),
        };
        for (name, text) in &life.files {
            player.change(name, |path| {
                path.parent().map_or(Ok(()), fs::create_dir_all)?;
                fs::write(path, text)
            })?;
        }
        Ok(player)
    }

    /// Changes each host's copy of a file.
    fn change(&self, name: &str, change: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
        self.site
            .hosts
            .all()
            .iter()
            .try_for_each(|host| change(&Site::project_on(host).join(self.namespace).join(name)))
            .map_err(|error| io::Error::other(format!("change {name}: {error}")))
    }

    /// Puts the chart into the registry, and returns the words that name it there.
    fn publish(&self, host: &Host) -> io::Result<String> {
        let (namespace, project) = (self.namespace, Site::project_on(host));
        let line = format!("helm package {namespace} --destination packages/{namespace}");
        succeeded(&line, self.site.run(host, "env", &line)?)?;
        let about: Value = serde_yaml::from_slice(&fs::read(project.join(namespace).join("Chart.yaml"))?)
            .map_err(io::Error::other)?;
        let [name, version] = ["name", "version"].map(|key| about[key].as_str().unwrap_or_default());
        let archive = fs::read(project.join(format!("packages/{namespace}/{name}-{version}.tgz")))?;
        self.site
            .registry
            .push_chart(&format!("{namespace}/{name}:{version}"), &about, &archive);
        Ok(format!(
            "oci://{ADDRESS}/{namespace}/{name} --version {version} --plain-http"
        ))
    }

    /// Takes a step, and returns the output if it is a command.
    pub(super) fn take(&mut self, step: &Step) -> io::Result<Option<CommandOutput>> {
        match step {
            Step::Command { run, flags } => {
                let site = self.site;
                let host = &site.hosts.all()[self.watch.step % site.hosts.all().len()];
                let chart = if self.life.packaged && matches!(run, Verb::Install | Verb::Upgrade) {
                    self.publish(host)?
                } else {
                    ".".to_owned()
                };
                let command = match self.system {
                    System::Kubernetes { namespace } => {
                        let is_kustomized = self.life.files.contains_key(KUSTOMIZATION) && flags == "-f .";
                        let flags = if is_kustomized { "-k ." } else { flags };
                        format!("{} -n {namespace} {flags}", run.for_kubernetes(&chart))
                    }
                    System::Rswarm { program } => {
                        format!("{} {} {flags}", program.display(), run.for_rswarm(&chart))
                    }
                };
                let words = format!("--chdir {} {command}", self.namespace);
                return self.watch.during(|| site.run(host, "env", &words)).map(Some);
            }
            Step::Edit { edit, from, to } => self.change(edit, |path| {
                fs::write(path, replace(&fs::read_to_string(path)?, from, to)?)
            })?,
            Step::Remove { remove } => self.change(remove, |path| fs::remove_file(path))?,
        }
        Ok(None)
    }

    /// Observes the containers, the addresses that they call, and the folders of these claims. It adds the keys as [`OBJECTS`].
    pub(super) fn observe(&mut self, claims: &[(String, PathBuf)], keys: View) -> Observation {
        let mut raw = self.watch.observe();
        raw.add(OBJECTS, keys);
        for process in self.watch.running() {
            let peers = raw.values(&process.subject, &format!("variable APP_{PEERS}"));
            for peer in peers.first().cloned().unwrap_or_default().split_whitespace() {
                let answer = process.fetch(peer).unwrap_or_else(|| NOBODY.to_owned());
                raw.add(&process.subject, [(format!("answer {peer}"), answer)]);
            }
        }
        let mut seen = Observation::default();
        for (subject, aspects) in raw.0 {
            for (aspect, values) in aspects.into_iter().filter(|(aspect, _)| is_compared(aspect)) {
                for value in values {
                    let (start, end) = AROUND_PASSWORD;
                    let password = match aspect.as_str() {
                        URL => value.strip_prefix(start).and_then(|rest| rest.strip_suffix(end)),
                        _ => (aspect == PASSWORD || key_of(&aspect) == Some(PASSWORD))
                            .then_some(value.as_str()),
                    };
                    let value = if let Some(password) = password {
                        self.name_of(password)
                    } else {
                        value.replace(self.namespace, RELEASE)
                    };
                    seen.add(&subject, [(aspect.replace(self.namespace, RELEASE), value)]);
                }
            }
        }
        for (name, folder) in claims {
            seen.add(
                DISK,
                [(format!("claim {name}"), marks(folder, self.watch.step).join(" "))],
            );
        }
        seen
    }

    /// Equal values get equal names, and different values different ones.
    fn name_of(&mut self, password: &str) -> String {
        if password.len() != PASSWORD_LENGTH {
            return password.to_owned();
        }
        let mut name = format!("{GENERATED} {}", self.watch.step);
        while self.passwords.values().any(|taken| *taken == name) {
            name += " again";
        }
        self.passwords.entry(password.to_owned()).or_insert(name).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_must_change_its_file() {
        assert_eq!(replace("tag: 1", "1", "2").unwrap(), "tag: 2");
        assert!(replace("tag: 1", "3", "2").is_err());
        assert!(replace("tag: 1", "1", "1").is_err());
    }
}

//! Takes the steps of a life on one system, and observes their effects. Both systems get the same code.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use hosts::CommandOutput;

use super::life::{Files, RELEASE, Step};
use crate::observation::{DISK, Observation};
use crate::process::marks;
use crate::site::Site;
use crate::watch::Watch;

/// The end of the name of the variable with the addresses that a container calls.
pub(super) const PEERS: &str = "PEERS";
/// The aspect with the password. A value of [`PASSWORD_LENGTH`] is random, and is observed as [`GENERATED`] and the step of its first use.
pub(super) const PASSWORD: &str = "variable APP_PASSWORD";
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
    /// The namespace, which also names the folder of the files.
    namespace: &'a str,
    /// The random values so far, with their names.
    passwords: BTreeMap<String, String>,
    pub(super) watch: Watch<'a>,
}

/// The folder of the `helm` in the PATH, which both systems use.
pub(super) fn folder_of_helm() -> io::Result<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .find(|folder| folder.join("helm").is_file())
        .ok_or_else(|| io::Error::other("find helm: it is not in the PATH"))?
        .canonicalize()
}

/// Each system adds variables of its own. Only those of the files and the image count.
fn is_compared(aspect: &str) -> bool {
    aspect
        .strip_prefix("variable ")
        .is_none_or(|name| name.starts_with("APP_") || name == "IMAGE")
}

impl<'a> Player<'a> {
    pub(super) fn new(site: &'a Site, system: System<'a>, files: &Files) -> io::Result<Self> {
        let namespace = match system {
            System::Kubernetes { namespace } => Some(namespace),
            System::Rswarm { .. } => None,
        };
        let player = Self {
            site,
            system,
            namespace: namespace.unwrap_or(RELEASE),
            passwords: BTreeMap::new(),
            watch: Watch::new(site, namespace),
        };
        for (name, text) in files {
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

    /// Takes a step, and returns the output if it is a command.
    pub(super) fn take(&mut self, step: &Step) -> io::Result<Option<CommandOutput>> {
        match step {
            Step::Command { run, flags } => {
                let command = match self.system {
                    System::Kubernetes { namespace } => format!("{} -n {namespace}", run.for_kubernetes()),
                    System::Rswarm { program } => format!("{} {}", program.display(), run.for_rswarm()),
                };
                let (site, words) = (self.site, format!("--chdir {} {command} {flags}", self.namespace));
                let host = &site.hosts.all()[self.watch.step % site.hosts.all().len()];
                return self.watch.during(|| site.run(host, "env", &words)).map(Some);
            }
            Step::Edit { edit, from, to } => self.change(edit, |path| {
                fs::write(path, fs::read_to_string(path)?.replace(from, to))
            })?,
            Step::Remove { remove } => self.change(remove, |path| fs::remove_file(path))?,
        }
        Ok(None)
    }

    /// Observes the containers, the addresses that they call, and the folders of these claims.
    pub(super) fn observe(&mut self, claims: &[(String, PathBuf)]) -> Observation {
        let mut raw = self.watch.observe();
        for process in self.watch.running() {
            let peers = raw.values(&process.subject, &format!("variable APP_{PEERS}"));
            for peer in peers.first().cloned().unwrap_or_default().split_whitespace() {
                let answer = process.fetch(peer).unwrap_or_else(|| "nobody".to_owned());
                raw.add(&process.subject, [(format!("answer {peer}"), answer)]);
            }
        }
        let mut seen = Observation::default();
        for (subject, aspects) in raw.0 {
            for (aspect, values) in aspects.into_iter().filter(|(aspect, _)| is_compared(aspect)) {
                for value in values {
                    let value = if aspect == PASSWORD && value.len() == PASSWORD_LENGTH {
                        self.name_of(value)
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
    fn name_of(&mut self, password: String) -> String {
        let mut name = format!("{GENERATED} {}", self.watch.step);
        while self.passwords.values().any(|taken| *taken == name) {
            name += " again";
        }
        self.passwords.entry(password).or_insert(name).clone()
    }
}

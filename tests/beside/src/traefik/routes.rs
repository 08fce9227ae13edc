//! A host with rswarm, which converts each website alone, and then serves the routes of all.

use std::path::{Path, PathBuf};
use std::{fs, io};

use hosts::CommandOutput;
use serde_json::{Value, json};

use super::task::REPLICAS;
use super::visitor::Visitor;
use super::website::{USERS, Website};
use crate::registry;
use crate::site::{Site, succeeded};

pub(super) struct RoutesHost {
    rswarm: PathBuf,
    site: Site,
}

impl RoutesHost {
    pub(super) fn start(rswarm: &Path) -> io::Result<Self> {
        Ok(Self {
            rswarm: rswarm.to_owned(),
            site: Site::cluster(rswarm, 1)?,
        })
    }

    fn run(&self, words: &str) -> io::Result<CommandOutput> {
        self.site.run(self.site.hosts.host(1), &self.rswarm, words)
    }

    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        fs::write(Site::project_on(self.site.hosts.host(1)).join(name), text)
    }

    pub(super) fn convert(&self, website: &Website) -> io::Result<CommandOutput> {
        self.write("labels.yml", &website.stack_file().to_string())?;
        self.run("stack config --from-traefik -c labels.yml")
    }

    /// Deploys the routes, logins and secrets of converted files as one stack, whose tasks run the program `beside`.
    pub(super) fn deploy<'a>(
        &self,
        files: impl Iterator<Item = &'a str>,
        beside: &Path,
    ) -> io::Result<Visitor<'_>> {
        let files = files
            .map(serde_yaml::from_str)
            .collect::<Result<Vec<Value>, _>>()
            .map_err(io::Error::other)?;
        let entries = |pointer: &str| {
            let mappings = files.iter().filter_map(|file| file.pointer(pointer)?.as_object());
            serde_json::Map::from_iter(
                mappings
                    .flatten()
                    .map(|(key, value)| (key.clone(), value.clone())),
            )
        };
        let mut stack = json!({"secrets": entries("/secrets")});
        for name in entries("/secrets").keys() {
            self.write(&format!("{name}.htpasswd"), USERS)?;
        }
        for (service, replicas) in REPLICAS {
            let routes = files
                .iter()
                .filter_map(|file| file["services"][service]["routes"].as_array());
            stack["services"][service] = json!({
                "image": format!("{}/app:1", registry::ADDRESS),
                "entrypoint": ["/beside", "traefik", "task", service],
                "volumes": [format!("{}:/beside:ro", beside.display())],
                "deploy": {"replicas": replicas, "update_config": {"monitor": "1ms"}},
                "routes": Vec::from_iter(routes.flatten()),
                "logins": entries(&format!("/services/{service}/logins")),
            });
        }
        self.write("routes.yml", &stack.to_string())?;
        let run = |line| succeeded(line, self.run(line)?);
        run("stack deploy -c routes.yml shop")?;
        Visitor::new(&self.site, &run("route ca")?)
    }
}

//! Checks what a project needs beside its volumes, so that the user can bring it before the downtime.

use std::collections::BTreeSet;
use std::time::Duration;

use client::stack::Frontend;
use deploy::Converted;
use model::compose_names::{PROJECT_LABEL, ProjectContainer};
use model::spec::HOST_NETWORK;
use proto::host::{ContainerRequest, DockerContainer, DockerProject, ImageRequest, ResolveImageRequest};
use tokio::time::timeout;

use crate::client::{Client, Fail};
use crate::command::stack::terminal::Terminal;
use crate::render;

/// Time for a manager or a registry to answer. The project may be down already.
const CHECK_LIMIT: Duration = Duration::from_secs(10);

/// What the files expect of the cluster.
pub(super) struct ProjectNeeds {
    project: String,
    networks: Vec<String>,
    /// The images that no service builds.
    images: BTreeSet<String>,
    /// Each `container_name`.
    names: Vec<String>,
}

impl ProjectNeeds {
    pub(super) fn of(converted: &Converted) -> Self {
        let (stack, mut used, mut built) = (&converted.stack, BTreeSet::new(), BTreeSet::new());
        for (spec, how) in stack.services.iter().zip(&converted.images) {
            let companions = spec.task.companions.iter().map(|own| &own.container);
            for (container, how) in companions
                .zip(&how.companions)
                .chain([(&spec.task.container, how)])
            {
                used.insert(container.image.clone());
                built.extend(how.build.is_some().then(|| container.image.clone()));
            }
        }
        let mut networks = stack.external_networks.clone();
        networks.retain(|name| ![HOST_NETWORK, "bridge", "none"].contains(&name.as_str()));
        let containers = stack.services.iter().flat_map(ProjectContainer::of_service);
        Self {
            project: stack.namespace.clone(),
            networks,
            images: &used - &built,
            names: containers
                .filter_map(|own| own.given_name.map(str::to_owned))
                .collect(),
        }
    }

    /// Only warns, because the copy of the volumes needs none of this.
    pub(super) async fn warn(&self, client: &Client, docker: &DockerProject) {
        self.warn_of_networks(client).await;
        futures::future::join_all(self.images.iter().map(|image| async move {
            let why = match timeout(CHECK_LIMIT, self.find_image(client, image)).await {
                Ok(Ok(true)) => return,
                Ok(Ok(false)) => String::new(),
                Ok(Err(error)) => format!(" ({})", error.message),
                Err(_) => " in time".to_owned(),
            };
            render::warn(&format!(
                "image {image} was not found in rswarm or its registry{why}: run `rswarm pull {image}`, or `docker save {image} | rswarm load`"
            ));
        }))
        .await;
        self.warn_of_names(client, docker).await;
    }

    async fn warn_of_networks(&self, client: &Client) {
        if self.networks.is_empty() {
            return;
        }
        let (known, state) = match timeout(CHECK_LIMIT, client.networks(&[])).await {
            Ok(Ok(known)) => (known, "is missing in the cluster"),
            _ => (Vec::new(), "may be missing, because no manager answers here"),
        };
        for name in &self.networks {
            if known.iter().all(|network| network.spec.name != *name) {
                render::warn(&format!(
                    "the external network {name} {state}: move the project that makes it first, or run `rswarm network create --attachable {name}` on a manager"
                ));
            }
        }
    }

    async fn find_image(&self, client: &Client, image: &str) -> Result<bool, Fail> {
        let local = ImageRequest {
            reference: image.into(),
        };
        if client.host().inspect_image(local).await.is_ok() {
            return Ok(true);
        }
        let request = ResolveImageRequest {
            reference: image.into(),
            auth: Terminal::default().login(image).await?,
            stack: Some(self.project.clone()),
            ..ResolveImageRequest::default()
        };
        let found = client.host().resolve_image(request).await?.into_inner();
        Ok(found.is_known || !found.digest.is_empty())
    }

    /// Whether a container of Docker gets another name here, as one of Compose 1 does.
    fn renames(&self, old: &DockerContainer) -> bool {
        let usual = format!("{}-{}-{}", self.project, old.service, old.number);
        !old.service.is_empty() && !self.names.contains(&old.name) && old.name != usual
    }

    async fn warn_of_names(&self, client: &Client, docker: &DockerProject) {
        for old in docker.containers.iter().filter(|old| self.renames(old)) {
            let (name, key) = (&old.name, &old.service);
            render::warn(&format!(
                "container {name} gets another name: if a proxy or a script uses this one, give service {key} `container_name: {name}`"
            ));
        }
        for name in &self.names {
            let request = ContainerRequest {
                container: name.clone(),
            };
            let Ok(found) = client.host().find_container(request).await else {
                continue;
            };
            let found = found.into_inner();
            // A name such as `db` is also the beginning of an ID.
            if !found.id.starts_with(name.as_str()) && found.labels.get(PROJECT_LABEL) != Some(&self.project)
            {
                render::warn(&format!(
                    "rswarm has another container {name} already: rename that one, or change `container_name`"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use client::stack::{FoundProject, Machine, ProjectOptions};
    use deploy::ProjectNode;
    use model::spec::Reading;

    use super::*;

    const FILE: &str = "
services:
  web: {image: 'own:1', build: ., networks: [proxy, default]}
  jobs: {image: 'own:1', network_mode: host}
  db: {image: 'postgres:17', container_name: rows}
networks: {proxy: {external: true}}
";

    #[test]
    fn a_project_needs_what_its_files_do_not_make() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("compose.yaml");
        std::fs::write(&file, FILE).unwrap();
        let options = ProjectOptions {
            reading: Reading::Compose,
            files: vec![file.display().to_string()],
            name: Some("shop".into()),
            ..ProjectOptions::default()
        };
        let machine = Machine::of_process().unwrap();
        let mut project = FoundProject::find(&machine, &options, &Terminal::default())
            .unwrap()
            .load()
            .unwrap();
        let needs = ProjectNeeds::of(&project.convert(ProjectNode::Unknown, &[]).unwrap());
        assert_eq!(needs.networks, ["proxy"]);
        assert_eq!(needs.images, BTreeSet::from(["postgres:17".to_owned()]));
        for (name, service, is_renamed) in [
            ("shop-web-1", "web", false),
            ("shop_web_1", "web", true),
            ("rows", "db", false),
            ("shop-web-run-1", "", false),
        ] {
            let old = DockerContainer {
                name: name.into(),
                service: service.into(),
                number: 1,
                ..DockerContainer::default()
            };
            assert_eq!(needs.renames(&old), is_renamed, "{name}");
        }
    }
}

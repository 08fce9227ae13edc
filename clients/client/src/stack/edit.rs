//! Edits a running stack without its folder. Both the opened and the edited files are converted, and only their difference is deployed.

mod change;
mod setting;
mod stand_ins;
mod suspension;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use deploy::export::{SwarmSpecs, divide, stack_file};
use deploy::{Converted, ProjectNode};
use model::object::Object;
use model::spec::{
    ImageRef, Reading, Route, ServiceMode, ServiceSpec, StackOrigin, StackSource, StackSpec, Starts,
};
use proto::control::DeployStackRequest;
use proto::types::Kind;

use super::decide::convert::check;
use super::decide::decision::DeployDecision;
use super::decide::options::{DeployOptions, ImageOptions};
use super::decide::view::{ClusterView, Halt};
use super::decide::{builds, takeover, volumes};
use super::frontend::{Frontend, Messages, NoMessages, StackError};
use super::load::machine::Machine;
use super::load::project::{FoundProject, ProjectOptions};
use super::load::selection::ServiceSelection;
use super::look::answers::until_decided;
use super::look::facts::last_revision;
use super::send::finished_builds::FinishedBuilds;
use super::send::request::make_request;
use crate::calls::{CallError, Client};
pub use setting::ServiceSetting;
use stand_ins::{STAND_IN, SourceFiles, StandIns};

const NO_BUILDS: ImageOptions = ImageOptions {
    build: Some(false),
    builds_only_missing: false,
    pull: None,
    resolve: None,
    share_logins: false,
};

/// A stack in an editor.
#[derive(Default)]
pub struct OpenedStack {
    /// Its files and variables.
    pub source: StackSource,
    /// Whether the cluster keeps no files, so that `source` was written from the services.
    pub is_export: bool,
    /// Whether other commands have changed the services since the deploy of the source.
    pub is_changed: bool,
    /// The rules by which its files are read.
    pub reading: Reading,
    name: String,
    live: Vec<Object>,
    removed: Vec<Arc<ServiceSpec>>,
}

/// One version of the files after its conversion.
struct ConvertedSource {
    converted: Converted,
    /// What the conversion has read.
    source: StackSource,
    compose: deploy::Compose,
}

impl OpenedStack {
    /// Reads a stack. One without a source gets a `file` in `folder`.
    ///
    /// # Errors
    /// The stack has no services, or the user may not read its source.
    pub async fn read<E: CallError>(
        client: &Client<E>,
        name: &str,
        (folder, file): (&str, &str),
    ) -> Result<Self, E> {
        let mut stack = Self {
            name: name.to_owned(),
            ..Self::default()
        };
        for kind in [Kind::Service, Kind::Network, Kind::Secret, Kind::Config] {
            let objects = client.list(kind, &[super::label(name)]).await?;
            stack.live.extend(
                objects
                    .into_iter()
                    .filter(|object| !object.is_earlier() && !object.is_one_off()),
            );
        }
        if stack.services().is_empty() {
            let text = format!("stack {name} has no services to edit: roll it back, or deploy a file");
            return Err(tonic::Status::not_found(text).into());
        }
        if let Some(reply) = last_revision(client, name).await? {
            if reply.reading() == proto::types::Reading::Compose {
                stack.reading = Reading::Compose;
            }
            (stack.source, stack.is_changed) = (reply.source.unwrap_or_default().into(), reply.is_changed);
            for spec in reply.removed {
                stack.removed.push(Arc::new(ServiceSpec::try_from(spec)?));
            }
        }
        if stack
            .source
            .compose_files
            .first()
            .is_none_or(|path| !stack.source.files.contains_key(path))
        {
            stack.export(folder, file);
        }
        Ok(stack)
    }

    fn services(&self) -> Vec<Arc<ServiceSpec>> {
        let spec = |object: &Object| {
            if let Object::Service(service) = object {
                Some(service.spec.clone())
            } else {
                None
            }
        };
        self.live.iter().filter_map(spec).collect()
    }

    /// Secrets and configs become external. A file cannot name a service that lacks the prefix of its stack.
    fn export(&mut self, folder: &str, file: &str) {
        let mut specs = SwarmSpecs::default();
        for object in &self.live {
            match object {
                Object::Service(s) if s.spec.name.starts_with(&format!("{}_", self.name)) => {
                    specs.services.push(as_written(&s.spec))
                }
                Object::Network(network) => specs.networks.push(network.spec.clone()),
                _ => {}
            }
        }
        let text = divide(&specs).stacks.first().map(stack_file).unwrap_or_default();
        self.is_export = true;
        self.source = StackSource {
            folder: folder.into(),
            home: folder.into(),
            compose_files: vec![file.into()],
            files: [(file.to_owned(), text)].into(),
            ..StackSource::default()
        };
    }

    /// The services with the keys `named` count whatever their profiles.
    fn convert_one(
        &self,
        source: &StackSource,
        files: SourceFiles,
        named: &[String],
        out: &impl Messages,
    ) -> Result<ConvertedSource, StackError> {
        let omitted = source
            .omitted
            .iter()
            .map(|name| (name.clone(), format!("{STAND_IN}_{name}")));
        let machine = Machine {
            renderer: None,
            origin: StackOrigin::Console,
            folder: source.folder.clone(),
            home: source.home.clone(),
            vars: omitted.chain(source.variables.clone()).collect(),
            files: Box::new(files),
        };
        let options = ProjectOptions {
            reading: if self.is_export {
                Reading::Swarm
            } else {
                self.reading
            },
            selection: ServiceSelection {
                keys: named.to_vec(),
                ..ServiceSelection::default()
            },
            ..ProjectOptions::of_source(&self.name, source)
        };
        let node = match source.origin {
            StackOrigin::Node { id, .. } => ProjectNode::Local(id),
            StackOrigin::Commit { .. } => ProjectNode::Repository,
            StackOrigin::Outside { .. } | StackOrigin::Console => ProjectNode::Remote,
        };
        let mounts = Vec::from_iter(
            self.services()
                .iter()
                .flat_map(|spec| spec.task.mounts().cloned()),
        );
        let mut project = FoundProject::find(&machine, &options, out)?.load()?;
        let mut converted = check(&mut project, (node, &mounts), &NO_BUILDS, out)?;
        for (spec, image) in converted.stack.services.iter_mut().zip(&converted.images) {
            spec.routes.iter_mut().for_each(Route::normalize);
            NO_BUILDS.mark_renewals(spec, image);
        }
        let mut read = StackSource {
            origin: source.origin.clone(),
            folder_id: source.folder_id.clone(),
            is_edited: true,
            ..project.source(node, "")
        };
        read.files.retain(|path, _| source.files.contains_key(path));
        read.env_files.retain(|path| source.files.contains_key(path));
        read.variables.retain(|_, value| !value.contains(STAND_IN));
        read.omitted.extend(source.omitted.iter().cloned());
        read.omitted.sort();
        read.omitted.dedup();
        Ok(ConvertedSource {
            converted,
            source: read,
            compose: project.compose,
        })
    }

    /// Converts the opened and the edited files.
    fn convert(&self, edited: &StackSource, out: &impl Messages) -> Result<[ConvertedSource; 2], StackError> {
        let stand_ins = StandIns::default();
        let files =
            |source: &StackSource, invents| SourceFiles::new(source, &self.live, stand_ins.clone(), invents);
        let open =
            |named: &[String]| self.convert_one(&self.source, files(&self.source, true), named, &NoMessages);
        let mut opened = open(&[]).map_err(|why| {
            StackError::Refused(format!(
                "stack {} cannot be edited without its folder, so deploy it with the command line:\n{why}",
                self.name
            ))
        })?;
        // `up SERVICE` also starts a service whose profile is not active.
        let (active, prefix) = (opened.compose.service_names(), format!("{}_", self.name));
        let mut named = Vec::from_iter(
            self.services()
                .iter()
                .filter_map(|spec| spec.name.strip_prefix(&prefix).map(str::to_owned)),
        );
        named.retain(|key| !active.contains(key));
        if !named.is_empty() {
            match open(&named) {
                Ok(all) => opened = all,
                Err(why) => {
                    out.warn(&format!("this edit cannot change {}: {why}", named.join(", ")));
                    named.clear();
                }
            }
        }
        let edited = self.convert_one(edited, files(edited, false), &named, out)?;
        change::check_builds(&opened.converted, &edited.converted)?;
        self.adopt_live_replicas(&mut opened, &edited);
        Ok([opened, edited])
    }

    /// Files without a number of replicas say nothing about it. So a number that the edit adds is a change, also if it is the default.
    fn adopt_live_replicas(&self, opened: &mut ConvertedSource, edited: &ConvertedSource) {
        let (written, live) = (opened.compose.services_with_replicas(), self.services());
        let added = edited.compose.services_with_replicas().into_iter();
        for key in added.filter(|key| !written.contains(key)) {
            let name = deploy::service_name(&self.name, &key);
            let was = opened
                .converted
                .stack
                .services
                .iter_mut()
                .find(|own| own.name == name);
            if let Some((was, is)) = was.zip(live.iter().find(|own| own.name == name))
                && let ServiceMode::Replicated { replicas } = &mut was.mode
                && let ServiceMode::Replicated { replicas: present } = is.mode
            {
                *replicas = present;
            }
        }
    }

    /// Returns the source with a setting of one service, and all other bytes as they are. `None` if the files have this setting already,
    /// or lack the service.
    ///
    /// # Errors
    /// No file has a place where the value changes this setting and no other.
    pub fn with_setting(
        &self,
        service: &str,
        setting: &ServiceSetting,
    ) -> Result<Option<StackSource>, StackError> {
        let [opened, _] = self.convert(&self.source, &NoMessages)?;
        let (was, keys) = (&opened.converted.stack, opened.compose.service_names());
        let key = keys
            .iter()
            .find(|key| deploy::service_name(&self.name, key) == service);
        let Some(key) = key.filter(|_| !setting.is_only_change(service, was, was)) else {
            return Ok(None);
        };
        let mut why =
            "its files share the place with other settings, or write it as a block of text".to_owned();
        // The first file that has the effect is the one that sets the value now.
        let mut files = Vec::from_iter(&self.source.files);
        files.sort_by_key(|(path, _)| {
            self.source
                .compose_files
                .iter()
                .position(|file| file == *path)
                .unwrap_or(usize::MAX)
        });
        for (path, text) in files {
            let Some(text) = deploy::rewrite_service(text, key, setting.variable.as_deref(), &setting.value)
            else {
                continue;
            };
            let mut source = self.source.clone();
            source.files.insert(path.clone(), text);
            match self.convert(&source, &NoMessages) {
                Ok([_, is]) if setting.is_only_change(service, was, &is.converted.stack) => {
                    return Ok(Some(source));
                }
                Ok(_) => {}
                Err(error) => why = error.to_string(),
            }
        }
        Err(StackError::Refused(format!(
            "service {service} cannot get this value here, so correct it or edit the files of the stack: {why}"
        )))
    }

    /// Returns the request that deploys the difference between [`Self::source`] and `edited`. It builds and pulls nothing.
    ///
    /// # Errors
    /// The files have mistakes, or the edit needs a file that only the project's folder has.
    pub async fn prepare<F: Frontend>(
        &self,
        client: &Client<F::Error>,
        frontend: &F,
        edited: &StackSource,
        check_index: Option<u64>,
    ) -> Result<DeployStackRequest, F::Error> {
        let [opened, edited] = self.convert(edited, frontend)?;
        let options = DeployOptions {
            images: NO_BUILDS,
            prune: true,
            check_index,
            is_dry_run: true,
            ..DeployOptions::default()
        };
        let mut view = ClusterView {
            info: client.info().await?,
            removed: self.removed.clone(),
            source: Some(self.source.clone()),
            ..ClusterView::default()
        };
        for object in &self.live {
            if let Object::Service(service) = object {
                view.deployed.push(service.clone());
            }
        }
        let decided = until_decided(client, frontend, &mut view, |view, out| {
            self.decide(&opened, &edited, view, out)
        });
        let decision = decided.await?;
        let mut builds = FinishedBuilds::default();
        make_request(client, frontend, decision, &view, &options, false, &mut builds).await
    }

    /// Decides as a deploy does, but about the difference of two versions, and without the facts that need the project's folder.
    fn decide(
        &self,
        opened: &ConvertedSource,
        edited: &ConvertedSource,
        view: &ClusterView,
        out: &impl Messages,
    ) -> Result<DeployDecision, Halt> {
        let (mut was, is, stored) = (opened.converted.clone(), edited.converted.clone(), view.stored());
        let earlier = view.earlier(&is.stack);
        suspension::write_as_stored(&stored, &mut was.stack.services);
        let mut stack = change::apply(&was.stack, &is.stack, &self.live)?;
        stack.reading = self.reading;
        stack.starts = (self.reading == Reading::Compose).then(Starts::default);
        stack.source = (!self.is_export).then(|| Arc::new(edited.source.clone()));
        for service in view.deployed.iter().filter(|service| service.is_stopped) {
            out.warn(&format!(
                "service {} is stopped, and an edit does not start it",
                service.spec.name
            ));
        }
        if self.is_changed {
            out.warn("commands have changed the services since these files were deployed, and each such setting stays unless the plan lists it");
        }
        if self.reading == Reading::Compose {
            takeover::add_facts(view, out, &mut stack, &earlier, false, false)?;
        }
        let (converted, settled) = split_settled(stack, &is, &stored)?;
        if is.stack.reading == Reading::Compose {
            let external = edited.compose.external_volumes();
            volumes::check_external(view, out, &converted.stack.services, &external)?;
        }
        Ok(DeployDecision {
            bridges: Vec::new(),
            converted,
            built_names: builds::built_names(&is),
            only_scaled: Vec::new(),
            settled,
            earlier,
        })
    }
}

/// Only services with another image or other mounts go through the lookups, so a tag that has moved changes nothing. Returns the stack
/// with these, and the other services.
fn split_settled(
    mut stack: StackSpec,
    is: &Converted,
    stored: &[Arc<ServiceSpec>],
) -> Result<(Converted, Vec<ServiceSpec>), StackError> {
    let (mut settled, mut images, mut image_mounts) = (Vec::new(), Vec::new(), Vec::new());
    for mut spec in std::mem::take(&mut stack.services) {
        let is_same = stored.iter().any(|old| {
            old.name == spec.name
                && spec.task.paired_with(&old.task).all(|(new, old)| {
                    old.is_some_and(|old| old.image == new.image && old.mounts == new.mounts)
                })
        });
        let Some(number) = is
            .images
            .iter()
            .position(|image| !is_same && image.service == spec.name)
        else {
            settled.push(spec);
            continue;
        };
        // The service may have companions that the files lack, or in another order.
        let written = &is.stack.services[number].task.companions;
        if !written
            .iter()
            .map(|own| &own.name)
            .eq(spec.task.companions.iter().map(|own| &own.name))
        {
            return Err(StackError::Refused(format!(
                "service {} has other companions than these files: write them into the text, or deploy with the command line",
                spec.name
            )));
        }
        if let Some(mounts) = is.image_mounts.get(number) {
            for new in spec.task.containers_mut() {
                new.mounts.retain(|mount| !mount.is_of_image());
            }
            image_mounts.push(mounts.clone());
        }
        images.push(is.images[number].clone());
        stack.services.push(spec);
    }
    let converted = Converted {
        stack,
        images,
        image_mounts,
        missing_folders: is.missing_folders.clone(),
    };
    Ok((converted, settled))
}

/// Gives a service the name that its image had in the file, unless it has got another image since.
fn as_written(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    let image = &mut spec.task.container.image;
    let is_same = |name: &&String| ImageRef::parse(name).key() == ImageRef::parse(image).key();
    if let Some(written) = spec.labels.get(deploy::IMAGE_LABEL).filter(is_same) {
        image.clone_from(written);
    }
    spec
}

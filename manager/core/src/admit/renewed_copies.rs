//! Stores the files that the node of a project has given to a container, so that all nodes, deploys and rollbacks know them.
//!
//! A renewal changes the version that the service has. It makes no revision, and replaces no task.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{CopiedPath, Key, Object, RenewedCopy, RenewedFile, Service};
use model::spec::{
    ConfigRef, FileSpec, FileTarget, Labels, PROJECT_FILE_LABEL, STACK_LABEL, SecretRef, TaskSpec,
    UNLOADED_LABEL, derived_name, is_private_copy,
};
use model::{ConfigId, NodeId, SecretId, Timestamp};

use super::secrets_and_configs::deploy;
use super::{Admitted, Refusal, owner, validate};
use crate::orchestrate::copied_mounts::{config_path, container_of, copy_renewal, secret_path};
use crate::stacks;
use crate::state::{Kind, Scratch, State, references, stack_of_service, user_of_object};

/// A file of a container: its path there, its version, its name in the cluster, and its target.
type UsedFile = (PathBuf, Key, String, FileTarget);

/// Makes the files that `node` has read the stored copy of one path of a service.
///
/// # Errors
/// [`Refusal`] if the node may not renew this path, or a deploy could not copy the files.
pub fn store_copy(
    state: &State,
    node: NodeId,
    copy: &RenewedCopy,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    let is_named = |service: &Service| {
        copy_renewal(state, service).is_some_and(|own| {
            own.origin.node == node
                && own.origin.paths.contains(&copy.path)
                && own.revisions.contains(&copy.revision)
        })
    };
    let service = state.service(copy.service).filter(|own| is_named(own));
    let Some((service, stack)) = service.and_then(|own| Some((own, stack_of_service(own)?))) else {
        return Err(Refusal::invalid(
            "this node does not renew that path for the present containers",
        ));
    };
    if !copy.fits() {
        return Err(Refusal::invalid(
            "the path is empty, or too large for a stored copy",
        ));
    }
    let was = used_files(&service.spec.task, &copy.path);
    let uses = |task: &TaskSpec| references(task).any(|key| was.iter().any(|own| own.1 == key));
    let users = Vec::from_iter(state.services().filter(|own| uses(&own.spec.task)));
    if was.iter().any(|own| !owner::belongs(state, own.1, stack))
        || users.iter().any(|own| copy_renewal(state, own).is_none())
    {
        return Err(Refusal::invalid(
            "the copy is shared with a service that gets no files from this node",
        ));
    }
    let readers = users.iter().flat_map(|own| state.tasks_of_service(own.id));
    let is_loaded = copy.is_signalled && readers.filter(|task| task.is_live()).count() <= 1;
    let mut labels = Labels::from([(STACK_LABEL.to_owned(), stack.to_owned())]);
    labels.extend((!is_loaded).then(|| (UNLOADED_LABEL.to_owned(), "true".to_owned())));

    let (mut scratch, mut is) = (Scratch::new(state), Vec::new());
    scratch.occasion.is_renewal = true;
    for file in &copy.files {
        let is_secret = is_private_copy(file.mode, &file.data);
        let known = was.iter().find(|(at, key, ..)| {
            at == Path::new(&file.target)
                && (copy.path.keeps_access || is_secret == matches!(key, Key::Secret(_)))
        });
        let mut target = FileTarget {
            name: file.target.clone(),
            uid: file.uid,
            gid: file.gid,
            mode: file.mode,
        };
        let (key, name) = if let Some((_, key, name, old)) = known {
            rewrite(&mut scratch, *key, file, &labels)?;
            target.name.clone_from(&old.name);
            (*key, name.clone())
        } else {
            let source = source_of(&copy.path, &file.target)?;
            let (name, mut labels) = (derived_name(stack, &source), labels.clone());
            labels.insert(PROJECT_FILE_LABEL.to_owned(), source);
            let kind = if is_secret { Kind::Secret } else { Kind::Config };
            if state
                .named(kind, &name)
                .is_some_and(|key| !owner::belongs(state, key, stack))
            {
                return Err(Refusal::taken(kind, &name));
            }
            let (key, _) = if is_secret {
                deploy::<SecretId, true>(&mut scratch, new_spec(&name, labels, file), now, ids)?
            } else {
                deploy::<ConfigId, false>(&mut scratch, new_spec(&name, labels, file), now, ids)?
            };
            (key, name)
        };
        is.push((PathBuf::from(&file.target), key, name, target));
    }
    change_references(&mut scratch, service, &copy.path, &was, &is)?;
    Ok(Admitted::new(scratch, Vec::new()))
}

fn used_files(task: &TaskSpec, path: &CopiedPath) -> Vec<UsedFile> {
    let Some(own) = container_of(task, path) else {
        return Vec::new();
    };
    let secrets = own.secrets.iter().filter(|f| f.variable.is_empty());
    let secrets = secrets.map(|f| {
        (
            secret_path(f),
            Key::Secret(f.id),
            f.name.clone(),
            f.target.clone(),
        )
    });
    let configs = own.configs.iter().map(|f| {
        (
            config_path(f),
            Key::Config(f.id),
            f.name.clone(),
            f.target.clone(),
        )
    });
    secrets
        .chain(configs)
        .filter(|(at, ..)| at.starts_with(&path.target))
        .collect()
}

/// The path in the project of the file at `target`.
fn source_of(path: &CopiedPath, target: &str) -> Result<String, Refusal> {
    let is_plain = |inner: &str| inner.split('/').all(|part| !matches!(part, "" | "." | ".."));
    let inner = target.strip_prefix(path.target.as_str());
    match inner.and_then(|own| own.strip_prefix('/')) {
        Some(inner) if path.is_folder && is_plain(inner) => {
            Ok(Path::new(&path.source).join(inner).display().to_string())
        }
        None if !path.is_folder && target == path.target => Ok(path.source.clone()),
        _ => Err(Refusal::invalid(format!(
            "{target:.200} is no file of {}",
            path.target
        ))),
    }
}

fn new_spec<const IS_SECRET: bool>(name: &str, labels: Labels, file: &RenewedFile) -> FileSpec<IS_SECRET> {
    FileSpec {
        name: name.to_owned(),
        labels,
        data: file.data.clone(),
        ..FileSpec::default()
    }
}

/// Gives a version the content of `file`, and more labels.
fn rewrite(scratch: &mut Scratch, key: Key, file: &RenewedFile, labels: &Labels) -> Result<(), Refusal> {
    fn fill<const IS_SECRET: bool>(
        spec: &mut Arc<FileSpec<IS_SECRET>>,
        file: &RenewedFile,
        labels: &Labels,
    ) -> Result<(), Refusal> {
        let spec = Arc::make_mut(spec);
        spec.data.clone_from(&file.data);
        spec.labels.extend(labels.clone());
        validate::passes(model::check::file(&*spec))
    }
    let mut object = scratch.object(key);
    if let Some(Object::Secret(own)) = &mut object {
        fill(&mut Arc::make_mut(own).spec, file, labels)?;
    } else if let Some(Object::Config(own)) = &mut object {
        fill(&mut Arc::make_mut(own).spec, file, labels)?;
    }
    if object != scratch.object(key)
        && let Some(object) = object
    {
        scratch.put(object);
    }
    Ok(())
}

/// Adds and removes files in a service and in its present tasks alike, so that these stay current.
fn change_references(
    scratch: &mut Scratch,
    service: &Service,
    path: &CopiedPath,
    was: &[UsedFile],
    is: &[UsedFile],
) -> Result<(), Refusal> {
    let gone = Vec::from_iter(was.iter().filter(|own| !is.contains(own)));
    let added = Vec::from_iter(is.iter().filter(|own| !was.contains(own)));
    let changed = BTreeSet::from_iter(gone.iter().chain(&added).map(|own| own.0.clone()));
    if changed.is_empty() {
        return Ok(());
    }
    let edit = |task: &mut TaskSpec| {
        let place = task
            .named_containers()
            .position(|(name, ..)| path.companion.is_empty() || name == path.companion);
        let Some(place) = place else { return };
        let Some(own) = task.containers_mut().nth(place) else {
            return;
        };
        own.secrets.retain(|file| !changed.contains(&secret_path(file)));
        own.configs.retain(|file| !changed.contains(&config_path(file)));
        for (_, key, name, target) in added.iter().copied().cloned() {
            if let Key::Secret(id) = key {
                own.secrets.push(SecretRef {
                    id,
                    name,
                    target,
                    variable: String::new(),
                });
            } else if let Key::Config(id) = key {
                own.configs.push(ConfigRef { id, name, target });
            }
        }
    };
    let mut spec = (*service.spec).clone();
    edit(&mut spec.task);
    validate::service(&spec)?;
    let current = scratch
        .tasks_of_service(service.id)
        .filter(|task| service.is_current(task));
    let current = Vec::from_iter(current.map(|task| task.id));
    for id in current {
        scratch.edit_task(id, |task| edit(Arc::make_mut(&mut task.spec)));
    }
    scratch.edit_service(service.id, |s| {
        s.spec = Arc::new(spec);
        if let Some(named) = &mut s.named_copies {
            edit(&mut Arc::make_mut(named).task);
        }
    });
    for (_, key, ..) in gone {
        if user_of_object(scratch, *key).is_none() {
            stacks::retire(scratch, *key);
        }
    }
    Ok(())
}

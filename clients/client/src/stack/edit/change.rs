//! Makes the stack that an edit asks for: the live objects, with the difference between the opened and the edited files.

use std::collections::BTreeSet;

use deploy::{BuildWhen, Converted};
use model::fields::merge;
use model::object::Object;
use model::spec::{FileSpec, NetworkSpec, SOPS_MARK, ServiceSpec, StackSpec};
use model::{ConfigId, SecretId};

use super::stand_ins::STAND_IN;
use crate::stack::decide::per_container;
use crate::stack::frontend::StackError;

fn unknown(what: &str, name: &str) -> StackError {
    StackError::Refused(format!(
        "{what} {name}: this edit needs a file or a secret variable that the cluster does not keep: set the variable, or deploy with the command line"
    ))
}

/// The names of the objects of one kind that a stack defines, and of its external ones.
fn names<T>(own: &[T], name: fn(&T) -> &String, external: &[String]) -> BTreeSet<String> {
    own.iter().map(name).chain(external).cloned().collect()
}

/// Keeps the secrets or configs that the edit has changed. The others of the `live` ones become external, unless the edit has removed them.
fn files<const IS_SECRET: bool>(
    opened: &[FileSpec<IS_SECRET>],
    (edited, external): (&mut Vec<FileSpec<IS_SECRET>>, &mut Vec<String>),
    live: Vec<String>,
) -> Result<(), StackError> {
    let wanted = names(edited, |file| &file.name, external);
    edited.retain(|file| !opened.contains(file));
    let (had, changed) = (
        names(opened, |file| &file.name, &[]),
        names(edited, |file| &file.name, &[]),
    );
    external.extend(
        live.into_iter()
            .filter(|name| !changed.contains(name) && (wanted.contains(name) || !had.contains(name))),
    );
    let lacking = edited.iter().find(|file| {
        [STAND_IN, SOPS_MARK]
            .iter()
            .any(|mark| String::from_utf8_lossy(&file.data).contains(*mark))
    });
    lacking.map_or(Ok(()), |file| {
        Err(unknown(if IS_SECRET { "secret" } else { "config" }, &file.name))
    })
}

fn service<'a>(stack: &'a StackSpec, name: &str) -> Option<&'a ServiceSpec> {
    stack.services.iter().find(|spec| spec.name == name)
}

fn network<'a>(stack: &'a StackSpec, name: &str) -> Option<&'a NetworkSpec> {
    stack.networks.iter().find(|spec| spec.name == name)
}

/// Merges a service, unless the edit would not have its effect.
fn merged(opened: &ServiceSpec, edited: &ServiceSpec, live: &ServiceSpec) -> Result<ServiceSpec, StackError> {
    // The names that an omitted file has set are unknown, so they cannot be removed.
    let omitted_files = |spec: &ServiceSpec| {
        let all = spec
            .task
            .containers()
            .flat_map(|own| own.env.iter().chain(own.labels.keys()));
        Vec::from_iter(all.filter(|name| name.starts_with(STAND_IN)).cloned())
    };
    if omitted_files(opened) != omitted_files(edited) {
        return Err(unknown("service", &live.name));
    }
    match merge::conflict([opened, edited, live]) {
        Some((written, running)) => Err(StackError::Refused(format!(
            "service {} has {running} in place of {written}, which this edit changes: first write the present value into the text and save it, or deploy with the command line",
            live.name
        ))),
        None => Ok(merge::by_field(opened, edited, live)),
    }
}

/// Refuses another `build` for an image that stays, because an edit builds nothing.
pub(super) fn check_builds(opened: &Converted, edited: &Converted) -> Result<(), StackError> {
    let [before, after] = [opened, edited].map(|side| {
        Vec::from_iter(
            per_container::services(&side.stack.services)
                .into_iter()
                .zip(per_container::images(&side.images)),
        )
    });
    for (spec, image) in &after {
        let name = &spec.name;
        let Some((was, old)) = before.iter().find(|(was, _)| was.name == *name) else {
            continue;
        };
        if let Some(build) = &image.build
            && build.when != BuildWhen::Never
            && was.task.container.image == spec.task.container.image
            && old.build.as_ref().is_none_or(|old| old.inputs != build.inputs)
        {
            return Err(StackError::Refused(format!(
                "service {name}: this edit changes its `build`, and the console builds nothing: run `rswarm up --build` in the project's folder"
            )));
        }
    }
    Ok(())
}

/// The result names each object that stays, so a deploy that prunes removes only what the edit has removed.
pub(super) fn apply(
    opened: &StackSpec,
    edited: &StackSpec,
    live: &[Object],
) -> Result<StackSpec, StackError> {
    let mut stack = StackSpec {
        services: Vec::new(),
        networks: Vec::new(),
        ..edited.clone()
    };
    // Commands may have replaced an external object of the files, and removed it.
    stack
        .external_networks
        .retain(|name| !opened.external_networks.contains(name));
    stack
        .external_secrets
        .retain(|name| !opened.external_secrets.contains(name));
    stack
        .external_configs
        .retain(|name| !opened.external_configs.contains(name));
    let (mut secrets, mut configs) = (Vec::new(), Vec::new());
    for object in live {
        let name = object.name();
        match object {
            Object::Service(is) => {
                stack
                    .services
                    .extend(match (service(opened, name), service(edited, name)) {
                        (Some(was), Some(wanted)) => Some(merged(was, wanted, &is.spec)?),
                        (Some(_), None) => None,
                        (None, wanted) => Some(wanted.unwrap_or(&*is.spec).clone()),
                    })
            }
            Object::Network(is) => match (network(opened, name), network(edited, name)) {
                (Some(was), Some(wanted)) if was != wanted => {
                    stack.networks.push(merge::by_field(was, wanted, &is.spec))
                }
                (Some(_), None) => {}
                (None, Some(wanted)) => stack.networks.push(wanted.clone()),
                _ => stack.external_networks.push(name.to_owned()),
            },
            Object::Secret(_) => secrets.push(name.to_owned()),
            Object::Config(_) => configs.push(name.to_owned()),
            _ => {}
        }
    }
    files(
        &opened.secrets,
        (&mut stack.secrets, &mut stack.external_secrets),
        secrets,
    )?;
    files(
        &opened.configs,
        (&mut stack.configs, &mut stack.external_configs),
        configs,
    )?;
    // A service of the files that does not exist stays away until the edit touches it.
    let present = names(&stack.services, |spec| &spec.name, &[]);
    let new = edited
        .services
        .iter()
        .filter(|spec| !present.contains(&spec.name) && !opened.services.contains(spec));
    stack.services.extend(new.cloned());
    let present = names(&stack.networks, |spec| &spec.name, &stack.external_networks);
    let joined = BTreeSet::from_iter(
        stack
            .services
            .iter()
            .flat_map(|s| &s.task.networks)
            .map(|n| n.name.clone()),
    );
    let new = edited
        .networks
        .iter()
        .filter(|spec| !present.contains(&spec.name) && joined.contains(&spec.name));
    stack.networks.extend(new.cloned());
    for spec in &mut stack.services {
        let text = format!("{spec:?}");
        let had_encrypted = |object: &Object| matches!(object, Object::Service(is) if is.spec.name == spec.name && format!("{:?}", is.spec).contains(SOPS_MARK));
        if text.contains(STAND_IN) || (text.contains(SOPS_MARK) && !live.iter().any(had_encrypted)) {
            return Err(unknown("service", &spec.name));
        }
        // In a request, another number asks for new tasks, and an id for one version of a file.
        spec.task.force_update = 0;
        for secret in spec
            .task
            .secrets_mut()
            .filter(|s| stack.secrets.iter().any(|new| new.name == s.name))
        {
            secret.id = SecretId::NIL;
        }
        for tls in spec
            .authorities_mut()
            .filter(|tls| stack.secrets.iter().any(|new| new.name == tls.ca_secret))
        {
            tls.ca_version = None;
        }
        for config in spec
            .task
            .configs_mut()
            .filter(|c| stack.configs.iter().any(|new| new.name == c.name))
        {
            config.id = ConfigId::NIL;
        }
    }
    Ok(stack)
}

//! Refuses `--scale` with `--no-recreate` where Compose would run a new version beside the old one. A service has only one spec.

use client::stack::{self, DeployOptions, FoundProject, Machine, ProjectOptions, ServiceSelection};
use model::object::Object;
use proto::control::plan_stack_request::Subject;
use proto::control::{PlanStackRequest, PlannedEffect, PlannedObject};

use super::terminal::Terminal;
use crate::client::{Client, Fail};

/// Asks the leader what the files would do to each service that gains replicas.
pub(super) async fn check(
    client: &Client,
    namespace: &str,
    machine: &Machine,
    project: &ProjectOptions,
    mut options: DeployOptions,
) -> Result<(), Fail> {
    if !project.selection.no_recreate || project.selection.scale.is_empty() {
        return Ok(());
    }
    (options.is_dry_run, options.prune, options.check_index) = (true, false, None);
    // As in Compose, the image of the last build counts.
    options.images.builds_only_missing = true;
    let deployed = stack::services_on_manager(client, namespace).await?;
    let terminal = Terminal::new(true);
    for (key, wanted) in &project.selection.scale {
        let name = deploy::service_name(namespace, key);
        let old = deployed.iter().find(|old| old.spec.name == name);
        if old
            .and_then(|old| old.spec.mode.replicas())
            .is_none_or(|had| had >= *wanted)
        {
            continue;
        }
        let mut alone = project.clone();
        alone.selection = ServiceSelection {
            keys: vec![key.clone()],
            no_deps: true,
            scale: vec![(key.clone(), *wanted)],
            ..ServiceSelection::default()
        };
        let found = FoundProject::find(machine, &alone, &terminal)?;
        let mut loaded = found
            .for_deploy(client, &terminal)
            .await?
            .load(false, &terminal)?;
        let Some(request) = stack::prepare(client, &terminal, &mut loaded, &options).await? else {
            continue;
        };
        let builds = !request.built.is_empty();
        let request = PlanStackRequest {
            subject: Some(Subject::Deploy(request)),
            survive: None,
        };
        let plan = client.control().plan_stack(request).await.map_err(|status| {
            Fail::new(format!(
                "cannot compare service {name} with its files: {}\n`rswarm service scale {name}={wanted}` adds replicas of the deployed version",
                status.message()
            ))
        })?;
        if builds
            || plan
                .get_ref()
                .objects
                .iter()
                .any(|object| is_new_version(object, &name))
        {
            return Err(Fail::new(format!(
                "nothing was deployed: service {name} has a new image, build or setting, which replicas of --no-recreate would lack. To update it without a gap, write `order: start-first` under deploy.update_config, and run `up` without --no-recreate. `rswarm service scale {name}={wanted}` adds replicas of the deployed version"
            )));
        }
    }
    Ok(())
}

fn is_new_version(object: &PlannedObject, name: &str) -> bool {
    let versions = [&object.before, &object.after].map(|own| Object::try_from(own.clone()?).ok());
    let [Some(Object::Service(old)), Some(Object::Service(new))] = versions else {
        return false;
    };
    // A stopped service has no task to replace.
    old.spec.name == name
        && (object.effect() == PlannedEffect::Replace
            || old.spec.task.containers().ne(new.spec.task.containers()))
}

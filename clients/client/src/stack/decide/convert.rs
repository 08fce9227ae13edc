//! Converts a project, and judges its files.

use deploy::{BuildWhen, Converted, Problem, ProjectNode};
use model::spec::{Mount, Reading};

use super::options::ImageOptions;
use super::{builds, per_container};
use crate::stack::frontend::{Messages, StackError};
use crate::stack::load::project::LoadedProject;
use crate::stack::load::selection::Start;

/// Converts a project, shows its warnings, and refuses all that needs no cluster to be refused.
///
/// # Errors
/// The problems of the files, and of the builds that each deploy runs.
pub fn check(
    project: &mut LoadedProject<'_>,
    (node, stored): (ProjectNode, &[Mount]),
    options: &ImageOptions,
    out: &impl Messages,
) -> Result<Converted, StackError> {
    let whole = project.convert(node, stored);
    let converted = match whole.or_else(|problems| convert_part(project, node, stored).ok_or(problems)) {
        Ok(converted) => converted,
        Err(problems) => {
            project.judge(problems.clone(), &[], out)?;
            return Err(StackError::Problems(problems));
        }
    };
    let images = per_container::images(&converted.images);
    let builds = images.iter().enumerate();
    let builds =
        builds.filter_map(|(number, image)| Some((number, image.build.as_ref()?, options.build_when(image))));
    let unused = builds
        .clone()
        .filter(|(_, build, _)| build.when == BuildWhen::Never && options.build.is_none());
    let unused = unused.map(|(_, build, _)| Problem {
        message: "ignored: the service runs its image; --build builds it".into(),
        ..build.place.clone()
    });
    let certain = builds.filter(|(.., when)| *when == BuildWhen::Always);
    let planned = builds::plan(
        &per_container::services(&converted.stack.services),
        certain.map(|(number, build, _)| (number, build)),
    );
    project.judge(planned.err().unwrap_or_default(), &Vec::from_iter(unused), out)?;
    Ok(converted)
}

/// Converts a project for a command that names services. As in Compose, the services that it leaves alone need no env files.
fn convert_part(project: &mut LoadedProject<'_>, node: ProjectNode, stored: &[Mount]) -> Option<Converted> {
    let (selection, mut keys) = (
        project.options().selection.clone(),
        project.compose.service_names(),
    );
    if selection.keys.is_empty() || project.reading() != Reading::Compose {
        return None;
    }
    project.compose.spare_env_files(keys.clone());
    let trial = project.convert(node, stored);
    project.compose.spare_env_files(Vec::new());
    let mut trial = trial.ok()?;
    selection
        .apply(&mut trial, &keys, &[], (Start::Changed, false))
        .ok()?;
    let kept = trial.stack.starts?.kept;
    keys.retain(|key| kept.contains(&deploy::service_name(&project.name, key)));
    project.compose.spare_env_files(keys);
    project.convert(node, stored).ok()
}

//! Keeps a stack from taking the build of another project unnoticed. Projects with the same files give their images the same name.

use std::sync::Arc;

use model::spec::{ImageRef, ServiceSpec};
use proto::host::Image;

use crate::calls::{CallError, Client};
use crate::images::held::held_image;
use crate::images::{self, ResolvedImage};
use crate::stack::decide::builds::project_label;

/// The exact image that the stack has or had under the name that `service` gives.
pub(super) fn last_image<'a>(
    service: &ServiceSpec,
    stored: &'a [Arc<ServiceSpec>],
    removed: &'a [Arc<ServiceSpec>],
) -> Option<&'a str> {
    let key = ImageRef::parse(&service.task.container.image).key();
    let nearest = [stored, removed].into_iter().find_map(|specs| {
        let same = specs
            .iter()
            .filter(|old| ImageRef::parse(&old.task.container.image).key() == key);
        same.min_by_key(|old| old.name != service.name)
    })?;
    Some(nearest.task.container.image.as_str()).filter(|image| !images::is_open(image))
}

/// Whether a stack does not expect a build of `project`. `last` is the project that has built its last image.
fn is_foreign(stack: &str, can_build: bool, project: &str, last: Option<&str>) -> bool {
    (can_build || last == Some(stack)) && project != stack && Some(project) != last
}

/// Returns a warning if `found` is a foreign build. The `last` image of the stack then takes its place.
pub(super) async fn check<E: CallError>(
    client: &Client<E>,
    stack: &str,
    can_build: bool,
    last: Option<&str>,
    found: &mut ResolvedImage,
) -> Option<String> {
    // An image of a registry has its digest by now.
    if !found.is_found || !images::is_open(&found.image) || (!can_build && last.is_none()) {
        return None;
    }
    let (name, label) = (found.image.clone(), project_label(&found.image));
    let Image { id, labels, .. } = held_image(client, &name).await?;
    let project = labels.get(&label)?;
    let last_project = match last {
        Some(last) => held_image(client, last)
            .await
            .and_then(|mut old| old.labels.remove(&label)),
        None => None,
    };
    if !is_foreign(stack, can_build, project, last_project.as_deref()) {
        return None;
    }
    let cause = format!("{name} is a build of project {}", project.escape_debug());
    let Some(last) = last else {
        return Some(format!("{cause}: --build makes one from the files of {stack}"));
    };
    last.clone_into(&mut found.image);
    Some(format!(
        "the image stays, because {cause}. --build makes a new one. To run the other build, write {name}@{id} as the image"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_that_builds_expects_its_own_builds_and_those_of_its_last_builder() {
        for row @ (can_build, project, last, wanted) in [
            (true, "pre-9", Some("shop"), true),
            (true, "pre-9", Some("ci"), true),
            (true, "pre-9", None, true),
            (false, "pre-9", Some("shop"), true),
            (true, "shop", Some("ci"), false),
            (true, "ci", Some("ci"), false),
            (false, "ci-2", Some("ci-1"), false),
            (false, "ci", None, false),
        ] {
            assert_eq!(is_foreign("shop", can_build, project, last), wanted, "{row:?}");
        }
    }
}

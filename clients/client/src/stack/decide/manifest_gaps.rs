//! Fills the gaps of manifests with what the cluster has: certificates, the keys of Secrets, and the names of reached stacks.

use std::sync::Arc;

use model::object::Object;
use model::spec::ServiceSpec;

use super::view::{ClusterView, Halt, ViewQuestion, need};
use crate::stack::frontend::{Messages, StackError};
use crate::stack::load::project::LoadedProject;

/// The names of those `secrets` of the cluster that stand for Secrets which the manifests lack.
pub(crate) fn found_secrets(
    project: &LoadedProject<'_>,
    secrets: &[Object],
    stored: &[Arc<ServiceSpec>],
) -> Vec<String> {
    let gaps = project.compose.manifest_gaps();
    let is_key = |name: &&str| gaps.secrets.iter().any(|(prefix, _)| name.starts_with(prefix));
    let keys = secrets.iter().map(Object::name).filter(is_key);
    let mut names = Vec::from_iter(gaps.certificates.iter().cloned().chain(keys.map(str::to_owned)));
    names.retain(|name| has_secret(&project.name, name, secrets, stored));
    names.sort();
    names.dedup();
    names
}

/// Whether the cluster has this secret for a stack. A live route also proves a secret that the caller may not see.
fn has_secret(stack: &str, name: &str, secrets: &[Object], stored: &[Arc<ServiceSpec>]) -> bool {
    // The names of the stacks `shop` and `shop_hr` overlap.
    let is_foreign = |owner: &str| owner != stack && name.starts_with(&format!("{stack}_"));
    secrets
        .iter()
        .any(|secret| secret.name() == name && !secret.stack().is_some_and(is_foreign))
        || stored
            .iter()
            .flat_map(|spec| &spec.routes)
            .any(|route| route.tls_secret() == Some(name))
}

/// Warns of the names that the stacks which `specs` reach do not resolve, or do not let them use.
pub(crate) fn check_names(
    view: &ClusterView,
    out: &impl Messages,
    project: &LoadedProject<'_>,
    specs: &[ServiceSpec],
) -> Result<(), Halt> {
    let names = &project.compose.manifest_gaps().names;
    if names.is_empty() {
        return Ok(());
    }
    let mut reached = Vec::new();
    for stack in std::collections::BTreeSet::from_iter(specs.iter().flat_map(|spec| &spec.discovery.reach)) {
        let services = need(
            view.services_of.get(stack),
            ViewQuestion::ServicesOf(stack.clone()),
        )?;
        // The manager refuses a stack that does not exist. One that the caller may not see can have any name.
        if services.is_empty() {
            return Ok(());
        }
        reached.extend(services.iter().cloned());
    }
    let warnings = deploy::kubernetes::unresolved(names, &project.name, &reached);
    if project.options().strict && !warnings.is_empty() {
        return Err(StackError::Problems(warnings).into());
    }
    warnings.iter().for_each(|warning| out.warn(&warning.to_string()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_route_proves_a_certificate_that_the_caller_cannot_see() {
        let mut spec = ServiceSpec::default();
        spec.routes.push(model::spec::Route {
            tls: model::spec::RouteTls::Secret("ext".into()),
            ..model::spec::Route::default()
        });
        let stored = [Arc::new(spec)];
        assert!(has_secret("shop", "ext", &[], &stored));
        assert!(!has_secret("shop", "other", &[], &stored));
    }
}

//! The check index: a number that stands for one change of a stack, so that a client deploys only what it has seen.
//!
//! It is a digest of the specs of the stack before and after the change. The digest has a key of the cluster, so the
//! number tells nothing about the data of a secret.

use std::collections::BTreeMap;

use model::object::{Key, Object};
use model::spec::{FileSpec, ImageRef, ServiceMode, ServiceSpec};
use sha2::{Digest, Sha256};

use super::{services_of, versions, without_new_ids};
use crate::admit::{Admitted, Refusal, RefusalKind};
use crate::state::State;
use crate::txn::Entry;

/// The smallest index. All have 15 digits, which JSON parsers read exactly.
const FIRST: u64 = 100_000_000_000_000;

/// Refuses an admitted change of a stack unless it is the one that a preview has shown with the index `shown`.
///
/// # Errors
/// [`Refusal`] if the stack or the request has changed since that preview.
pub fn check(
    state: &State,
    admitted: &Admitted,
    namespace: &str,
    built: &[String],
    shown: u64,
) -> Result<(), Refusal> {
    let mut deployed = state.clone();
    let entry = Entry {
        index: state.index() + 1,
        now: state.time(),
        txn: admitted.txn.clone(),
    };
    if deployed.apply(&entry).is_ok() && of(state, &deployed, admitted, namespace, built) == shown {
        return Ok(());
    }
    Err(Refusal::new(
        RefusalKind::Conflict,
        format!(
            "stack {namespace} was not changed, because plan ID {shown} stands for another change: the stack, its files, their images or the options differ from those of that plan. Run the command with --dry-run again, and read the new plan"
        ),
    ))
}

/// The index of the change that leads from `state` to `deployed`.
pub(super) fn of(
    state: &State,
    deployed: &State,
    admitted: &Admitted,
    namespace: &str,
    built: &[String],
) -> u64 {
    let mut objects = BTreeMap::new();
    // Services that the request lacks are part of the stack, too.
    for service in services_of(state, namespace) {
        let object = Some(Object::Service(service.clone()));
        objects.insert(("service", service.spec.name.clone()), [object.clone(), object]);
    }
    for change in &admitted.changes {
        let kind = change.key.parts().map_or("", |(kind, _)| kind.as_str());
        objects.insert((kind, change.name.clone()), versions(state, deployed, change));
    }
    let mut digest = Parts(Sha256::new());
    digest.add("check index");
    digest.add(state.cluster().map_or(&[][..], |c| &c.security.token_key));
    digest.add(namespace);
    for [before, after] in objects.values() {
        digest.object(before.as_ref(), without_autoscaling);
        digest.object(after.as_ref(), |spec| {
            let mut spec = without_new_ids(state, &without_autoscaling(spec));
            // The preview comes before the build, which decides about the image and about the restart of dependents.
            spec.task.force_update = 0;
            spec.task.placement.image_architecture.clear();
            let names = spec.container_paths();
            for (container, _) in spec
                .task
                .containers_mut()
                .zip(names)
                .filter(|(_, name)| built.contains(name))
            {
                container.image = ImageRef::parse(&container.image).key();
                container.mounts.retain(|mount| !mount.is_of_image());
            }
            spec
        });
    }
    // Only a part of the digest is shown, so nobody can continue it without the key.
    let number = (digest.0.finalize().iter().take(8)).fold(0, |number, byte| number << 8 | u64::from(*byte));
    FIRST + number % (9 * FIRST)
}

/// A spec without the number of replicas if the cluster chooses it.
fn without_autoscaling(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    if spec.autoscale.is_some() {
        spec.mode = ServiceMode::default();
    }
    spec
}

/// A digest of a list of parts.
struct Parts(Sha256);

impl Parts {
    fn add(&mut self, part: impl AsRef<[u8]>) {
        self.0.update((part.as_ref().len() as u64).to_be_bytes());
        self.0.update(part);
    }

    /// Adds the spec of an object. The derived `Debug` output has every field. If another build writes it differently,
    /// the change is refused and must be shown again.
    fn object(&mut self, object: Option<&Object>, stable: impl Fn(&ServiceSpec) -> ServiceSpec) {
        match object {
            Some(Object::Service(service)) => self.add(format!("{:?}", stable(&service.spec))),
            Some(Object::Network(network)) => self.add(format!("{:?}", network.spec)),
            Some(Object::Secret(secret)) => self.file(&secret.spec),
            Some(Object::Config(config)) => self.file(&config.spec),
            other => self.add(other.map(Object::key).map(Key::id_text).unwrap_or_default()),
        }
    }

    fn file<const IS_SECRET: bool>(&mut self, spec: &FileSpec<IS_SECRET>) {
        let FileSpec {
            name,
            labels,
            data,
            is_template,
            driver,
            generated,
        } = spec;
        self.add(format!("{:?}", (IS_SECRET, name, labels, is_template, driver)));
        // The plan and the deploy each make up a value. The services show whether it replaces another one.
        if generated.is_none() {
            self.add(data);
        }
    }
}

//! Finds out which image each service of a deploy runs. Nothing here changes the cluster or a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use deploy::{PullPolicy, ServiceImage};
use futures::{StreamExt, TryStreamExt, stream};
use model::spec::{ImageRef, Reading, ServiceSpec, StackSpec};

use crate::calls::Client;
use crate::images::held::{build_of, older_build, passed_over};
use crate::images::{self, ResolvedImage};
use crate::stack::decide::options::ImageOptions;
use crate::stack::frontend::Frontend;

/// Maximum number of images that are looked up at the same time. A silent registry takes 10 s for each.
pub(crate) const LOOKUPS_AT_ONCE: usize = 8;

/// The question about the image of one service. Services with the same question get the same answer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Question<'a> {
    stack: &'a str,
    name: &'a str,
    policy: PullPolicy,
    /// The exact image that the stack runs under this name.
    running: Option<&'a str>,
    /// Whether the service was removed, so that it only ran this image.
    is_removed: bool,
    /// Whether a newer image that was pulled under this name replaces the running one.
    takes_pulled: bool,
    /// Compose compares the images for its own platform. Swarm compares the digests of whole indexes.
    ignores_other_platforms: bool,
}

/// Looks up the images of the services. There is no answer for a service that is not `asked` for, or whose name stays as it is.
/// `stored` has the specs that the stack has already.
pub(crate) async fn look_up<F: Frontend>(
    client: &Client<F::Error>,
    frontend: &F,
    asked: impl Iterator<Item = (usize, &ServiceSpec, &ServiceImage)>,
    (stored, removed): (&[Arc<ServiceSpec>], &[Arc<ServiceSpec>]),
    (options, stack): (&ImageOptions, &StackSpec),
    takes_pulled: bool,
) -> Result<BTreeMap<usize, (PullPolicy, ResolvedImage)>, F::Error> {
    let removed = crate::stack::decide::per_container::stored(removed);
    // Each spec comes with whether its service was removed.
    let mut by_key: BTreeMap<String, Vec<(bool, &ServiceSpec)>> = BTreeMap::new();
    for (at, spec) in stored.iter().chain(&removed).enumerate() {
        by_key
            .entry(ImageRef::parse(&spec.task.container.image).key())
            .or_default()
            .push((at >= stored.len(), &**spec));
    }
    let mut questions: BTreeMap<Question<'_>, Vec<usize>> = BTreeMap::new();
    for (number, service, image) in asked {
        let name = service.task.container.image.as_str();
        let same = by_key
            .get(&ImageRef::parse(name).key())
            .map_or(&[][..], Vec::as_slice);
        let nearest = (same.iter()).min_by_key(|(is_removed, old)| (*is_removed, old.name != service.name));
        let is_removed = nearest.is_some_and(|(is_removed, _)| *is_removed);
        let is_own = nearest.is_some_and(|(_, old)| old.name == service.name);
        let running = nearest.map(|(_, old)| old.task.container.image.as_str());
        if let Some(policy) = options
            .policy(image, stack.reading, is_own && !is_removed)
            .filter(|_| images::is_open(name))
        {
            let running = running.filter(|image| !images::is_open(image));
            questions
                .entry(Question {
                    stack: &stack.namespace,
                    name,
                    policy,
                    running,
                    is_removed,
                    takes_pulled,
                    ignores_other_platforms: stack.reading == Reading::Compose,
                })
                .or_default()
                .push(number);
        }
    }
    let answers = stream::iter(questions.keys()).map(|question| answer(client, frontend, question));
    let answers: Vec<ResolvedImage> = answers.buffered(LOOKUPS_AT_ONCE).try_collect().await?;
    let mut all = BTreeMap::new();
    for ((question, numbers), answer) in questions.iter().zip(answers) {
        all.extend(
            numbers
                .iter()
                .map(|number| (*number, (question.policy, answer.clone()))),
        );
    }
    Ok(all)
}

/// A warning for each name of a `new` service under which the stack will run different images. Compose has one image for a name.
pub(crate) fn split_tags(new: &[ServiceSpec], stored: &[Arc<ServiceSpec>]) -> Vec<String> {
    let names = BTreeSet::from_iter(new.iter().map(|spec| &spec.name));
    let staying = stored
        .iter()
        .filter(|old| !names.contains(&old.name) && old.one_off_of().is_none());
    let mut users: BTreeMap<String, BTreeMap<&str, &String>> = BTreeMap::new();
    for spec in new.iter().chain(staying.map(|old| &**old)) {
        let image = ImageRef::parse(&spec.task.container.image);
        if let Some(digest) = image.digest {
            users
                .entry(image.key())
                .or_default()
                .entry(digest)
                .or_insert(&spec.name);
        }
    }
    users.retain(|_, own| own.len() > 1 && own.values().any(|name| names.contains(name)));
    let mut warnings = Vec::new();
    for (image, own) in users {
        let services = Vec::from_iter(own.values().map(|name| name.as_str())).join(" and ");
        warnings.push(format!(
            "services {services} have different versions of {image}: `rswarm up --pull always SERVICE` gives a service the newest"
        ));
    }
    warnings
}

/// Whether the registry itself has answered, and with the image that was pulled.
fn confirms(newest: &ResolvedImage, pulled: &str) -> bool {
    newest.warning.is_none() && ImageRef::parse(&newest.image).digest == ImageRef::parse(pulled).digest
}

async fn answer<F: Frontend>(
    client: &Client<F::Error>,
    frontend: &F,
    question: &Question<'_>,
) -> Result<ResolvedImage, F::Error> {
    let (name, mut found) = (question.name, find(client, frontend, question).await?);
    if let Some(running) = question.running
        && images::is_open(&found.image)
        && let Some(why) = older_build(client, name, running).await
    {
        return Ok(ResolvedImage {
            image: running.to_owned(),
            is_found: true,
            warning: Some(why),
            ..found
        });
    }
    // Whoever asks for the image of the registry means no local one.
    let is_local = question.policy != PullPolicy::Always || images::is_open(&found.image);
    if is_local && found.is_found && found.warning.is_none() {
        found.warning = passed_over(client, name, &found.image).await;
    }
    Ok(found)
}

/// Finds the image on the nodes that answer now, or in its registry.
async fn find<F: Frontend>(
    client: &Client<F::Error>,
    frontend: &F,
    question: &Question<'_>,
) -> Result<ResolvedImage, F::Error> {
    let (stack, name) = (Some(question.stack), question.name);
    let present = match question.running {
        Some(ran) if question.is_removed && !images::find_in_cluster(client, ran).await?.is_found => None,
        running => running,
    };
    if question.policy != PullPolicy::Always {
        let mut found = images::find_in_cluster(client, name).await?;
        // An image that was built or loaded under this name is the user's wish. A pulled one may be older than that of the stack.
        let is_own = found.is_found && images::is_open(&found.image);
        if let Some(running) = present.filter(|_| !is_own) {
            let is_other =
                found.is_found && ImageRef::parse(&found.image).digest != ImageRef::parse(running).digest;
            if is_other && question.takes_pulled {
                match (build_of(client, name).await, build_of(client, running).await) {
                    (Some((_, pulled_ms)), Some((_, running_ms))) if pulled_ms > running_ms => {
                        return Ok(found);
                    }
                    (Some(pulled), Some(kept)) if pulled == kept => {}
                    (pulled, kept) => {
                        // A tag can move back, and reproducible builds all have the same time. Only the registry knows the order.
                        if question.policy != PullPolicy::Never {
                            // The deploy needs no registry, so a failure only keeps the running image.
                            let login = frontend.login(name).await.ok().flatten();
                            let newest = images::resolve_in(client, stack, name, login, None).await.ok();
                            if newest.is_some_and(|newest| confirms(&newest, &found.image)) {
                                return Ok(found);
                            }
                        }
                        let is_older = pulled.zip(kept).is_some_and(|(pulled, kept)| pulled.1 < kept.1);
                        found.warning = (!is_older).then(|| format!(
                            "the image stays, because the pulled {name} is not known to be newer: --pull always takes that of the registry"
                        ))
                    }
                }
            }
            (found.image, found.is_found) = (running.to_owned(), true);
        }
        if found.is_found || question.policy == PullPolicy::Never {
            return Ok(found);
        }
    }
    let mut found = images::resolve_in(client, stack, name, frontend.login(name).await?, present).await?;
    if let Some(present) = present.filter(|_| question.ignores_other_platforms)
        && images::covers_all_nodes(client, &found.unchanged_architectures).await?
    {
        present.clone_into(&mut found.image);
    }
    // The manager lets a service keep its image.
    found.is_found |= question.running.is_some() && !question.is_removed;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use deploy::BuildWhen;
    use deploy::{Build, Problem, ServiceBuild};
    use proto::control::ResolveImage;

    use super::*;

    #[test]
    fn only_the_registry_confirms_a_pulled_image() {
        let [a, b] = [1, 2].map(|byte| format!("box:1@{}", model::spec::ImageId([byte; 32])));
        for (image, warning, wanted) in [(&a, None, true), (&b, None, false), (&a, Some("silent"), false)] {
            let newest = ResolvedImage {
                image: image.clone(),
                is_found: true,
                warning: warning.map(str::to_owned),
                ..ResolvedImage::default()
            };
            assert_eq!(confirms(&newest, &a), wanted, "{image} {warning:?}");
        }
    }

    #[test]
    fn two_versions_under_one_name_get_a_warning() {
        let service = |name: &str, byte: u8| {
            let mut spec = ServiceSpec {
                name: name.into(),
                ..ServiceSpec::default()
            };
            spec.task.container.image = format!("box:1@{}", model::spec::ImageId([byte; 32]));
            spec
        };
        for (old, byte, wanted) in [("worker", 2, 1), ("worker", 1, 0), ("web", 2, 0)] {
            let warnings = split_tags(&[service("web", 1)], &[Arc::new(service(old, byte))]);
            assert_eq!(warnings.len(), wanted, "{old} {byte}");
        }
    }

    #[test]
    fn the_command_wins_over_the_file_and_the_file_over_the_reading() {
        use PullPolicy::{Always, Missing, Never};
        use Reading::{Compose, Swarm};
        let build = |when| ServiceBuild {
            inputs: Build::default(),
            when,
            is_by_policy: false,
            place: Problem {
                file: String::new(),
                line: 0,
                column: 0,
                path: String::new(),
                message: String::new(),
            },
            problems: Vec::new(),
        };
        let (never, changed) = (Some(ResolveImage::Never), Some(ResolveImage::Changed));
        // The reading; --pull; --resolve-image; pull_policy; build; whether the name is the same; the result.
        for row @ (reading, pull, resolve, of_file, when, is_same, wanted) in [
            (Swarm, None, None, None, None, true, Some(Always)),
            (Compose, None, None, None, None, true, Some(Missing)),
            (Swarm, None, None, Some(Never), None, true, Some(Never)),
            (Compose, Some(Always), None, Some(Never), None, true, Some(Always)),
            (Compose, None, never, Some(Always), None, false, None),
            (Swarm, None, changed, None, None, true, None),
            (Swarm, None, changed, None, None, false, Some(Always)),
            (
                Compose,
                None,
                never,
                None,
                Some(BuildWhen::Missing),
                false,
                Some(Never),
            ),
            (
                Compose,
                Some(Always),
                None,
                None,
                Some(BuildWhen::Always),
                false,
                Some(Never),
            ),
        ] {
            let options = ImageOptions {
                pull,
                resolve,
                ..ImageOptions::default()
            };
            let mut image = ServiceImage {
                service: "web".into(),
                pull: of_file,
                build: when.map(build),
                companions: Vec::new(),
            };
            assert_eq!(options.policy(&image, reading, is_same), wanted, "{row:?}");
            let of_run = ImageOptions {
                builds_only_missing: true,
                ..options
            };
            assert_eq!(of_run.policy(&image, reading, is_same), wanted, "{row:?}");
            assert_ne!(of_run.build_when(&image), BuildWhen::Always, "{row:?}");
            assert!(!options.renews(&image), "{row:?}");
            image.pull = Some(Always);
            assert_eq!(
                options.renews(&image),
                when.is_none() && resolve != never,
                "{row:?}"
            );
            image.build = Some(ServiceBuild {
                is_by_policy: true,
                ..build(BuildWhen::Always)
            });
            assert_eq!(of_run.build_when(&image), BuildWhen::Always, "{row:?}");
        }
    }
}

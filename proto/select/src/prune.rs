//! Decides which objects a prune removes.

use std::collections::BTreeMap;

use proto::control::Filter;
use proto::host::{Container, Prunable, PruneBuildsRequest, PruneImagesRequest, PruneRequest, Volume};

use crate::filter::{FilterError, boolean, has_label, number, unknown};
use crate::volumes::is_dangling;

/// The keys of the filters for a kind of objects.
fn keys(kind: Prunable) -> &'static str {
    match kind {
        Prunable::Containers | Prunable::Builds => "label, label!, until",
        Prunable::Networks => "label, label!, until, driver, id, name, scope, type",
        Prunable::Volumes => "label, label!, until, all",
        Prunable::Images => "label, label!, until, dangling",
    }
}

/// The checked request for a prune.
#[derive(Debug, Clone, Default)]
pub struct PruneRule {
    /// In the order of their removal: containers come first, because they use everything else.
    pub kinds: Vec<Prunable>,
    /// The filters for the lists of networks, of the host and of the cluster.
    pub network_filters: Vec<Filter>,
    /// Only objects that were created before this time, in milliseconds since 1970.
    until_ms: Option<u64>,
    labels: Vec<String>,
    without_labels: Vec<String>,
    /// Whether volumes with a name go too.
    pub named_volumes: bool,
    named_images: bool,
}

impl PruneRule {
    /// Checks a request.
    ///
    /// # Errors
    /// [`FilterError`] if a value is wrong, or if one of the kinds does not have a filter.
    pub fn read(request: &PruneRequest) -> Result<Self, FilterError> {
        let mut rule = Self {
            kinds: request.kinds().collect(),
            network_filters: vec![Filter {
                key: "dangling".into(),
                value: "true".into(),
            }],
            named_volumes: request.named_volumes,
            named_images: request.named_images,
            ..Self::default()
        };
        let refuse = |why: &str| Err(FilterError::Invalid(why.into()));
        if rule.kinds.len() < request.kinds.len() {
            return refuse("this daemon cannot prune such objects: upgrade it");
        }
        rule.kinds.sort_unstable();
        if request.dry_run && rule.kinds.last() >= Some(&Prunable::Images) {
            return refuse("a dry run names only containers, networks and volumes");
        }
        for filter in &request.filters {
            let lacks_key = |keys: &&str| keys.split(", ").all(|key| key != filter.key);
            if let Some(keys) = rule.kinds.iter().copied().map(keys).find(lacks_key) {
                return Err(unknown(filter, keys));
            }
            match filter.key.as_str() {
                "until" if rule.until_ms.is_some() => return refuse("more than one until filter specified"),
                "until" => rule.until_ms = Some(number(filter)?),
                "label" => rule.labels.push(filter.value.clone()),
                "label!" => rule.without_labels.push(filter.value.clone()),
                "all" => rule.named_volumes = boolean(filter)?,
                "dangling" => rule.named_images = !boolean(filter)?,
                _ => rule.network_filters.push(filter.clone()),
            }
        }
        Ok(rule)
    }

    /// Whether the filters allow the removal of an unused object. The time is in milliseconds since 1970.
    pub fn allows(&self, labels: &BTreeMap<String, String>, created_at_ms: u64) -> bool {
        self.until_ms.is_none_or(|until| created_at_ms < until)
            && self.labels.iter().all(|label| has_label(labels, label))
            && !self.without_labels.iter().any(|label| has_label(labels, label))
    }

    /// Whether a container goes. The cluster removes the containers of its tasks itself: one that is only created is about to start.
    pub fn removes_container(&self, container: &Container) -> bool {
        ["created", "exited", "dead"].contains(&container.state.as_str())
            && container.task.is_empty()
            && self.allows(&container.labels, container.created_at_ms)
    }

    /// Whether the log of a removed container goes. Its labels are unknown, so each filter for labels spares it.
    pub fn removes_kept_log(&self, created_at_ms: u64) -> bool {
        self.without_labels.is_empty() && self.allows(&BTreeMap::new(), created_at_ms)
    }

    /// Whether a volume goes. Other hosts may use what a plugin provides.
    pub fn removes_volume(&self, volume: &Volume) -> bool {
        is_dangling(volume)
            && model::spec::is_local_driver(&volume.driver)
            && (self.named_volumes || volume.anonymous)
            && self.allows(&volume.labels, volume.created_at_ms)
    }

    /// Which unused images go.
    pub fn images(&self) -> PruneImagesRequest {
        PruneImagesRequest {
            all: self.named_images,
            // 0 would mean all images.
            until_ms: self.until_ms.map_or(0, |until| until.max(1)),
            labels: self.labels.clone(),
            without_labels: self.without_labels.clone(),
        }
    }

    /// Which part of the build cache goes. `None`: nothing, because no part of it has a label.
    pub fn builds(&self, now_ms: u64) -> Option<PruneBuildsRequest> {
        // 0 would mean everything.
        let unused_ms = self
            .until_ms
            .map_or(0, |until| now_ms.saturating_sub(until).max(1));
        (self.labels.is_empty() && self.without_labels.is_empty()).then_some(PruneBuildsRequest { unused_ms })
    }
}

#[cfg(test)]
mod tests {
    use Prunable::{Builds, Containers, Images, Networks, Volumes};

    use super::*;
    use crate::filter::tests::{filters, labels};

    fn request(kinds: &[Prunable], text: &str) -> PruneRequest {
        PruneRequest {
            kinds: kinds.iter().map(|kind| i32::from(*kind)).collect(),
            filters: filters(text),
            ..PruneRequest::default()
        }
    }

    fn rule(kind: Prunable, text: &str) -> PruneRule {
        PruneRule::read(&request(&[kind], text)).expect(text)
    }

    #[test]
    fn an_object_must_match_all_filters() {
        for (text, expected) in [
            ("", true),
            ("until=500", false),
            ("until=501", true),
            ("label=tier", true),
            ("label=tier=web", true),
            ("label=tier label=tier=db", false),
            ("label!=tier=db until=501", true),
            ("label!=tier=db label!=tier", false),
        ] {
            assert_eq!(
                rule(Containers, text).allows(&labels("tier=web"), 500),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn each_filter_for_labels_spares_a_kept_log() {
        let filters = ["", "until=501", "until=500", "label=tier", "label!=keep"];
        let goes = filters.map(|text| rule(Containers, text).removes_kept_log(500));
        assert_eq!(goes, [true, true, false, false, false]);
    }

    #[test]
    fn wrong_requests_are_refused() {
        for (kinds, text) in [
            (&[Containers][..], "name=web"),
            (&[Containers], "until=1 until=2"),
            (&[Containers], "until=then"),
            (&[Networks], "dangling=false"),
            (&[Volumes], "all=perhaps"),
            (&[Images], "reference=a"),
            (&[Images], "dangling="),
            (&[Networks, Volumes], "name=web"),
            (&[Containers, Volumes], "all=true"),
        ] {
            assert!(
                PruneRule::read(&request(kinds, text)).is_err(),
                "{kinds:?} {text}"
            );
        }
        let mut dry = request(&[Images, Containers], "");
        dry.dry_run = true;
        let mut newer = request(&[], "");
        newer.kinds.push(99);
        assert!(PruneRule::read(&dry).is_err() && PruneRule::read(&newer).is_err());
    }

    #[test]
    fn running_containers_and_those_of_tasks_stay() {
        for (state, task, text, expected) in [
            ("exited", "", "", true),
            ("created", "", "", true),
            ("dead", "", "", true),
            ("running", "", "", false),
            ("paused", "", "", false),
            ("restarting", "", "", false),
            ("removing", "", "", false),
            ("exited", "t1", "", false),
            ("exited", "", "label=tier", false),
        ] {
            let container = Container {
                state: state.into(),
                task: task.into(),
                ..Container::default()
            };
            assert_eq!(
                rule(Containers, text).removes_container(&container),
                expected,
                "{state} {task}"
            );
        }
    }

    #[test]
    fn volumes_stay_if_they_are_used_named_at_home_or_of_a_plugin() {
        for (kind, named_volumes, text, expected) in [
            ("anonymous", false, "", true),
            ("named", false, "", false),
            ("named", false, "all=1", true),
            ("named", true, "", true),
            ("named", true, "all=false", false),
            ("used", true, "", false),
            ("home", true, "", false),
            ("plugin", true, "", false),
        ] {
            let volume = Volume {
                anonymous: kind == "anonymous",
                is_home: kind == "home",
                users: vec![String::new(); usize::from(kind == "used")],
                driver: if kind == "plugin" { "nfs" } else { "local" }.into(),
                ..Volume::default()
            };
            let request = PruneRequest {
                named_volumes,
                ..request(&[Volumes], text)
            };
            let found = PruneRule::read(&request).unwrap().removes_volume(&volume);
            assert_eq!(found, expected, "{kind} {named_volumes} {text}");
        }
    }

    #[test]
    fn used_and_predefined_networks_stay() {
        for (text, wanted) in [
            ("", "back front"),
            ("name=fro", "front"),
            ("id=id-b scope=local driver=bridge", "back"),
            ("driver=overlay", ""),
        ] {
            let found = crate::networks::tests::found(&rule(Networks, text).network_filters);
            assert_eq!(found.as_deref(), Some(wanted), "{text}");
        }
    }

    #[test]
    fn filters_limit_which_images_and_builds_go() {
        for (text, all, until_ms) in [
            ("", false, 0),
            ("dangling=true", false, 0),
            ("dangling=false", true, 0),
            ("until=50", false, 50),
            ("until=0", false, 1),
        ] {
            let images = rule(Images, text).images();
            assert_eq!((images.all, images.until_ms), (all, until_ms), "{text}");
        }
        let images = rule(Images, "label=a=b label!=keep").images();
        assert_eq!([images.labels, images.without_labels], [["a=b"], ["keep"]]);
        for (text, unused_ms) in [
            ("", Some(0)),
            ("until=50", Some(10)),
            ("until=70", Some(1)),
            ("label!=a", None),
        ] {
            assert_eq!(
                rule(Builds, text).builds(60).map(|r| r.unused_ms),
                unused_ms,
                "{text}"
            );
        }
    }
}

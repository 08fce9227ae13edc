//! Says how two versions of an object differ, without any value that may be secret.

use std::collections::{BTreeMap, BTreeSet};

use model::fields::{Difference, Flatten, differences, short_images};
use model::object::{AccessEntry, Cluster, Issuers, Node, Object, Service, Token, Volume, WorkKind};
use model::spec::FileSpec;

/// The fields of specs whose values a record shows, by the first part of their path. Of all others it shows only the name, so a
/// new field is hidden until it is listed here. Variables, commands, checks, hooks and labels often contain passwords.
const PUBLIC: &str = "image replicas mode max_concurrent user group_add working_dir hostname read_only init tty stop_signal \
    stop_grace_period resources restart_policy placement update_config rollback_config autoscale rebalance schedule priority \
    namespace names ordered patient max_surge max_unavailable run_timeout expose \
    force_update on_disconnect depends_on networks host_network no_network endpoint_mode ports routes allow_from dns extra_hosts \
    volumes secrets configs cap_add cap_drop no_new_privileges ulimits sysctls oom_score_adj privileged devices \
    device_cgroup_rules pid ipc uts_of_host cgroups_of_host apparmor unmasked role main_container share_processes \
    expand_variables fs_group non_root create_subpaths open_new_volumes primary_group user_namespace \
    internal attachable ingress ipv6 subnets gateways ranges template";
/// Further paths whose values a record shows.
const PUBLIC_PATHS: [&str; 2] = ["driver", "logging.driver"];
/// A mount or a route is one value. It is hidden if it has one of these parts.
const SECRET_PARTS: [&str; 4] = ["options.", "labels.", "url=", "headers.request."];

/// The changes from `old` to `new`. A new object lists the fields that differ from the defaults.
pub fn between(old: Option<&Object>, new: Option<&Object>) -> Vec<String> {
    let Some(new) = new else {
        return vec!["removed".into()];
    };
    let mut lines = Vec::new();
    if old.is_none() {
        lines.push("created".into());
    }
    match (old, new) {
        (Some(Object::Service(old)), Object::Service(new)) => lines.extend(of_service(old, new)),
        (_, Object::Service(new)) => lines.extend(of_new(&*new.spec)),
        (Some(Object::Network(old)), Object::Network(new)) => lines.extend(of_spec(&old.spec, &new.spec)),
        (_, Object::Network(new)) => lines.extend(of_new(&new.spec)),
        (Some(Object::Secret(old)), Object::Secret(new)) => lines.extend(of_file(&old.spec, &new.spec)),
        (Some(Object::Config(old)), Object::Config(new)) => lines.extend(of_file(&old.spec, &new.spec)),
        (Some(Object::Cluster(old)), Object::Cluster(new)) => lines.extend(of_cluster(old, new)),
        _ => lines.extend(compare(&old.map(settings).unwrap_or_default(), &settings(new))),
    }
    lines
}

/// Whether both are the same token, apart from the time of its last use.
pub(super) fn is_only_used(old: Option<&Object>, new: Option<&Object>) -> bool {
    let (Some(Object::Access(old)), Some(Object::Access(new))) = (old, new) else {
        return false;
    };
    let (AccessEntry::Token(old), AccessEntry::Token(new)) = (&old.entry, &new.entry) else {
        return false;
    };
    *new == Token {
        last_used_at: new.last_used_at,
        ..old.clone()
    }
}

fn of_service(old: &Service, new: &Service) -> Vec<String> {
    let lines = of_spec(&*old.spec, &new.spec);
    if !lines.is_empty() {
        return lines;
    }
    let progress = |service: &Service| {
        let mut all = Settings::new();
        all.extend((service.update.iter()).map(|update| ("rollout".into(), update.state.as_str().into())));
        all.extend((service.job.iter()).map(|job| ("run".into(), job.iteration.to_string())));
        all
    };
    compare(&progress(old), &progress(new))
}

fn of_file<const IS_SECRET: bool>(old: &FileSpec<IS_SECRET>, new: &FileSpec<IS_SECRET>) -> Vec<String> {
    let mut lines = of_spec(old, new);
    lines.extend((old.data != new.data).then(|| "Content: changed".into()));
    lines
}

fn of_spec<T: Flatten>(old: &T, new: &T) -> Vec<String> {
    lines_of(differences(old, new))
}

fn of_new<T: Flatten + Default>(new: &T) -> Vec<String> {
    let set = differences(&T::default(), new)
        .into_iter()
        .filter(|change| change.new.is_some());
    lines_of(set.map(|change| Difference { old: None, ..change }).collect())
}

fn lines_of(mut all: Vec<Difference>) -> Vec<String> {
    // A table has room for the first changes only, and readers look for these.
    all.sort_by_key(|change| !matches!(change.path.as_str(), "image" | "replicas"));
    let shown = |Difference { path, old, new }| {
        let own = model::fields::within_container(&path);
        let first = own.split(['.', ' ']).next().unwrap_or_default();
        let has_secret = |text: &String| SECRET_PARTS.iter().any(|part| text.contains(part));
        let is_listed = PUBLIC.split(' ').any(|name| name == first) || PUBLIC_PATHS.contains(&path.as_str());
        match (old, new) {
            (old, Some(new)) if own == "image" => {
                let [short, new] = short_images(old.as_ref().unwrap_or(&new), &new);
                line(&path, old.and(Some(short.as_str())), Some(&new), true)
            }
            (old, new) => {
                let is_public = is_listed && !old.iter().chain(&new).any(has_secret);
                line(&path, old.as_deref(), new.as_deref(), is_public)
            }
        }
    };
    let changed = all.into_iter().filter(|change| change.path != "name");
    changed.map(shown).collect()
}

fn line(path: &str, old: Option<&str>, new: Option<&str>, is_public: bool) -> String {
    let (first, rest) = path.split_at_checked(1).unwrap_or(("", path));
    let first = first.to_ascii_uppercase();
    match (old, new, is_public) {
        (Some(old), Some(new), true) => format!("{first}{rest}: {old} → {new}"),
        (None, Some(new), true) if !new.is_empty() => format!("{first}{rest}: {new}"),
        (Some(old), None, true) if !old.is_empty() => format!("{first}{rest}: {old} → none"),
        (Some(_), Some(_), false) => format!("{first}{rest}: changed"),
        (None, ..) => format!("{first}{rest}: added"),
        (Some(_), None, _) => format!("{first}{rest}: removed"),
    }
}

/// Public values of an object that has no spec, by their names.
type Settings = BTreeMap<String, String>;

fn compare(old: &Settings, new: &Settings) -> Vec<String> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let changed = |name: &String| {
        let [old, new] = [old, new].map(|all| all.get(name).map(String::as_str));
        (old != new).then(|| line(name, old, new, true))
    };
    names.into_iter().filter_map(changed).collect()
}

/// Leaves out the empty values.
fn named<const N: usize>(values: [(&str, String); N]) -> Settings {
    let set = values.into_iter().filter(|(_, value)| !value.is_empty());
    set.map(|(name, value)| (name.into(), value)).collect()
}

fn joined(items: &[impl ToString]) -> String {
    items
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(" ")
}

fn settings(object: &Object) -> Settings {
    match object {
        Object::Node(node) => of_node(node),
        Object::Access(access) => of_access(&access.entry),
        Object::Issuers(issuers) => of_acme(issuers),
        Object::Volume(volume) => of_volume(volume),
        Object::Cluster(_)
        | Object::Service(_)
        | Object::Task(_)
        | Object::Network(_)
        | Object::Secret(_)
        | Object::Config(_)
        | Object::Stack(_)
        | Object::Certificate(_) => Settings::new(),
    }
}

fn of_node(node: &Node) -> Settings {
    let mut all = named([
        (
            "availability",
            format!("{:?}", node.spec.availability).to_lowercase(),
        ),
        ("role", format!("{:?}", node.spec.role).to_lowercase()),
        ("address", node.description.address.clone()),
    ]);
    all.extend((node.spec.labels.iter()).map(|(name, value)| (format!("labels.{name}"), value.clone())));
    all
}

/// The place of backups contains no login.
fn of_volume(volume: &Volume) -> Settings {
    let upkeep = &volume.upkeep;
    let handover = upkeep.handover.as_ref();
    let restore = handover
        .and_then(|handover| handover.restore.as_ref())
        .map(|source| {
            let place = source.backup.as_ref().map(|backup| format!(" in {}", backup.to));
            format!(
                "{} of {}{}",
                source.shown_id(),
                source.volume,
                place.unwrap_or_default()
            )
        });
    let mut all = named([
        ("owner", joined(volume.owner.as_slice())),
        ("home", joined(volume.home.as_slice())),
        (
            "next home",
            joined(handover.map(|handover| handover.target).as_slice()),
        ),
        ("restore", restore.unwrap_or_default()),
    ]);
    all.extend(upkeep.protection.settings());
    for order in &upkeep.orders {
        let kind = match order.kind {
            WorkKind::Backup => "backup",
            WorkKind::Removal => "removal of",
            WorkKind::Verification => "verification of",
            WorkKind::ReadBack => "verification of backup",
            WorkKind::Snapshot
            | WorkKind::Move
            | WorkKind::Drain
            | WorkKind::Restore
            | WorkKind::Promotion
            | WorkKind::Failover => "snapshot",
        };
        all.insert(format!("{kind} {}", order.id), "ordered".into());
    }
    all
}

fn of_acme(issuers: &Issuers) -> Settings {
    let acme = &issuers.acme;
    named([
        ("acme.directory", acme.directory.clone()),
        ("acme.email", acme.email.clone()),
        ("acme.dns_job", joined(acme.dns_job.as_slice())),
    ])
}

fn of_access(entry: &AccessEntry) -> Settings {
    match entry {
        AccessEntry::Api(api) => named([("api", format!("{}:{}", api.host, api.port))]),
        AccessEntry::Token(token) => named([
            ("id", token.digest.id().short()),
            ("grants", joined(&token.grants)),
            ("expires", token.expires_at.rfc3339()),
        ]),
        AccessEntry::Provider(provider) => named([
            ("url", provider.url.clone()),
            ("client_id", provider.client_id.clone()),
            ("audience", provider.audience.clone()),
        ]),
        AccessEntry::Binding(binding) => {
            let claims = binding.claims.iter();
            let mut all = named([("issuer", binding.provider.clone())]);
            all.extend(claims.map(|(name, value)| (format!("claims.{name}"), value.clone())));
            all
        }
        AccessEntry::Policy(policy) => {
            let allowed = (policy.allowed.iter()).map(|one| format!("allow {} {}", one.setting, one.value));
            let enforced = policy.is_enforced.then(|| "enforcement".to_owned());
            (allowed
                .chain(enforced)
                .chain(policy.demands_own_users.then(|| "user namespaces".to_owned()))
                .map(|name| (name.trim_end().into(), String::new())))
            .chain(
                policy
                    .quota
                    .iter()
                    .map(|(resource, bound)| (format!("quota.{}", resource.flag()), resource.show(*bound))),
            )
            .collect()
        }
        AccessEntry::Receiver(receiver) => named([
            ("format", receiver.format.as_str().to_owned()),
            ("to", joined(&receiver.mail_to)),
            ("critical_only", receiver.is_critical_only.to_string()),
            ("deploys", receiver.wants_deploys.to_string()),
            (
                "heartbeat",
                receiver
                    .heartbeat
                    .map(model::units::format_duration)
                    .unwrap_or_default(),
            ),
            (
                "remind",
                receiver
                    .remind
                    .map(model::units::format_duration)
                    .unwrap_or_default(),
            ),
            ("owner", receiver.owner.name.clone()),
        ]),
        AccessEntry::Silence(silence) => {
            named([("object", silence.target()), ("until", silence.until.rfc3339())])
        }
        AccessEntry::Transient(own) => named([
            ("parent", own.parent.clone().unwrap_or_default()),
            (
                "expires",
                own.expiry().map(|(_, at)| at.rfc3339()).unwrap_or_default(),
            ),
            (
                "ending",
                own.ending.map(model::Timestamp::rfc3339).unwrap_or_default(),
            ),
        ]),
        AccessEntry::Follow(follow) => {
            let repository = follow.repository.clone().unwrap_or_default();
            named([
                ("source", follow.source()),
                ("interval", model::units::format_duration(follow.interval)),
                ("owner", follow.owner.name.clone()),
                ("secret", repository.secret),
                ("branches", repository.branches),
                ("webhook_secret", repository.webhook_secret),
                ("variables", joined(&Vec::from_iter(repository.variables.keys()))),
                ("paused", follow.paused.clone()),
                ("deployed", follow.deployed.clone()),
                ("accepted", follow.accepted.clone()),
            ])
        }
        AccessEntry::Spent(_)
        | AccessEntry::Problem(_)
        | AccessEntry::AgeSeed(_)
        | AccessEntry::ImageName(_) => Settings::new(),
    }
}

/// The state of a round of reboots, with its first hosts.
fn of_round(round: &model::object::RebootRound) -> String {
    let hosts = Vec::from_iter(round.turns.iter().map(|turn| turn.hostname.as_str()));
    format!("{} ({:.200})", round.outcome.as_str(), hosts.join(", "))
}

fn of_cluster(old: &Cluster, new: &Cluster) -> Vec<String> {
    let public = |cluster: &Cluster| {
        let (duration, balancer) = (model::units::format_duration, cluster.ingress.balancer.clone());
        named([
            ("task_history_limit", cluster.task_history_limit.to_string()),
            ("heartbeat", duration(cluster.heartbeat)),
            (
                "problem_wait",
                cluster.problem_wait.map(duration).unwrap_or_default(),
            ),
            ("level", cluster.level.to_string()),
            (
                "ingress.floating_address",
                cluster
                    .ingress
                    .floating_address
                    .map(|net| net.to_string())
                    .unwrap_or_default(),
            ),
            ("ingress.floating_driver", cluster.ingress.floating_driver.clone()),
            (
                "ingress.floating_trial",
                (cluster.ingress.floating_trial.as_ref())
                    .map(|trial| {
                        format!("{} {}", trial.address, trial.driver)
                            .trim_end()
                            .to_owned()
                    })
                    .unwrap_or_default(),
            ),
            ("drill", cluster.is_drill.to_string()),
            (
                "reboots",
                cluster.reboots.as_ref().map(of_round).unwrap_or_default(),
            ),
            (
                "certificate_expiry",
                duration(cluster.security.certificate_expiry),
            ),
            ("autolock", (!cluster.security.unlock_key.is_empty()).to_string()),
            (
                "ingress.unconfirmed_proxies",
                joined(&balancer.unconfirmed_proxies),
            ),
            ("ingress.proxy_protocol", joined(&balancer.proxy_protocol)),
            (
                "ingress.default_certificate",
                balancer.default_certificate.unwrap_or_default(),
            ),
            ("ingress.health_path", balancer.health_path.unwrap_or_default()),
            (
                "ingress.trusted_proxies",
                joined(&cluster.ingress.trusted_proxies),
            ),
            ("ingress.constraints", joined(&cluster.ingress.constraints)),
        ])
    };
    let mut lines = compare(&public(old), &public(new));
    let (old, new) = (&old.security, &new.security);
    let secret = [
        ("Unlock key", old.unlock_key != new.unlock_key),
        ("Join tokens", old.tokens != new.tokens),
        (
            "Authority",
            old.authority != new.authority || old.next != new.next,
        ),
    ];
    let changed = secret.into_iter().filter(|(_, differs)| *differs);
    lines.extend(changed.map(|(name, _)| format!("{name}: changed")));
    lines
}

#[cfg(test)]
mod tests {
    use model::spec::{Route, ServiceSpec};

    use super::*;

    #[test]
    fn a_record_shows_no_value_of_a_header_of_requests() {
        let mut spec = ServiceSpec::default();
        spec.routes.push(Route {
            host: "a.test".into(),
            ..Route::default()
        });
        (spec.routes[0].rules.request_headers).insert("authorization".into(), "s3cret".into());
        assert_eq!(of_new(&spec), ["Routes.a.test: added"]);
    }
}

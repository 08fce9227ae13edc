//! Names the steps of the page "Upgrade from 0.8" that may apply to the services of a cluster.
//!
//! The daemons still run the earlier release, so only the specs can tell. The leader's rules have further exceptions: in doubt, a
//! service is named.

use model::spec::{Mount, MountKind, Rebalance, ServiceSpec, UpdateOrder, VolumeScope};
use model::{Bytes, Level};

use super::versions::first_names;

/// Maximum number of services that one step names, so that all steps fit on a screen.
const SERVICES_MAX: usize = 20;

/// The heading of a step on the page, and whether it applies to a service in a cluster with so many nodes.
type Step = (&'static str, fn(&ServiceSpec, usize) -> bool);

const STEPS: [Step; 6] = [
    ("1. Keep a single replica from running twice", |spec, _| {
        // With a route, it has started first in 0.8 too.
        spec.is_site()
            && !spec.has_routes()
            && spec.mode.replicas() == Some(1)
            && spec.update.order == UpdateOrder::StopFirst
            && !spec.leaves_first(&spec.task)
    }),
    ("3. Finish your edits in copied folders", |spec, _| {
        let is_copy = |mount: &Mount| mount.read_only && matches!(mount.kind, MountKind::Tmpfs(_));
        spec.task.rules().expects_one_host && spec.task.mounts().any(is_copy)
    }),
    (
        "5. Decide which services stay with their host paths",
        |spec, nodes| {
            let is_single = spec.mode.replicas().or(spec.mode.concurrent()) <= Some(1);
            let has_home = match spec.path_scope() {
                Some(scope) => scope == VolumeScope::Cluster,
                None => is_single || spec.task.rules().expects_one_host,
            };
            has_home && can_change_node(spec, nodes) && !spec.task.data_paths().is_empty()
        },
    ),
    ("6. Cover the unused volumes of images", |spec, nodes| {
        can_change_node(spec, nodes) && spec.task.mounts().any(Mount::is_of_image)
    }),
    ("7. Reserve memory for each service that matters", |spec, _| {
        spec.task.reservations().memory > Bytes(0)
    }),
    ("Keep replicas on their node", |spec, _| {
        spec.rebalance == Rebalance::Auto
            && spec.mode.replicas() > Some(1)
            && !spec.task.rules().has_numbered_names
            && !spec.leaves_first(&spec.task)
    }),
];

fn can_change_node(spec: &ServiceSpec, nodes: usize) -> bool {
    nodes > 1 && !spec.mode.is_global() && spec.task.placement.bound_node().is_none()
}

/// The lines that tell the user about the steps; none if the state, which is at `stored`, is converted.
pub(super) fn lines(stored: Level, services: &[&ServiceSpec], nodes: usize) -> Vec<String> {
    if stored >= Level::OURS {
        return Vec::new();
    }
    let mut lines = Vec::from_iter(STEPS.iter().filter_map(|(heading, applies)| {
        let concerned = services.iter().filter(|spec| applies(spec, nodes));
        let names = first_names(concerned.map(|spec| spec.name.as_str()), SERVICES_MAX)?;
        Some(format!("  {heading}: {names}"))
    }));
    if !lines.is_empty() {
        lines.insert(
            0,
            "These steps of the upgrade may apply to your services:".to_owned(),
        );
    }
    lines.push(
        "Read \"Upgrade from 0.8\" in the manual. It also has steps that this command cannot check."
            .to_owned(),
    );
    lines
}

#[cfg(test)]
mod tests {
    use model::spec::{
        IMAGE_VOLUME_LABEL, PortSpec, Protocol, PublishMode, Route, ServiceMode, TmpfsMount,
        VOLUME_SCOPE_LABEL,
    };

    use super::*;

    const PAGE: &str = include_str!("../../../../../../docs/upgrade-from-0.8.md");

    /// A service with one replica, and the settings that the words name.
    fn service(name: &str, words: &str) -> ServiceSpec {
        let mut spec = ServiceSpec {
            name: name.into(),
            ..ServiceSpec::default()
        };
        let mount = |kind, read_only| Mount {
            kind,
            target: "/data".into(),
            read_only,
        };
        let path = MountKind::Bind {
            source: "/srv/data".into(),
            propagation: String::new(),
            non_recursive: false,
            create_source: false,
        };
        let of_image = MountKind::Volume {
            name: "data".into(),
            no_copy: false,
            subpath: String::new(),
            driver: String::new(),
            options: [].into(),
            labels: [(IMAGE_VOLUME_LABEL.into(), name.into())].into(),
        };
        let port = PortSpec {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published: 80,
            mode: PublishMode::Ingress,
            host_ip: String::new(),
            proxy: false,
        };
        for word in words.split_whitespace() {
            let mounts = &mut spec.task.container.mounts;
            match word {
                "writes" => mounts.push(mount(path.clone(), false)),
                "reads" => mounts.push(mount(path.clone(), true)),
                "copy" => mounts.push(mount(MountKind::Tmpfs(TmpfsMount::default()), true)),
                "VOLUME" => mounts.push(mount(of_image.clone(), false)),
                "port" => spec.endpoint.ports.push(port.clone()),
                "route" => spec.routes.push(Route::default()),
                "stop-first" => spec.update.is_stop_first_explicit = true,
                "project" => spec.task.available_at_start = true,
                "two" => spec.mode = ServiceMode::Replicated { replicas: 2 },
                "global" => spec.mode = ServiceMode::Global,
                "bound" => spec.task.placement.constraints.push("node.id==1".into()),
                "per-node" => spec.labels = [(VOLUME_SCOPE_LABEL.into(), "node".into())].into(),
                "memory" => spec.task.resources.reservations.memory = Bytes(1 << 20),
                other => panic!("unknown word {other}"),
            }
        }
        spec
    }

    #[test]
    fn a_service_gets_the_steps_that_its_spec_shows() {
        for (words, nodes, expected) in [
            ("", 2, ""),
            ("port", 1, "1."),
            ("port route", 2, ""),
            ("port stop-first", 2, ""),
            ("port project", 2, ""),
            ("project copy", 1, "3."),
            ("port writes memory", 2, "5. 7."),
            ("writes", 1, ""),
            ("writes per-node", 2, ""),
            ("writes bound", 2, ""),
            ("writes global", 2, ""),
            ("writes two", 2, ""),
            ("reads", 2, ""),
            ("reads project two", 2, "5."),
            ("project VOLUME", 2, "6."),
            ("port two", 2, "Keep"),
        ] {
            let all = lines(Level::PREVIOUS, &[&service("web", words)], nodes);
            let steps = all
                .iter()
                .filter_map(|line| line.strip_suffix(": web")?.split_whitespace().next());
            assert_eq!(
                Vec::from_iter(steps).join(" "),
                expected,
                "{words} on {nodes} nodes"
            );
        }
    }

    #[test]
    fn the_page_has_each_heading_and_shows_the_real_lines() {
        for (heading, _) in STEPS {
            assert!(PAGE.contains(&format!("\n### {heading}\n")), "{heading}");
        }
        let all = [
            ("api", "port"),
            ("db", "writes memory"),
            ("wiki", "writes"),
            ("web", "two"),
        ];
        let all = all.map(|(name, words)| service(name, words));
        let said = lines(Level::PREVIOUS, &all.each_ref(), 3).join("\n");
        assert!(PAGE.contains(&format!("--dry-run\n{said}\n")), "{said}");
        assert!(lines(Level::OURS, &all.each_ref(), 3).is_empty());
    }
}

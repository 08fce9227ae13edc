//! Pairs the volumes of Docker with those of a stack.

use std::collections::BTreeMap;
use std::path::Path;

use model::spec::{Mount, MountKind};
use proto::host::{DockerProject, DockerVolume};

/// A volume of Docker, and its place in a stack.
#[derive(Debug)]
pub struct VolumePair<'a> {
    /// The volume of Docker.
    pub source: &'a DockerVolume,
    /// The name of the volume in rswarm.
    pub name: String,
    /// The key of the service and the path, if the volume is anonymous.
    pub anonymous: Option<(&'a str, &'a str)>,
}

impl VolumePair<'_> {
    /// Whether the volume was copied on this host.
    pub fn is_taken_over(&self) -> bool {
        self.source.copies.contains_key(&self.name)
    }

    /// Whether the files in Docker have changed since the copy.
    pub fn is_outdated(&self) -> bool {
        self.source.copies.get(&self.name) == Some(&true)
    }
}

/// The volumes with these `names`, and the anonymous volumes of the project's containers.
pub fn volume_pairs<'a>(docker: &'a DockerProject, project: &str, names: &[String]) -> Vec<VolumePair<'a>> {
    let (named, others): (Vec<_>, Vec<_>) = docker
        .volumes
        .iter()
        .partition(|volume| names.contains(&volume.name));
    let mut pairs = Vec::from_iter(named.into_iter().map(|source| VolumePair {
        source,
        name: source.name.clone(),
        anonymous: None,
    }));
    for container in &docker.containers {
        // The numbers of Compose may have gaps, and slots have none.
        let siblings = docker
            .containers
            .iter()
            .filter(|other| other.service == container.service);
        let slot = 1 + siblings.filter(|other| other.number < container.number).count();
        for (target, name) in &container.anonymous_volumes {
            let source = others.iter().copied().find(|volume| volume.name == *name);
            pairs.extend(source.map(|source| VolumePair {
                source,
                name: deploy::slot_volume(project, &container.service, target, &slot.to_string()),
                anonymous: Some((&container.service, target)),
            }));
        }
    }
    pairs
}

/// The name of the volume of a mount with a driver or options, and the option `device`.
pub fn volume_with_options(mount: &Mount) -> Option<(&String, Option<&String>)> {
    match &mount.kind {
        MountKind::Volume { name, options, .. } if mount.disk_volume().is_none() => {
            Some((name, options.get("device")))
        }
        _ => None,
    }
}

/// Describes the data of Docker that a mount with a driver or options would not show. Docker ignores new options of an existing volume.
pub fn hidden_by_options(docker: &DockerProject, mount: &Mount) -> Option<String> {
    let (name, device) = volume_with_options(mount)?;
    let theirs = docker
        .volumes
        .iter()
        .find(|volume| volume.name == *name && volume.has_data)?;
    let place = if theirs.folder.is_empty() {
        &theirs.device
    } else {
        &theirs.folder
    };
    (device.map(Path::new) != Some(Path::new(place))).then(|| format!(
        "Docker has the data of volume {name} in {place}, and ignores the `driver` and `driver_opts` that the files give it: remove these keys, and run `rswarm migrate compose`"
    ))
}

/// The command that stops the project in Docker. `docker compose stop` leaves out other profiles, orphans and containers of `run`.
pub fn docker_stop_command(docker: &DockerProject) -> String {
    let running = docker.containers.iter().filter(|container| container.is_running);
    format!(
        "docker stop {}",
        Vec::from_iter(running.map(|container| container.name.as_str())).join(" ")
    )
}

/// The advice for stopped containers that the next start of Docker would start beside the stack.
pub fn docker_restart_warning(docker: &DockerProject) -> Option<String> {
    let waiting = docker
        .containers
        .iter()
        .filter(|container| container.starts_with_docker);
    let names = Vec::from_iter(waiting.map(|container| container.name.as_str())).join(" ");
    (!names.is_empty()).then(|| format!(
        "the next start of Docker runs the project a second time, with the same folders and ports: run `docker update --restart no {names}`"
    ))
}

/// The name of a host, and what Docker has there or why its files cannot be read.
pub(crate) type DockerAnswer = (String, Result<DockerProject, String>);

/// Describes the data that Docker has, or may have, for the volumes with these `names` and the anonymous ones, and that no copy has.
/// A volume without a copy counts only if it `is_new` to the cluster.
/// One that was `declined` with its present files does not count. The described ones are added there.
pub(crate) fn left_in_docker(
    (host, answer): &DockerAnswer,
    project: &str,
    names: &[String],
    declined: &mut BTreeMap<String, String>,
    is_new: impl Fn(&VolumePair<'_>) -> bool,
) -> Vec<String> {
    let docker = match answer {
        Ok(docker) => docker,
        Err(why) => {
            return vec![format!(
                "Docker may run this project or have its data on {host}: {why}"
            )];
        }
    };
    let describe = |pair: &VolumePair<'_>| {
        let name = &pair.name;
        if pair.is_outdated() {
            return Some(format!(
                "on {host}, volume {name} has changed in Docker since it was copied. If Docker has the right data, run `rswarm down`, `rswarm volume rm --cluster {name}` and `rswarm migrate compose`"
            ));
        }
        let data = match pair.anonymous {
            Some((service, target)) => format!("an anonymous volume of service {service} at {target}"),
            None => format!("the data of volume {name}"),
        };
        // A user who has removed the copy wants an empty volume, unless Docker has written since.
        let has_moved = pair.is_taken_over() || pair.source.removed_copies.get(name) == Some(&false);
        (pair.source.has_data && !has_moved && is_new(pair))
            .then(|| format!("on {host}, Docker has {data}: `rswarm migrate compose` there takes it over"))
    };
    volume_pairs(docker, project, names)
        .iter()
        .filter_map(|pair| {
            let (text, mark) = (describe(pair)?, &pair.source.mark);
            let key = format!("{host}/{}", pair.source.name);
            (mark.is_empty() || declined.insert(key, mark.clone()).as_ref() != Some(mark)).then_some(text)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proto::host::DockerContainer;

    use super::*;

    #[test]
    fn the_options_of_a_volume_must_show_the_place_that_it_has_in_docker() {
        // The folder and the device in Docker, and our settings.
        for (folder, device, ours, is_hidden) in [
            ("/docker/data", "", "", false),
            ("/docker/data", "", ",volume-opt=device=/disk", true),
            ("/docker/data", "", ",volume-driver=plugin", true),
            ("", "/old", ",volume-opt=device=/disk", true),
            ("", "/disk/", ",volume-opt=device=/disk", false),
        ] {
            let docker = DockerProject {
                volumes: vec![DockerVolume {
                    name: "data".into(),
                    folder: folder.into(),
                    device: device.into(),
                    has_data: true,
                    ..DockerVolume::default()
                }],
                ..DockerProject::default()
            };
            let mount = deploy::grammar::parse_mount(&format!("src=data,dst=/d{ours}")).unwrap();
            assert_eq!(
                hidden_by_options(&docker, &mount).is_some(),
                is_hidden,
                "{device}{ours}"
            );
        }
    }

    #[test]
    fn replicas_get_the_slots_from_one_on_and_only_uncopied_data_is_left() {
        let container = |number, volume: &str| DockerContainer {
            service: "db".into(),
            number,
            anonymous_volumes: [("/data".into(), volume.into())].into(),
            ..DockerContainer::default()
        };
        let volume = |name: &str| DockerVolume {
            name: name.into(),
            has_data: name != "empty",
            copies: [("taken".into(), false)].into(),
            removed_copies: [("reset".into(), false), ("newer".into(), true)].into(),
            ..DockerVolume::default()
        };
        let docker = DockerProject {
            containers: vec![container(7, "b"), container(3, "a")],
            volumes: ["a", "b", "empty", "taken", "reset", "newer"].map(volume).into(),
            ..DockerProject::default()
        };
        let second = deploy::slot_volume("shop", "db", "/data", "2");
        assert_eq!(volume_pairs(&docker, "shop", &[])[0].name, second);
        for (answer, is_new, count) in [
            (Ok(docker.clone()), true, 3),
            (Ok(docker), false, 0),
            (Err("unreadable".into()), false, 1),
        ] {
            let left = left_in_docker(
                &("h1".into(), answer),
                "shop",
                &["empty", "taken", "reset", "newer"].map(String::from),
                &mut BTreeMap::new(),
                |_| is_new,
            );
            assert_eq!(left.len(), count, "{left:?}");
        }
    }

    #[test]
    fn an_answer_covers_only_the_files_that_it_named() {
        let mut declined = BTreeMap::new();
        for (host, mark, count) in [
            ("h1", "1", 1),
            ("h1", "1", 0),
            ("h2", "1", 1),
            ("h1", "2", 1),
            ("h1", "", 1),
            ("h1", "", 1),
        ] {
            let docker = DockerProject {
                volumes: vec![DockerVolume {
                    name: "data".into(),
                    has_data: true,
                    mark: mark.into(),
                    ..DockerVolume::default()
                }],
                ..DockerProject::default()
            };
            let answer = (host.into(), Ok(docker));
            let left = left_in_docker(&answer, "shop", &["data".into()], &mut declined, |_| true);
            assert_eq!(left.len(), count, "{host} {mark}");
        }
    }
}

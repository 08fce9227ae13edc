//! Rewrites the mounts of a container.

use std::path::{Component, Path};

use super::field::Field;
use super::variables::{filled_path, own_fact, quoted};
use super::{PodContext, StackDraft, claims, data, placement, resources};
use crate::node::YamlNode;

/// One file of a volume that is made of ConfigMaps, Secrets or facts of the pod.
struct ProjectedFile<'a> {
    section: &'static str,
    source: String,
    path: &'a str,
    mode: Option<u32>,
}

/// Writes the mounts of a container. Returns whether it writes to a claim.
pub(super) fn write<'a>(
    container: Field<'a>,
    pod: &PodContext<'a>,
    draft: &mut StackDraft<'a>,
    out: &mut YamlNode,
) -> bool {
    let (mut writes_claim, volumes) = (false, pod.spec.get("volumes").items());
    for mount in container.get("volumeMounts").items() {
        let (at, name) = (mount.at(), mount.get("name").required().or_empty());
        let subpath = &subpath(mount, out);
        let propagation = mount
            .get("mountPropagation")
            .word(&["None", "HostToContainer", "Bidirectional"]);
        let mut node = YamlNode::of(at, &[("target", &quoted(&target(mount)))]);
        mount.get("readOnly").flag_to(&mut node, "read_only", "true");
        let template = claims::templates(pod.object)
            .into_iter()
            .find(|claim| claims::name(*claim) == name);
        let key = match (
            template,
            volumes
                .iter()
                .find(|volume| volume.get("name").text() == Some(name)),
        ) {
            (Some(template), _) => Some(claims::of_template(template, pod.object, draft)),
            (None, Some(&volume)) => {
                let (claim, nfs, host) = (
                    volume.get("persistentVolumeClaim"),
                    volume.get("nfs"),
                    volume.get("hostPath"),
                );
                for source in [claim, nfs] {
                    source.get("readOnly").flag_to(&mut node, "read_only", "true");
                }
                if claim.is_set() {
                    Some(claims::named(claim.get("claimName").required(), draft))
                } else if nfs.is_set() {
                    Some(claims::of_server(nfs, draft))
                } else {
                    if host.is_set() {
                        bind(host, subpath, propagation, &mut node);
                    } else if let Some(files) = files(volume, subpath, container, pod, draft) {
                        if place_files(&files, mount, subpath, container, out) {
                            continue;
                        }
                        for (path, text) in [("type", "tmpfs"), ("read_only", "true"), ("tmpfs.mode", "0755")]
                        {
                            node.put(path, at, text);
                        }
                    } else {
                        scratch(volume, &mut node);
                    }
                    None
                }
            }
            (None, None) => {
                mount
                    .get("name")
                    .problem(&format!("the pod has no volume {name}: add it to volumes"));
                continue;
            }
        };
        if let Some(key) = key {
            writes_claim |= node.get("read_only").is_none();
            for (path, text) in [("type", "volume"), ("source", &key), ("volume.nocopy", "true")] {
                node.put(path, at, text);
            }
        }
        if subpath.contains("{{") && !matches!(node.text_of("type"), Some("volume" | "bind")) {
            mount.problem(
                "only a claim, nfs or hostPath can have another subpath in each pod: write a fixed subPath",
            );
        }
        if let Some(kind @ ("volume" | "scratch")) = node.text_of("type").filter(|_| !subpath.is_empty()) {
            node.put(&format!("{kind}.subpath"), at, subpath);
            out.put("create_subpaths", at, "true");
        }
        if node.text_of("type") == Some("volume") {
            out.put("open_new_volumes", at, "true");
        }
        out.push("volumes", node);
    }
    writes_claim
}

/// Keeps the service on the nodes of its PersistentVolumes. Volumes that no container mounts have no effect.
pub(super) fn finish<'a>(pod: &PodContext<'a>, draft: &StackDraft<'a>, service: &mut YamlNode) {
    let mounts = Vec::from_iter(
        pod.containers
            .iter()
            .flat_map(|container| container.get("volumeMounts").items()),
    );
    let is_mounted = |name| mounts.iter().any(|mount| mount.get("name").or_empty() == name);
    let mut used = claims::templates(pod.object);
    used.extract_if(.., |claim| !is_mounted(claims::name(*claim)))
        .for_each(Field::accept);
    for volume in pod.spec.get("volumes").items() {
        let name = volume.get("name").required().or_empty();
        if !is_mounted(name)
            || claims::templates(pod.object)
                .iter()
                .any(|claim| claims::name(*claim) == name)
        {
            volume.accept();
        } else if let Some(claim) = volume.get("persistentVolumeClaim").get("claimName").text() {
            used.extend(claims::find(claim, draft).map(|(claim, _)| claim));
        }
    }
    for volume in used
        .into_iter()
        .flat_map(|claim| claims::candidates(claim, draft))
    {
        placement::node_terms(volume.spec().get("nodeAffinity").get("required"), service);
    }
}

fn target(mount: Field<'_>) -> String {
    format!(
        "/{}",
        mount.get("mountPath").required().or_empty().trim_matches('/')
    )
}

/// The template for `subPath` or `subPathExpr`.
fn subpath(mount: Field<'_>, container: &YamlNode) -> String {
    let (fixed, expression) = (mount.get("subPath"), mount.get("subPathExpr"));
    if expression.is_empty() {
        return quoted(inner_path(fixed));
    }
    if !fixed.is_empty() {
        mount.problem("has subPath and subPathExpr: remove one of them");
    }
    checked_path(expression, &filled_path(expression, container)).to_owned()
}

/// A path inside a volume; empty for its top.
fn inner_path(field: Field<'_>) -> &str {
    checked_path(field, field.or_empty())
}

fn checked_path<'p>(field: Field<'_>, path: &'p str) -> &'p str {
    if Path::new(path)
        .components()
        .any(|part| matches!(part, Component::RootDir | Component::ParentDir))
    {
        field.problem("must be a relative path without ..");
    }
    if path == "." {
        ""
    } else {
        path.trim_start_matches("./").trim_end_matches('/')
    }
}

fn bind(host: Field<'_>, subpath: &str, propagation: &str, out: &mut YamlNode) {
    let (at, path, kind) = (host.at(), claims::host_path(host), host.get("type"));
    out.put("type", at, "bind");
    out.put(
        "source",
        at,
        &if subpath.is_empty() {
            path
        } else {
            format!("{path}/{subpath}")
        },
    );
    match kind.word(&[
        "DirectoryOrCreate",
        "Directory",
        "FileOrCreate",
        "File",
        "Socket",
        "CharDevice",
        "BlockDevice",
    ]) {
        "DirectoryOrCreate" => out.put("bind.create_host_path", at, "true"),
        "FileOrCreate" => kind.warn("the file is not created: create it on each node"),
        _ => {}
    }
    match propagation {
        "HostToContainer" => out.put("bind.propagation", at, "rslave"),
        "Bidirectional" => out.put("bind.propagation", at, "rshared"),
        _ => {}
    }
}

/// A volume without a source is an `emptyDir` too.
fn scratch(volume: Field<'_>, out: &mut YamlNode) {
    let folder = volume.get("emptyDir");
    volume.get("ephemeral").get("volumeClaimTemplate").get("spec");
    out.put("type", volume.at(), "scratch");
    volume.get("name").copy_to(out, "source");
    if !folder.get("medium").is_empty() {
        folder.get("medium").word(&["Memory"]);
        out.put("scratch.memory", folder.at(), "true");
    }
    resources::whole_to(folder.get("sizeLimit"), out, "scratch.size");
}

/// The files of a volume; `None` if it is of another type.
fn files<'a: 'p, 'p>(
    volume: Field<'a>,
    subpath: &'p str,
    container: Field<'a>,
    pod: &PodContext<'a>,
    draft: &mut StackDraft<'a>,
) -> Option<Vec<ProjectedFile<'p>>> {
    let types = ["projected", "configMap", "secret", "downwardAPI"].map(|key| volume.get(key));
    let mode = types
        .iter()
        .find(|field| field.is_set())?
        .get("defaultMode")
        .number();
    let (sources, secret_name) = if types[0].is_set() {
        (types[0].get("sources").items(), "name")
    } else {
        (vec![volume], "secretName")
    };
    let mut all: Vec<ProjectedFile<'p>> = Vec::new();
    let mut add = |kind, source: Option<String>, path, own: Option<u32>| {
        if let Some(source) = source {
            all.retain(|file| file.path != path);
            all.push(ProjectedFile {
                section: data::section(kind),
                source,
                path,
                mode: own.or(mode),
            });
        }
    };
    for source in sources {
        for (kind, user, name) in [
            ("ConfigMap", source.get("configMap"), "name"),
            ("Secret", source.get("secret"), secret_name),
        ] {
            if !user.is_set() {
                continue;
            }
            let (name, items) = (user.get(name).required().or_empty(), user.get("items").items());
            if !items.is_empty() {
                for item in items {
                    let source = draft.data_source(kind, name, item.get("key").required().or_empty(), user);
                    add(
                        kind,
                        source,
                        inner_path(item.get("path").required()),
                        item.get("mode").number(),
                    );
                }
            } else if !subpath.is_empty() && draft.find(kind, name).is_none() {
                add(kind, draft.data_source(kind, name, subpath, user), subpath, None);
            } else if let Some(keys) = draft.keys_in_cluster(kind, name, user) {
                for (key, secret) in keys {
                    add(kind, Some(secret), key, None);
                }
            } else if let Some(object) = draft.data_object(kind, name, user) {
                for entry in data::entries(object)
                    .into_iter()
                    .filter(|entry| ["", entry.key].contains(&subpath))
                {
                    add(
                        kind,
                        Some(draft.declare(object, entry.key, entry.field.at(), entry.bytes())),
                        entry.key,
                        None,
                    );
                }
            }
        }
        for item in source.get("downwardAPI").get("items").items() {
            let (at, path) = (item.at(), inner_path(item.get("path").required()));
            let source = own_fact(item, container, pod).map(|template| {
                let key = [pod.object.kind, volume.get("name").or_empty(), path].join("/");
                let key = draft.declare(pod.object, &key, at, template.into_bytes());
                draft
                    .file
                    .child("configs", at)
                    .child(&key, at)
                    .put("template_driver", at, "golang");
                key
            });
            add("ConfigMap", source, path, item.get("mode").number());
        }
    }
    Some(all)
}

/// Gives the container the files that a mount shows. Returns whether the mount is a single file.
fn place_files(
    files: &[ProjectedFile<'_>],
    mount: Field<'_>,
    subpath: &str,
    container: Field<'_>,
    out: &mut YamlNode,
) -> bool {
    let top = target(mount);
    let others = Vec::from_iter(container.get("volumeMounts").items().into_iter().map(target));
    for file in files {
        let Ok(inner) = Path::new(file.path).strip_prefix(subpath) else {
            continue;
        };
        let path = format!("{top}/{}", inner.display());
        let is_hidden = others
            .iter()
            .any(|other| other.len() > top.len() && Path::new(&path).starts_with(other));
        if !is_hidden {
            let mode = format!("{:04o}", file.mode.unwrap_or(0o644));
            out.push(
                file.section,
                YamlNode::of(
                    mount.at(),
                    &[
                        ("source", &file.source),
                        ("target", path.trim_end_matches('/')),
                        ("mode", &mode),
                    ],
                ),
            );
        }
    }
    files.iter().any(|file| file.path == subpath)
}

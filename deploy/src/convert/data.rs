//! Converts secrets and configs: the objects of the stack, and the files of a service.

use std::collections::BTreeSet;

use base64::Engine;
use model::spec::{
    CONFIG_MAX, ConfigRef, FILE_PATH_LABEL, FileSpec, FileTarget, Reading, SECRET_MAX, SecretDriver,
    SecretRef, StackSpec,
};
use model::{ConfigId, SecretId};

use super::context::{ProjectNode, StackContext};
use crate::compose::{ComposeData, ComposeFileRef, ComposeService, DataSource, Keyed};
use crate::{EntryKind, FolderEntry};

/// The new secrets or configs, and the names of the external ones. Compose's reading leaves out those that no service has.
pub(super) fn objects<const IS_SECRET: bool>(
    stack: &mut StackContext<'_>,
) -> (Vec<FileSpec<IS_SECRET>>, Vec<String>) {
    let file = stack.file;
    let (kind, declared, max) = if IS_SECRET {
        ("secret", &file.secrets, SECRET_MAX)
    } else {
        ("config", &file.configs, CONFIG_MAX)
    };
    let refs = file
        .containers()
        .flat_map(|s| if IS_SECRET { &s.secrets } else { &s.configs });
    let mut used: BTreeSet<&str> = refs.map(|file| file.source.as_str()).collect();
    if IS_SECRET {
        let routes = file.services.iter().flat_map(|service| &service.routes);
        used.extend(routes.flat_map(|route| route.value.secrets()));
        let logins = file.services.iter().flat_map(|service| &service.logins);
        used.extend(logins.filter_map(|login| login.value.1.secret()));
        let mounts = file.containers().flat_map(|service| &service.volumes);
        used.extend(mounts.filter_map(|mount| file.volumes.by_key(&mount.source)?.backup_secret()));
    }
    let (mut new, mut external) = (Vec::new(), Vec::new());
    for item in declared {
        if stack.report.reading == Reading::Compose && !used.contains(item.object.key.as_str()) {
            continue;
        }
        let name = stack.name(&item.object);
        stack.check_name(kind, &item.object.key, item.object.at, &name);
        if item.object.external {
            external.push(name);
            continue;
        }
        let data = match (item.driver.as_str(), item.sources.as_slice()) {
            ("", _) if !item.driver_opts.is_empty() => {
                Err("has driver_opts, but no driver: name it".to_owned())
            }
            ("", sources) => read(kind, sources, max, stack),
            (_, []) => Ok(Vec::new()),
            (_, _) => Err("a driver gives the value: remove file and environment, or the driver".to_owned()),
        };
        let data = data.unwrap_or_else(|why| {
            stack
                .report
                .problem(item.object.at, &format!("{kind}s.{}", item.object.key), why);
            Vec::new()
        });
        let mut labels = stack.labels(&item.labels);
        if let [DataSource::File(path)] = item.sources.as_slice()
            && stack.acts_as_compose()
        {
            labels.insert(FILE_PATH_LABEL.into(), stack.in_project(&stack.path(path)).into());
        }
        new.push(FileSpec {
            name,
            labels,
            data,
            is_template: item.is_template,
            generated: (IS_SECRET && item.is_generated).then(Default::default),
            driver: (!item.driver.is_empty()).then(|| SecretDriver {
                name: item.driver.clone(),
                options: item.driver_opts.clone(),
            }),
        });
    }
    (new, external)
}

/// Turns empty secrets into configs, so that a container gets an empty file, as in Compose. Another form would replace deployed tasks.
/// Secrets with their content in the file, and those for variables, stay secrets.
pub(super) fn replace_empty_secrets(spec: &mut StackSpec, stack: &StackContext<'_>) {
    let config_name = |secret: &str| stack.derived_name(&format!("empty secret {secret}"));
    let refs = spec
        .services
        .iter()
        .flat_map(|service| service.task.containers())
        .flat_map(|own| &own.secrets);
    let mut kept = BTreeSet::new();
    kept.extend(
        refs.filter(|secret| !secret.variable.is_empty())
            .map(|secret| secret.name.clone()),
    );
    let is_inline =
        |data: &&ComposeData| matches!(data.sources[..], [DataSource::Content(_) | DataSource::Base64(_)]);
    kept.extend(
        stack
            .file
            .secrets
            .iter()
            .filter(is_inline)
            .map(|data| stack.name(&data.object)),
    );
    let mut empty = BTreeSet::new();
    for secret in spec.secrets.extract_if(.., |s| {
        s.data.is_empty() && s.driver.is_none() && !kept.contains(&s.name)
    }) {
        spec.configs.push(FileSpec {
            name: config_name(&secret.name),
            labels: secret.labels,
            ..FileSpec::default()
        });
        empty.insert(secret.name);
    }
    for container in spec
        .services
        .iter_mut()
        .flat_map(|service| service.task.containers_mut())
    {
        for SecretRef { name, mut target, .. } in
            container.secrets.extract_if(.., |s| empty.contains(&s.name))
        {
            if !target.name.starts_with('/') {
                target.name.insert_str(0, "/run/secrets/");
            }
            container.configs.push(ConfigRef {
                id: ConfigId::NIL,
                name: config_name(&name),
                target,
            });
        }
    }
}

/// The data of a secret or config of at most `max` bytes.
pub(super) fn read(
    kind: &str,
    sources: &[DataSource],
    max: usize,
    stack: &StackContext<'_>,
) -> Result<Vec<u8>, String> {
    let [source] = sources else {
        return Err("needs exactly one of file, environment, content, content_base64 or external".to_owned());
    };
    let data = match source {
        DataSource::File(path) => {
            let path = stack.path(path);
            if kind == "config" && stack.environment.files.encrypted(&path).is_some() {
                return Err(format!(
                    "{path} is encrypted, and users can read a config: make it a secret"
                ));
            }
            (stack.environment.files.read(&path, max)).map_err(|why| format!("read {path}: {why}"))?
        }
        DataSource::Environment(name) => (stack.environment.vars)(name)
            .ok_or_else(|| format!("the variable {name} is not set"))?
            .into_bytes(),
        DataSource::Content(data) => data.clone(),
        DataSource::Base64(text) => {
            let digits: String = text.split_whitespace().collect();
            // The decoder's error would show a part of the value.
            let data = base64::engine::general_purpose::STANDARD.decode(digits);
            data.map_err(|_| "content_base64 is not Base64: encode the value, or write it as content")?
        }
    };
    if data.len() > max {
        let size = data.len();
        return Err(format!(
            "a {kind} can have at most {max} bytes, and this one has {size}"
        ));
    }
    Ok(data)
}

pub(super) fn secret_refs(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<SecretRef> {
    let secrets = &stack.file.secrets;
    file_refs("secret", &service.secrets, secrets, &service.key, stack)
        .into_iter()
        .map(|(name, target, variable)| SecretRef {
            id: SecretId::NIL,
            name,
            target,
            variable,
        })
        .collect()
}

pub(super) fn config_refs(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<ConfigRef> {
    let configs = &stack.file.configs;
    file_refs("config", &service.configs, configs, &service.key, stack)
        .into_iter()
        .map(|(name, target, _)| ConfigRef {
            id: ConfigId::NIL,
            name,
            target,
        })
        .collect()
}

/// The secrets or configs of a service: name in the cluster, file in the container, and variable.
fn file_refs(
    kind: &str,
    refs: &[ComposeFileRef],
    declared: &Keyed<ComposeData>,
    service: &str,
    stack: &mut StackContext<'_>,
) -> Vec<(String, FileTarget, String)> {
    let mut all = Vec::new();
    for (i, file) in refs.iter().enumerate() {
        let source = &file.source;
        let Some(data) = declared.by_key(source) else {
            let path = format!("services.{service}.{kind}s[{i}]");
            let message = format!("undefined {kind} \"{source}\"");
            stack.report.problem(file.at, &path, message);
            continue;
        };
        let is_plain = (file.uid, file.gid, file.mode) == (None, None, None);
        if !file.variable.is_empty() {
            if !is_plain || !file.target.is_empty() {
                let message =
                    "a variable is no file: remove target, uid, gid and mode, or list the secret twice";
                stack
                    .report
                    .problem(file.at, &format!("services.{service}.{kind}s[{i}]"), message);
            }
            all.push((
                stack.name(&data.object),
                FileTarget {
                    name: String::new(),
                    uid: 0,
                    gid: 0,
                    mode: 0o444,
                },
                file.variable.clone(),
            ));
            continue;
        }
        let original = is_plain.then(|| original(data, stack)).flatten();
        let (uid, gid, mode) = original.map_or((0, 0, 0o444), |file| (file.uid, file.gid, file.mode));
        let target = FileTarget {
            name: match file.target.as_str() {
                "" if kind == "config" => format!("/{source}"),
                "" => source.clone(),
                target => target.to_owned(),
            },
            uid: file.uid.unwrap_or(uid),
            gid: file.gid.unwrap_or(gid),
            mode: file.mode.unwrap_or(mode),
        };
        all.push((stack.name(&data.object), target, String::new()));
    }
    all
}

/// The file whose owner and mode a container sees, because Compose mounts it. Owners of other machines mean nothing on a node.
fn original(data: &ComposeData, stack: &StackContext<'_>) -> Option<FolderEntry> {
    let [DataSource::File(path)] = data.sources.as_slice() else {
        return None;
    };
    if stack.report.reading == Reading::Swarm
        || matches!(
            stack.environment.node,
            ProjectNode::Remote | ProjectNode::Repository
        )
    {
        return None;
    }
    // The step that reads the content reports a file that is missing or unreadable.
    let entry = stack.environment.files.entry(&stack.path(path)).ok();
    entry.filter(|entry| entry.kind == EntryKind::File)
}

//! Gathers Traefik's own configuration from the command, the variables and the files of its service, and from named files.

use super::mounts::{ContainerFiles, StackTree};
use super::setting::{Remark, TraefikSetting, file_settings, is_among};
use crate::files::{Files, Source};
use crate::node::{Position, YamlEntry, YamlNode};
use crate::problem::Report;

/// The sections of the static configuration. Traefik ignores variables with other names.
const SECTIONS: &str =
    "accesslog api certificatesresolvers core entrypoints experimental global hostresolver hub log metrics
    ocsp pilot ping providers serverstransport spiffe tcpserverstransport tracing";
/// The folders in which Traefik looks for its static file, in this order.
const STATIC_FOLDERS: [&str; 3] = ["/etc/traefik", "/root/.config", ""];

/// All settings of Traefik that are no labels.
#[derive(Default)]
pub(super) struct TraefikConfiguration<'a> {
    /// The service that runs Traefik.
    pub service: Option<&'a YamlEntry>,
    /// Later settings win.
    pub statics: Vec<TraefikSetting>,
    pub dynamics: Vec<TraefikSetting>,
    /// The parts that exist and cannot be read. Each may protect any router.
    pub unseen: Vec<Remark>,
}

pub(super) fn is_traefik(service: &YamlEntry) -> bool {
    let image = service.node.text_of("image").unwrap_or_default();
    let name = image.rsplit('/').next().unwrap_or_default();
    let mut words = service
        .node
        .items_of("command")
        .iter()
        .filter_map(YamlNode::scalar);
    name.split([':', '@']).next() == Some("traefik")
        || (service.key == "traefik" && (name.is_empty() || name.contains("traefik")))
        || words.any(|word| word.starts_with("--providers.docker") || word.starts_with("--providers.swarm"))
}

impl<'a> TraefikConfiguration<'a> {
    pub(super) fn read(
        stacks: &[StackTree<'a>],
        named: &[Source],
        files: &dyn Files,
        report: &mut Report,
    ) -> Self {
        let mut all = Self::default();
        let (mut of_file, mut has_dynamic_file) = (Vec::new(), false);
        for source in named {
            match file_settings(source, report) {
                Ok(settings) => {
                    let (dynamics, statics): (Vec<_>, Vec<_>) =
                        settings.into_iter().partition(TraefikSetting::is_dynamic);
                    has_dynamic_file |= !dynamics.is_empty() || statics.is_empty();
                    all.dynamics.extend(dynamics);
                    of_file.extend(statics);
                }
                Err(why) => {
                    let at = Position {
                        file: report.file(&source.name),
                        ..Position::default()
                    };
                    report.problem(at, "", format!("cannot be read as a file of Traefik: {why}"));
                }
            }
        }
        let mut container = None;
        for stack in stacks {
            for service in stack.tree.entries_of("services").iter().filter(|s| is_traefik(s)) {
                if all.service.is_some() {
                    let why = "is a second Traefik, and one of them may be private: convert the services of each one apart";
                    report.problem(service.at, &format!("services.{}", service.key), why);
                    continue;
                }
                all.service = Some(service);
                container = Some(ContainerFiles::of(&service.node, *stack, files));
            }
        }
        match (all.service, &container) {
            (Some(service), Some(container)) => all.read_service(service, container, of_file, report),
            _ => all.statics = of_file,
        }
        for setting in &all.statics {
            if !is_among(&setting.key, "providers.file.filename providers.file.directory") {
                continue;
            }
            let found = container
                .as_ref()
                .map_or(Ok(None), |files| mounted(files, &setting.value, report));
            match found.and_then(|found| found.ok_or_else(|| format!("no mount has {}", setting.value))) {
                Ok(settings) => all
                    .dynamics
                    .extend(settings.into_iter().filter(TraefikSetting::is_dynamic)),
                Err(_) if has_dynamic_file => {}
                Err(why) => all.unseen.push(setting.remark(unread("dynamic", &why))),
            }
        }
        all
    }

    fn read_service(
        &mut self,
        service: &YamlEntry,
        container: &ContainerFiles<'_>,
        mut of_file: Vec<TraefikSetting>,
        report: &mut Report,
    ) {
        let flags = flags(service);
        let mut gap = None;
        if of_file.is_empty() {
            match static_file(&flags, container, report) {
                Ok(settings) => of_file.extend(settings.into_iter().filter(|setting| !setting.is_dynamic())),
                Err(why) => gap = Some(why),
            }
        }
        if of_file.is_empty() && flags.is_empty() && service.node.get("env_file").is_some() {
            gap = gap.or(Some("its env_file may have settings".to_owned()));
        }
        self.unseen.extend(gap.map(|why| Remark {
            at: service.at,
            path: format!("services.{}", service.key),
            text: unread("static", &why),
        }));
        // Traefik 1 joins these sources, and later versions use only the last one. So the protections of all count.
        for settings in [variables(service), flags, of_file] {
            if !settings.is_empty() {
                self.statics
                    .retain(|old| old.key != "serverstransport.insecureskipverify");
            }
            // Only later versions have providers. A source that they ignore must open no entry point, and must choose no labels.
            if settings.iter().any(|new| new.section() == "providers") {
                self.statics.retain(|old| {
                    let words: Vec<&str> = old.key.split('.').collect();
                    !matches!(
                        words[..],
                        ["entrypoints", _, "address" | "asdefault"] | ["providers", "docker" | "swarm", ..]
                    )
                });
            }
            self.statics.extend(settings);
        }
    }
}

fn unread(kind: &str, why: &str) -> String {
    format!(
        "Traefik's {kind} configuration may protect all routers, and is unknown ({why}): name it with --traefik-config"
    )
}

/// The settings at a path of the container; `None` if no mount has the path.
fn mounted(
    container: &ContainerFiles<'_>,
    path: &str,
    report: &mut Report,
) -> Result<Option<Vec<TraefikSetting>>, String> {
    let Some(sources) = container.read(path)? else {
        return Ok(None);
    };
    let mut all = Vec::new();
    for source in &sources {
        all.extend(file_settings(source, report).map_err(|why| format!("read {}: {why}", source.name))?);
    }
    Ok(Some(all))
}

fn static_file(
    flags: &[TraefikSetting],
    container: &ContainerFiles<'_>,
    report: &mut Report,
) -> Result<Vec<TraefikSetting>, String> {
    let named = flags.iter().rfind(|flag| is_among(&flag.key, "configfile c"));
    if let Some(flag) = named.filter(|flag| flag.value != "/dev/null") {
        return mounted(container, &flag.value, report)?
            .ok_or_else(|| format!("no mount has {}", flag.value));
    }
    let mut without_file = Ok(Vec::new());
    for folder in STATIC_FOLDERS {
        for format in ["toml", "yaml", "yml"] {
            match mounted(container, &format!("{folder}/traefik.{format}"), report) {
                Ok(Some(settings)) => return Ok(settings),
                Ok(None) => {}
                Err(why) => without_file = Err(why),
            }
        }
    }
    without_file
}

fn variables(service: &YamlEntry) -> Vec<TraefikSetting> {
    let all = service.node.entries_of("environment").iter().filter_map(|entry| {
        let key = entry
            .key
            .strip_prefix("TRAEFIK_")?
            .replace('_', ".")
            .to_ascii_lowercase();
        let path = format!("services.{}.environment.{}", service.key, entry.key);
        // A variable without a value gets that of the shell, and must not pass for an empty one.
        let of_shell = format!("${}", entry.key);
        Some(TraefikSetting::new(
            &key,
            entry.node.scalar().unwrap_or(&of_shell),
            entry.at,
            path,
        ))
    });
    all.filter(|setting| is_among(setting.section(), SECTIONS))
        .collect()
}

fn flags(service: &YamlEntry) -> Vec<TraefikSetting> {
    let mut words: Vec<(Position, String)> = Vec::new();
    for word in service
        .node
        .items_of("entrypoint")
        .iter()
        .chain(service.node.items_of("command"))
    {
        let text = word.scalar().unwrap_or_default().trim();
        let is_script = text.split_whitespace().skip(1).any(|part| part.starts_with("--"));
        let parts = shlex::split(text)
            .filter(|_| is_script)
            .unwrap_or_else(|| vec![text.to_owned()]);
        words.extend(parts.into_iter().map(|part| (word.at, part)));
    }
    // The options of a shell are not those of Traefik.
    let is_shell = words.first().is_some_and(|(_, word)| word.ends_with("sh"));
    let mut words = words
        .into_iter()
        .skip_while(|(_, word)| is_shell && !word.starts_with("--"))
        .peekable();
    let mut all = Vec::new();
    while let Some((at, word)) = words.next() {
        let flag = word.trim_start_matches('-');
        if flag.is_empty() || !word.starts_with('-') {
            continue;
        }
        let next = words.next_if(|(_, next)| !flag.contains('=') && !next.starts_with('-'));
        let next = next.map_or_else(|| "true".to_owned(), |(_, next)| next);
        let (key, value) = flag.split_once('=').unwrap_or((flag, next.as_str()));
        let mut add = |key: &str, value: &str| {
            let path = format!("services.{}.command.{key}", service.key);
            all.push(TraefikSetting::new(key, value, at, path));
        };
        // Traefik 1 has a whole entry point in one flag: `Name:https Address::443 TLS`.
        let parts = value.trim_matches(['\'', '"']).split_whitespace();
        let mut parts = parts.map(|part| part.split_once(':').unwrap_or((part, "true")));
        match parts.next() {
            Some(("Name" | "name", name)) if key.eq_ignore_ascii_case("entrypoints") => {
                for (option, value) in parts {
                    add(&format!("{key}.{name:.80}.{option}"), value);
                }
            }
            _ => add(key, value),
        }
    }
    all
}

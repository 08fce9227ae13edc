//! Checks the spec of a container.

use std::net::IpAddr;

use super::{Problems, SpecPart, WORD_MAX, duration, health, volume};
use crate::signal;
use crate::spec::{ContainerSpec, IMAGE_MAX, ImageRef, Mount, MountKind, check_name, check_volume_name};

/// Maximum length of the digest in an image reference, including its `@`.
const DIGEST_MAX: usize = 80;
/// Maximum length of the name of a volume driver. The name may contain a registry and a tag.
const DRIVER_MAX: usize = 255;
/// Maximum number of entries in one list of a container spec, such as its mounts.
const LIST_MAX: usize = 1_000;
/// Maximum size of command, arguments and environment together, in bytes. The kernel accepts 2 MiB (execve(2)).
const WORDS_MAX: usize = 1 << 20;
/// Maximum length of the name of a variable that gets a secret, in bytes.
const VARIABLE_MAX: usize = 1_024;

/// Files below /proc that a mount may replace, as in runc. Tools such as lxcfs use this to show a container its own CPU
/// and memory values. The runtime has the same list.
const PROC_FILES: [&str; 11] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/net/dev",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/uptime",
];

pub(super) fn check(c: &ContainerSpec, out: &mut Problems<'_>) {
    out.note(SpecPart::Image, image(&c.image));
    let lists = [
        (SpecPart::Command, c.command.len()),
        (SpecPart::Command, c.args.len()),
        (SpecPart::Environment, c.env.len()),
        (SpecPart::Mounts, c.mounts.len()),
        (SpecPart::Secrets, c.secrets.len()),
        (SpecPart::Configs, c.configs.len()),
        (SpecPart::Hosts, c.hosts.len()),
    ];
    if let Some((part, _)) = lists.into_iter().find(|(_, n)| *n > LIST_MAX) {
        return out.add(part, format!(
            "the container has more than {LIST_MAX} arguments, environment variables, mounts, secrets, configs or hosts, which is the maximum"
        ));
    }
    let secret_files = c.secrets.iter().filter(|secret| secret.variable.is_empty());
    if c.mounts.len() + c.configs.len() + secret_files.count() > LIST_MAX {
        out.add(SpecPart::Mounts, format!(
            "the container has more than {LIST_MAX} mounts, secrets and configs together: put the files into the image or a volume"
        ));
    }
    words(c, out);
    if !c.dir.is_empty() && !c.dir.starts_with('/') {
        out.add(
            SpecPart::WorkingDir,
            format!("the working directory {} must be an absolute path", c.dir),
        );
    }
    if !(-1000..=1000).contains(&c.oom_score_adj) {
        out.add(
            SpecPart::OomScore,
            "the OOM score adjustment must be between -1000 and 1000",
        );
    }
    if !c.stop_signal.is_empty() && signal::parse(&c.stop_signal).is_none() {
        out.add(SpecPart::StopSignal, format!(
            "there is no stop signal {}: write a name such as SIGTERM or SIGRTMIN+3, or a number from 1 to 64",
            c.stop_signal
        ));
    }
    if let Some(grace) = c.stop_grace {
        out.note(SpecPart::StopGrace, duration("stop grace period", grace));
    }
    for server in &c.dns.servers {
        if server.parse::<IpAddr>().is_err() {
            out.add_entry(
                SpecPart::DnsServers,
                server,
                format!("the name server \"{server}\" is not an address: write one such as 10.0.0.53"),
            );
        }
    }
    let search = c.dns.search.iter().map(|word| (SpecPart::DnsSearch, word));
    for (part, word) in search.chain(c.dns.options.iter().map(|word| (SpecPart::DnsOptions, word))) {
        if word.is_empty() || word.contains(char::is_whitespace) {
            out.add_entry(
                part,
                word,
                format!(
                    "\"{word}\" is not a search domain or resolver option: write each one without spaces"
                ),
            );
        }
    }
    out.note(SpecPart::ContainerOptions, c.options.check());
    if let Some(flag) = c.options.not_for_services().first() {
        out.add(SpecPart::ContainerOptions, format!(
            "{flag} is only for containers without a service, because the tasks of a service change and move between nodes: leave it out, or use `rswarm run`"
        ));
    }
    health::check(c, out);
    targets(c, out);
    secret_variables(c, out);
}

fn secret_variables(c: &ContainerSpec, out: &mut Problems<'_>) {
    for (at, secret) in c.secrets.iter().enumerate() {
        let name = &secret.variable;
        let problem = if name.len() > VARIABLE_MAX || name.contains(|ch: char| ch == '=' || ch.is_control()) {
            format!(
                "\"{name:.80}\" cannot be the name of a variable: use at most {VARIABLE_MAX} bytes, without \"=\""
            )
        } else if !name.is_empty() && c.secrets[..at].iter().any(|other| other.variable == *name) {
            format!("two secrets have the variable {name}: remove one")
        } else {
            continue;
        };
        out.add_entry(SpecPart::Secrets, &secret.name, problem);
    }
}

fn image(text: &str) -> Result<(), String> {
    if text.trim().is_empty() {
        return Err("the service has no image: write the name of an image".into());
    }
    let bare = ImageRef {
        digest: None,
        ..ImageRef::parse(text)
    };
    if bare.key().len() > IMAGE_MAX
        || text.len() > IMAGE_MAX + DIGEST_MAX
        || text.chars().any(|ch| ch.is_whitespace() || ch.is_control())
    {
        return Err("the image reference has white space or more than 512 characters".into());
    }
    let parts = ImageRef::parse(text);
    if parts.name.is_empty() || parts.tag == Some("") || parts.digest == Some("") {
        return Err(format!(
            "the image reference \"{text}\" is incomplete: write NAME, NAME:TAG or NAME@DIGEST, and check that its variables are set"
        ));
    }
    Ok(())
}

/// Checks the command, its arguments and its environment.
fn words(c: &ContainerSpec, out: &mut Problems<'_>) {
    let size = |words: &[String]| words.iter().map(|w| w.len() + 1).sum::<usize>();
    let (command, env) = (size(&c.command) + size(&c.args), size(&c.env));
    if command + env > WORDS_MAX {
        let part = if command > env {
            SpecPart::Command
        } else {
            SpecPart::Environment
        };
        out.add(
            part,
            format!("command, arguments and environment have more than {WORDS_MAX} bytes"),
        );
    }
    for (part, words) in [
        (SpecPart::Command, &c.command),
        (SpecPart::Command, &c.args),
        (SpecPart::Environment, &c.env),
    ] {
        if let Some(word) = words.iter().find(|w| w.len() >= WORD_MAX) {
            let what = match word.split_once('=') {
                Some((name, _)) if matches!(part, SpecPart::Environment) => {
                    format!("the variable {name:.64}")
                }
                _ => "each argument and variable".to_owned(),
            };
            out.add(part, format!(
                "{what} must be shorter than {} KiB, or Linux cannot start the program: put the text into a config or secret",
                WORD_MAX >> 10
            ));
        }
        if words.iter().any(|w| w.contains('\0')) {
            out.add(
                part,
                "command, arguments and environment must not contain a NUL byte",
            );
        }
    }
    for env in &c.env {
        if env.split('=').next().is_none_or(str::is_empty) {
            out.add_entry(
                SpecPart::Environment,
                env,
                format!("the environment variable \"{env}\" has no name: write NAME=VALUE"),
            );
        }
    }
}

/// Checks the paths in the container at which mounts, secrets and configs appear: each is an absolute path without
/// `..`, and none is used twice.
fn targets(c: &ContainerSpec, out: &mut Problems<'_>) {
    let mut seen: Vec<String> = Vec::new();
    let mut claim = |path: String| {
        let bad = path.split('/').any(|part| part == "..") || path.contains('\0') || !path.starts_with('/');
        // `//proc` and `/./proc` are equal paths.
        let parts: Vec<&str> = path.split('/').filter(|p| !matches!(*p, "" | ".")).collect();
        let clean = format!("/{}", parts.join("/"));
        let hides =
            parts.first().is_none_or(|first| *first == "proc") && !PROC_FILES.contains(&clean.as_str());
        if bad || hides {
            return Err(format!(
                "nothing can be mounted at {path}: write an absolute path without \"..\", outside /proc (only single files such as {} can be \
                 replaced there)",
                PROC_FILES[0]
            ));
        }
        let path = clean;
        if seen.contains(&path) {
            return Err(format!("two mounts, secrets or configs have the target {path}"));
        }
        seen.push(path);
        Ok(())
    };
    for mount in &c.mounts {
        let checked = claim(mount.target.clone())
            .and(source(mount))
            .and(volume::settings(mount));
        out.note_entry(SpecPart::Mounts, &mount.target, checked);
    }
    let files = c.secrets.iter().filter(|secret| secret.variable.is_empty());
    let secrets = files.map(|secret| (SpecPart::Secrets, "/run/secrets/", &secret.target));
    let configs = c
        .configs
        .iter()
        .map(|config| (SpecPart::Configs, "/", &config.target));
    for (part, folder, target) in secrets.chain(configs) {
        let name = &target.name;
        let folder = if name.starts_with('/') { "" } else { folder };
        out.note_entry(
            part,
            name,
            claim(format!("{folder}{name}")).and(mode(target.mode)),
        );
    }
}

fn mode(mode: u32) -> Result<(), String> {
    if mode > 0o7777 {
        Err(format!("{mode:o} is not a file mode: use 0000 to 7777"))
    } else {
        Ok(())
    }
}

fn source(mount: &Mount) -> Result<(), String> {
    match &mount.kind {
        MountKind::Bind { source, .. } => {
            if !source.starts_with('/') || source.split('/').any(|p| p == "..") {
                return Err(format!(
                    "the source \"{source}\" of a bind mount must be an absolute path without \"..\""
                ));
            }
            Ok(())
        }
        MountKind::Volume {
            name,
            driver,
            subpath,
            ..
        } => {
            if !name.is_empty() {
                check_volume_name(name).map_err(|e| e.to_string())?;
            }
            if driver.len() > DRIVER_MAX || driver.contains(|c: char| c.is_whitespace() || c.is_control()) {
                return Err(format!(
                    "volume {name}: {driver:?} is not the name of a volume driver"
                ));
            }
            if subpath.starts_with('/') || subpath.split('/').any(|p| p == "..") {
                return Err(format!(
                    "volume {name}: the subpath {subpath} must stay inside the volume"
                ));
            }
            Ok(())
        }
        MountKind::Tmpfs(tmpfs) => tmpfs.mode.map_or(Ok(()), mode),
        MountKind::Scratch { name, subpath, .. } => {
            check_name("scratch folder", name).map_err(|e| e.to_string())?;
            if subpath.starts_with('/') || subpath.contains('\0') || subpath.split('/').any(|p| p == "..") {
                return Err(format!(
                    "scratch folder {name}: the subpath {subpath} must stay inside the folder"
                ));
            }
            Ok(())
        }
    }
}

//! Translates a seccomp profile in Docker's JSON format to a filter for the kernel.
//!
//! The rules follow libseccomp, which Docker uses: a rule without arguments has precedence over those with arguments, and
//! calls newer than all calls of a restrictive profile return ENOSYS, so that programs use older calls.

use serde::Deserialize;

use super::call_rules::{
    Architecture, Comparison, Effect, HOST, KILL_PROCESS, Kind, LOG, calls, numbers, permits,
};
use super::{ALLOW, Filter, answer, jump, jump_equal, load};
use crate::privileges::capabilities;

/// Maximum size of a profile in bytes. That of Docker has 15 KiB.
const PROFILE_MAX: usize = 1 << 20;
/// Maximum number of instructions that the kernel accepts (`BPF_MAXINSNS`).
const PROGRAM_MAX: usize = 4096;
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u32>,
    /// Name of the number in `default_errno_ret`, as Podman writes it.
    default_errno: Option<String>,
    architectures: Option<Vec<String>>,
    arch_map: Option<Vec<ArchitectureEntry>>,
    syscalls: Option<Vec<Rule>>,
    flags: Option<Vec<String>>,
    listener_path: Option<String>,
    listener_metadata: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ArchitectureEntry {
    architecture: String,
    sub_architectures: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    name: Option<String>,
    names: Option<Vec<String>>,
    action: String,
    errno_ret: Option<u32>,
    errno: Option<String>,
    args: Option<Vec<Argument>>,
    #[serde(rename = "comment")]
    _comment: Option<String>,
    includes: Option<Conditions>,
    excludes: Option<Conditions>,
}

#[derive(Deserialize, Clone)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Argument {
    index: u32,
    value: u64,
    value_two: Option<u64>,
    op: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Conditions {
    caps: Option<Vec<String>>,
    arches: Option<Vec<String>>,
    min_kernel: Option<String>,
}

/// The process and the kernel for which a profile is translated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target<'a> {
    /// Capabilities of the process.
    pub(crate) capabilities: &'a [u8],
    /// Major and minor version of the kernel.
    pub(crate) kernel: (u32, u32),
}

/// Translates a profile.
///
/// # Errors
/// A sentence that names the part of the profile that cannot be applied.
pub(crate) fn translate(text: &str, target: Target<'_>) -> Result<Filter, String> {
    if text.len() > PROFILE_MAX {
        return Err(format!("the seccomp profile has more than {PROFILE_MAX} bytes"));
    }
    let profile: Profile =
        serde_json::from_str(text).map_err(|e| format!("cannot read the seccomp profile: {e}"))?;
    for (name, value) in [
        ("listenerPath", &profile.listener_path),
        ("listenerMetadata", &profile.listener_metadata),
    ] {
        if value.as_ref().is_some_and(|v| !v.is_empty()) {
            return Err(format!("the seccomp profile has {name}, which is not supported"));
        }
    }
    let default = action(
        &profile.default_action,
        profile.default_errno_ret,
        &profile.default_errno,
    )?;
    let mut effects = Vec::new();
    for rule in profile.syscalls.iter().flatten() {
        let effect = effect(rule, default)?;
        if applies(rule, target)? && effect.action != default {
            effects.push(effect);
        }
    }
    let mut program = vec![load(super::ARCHITECTURE)];
    for architecture in architectures(&profile)? {
        let calls = calls(architecture, &effects, default)?;
        program.extend([
            jump_equal(architecture.audit, 1, 0),
            jump(u32::try_from(calls.len()).unwrap_or(u32::MAX)),
        ]);
        program.extend(calls);
    }
    // As in Docker, programs of other architectures cannot run.
    program.push(answer(KILL_PROCESS));
    if program.len() > PROGRAM_MAX {
        return Err("the seccomp profile has more rules than the kernel accepts".into());
    }
    let flags = flags(profile.flags.as_deref().unwrap_or_default())?;
    Ok(Filter { flags, program })
}

fn flags(names: &[String]) -> Result<u32, String> {
    let mut flags = 0;
    for name in names {
        flags |= match name.as_str() {
            // This flag is for processes with several threads. The filter is loaded before the program starts.
            "SECCOMP_FILTER_FLAG_TSYNC" => 0,
            "SECCOMP_FILTER_FLAG_LOG" => 2,
            "SECCOMP_FILTER_FLAG_SPEC_ALLOW" => 4,
            other => {
                return Err(format!(
                    "the seccomp profile has the flag {other}, which is not supported"
                ));
            }
        };
    }
    Ok(flags)
}

/// Returns the value that a filter returns to the kernel for an action.
fn action(name: &str, errno: Option<u32>, errno_name: &Option<String>) -> Result<u32, String> {
    let number = || match (errno, errno_name) {
        (None, Some(name)) => Err(format!(
            "the seccomp profile has the error {name} without its number errnoRet"
        )),
        (Some(4096..), _) => Err(format!(
            "the seccomp profile has the error number {errno:?}, but 4095 is the highest"
        )),
        (Some(number), _) => Ok(number),
        (None, None) => Ok(libc::EPERM.unsigned_abs()),
    };
    Ok(match name {
        "SCMP_ACT_ALLOW" => ALLOW,
        "SCMP_ACT_ERRNO" => 0x0005_0000 | number()?,
        "SCMP_ACT_KILL" | "SCMP_ACT_KILL_THREAD" => 0,
        "SCMP_ACT_KILL_PROCESS" => KILL_PROCESS,
        "SCMP_ACT_LOG" => LOG,
        "SCMP_ACT_TRACE" => 0x7ff0_0000 | number()?,
        "SCMP_ACT_TRAP" => 0x0003_0000,
        _ => {
            return Err(format!(
                "the seccomp profile has the action {name}, which is not supported"
            ));
        }
    })
}

/// Returns the architectures of this host that the profile allows.
fn architectures(profile: &Profile) -> Result<Vec<&'static Architecture>, String> {
    const KNOWN: [&str; 21] = [
        "X32",
        "X86",
        "X86_64",
        "ARM",
        "AARCH64",
        "LOONGARCH64",
        "M68K",
        "MIPS",
        "MIPS64",
        "MIPS64N32",
        "MIPSEL",
        "MIPSEL64",
        "MIPSEL64N32",
        "PARISC",
        "PARISC64",
        "PPC",
        "PPC64",
        "PPC64LE",
        "RISCV64",
        "S390",
        "S390X",
    ];
    let (_, host) = &HOST;
    let listed = profile.architectures.clone().unwrap_or_default();
    let map = profile.arch_map.as_deref().unwrap_or_default();
    if !listed.is_empty() && !map.is_empty() {
        return Err("the seccomp profile has both architectures and archMap: remove one of them".into());
    }
    let own = map.iter().find(|entry| entry.architecture == host[0].name);
    let mapped = own.into_iter().flat_map(|entry| {
        let others = entry.sub_architectures.iter().flatten();
        [&entry.architecture].into_iter().chain(others).cloned()
    });
    let mut names: Vec<String> = listed.into_iter().chain(mapped).collect();
    // As in Docker, programs of the host's own architecture can always run.
    names.push(host[0].name.to_owned());
    let is_known = |name: &String| {
        name.strip_prefix("SCMP_ARCH_")
            .is_some_and(|n| KNOWN.contains(&n))
    };
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        return Err(format!(
            "the seccomp profile has the unknown architecture {unknown}"
        ));
    }
    Ok(host
        .iter()
        .filter(|a| names.iter().any(|name| name == a.name))
        .collect())
}

/// Whether the conditions of a rule hold for this process, host and kernel.
fn applies(rule: &Rule, target: Target<'_>) -> Result<bool, String> {
    let has = |name: &String| capabilities::number(name).map(|c| target.capabilities.contains(&c));
    let none = Conditions::default();
    let (includes, excludes) = (
        rule.includes.as_ref().unwrap_or(&none),
        rule.excludes.as_ref().unwrap_or(&none),
    );
    let capabilities = |conditions: &Conditions| -> Result<Vec<bool>, String> {
        conditions.caps.iter().flatten().map(has).collect()
    };
    let is_here = |conditions: &Conditions| {
        let arches = conditions.arches.iter().flatten();
        (arches.clone().count() > 0).then(|| arches.clone().any(|a| a == HOST.0))
    };
    let is_new = |conditions: &Conditions| -> Result<Option<bool>, String> {
        let wanted = conditions.min_kernel.as_deref().filter(|text| !text.is_empty());
        wanted
            .map(|text| version(text).map(|v| target.kernel >= v))
            .transpose()
    };
    let (needed, unwanted) = (capabilities(includes)?, capabilities(excludes)?);
    Ok(needed.into_iter().all(|has| has)
        && !unwanted.into_iter().any(|has| has)
        && is_here(includes) != Some(false)
        && is_here(excludes) != Some(true)
        && is_new(includes)? != Some(false)
        && is_new(excludes)? != Some(true))
}

fn version(text: &str) -> Result<(u32, u32), String> {
    let parts = text.split_once('.');
    let found = parts.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    found.ok_or_else(|| format!("the seccomp profile has the kernel version {text}: write it as 4.8"))
}

/// Checks the calls and comparisons of a rule.
fn effect(rule: &Rule, default: u32) -> Result<Effect, String> {
    let names = match (&rule.name, &rule.names) {
        (Some(name), Some(names)) if !name.is_empty() && !names.is_empty() => {
            return Err(format!(
                "the seccomp profile has both name and names in the rule for {name}"
            ));
        }
        (Some(name), _) if !name.is_empty() => vec![name.clone()],
        (_, names) => names.clone().unwrap_or_default(),
    };
    let action = action(&rule.action, rule.errno_ret, &rule.errno)?;
    // A call that is newer than the table stays forbidden if the profile allows it. The opposite would be dangerous.
    if permits(default)
        && !permits(action)
        && let Some(unknown) = names.iter().find(|name| numbers(name).is_none())
    {
        return Err(format!(
            "the seccomp profile forbids the system call {unknown}, which does not exist"
        ));
    }
    let args = rule.args.as_deref().unwrap_or_default();
    let comparisons = args.iter().map(comparison).collect::<Result<Vec<_>, _>>()?;
    // Several comparisons of one argument are alternatives, as in Docker.
    let repeats = |c: &Comparison| comparisons.iter().filter(|other| other.index == c.index).count() > 1;
    let matches = if comparisons.is_empty() {
        Vec::new()
    } else if comparisons.iter().any(repeats) {
        comparisons.iter().map(|c| vec![*c]).collect()
    } else {
        vec![comparisons.clone()]
    };
    Ok(Effect {
        names,
        matches,
        action,
    })
}

fn comparison(argument: &Argument) -> Result<Comparison, String> {
    let Argument {
        index,
        value,
        value_two,
        op,
    } = argument;
    if *index > 5 {
        return Err(format!(
            "the seccomp profile compares argument {index}, but 5 is the last one"
        ));
    }
    let plain = |kind, negated| Comparison {
        index: *index,
        kind,
        negated,
        mask: u64::MAX,
        value: *value,
    };
    Ok(match op.as_str() {
        "SCMP_CMP_EQ" => plain(Kind::Equal, false),
        "SCMP_CMP_NE" => plain(Kind::Equal, true),
        "SCMP_CMP_GT" => plain(Kind::Above, false),
        "SCMP_CMP_LE" => plain(Kind::Above, true),
        "SCMP_CMP_GE" => plain(Kind::AtLeast, false),
        "SCMP_CMP_LT" => plain(Kind::AtLeast, true),
        "SCMP_CMP_MASKED_EQ" => Comparison {
            mask: *value,
            value: value_two.unwrap_or(0),
            ..plain(Kind::Equal, false)
        },
        _ => {
            return Err(format!(
                "the seccomp profile has the comparison {op}, which does not exist"
            ));
        }
    })
}

#[cfg(test)]
mod tests;

//! Converts the placement rules of a service.

use model::spec::{Placement, Platform};

use super::context::StackContext;
use crate::compose::ComposeService;

pub(super) fn placement(service: &ComposeService, stack: &mut StackContext<'_>) -> Placement {
    let rules = &service.deploy.placement;
    Placement {
        constraints: rules.constraints.clone(),
        spread: (rules.preferences.iter())
            .filter(|label| !label.is_empty())
            .cloned()
            .collect(),
        max_replicas_per_node: rules.max_replicas_per_node.unwrap_or(0),
        platforms: platform(service, stack).into_iter().collect(),
        strategy: rules.strategy.unwrap_or_default(),
        affinity: rules.affinity.iter().map(|rule| affinity(rule, stack)).collect(),
        image_architecture: String::new(),
    }
}

/// An affinity rule. The name of a service of this file gets the prefix of the stack.
fn affinity(rule: &str, stack: &StackContext<'_>) -> String {
    let own = rule.rsplit_once('=').and_then(|(operator, name)| {
        let service = stack.file.services.by_key(name.trim())?;
        Some(format!("{operator}={}", stack.scoped(&service.key)))
    });
    own.unwrap_or_else(|| rule.to_owned())
}

/// Reads `OS[/ARCHITECTURE[/VARIANT]]`, or an architecture alone. Nodes do not report variants.
fn platform(service: &ComposeService, stack: &mut StackContext<'_>) -> Option<Platform> {
    let given = service.platform.as_ref()?;
    let text = given.value.to_lowercase();
    let (os, arch) = match text.split('/').collect::<Vec<_>>()[..] {
        [os @ ("linux" | "windows" | "darwin")] => (os, ""),
        [arch] => ("linux", arch),
        [os, arch] | [os, arch, _] if !arch.is_empty() => (os, arch),
        _ => ("", ""),
    };
    if os != "linux" {
        let message = format!(
            "no node has the platform \"{}\": write one such as linux/amd64",
            given.value
        );
        stack
            .report
            .problem(given.at, &format!("services.{}.platform", service.key), message);
    }
    let arch = match arch {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    Some(Platform {
        os: os.to_owned(),
        arch: arch.to_owned(),
    })
}

//! Keeps `{{…}}` in the values of a Compose project as it is. Swarm would fill it in as a template, and Compose does not.
//!
//! Host names and the names of volumes stay templates, because they cannot contain braces.

use model::spec::{ContainerSpec, MountKind};

/// Turns each text that nodes read as a template into a template that gives this text.
pub(super) fn protect(container: &mut ContainerSpec) {
    let hooks = [
        &mut container.pre_start,
        &mut container.post_start,
        &mut container.pre_stop,
    ];
    let of_hooks = hooks.into_iter().flatten().flat_map(|hook| &mut hook.env);
    container.env.iter_mut().chain(of_hooks).for_each(quote);
    for mount in &mut container.mounts {
        quote(&mut mount.target);
        match &mut mount.kind {
            MountKind::Bind { source, .. } => quote(source),
            MountKind::Volume { options, labels, .. } => {
                options.values_mut().chain(labels.values_mut()).for_each(quote)
            }
            MountKind::Tmpfs(_) | MountKind::Scratch { .. } => {}
        }
    }
}

/// Changes a text so that a task gets it as it is now, and not filled in as a template.
pub fn quote(text: &mut String) {
    if text.contains("{{") {
        *text = text.replace("{{", "{{\"{{\"}}");
    }
}

#[cfg(test)]
mod tests {
    use model::object::Task;
    use model::template::expand_without_node;

    use super::*;

    #[test]
    fn a_task_gets_the_text_of_the_file() {
        for text in [
            "A={{.Task.Slot}}",
            "A={{ user }} }} {{- x -}}",
            "A={{{a}}}",
            "A={\"a\":{{",
            "A={{{{\n\"",
            "A={b}",
        ] {
            let mut quoted = text.to_owned();
            quote(&mut quoted);
            assert_eq!(
                expand_without_node(&quoted, &Task::default()).as_deref(),
                Ok(text)
            );
        }
    }
}

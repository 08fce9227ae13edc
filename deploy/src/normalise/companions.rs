//! Brings a companion into its long form, by the rules of a service.

use super::long_form;
use super::trail::KeyTrail;
use crate::node::{YamlNode, YamlValue};
use crate::problem::Report;
use crate::schema::{COMPANION, DEPLOY, SERVICE, is_task_key};

pub(super) fn companion(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    let mut container = node.clone();
    let own = container.take_all(&|key| COMPANION.shape.keys().iter().any(|own| own.name == key));
    // `host` means the same as no key.
    if container.text_of(SERVICE.userns_mode) == Some("host") {
        container.take(SERVICE.userns_mode);
    }
    let mut foreign = container.take_all(&is_task_key);
    container.edit(&[SERVICE.deploy.name], &mut |deploy| {
        for mut entry in deploy.take_all(&|key| key != DEPLOY.resources.name && !key.starts_with("x-")) {
            entry.key.insert_str(0, "deploy.");
            foreign.push(entry);
        }
    });
    for entry in foreign {
        let message = "holds for all containers of a task: write it in the service";
        report.problem(entry.at, &KeyTrail::Key(path, &entry.key).to_string(), message);
    }
    let mut long = long_form(&container, &SERVICE.shape, path, report)?;
    if node
        .get(COMPANION.name)
        .is_none_or(|name| name.value == YamlValue::Null)
    {
        report.problem(node.at, &path.to_string(), "needs a name");
    }
    let own = long_form(
        &YamlNode::new(node.at, YamlValue::Map(own)),
        &COMPANION.shape,
        path,
        report,
    )?;
    if let YamlValue::Map(entries) = &mut long.value {
        entries.extend_from_slice(own.entries());
    }
    Some(long)
}

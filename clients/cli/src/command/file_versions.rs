//! `secret history` and `config history`: the versions that deploys of a stack have made.

use client::time;
use client::users::ObjectUsers;
use model::object::Object;
use proto::types::Kind;
use serde_json::json;

use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};

pub(crate) async fn history(
    client: &Client,
    kind: Kind,
    name: &str,
    format: Option<String>,
) -> Result<(), Fail> {
    let mut versions = client
        .list(kind, &[format!("name={name}"), "versions=all".into()])
        .await?;
    // The filter also finds longer names.
    versions.retain(|version| version.name() == name);
    if versions.is_empty() {
        let kind = kind.word();
        return Err(Fail::new(format!(
            "{kind} {name} not found: `rswarm {kind} ls` shows those that exist"
        )));
    }
    versions.sort_by_key(|version| (!version.is_earlier(), version.meta().version));
    let users = ObjectUsers::read(client).await?;
    let row = |version: &Object| {
        let meta = version.meta();
        json!({
            "ID": version.key().id_text(),
            "CreatedAt": time::ago(meta.created_at.0),
            "State": if version.is_earlier() { format!("replaced {}", time::ago(meta.updated_at.0)) } else { "current".into() },
            "Services": users.of([version.key()]).join(", "),
        })
    };
    let columns = [
        ("ID", "ID"),
        ("CREATED", "CreatedAt"),
        ("STATE", "State"),
        ("SERVICES", "Services"),
    ];
    let how = ListArgs {
        format,
        ..ListArgs::default()
    };
    render::list(&versions.iter().map(row).collect::<Vec<_>>(), &columns, &how)
}

//! `service history` and `service diff`: earlier specs of a service and their differences.

use client::stack::diff::{self, FieldChange, summary};
use client::time;
use model::object::{Revision, Service};
use model::spec::ImageRef;
use proto::control::GetRequest;
use proto::types::Kind;
use serde_json::json;

use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};

#[derive(clap::Args)]
pub(crate) struct HistoryArgs {
    /// Service whose revisions are listed, by name or ID
    service: String,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
}

#[derive(clap::Args)]
pub(crate) struct DiffArgs {
    /// Service to compare, by name or ID
    service: String,
    /// Earlier revision, by its number in `rswarm service history` [default: the one that a rollback returns to]
    from: Option<u64>,
    /// Later revision [default: the current one]
    to: Option<u64>,
}

/// Maximum width of the column with changes, in characters.
const CHANGES_MAX: usize = 60;

async fn revisions(client: &Client, service: &str) -> Result<(Vec<Revision>, u64), Fail> {
    let request = GetRequest {
        kind: Kind::Service.into(),
        reference: service.into(),
    };
    let reply = client.control().service_history(request).await?.into_inner();
    let all = reply.revisions.into_iter().map(TryInto::try_into);
    Ok((all.collect::<Result<_, _>>()?, reply.previous))
}

/// Names the revision `to` of a service, or else the previous one, before a rollback. The manager refuses a missing revision.
pub(crate) async fn name_target(client: &Client, service: &Service, to: Option<u64>) {
    // A line for display must not keep an operator from going back.
    let Ok((revisions, previous)) = revisions(client, &service.id.to_string()).await else {
        return;
    };
    let number = to.unwrap_or(previous);
    let kept = revisions.iter().find(|r| r.number == number).map(|r| &r.spec);
    if let Some(spec) = kept
        .or(service.revision(number))
        .filter(|_| number != service.spec_version)
    {
        render::progress(&client::status::rollback_target(service, number, spec));
    }
}

pub(crate) async fn history(client: &Client, args: &HistoryArgs) -> Result<(), Fail> {
    let (revisions, previous) = revisions(client, &args.service).await?;
    let failed = client.service(&args.service).await?.failed_versions.clone();
    let present = revisions.last().map(|r| r.number);
    let mut before: Option<&Revision> = None;
    let mut rows = Vec::new();
    for revision in &revisions {
        let changes = before
            .map(|b| summary(&diff::fields(&*b.spec, &*revision.spec)))
            .unwrap_or_default();
        let short: String = match changes.char_indices().nth(CHANGES_MAX) {
            Some((end, _)) if !args.no_trunc => format!("{}…", &changes[..end]),
            Some(_) | None => changes.clone(),
        };
        let (at, has_failed) = (revision.origin.at, failed.contains(&revision.number));
        let now = if Some(revision.number) == present {
            "*"
        } else if revision.number == previous {
            "previous"
        } else {
            ""
        };
        rows.push(json!({
            "ID": revision.number.to_string(),
            "Revision": revision.number,
            "Now": now,
            "Failed": has_failed,
            "Marks": format!("{now} {}", if has_failed { "failed" } else { "" }).trim(),
            "CreatedAt": if at.0 == 0 { String::new() } else { at.rfc3339() },
            "Created": if at.0 == 0 { String::new() } else { time::ago(at.0) },
            "By": if revision.origin.by.is_empty() { "(cluster)" } else { &revision.origin.by },
            "Cause": revision.origin.cause,
            "Image": ImageRef::shown(&revision.spec.task.container.image),
            "Changes": if args.format.is_some() { changes } else { short },
        }));
        before = Some(revision);
    }
    let columns = [
        ("REVISION", "Revision"),
        ("", "Marks"),
        ("CREATED", "Created"),
        ("BY", "By"),
        ("CAUSE", "Cause"),
        ("IMAGE", "Image"),
        ("CHANGES", "Changes"),
    ];
    let how = ListArgs {
        format: args.format.clone(),
        no_trunc: args.no_trunc,
        ..ListArgs::default()
    };
    render::list(&rows, &columns, &how)
}

pub(crate) async fn diff(client: &Client, args: &DiffArgs) -> Result<u8, Fail> {
    let (revisions, previous) = revisions(client, &args.service).await?;
    let numbered = |number: u64| {
        let found = revisions.iter().find(|r| r.number == number);
        found.ok_or_else(|| {
            Fail::new(format!(
                "service {} has no revision {number}, or it is too old to be kept: `rswarm service history {}` shows those there are",
                args.service, args.service
            ))
        })
    };
    let present = revisions.last().map_or(0, |r| r.number);
    let from = match args.from {
        Some(number) => number,
        None if previous == 0 => {
            return Err(Fail::new(format!(
                "service {} was never updated: there is nothing to compare",
                args.service
            )));
        }
        None => previous,
    };
    let (from, to) = (numbered(from)?, numbered(args.to.unwrap_or(present))?);
    render::line(format!("--- revision {}", from.number));
    render::line(format!("+++ revision {}", to.number));
    for FieldChange { path, old, new, .. } in diff::fields(&*from.spec, &*to.spec) {
        old.iter()
            .for_each(|old| render::line(format!("- {path}: {old}").replace('\n', "\\n")));
        new.iter()
            .for_each(|new| render::line(format!("+ {path}: {new}").replace('\n', "\\n")));
    }
    Ok(0)
}

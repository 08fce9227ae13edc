//! `audit`: shows who did what to which object.

use client::time;
use model::audit::{AuditRecord, AuditedObject};
use proto::control::ListAuditRequest;
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};

/// Maximum length of the changes or the reason in a row of the table, in characters.
const CHANGES_MAX: usize = 120;
const COLUMNS: [(&str, &str); 7] = [
    ("TIME", "Time"),
    ("WHO", "Who"),
    ("FROM", "From"),
    ("ACTION", "Action"),
    ("OBJECT", "Object"),
    ("RESULT", "Result"),
    ("CHANGES", "Summary"),
];

#[derive(clap::Args)]
#[command(
    after_help = "Each object of a request is one row, the oldest first. You see the stacks in which you have the role operate. \
                  Fields of templates: Time, Who, Token, From, Action, Kind, Object, Stack, Result, Refusal, Changes, Summary."
)]
pub(crate) struct Args {
    /// Show only objects of this stack
    #[arg(long, value_name = "STACK")]
    stack: Option<String>,
    /// Show only requests of this user, as the column WHO names the user
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    /// Show only the object with this name
    #[arg(long, value_name = "NAME")]
    object: Option<String>,
    /// Show requests since a time: 2024-05-01T12:00:00Z (a time without a zone is UTC), 10m (ten minutes ago), or seconds since 1970
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    since: Option<u64>,
    /// Show requests before a time, written as for --since
    #[arg(long, value_name = "TIME", value_parser = milliseconds, allow_hyphen_values = true)]
    until: Option<u64>,
    /// Show only refused requests
    #[arg(long)]
    refused: bool,
    /// Show this number of the newest requests, at most 10000
    #[arg(long, short = 'n', value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    tail: u32,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
}

/// Parses a time and returns it in milliseconds since 1970. The result is never 0, which a request reads as no limit.
fn milliseconds(text: &str) -> Result<u64, client::spec::SpecError> {
    Ok((time::parse(text, time::now_ns())? / 1_000_000).max(1))
}

/// Runs the command and returns its exit code.
pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let request = ListAuditRequest {
        stack: args.stack.unwrap_or_default(),
        who: args.who.unwrap_or_default(),
        object: args.object.unwrap_or_default(),
        since_ms: args.since.unwrap_or(0),
        until_ms: args.until.unwrap_or(0),
        only_refused: args.refused,
        limit: args.tail,
    };
    let reply = client.audit().list_audit(request).await?.into_inner();
    let is_table = matches!(args.format.as_deref(), None | Some("table"));
    let (mut rows, mut first) = (Vec::new(), None);
    for record in reply.records {
        let record = AuditRecord::try_from(record)?;
        first = first.or(Some(record.at));
        let none = record.objects.is_empty().then(AuditedObject::default);
        let objects = record.objects.iter().chain(&none);
        rows.extend(objects.map(|object| row(&record, object, is_table && !args.no_trunc)));
    }
    let list = ListArgs {
        format: args.format,
        no_trunc: args.no_trunc,
        ..ListArgs::default()
    };
    render::list(&rows, &COLUMNS, &list)?;
    reply.warnings.iter().for_each(|warning| render::warn(warning));
    if let Some(first) = first.filter(|_| reply.has_earlier && is_table) {
        let first = first.rfc3339();
        render::progress(&format!(
            "There are earlier requests: use a higher --tail, or --until {first}"
        ));
    }
    Ok(0)
}

fn row(record: &AuditRecord, object: &AuditedObject, is_short: bool) -> Value {
    let (mut time, mut name) = (record.at.rfc3339(), object.name.clone());
    let (result, mut summary) = match record.refusal.as_str() {
        "" => ("done", object.changes.join(", ")),
        why => ("refused", why.to_owned()),
    };
    if is_short {
        time = record.at.date().format("%Y-%m-%dT%H:%M:%SZ").to_string();
        summary = render::shorten(&summary, CHANGES_MAX);
        if name.len() == 64 && name.chars().all(|c| c.is_ascii_hexdigit()) {
            name = render::short(&name, false);
        }
        // Most objects are services and tasks, and most other actions begin with the kind.
        if !record.action.starts_with(&object.kind) && !matches!(object.kind.as_str(), "service" | "task") {
            name = format!("{} {name}", object.kind);
        }
    }
    json!({
        "Time": time,
        "Who": record.actor.name,
        "Token": record.actor.token.map(|id| id.to_string()).unwrap_or_default(),
        "From": record.actor.address.map_or_else(|| "socket".into(), |address| address.to_string()),
        "Action": record.action,
        "Kind": object.kind,
        "Object": name,
        "Stack": object.stack.as_deref().unwrap_or_default(),
        "Result": result,
        "Refusal": record.refusal,
        "Changes": object.changes,
        "Summary": summary,
    })
}

//! `images`, `image ls` and `history`.

use client::time;
use proto::host as w;
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::filters;
use crate::render::{self, ListArgs};

/// Maximum length of a command in the table of a history, in characters; the same as in Docker.
const COMMAND_MAX: usize = 45;

// Options of `images`.
#[derive(clap::Args)]
#[command(after_help = format!("Keys of --filter: {}", select::images::KEYS))]
pub(crate) struct ImagesArgs {
    /// Show only images with this name, in which `*` and `?` match any characters
    #[arg(value_name = "REPOSITORY[:TAG]")]
    name: Option<String>,
    #[command(flatten)]
    list: ListArgs,
    /// Has no effect: all images are always shown
    #[arg(long, short)]
    all: bool,
    /// Show digests
    #[arg(long)]
    digests: bool,
}

/// Splits a reference into its name and tag.
fn split(reference: &str) -> (&str, &str) {
    match reference.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name, tag),
        Some(_) | None => (reference, "<none>"),
    }
}

fn ago(at_ms: u64) -> String {
    if at_ms == 0 {
        "N/A".into()
    } else {
        time::ago(at_ms)
    }
}

fn time(at_ms: u64) -> String {
    if at_ms == 0 {
        "N/A".into()
    } else {
        model::Timestamp(at_ms).rfc3339()
    }
}

pub(crate) async fn images(client: &Client, args: ImagesArgs) -> Result<u8, Fail> {
    let name = args.name.iter().map(|name| format!("reference={name}"));
    let filters = filters::read(&name.chain(args.list.filter.clone()).collect::<Vec<_>>())?;
    let reply = client
        .host()
        .list_images(w::ListImagesRequest { filters })
        .await?;
    let mut images = reply.into_inner().images;
    images.sort_by_key(|image| std::cmp::Reverse(image.created_at_ms));
    let mut rows = Vec::new();
    for image in &images {
        let id = image.id.trim_start_matches("sha256:");
        let shown = if args.list.no_trunc {
            &image.id
        } else {
            &id[..id.len().min(12)]
        };
        let mut row = |reference: &str, name: &str, tag: &str| {
            let pinned = format!("{name}@");
            let digest = image.digests.iter().find_map(|d| d.strip_prefix(&pinned));
            rows.push(json!({
                "ID": shown,
                "Reference": reference,
                "Repository": name,
                "Tag": tag,
                "Digest": digest.unwrap_or("<none>"),
                "CreatedAt": time(image.created_at_ms),
                "CreatedSince": ago(image.created_at_ms),
                "Size": render::bytes(image.size_bytes, 1000, 3),
                "VirtualSize": render::bytes(image.size_bytes, 1000, 3),
                "SharedSize": "N/A",
                "UniqueSize": "N/A",
                "Containers": "N/A",
                "Labels": image.labels,
            }));
        };
        if image.references.is_empty() {
            row("<none>:<none>", "<none>", "<none>");
        }
        for reference in &image.references {
            let (name, tag) = split(reference);
            row(reference, name, tag);
        }
    }
    let mut columns = vec![
        ("REPOSITORY", "Repository"),
        ("TAG", "Tag"),
        ("IMAGE ID", "ID"),
        ("CREATED", "CreatedSince"),
        ("SIZE", "Size"),
    ];
    if args.digests {
        columns.insert(2, ("DIGEST", "Digest"));
    }
    render::list(&rows, &columns, &args.list)?;
    Ok(0)
}

// Options of `history`.
#[derive(clap::Args)]
pub(crate) struct HistoryArgs {
    /// Image whose build steps are shown, by name or ID
    image: String,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print sizes and times in a readable form; with --human=false as bytes and dates
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    human: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Show IDs only
    #[arg(long, short)]
    quiet: bool,
}

pub(crate) async fn history(client: &Client, args: HistoryArgs) -> Result<u8, Fail> {
    let request = w::ImageRequest {
        reference: args.image,
    };
    let reply = client.host().image_history(request).await?.into_inner();
    let row = |(number, entry): (usize, &w::HistoryEntry)| -> Value {
        let id = match number {
            0 if args.no_trunc => reply.id.clone(),
            0 => reply.id.chars().skip(7).take(12).collect(),
            _ => "<missing>".into(),
        };
        let command = entry.created_by.replace('\t', " ");
        let command = if args.no_trunc {
            command
        } else {
            render::shorten(&command, COMMAND_MAX)
        };
        json!({
            "ID": id,
            "CreatedAt": time(entry.created_at_ms),
            "CreatedSince": if args.human { ago(entry.created_at_ms) } else { time(entry.created_at_ms) },
            "CreatedBy": command,
            "Size": if args.human { render::bytes(entry.size_bytes, 1000, 3) } else { entry.size_bytes.to_string() },
            "Comment": entry.comment,
        })
    };
    let rows: Vec<Value> = reply.entries.iter().enumerate().map(row).collect();
    let columns = [
        ("IMAGE", "ID"),
        ("CREATED", "CreatedSince"),
        ("CREATED BY", "CreatedBy"),
        ("SIZE", "Size"),
        ("COMMENT", "Comment"),
    ];
    let how = ListArgs {
        format: args.format,
        quiet: args.quiet,
        no_trunc: args.no_trunc,
        ..ListArgs::default()
    };
    render::list(&rows, &columns, &how)?;
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_ends_before_its_tag() {
        assert_eq!(split("registry:5000/a:1"), ("registry:5000/a", "1"));
        assert_eq!(split("registry:5000/a"), ("registry:5000/a", "<none>"));
    }
}

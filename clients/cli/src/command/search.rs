//! `search`: finds images in a registry.

use proto::host::{FoundImage, SearchImagesRequest};
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::command::registry::login_for;
use crate::filters;
use crate::render::{self, ListArgs};

/// Maximum length of a description, in characters; the same as in Docker.
const DESCRIPTION_MAX: usize = 45;

#[derive(clap::Args)]
#[command(after_help = format!("Keys of --filter: {}", select::images::SEARCH_KEYS))]
pub(crate) struct Args {
    /// Show only images that match, such as stars=3 or is-official=true (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Maximum number of results, up to 100
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u32).range(0..=100), value_name = "NUMBER")]
    limit: u32,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Part of the name or the description of an image; use HOST/TEXT to search a registry other than docker.io
    #[arg(value_name = "TERM")]
    term: String,
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let filters = filters::read(&args.filter)?;
    let request = SearchImagesRequest {
        auth: login_for(&args.term).await?,
        term: args.term,
        limit: args.limit,
        filters,
    };
    let mut images = client.host().search_images(request).await?.into_inner().images;
    images.sort_by_key(|image| std::cmp::Reverse(image.stars));
    let as_json = args
        .format
        .as_ref()
        .is_some_and(|format| format == "yaml" || format.contains("json"));
    let rows: Vec<Value> = (images.iter())
        .map(|image| row(image, as_json, args.no_trunc))
        .collect();
    let list = ListArgs {
        format: args.format,
        no_trunc: args.no_trunc,
        ..ListArgs::default()
    };
    let columns = [
        ("NAME", "Name"),
        ("DESCRIPTION", "Description"),
        ("STARS", "StarCount"),
        ("OFFICIAL", "IsOfficial"),
    ];
    render::list(&rows, &columns, &list)?;
    Ok(0)
}

/// The fields of an image, all of them texts as in Docker.
fn row(image: &FoundImage, as_json: bool, whole: bool) -> Value {
    let flag = |is: bool| match (is, as_json) {
        (is, true) => is.to_string(),
        (true, false) => "[OK]".into(),
        (false, false) => String::new(),
    };
    let mut description = render::one_line(&image.description);
    if !whole {
        description = render::shorten(&description, DESCRIPTION_MAX);
    }
    json!({
        "Name": image.name, "Description": description, "StarCount": image.stars.to_string(),
        "IsOfficial": flag(image.is_official), "IsAutomated": flag(false),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_dockers_fields() {
        let image = FoundImage {
            name: "nginx".into(),
            description: format!("{}\n{}", "a".repeat(30), "b".repeat(30)),
            stars: 7,
            is_official: true,
        };
        let short = format!("{} {}…", "a".repeat(30), "b".repeat(13));
        for (as_json, whole, field, wanted) in [
            (false, false, "Description", short.as_str()),
            (false, false, "IsOfficial", "[OK]"),
            (false, false, "IsAutomated", ""),
            (true, true, "IsOfficial", "true"),
            (true, true, "StarCount", "7"),
        ] {
            assert_eq!(row(&image, as_json, whole)[field], wanted, "{field}");
        }
        assert!(
            row(&image, false, true)["Description"]
                .as_str()
                .unwrap()
                .ends_with('b')
        );
    }
}

//! `GET /images/json`: the images of this host.

use axum::http::StatusCode;
use axum::{Extension, Json};
use model::Timestamp;
use model::spec::ImageRef;
use proto::control::Filter;
use proto::host::{Image, ListContainersRequest, ListImagesRequest};
use serde_json::{Value, json};

use super::names;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Version, has_label};
use crate::name_pattern;
use client::time;

/// Shortest beginning of an ID that identifies an image, in digits.
const PREFIX_MIN: usize = 4;
/// From this version on, the list has the number of containers of each image.
const COUNTS_CONTAINERS: Version = Version(1, 51);

/// The filters of a list. An image must match one of the patterns, and all other filters.
#[derive(Debug, Default, PartialEq, Eq)]
struct ImageFilters {
    patterns: Vec<String>,
    labels: Vec<String>,
    is_dangling: Option<bool>,
    /// Only images that were created before this time.
    before: Option<Timestamp>,
    /// Only images that were created after this time.
    since: Option<Timestamp>,
}

/// Reads the value of a filter that is true or false.
pub(super) fn boolean(filter: &Filter) -> Result<bool, ApiError> {
    match filter.value.to_ascii_lowercase().as_str() {
        "1" | "true" => Ok(true),
        "0" | "false" => Ok(false),
        other => Err(ApiError::bad_request(format!(
            "invalid filter '{}={other:.100}': the value is true or false",
            filter.key
        ))),
    }
}

/// The creation time of an image that a filter names by its name, or by the beginning of its ID.
fn created(name: &str, images: &[Image]) -> Result<Timestamp, ApiError> {
    let key = ImageRef::parse(name).key();
    let digits = name.strip_prefix("sha256:").unwrap_or(name);
    let is_named = |i: &&Image| i.references.contains(&key) || i.digests.iter().any(|d| d == name);
    let has_id = |i: &&Image| {
        digits.len() >= PREFIX_MIN
            && i.id
                .strip_prefix("sha256:")
                .is_some_and(|id| id.starts_with(digits))
    };
    let found = images
        .iter()
        .find(is_named)
        .or_else(|| images.iter().find(has_id));
    let found =
        found.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, format!("No such image: {name:.200}")))?;
    Ok(Timestamp(found.created_at_ms))
}

impl ImageFilters {
    fn read(filters: Vec<Filter>, images: &[Image], now: Timestamp) -> Result<Self, ApiError> {
        let mut read = Self::default();
        let earlier = |a: Option<Timestamp>, b| Some(a.map_or(b, |a| a.min(b)));
        for filter in filters {
            match filter.key.as_str() {
                "reference" => read.patterns.push(filter.value),
                "label" => read.labels.push(filter.value),
                "dangling" => read.is_dangling = Some(boolean(&filter)?),
                "before" => read.before = earlier(read.before, created(&filter.value, images)?),
                "until" => {
                    read.before = earlier(read.before, time::parse_filter(&filter.key, &filter.value, now)?)
                }
                "since" => read.since = read.since.max(Some(created(&filter.value, images)?)),
                other => return Err(ApiError::bad_request(format!("invalid filter '{other:.100}'"))),
            }
        }
        Ok(read)
    }

    /// Whether one of the patterns matches a name. A pattern may have the short or the complete form, with or without the tag.
    fn matches_name(&self, name: &str) -> bool {
        let complete = names::complete(name);
        let forms = [name, &complete].map(|form| [form, ImageRef::parse(form).name]);
        self.patterns.is_empty()
            || (self.patterns.iter()).any(|p| {
                forms
                    .as_flattened()
                    .iter()
                    .any(|form| name_pattern::matches(p, form))
            })
    }

    /// Whether an image has the wanted properties, apart from its names.
    fn matches(&self, image: &Image) -> bool {
        // A time of 0 is unknown.
        let created = Some(Timestamp(image.created_at_ms)).filter(|at| at.0 > 0);
        self.is_dangling.is_none_or(|d| d == image.references.is_empty())
            && self.labels.iter().all(|label| has_label(&image.labels, label))
            && self.before.is_none_or(|at| created.is_some_and(|c| c < at))
            && self.since.is_none_or(|at| created.is_some_and(|c| c > at))
    }

    /// An image in Docker's form with the names that match; `None` if the filters exclude the image.
    fn shown(&self, image: &Image, version: Version) -> Option<Value> {
        let matching = |names: &[String]| -> Vec<String> {
            names
                .iter()
                .filter(|name| self.matches_name(name))
                .cloned()
                .collect()
        };
        let (mut tags, mut digests) = (matching(&image.references), matching(&image.digests));
        let is_nameless = tags.is_empty() && digests.is_empty();
        if !self.matches(image) || (is_nameless && !self.patterns.is_empty()) {
            return None;
        }
        if is_nameless && version < Version(1, 43) {
            (tags, digests) = (vec!["<none>:<none>".into()], vec!["<none>@<none>".into()]);
        }
        // -1 means that a number was not calculated.
        Some(json!({
            "Id": image.id, "ParentId": "", "RepoTags": tags, "RepoDigests": digests,
            "Created": image.created_at_ms / 1000, "Size": image.size_bytes, "VirtualSize": image.size_bytes,
            "SharedSize": -1, "Labels": image.labels, "Containers": -1,
        }))
    }
}

pub(super) async fn list(
    Extension(daemon): Extension<Daemon>,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let mut filters = params.filters()?;
    // Clients of old versions have a parameter of its own for this filter.
    if !params.text("filter").is_empty() && filters.iter().all(|f| f.key != "reference") {
        filters.push(Filter {
            key: "reference".into(),
            value: params.text("filter").into(),
        });
    }
    let reply = daemon.host().list_images(ListImagesRequest {}).await?;
    let mut images = reply.into_inner().images;
    let filters = ImageFilters::read(filters, &images, time::now())?;
    images.sort_by_key(|image| std::cmp::Reverse(image.created_at_ms));
    let shown = images.iter().filter_map(|image| filters.shown(image, version));
    let mut shown: Vec<Value> = shown.collect();
    if version >= COUNTS_CONTAINERS {
        let request = ListContainersRequest { all: true };
        let containers = daemon
            .host()
            .list_containers(request)
            .await?
            .into_inner()
            .containers;
        for image in &mut shown {
            let users = containers.iter().filter(|c| image["Id"] == c.image_id).count();
            image["Containers"] = json!(users);
        }
    }
    Ok(Json(shown.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three images: two with names, and a newer one without.
    fn images() -> Vec<Image> {
        let image = |digit: &str, references: &[&str], created_at_ms| Image {
            id: format!("sha256:{}", digit.repeat(64)),
            references: references.iter().map(|name| (*name).to_owned()).collect(),
            created_at_ms,
            labels: [("digit".to_owned(), digit.to_owned())].into(),
            ..Image::default()
        };
        vec![
            image("a", &["busybox:1", "busybox:latest"], 1_000),
            Image {
                digests: vec!["r.io/shop/web@sha256:00".into()],
                ..image("b", &["r.io/shop/web:v2"], 2_000)
            },
            image("c", &[], 3_000),
        ]
    }

    /// The names of the images that match; `-` for an image without a name.
    fn found(filters: &[(&str, &str)]) -> Result<Vec<String>, ApiError> {
        let filters = filters.iter().map(|(key, value)| Filter {
            key: (*key).into(),
            value: (*value).into(),
        });
        let images = images();
        let filters = ImageFilters::read(filters.collect(), &images, Timestamp(60_000))?;
        let shown = images.iter().filter_map(|i| filters.shown(i, Version::MAX));
        let name = |image: Value| image["RepoTags"][0].as_str().unwrap_or("-").to_owned();
        Ok(shown.map(name).collect())
    }

    #[test]
    fn filters_select_images() {
        for (filters, wanted) in [
            (&[][..], &["busybox:1", "r.io/shop/web:v2", "-"][..]),
            (&[("reference", "busybox")], &["busybox:1"]),
            (&[("reference", "busybox:l*")], &["busybox:latest"]),
            (&[("reference", "docker.io/library/busybox")], &["busybox:1"]),
            (&[("reference", "*")], &["busybox:1"]),
            (
                &[("reference", "busybox:1"), ("reference", "r.io/*/web:v?")],
                &["busybox:1", "r.io/shop/web:v2"],
            ),
            (&[("dangling", "true")], &["-"]),
            (&[("dangling", "0")], &["busybox:1", "r.io/shop/web:v2"]),
            (&[("label", "digit=b")], &["r.io/shop/web:v2"]),
            (&[("label", "digit"), ("label", "none")], &[]),
            (&[("before", "r.io/shop/web:v2")], &["busybox:1"]),
            (&[("since", "busybox")], &["r.io/shop/web:v2", "-"]),
            (&[("since", "sha256:bbbb")], &["-"]),
            (&[("since", "busybox"), ("since", "bbbbb")], &["-"]),
            (&[("until", "58s")], &["busybox:1"]),
            (&[("until", "58s"), ("before", "cccc")], &["busybox:1"]),
        ] {
            assert_eq!(found(filters).unwrap(), wanted, "{filters:?}");
        }
    }

    #[test]
    fn invalid_filters_are_refused() {
        for (filter, status) in [
            (("color", "red"), 400),
            (("dangling", "perhaps"), 400),
            (("until", "soon"), 400),
            (("before", "missing"), 404),
            (("since", "ccc"), 404),
        ] {
            assert_eq!(found(&[filter]).unwrap_err().status, status, "{filter:?}");
        }
    }

    #[test]
    fn old_clients_get_a_name_for_each_image() {
        let shown = |version| ImageFilters::default().shown(&images()[2], version).unwrap();
        assert_eq!(shown(Version(1, 42))["RepoTags"], json!(["<none>:<none>"]));
        assert_eq!(shown(Version(1, 43))["RepoTags"], json!([]));
        assert_eq!(shown(Version(1, 43))["SharedSize"], -1);
    }
}

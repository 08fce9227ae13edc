//! The filters of `images` and of `search`.

use model::spec::ImageRef;
use proto::control::Filter;
use proto::host::{FoundImage, Image};

use crate::filter::{FilterError, Selection, Test, boolean, has_label, number, unknown};

/// The keys of the filters of a list.
pub const KEYS: &str = "before, dangling, label, reference, since, until";
/// The keys of the filters of a search.
pub const SEARCH_KEYS: &str = "is-automated, is-official, stars";
/// Shortest beginning of an ID that identifies an image, in digits.
const PREFIX_MIN: usize = 4;

/// Keeps the images that match, and of their names those that the filter `reference` asks for.
///
/// # Errors
/// [`FilterError`] if a filter is wrong, or names an image that is not in the list.
pub fn keep(images: &mut Vec<Image>, filters: &[Filter]) -> Result<(), FilterError> {
    let wanted = Selection::read(filters, |filter| test(filter, images))?;
    images.retain(|image| wanted.matches(image));
    let patterns: Vec<&Filter> = filters.iter().filter(|f| f.key == "reference").collect();
    if patterns.is_empty() {
        return Ok(());
    }
    let is_wanted = |name: &String| patterns.iter().any(|f| matches_name(&f.value, name));
    for Image {
        references, digests, ..
    } in images
    {
        references.retain(is_wanted);
        let has_tag = |name: &str| {
            references
                .iter()
                .any(|tagged| ImageRef::parse(tagged).name == name)
        };
        digests.retain(|digest| is_wanted(digest) || has_tag(ImageRef::parse(digest).name));
    }
    Ok(())
}

fn test(filter: &Filter, images: &[Image]) -> Result<Test<Image>, FilterError> {
    let value = filter.value.clone();
    // A time of 0 is unknown.
    let before = |at: u64| -> Test<Image> { Box::new(move |i| (1..at).contains(&i.created_at_ms)) };
    Ok(match filter.key.as_str() {
        "reference" => {
            Box::new(move |i| (i.references.iter().chain(&i.digests)).any(|name| matches_name(&value, name)))
        }
        "label" => Box::new(move |i| has_label(&i.labels, &value)),
        "dangling" => {
            let is_dangling = boolean(filter)?;
            Box::new(move |i| i.references.is_empty() == is_dangling)
        }
        "until" => before(number(filter)?),
        "before" => before(created(&value, images)?),
        "since" => {
            let at = created(&value, images)?;
            Box::new(move |i| i.created_at_ms > at)
        }
        _ => return Err(unknown(filter, KEYS)),
    })
}

/// The creation time of an image that a filter names by its name, or by the beginning of its ID.
fn created(name: &str, images: &[Image]) -> Result<u64, FilterError> {
    let key = ImageRef::parse(name).key();
    let digits = name.trim_start_matches("sha256:");
    let is_named = |i: &&Image| i.references.contains(&key) || i.digests.iter().any(|d| d == name);
    let has_id =
        |i: &&Image| digits.len() >= PREFIX_MIN && i.id.trim_start_matches("sha256:").starts_with(digits);
    let found = images
        .iter()
        .find(is_named)
        .or_else(|| images.iter().find(has_id));
    found
        .map(|i| i.created_at_ms)
        .ok_or_else(|| FilterError::Missing {
            kind: "image",
            reference: name.into(),
        })
}

/// Whether a pattern matches a name in its short or its complete form, with or without the tag.
fn matches_name(pattern: &str, name: &str) -> bool {
    let complete = complete_name(name);
    let forms = [name, &complete].map(|form| [form, ImageRef::parse(form).name]);
    let pattern = wildcards::Pattern::name(pattern);
    pattern.is_some_and(|pattern| forms.as_flattened().iter().any(|form| pattern.matches(form)))
}

/// Adds the registry and the folder of official images to a short name: `nginx:1` becomes `docker.io/library/nginx:1`.
pub fn complete_name(name: &str) -> String {
    match name.split_once('/') {
        Some((first, _)) if first == "localhost" || first.contains(['.', ':']) => name.to_owned(),
        Some(_) => format!("docker.io/{name}"),
        None => format!("docker.io/library/{name}"),
    }
}

/// Checks the filters of a search in a registry. `stars` is the lowest number of stars.
///
/// # Errors
/// [`FilterError`] if a filter is wrong.
pub fn search_selection(filters: &[Filter]) -> Result<Selection<FoundImage>, FilterError> {
    Selection::read(filters, search_test)
}

fn search_test(filter: &Filter) -> Result<Test<FoundImage>, FilterError> {
    Ok(match filter.key.as_str() {
        "is-official" => {
            let is_official = boolean(filter)?;
            Box::new(move |i| i.is_official == is_official)
        }
        // As in Docker, no image counts as automated, because registries do not maintain this value.
        "is-automated" => {
            let is_automated = boolean(filter)?;
            Box::new(move |_| !is_automated)
        }
        "stars" => {
            let least: u32 = number(filter)?;
            Box::new(move |i| i.stars >= least)
        }
        _ => return Err(unknown(filter, SEARCH_KEYS)),
    })
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Status};

    use super::*;
    use crate::filter::tests::{filters, labels};

    /// Those of three images that match: two have names, and a newer one has none.
    fn found(text: &str) -> Result<Vec<Image>, Code> {
        let image = |digit: &str, references: &[&str], created_at_ms| Image {
            id: format!("sha256:{}", digit.repeat(64)),
            references: references.iter().map(|name| (*name).to_owned()).collect(),
            created_at_ms,
            labels: labels(&format!("digit={digit}")),
            ..Image::default()
        };
        let mut images = vec![
            image("a", &["busybox:1", "busybox:latest"], 1_000),
            Image {
                digests: vec!["r.io/shop/web@sha256:00".into(), "other@sha256:00".into()],
                ..image("b", &["r.io/shop/web:v2"], 2_000)
            },
            image("c", &[], 3_000),
        ];
        keep(&mut images, &filters(text)).map_err(|e| Status::from(e).code())?;
        Ok(images)
    }

    #[test]
    fn filters_select_images() {
        for (text, wanted) in [
            ("", "busybox:1 r.io/shop/web:v2 -"),
            ("reference=busybox", "busybox:1"),
            ("reference=busybox:l*", "busybox:latest"),
            ("reference=docker.io/library/busybox", "busybox:1"),
            ("reference=*x", "busybox:1"),
            ("reference=*b", ""),
            (
                "reference=busybox:1 reference=r.io/*/web:v?",
                "busybox:1 r.io/shop/web:v2",
            ),
            ("dangling=true", "-"),
            ("dangling=0", "busybox:1 r.io/shop/web:v2"),
            ("label=digit=b", "r.io/shop/web:v2"),
            ("label=digit label=none", ""),
            ("before=r.io/shop/web:v2", "busybox:1"),
            ("since=busybox", "r.io/shop/web:v2 -"),
            ("since=sha256:bbbb", "-"),
            ("since=busybox since=bbbbb", "-"),
            ("until=2000", "busybox:1"),
            ("until=2000 before=cccc", "busybox:1"),
        ] {
            let images = found(text).expect(text);
            let names = images
                .iter()
                .map(|i| i.references.first().map_or("-", String::as_str));
            assert_eq!(names.collect::<Vec<_>>().join(" "), wanted, "{text}");
        }
        let tagged = found("reference=r.io/shop/web:v2").unwrap();
        assert_eq!(tagged[0].digests, ["r.io/shop/web@sha256:00"]);
    }

    #[test]
    fn invalid_filters_are_refused() {
        for (text, code) in [
            ("color=red", Code::InvalidArgument),
            ("dangling=perhaps", Code::InvalidArgument),
            ("until=soon", Code::InvalidArgument),
            ("before=missing", Code::NotFound),
            ("since=ccc", Code::NotFound),
        ] {
            assert_eq!(found(text), Err(code), "{text}");
        }
    }

    #[test]
    fn short_names_get_their_registry() {
        for (name, wanted) in [
            ("nginx:1", "docker.io/library/nginx:1"),
            ("shop/web", "docker.io/shop/web"),
            ("r.io/a:1", "r.io/a:1"),
            ("localhost/a", "localhost/a"),
            ("docker.io/localhost/a", "docker.io/localhost/a"),
        ] {
            assert_eq!(complete_name(name), wanted);
        }
    }

    #[test]
    fn filters_choose_the_results_of_a_search_as_in_docker() {
        let image = |stars, is_official| FoundImage {
            stars,
            is_official,
            ..FoundImage::default()
        };
        let all = [image(20_000, true), image(3, false)];
        for (text, wanted) in [
            ("is-official=true", Some([true, false])),
            ("is-official=0", Some([false, true])),
            ("stars=3", Some([true, true])),
            ("stars=3 stars=4", Some([true, false])),
            ("is-automated=true", Some([false, false])),
            ("stars=many", None),
            ("is-official=true name=nginx", None),
        ] {
            let selection = search_selection(&filters(text)).ok();
            let found = selection.map(|s| all.each_ref().map(|image| s.matches(image)));
            assert_eq!(found, wanted, "{text}");
        }
    }
}

//! The values of filters, and the rule by which several filters work together.

use std::collections::BTreeMap;

use proto::control::Filter;
use regex_lite::Regex;

/// Key of the gRPC metadata with which a reply says that the daemon has applied the filters of the request.
pub const FILTERED: &str = "rswarm-filtered";

/// An object must match all values of these filters, and only one value of each other filter.
const ALL_VALUES: [&str; 6] = ["before", "dangling", "label", "since", "stars", "until"];

/// The reason why a filter is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// The key is unknown, or the value is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The value names an object that this host does not have.
    #[error("No such {kind}: {reference:.200}")]
    Missing {
        /// The kind of object, such as `image`.
        kind: &'static str,
        /// The name or ID in the filter.
        reference: String,
    },
}

impl From<FilterError> for tonic::Status {
    fn from(error: FilterError) -> Self {
        match error {
            FilterError::Invalid(text) => Self::invalid_argument(text),
            FilterError::Missing { .. } => Self::not_found(error.to_string()),
        }
    }
}

/// Whether an object matches one filter.
pub(crate) type Test<T> = Box<dyn Fn(&T) -> bool + Send + Sync>;

/// The checked filters of a request.
pub struct Selection<T>(BTreeMap<String, Vec<Test<T>>>);

impl<T> Selection<T> {
    /// Checks all filters, so that a wrong one is refused also if there are no objects.
    pub(crate) fn read(
        filters: &[Filter],
        test: impl Fn(&Filter) -> Result<Test<T>, FilterError>,
    ) -> Result<Self, FilterError> {
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for filter in filters {
            by_key.entry(filter.key.clone()).or_default().push(test(filter)?);
        }
        Ok(Self(by_key))
    }

    /// Whether the filters choose an object.
    pub fn matches(&self, object: &T) -> bool {
        self.0.iter().all(|(key, tests)| {
            if ALL_VALUES.contains(&key.as_str()) {
                tests.iter().all(|test| test(object))
            } else {
                tests.iter().any(|test| test(object))
            }
        })
    }
}

/// The error for a key that is not among the `known` ones.
pub(crate) fn unknown(filter: &Filter, known: &str) -> FilterError {
    let key = &filter.key;
    FilterError::Invalid(format!("invalid filter '{key:.80}': use one of {known}"))
}

/// The error for a wrong value. `wanted` describes a right one.
pub(crate) fn invalid(Filter { key, value }: &Filter, wanted: &str) -> FilterError {
    FilterError::Invalid(format!("invalid filter '{key}={value:.200}': write {wanted}"))
}

pub(crate) fn boolean(filter: &Filter) -> Result<bool, FilterError> {
    match filter.value.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err(invalid(filter, "true or false")),
    }
}

pub(crate) fn number<N: std::str::FromStr>(filter: &Filter) -> Result<N, FilterError> {
    filter.value.parse().map_err(|_| invalid(filter, "a number"))
}

pub(crate) fn pattern(filter: &Filter) -> Result<Regex, FilterError> {
    Regex::new(&filter.value).map_err(|_| invalid(filter, "a part of the name, or a regular expression"))
}

/// Refuses a value that is not one of these words.
pub(crate) fn one_of(filter: &Filter, words: &[&str]) -> Result<(), FilterError> {
    if words.contains(&filter.value.as_str()) {
        return Ok(());
    }
    Err(invalid(filter, &format!("one of {}", words.join(", "))))
}

/// Whether an object has the label of a filter, which is `KEY` or `KEY=VALUE`.
pub(crate) fn has_label(labels: &BTreeMap<String, String>, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(wanted),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Filters as `KEY=VALUE` with spaces between them. `~` stands for a space in a value.
    pub(crate) fn filters(text: &str) -> Vec<Filter> {
        let pairs = text
            .split_whitespace()
            .map(|f| f.split_once('=').expect("KEY=VALUE"));
        let filter = |(key, value): (&str, &str)| Filter {
            key: key.into(),
            value: value.replace('~', " "),
        };
        pairs.map(filter).collect()
    }

    /// Labels in the form of [`filters`].
    pub(crate) fn labels(text: &str) -> BTreeMap<String, String> {
        filters(text).into_iter().map(|f| (f.key, f.value)).collect()
    }
}

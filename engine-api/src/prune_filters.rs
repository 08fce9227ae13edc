//! The filters by which clients choose the objects that a prune removes.

use std::collections::BTreeMap;

use model::Timestamp;
use proto::control::Filter;

use crate::error::ApiError;
use crate::filters::{boolean, unknown};
use crate::http::request::has_label;
use client::time;

/// Filters that containers, networks and volumes share.
#[derive(Debug, Default)]
pub(crate) struct PruneFilters {
    /// Only objects that were created before this time.
    until: Option<Timestamp>,
    labels: Vec<String>,
    without_labels: Vec<String>,
    /// Whether named volumes are removed as well; absent: the client did not say.
    pub(crate) all: Option<bool>,
}

impl PruneFilters {
    /// Reads the filters of a request, which may have these keys.
    pub(crate) fn read(filters: Vec<Filter>, keys: &[&str], now: Timestamp) -> Result<Self, ApiError> {
        let mut read = Self::default();
        for filter in filters {
            let value = filter.value;
            match filter.key.as_str() {
                key if !keys.contains(&key) => {
                    return Err(unknown(key));
                }
                "until" if read.until.is_some() => {
                    return Err(ApiError::bad_request("more than one until filter specified"));
                }
                "until" => read.until = Some(time::parse_filter("until", &value, now)?),
                "label" => read.labels.push(value),
                "label!" => read.without_labels.push(value),
                _ => read.all = Some(boolean(&filter.key, &value)?),
            }
        }
        Ok(read)
    }

    /// Whether the filters choose an object. `created_at_ms` is in milliseconds since 1970.
    pub(crate) fn matches(&self, labels: &BTreeMap<String, String>, created_at_ms: u64) -> bool {
        self.until.is_none_or(|until| created_at_ms < until.0)
            && self.labels.iter().all(|label| has_label(labels, label))
            && !self.without_labels.iter().any(|label| has_label(labels, label))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(filters: &[(&str, &str)]) -> Result<PruneFilters, ApiError> {
        let filter = |(key, value): &(&str, &str)| Filter {
            key: (*key).into(),
            value: (*value).into(),
        };
        let keys = ["until", "label", "label!", "all"];
        PruneFilters::read(filters.iter().map(filter).collect(), &keys, Timestamp(100_000))
    }

    #[test]
    fn an_object_must_match_all_filters() {
        let labels = [("tier".to_owned(), "web".to_owned())].into();
        for (filters, expected) in [
            (&[][..], true),
            (&[("until", "10s")], false),
            (&[("until", "9s")], true),
            (&[("label", "tier")], true),
            (&[("label", "tier"), ("label", "tier=db")], false),
            (&[("label!", "tier=db")], true),
            (&[("label!", "tier=db"), ("label!", "tier")], false),
        ] {
            let read = read(filters).expect("the filters are valid");
            assert_eq!(read.matches(&labels, 90_500), expected, "{filters:?}");
        }
    }

    #[test]
    fn unknown_and_repeated_filters_are_refused() {
        for filters in [
            &[("name", "web")][..],
            &[("until", "1s"), ("until", "2s")],
            &[("until", "then")],
            &[("all", "perhaps")],
        ] {
            assert!(read(filters).is_err(), "{filters:?}");
        }
        assert_eq!(read(&[("all", "1")]).map(|f| f.all), Ok(Some(true)));
    }
}

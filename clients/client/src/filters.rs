//! Brings the filters of users into the form that the daemon reads.

use proto::control::Filter;
use tonic::Status;

use crate::time;

/// Writes the time of each filter `until`, such as `24h`, as milliseconds since 1970.
pub fn with_fixed_times(mut filters: Vec<Filter>) -> Result<Vec<Filter>, Status> {
    for filter in filters.iter_mut().filter(|filter| filter.key == "until") {
        let at = time::parse_filter("until", &filter.value, time::now());
        filter.value = at
            .map_err(|e| Status::invalid_argument(e.to_string()))?
            .0
            .to_string();
    }
    Ok(filters)
}

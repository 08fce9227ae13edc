//! Filters for the lists of a host.

use proto::control::Filter;

use crate::client::Fail;

/// Reads the values of `--filter`.
pub(crate) fn read(texts: &[String]) -> Result<Vec<Filter>, Fail> {
    Ok(client::filters::with_fixed_times(client::calls::read_filters(
        texts,
    )?)?)
}

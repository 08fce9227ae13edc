//! The filters of one host: which objects a list shows, and which a prune removes. These functions read only their arguments.

#![forbid(unsafe_code)]

mod filter;

pub mod containers;
pub mod events;
pub mod images;
pub mod networks;
pub mod volumes;

pub mod prune;

pub use filter::{FILTERED, FilterError, Selection};

//! Containers in the JSON form of the Docker Engine API.

mod inspection;
mod network_settings;
mod state;
mod summary;

pub use inspection::{inspection, inspection_text};
pub use state::status;
pub use summary::{Sizes, summary};

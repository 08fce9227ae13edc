//! Programs that show and test rswarm: the demonstration, and the application that it deploys.
#![forbid(unsafe_code)]

mod demo;
mod proxy;
pub mod testapp;

pub use demo::{Args, run};

//! Requests, responses and connections of HTTP, as Docker uses them.

pub(crate) mod body;
pub(crate) mod frames;
pub(crate) mod hijack;
pub(crate) mod request;
pub(crate) mod uninterrupted;
pub(crate) mod upgrade;

//! The mappings for the rules of a route, and for its TLS to the tasks.

use super::{Shape, used};

pub(super) const TASK_TLS: Shape = Shape::Object(&[
    used("server_name", Shape::Text),
    used("ca", Shape::Text),
    used("insecure_skip_verify", Shape::Bool),
]);

pub(super) const HEADERS: Shape = Shape::Object(&[
    used("request", Shape::Pairs(false)),
    used("response", Shape::Pairs(false)),
]);

pub(super) const HSTS: Shape = Shape::Object(&[
    used("max_age", Shape::Duration),
    used("include_subdomains", Shape::Bool),
    used("preload", Shape::Bool),
]);

pub(crate) const CORS: Shape = Shape::Object(&[
    used("origins", Shape::TextOrTexts),
    used("methods", Shape::TextOrTexts),
    used("headers", Shape::TextOrTexts),
    used("expose", Shape::TextOrTexts),
    used("credentials", Shape::Bool),
    used("max_age", Shape::Duration),
]);

pub(super) const ERROR_PAGE: Shape = Shape::Object(&[
    used("status", Shape::StatusList),
    used("html", Shape::Text),
    used("file", Shape::Text),
    used("url", Shape::Text),
]);

pub(super) const MAINTENANCE: Shape = Shape::Object(&[
    used("html", Shape::Text),
    used("file", Shape::Text),
    used("except", Shape::OneOrList(&Shape::Subnet)),
]);

pub(crate) const RATE_LIMIT: Shape = Shape::Object(&[
    used("average", Shape::Int(1, 1_000_000)),
    used("period", Shape::Duration),
    used("burst", Shape::Int(1, 1_000_000)),
]);

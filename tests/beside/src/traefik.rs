//! Traefik as the judge of the routes that its labels become. `docs/design/beside-traefik.md` explains the method.

// Websites, and how a seed draws them.
mod draw;
mod website;

// Both ends of a request.
mod task;
mod visit;
mod visitor;

// The two proxies.
mod judge;
mod routes;

// The comparison.
mod comparison;
mod excuses;

pub use comparison::TraefikComparison;
pub use task::serve_task;
pub use website::Website;

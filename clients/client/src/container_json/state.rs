//! The states of a container, and the words of `docker ps` for them.

use model::Timestamp;
use model::units::rough_duration;
use proto::host::Container;

/// The state and its duration, such as `Up 2 minutes (healthy)`.
pub fn status(container: &Container, now: Timestamp) -> String {
    let since = |at: u64| rough_duration(now.since(Timestamp(at)).as_secs());
    let code = container.exit_code.unwrap_or(255);
    match container.state.as_str() {
        "running" => {
            let health = match container.health.as_str() {
                "" | "none" => String::new(),
                "starting" => " (health: starting)".to_owned(),
                other => format!(" ({other})"),
            };
            format!("Up {}{health}", since(container.started_at_ms))
        }
        "paused" => format!("Up {} (Paused)", since(container.started_at_ms)),
        "restarting" => format!("Restarting ({code}) {} ago", since(container.finished_at_ms)),
        "removing" => "Removal In Progress".into(),
        "exited" => format!("Exited ({code}) {} ago", since(container.finished_at_ms)),
        "dead" => "Dead".into(),
        _ => "Created".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_reads_as_in_docker() {
        let at = |state: &str, health: &str| Container {
            state: state.into(),
            health: health.into(),
            started_at_ms: 0,
            finished_at_ms: 60_000,
            exit_code: Some(137),
            ..Container::default()
        };
        for (container, now, expected) in [
            (at("running", ""), 30_000, "Up 30 seconds"),
            (at("running", "healthy"), 90_000, "Up About a minute (healthy)"),
            (
                at("running", "starting"),
                200,
                "Up Less than a second (health: starting)",
            ),
            (at("paused", "healthy"), 120_000, "Up 2 minutes (Paused)"),
            (at("restarting", ""), 63_000, "Restarting (137) 3 seconds ago"),
            (at("exited", ""), 7_260_000, "Exited (137) 2 hours ago"),
            (at("created", ""), 5, "Created"),
            (at("removing", ""), 5, "Removal In Progress"),
            (at("dead", ""), 5, "Dead"),
        ] {
            assert_eq!(status(&container, Timestamp(now)), expected);
        }
    }
}

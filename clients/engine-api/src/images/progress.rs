//! The progress of layers during a pull or push, in the lines that Docker's clients print.

use proto::host::LayerProgress;
use proto::host::layer_progress::State;
use serde_json::{Value, json};

/// Length of a progress bar, in characters.
const BAR: usize = 50;

/// The direction of a transfer. It determines the words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Pull,
    Push,
}

/// The line about a layer; `None` if its state is unknown.
pub(super) fn layer(layer: &LayerProgress, direction: Direction) -> Option<Value> {
    let mounted = format!("Mounted from {}", layer.from);
    let status = match (layer.state(), direction) {
        (State::Unknown, _) => return None,
        (State::Waiting, Direction::Pull) => "Pulling fs layer",
        (State::Waiting, Direction::Push) => "Preparing",
        (State::Exists, Direction::Pull) => "Already exists",
        (State::Exists, Direction::Push) => "Layer already exists",
        (State::Moving, Direction::Pull) => "Downloading",
        (State::Moving, Direction::Push) => "Pushing",
        (State::Done, Direction::Pull) => "Pull complete",
        (State::Done, Direction::Push) => "Pushed",
        (State::Mounted, _) => &mounted,
    };
    let mut line = json!({"status": status, "progressDetail": {}, "id": short(&layer.digest)});
    if layer.state() == State::Moving {
        line["progressDetail"] = json!({"current": layer.done, "total": layer.total});
        line["progress"] = bar(layer.done, layer.total).into();
    }
    Some(line)
}

/// The first 12 digits of an ID or digest, as Docker prints it.
pub(super) fn short(digest: &str) -> &str {
    let digits = digest.strip_prefix("sha256:").unwrap_or(digest);
    digits.get(..12).unwrap_or(digits)
}

/// A progress bar with sizes. A `total` of 0 means that the total is unknown.
fn bar(done: u64, total: u64) -> String {
    let size = |count| client::sizes::bytes(count, 1000, 4);
    let current = format!("{:>8}", size(done));
    if total == 0 {
        return if done == 0 { String::new() } else { current };
    }
    let filled = u128::from(done) * 100 / u128::from(total) / 2;
    let filled = usize::try_from(filled).unwrap_or(BAR).min(BAR);
    let bar = format!("[{}>{}] ", "=".repeat(filled), " ".repeat(BAR - filled));
    if done > total {
        format!("{bar}{current}")
    } else {
        format!("{bar}{current}/{}", size(total))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_has_the_length_of_dockers() {
        let line = |filled: usize| format!("[{}>{}] ", "=".repeat(filled), " ".repeat(50 - filled));
        for (done, total, wanted) in [
            (0, 0, String::new()),
            (500, 0, "    500B".into()),
            (0, 2_000, line(0) + "      0B/2kB"),
            (500_000, 1_000_000, line(25) + "   500kB/1MB"),
            (1_000, 1_000, line(50) + "     1kB/1kB"),
            (3_000, 1_000, line(50) + "     3kB"),
        ] {
            assert_eq!(bar(done, total), wanted, "{done} {total}");
        }
    }

    #[test]
    fn layers_are_described_as_in_docker() {
        let digest = format!("sha256:{}", "0123456789abcdef".repeat(4));
        let of = |state: State| LayerProgress {
            digest: digest.clone(),
            state: state.into(),
            from: "library/base".into(),
            ..LayerProgress::default()
        };
        for (state, pull, push) in [
            (State::Waiting, "Pulling fs layer", "Preparing"),
            (State::Exists, "Already exists", "Layer already exists"),
            (State::Done, "Pull complete", "Pushed"),
            (
                State::Mounted,
                "Mounted from library/base",
                "Mounted from library/base",
            ),
        ] {
            for (direction, wanted) in [(Direction::Pull, pull), (Direction::Push, push)] {
                let wanted = json!({"status": wanted, "progressDetail": {}, "id": "0123456789ab"});
                assert_eq!(layer(&of(state), direction), Some(wanted));
            }
        }
        let moving = LayerProgress {
            done: 500,
            total: 1_000,
            ..of(State::Moving)
        };
        let line = layer(&moving, Direction::Pull).unwrap();
        assert_eq!(line["progressDetail"], json!({"current": 500, "total": 1_000}));
        assert_eq!(line["status"], "Downloading");
        assert!(line["progress"].as_str().unwrap().ends_with("500B/1kB"));
        assert_eq!(layer(&of(State::Unknown), Direction::Pull), None);
    }
}

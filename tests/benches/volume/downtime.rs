//! The downtime of a move and its phases, beside that of a restart after the same load.

use std::time::{Duration, SystemTime};

use crate::database::{Silence, longest_silence, move_volume, restart, under_load};
use crate::site::{Site, median};

const ROUNDS: usize = 3;
const DAY_S: f64 = 86_400.0;

/// The parts of a downtime. They end with the seal, the checksum, the last pull, the take, and the first answer of the database.
const PHASES: [&str; 5] = ["stop", "scan", "last_copy", "commit", "start"];

/// A move, and the seconds of each of the [`PHASES`].
struct TimedMove {
    silence: Silence,
    phases: [f64; PHASES.len()],
}

/// The seconds from `began` until the time of day at the start of a line of a daemon's log.
fn seconds_until(line: &str, began: SystemTime) -> f64 {
    let clock = line.split(['T', 'Z']).nth(1).unwrap().split(':');
    let at = clock.fold(0.0, |sum, part| sum * 60.0 + part.parse::<f64>().unwrap());
    let began = began.duration_since(SystemTime::UNIX_EPOCH).unwrap();
    (at - began.as_secs_f64()).rem_euclid(DAY_S)
}

/// The logs of both workers go to stderr, with the time of each step.
fn timed_move(site: &Site) -> TimedMove {
    let workers = [site.home(), site.other()].map(|number| site.bed.host(number));
    let logged = workers.map(|host| (host, host.whole_log().len()));
    let silence = under_load(site, || longest_silence(site, || _ = move_volume(site)));
    assert_eq!(site.home(), workers[1].number, "{}", site.volume());
    let [home, target] = logged.map(|(host, before)| {
        let log = host.whole_log().split_off(before);
        log.lines().for_each(|line| eprintln!("h{} {line}", host.number));
        log
    });
    let end_of = |log: &str, step: &str| {
        let words = format!("step=\"{step}\"");
        let line = log.lines().rfind(|line| line.contains(&words));
        seconds_until(line.unwrap(), silence.began)
    };
    let ends = [
        0.0,
        end_of(&home, "seal"),
        end_of(&home, "checksum"),
        end_of(&target, "pull"),
        end_of(&target, "take"),
        silence.seconds,
    ];
    let phases = std::array::from_fn(|phase| ends[phase + 1] - ends[phase]);
    TimedMove { silence, phases }
}

/// Notes the figures with `prefix` before their names. `settle` waits for the work that the last move or load has left to the nodes.
///
/// The load goes on while a move copies, and PostgreSQL writes all those pages when it stops. So the restart that counts has had the
/// load for as long as the move before it. The restart without that wait is noted too.
pub(crate) fn measure(site: &Site, prefix: &str, settle: impl Fn()) {
    let (mut moves, mut restarts, mut early_restarts) = (Vec::new(), Vec::new(), Vec::new());
    // This writes the pages of the load before, which would delay the next stop.
    restart(site, Duration::ZERO);
    for _ in 0..ROUNDS {
        early_restarts.push(restart(site, Duration::ZERO));
        settle();
        let moved = timed_move(site);
        settle();
        let load = moved.silence.after;
        let restarted = restart(site, load);
        let phases = PHASES.iter().zip(moved.phases);
        let phases = Vec::from_iter(phases.map(|(name, seconds)| format!("{name} {seconds:.2}")));
        println!(
            "{prefix}move: down {:.2} s ({}) after {load:.1?}; restart after as much load: {restarted:.2} s",
            moved.silence.seconds,
            phases.join(", "),
        );
        moves.push(moved);
        restarts.push(restarted);
    }
    for (phase, name) in PHASES.iter().enumerate() {
        let seconds = moves.iter().map(|moved| moved.phases[phase]);
        site.note(&format!("{prefix}move_{name}_s"), median(seconds.collect()));
    }
    site.note(&format!("{prefix}early_restart_s"), median(early_restarts));
    site.compare(
        &format!("{prefix}move_downtime_s"),
        median(moves.iter().map(|moved| moved.silence.seconds).collect()),
        "restart",
        median(restarts),
    );
}

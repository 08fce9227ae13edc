//! Many containers at once, beside the least that they can take: `service scale` from none to two hundred, and the time until a killed
//! container is replaced.
//!
//! `cargo bench --bench scale` prints one JSON object at the end; each figure is the median of rounds in which both take turns. The floor
//! (`runtime/benches/floor`) makes as many such containers with a link and an address each, by one launcher for each CPU. Needs root.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a bench stops where something is not as it should be"
)]

#[path = "../program/cluster/bed.rs"]
#[allow(dead_code, reason = "scenarios have more")]
mod bed;
#[path = "../../runtime/benches/floor/mod.rs"]
mod floor;

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bed::Bed;

const CONTAINERS: usize = 200;
const ROUNDS: usize = 5;
const WEB: &str = "service create -q --name web --replicas 0 --update-monitor 0s --restart-delay 0s --stop-signal KILL web:v1 sleep 100000";

fn main() {
    let args: Vec<String> = std::env::args().collect();
    if let [_, word, folder, layer, count] = &args[..]
        && word == "launch"
    {
        return launch(Path::new(folder), Path::new(layer), count.parse().unwrap());
    }
    // What `cargo test --benches` does is not wanted here.
    if !args.iter().any(|a| a == "--bench") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let layer = dir.path().join("layer");
    std::fs::create_dir_all(layer.join("bin")).unwrap();
    std::fs::copy("/bin/busybox", layer.join("bin/sleep")).unwrap();
    let bed = Bed::hosts(1).unwrap();
    bed.form(1, 0).map_err(|e| bed::text_of(&e)).unwrap();
    let ok = |line: &str| bed.ok(1, line).map_err(|e| bed::text_of(&e)).unwrap();
    let containers = || bed.containers(1, "web").map_err(|e| bed::text_of(&e)).unwrap();
    ok(WEB);
    let [mut floors, mut ours, mut busy, mut one, mut replaced] = [const { Vec::new() }; 5];
    for round in 0..ROUNDS {
        floors.push(launched(&dir.path().join(format!("{round}")), &layer, CONTAINERS));
        let (began, idle) = (Instant::now(), idle());
        ok(&format!("service scale web={CONTAINERS}"));
        let took = began.elapsed().as_secs_f64();
        ours.push(took);
        busy.push(1.0 - (self::idle() - idle) / took / cpus() as f64);
        ok("service scale web=1");
        let old = wait(|| Some(containers()).filter(|c| c.len() == 1));
        // What was taken away is given back by the kernel in its own time.
        std::thread::sleep(Duration::from_secs(2));
        one.push(launched(&dir.path().join(format!("{round}-one")), &layer, 1));
        let pid = i32::try_from(*old.values().next().unwrap()).unwrap();
        let began = Instant::now();
        rustix::process::kill_process(
            rustix::process::Pid::from_raw(pid).unwrap(),
            rustix::process::Signal::KILL,
        )
        .unwrap();
        wait(|| Some(containers()).filter(|now| now.len() == 1 && *now != old));
        replaced.push(began.elapsed().as_secs_f64());
        ok("service scale web=0");
        wait(|| containers().is_empty().then_some(()));
        std::thread::sleep(Duration::from_secs(2));
    }
    let ratio = |a: &[f64], b: &[f64]| median(&a.iter().zip(b).map(|(a, b)| a / b).collect::<Vec<_>>());
    println!(
        "0 to {CONTAINERS}: {:.2} s, floor {:.2} s; replaced after {:.0} ms, floor {:.1} ms",
        median(&ours),
        median(&floors),
        median(&replaced) * 1e3,
        median(&one) * 1e3
    );
    println!(
        "{}",
        serde_json::json!({
            "scale200_s": median(&ours),
            "scale200_over_floor": ratio(&ours, &floors),
            "scale200_busy": median(&busy),
            "replaced_ms": median(&replaced) * 1e3,
            "replaced_over_floor": ratio(&replaced, &one),
        })
    );
    bed.end().map_err(|e| bed::text_of(&e)).unwrap();
}

fn median(all: &[f64]) -> f64 {
    let mut sorted = all.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

fn wait<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "nothing came of it");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn cpus() -> usize {
    std::thread::available_parallelism().unwrap().get()
}

/// Seconds that all CPUs together had nothing to do.
fn idle() -> f64 {
    let text = std::fs::read_to_string("/proc/stat").unwrap();
    let numbers = text.lines().next().unwrap().split_whitespace();
    // Hundredths of a second: idle, and waiting for a disk.
    let ticks: f64 = numbers.skip(4).take(2).map(|n| n.parse::<f64>().unwrap()).sum();
    ticks / 100.0
}

/// Seconds in which one launcher for each CPU has made so many containers.
fn launched(folder: &Path, layer: &Path, count: usize) -> f64 {
    let launchers = cpus().min(count);
    let began = Instant::now();
    let mut running: Vec<Child> = (0..launchers)
        .map(|number| {
            Command::new(std::env::current_exe().unwrap())
                .arg("launch")
                .args([&folder.join(number.to_string()), layer])
                .arg(((count + number) / launchers).to_string())
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap()
        })
        .collect();
    for child in &mut running {
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert_eq!(line, "all run\n");
    }
    let took = began.elapsed().as_secs_f64();
    for mut child in running {
        drop(child.stdin.take());
        assert!(child.wait().unwrap().success());
    }
    took
}

/// Makes containers, and ends them when its input does.
fn launch(folder: &Path, layer: &Path, count: usize) {
    let all: Vec<floor::Floor> = (0..count)
        .map(|number| floor::launch(&folder.join(number.to_string()), layer, true))
        .collect();
    println!("all run");
    let _ = std::io::stdin().read(&mut [0]);
    all.into_iter().for_each(floor::Floor::end);
}

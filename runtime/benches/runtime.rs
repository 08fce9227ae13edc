//! Compares the start of a container in this runtime with the minimal cost in the kernel (the floor) and, if
//! installed, with Docker Engine, in one run.
//!
//! `cargo bench --bench runtime` prints a table and writes `target/bench/runtime.json`. Needs root and busybox.
//!
//! `floor/mod.rs` says what the floor is.
#![allow(clippy::unwrap_used, reason = "a bench may stop where a start failed")]

mod floor;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use runtime::{ContainerConfig, ContainerState, Runtime, RuntimeConfig, run_hidden};

/// Number of starts per system; the report has the medians.
const ROUNDS: usize = 60;
/// Number of running containers during the memory measurement.
const ALIVE: usize = 20;

fn main() -> ExitCode {
    run_hidden();
    if std::env::args().nth(1).as_deref() == Some("floor") {
        floor_child();
    }
    if !rustix::process::geteuid().is_root() || !Path::new("/bin/busybox").exists() {
        println!("skipped: this bench needs root and /bin/busybox (Debian: busybox-static)");
        return ExitCode::SUCCESS;
    }
    let dir = tempfile::tempdir().unwrap();
    let layer = dir.path().join("layer");
    fs::create_dir_all(layer.join("bin")).unwrap();
    fs::copy("/bin/busybox", layer.join("bin/busybox")).unwrap();
    for applet in ["sh", "sleep"] {
        std::os::unix::fs::symlink("busybox", layer.join("bin").join(applet)).unwrap();
    }
    // Use a single-threaded tokio runtime. The thread that starts a container then also waits for it, as in a
    // worker of the daemon.
    let tokio = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let runtime = tokio.block_on(async {
        Runtime::open(RuntimeConfig {
            docker_root: None,
            root: dir.path().join("containers"),
            exe: std::env::current_exe().unwrap(),
            cgroup_parent: "rswarm-bench".into(),
        })
        .unwrap()
    });

    // The systems alternate, so that a slow moment of the machine affects both.
    let (mut ours, mut mapped, mut floor) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        floor.push(bare_start(dir.path(), &layer, round));
        for own_users in [round % 2 == 0, round % 2 != 0] {
            let config = ContainerConfig {
                own_users,
                ..config(&layer, &format!("ours{round}-{own_users}"))
            };
            let times = if own_users { &mut mapped } else { &mut ours };
            times.push(our_start(&tokio, &runtime, config));
        }
    }
    // Remove the folders only now: ext4 searches longer for free inodes if some were freed during the last five
    // seconds.
    for container in runtime.list() {
        tokio.block_on(runtime.remove(&container.id)).unwrap();
    }
    let (start, bare) = (median(&ours), median(&floor));
    let pss = shim_pss(&tokio, &runtime, &layer);
    runtime.close();

    let mut figures: BTreeMap<&str, f64> = BTreeMap::new();
    figures.insert("start_over_floor", start / bare);
    figures.insert("start_ms", start);
    figures.insert("floor_ms", bare);
    figures.insert("shim_pss_kib", pss);
    println!("container start, floor     {bare:8.2} ms (median of {ROUNDS})");
    println!("container start, ours      {start:8.2} ms");
    println!("start_over_floor           {:8.2}", start / bare);
    println!("own_users_over_ours        {:8.2}", median(&mapped) / start);
    println!("shim, PSS with {ALIVE} alive   {pss:8.0} KiB each");
    match docker(dir.path(), &layer) {
        Ok((docker, version)) => {
            figures.insert("docker_ms", docker);
            figures.insert("docker_over_ours", docker / start);
            println!("docker run --network none  {docker:8.2} ms ({version})");
            println!("docker_over_ours           {:8.2}", docker / start);
        }
        Err(why) => println!("docker: left out, {why}"),
    }
    let lines: Vec<String> = figures.iter().map(|(k, v)| format!("\"{k}\": {v:.3}")).collect();
    let out = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/bench");
    fs::create_dir_all(&out).unwrap();
    fs::write(out.join("runtime.json"), format!("{{{}}}\n", lines.join(", "))).unwrap();
    ExitCode::SUCCESS
}

fn median(all: &[f64]) -> f64 {
    let mut sorted = all.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

fn ms(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1e3
}

fn config(layer: &Path, id: &str) -> ContainerConfig {
    ContainerConfig {
        id: id.into(),
        hostname: "bench".into(),
        argv: vec!["/bin/sleep".into(), "60".into()],
        layers: vec![layer.to_owned()],
        ..ContainerConfig::default()
    }
}

/// Measures the time from the request for a container until its program runs.
fn our_start(tokio: &tokio::runtime::Runtime, runtime: &Runtime, config: ContainerConfig) -> f64 {
    let id = config.id.clone();
    tokio.block_on(async {
        let began = Instant::now();
        runtime.create(config).unwrap();
        runtime.start(&id).await.unwrap();
        let took = ms(began);
        runtime.stop(&id, 9, Duration::from_secs(5)).await.unwrap();
        took
    })
}

/// Measures the mean memory of a shim in KiB.
fn shim_pss(tokio: &tokio::runtime::Runtime, runtime: &Runtime, layer: &Path) -> f64 {
    tokio.block_on(async {
        for i in 0..ALIVE {
            let id = format!("alive{i}");
            runtime.create(config(layer, &id)).unwrap();
            runtime.start(&id).await.unwrap();
        }
        let mut total = 0.0;
        for info in runtime.list() {
            let ContainerState::Running { pid } = info.state else {
                continue;
            };
            total += pss_kib(parent(pid));
        }
        for i in 0..ALIVE {
            let id = format!("alive{i}");
            runtime.stop(&id, 9, Duration::from_secs(5)).await.unwrap();
            runtime.remove(&id).await.unwrap();
        }
        total / ALIVE as f64
    })
}

fn parent(pid: u32) -> u32 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|l| l.starts_with("PPid:")).unwrap();
    line[5..].trim().parse().unwrap()
}

fn pss_kib(pid: u32) -> f64 {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap();
    let line = text.lines().find(|l| l.starts_with("Pss:")).unwrap();
    line[4..].trim().trim_end_matches(" kB").trim().parse().unwrap()
}

/// Measures one minimal start. A separate program does it, because clone3, used like fork, requires a
/// single-threaded process.
fn bare_start(dir: &Path, layer: &Path, round: usize) -> f64 {
    let root = dir.join(format!("floor{round}"));
    let out = Command::new(std::env::current_exe().unwrap())
        .arg("floor")
        .arg(&root)
        .arg(layer)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&out.stdout);
    text.trim().parse().unwrap_or_else(|_| {
        panic!(
            "the floor failed: {text} {}",
            String::from_utf8_lossy(&out.stderr)
        )
    })
}

fn floor_child() -> ! {
    let mut args = std::env::args().skip(2).map(PathBuf::from);
    let (root, layer) = (args.next().unwrap(), args.next().unwrap());
    let began = Instant::now();
    let floor = floor::launch(&root, &layer, false);
    println!("{}", ms(began));
    floor.end();
    std::process::exit(0);
}

/// Measures Docker Engine with a separate daemon in a temporary folder, also without a network.
fn docker(dir: &Path, layer: &Path) -> Result<(f64, String), String> {
    let found = |program: &str| {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .chain([PathBuf::from("/usr/sbin")])
            .any(|folder| folder.join(program).is_file())
    };
    if !found("dockerd") || !found("docker") {
        return Err("dockerd and docker are not installed".into());
    }
    let root = dir.join("docker");
    fs::create_dir_all(&root).map_err(|e| e.to_string())?;
    let socket = format!("unix://{}/docker.sock", root.display());
    let log = fs::File::create(root.join("log")).map_err(|e| e.to_string())?;
    let dockerd = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/benches/dockerd.sh");
    let mut daemon = Command::new(dockerd)
        .arg(&root)
        .args(["--bridge", "none", "--iptables=false", "--ip-masq=false"])
        .args(["--storage-driver", "overlay2"])
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
        .map_err(|e| format!("start dockerd: {e}"))?;
    let result = docker_starts(&socket, dir, layer).map_err(|e| {
        let log = fs::read_to_string(root.join("log")).unwrap_or_default();
        format!(
            "{e}; dockerd said last: {}",
            log.lines().last().unwrap_or_default()
        )
    });
    if let Some(pid) = i32::try_from(daemon.id())
        .ok()
        .and_then(rustix::process::Pid::from_raw)
    {
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
    }
    let _ = daemon.wait();
    result
}

fn docker_starts(socket: &str, dir: &Path, layer: &Path) -> Result<(f64, String), String> {
    let docker = |words: &[&str]| -> Result<String, String> {
        let out = Command::new("docker")
            .args(["--host", socket])
            .args(words)
            .output()
            .map_err(|e| e.to_string())?;
        if out.status.success() {
            Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
        } else {
            Err(format!(
                "docker {}: {}",
                words.join(" "),
                String::from_utf8_lossy(&out.stderr).trim()
            ))
        }
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    let version = loop {
        match docker(&["version", "--format", "Docker {{.Server.Version}}"]) {
            Ok(version) => break version,
            Err(e) if Instant::now() > deadline => return Err(e),
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    };
    let archive = dir.join("bench.tar").display().to_string();
    let packed = Command::new("tar")
        .args(["-C", &layer.display().to_string(), "-cf", &archive, "."])
        .status();
    if !packed.is_ok_and(|s| s.success()) {
        return Err("tar the image: failed".into());
    }
    docker(&["import", &archive, "bench:1"])?;
    let mut all = Vec::new();
    for round in 0..ROUNDS / 3 {
        let name = format!("bench{round}");
        let began = Instant::now();
        docker(&[
            "run",
            "-d",
            "--network",
            "none",
            "--name",
            &name,
            "bench:1",
            "/bin/sleep",
            "60",
        ])?;
        all.push(ms(began));
        docker(&["rm", "-f", &name])?;
    }
    Ok((median(&all), version))
}

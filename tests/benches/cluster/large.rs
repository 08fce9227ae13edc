//! A large cluster: thousands of agents join three managers, run their tasks, and lose their leader.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::crowd::{Crowd, create_services, crowd, wait_for_tasks};
use crate::daemons::{Daemon, LIMIT, config, kib_as_mb, leader_of, managers, percentile};

/// Time without a message with assignments after which every agent has all its endpoints. The leader sends a change
/// within two rounds of at most 2 s.
const QUIET: Duration = Duration::from_millis(4_500);
/// Time within which a new leader should serve all agents.
const FAILOVER_GOAL: Duration = Duration::from_secs(10);
/// Interval between two looks at the agents.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Pause between two writes while the agents return.
const WRITE_EVERY: Duration = Duration::from_millis(250);

/// The size of a cluster.
#[derive(Clone, Copy)]
struct Size {
    agents: u32,
    services: u32,
    /// Tasks of each service. Each service has a network of its own.
    replicas: u32,
}

type Figures = Vec<(&'static str, f64)>;

/// Reads the sizes from the options `--agents`, `--tasks` and `--replicas`.
fn sizes(args: &[String]) -> Vec<Size> {
    let numbers = |option: &str| {
        let at = args.iter().position(|a| a == option)?;
        let read = |text: &str| text.parse().ok().filter(|number: &u32| *number > 0);
        let list: Option<Vec<u32>> = args.get(at + 1).and_then(|l| l.split(',').map(read).collect());
        Some(list.unwrap_or_else(|| panic!("{option} needs positive numbers, separated by commas")))
    };
    let agents = numbers("--agents").unwrap_or_else(|| vec![5_000]);
    let tasks = numbers("--tasks").unwrap_or_else(|| agents.iter().map(|a| a * 20).collect());
    let replicas = numbers("--replicas").map_or(1_000, |list| list[0]);
    assert_eq!(
        agents.len(),
        tasks.len(),
        "--tasks needs one number for each of --agents"
    );
    let size = |(agents, tasks): (u32, u32)| Size {
        agents,
        services: tasks.div_ceil(replicas),
        replicas: replicas.min(tasks),
    };
    agents.into_iter().zip(tasks).map(size).collect()
}

/// Measures each size that `args` names, until one fails. The figures of the last size have plain names, and the others
/// end with their number of agents.
pub(crate) async fn run(dir: &Path, args: &[String]) -> Vec<(String, f64)> {
    let (sizes, mut all) = (sizes(args), Vec::new());
    for (at, size) in sizes.iter().enumerate() {
        let tasks = size.services * size.replicas;
        println!(
            "{} agents without containers, {tasks} tasks in {} services, three managers:",
            size.agents, size.services
        );
        let mut figures = vec![("agents", f64::from(size.agents)), ("tasks", f64::from(tasks))];
        let mut daemons = managers(dir, 3, &format!("bl{at}")).await;
        let result = measure(&mut daemons, *size, &mut figures).await;
        let suffix = if at + 1 == sizes.len() {
            String::new()
        } else {
            format!("_{}", size.agents)
        };
        all.extend((figures.into_iter()).map(|(name, value)| (format!("large_{name}{suffix}"), value)));
        if let Err(problem) = result {
            println!("  not reached: {problem}");
            daemons.iter().for_each(Daemon::print_warnings);
            break;
        }
    }
    all
}

async fn measure(daemons: &mut [Daemon], size: Size, figures: &mut Figures) -> Result<(), String> {
    let free = meminfo("MemAvailable:");
    let began = Instant::now();
    let (crowd, _agents) = crowd(daemons, size.agents as usize).await;
    let joined = began.elapsed().as_secs_f64();
    let rss = daemons[leader_of(daemons).await].rss_mb();
    println!("  joined and registered after {joined:.1} s; leader {rss:.0} MB");
    figures.push(("join_s", joined));

    let assigned = assign(daemons, &crowd, size, figures).await;
    let leader = leader_of(daemons).await;
    let (rss, peak) = (daemons[leader].rss_mb(), daemons[leader].peak_mb());
    println!("  leader {rss:.0} MB, at most {peak:.0} MB");
    figures.extend([("leader_rss_mb", rss), ("leader_peak_mb", peak)]);
    let (files, files_max) = daemons[leader].files();
    let mut shares = vec![
        (
            "agents_by_files",
            "file descriptors of the leader",
            files / files_max,
        ),
        (
            "agents_by_bench_files",
            "file descriptors of this bench",
            f64::from(size.agents) / files_max,
        ),
        (
            "agents_by_memory",
            "memory",
            1.0 - meminfo("MemAvailable:") / free,
        ),
    ];
    let replaced = match assigned {
        Ok(()) => fail_over(daemons, leader, &crowd, size, figures).await,
        Err(problem) => Err(problem),
    };
    // Whatever misses its time limit has used the whole time of the CPUs.
    let cpu = (replaced.as_ref()).map_or(1.0, |took| took.div_duration_f64(FAILOVER_GOAL));
    shares.push(("agents_by_cpu", "CPU time for a failover within 10 s", cpu));
    shares.sort_by(|a, b| b.2.total_cmp(&a.2));
    println!("  with linear growth, these resources of this machine end, in this order:");
    for (name, resource, share) in shares {
        let end = f64::from(size.agents) / share.max(0.001);
        println!(
            "    {resource}: {:.0} % used, ends at {end:.0} agents",
            share * 100.0
        );
        figures.push((name, end));
    }
    println!("    ports do not end, because each agent has an address of its own");
    replaced.map(drop)
}

/// Creates the services, and waits until all tasks run and every agent has the endpoints of its services.
async fn assign(daemons: &[Daemon], crowd: &Crowd, size: Size, figures: &mut Figures) -> Result<(), String> {
    let leader = &daemons[leader_of(daemons).await];
    let (began, cpu) = (
        create_services(leader, size.services, size.replicas),
        CpuTime::now(),
    );
    wait_for_tasks(leader, size.services, size.replicas).await?;
    let running = began.elapsed().as_secs_f64();
    println!(
        "  all tasks run after {running:.1} s; CPUs {:.0} % busy",
        cpu.busy_since()
    );
    figures.push(("assign_s", running));
    let (mut bytes, mut last) = (0, Instant::now());
    while last.elapsed() < QUIET {
        let now = crowd.received.load(Ordering::Relaxed);
        if std::mem::replace(&mut bytes, now) != now {
            last = Instant::now();
        }
        if began.elapsed() > LIMIT * 2 {
            return Err("the leader does not stop sending assignments".into());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let (told, sent) = ((last - began).as_secs_f64(), bytes as f64 / 1e9);
    let list = |_| {
        let began = Instant::now();
        leader.cli(&["service", "ls"]);
        began.elapsed().as_secs_f64() * 1e3
    };
    let listed = percentile(&mut (0..11).map(list).collect::<Vec<_>>(), 0.5);
    println!(
        "  every agent has its endpoints after {told:.1} s, in {sent:.2} GB; {} sessions so far; service ls {listed:.0} ms",
        crowd.sessions.load(Ordering::Relaxed)
    );
    figures.extend([
        ("endpoints_s", told),
        ("sent_gb", sent),
        ("service_ls_ms", listed),
    ]);
    Ok(())
}

/// Kills the leader. Returns the time until a write has succeeded, and every agent has a session and its assignments again.
async fn fail_over(
    daemons: &mut [Daemon],
    leader: usize,
    crowd: &Crowd,
    size: Size,
    figures: &mut Figures,
) -> Result<Duration, String> {
    // The killed manager stays down while the others are asked.
    daemons.swap(0, leader);
    let mut client = daemons[1].control().await;
    let counts = || {
        [&crowd.received, &crowd.sessions, &crowd.connections, &crowd.calls]
            .map(|count| count.load(Ordering::Relaxed))
    };
    crowd.ends.lock().unwrap().clear();
    let cpu_before = Vec::from_iter(daemons.iter().map(Daemon::cpu_s));
    let (before, cpu, killed) = (counts(), CpuTime::now(), Instant::now());
    daemons[0].kill();
    let mut attempt = 0;
    while let Err(status) = client.create(config(format!("after{attempt}"))).await {
        if killed.elapsed() > LIMIT {
            return Err(format!("no write succeeds: {}", status.message()));
        }
        attempt += 1;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let written = killed.elapsed();
    let (mut slowest, mut failed) = (Duration::ZERO, 0u32);
    let served = loop {
        let (count, last) = crowd.served_since(killed);
        if count == size.agents as usize {
            break last - killed;
        }
        if killed.elapsed() > LIMIT {
            print_ends(crowd);
            return Err(format!("only {count} agents are served after {LIMIT:?}"));
        }
        attempt += 1;
        let asked = Instant::now();
        failed += u32::from(client.create(config(format!("after{attempt}"))).await.is_err());
        slowest = slowest.max(asked.elapsed());
        tokio::time::sleep(WRITE_EVERY).await;
    };
    let (busy, after, took) = (cpu.busy_since(), counts(), served.max(written));
    let next = 1 + leader_of(&daemons[1..]).await;
    let (peak, own_cpu) = (daemons[next].peak_mb(), daemons[next].cpu_s() - cpu_before[next]);
    let states = daemons[next].cli(&["node", "ls", "--format", "{{.Status}}"]);
    let missed = states.lines().filter(|state| *state != "Ready").count();
    daemons[0].restart();
    println!(
        "  leader killed: a write after {written:.1?}, all agents served after {served:.1?}, in {} connections, {} sessions and {:.0} MB; \
         CPUs {busy:.0} % busy; new leader {own_cpu:.1} s of CPU time, at most {peak:.0} MB",
        after[2] - before[2],
        after[1] - before[1],
        (after[0] - before[0]) as f64 / 1e6
    );
    println!(
        "  meanwhile: slowest write {slowest:.1?}, {failed} writes failed, {} agents called; {missed} nodes are not Ready",
        after[3] - before[3]
    );
    print_ends(crowd);
    figures.extend([
        ("failover_connections", (after[2] - before[2]) as f64),
        ("failover_slowest_write_s", slowest.as_secs_f64()),
        ("failover_s", took.as_secs_f64()),
        ("failover_write_s", written.as_secs_f64()),
        ("new_leader_peak_mb", peak),
        ("new_leader_cpu_s", own_cpu),
    ]);
    Ok(took)
}

fn print_ends(crowd: &Crowd) {
    println!("  sessions and attempts that ended:");
    for (reason, count) in crowd.ends.lock().unwrap().iter() {
        println!("    {count}: {reason}");
    }
}

fn meminfo(name: &str) -> f64 {
    kib_as_mb("/proc/meminfo", name)
}

/// Clock ticks of all CPUs since the start of the machine.
struct CpuTime {
    all: f64,
    idle: f64,
}

impl CpuTime {
    fn now() -> Self {
        let text = std::fs::read_to_string("/proc/stat").unwrap();
        let words = text.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = words.map(|word| word.parse().unwrap()).collect();
        Self {
            all: ticks.iter().sum(),
            // Idle, and waiting for a disk.
            idle: ticks[3] + ticks[4],
        }
    }

    /// Percentage of the time since this reading in which the CPUs worked.
    fn busy_since(&self) -> f64 {
        let now = Self::now();
        100.0 * (1.0 - (now.idle - self.idle) / (now.all - self.all).max(1.0))
    }
}

//! The command line of the tests beside Docker Compose, Helm and Traefik.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use beside::compose::{Compose, Servers};
use beside::helm::Kubernetes;
use beside::swarm::Swarm;
use beside::traefik::{TraefikComparison, Website, serve_task};
use beside::ways::{self, WaysComparison};
use beside::{Campaign, Candidate, Detour, Judge};
use clap::{Args, Parser, Subcommand};
use serde::de::DeserializeOwned;

/// All lives of a run are in memory, and so many take days.
const SEEDS_MAX: u64 = 100_000;

/// Compare rswarm with Docker Compose. Start this as root, through .ci/apart.
#[derive(Parser)]
enum CommandLine {
    #[command(flatten)]
    Compose(Command<ComposeFlag>),
    /// Do the same with servers of several projects, and send packets
    #[command(subcommand)]
    Servers(Command<ServersFlag>),
    /// Do the same with charts and manifests, and with Kubernetes as the judge
    #[command(subcommand)]
    Helm(Command<KubernetesFlag>),
    /// Do the same with requests to Docker's API, and with dockerd in Swarm mode as the judge
    #[command(subcommand)]
    Swarm(Command<SwarmFlag>),
    /// Compare Traefik with the routes that its labels become
    #[command(subcommand)]
    Traefik(TraefikCommand),
    /// Compare the ways by which a stack file is deployed
    #[command(subcommand)]
    Ways(WaysCommand),
}

#[derive(Subcommand)]
enum WaysCommand {
    /// Print lives
    Print(Lives),
    /// Give lives to a program
    Compare {
        /// Program to test
        rswarm: PathBuf,
        #[command(flatten)]
        lives: Lives,
        /// Run so many managers
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=3))]
        hosts: u8,
        /// Run so many lives side by side; a node runs at most 8 builds
        #[arg(long, default_value_t = 8)]
        jobs: usize,
        /// Wait so many seconds for each effect, exit code and result
        #[arg(long, default_value_t = 45)]
        patience: u32,
    },
}

#[derive(Subcommand)]
enum TraefikCommand {
    /// Print websites, with their labels
    Print(Lives),
    /// Compare two processes of Traefik with each other
    SelfCheck(TraefikSettings),
    /// Compare the routes of a program with Traefik
    Compare {
        /// Program to test
        rswarm: PathBuf,
        #[command(flatten)]
        settings: TraefikSettings,
    },
    /// Serve as the application in a container
    #[command(hide = true)]
    Task { service: String },
}

#[derive(Args)]
struct TraefikSettings {
    #[command(flatten)]
    lives: Lives,
    /// Ask this program of Traefik 3, by default the one in the PATH
    #[arg(long, env = "BESIDE_TRAEFIK", value_name = "FILE")]
    traefik: Option<PathBuf>,
    /// Run so many pairs of proxies side by side
    #[arg(long, default_value_t = 3)]
    jobs: usize,
    /// Print each difference, and not only the first of its kind in a website
    #[arg(short, long)]
    verbose: bool,
}

impl TraefikSettings {
    fn comparison(self) -> io::Result<TraefikComparison> {
        let traefik = self.traefik.or_else(TraefikComparison::traefik_in_path);
        let traefik =
            traefik.ok_or_else(|| io::Error::other("traefik is not in the PATH: name it with --traefik"))?;
        Ok(TraefikComparison {
            websites: self
                .lives
                .read(Website::draw)?
                .into_iter()
                .map(|(_, website)| website)
                .collect(),
            traefik: program(&traefik)?,
            beside: std::env::current_exe()?,
            jobs: self.jobs,
            verbose: self.verbose,
        })
    }
}

/// The flag that tells where the programs of a judge are.
trait JudgeFlag: Args {
    type Judge: Judge;

    fn judge(self) -> io::Result<Self::Judge>;
}

#[derive(Args)]
struct ComposeFlag {
    /// Ask this docker-compose about lives without a record
    #[arg(long = "compose", env = "BESIDE_COMPOSE", value_name = "FILE")]
    judge: Option<PathBuf>,
}

impl JudgeFlag for ComposeFlag {
    type Judge = Compose;

    fn judge(self) -> io::Result<Self::Judge> {
        self.judge.as_deref().map(program).transpose().map(Compose::new)
    }
}

#[derive(Args)]
struct ServersFlag {
    #[command(flatten)]
    compose: ComposeFlag,
}

impl JudgeFlag for ServersFlag {
    type Judge = Servers;

    fn judge(self) -> io::Result<Self::Judge> {
        self.compose.judge().map(Servers)
    }
}

#[derive(Args)]
struct SwarmFlag {
    /// Ask the dockerd in this folder about lives without a record; it needs version 28.3 or later
    #[arg(long = "dockerd", env = "BESIDE_DOCKERD", value_name = "FOLDER")]
    judge: Option<PathBuf>,
}

impl JudgeFlag for SwarmFlag {
    type Judge = Swarm;

    fn judge(self) -> io::Result<Self::Judge> {
        self.judge.as_deref().map(program).transpose().map(Swarm)
    }
}

#[derive(Args)]
struct KubernetesFlag {
    /// Ask the Kubernetes whose programs are in this folder about lives without a record
    #[arg(long = "kubernetes", env = "BESIDE_KUBERNETES", value_name = "FOLDER")]
    judge: Option<PathBuf>,
}

impl JudgeFlag for KubernetesFlag {
    type Judge = Kubernetes;

    fn judge(self) -> io::Result<Self::Judge> {
        self.judge
            .as_deref()
            .map(program)
            .transpose()
            .map(Kubernetes::new)
    }
}

#[derive(Subcommand)]
enum Command<F: Args> {
    /// Print lives
    Print(Lives),
    /// Count the lives that have each key, command and flag
    Count(Lives),
    /// Record the answers of the judge
    Record(Settings<F>),
    /// Ask the judge again, and compare it with its own records
    SelfCheck(Settings<F>),
    /// Compare a program with the answers of the judge
    Compare {
        /// Program to test
        rswarm: PathBuf,
        #[command(flatten)]
        settings: Settings<F>,
        /// Run so many managers, and type the commands on changing ones
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=3))]
        hosts: u8,
        /// Ignore these kinds of differences, such as restart:hostname or hostname
        #[arg(long, value_delimiter = ',', value_name = "KIND")]
        ignore: Vec<String>,
        /// Wait so many seconds for the recorded state after a step
        #[arg(long, default_value_t = 30)]
        patience: u32,
        /// Try so many smaller lives for each difference
        #[arg(long, default_value_t = 0, value_name = "TRIES", requires = "judge")]
        shrink: usize,
        /// Deploy this way, and end each life at the first step that the way lacks
        #[arg(long, value_name = "WAY", conflicts_with = "hosts")]
        through: Option<Detour>,
    },
}

#[derive(Args)]
struct Lives {
    /// Seeds such as 7 or 1-40, files as `print` writes them, or records in the folder of --records
    #[arg(required = true)]
    lives: Vec<String>,
}

#[derive(Args)]
struct Settings<F: Args> {
    #[command(flatten)]
    lives: Lives,
    #[command(flatten)]
    judge: F,
    /// Keep records and shrunk lives in this folder
    #[arg(long, env = "BESIDE_RECORDS", default_value = "target/beside")]
    records: PathBuf,
    /// Run so many lives side by side
    #[arg(long, default_value_t = 4)]
    jobs: usize,
    /// Print the observations after each step
    #[arg(short, long)]
    verbose: bool,
}

/// The life in a record, with the name under which a campaign finds that record.
fn recorded_life<L: DeserializeOwned>(path: &Path, text: &str) -> Option<(String, L)> {
    let mut record: serde_json::Value = serde_json::from_str(text).ok()?;
    let life = serde_json::from_value(record.get_mut("life")?.take()).ok()?;
    let (name, _fingerprint) = path.file_stem()?.to_str()?.rsplit_once('-')?;
    Some((name.to_owned(), life))
}

impl Lives {
    fn read<L: DeserializeOwned>(&self, draw: fn(u64) -> L) -> io::Result<Vec<(String, L)>> {
        let mut lives = Vec::new();
        for word in &self.lives {
            let wrong = |cause: String| io::Error::other(format!("read {word}: {cause}"));
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            if let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>()) {
                if last < first || last - first >= SEEDS_MAX {
                    return Err(wrong(format!("a range needs 1 to {SEEDS_MAX} seeds")));
                }
                lives.extend((first..=last).map(|seed| (seed.to_string(), draw(seed))));
            } else {
                let text = fs::read_to_string(word).map_err(|error| wrong(error.to_string()))?;
                if let Some(record) = recorded_life(Path::new(word), &text) {
                    lives.push(record);
                    continue;
                }
                let life = serde_yaml::from_str(&text).map_err(|error| wrong(error.to_string()))?;
                lives.push((
                    Path::new(word)
                        .file_stem()
                        .unwrap_or_default()
                        .display()
                        .to_string(),
                    life,
                ));
            }
        }
        Ok(lives)
    }

    fn print<L: DeserializeOwned + Display>(&self, draw: fn(u64) -> L) -> io::Result<bool> {
        for (name, life) in self.read(draw)? {
            print!("# {name}\n{life}");
        }
        Ok(true)
    }
}

impl<F: JudgeFlag> Settings<F> {
    fn campaign(self) -> io::Result<Campaign<F::Judge>> {
        Ok(Campaign {
            lives: self.lives.read(F::Judge::draw)?,
            judge: self.judge.judge()?,
            records: self.records,
            jobs: self.jobs,
            verbose: self.verbose,
        })
    }
}

fn program(path: &Path) -> io::Result<PathBuf> {
    fs::canonicalize(path).map_err(|error| io::Error::other(format!("find {}: {error}", path.display())))
}

fn execute<F: JudgeFlag>(command: Command<F>) -> io::Result<bool> {
    match command {
        Command::Print(lives) => lives.print(F::Judge::draw),
        Command::Count(lives) => {
            let lives = Vec::from_iter(lives.read(F::Judge::draw)?.into_iter().map(|(_, life)| life));
            for (item, lives) in F::Judge::count(&lives) {
                println!("{lives:6} {item}");
            }
            Ok(true)
        }
        Command::Record(settings) => Ok(settings.campaign()?.record()),
        Command::SelfCheck(settings) => Ok(settings.campaign()?.self_check()),
        Command::Compare {
            rswarm,
            settings,
            hosts,
            ignore,
            patience,
            shrink,
            through,
        } => {
            let candidate = Candidate {
                rswarm: program(&rswarm)?,
                hosts,
                patience: Duration::from_secs(patience.into()),
                ignored: ignore,
                detour: through,
            };
            Ok(settings.campaign()?.compare(&candidate, shrink))
        }
    }
}

fn execute_beside_traefik(command: TraefikCommand) -> io::Result<bool> {
    match command {
        TraefikCommand::Print(lives) => lives.print(Website::draw),
        TraefikCommand::SelfCheck(settings) => Ok(settings.comparison()?.self_check()),
        TraefikCommand::Compare { rswarm, settings } => {
            Ok(settings.comparison()?.compare(&program(&rswarm)?))
        }
        TraefikCommand::Task { service } => serve_task(&service).map(|()| true),
    }
}

fn execute_ways(command: WaysCommand) -> io::Result<bool> {
    match command {
        WaysCommand::Print(lives) => lives.print(ways::Life::draw),
        WaysCommand::Compare {
            rswarm,
            lives,
            hosts,
            jobs,
            patience,
        } => {
            let comparison = WaysComparison {
                rswarm: program(&rswarm)?,
                lives: lives.read(ways::Life::draw)?,
                hosts,
                jobs,
                patience: Duration::from_secs(patience.into()),
            };
            comparison.compare()
        }
    }
}

fn main() -> ExitCode {
    let passed = match CommandLine::parse() {
        CommandLine::Compose(command) => execute(command),
        CommandLine::Servers(command) => execute(command),
        CommandLine::Swarm(command) => execute(command),
        CommandLine::Helm(command) => execute(command),
        CommandLine::Traefik(command) => execute_beside_traefik(command),
        CommandLine::Ways(command) => execute_ways(command),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::from(2)
        }
    }
}

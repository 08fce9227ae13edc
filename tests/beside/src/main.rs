//! The command line of the test beside Docker Compose.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use beside::compose::{Campaign, Candidate, Life, count, draw};
use clap::{Args, Parser};

/// All lives of a run are in memory, and so many take days.
const SEEDS_MAX: u64 = 100_000;

/// Compare rswarm with Docker Compose. Start this as root, through .ci/apart.
#[derive(Parser)]
enum Command {
    /// Print lives
    Print(Lives),
    /// Count the lives that have each key, command and flag
    Count(Lives),
    /// Record the answers of Compose
    Record(Settings),
    /// Ask Compose again, and compare it with its own records
    SelfCheck(Settings),
    /// Compare a program with the answers of Compose
    Compare {
        /// Program to test
        rswarm: PathBuf,
        #[command(flatten)]
        settings: Settings,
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
        #[arg(long, default_value_t = 0, value_name = "TRIES", requires = "compose")]
        shrink: usize,
    },
}

#[derive(Args)]
struct Lives {
    /// Seeds such as 7 or 1-40, or files as `print` writes them
    #[arg(required = true)]
    lives: Vec<String>,
}

#[derive(Args)]
struct Settings {
    #[command(flatten)]
    lives: Lives,
    /// Ask this docker-compose about lives without a record
    #[arg(long, env = "BESIDE_COMPOSE", value_name = "FILE")]
    compose: Option<PathBuf>,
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

impl Lives {
    fn read(&self) -> io::Result<Vec<(String, Life)>> {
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
}

impl Settings {
    fn campaign(self) -> io::Result<Campaign> {
        Ok(Campaign {
            lives: self.lives.read()?,
            compose: self.compose.as_deref().map(program).transpose()?,
            records: self.records,
            jobs: self.jobs,
            verbose: self.verbose,
        })
    }
}

fn program(path: &Path) -> io::Result<PathBuf> {
    fs::canonicalize(path).map_err(|error| io::Error::other(format!("find {}: {error}", path.display())))
}

fn execute(command: Command) -> io::Result<bool> {
    match command {
        Command::Print(lives) => {
            for (name, life) in lives.read()? {
                print!("# {name}\n{life}");
            }
            Ok(true)
        }
        Command::Count(lives) => {
            for (item, lives) in count(lives.read()?.iter().map(|(_, life)| life)) {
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
        } => {
            let candidate = Candidate {
                rswarm: program(&rswarm)?,
                hosts,
                patience: Duration::from_secs(patience.into()),
                ignored: ignore,
            };
            Ok(settings.campaign()?.compare(&candidate, shrink))
        }
    }
}

fn main() -> ExitCode {
    match execute(Command::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::from(2)
        }
    }
}

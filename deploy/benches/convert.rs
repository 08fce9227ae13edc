//! Measures the way from a file of 1,000 services to their specs, beside a bare parse of the same text.
//!
//! `cargo bench -p deploy --bench convert` prints one JSON object at the end. The parse builds a `serde_yaml::Value`.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a bench reads the clock, and stops at an error"
)]

use std::hint::black_box;
use std::time::Instant;

use deploy::{Files, FolderEntry, Project, ProjectNode, ReadError, Source, StackEnvironment};
use model::spec::Reading;

const SERVICES: usize = 1_000;
/// Runs of each measurement. The quickest counts.
const RUNS: usize = 15;

struct NoFiles;

impl Files for NoFiles {
    fn read(&self, _: &str, _: usize) -> Result<Vec<u8>, ReadError> {
        Err(ReadError::Missing)
    }

    fn list(&self, _: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Err(ReadError::Missing)
    }

    fn entry(&self, _: &str) -> Result<FolderEntry, ReadError> {
        Err(ReadError::Missing)
    }
}

/// A file in which each service has a volume, a port and a dependency.
fn file() -> String {
    let service = |n: usize| {
        let (port, earlier) = (
            10_000 + n,
            n.checked_sub(1).map_or(String::new(), |n| format!("s{}", n / 2)),
        );
        format!(
            r#"  s{n}:
    image: registry.example.com/shop/s{n}:${{TAG:-1.0}}
    command: ["serve", "--port", "80"]
    environment:
      NAME: s{n}
      DATABASE_URL: postgres://db/s{n}
      LOG_LEVEL: ${{LEVEL:-info}}
    ports:
      - "{port}:80"
    volumes:
      - v{n}:/data
    networks: [back]
    depends_on: [{earlier}]
    healthcheck:
      test: ["CMD", "wget", "-q", "http://localhost/"]
      interval: 10s
    deploy:
      replicas: 2
      labels:
        team: shop
      resources:
        limits:
          cpus: "0.5"
          memory: 256M
"#
        )
    };
    let services: String = (0..SERVICES).map(service).collect();
    let volumes: String = (0..SERVICES).map(|n| format!("  v{n}:\n")).collect();
    format!("services:\n{services}volumes:\n{volumes}networks:\n  back:\n")
}

fn milliseconds<T>(work: impl Fn() -> T) -> f64 {
    let run = |_| {
        let began = Instant::now();
        black_box(work());
        began.elapsed().as_secs_f64() * 1e3
    };
    (0..RUNS).map(run).fold(f64::INFINITY, f64::min)
}

fn main() {
    let sources = [Source {
        name: "compose.yaml".into(),
        text: file(),
    }];
    let from = StackEnvironment {
        folder: "/src",
        home: "/home/me",
        vars: &|_| None,
        files: &NoFiles,
        stored: &[],
        node: ProjectNode::Unknown,
    };
    let project = Project {
        reading: Reading::Compose,
        sources: &sources,
        folder: from.folder,
        home: from.home,
        vars: from.vars,
        interpolate: true,
        profiles: &deploy::ChosenProfiles::default(),
        files: from.files,
    };
    let parse = milliseconds(|| serde_yaml::from_str::<serde_yaml::Value>(&sources[0].text).unwrap());
    let load = milliseconds(|| deploy::load(&project).unwrap());
    let whole = milliseconds(|| deploy::load(&project).unwrap().convert("shop", &from).unwrap());
    println!(
        "{SERVICES} services: parsed in {parse:.1} ms, loaded in {load:.1} ms, loaded and converted in {whole:.1} ms"
    );
    println!(
        "{{\"convert_1k_ms\":{whole:.1},\"convert_per_parse\":{:.2}}}",
        whole / parse
    );
}

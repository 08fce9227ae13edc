//! Runs each file of `tests/robustness/schedules` with the rswarm of this build, or with the one that `RSWARM_PROGRAM` names.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use libtest_mimic::{Arguments, Failed, Trial};
use robustness::Programs;

/// A passing run does not wait for this time, so it can be long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

fn workload() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_workload"))
}

fn rswarm() -> PathBuf {
    std::env::var_os("RSWARM_PROGRAM").map_or_else(|| workload().with_file_name("rswarm"), PathBuf::from)
}

fn holds(file: &Path) -> Result<(), Failed> {
    let schedule = fs::read_to_string(file)?.parse()?;
    let report = robustness::run(&Programs::find(&rswarm(), workload())?, &schedule, PATIENCE);
    println!("{}", report.transcript.join("\n"));
    // Other tests load the machine, so stalls fail no fixed schedule.
    println!("{}", report.rounds);
    if !report.skipped.is_empty() {
        return Err(report.skipped.join("\n").into());
    }
    let Some(failure) = report.new_failure() else {
        return Ok(());
    };
    for (host, log) in &report.logs {
        println!("== {host}\n{log}");
    }
    Err(failure.into())
}

fn commands_are_accounted_for() -> Result<(), Failed> {
    match robustness::unaccounted_commands(&rswarm())? {
        commands if commands.is_empty() => Ok(()),
        commands => Err(format!(
            "add a step, or a reason in tests/robustness/src/commands.rs:\n{}",
            commands.join("\n")
        )
        .into()),
    }
}

fn main() -> std::io::Result<ExitCode> {
    let (is_built, is_root) = (rswarm().exists(), rustix::process::geteuid().is_root());
    let commands = Trial::test("every command is drawn or excused", commands_are_accounted_for);
    // Another program may have other commands.
    let is_other = std::env::var_os("RSWARM_PROGRAM").is_some();
    let mut trials = vec![commands.with_ignored_flag(!is_built || is_other)];
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("schedules"))? {
        let file = entry?.path();
        let name = format!("schedule {}", file.file_stem().unwrap_or_default().display());
        let is_long = name.ends_with("-long");
        trials.push(
            Trial::test(name, move || holds(&file)).with_ignored_flag(!is_built || !is_root || is_long),
        );
    }
    Ok(libtest_mimic::run(&Arguments::from_args(), trials).exit_code())
}

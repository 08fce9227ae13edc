//! Makes the content of all files from the objects of a Swarm.

use std::collections::BTreeMap;

use deploy::export::{config_path, divide, stack_file};

use super::dump::SwarmDump;
use super::report::{report, stack_path};
use super::{check, specs};
use crate::client::Fail;

/// The name of the report.
pub(super) const REPORT: &str = "report.md";

/// The result of a migration.
#[derive(Debug, PartialEq)]
pub(super) struct MigrationOutput {
    /// Relative path → content.
    pub files: BTreeMap<String, Vec<u8>>,
    /// Path of each stack file, and its number of services.
    pub stacks: Vec<(String, usize)>,
    /// The settings that the files lack.
    pub differences: Vec<String>,
}

pub(super) fn output(dump: &SwarmDump) -> Result<MigrationOutput, Fail> {
    let mut read = specs::read(dump)?;
    let division = divide(&read.specs);
    let configs = division
        .stacks
        .iter()
        .flat_map(|stack| &stack.configs)
        .chain(&division.external.configs);
    let mut files: BTreeMap<String, Vec<u8>> =
        configs.map(|c| (config_path(&c.name), c.data.clone())).collect();
    let mut stacks = Vec::new();
    for stack in &division.stacks {
        let (path, text) = (stack_path(stack), stack_file(stack));
        read.differences
            .extend(check::differences(stack, &path, &text, &files));
        stacks.push((path.clone(), stack.services.len()));
        files.insert(path, text.into_bytes());
    }
    files.insert(REPORT.into(), report(dump, &read, &division).into_bytes());
    Ok(MigrationOutput {
        files,
        stacks,
        differences: read.differences,
    })
}

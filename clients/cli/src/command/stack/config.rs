//! `stack config`: checks the files of a stack without a cluster, and prints them as one.

use client::stack::{self, FoundProject, ImageOptions, Machine};
use deploy::ProjectNode;
use model::spec::Reading;

use super::args::{FileArgs, required_for_stacks};
use super::terminal::Terminal;
use crate::client::Fail;
use crate::command::help_headings;
use crate::render;

/// The name under which the files of a stack without one are checked.
const ANY_NAME: &str = "stack";

// Options of `stack config`.
#[derive(clap::Args)]
#[command(mut_arg("files", required_for_stacks))]
#[command(mut_args(help_headings::without_deploy))]
pub(crate) struct ConfigArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Do not replace variables by their values. Only the form of the files is checked then, and not what they refer to
    #[arg(long)]
    skip_interpolation: bool,
    /// Turn the labels of Traefik into routes, and leave Traefik out. Fails at a label that a route cannot express
    #[arg(long)]
    from_traefik: bool,
    /// Read Traefik's static or dynamic configuration from this file or folder, or from the compose file of its stack (repeatable)
    #[arg(long, value_name = "FILE", requires = "from_traefik")]
    traefik_config: Vec<String>,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
    /// Print only the names of the services
    #[arg(long)]
    services: bool,
    /// Only check the files, and print nothing but their problems
    #[arg(long, short)]
    quiet: bool,
}

pub(super) fn run(args: &ConfigArgs) -> Result<(), Fail> {
    let mut options = args.files.project()?;
    (options.skip_interpolation, options.strict) = (args.skip_interpolation, args.strict);
    if options.reading == Reading::Swarm {
        options.name.get_or_insert_with(|| ANY_NAME.into());
    }
    let (machine, out) = (Machine::of_process()?, Terminal::default());
    let mut project = FoundProject::find(&machine, &options, &out)?.load()?;
    if args.from_traefik
        && let Err(problems) = project.replace_traefik(&args.traefik_config)
    {
        project.judge(problems, &[], &out)?;
    }
    if args.skip_interpolation {
        project.judge(Vec::new(), &[], &out)?;
    } else {
        project.check_name()?;
        stack::check(
            &mut project,
            (ProjectNode::Unknown, &[]),
            &ImageOptions::default(),
            &out,
        )?;
    }
    if !args.quiet && !args.services && !project.compose.manifest_files().is_empty() {
        render::progress(
            "The values of Secrets and binary data are not printed: write them to the files that `secrets` and `configs` name",
        );
    }
    match (args.quiet, args.services) {
        (true, _) => {}
        (false, true) => project.compose.service_names().iter().for_each(render::line),
        (false, false) => render::text(&project.into_yaml()),
    }
    Ok(())
}

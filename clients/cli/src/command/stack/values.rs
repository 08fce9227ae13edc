//! `stack values`: prints the values that the chart of a stack was given, as `helm get values` does.

use crate::client::{Client, Fail};
use crate::render;

#[derive(clap::Args)]
#[command(after_help = "The command needs the role deploy in the stack, and the audit log records it.")]
pub(crate) struct ValuesArgs {
    /// Stack whose values are printed
    stack: String,
    /// Name of the chart, if the stack has several
    chart: Option<String>,
}

pub(super) async fn run(client: &Client, args: &ValuesArgs) -> Result<(), Fail> {
    let stack = &args.stack;
    let all = client::stack::chart_values(client, stack).await?;
    if all.is_empty() {
        return Err(Fail::new(format!(
            "the cluster has stored no values of a chart for stack {stack}: `rswarm stack ls` shows the stacks"
        )));
    }
    let found = match &args.chart {
        Some(chart) => all.get(chart),
        None => all.values().next().filter(|_| all.len() == 1),
    };
    let values = found.ok_or_else(|| {
        let names = Vec::from_iter(all.keys().map(String::as_str)).join(", ");
        Fail::new(format!("name one chart of stack {stack}: choose one of {names}"))
    })?;
    render::line(values);
    Ok(())
}

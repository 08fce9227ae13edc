//! The command `top`, which lists the processes of a container on any node.

use client::process_table::process_table;
use client::time;
use proto::host::ContainerRequest;

use crate::client::{Client, Fail};
use crate::locate::{Located, locate};
use crate::render;

#[derive(clap::Args)]
#[command(
    after_help = "On a manager, the container can be on any node. The container needs no ps program. Users are shown with their names in the container."
)]
pub(crate) struct Args {
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Container or task, such as web.1, by name or ID
    container: String,
    /// Columns to show, as options of ps: -ef, aux, or -o with a list such as pid,user,args [default: -ef]
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "PS OPTIONS"
    )]
    options: Vec<String>,
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let located = locate(client, &args.container, args.node.as_deref()).await?;
    show(located, &args.options).await
}

/// Prints the processes of a container, with the columns that these options of ps choose.
pub(super) async fn show(mut located: Located, options: &[String]) -> Result<u8, Fail> {
    let request = ContainerRequest {
        container: located.container.clone(),
    };
    let reply = located.host.top(request).await?.into_inner();
    let table = process_table(&reply, options, time::now().0)?;
    let mut rows = vec![table.titles.iter().map(|title| (*title).to_owned()).collect()];
    rows.extend(table.rows);
    render::table(rows, false);
    Ok(0)
}

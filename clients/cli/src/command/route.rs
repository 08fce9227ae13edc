//! `route`: the host names and paths under which the nodes serve services.

mod list;
mod logs;

use std::net::IpAddr;

use proto::control::RenewCertificateRequest;
use serde_json::json;

use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};

/// Show and check routes: the host names and paths under which the nodes serve services
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// List routes with their tasks, their recent requests and their certificates
    #[command(
        visible_alias = "list",
        after_help = "Filters: name (the beginning of a route), host, service and stack."
    )]
    Ls(ListArgs),
    /// Show the latest requests of routes from all nodes
    Logs(logs::Args),
    /// Explain whether a URL works: DNS, route, proxies, certificate, tasks and a real request
    Check(CheckArgs),
    /// Print the certificate of the authority with which the cluster signs for its routes, as PEM
    #[command(
        after_help = "Clients need it for the hosts that get no certificate by ACME: curl --cacert FILE."
    )]
    Ca,
    /// Get a new certificate for a host now; only an administrator ends the pause after a failed attempt
    #[command(
        after_help = "The command does not wait for the authority. `rswarm route check HOST` shows the result."
    )]
    Renew {
        /// Host name, as its routes have it
        host: String,
    },
}

#[derive(clap::Args)]
#[command(
    after_help = "The request is a GET from this machine, and wakes a service that sleeps. The exit code is 1 if a step has a problem."
)]
pub(crate) struct CheckArgs {
    /// Use this IP address for the host, to check a route before DNS leads to the cluster [default: ask DNS]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Format output: json, yaml or a Go template [default: a line for each step]
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// URL, such as https://shop.example.com/api; without a scheme, that of the route
    url: String,
}

/// Runs a command and returns its exit code.
pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Ls(args) => list::run(client, &args).await?,
        Command::Logs(args) => logs::run(client, args).await?,
        Command::Check(args) => return check(client, args).await,
        Command::Ca => {
            let root = client::routes::list(client, &[]).await?.authority;
            if root.is_empty() {
                return Err(Fail::new(
                    "the cluster has no authority for routes yet: it makes one for the first route with tls: auto",
                ));
            }
            render::line(root.trim_end());
        }
        Command::Renew { host } => {
            let request = RenewCertificateRequest { host: host.clone() };
            let reply = client.control().renew_certificate(request).await?.into_inner();
            reply.warnings.iter().for_each(|warning| render::warn(warning));
            render::line(host);
        }
    }
    Ok(0)
}

async fn check(client: &Client, args: CheckArgs) -> Result<u8, Fail> {
    let steps = client::routes::check::check(client, &args.url, args.address).await?;
    if args.format.is_some() {
        let rows: Vec<_> = (steps.iter())
            .map(|step| json!({"Part": step.part, "OK": step.way_out.is_none(), "Finding": step.finding, "WayOut": step.way_out}))
            .collect();
        let columns = [
            ("PART", "Part"),
            ("OK", "OK"),
            ("FINDING", "Finding"),
            ("WAY OUT", "WayOut"),
        ];
        render::list(
            &rows,
            &columns,
            &ListArgs {
                format: args.format,
                no_trunc: true,
                ..ListArgs::default()
            },
        )?;
    } else {
        for step in &steps {
            let verdict = if step.way_out.is_some() { "problem" } else { "ok" };
            render::line(format!(
                "{verdict:<9}{:<13}{}",
                step.part,
                render::one_line(&step.finding)
            ));
            if let Some(way_out) = &step.way_out {
                render::line(format!("{:<22}-> {way_out}", ""));
            }
        }
    }
    Ok(u8::from(steps.iter().any(|step| step.way_out.is_some())))
}

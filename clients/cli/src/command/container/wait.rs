//! `wait`: waits for the end of containers.

use client::wait::Waiter;
use proto::host::wait_container_request::Until;

use super::targets::{AT_ONCE, Targets, each};
use crate::client::{Client, Fail};

#[derive(clap::Args)]
pub(crate) struct WaitArgs {
    #[command(flatten)]
    targets: Targets,
}

pub(crate) async fn wait(client: &Client, args: WaitArgs) -> Result<u8, Fail> {
    let call = async |name: &str| {
        let mut located = args.targets.locate(client, name).await?;
        let mut waiter = Waiter::register(&mut located.host, &located.container, Until::NotRunning).await?;
        Ok(Some(waiter.exit_code().await?.to_string()))
    };
    each(&args.targets.containers, AT_ONCE, call).await
}

//! The data of the charts survives its leader.

use std::time::{Duration, Instant};

use proto::channel::{self, Expect};
use proto::control::usage_client::UsageClient;
use proto::control::{CopyUsageRequest, UsageHistoryRequest};

use super::poor::formed;

/// Time limit for the first step to reach all managers. A step takes ten seconds.
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn the_next_leader_has_the_charts() {
    let (runtime, grid, sites) = formed(202);
    let first_step_of = |number: usize| {
        sites[0].run(async |manager| {
            let channel =
                channel::connect_node(manager.keychain(), &grid.address(number), Expect::Manager).await;
            let reply = UsageClient::new(channel.ok()?)
                .copy_usage(CopyUsageRequest::default())
                .await;
            Some(reply.ok()?.into_inner().frames.first()?.step)
        })
    };
    let began = Instant::now();
    let step = loop {
        match [1, 2].map(first_step_of) {
            [Some(one), Some(other)] if one == other => break one,
            steps => assert!(began.elapsed() < LIMIT, "the followers have {steps:?}"),
        }
        std::thread::sleep(Duration::from_millis(200));
    };
    sites[0].kill();
    let chart = runtime.block_on(async {
        let mut client = UsageClient::new(channel::connect(&sites[1].socket()).await.unwrap());
        client
            .usage_history(UsageHistoryRequest::default())
            .await
            .unwrap()
            .into_inner()
    });
    let mut steps = (chart.first_ms / chart.step_ms..).zip(&chart.points);
    assert_eq!(
        steps.find(|(_, point)| point.is_known).map(|(step, _)| step),
        Some(step)
    );
}

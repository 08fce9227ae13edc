//! Tests of containers with a lease.

use std::time::Duration;

use libtest_mimic::Failed;
use runtime::Lease;
use rustix::time::{ClockId, clock_gettime};

use crate::{Host, Test, equal};

pub(crate) const TESTS: &[(&str, Test)] =
    &[("a container is killed when its lease ends", ends_with_its_lease)];

fn lease_of(seconds: u64) -> Result<Lease, Failed> {
    Ok(Lease {
        ends_at: Duration::try_from(clock_gettime(ClockId::Boottime))? + Duration::from_secs(seconds),
        signal: libc::SIGTERM,
        grace: Duration::from_millis(100),
    })
}

/// The shim watches a lease from before the start, and a helper process a later one.
fn ends_with_its_lease(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        for (id, is_early) in [("a", true), ("b", false)] {
            runtime.create(host.sh(id, "trap '' TERM; while :; do busybox sleep 1; done"))?;
            if is_early {
                runtime.set_lease(id, &lease_of(1_000)?)?;
            }
            runtime.start(id).await.map_err(|e| e.to_string())?;
            runtime.set_lease(id, &lease_of(1_000)?)?;
            let early = tokio::time::timeout(Duration::from_millis(700), runtime.wait(id)).await;
            equal((early.is_err(), runtime.has_lease(id)), (true, true))?;
            runtime.set_lease(id, &lease_of(0)?)?;
            let exit = tokio::time::timeout(Duration::from_secs(30), runtime.wait(id)).await??;
            equal((exit.code, runtime.lease_has_ended(id)), (Some(137), true))?;
            runtime.set_lease(id, &lease_of(1_000)?)?;
            equal(runtime.has_lease(id), false)?;
            runtime.remove(id).await?;
        }
        Ok(())
    })
}

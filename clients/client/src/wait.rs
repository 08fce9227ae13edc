//! Waits for the end of a container.

use proto::host::wait_container_request::Until;
use proto::host::{WaitContainerReply, WaitContainerRequest};
use tonic::{Status, Streaming};

use crate::calls::Host;

/// Waits for the end of a container. It is registered with the host, so that no end is missed.
pub struct Waiter(Streaming<WaitContainerReply>);

impl Waiter {
    /// Returns when the host has registered the waiter.
    pub async fn register(host: &mut Host, container: &str, until: Until) -> Result<Self, Status> {
        let request = WaitContainerRequest {
            container: container.to_owned(),
            until: until.into(),
        };
        let mut replies = host.wait_container(request).await?.into_inner();
        replies.message().await?;
        Ok(Self(replies))
    }

    /// Waits for the end and returns the exit code. It is an error if the container could not start.
    pub async fn exit_code(&mut self) -> Result<i32, Status> {
        let end = self.end().await?;
        if end.error.is_empty() {
            Ok(end.exit_code)
        } else {
            Err(Status::unknown(end.error))
        }
    }

    /// Waits for the end.
    pub async fn end(&mut self) -> Result<WaitContainerReply, Status> {
        while let Some(reply) = self.0.message().await? {
            if reply.ended {
                return Ok(reply);
            }
        }
        Err(Status::internal(
            "the daemon stopped waiting for the end of the container: `rswarm ps -a` shows its state",
        ))
    }
}

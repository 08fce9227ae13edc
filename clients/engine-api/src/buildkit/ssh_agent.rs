//! Connects commands of a build with SSH agents of the user.

use bollard_buildkit_proto::moby::sshforward::v1::BytesMessage;
use proto::host::{SshConnection, SshData};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::jobs::Job;
use super::session::Session;
use crate::daemon::Daemon;

/// Maximum number of messages that wait for the daemon.
const QUEUE: usize = 4;

/// Carries the data of a connection until one side ends it. If the user's agent cannot be reached, the user sees why, and the command
/// finds its connection closed.
pub(super) async fn forward(daemon: &Daemon, job: &Job, ssh: SshConnection) {
    let (to_command, receiver) = mpsc::channel(QUEUE);
    let mut from_agent = match connect(daemon, &job.session, &ssh, receiver).await {
        Ok(from_agent) => from_agent,
        Err(status) => {
            let title = format!("[internal] connect to the SSH agent {}", ssh.agent);
            let step = job.progress.start(title).await;
            job.progress.finish(step, status.message()).await;
            return;
        }
    };
    while let Ok(Some(message)) = from_agent.message().await {
        let data = SshData {
            data: message.data,
            ..SshData::default()
        };
        if to_command.send(data).await.is_err() {
            break;
        }
    }
}

/// Forwards the command's data to the agent. `answers` carries the agent's replies.
async fn connect(
    daemon: &Daemon,
    session: &Session,
    ssh: &SshConnection,
    answers: mpsc::Receiver<SshData>,
) -> Result<Streaming<BytesMessage>, Status> {
    let first = SshData {
        connection: ssh.connection,
        ..SshData::default()
    };
    let answers = tokio_stream::once(first).chain(ReceiverStream::new(answers));
    let from_command = daemon.host().forward_ssh_agent(answers).await?.into_inner();
    let from_command = from_command.map_while(|message| {
        Some(BytesMessage {
            data: message.ok()?.data,
        })
    });
    session.ssh_agent(&ssh.agent, from_command).await
}

//! `--ignore-budget`, which lets one rollout stop tasks although others are missing, or nodes have not confirmed the new addresses.

use proto::control::{Change, DeployStackReply, Steer, SteerRolloutRequest};
use proto::types::Kind;

use crate::client::{Client, Fail};

// The option of the commands that begin or continue a rollout.
#[derive(clap::Args, Debug, Default, Clone, Copy)]
pub(crate) struct BudgetFlag {
    /// Stop ready tasks in this rollout although others are missing, which can cost a quorum, and skip the wait for nodes
    #[arg(long)]
    pub(crate) ignore_budget: bool,
}

impl BudgetFlag {
    /// Applies the option to the incomplete rollout of a service, if it has one.
    pub(crate) async fn apply(self, client: &Client, service: &str) -> Result<(), Fail> {
        if self.ignore_budget {
            let request = SteerRolloutRequest {
                reference: service.into(),
                version: 0,
                steer: Steer::IgnoreBudget.into(),
            };
            client.control().steer_rollout(request).await?;
        }
        Ok(())
    }

    /// Applies the option to the services of a deploy. An unchanged one may still wait in the rollout of the last attempt.
    pub(crate) async fn apply_to_stack(self, client: &Client, reply: &DeployStackReply) -> Result<(), Fail> {
        for change in reply
            .changes
            .iter()
            .filter(|change| change.kind() == Kind::Service)
        {
            if matches!(change.change(), Change::Updated | Change::Unchanged) {
                self.apply(client, &change.id).await?;
            }
        }
        Ok(())
    }
}

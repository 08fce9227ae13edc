//! The logins without a stored secret: by a code in the browser, and by the identity token of a pipeline.

use std::time::Duration;

use proto::control::{
    BeginDeviceLoginRequest, ExchangeIdTokenRequest, ListLoginProvidersRequest, NewToken,
    PollDeviceLoginRequest,
};
use tokio::time::Instant;
use tonic::Code;

use crate::client::{Client, Fail};
use crate::command::given;
use crate::terminal_text::to_stderr;

/// Pause between two questions whether the code is confirmed.
const POLL_PAUSE: Duration = Duration::from_secs(1);

// The options with which a pipeline logs in.
#[derive(clap::Args)]
pub(crate) struct IdTokenArgs {
    /// Exchange the identity token of a pipeline, from this file, for a token of 15 minutes; - reads standard input
    #[arg(long, value_name = "FILE")]
    id_token_file: Option<String>,
    /// Get that identity token from the runner of GitHub Actions; the job needs the permission `id-token: write`
    #[arg(long, conflicts_with = "id_token_file")]
    github_actions: bool,
}

impl IdTokenArgs {
    /// Whether the user has asked for this kind of login.
    pub(super) fn is_given(&self) -> bool {
        self.id_token_file.is_some() || self.github_actions
    }
}

/// Shows a link and a code, and waits until a person has confirmed the code in the console.
pub(super) async fn with_browser(client: &Client) -> Result<NewToken, Fail> {
    let begun = client
        .logins()
        .begin_device_login(BeginDeviceLoginRequest {})
        .await?
        .into_inner();
    to_stderr(&format!(
        "Open {} in a browser, and enter the code {}",
        begun.url, begun.user_code
    ));
    let end = Instant::now() + Duration::from_nanos(begun.lifetime_ns);
    while Instant::now() + POLL_PAUSE < end {
        tokio::time::sleep(POLL_PAUSE).await;
        let attempt = begun.attempt.clone();
        match client
            .logins()
            .poll_device_login(PollDeviceLoginRequest { attempt })
            .await
        {
            Ok(reply) => {
                if let Some(token) = reply.into_inner().token {
                    return Ok(token);
                }
            }
            // The login outlives a change of the leader, and a busy port.
            Err(status) if matches!(status.code(), Code::Unavailable | Code::ResourceExhausted) => {}
            Err(status) => return Err(status.into()),
        }
    }
    Err(Fail::new(
        "nobody has confirmed the code in time: run rswarm auth login again",
    ))
}

/// Exchanges the identity token of a pipeline.
pub(super) async fn with_id_token(client: &Client, args: &IdTokenArgs) -> Result<NewToken, Fail> {
    let id_token = match &args.id_token_file {
        Some(path) => given::text_of_file("--id-token-file", path)?,
        None => {
            let (url, bearer) = runner_variables()?;
            let own = client
                .logins()
                .list_login_providers(ListLoginProvidersRequest {})
                .await?;
            client::github_runner::id_token(&url, &bearer, &own.into_inner().url)
                .await
                .map_err(|e| e.to_string())?
        }
    };
    Ok(client
        .logins()
        .exchange_id_token(ExchangeIdTokenRequest { id_token })
        .await?
        .into_inner())
}

fn runner_variables() -> Result<(String, String), Fail> {
    let read = |name: &str| {
        std::env::var(name).map_err(|_| {
            Fail::new(format!("--github-actions needs the variable {name}: run this in a job of GitHub Actions with `permissions: id-token: write`"))
        })
    };
    Ok((
        read("ACTIONS_ID_TOKEN_REQUEST_URL")?,
        read("ACTIONS_ID_TOKEN_REQUEST_TOKEN")?,
    ))
}

//! Calls the credential helpers of Docker: programs that keep or make logins for registries.

use std::process::Stdio;
use std::time::Duration;

use proto::host::RegistryAuth;
use serde_json::Value;
use tokio::io::AsyncWriteExt;

use crate::images::HUB;

/// Name of Docker Hub in Docker's configuration file.
const HUB_KEY: &str = "https://index.docker.io/v1/";
/// User name in the response of a helper if the secret is a token.
const TOKEN_USER: &str = "<token>";
/// Time limit for a credential helper. It is long because some helpers ask the user for a password.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a credential helper gave no answer.
#[derive(Debug, thiserror::Error)]
#[error("the credential helper docker-credential-{helper} failed to {action} a login: {problem:.500}")]
pub struct HelperError {
    helper: String,
    action: &'static str,
    problem: String,
}

/// Returns the name of a registry in the configuration file and for helpers.
pub fn key(registry: &str) -> &str {
    if registry == HUB { HUB_KEY } else { registry }
}

/// Asks a helper for the login of a registry; absent if it has none.
pub async fn login(helper: &str, registry: &str) -> Result<Option<RegistryAuth>, HelperError> {
    let answer = call(helper, "get", key(registry).as_bytes()).await?;
    let Some(answer) = answer else { return Ok(None) };
    let no_login = |why: &dyn std::fmt::Display| HelperError {
        helper: helper.into(),
        action: "get",
        problem: format!("its answer is no login: {why}"),
    };
    let text = model::bom::decode(&answer).map_err(|e| no_login(&e))?;
    let value: Value = serde_json::from_str(&text).map_err(|e| no_login(&e))?;
    let field = |name: &str| {
        value
            .get(name)
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned()
    };
    let (username, secret) = (field("Username"), field("Secret"));
    Ok(Some(if username == TOKEN_USER {
        RegistryAuth {
            identity_token: secret,
            ..RegistryAuth::default()
        }
    } else {
        RegistryAuth {
            username,
            password: secret,
            ..RegistryAuth::default()
        }
    }))
}

/// Calls a credential helper and returns its output; absent if the helper has no such login.
pub async fn call(helper: &str, action: &'static str, input: &[u8]) -> Result<Option<Vec<u8>>, HelperError> {
    let program = format!("docker-credential-{helper}");
    let to_error = |problem: String| HelperError {
        helper: helper.into(),
        action,
        problem,
    };
    let mut child = tokio::process::Command::new(&program)
        .arg(action)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .kill_on_drop(true)
        .spawn()
        .map_err(|e| to_error(e.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A write error is ignored: a helper that does not read its input reports the cause in its output.
        let _ = stdin.write_all(input).await;
    }
    let output = tokio::time::timeout(HELPER_TIMEOUT, child.wait_with_output()).await;
    let output = output
        .map_err(|_| to_error(format!("it did not answer within {} s", HELPER_TIMEOUT.as_secs())))?
        .map_err(|e| to_error(e.to_string()))?;
    if output.status.success() {
        return Ok(Some(output.stdout));
    }
    let message = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    // The protocol of the helpers reports a missing login only with this message.
    if message.contains("credentials not found") {
        Ok(None)
    } else if message.is_empty() {
        // Standard error is not captured, because a helper may ask its user there.
        Err(to_error(format!(
            "it ended with {}; see its own messages above, or in the daemon's log",
            output.status
        )))
    } else {
        Err(to_error(message))
    }
}

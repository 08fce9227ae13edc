//! Takes the webhooks of Git servers. A webhook only asks for a poll, so its content is never parsed.

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::calls::{Client, Services};
use http_body_util::BodyExt;
use manager_server::Follower;
use proto::control::{FollowVerb, SteerFollowRequest};
use ring::hmac;

use crate::setback::Setback;

/// Maximum size of a body, in bytes. GitHub sends no larger one. The body is hashed as it arrives, and not kept.
const BODY_MAX: usize = 25 << 20;
/// Headers with the HMAC-SHA256 of the body, in hexadecimal digits. The last one is that of Bitbucket.
const SIGNATURES: [&str; 4] = [
    "x-hub-signature-256",
    "x-forgejo-signature",
    "x-gitea-signature",
    "x-hub-signature",
];
/// The header in which GitLab sends the secret itself.
const TOKEN: &str = "x-gitlab-token";
/// Most signatures that count in one header. A sender lists several while it changes its key.
const LISTED_MAX: usize = 8;

type HookAnswer = (StatusCode, &'static str);

/// A stranger does not learn which stacks exist.
const FORGED: HookAnswer = (
    StatusCode::FORBIDDEN,
    "no stack with this name takes webhooks with this secret: see --webhook-secret of `rswarm stack follow`\n",
);

/// Returns the route `POST /hooks/STACK`, for any manager. `services` are behind the gateway of the socket.
pub fn webhooks(follower: Follower, services: Services) -> Router {
    Router::new()
        .route("/hooks/{stack}", axum::routing::post(receive))
        .with_state((follower, services))
}

async fn receive(
    State((follower, services)): State<(Follower, Services)>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<HookAnswer, HookAnswer> {
    verify(follower.webhook_secret(&name), &headers, body).await?;
    let record = follower.current(false, &name).ok_or(FORGED)?;
    if !record.paused.is_empty() {
        // GitLab turns off a webhook that gets errors.
        return Ok((
            StatusCode::OK,
            "the following is paused: `rswarm follow resume` ends the pause\n",
        ));
    }
    let failed = (
        StatusCode::SERVICE_UNAVAILABLE,
        "no poll can start now: `rswarm follow poll` shows the cause\n",
    );
    let user = follower.credentials(&record).map_err(|_| failed)?.user;
    let request = SteerFollowRequest {
        name,
        is_service: false,
        verb: FollowVerb::Pushed.into(),
        purge: false,
    };
    let client = Client::<Setback>::inside(services, Some(user));
    client.follows().steer_follow(request).await.map_err(|_| failed)?;
    Ok((StatusCode::ACCEPTED, "the leader polls the repository\n"))
}

/// Begins the signature of Standard Webhooks, which GitLab makes with a signing token. The age of its timestamp does not matter,
/// because a repeated webhook only asks for a poll.
fn standard_sum(secret: &[u8], headers: &HeaderMap) -> hmac::Context {
    let decoded = secret
        .strip_prefix(b"whsec_")
        .and_then(|text| STANDARD.decode(text).ok());
    let key = decoded.as_deref().filter(|key| !key.is_empty()).unwrap_or(secret);
    let mut sum = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for name in ["webhook-id", "webhook-timestamp"] {
        sum.update(header(headers, name));
        sum.update(b".");
    }
    sum
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a [u8] {
    headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default()
}

/// Checks that the sender knows the secret. It takes the same steps if there is none.
async fn verify(secret: Option<Vec<u8>>, headers: &HeaderMap, mut body: Body) -> Result<(), HookAnswer> {
    let known = secret.as_deref().unwrap_or_default();
    let key = hmac::Key::new(hmac::HMAC_SHA256, known);
    let (mut sum, mut size) = (hmac::Context::with_key(&key), 0);
    let mut standard = standard_sum(known, headers);
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(|_| FORGED)?.into_data().unwrap_or_default();
        size += data.len();
        if size > BODY_MAX {
            return Err((
                StatusCode::PAYLOAD_TOO_LARGE,
                "a webhook may have at most 25 MiB\n",
            ));
        }
        sum.update(&data);
        standard.update(&data);
    }
    let digits = hex::encode(sum.sign());
    // The time of this comparison does not depend on the place of a difference.
    let is_same =
        |given: &[u8], wanted: &[u8]| hmac::verify(&key, given, hmac::sign(&key, wanted).as_ref()).is_ok();
    let has = |name: &str, wanted: &[u8]| is_same(header(headers, name), wanted);
    let standard = format!("v1,{}", STANDARD.encode(standard.sign()));
    let listed = header(headers, "webhook-signature").split(|byte| *byte == b' ');
    let is_standard = listed
        .take(LISTED_MAX)
        .any(|given| is_same(given, standard.as_bytes()));
    let forms = [format!("sha256={digits}"), digits];
    let is_signed = SIGNATURES
        .into_iter()
        .any(|name| forms.iter().any(|form| has(name, form.as_bytes())));
    ((is_signed || is_standard || has(TOKEN, known)) && !known.is_empty())
        .then_some(())
        .ok_or(FORGED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_signing_token_covers_the_id_the_time_and_the_body() {
        let token = format!("whsec_{}", STANDARD.encode("the key of a test"));
        for row @ (secret, id, time, body, is_accepted) in [
            (token.as_str(), "7", "1700000000", "{}", true),
            (&token, "8", "1700000000", "{}", false),
            (&token, "7", "1700000001", "{}", false),
            (&token, "7", "1700000000", "[]", false),
            ("whsec_", "7", "1700000000", "{}", false),
        ] {
            let mut headers = HeaderMap::new();
            let listed = "v1,b2xk v1,hg8DA8ZqvqlcwEBV9GwxXJ8fYlDn8MEhM4v8ExzRh/I=";
            for (name, value) in [
                ("webhook-id", id),
                ("webhook-timestamp", time),
                ("webhook-signature", listed),
            ] {
                headers.insert(name, value.parse().unwrap());
            }
            let result = verify(Some(secret.into()), &headers, Body::from(body)).await;
            assert_eq!(result.is_ok(), is_accepted, "{row:?}");
        }
    }

    #[tokio::test]
    async fn only_a_sender_with_the_secret_is_accepted() {
        // The example in GitHub's manual.
        let (secret, text) = ("It's a Secret to Everybody", "Hello, World!");
        let signed = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        let huge = "x".repeat(BODY_MAX + 1);
        for (known, header, value, body, refusal) in [
            (Some(secret), SIGNATURES[0], signed, text, None),
            (Some(secret), SIGNATURES[1], &signed[7..], text, None),
            (Some(secret), SIGNATURES[2], &signed[7..], text, None),
            (Some(secret), SIGNATURES[3], signed, text, None),
            (Some(secret), TOKEN, secret, text, None),
            (Some(secret), SIGNATURES[0], signed, "Hello", Some(403)),
            (Some(secret), SIGNATURES[0], &signed[..70], text, Some(403)),
            (Some("other"), SIGNATURES[0], signed, text, Some(403)),
            (Some(secret), TOKEN, "", text, Some(403)),
            (Some(secret), "accept", secret, text, Some(403)),
            (None, TOKEN, "", text, Some(403)),
            (Some(secret), TOKEN, secret, huge.as_str(), Some(413)),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header, value.parse().unwrap());
            let result = verify(known.map(Vec::from), &headers, Body::from(body.to_owned())).await;
            assert_eq!(
                result.err().map(|(status, _)| status.as_u16()),
                refusal,
                "{header}: {value}"
            );
        }
    }
}

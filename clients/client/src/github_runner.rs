//! Asks the runner of GitHub Actions for the identity token of its job.

use std::time::Duration;

use reqwest::Url;

/// Time limit for the request with its answer.
const REQUEST_LIMIT: Duration = Duration::from_secs(30);
/// Maximum size of the answer, in bytes. A token has about 2,000.
const ANSWER_MAX: usize = 64 * 1024;

/// Why a job has got no identity token.
#[derive(Debug, thiserror::Error)]
#[error("GitHub Actions gave no identity token: {0}: run the job again")]
pub struct IdTokenError(Box<dyn std::error::Error + Send + Sync>);

/// Returns a token for `audience`. `url` and `bearer` are the values of the runner's variables.
///
/// # Errors
/// A sentence for the user.
pub async fn id_token(url: &str, bearer: &str, audience: &str) -> Result<String, IdTokenError> {
    let mut url = Url::parse(url).map_err(|error| IdTokenError(error.into()))?;
    url.query_pairs_mut().append_pair("audience", audience);
    let read = async {
        let client = crate::https::client("")
            .timeout(REQUEST_LIMIT)
            .user_agent("rswarm")
            .build()?;
        let mut answer = client
            .get(url)
            .bearer_auth(bearer)
            .send()
            .await?
            .error_for_status()?;
        let mut body = Vec::new();
        while body.len() <= ANSWER_MAX
            && let Some(chunk) = answer.chunk().await?
        {
            body.extend(chunk);
        }
        Ok(body)
    };
    let body = read
        .await
        .map_err(|error: reqwest::Error| IdTokenError(error.without_url().into()))?;
    let answer: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let token = answer["value"].as_str().map(str::to_owned);
    token.ok_or_else(|| IdTokenError("its answer contains none".into()))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};

    use super::*;

    #[tokio::test]
    async fn the_runner_is_asked_for_the_audience_and_a_bad_answer_is_named() {
        let long = format!(r#"{{"value":"{}"}}"#, "x".repeat(100 * ANSWER_MAX));
        for (status, body, wanted) in [
            ("200 OK", r#"{"value":"a.b.c"}"#.to_owned(), "a.b.c"),
            ("200 OK", "<html>".into(), "contains none"),
            ("200 OK", long, "contains none"),
            ("403 Forbidden", String::new(), "403"),
        ] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let url = format!("http://{}/token?api-version=2.0", listener.local_addr().unwrap());
            let runner = std::thread::spawn(move || {
                let (mut stream, mut head) = (BufReader::new(listener.accept().unwrap().0), String::new());
                while stream.read_line(&mut head).unwrap() > 2 {}
                // The client does not read an answer that is too long.
                let _ = write!(
                    stream.get_mut(),
                    "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}"
                );
                head
            });
            let found = id_token(&url, "secret", "https://p:2378").await;
            let found = found.unwrap_or_else(|error| error.to_string());
            assert!(found.contains(wanted), "{found:.200}");
            let head = tokio::task::spawn_blocking(|| runner.join().unwrap())
                .await
                .unwrap();
            assert!(
                head.contains("?api-version=2.0&audience=https%3A%2F%2Fp%3A2378 ")
                    && head.contains("Bearer secret"),
                "{head}"
            );
        }
    }
}

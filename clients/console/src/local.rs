//! The entrance of `rswarm console`: a port on the loopback addresses, for the one user who has the link.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::post;
use axum::serve::ListenerExt;
use client::calls::Client;
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;

use crate::view::layout;
use crate::visit::{Daemon, LoginKey};
use crate::{assets, guard, routes};

/// The port that is tried first.
const USUAL_PORT: u16 = 8417;
/// Number of free IPv4 ports that are tried, because another program may have the same port on IPv6.
const PORT_ATTEMPTS: usize = 8;
/// The prefix makes browsers keep the cookie from all other names.
const COOKIE: &str = "__Host-rswarm-local";
/// Maximum size of the form with the secret, in bytes. It also has the path of a page.
const FORM_MAX: usize = 16 << 10;

/// A console that listens on this machine, and makes all calls as the user who started it.
pub struct LocalConsole {
    listeners: Vec<TcpListener>,
    port: u16,
    entrance: Arc<LocalEntrance>,
}

struct LocalEntrance {
    daemon: Daemon,
    /// Browsers send a cookie to every port of a name, so other users of the machine must not guess the name.
    host: String,
    secret: String,
}

impl LocalConsole {
    /// Listens on `port`; without one, on the usual port or else on a free one.
    ///
    /// # Errors
    /// The port is in use, or the kernel gives no random bytes.
    pub async fn bind<E>(client: &Client<E>, port: Option<u16>) -> io::Result<Self> {
        let mut listeners = listen(port.unwrap_or(USUAL_PORT)).await;
        for _ in 0..PORT_ATTEMPTS {
            if listeners.is_err() && port.unwrap_or(0) == 0 {
                listeners = listen(0).await;
            }
        }
        let listeners = listeners?;
        Ok(Self {
            port: listeners[0].local_addr()?.port(),
            listeners,
            entrance: Arc::new(LocalEntrance::new(client.with_errors())?),
        })
    }

    /// Returns the link that lets a browser in. The secret is in its fragment, which browsers send to nobody.
    pub fn link(&self) -> String {
        format!(
            "http://{}:{}/#{}",
            self.entrance.host, self.port, self.entrance.secret
        )
    }

    /// Answers requests until the future is dropped.
    pub async fn serve(self) {
        let router = router(self.entrance);
        let serve = |listener: TcpListener| {
            // A key in the terminal must not wait for an acknowledgement.
            let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
            axum::serve(listener, router.clone()).into_future()
        };
        futures::future::join_all(self.listeners.into_iter().map(serve)).await;
    }
}

/// Listens on both loopback addresses. Browsers try both, so another user who had the port on one of them would get the secret.
async fn listen(port: u16) -> io::Result<Vec<TcpListener>> {
    let first = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    match TcpListener::bind((Ipv6Addr::LOCALHOST, first.local_addr()?.port())).await {
        Ok(second) => Ok(vec![first, second]),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(error),
        // The machine has no IPv6.
        Err(_) => Ok(vec![first]),
    }
}

fn random_hex(bytes: usize) -> io::Result<String> {
    let mut random = vec![0; bytes];
    getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(hex::encode(random))
}

impl LocalEntrance {
    fn new(daemon: Daemon) -> io::Result<Self> {
        Ok(Self {
            daemon: daemon.keeping_connection(),
            host: format!("{}.localhost", random_hex(6)?),
            secret: random_hex(16)?,
        })
    }

    /// Compares digests, so that the time of the answer tells nothing about the secret.
    fn is_secret(&self, text: &str) -> bool {
        Sha256::digest(text) == Sha256::digest(&self.secret)
    }
}

fn router(entrance: Arc<LocalEntrance>) -> Router {
    let enter = post(enter).layer(DefaultBodyLimit::max(FORM_MAX));
    let all = routes::pages()
        .layer(from_fn_with_state(entrance.clone(), admit))
        .route("/enter", enter.with_state(entrance.clone()))
        .merge(assets::routes());
    guard::protect(all, "http", &entrance.host)
}

async fn admit(State(entrance): State<Arc<LocalEntrance>>, mut request: Request, next: Next) -> Response {
    if !guard::cookie(request.headers(), COOKIE).is_some_and(|text| entrance.is_secret(text)) {
        return closed(request.uri().path_and_query().map_or("/", |path| path.as_str()));
    }
    request.extensions_mut().insert(entrance.daemon.clone());
    let key = LoginKey(Sha256::digest(&entrance.secret).into());
    request.extensions_mut().insert(key);
    next.run(request).await
}

/// Exchanges the secret for the cookie.
async fn enter(State(entrance): State<Arc<LocalEntrance>>, form: Bytes) -> Response {
    let field = |name: &str| {
        let found = form_urlencoded::parse(&form).find(|(key, _)| key == name);
        found.map(|(_, value)| value).unwrap_or_default()
    };
    let to = field("to");
    if !entrance.is_secret(&field("secret")) {
        return closed(&to);
    }
    let cookie = format!(
        "{COOKIE}={}; Path=/; Secure; HttpOnly; SameSite=Lax",
        entrance.secret
    );
    ([(SET_COOKIE, cookie)], Redirect::to(guard::own_path(&to))).into_response()
}

/// The page for a browser without the cookie. Its form sends the fragment of the link.
fn closed(to: &str) -> Response {
    let content = maud::html! {
        p { "Open the whole link that " code { "rswarm console" } " printed. The part after # lets you in." }
        form method="post" action="/enter" {
            input type="hidden" name="secret" data-fragment="submit";
            input type="hidden" name="to" value=(to);
        }
    };
    (
        StatusCode::UNAUTHORIZED,
        layout::bare("This console is private", content),
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn only_the_secret_of_the_link_lets_a_browser_in() {
        let entrance = Arc::new(LocalEntrance::new(Daemon::new("absent".into())).unwrap());
        let ask = async |method, path: &str, cookie: &str, body: String| {
            let request = (Request::builder().method(method).uri(path))
                .header("host", &entrance.host)
                .header("sec-fetch-site", "same-origin")
                .header("cookie", cookie);
            let request = request.body(Body::from(body)).unwrap();
            let response = router(entrance.clone()).oneshot(request).await.unwrap();
            assert!(
                response.headers().contains_key("content-security-policy"),
                "{path}"
            );
            response
        };
        for (method, path, cookie, body, wanted) in [
            ("GET", "/", "", String::new(), 401),
            ("GET", "/nowhere", "__Host-rswarm-local=", String::new(), 401),
            ("GET", "/assets/console.js", "", String::new(), 200),
            ("POST", "/enter", "", "secret=wrong".into(), 401),
            ("POST", "/enter", "", "a".repeat(FORM_MAX + 1), 413),
        ] {
            let response = ask(method, path, cookie, body).await;
            assert_eq!(response.status(), wanted, "{method} {path}");
            assert!(!response.headers().contains_key(SET_COOKIE));
        }
        let entered = ask(
            "POST",
            "/enter",
            "",
            format!("to=//a.test&secret={}", entrance.secret),
        )
        .await;
        assert_eq!(entered.headers()["location"], "/");
        let (cookie, _) = entered.headers()[SET_COOKIE]
            .to_str()
            .unwrap()
            .split_once(';')
            .unwrap();
        for (path, wanted) in [("/nowhere", 404), ("/services", 502)] {
            assert_eq!(
                ask("GET", path, cookie, String::new()).await.status(),
                wanted,
                "{path}"
            );
        }
    }

    #[tokio::test]
    async fn a_port_that_another_program_has_on_one_loopback_address_is_not_used() {
        let taken = match TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await {
            Ok(taken) => taken,
            Err(_) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap(),
        };
        let error = listen(taken.local_addr().unwrap().port()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
    }
}

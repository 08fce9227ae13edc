//! Gathers the facts for the check of a URL: from DNS, from the leader, from the proxy of each node, and with a real request.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use proto::control::{InspectProxyRequest, ProxyStatus, RouteStatus, ServingNode};
use reqwest::Url;
use tonic::Status;

use super::steps::{self, CheckFacts, CheckStep, RequestFacts};
use super::{ask, request};
use crate::calls::{CallError, Client};

/// Time after an answer in which its proxy notices that the client has gone, and counts the request.
const COUNTING_TIME: Duration = Duration::from_millis(200);

/// Checks whether a URL works. Without a scheme, the route decides about TLS. `address` takes the place of DNS.
pub async fn check<E: CallError>(
    client: &Client<E>,
    text: &str,
    address: Option<IpAddr>,
) -> Result<Vec<CheckStep>, E> {
    let (mut url, host, path) = parse(text)?;
    let listed = super::list(client, &[]).await?;
    let route = find(&listed.routes, &host, &path).cloned();
    let is_plain =
        (route.as_ref().and_then(|status| status.route.as_ref())).is_some_and(|route| route.tls_off);
    if is_plain && !text.contains("://") {
        url = parse(&format!("http://{text}"))?.0;
    }
    let name = route.as_ref().map(super::name).unwrap_or_default();
    let lookup = async {
        match address {
            Some(address) => Ok(vec![address]),
            None => resolver::lookup(&host).await.map_err(|error| error.to_string()),
        }
    };
    let asked = if route.is_some() { &listed.nodes[..] } else { &[] };
    let (addresses, proxies) = tokio::join!(lookup, inspect(client, asked, &name));
    let mut facts = CheckFacts {
        now: crate::time::now(),
        is_https: url.scheme() == "https",
        host,
        path,
        addresses,
        route,
        nodes: listed.nodes,
        proxies,
        request: None,
    };
    let targets = facts.request_targets();
    if facts.route.as_ref().is_some_and(|route| !super::is_tcp(route)) && !targets.is_empty() {
        let outcome = request::send(&url, &targets, &listed.authority).await;
        tokio::time::sleep(COUNTING_TIME).await;
        let after = inspect(client, &facts.nodes, &name).await;
        let growth = |count: fn(&ProxyStatus) -> u64| -> u64 {
            let pairs = facts.proxies.iter().zip(&after);
            pairs
                .filter_map(|(old, new)| count(new.as_ref().ok()?).checked_sub(count(old.as_ref().ok()?)))
                .sum()
        };
        let (requests, unnamed) = (growth(|proxy| proxy.requests), growth(|proxy| proxy.unnamed));
        facts.request = Some(RequestFacts {
            url: url.into(),
            outcome,
            was_counted: requests > 0,
            was_unnamed: requests > 0 && unnamed == requests,
        });
        // The request may have shown a problem to a proxy.
        facts.proxies = after;
    }
    Ok(steps::judge(&facts))
}

/// Returns the URL, and its host and path as a proxy reads them.
fn parse(text: &str) -> Result<(Url, String, String), Status> {
    let refuse = |cause: &str| {
        Status::invalid_argument(format!(
            "the URL \"{text}\" cannot be checked: {cause}; write it as https://shop.example.com/path"
        ))
    };
    let scheme = if text.contains("://") { "" } else { "https://" };
    let url = Url::parse(&format!("{scheme}{text}")).map_err(|error| refuse(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(refuse("routes serve only http and https"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(Status::invalid_argument(
            "a check sends no login: write the URL without user and password",
        ));
    }
    let host = url.host_str().and_then(routing::host_name);
    let host = host
        .ok_or_else(|| refuse("its host is no valid name"))?
        .into_owned();
    let path = routing::path::normalize_path(url.path());
    let path = path
        .ok_or_else(|| refuse("the proxy refuses its path with status 400"))?
        .into_owned();
    Ok((url, host, path))
}

/// Finds the route that a proxy chooses.
fn find<'a>(routes: &'a [RouteStatus], host: &str, path: &str) -> Option<&'a RouteStatus> {
    let of_host = routing::find_host(host, |name| {
        let all = routes
            .iter()
            .filter_map(|status| Some((status, status.route.as_ref()?)));
        Some(all.filter(|(_, route)| route.host == name).collect::<Vec<_>>())
            .filter(|found| !found.is_empty())
    })?;
    routing::path::longest_match(&of_host, |(_, route)| (route.path.as_str(), route.exact), path)
        .map(|(status, _)| *status)
}

/// Asks the proxy of each node about a route.
pub(super) async fn inspect<E: CallError>(
    client: &Client<E>,
    nodes: &[ServingNode],
    route: &str,
) -> Vec<Result<ProxyStatus, String>> {
    join_all(nodes.iter().map(|node| async move {
        let request = InspectProxyRequest { route: route.into() };
        let answer = ask(client, node, |mut host| async move {
            host.inspect_proxy(request).await
        })
        .await;
        answer
            .map(tonic::Response::into_inner)
            .map_err(|status| status.message().to_owned())
    }))
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_finds_the_route_that_the_proxy_chooses() {
        let routes = [
            ("a.test", ""),
            ("a.test", "/api"),
            ("*.a.test", ""),
            ("x.a.test", "/only"),
            ("a.test", "/one"),
            ("*", "/any"),
        ];
        let routes = routes.map(|(host, path)| RouteStatus {
            route: Some(proto::types::Route {
                host: host.into(),
                path: path.into(),
                exact: path == "/one",
                ..Default::default()
            }),
            ..RouteStatus::default()
        });
        for (text, wanted) in [
            ("A.test.:8443", Some("a.test")),
            ("http://a.test//x/../api/v1?q", Some("a.test/api")),
            ("a.test/apis", Some("a.test")),
            ("y.a.test/only", Some("*.a.test")),
            ("x.a.test/other", None),
            ("b.test", None),
            ("b.test/any", Some("*/any")),
            ("a.test/one", Some("a.test/one$")),
            ("a.test/one/more", Some("a.test")),
        ] {
            let (_, host, path) = parse(text).unwrap();
            assert_eq!(
                find(&routes, &host, &path).map(crate::routes::name).as_deref(),
                wanted,
                "{text}"
            );
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "ftp://a.test",
            "a.test:port",
            "a b",
            "https://me:word@a.test",
            "a.test/a/..%2Fb",
        ] {
            assert_eq!(
                parse(text).unwrap_err().code(),
                tonic::Code::InvalidArgument,
                "{text}"
            );
        }
    }
}

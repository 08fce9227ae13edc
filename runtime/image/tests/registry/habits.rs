//! What real registries, mirrors and builders do, although the simplest reading of the specifications does not expect it.

use std::collections::{BTreeMap, BTreeSet};

use image::{PruneRequest, Registries, RegistryError, RegistrySettings};
use serde_json::{Value, json};

use super::server::{Fault, Gate, Server};
use super::{INDEX, image_architecture, need_root, publish, pull, quiet, request, store, user, words};

/// Publishes an index as `shop/web:1`, and returns its digest.
fn index(server: &Server, entries: &[Value]) -> String {
    let text = json!({"schemaVersion": 2, "manifests": entries}).to_string();
    server.manifest("shop/web", "1", INDEX, &text)
}

fn entry(digest: &str) -> Value {
    json!({"size": 1, "digest": digest})
}

fn manifest_gets(server: &Server) -> usize {
    let seen = server.seen();
    seen.iter()
        .filter(|s| s.method == "GET" && s.path.contains("/manifests/"))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_image_is_found_in_every_form_of_an_index() {
    need_root();
    let server = Server::start(Gate::Open);
    let (other, own) = (
        publish(&server, "s390x", 10),
        publish(&server, image_architecture(), 20),
    );
    let typed = |kind: &str| {
        let platform = json!({"os": "linux", "architecture": image_architecture()});
        json!({"size": 1, "digest": own.manifest, "platform": platform, "artifactType": kind})
    };
    let inner = index(&server, &[typed("")]);
    for (what, entries, want) in [
        (
            "the type of the config",
            vec![typed("application/vnd.oci.image.config.v1+json")],
            own.id.as_str(),
        ),
        (
            "an artifact",
            vec![typed("application/spdx+json")],
            "available: none",
        ),
        (
            "no platforms",
            vec![entry(&other.manifest), entry(&own.manifest)],
            &own.id,
        ),
        (
            "only another platform",
            vec![entry(&other.manifest)],
            "available: linux/s390x",
        ),
        (
            "an index in the index",
            vec![entry(&other.manifest), entry(&inner)],
            &own.id,
        ),
    ] {
        index(&server, &entries);
        let (_dir, store) = store();
        let pulled = pull(&store, &server.name("shop/web:1")).await;
        let said = pulled.map_or_else(|error| words(&error), |image| image.id);
        assert!(said.contains(want), "{what}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_of_an_unchanged_image_fetches_no_manifest() {
    need_root();
    let (server, (_dir, store)) = (Server::start(Gate::Open), store());
    let image = publish(&server, image_architecture(), 10);
    let inner = index(&server, &[entry(&image.manifest)]);
    let outer = index(&server, &[entry(&inner)]);
    let name = server.name("shop/web:1");
    pull(&store, &name).await.unwrap();
    // The removal of another image looks for manifests that no name needs.
    store
        .import(&super::layer("a", b"a")[..], &image::ImportRequest::default())
        .unwrap();
    store.prune(&PruneRequest::default(), &BTreeSet::new()).unwrap();
    assert_eq!(pull(&store, &name).await.unwrap().digest, outer);
    assert_eq!(manifest_gets(&server), 3);
    let newer = publish(&server, image_architecture(), 20);
    assert_eq!(pull(&store, &name).await.unwrap().id, newer.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_deploy_fetches_each_manifest_once_and_only_for_those_with_a_login() {
    need_root();
    let (server, (_dir, store)) = (Server::start(Gate::Basic), store());
    let image = publish(&server, image_architecture(), 10);
    let digest = index(&server, &[entry(&image.manifest)]);
    let (registries, login) = (Registries::new(RegistrySettings::default()), user("secret"));
    let name = server.name("shop/web:1").parse().unwrap();
    let pinned = request(&server.name(&format!("shop/web:1@{digest}")), login.clone());
    let platform = image::Platform::host();
    registries.resolve(&name, login.as_ref()).await.unwrap();
    registries
        .volumes(&pinned.reference, &platform, login.as_ref())
        .await
        .unwrap();
    registries.pull(&store, &pinned, None, &quiet()).await.unwrap();
    registries.resolve(&name, login.as_ref()).await.unwrap();
    let mut counted = server.seen();
    counted.retain(|s| s.method == "GET" && s.path.contains("/manifests/") && s.authorization.is_some());
    assert_eq!(counted.len(), 2, "{counted:?}");
    for other in [None, user("wrong")] {
        registries
            .resolve(&pinned.reference, other.as_ref())
            .await
            .unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_image_keeps_the_digest_of_its_registry_if_the_archive_proves_it() {
    need_root();
    let (server, (_dir, first)) = (Server::start(Gate::Open), store());
    let image = publish(&server, image_architecture(), 10);
    let digest = index(&server, &[entry(&image.manifest)]);
    let name = server.name(&format!("shop/web:1@{digest}"));
    pull(&first, &name).await.unwrap();
    let mut archive = Vec::new();
    first
        .save(std::slice::from_ref(&name), None, &mut archive)
        .unwrap();
    let (_other_dir, second) = store();
    let mut changed = archive.clone();
    let claim = format!("@{digest}");
    let at = changed
        .windows(claim.len())
        .position(|w| w == claim.as_bytes())
        .unwrap();
    changed[at + claim.len() - 64..][..64].fill(b'0');
    let refused = second.load(&changed[..], &mut |_| {}).unwrap_err();
    assert!(refused.to_string().contains("E_DIGEST"), "{refused}");
    second.load(&archive[..], &mut |_| {}).unwrap();
    assert_eq!(second.resolve(&name).unwrap().id, image.id);
    let mut again = Vec::new();
    second.save(&[name], None, &mut again).unwrap();
    assert!(again == archive, "the next host gets the same archive");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_is_down_is_asked_once() {
    need_root();
    for status in [429, 502, 503] {
        let (own, mirror) = (Server::start(Gate::Open), Server::start(Gate::Open));
        publish(&own, image_architecture(), 10);
        mirror.fault("/v2/", Fault::Status(status, vec![]));
        let mirrors = BTreeMap::from([(
            own.address.to_string(),
            vec![format!("http://{}", mirror.address)],
        )]);
        let registries = Registries::new(RegistrySettings {
            mirrors,
            ..RegistrySettings::default()
        });
        let (_dir, store) = store();
        let wanted = request(&own.name("shop/web:1"), None);
        registries.pull(&store, &wanted, None, &quiet()).await.unwrap();
        assert_eq!(mirror.seen().len(), 1, "{status}");
    }
}

#[tokio::test]
async fn a_rate_limit_without_a_time_is_reported_with_the_words_of_the_registry() {
    let server = Server::start(Gate::Open);
    publish(&server, image_architecture(), 10);
    for _ in 0..3 {
        server.fault("/manifests/", Fault::Refusal(429, "TOOMANYREQUESTS"));
    }
    let name = server.name("shop/web:1").parse().unwrap();
    let error = Registries::new(RegistrySettings::default())
        .resolve(&name, None)
        .await
        .unwrap_err();
    assert!(
        matches!(error, RegistryError::Busy { .. }) && error.to_string().contains("as told"),
        "{error}"
    );
}

#[tokio::test]
async fn a_host_behind_a_redirect_gets_a_token_of_its_own_and_never_the_login() {
    let (first, second) = (Server::start(Gate::Basic), Server::start(Gate::PublicToken));
    let image = publish(&second, image_architecture(), 10);
    let digest = index(&second, &[entry(&image.manifest)]);
    let place = format!("http://{}/v2/shop/web/manifests/1", second.address);
    for _ in 0..2 {
        first.fault(
            "/manifests/",
            Fault::Status(307, vec![("Location", place.clone())]),
        );
    }
    let name = first.name("shop/web:1").parse().unwrap();
    let registries = Registries::new(RegistrySettings::default());
    let found = registries.resolve(&name, user("secret").as_ref()).await.unwrap();
    assert_eq!(found.digest, digest);
    assert!(found.platforms.is_empty(), "the index names no platform");
    let logins: Vec<String> = second
        .seen()
        .into_iter()
        .filter_map(|s| s.authorization)
        .collect();
    assert_eq!(logins, ["Bearer good-for-all"]);
}

#[tokio::test]
async fn a_registry_without_tls_and_without_a_port_is_at_port_80() {
    need_root();
    let _server = Server::start_at("127.0.80.1:80", Gate::Basic);
    let registries = Registries::new(RegistrySettings {
        plain_http: BTreeSet::from(["127.0.80.1".to_owned()]),
        ..RegistrySettings::default()
    });
    registries
        .check_login("127.0.80.1", &user("secret").unwrap())
        .await
        .unwrap();
}

#[tokio::test]
async fn a_list_of_tags_without_end_is_refused() {
    let server = Server::start(Gate::Open);
    let registries = Registries::new(RegistrySettings::default());
    let name = server.name("endless").parse().unwrap();
    let error = registries.tags(&name, None).await.unwrap_err();
    assert!(error.to_string().contains("does not end"), "{error}");
}

#[tokio::test]
async fn an_error_page_of_the_proxy_before_a_registry_is_an_outage() {
    let outcome = async |status: u16| {
        let server = Server::start(Gate::Open);
        for _ in 0..10 {
            let page = vec![("Content-Type", "text/html".into())];
            server.fault("/manifests/", Fault::Status(status, page));
        }
        let name = server.name("shop/web:1").parse().unwrap();
        let registries = Registries::new(RegistrySettings::default());
        registries.resolve(&name, None).await.unwrap_err().is_outage()
    };
    let found = tokio::join!(outcome(502), outcome(521), outcome(403));
    assert_eq!(found, (true, true, false));
}

#[tokio::test]
async fn a_busy_token_server_and_a_token_that_expires_in_a_pause_fail_nothing() {
    let busy = || Fault::Status(429, vec![("Retry-After", "0".into())]);
    for (part, faults) in [
        ("/public-token", vec![busy(), Fault::Status(502, vec![])]),
        ("/manifests/", vec![busy(), Fault::Status(401, vec![])]),
    ] {
        let server = Server::start(Gate::PublicToken);
        publish(&server, image_architecture(), 10);
        for mut fault in faults {
            if let Fault::Status(401, headers) = &mut fault {
                let challenge = format!("Bearer realm=\"http://{}/public-token\"", server.address);
                headers.push(("WWW-Authenticate", challenge));
            }
            server.fault(part, fault);
        }
        let name = server.name("shop/web:1").parse().unwrap();
        let registries = Registries::new(RegistrySettings::default());
        let was_busy = std::sync::OnceLock::new();
        let on_busy = |_: &str, _| _ = was_busy.set(());
        let found = registries.resolve_watched(&name, None, &on_busy).await;
        assert!(found.is_ok() && was_busy.get().is_some(), "{part}");
        let seen = server.seen();
        assert!(
            seen.iter().filter(|s| s.path == "/public-token").count() > 1,
            "{part}"
        );
    }
}

#[tokio::test]
async fn the_advice_after_a_wrong_password_also_fits_the_login_of_a_stack() {
    let server = Server::start(Gate::Token);
    let name = server.name("shop/web:1").parse().unwrap();
    let registries = Registries::new(RegistrySettings::default());
    let error = registries
        .resolve(&name, user("wrong").as_ref())
        .await
        .unwrap_err();
    assert!(error.to_string().contains("--stack"), "{error}");
}

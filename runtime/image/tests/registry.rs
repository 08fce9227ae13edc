//! Pulls and pushes with a small registry that simulates the failures of real ones.

#[path = "registry/certificates.rs"]
mod certificates;
#[path = "registry/habits.rs"]
mod habits;
#[path = "registry/server.rs"]
mod server;

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use image::{
    ImageStore, LayerProgress, OnProgress, Progress, PullRequest, PulledImage, PushRequest, Registries,
    RegistryError, RegistryLogin, RegistrySettings,
};
use server::{Fault, Gate, Server, digest};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

fn need_root() {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
}

fn store() -> (tempfile::TempDir, ImageStore) {
    let dir = tempfile::tempdir().expect("a folder");
    let store = ImageStore::open(&dir.path().join("store")).expect("a store");
    (dir, store)
}

/// Builds a tar with one file.
fn layer(name: &str, content: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_data(&mut header, name, content).expect("a file");
    builder.into_inner().expect("a tar")
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    use std::io::Write;
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("packed");
    encoder.finish().expect("packed")
}

/// Returns incompressible bytes, so that the compressed layer has a known minimum size.
fn noise(length: usize) -> Vec<u8> {
    let mut state = 88_172_645_463_325_252_u64;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[3]
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// Publishes an image with two layers as `shop/web:1`.
struct Image {
    id: String,
    manifest: String,
    layers: Vec<String>,
}

fn publish(server: &Server, architecture: &str, large: usize) -> Image {
    let tars = [layer("etc/motd", b"hello"), layer("data", &noise(large))];
    let diff_ids: Vec<String> = tars.iter().map(|t| format!("\"{}\"", digest(t))).collect();
    let config = format!(
        r#"{{"architecture":"{architecture}","os":"linux","config":{{"Cmd":["/a"]}},"rootfs":{{"type":"layers","diff_ids":[{}]}}}}"#,
        diff_ids.join(",")
    );
    let layers: Vec<(String, usize)> = (tars.iter().map(|t| gzip(t)))
        .map(|p| (server.blob(&p), p.len()))
        .collect();
    let described: Vec<String> = (layers.iter())
        .map(|(digest, size)| {
            format!(r#"{{"mediaType":"application/vnd.oci.image.layer.v1.tar+gzip","size":{size},"digest":"{digest}"}}"#)
        })
        .collect();
    let id = server.blob(config.as_bytes());
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"{MANIFEST}","config":{{"mediaType":"x","size":{},"digest":"{id}"}},"layers":[{}]}}"#,
        config.len(),
        described.join(",")
    );
    Image {
        id,
        manifest: server.manifest("shop/web", "1", MANIFEST, &manifest),
        layers: layers.into_iter().map(|(digest, _)| digest).collect(),
    }
}

fn quiet() -> OnProgress {
    Arc::new(|_| {})
}

fn request(name: &str, credentials: Option<RegistryLogin>) -> PullRequest {
    PullRequest {
        reference: name.parse().expect("a name"),
        platform: None,
        credentials,
    }
}

async fn pull(store: &ImageStore, name: &str) -> Result<PulledImage, RegistryError> {
    let registries = Registries::new(RegistrySettings::default());
    let pulled = registries.pull(store, &request(name, None), None, &quiet()).await;
    if let Err(error) = &pulled {
        // Printed for a failing test, because the error alone does not show its causes.
        println!("{name}: {}", words(error));
    }
    pulled
}

fn user(password: &str) -> Option<RegistryLogin> {
    Some(RegistryLogin::Password {
        username: "user".into(),
        password: password.into(),
    })
}

fn words(error: &RegistryError) -> String {
    causes::chain(error)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_pulled_once_and_found_by_name_and_digest() {
    need_root();
    let (server, (_dir, store)) = (Server::start(Gate::Open), store());
    let image = publish(&server, image_architecture(), 300_000);
    let name = server.name("shop/web:1");
    let seen: Arc<Mutex<Vec<Progress>>> = Arc::default();
    let progress = seen.clone();
    let registries = Registries::new(RegistrySettings::default());
    let pulled = registries
        .pull(
            &store,
            &request(&name, None),
            None,
            &(Arc::new(move |p| progress.lock().unwrap().push(p)) as OnProgress),
        )
        .await
        .unwrap();
    assert_eq!(
        (&pulled.id, &pulled.digest, pulled.is_new),
        (&image.id, &image.manifest, true)
    );
    let done = |p: &&Progress| {
        matches!(
            p,
            Progress::Layer {
                state: LayerProgress::Done,
                ..
            }
        )
    };
    assert_eq!(seen.lock().unwrap().iter().filter(done).count(), 2);
    assert_eq!(
        store.inventory().expect("the images")[0].manifest.as_ref(),
        Some(&image.manifest)
    );
    let pinned = format!("{name}@{}", image.manifest);
    for name in [&name, &pinned, &image.id] {
        let found = store.resolve(name).unwrap();
        assert_eq!(found.id, image.id, "{name}");
        assert_eq!(fs::read(found.layers[1].join("etc/motd")).unwrap(), b"hello");
    }
    assert!(store.resolve(&format!("{name}@{}", digest(b"another"))).is_err());
    let shown = store.inspect(&name).unwrap();
    assert_eq!(
        shown["RepoDigests"][0],
        format!("{}@{}", server.name("shop/web"), image.manifest)
    );

    let again = pull(&store, &name).await.unwrap();
    assert!(!again.is_new);
    assert!(
        image.layers.iter().all(|layer| server.gets(layer) == 1),
        "layers that are here are not asked for"
    );

    // Another store pulls the same image by its digest, so the image has no name there.
    let (_other_dir, other) = self::store();
    pull(&other, &pinned).await.unwrap();
    assert!(other.resolve(&pinned).is_ok() && other.resolve(&name).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_transfer_is_resumed() {
    need_root();
    let server = Server::start(Gate::Open);
    let image = publish(&server, image_architecture(), 900_000);
    let (_dir, store) = store();
    let large = &image.layers[1];
    server.fault(large, Fault::BreakAfter(200_000));
    server.fault(large, Fault::BreakAfter(300_000));
    server.fault(large, Fault::IgnoreRange);
    pull(&store, &server.name("shop/web:1")).await.unwrap();
    let ranges: Vec<Option<String>> = (server.seen().into_iter())
        .filter(|s| s.path.ends_with(large.as_str()))
        .map(|s| s.range)
        .collect();
    assert_eq!(
        ranges,
        [None, Some("bytes=200000-".into()), Some("bytes=500000-".into())]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_pull_does_not_fetch_complete_layers_again() {
    need_root();
    let server = Server::start(Gate::Open);
    let image = publish(&server, image_architecture(), 900_000);
    let (dir, store) = store();
    let large = &image.layers[1];
    server.fault(large, Fault::BreakAfter(400_000));
    server.fault(large, Fault::Status(403, vec![]));
    let name = server.name("shop/web:1");
    let error = pull(&store, &name).await.unwrap_err();
    assert!(matches!(error, RegistryError::Denied { .. }), "{error}");
    assert!(store.resolve(&name).is_err() && store.resolve(&image.id).is_err());
    // A new process knows only the files on disk.
    drop(store);
    let store = ImageStore::open(&dir.path().join("store")).unwrap();
    pull(&store, &name).await.unwrap();
    let last = server
        .seen()
        .into_iter()
        .rfind(|s| s.path.ends_with(large.as_str()))
        .unwrap();
    assert_eq!(last.range.as_deref(), Some("bytes=400000-"));
    assert_eq!(fs::read_dir(dir.path().join("store/partial")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_are_sent_only_to_the_registry() {
    need_root();
    for gate in [Gate::Basic, Gate::Token] {
        let (server, elsewhere) = (Server::start(gate.clone()), Server::start(Gate::Open));
        let image = publish(&server, image_architecture(), 1_000);
        publish(&elsewhere, image_architecture(), 1_000);
        // Like registries that store their blobs in an object store.
        let place = format!("http://{}/v2/x/blobs/{}", elsewhere.address, image.layers[0]);
        let (_dir, store) = store();
        let name = server.name("shop/web:1");
        let registries = Registries::new(RegistrySettings::default());
        let try_with = |credentials| {
            let (registries, store, name) = (registries.clone(), store.clone(), name.clone());
            async move {
                registries
                    .pull(&store, &request(&name, credentials), None, &quiet())
                    .await
            }
        };
        let nobody = try_with(None).await.unwrap_err();
        assert!(
            matches!(nobody, RegistryError::LoginNeeded { .. }),
            "{gate:?}: {nobody}"
        );
        let wrong = try_with(user("wrong")).await.unwrap_err();
        assert!(
            matches!(
                wrong,
                RegistryError::WrongLogin { .. } | RegistryError::Denied { .. }
            ),
            "{gate:?}: {wrong}"
        );
        assert!(
            registries
                .check_login(&server.address.to_string(), &user("wrong").unwrap())
                .await
                .is_err()
        );
        registries
            .check_login(&server.address.to_string(), &user("secret").unwrap())
            .await
            .unwrap();
        server.fault(&image.layers[0], Fault::Status(307, vec![("Location", place)]));
        try_with(user("secret")).await.unwrap();
        let there = elsewhere.seen();
        assert!(
            !there.is_empty() && there.iter().all(|s| s.authorization.is_none()),
            "{gate:?}: {there:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_waits_as_long_as_a_busy_registry_requests() {
    need_root();
    let (server, (_dir, store)) = (Server::start(Gate::Open), store());
    publish(&server, image_architecture(), 1_000);
    server.fault(
        "/manifests/",
        Fault::Status(429, vec![("Retry-After", "1".into())]),
    );
    let began = Instant::now();
    pull(&store, &server.name("shop/web:1")).await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(1));
    server.fault(
        "/manifests/",
        Fault::Status(503, vec![("Retry-After", "3000".into())]),
    );
    let error = pull(&store, &server.name("shop/web:1")).await.unwrap_err();
    assert!(words(&error).contains("3000 s"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_failure_has_its_own_message_and_leaves_nothing() {
    need_root();
    let server = Server::start(Gate::Open);
    let image = publish(&server, image_architecture(), 1_000);
    let bad = |text: &str| server.manifest("shop/bad", &digest(text.as_bytes())[7..15], MANIFEST, text);
    let not_a_layer = bad(r#"{"config":{"size":1,"digest":"sha256:../../x"},"layers":[]}"#);
    let loops = format!("http://{}/v2/shop/web/manifests/1", server.address);
    let redirect = || Fault::Status(302, vec![("Location", loops.clone())]);
    type Row<'a> = (&'a str, String, Vec<(&'a str, Fault)>, &'a str);
    let web = || "shop/web:1".to_owned();
    let rows: Vec<Row<'_>> = vec![
        ("no such tag", "shop/web:2".into(), vec![], "has no image 2"),
        (
            "no such repository",
            "shop/none:1".into(),
            vec![],
            "has no repository shop/none",
        ),
        (
            "no permission",
            web(),
            vec![("/manifests/", Fault::Status(403, vec![]))],
            "no permission",
        ),
        (
            "a login page",
            web(),
            vec![("/manifests/", Fault::Page)],
            "web page",
        ),
        (
            "wrong bytes",
            web(),
            vec![(&image.layers[0], Fault::WrongBytes)],
            "damaged data",
        ),
        (
            "a manifest without end",
            web(),
            vec![("/manifests/", Fault::Endless)],
            "more than 4194304 bytes",
        ),
        (
            "redirects without end",
            web(),
            vec![("/manifests/", redirect()); 11],
            "redirects a request too often",
        ),
        (
            "a digest that would be a path",
            format!("shop/bad@{not_a_layer}"),
            vec![],
            "where a digest is expected",
        ),
    ];
    let (dir, store) = store();
    for (what, name, faults, want) in rows {
        for (part, fault) in faults {
            server.fault(part, fault);
        }
        let error = pull(&store, &server.name(&name)).await.expect_err(what);
        assert!(words(&error).contains(want), "{what}: {}", words(&error));
        assert_eq!(store.list().expect("the images").len(), 0, "{what}");
        // The transfer of the second layer ends a moment later.
        let deadline = Instant::now() + Duration::from_secs(10);
        while fs::read_dir(dir.path().join("store/tmp")).unwrap().count() > 0 {
            assert!(Instant::now() < deadline, "{what}: something half done stays");
            tokio::task::yield_now().await;
        }
    }
    pull(&store, &server.name("shop/web:1")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_image_for_this_platform_is_pulled_unless_another_is_requested() {
    need_root();
    let server = Server::start(Gate::Open);
    let other = publish(&server, "riscv64", 1_000);
    let (_dir, store) = store();
    let name = server.name("shop/web:1");
    let error = pull(&store, &name).await.unwrap_err();
    assert!(words(&error).contains("available: linux/riscv64"), "{error}");
    let own = publish(&server, image_architecture(), 2_000);
    let entry = |manifest: &str, architecture: &str| {
        format!(
            r#"{{"mediaType":"{MANIFEST}","size":1,"digest":"{manifest}","platform":{{"os":"linux","architecture":"{architecture}"}}}}"#
        )
    };
    let index = format!(
        r#"{{"schemaVersion":2,"manifests":[{},{}]}}"#,
        entry(&other.manifest, "riscv64"),
        entry(&own.manifest, image_architecture())
    );
    let index = server.manifest("shop/web", "1", INDEX, &index);
    let pulled = pull(&store, &name).await.unwrap();
    assert_eq!(
        (&pulled.id, &pulled.digest),
        (&own.id, &index),
        "the digest is that of the index"
    );
    assert_eq!(store.resolve(&format!("{name}@{index}")).unwrap().id, own.id);
    assert_eq!(
        store.inventory().expect("the images")[0].manifest,
        None,
        "an index has other images"
    );
    let asked = PullRequest {
        platform: Some("linux/riscv64".parse().unwrap()),
        ..request(&name, None)
    };
    let pulled = Registries::new(RegistrySettings::default())
        .pull(&store, &asked, None, &quiet())
        .await
        .unwrap();
    assert_eq!(pulled.id, other.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_image_for_one_platform_leaves_the_others_unchanged() {
    let (server, (_dir, store)) = (Server::start(Gate::Open), store());
    let entry = |architecture: &str, content: &[u8]| {
        format!(
            r#"{{"mediaType":"{MANIFEST}","size":1,"digest":"{}","platform":{{"os":"linux","architecture":"{architecture}"}}}}"#,
            digest(content)
        )
    };
    let [earlier, _] = [b"old", b"new"].map(|content| {
        let entries = [entry("amd64", b"same"), entry("arm64", content)].join(",");
        server.manifest(
            "shop/web",
            "1",
            INDEX,
            &format!(r#"{{"schemaVersion":2,"manifests":[{entries}]}}"#),
        )
    });
    let name = server.name("shop/web:1").parse().unwrap();
    let registries = Registries::new(RegistrySettings::default());
    let new = registries.resolve(&name, None).await.unwrap();
    for (present, wanted) in [(earlier, "amd64"), (digest(b"deleted"), "")] {
        let same = registries.unchanged_architectures(&store, &name, (&present, &new), None);
        assert_eq!(same.await.unwrap().join(","), wanted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_tells_the_platforms_of_an_image() {
    let server = Server::start(Gate::Open);
    let image = publish(&server, "riscv64", 1_000);
    let name = server.name("shop/web:1").parse().unwrap();
    let registries = Registries::new(RegistrySettings::default());
    let index = format!(
        r#"{{"schemaVersion":2,"manifests":[{{"mediaType":"{MANIFEST}","size":1,"digest":"{}","platform":{{"os":"linux","architecture":"arm","variant":"v7"}}}}]}}"#,
        image.manifest
    );
    let found = registries.resolve(&name, None).await.unwrap();
    assert_eq!(
        (found.digest, found.media_type.as_str()),
        (image.manifest, MANIFEST)
    );
    assert_eq!(
        found
            .platforms
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>(),
        ["linux/riscv64"]
    );
    let digest = server.manifest("shop/web", "1", INDEX, &index);
    let found = registries.resolve(&name, None).await.unwrap();
    assert_eq!((found.digest, found.media_type.as_str()), (digest, INDEX));
    assert_eq!(found.size, index.len() as u64);
    assert_eq!(
        found
            .platforms
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>(),
        ["linux/arm/v7"]
    );
}

fn image_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_is_tried_first_and_may_lack_images() {
    need_root();
    let (own, mirror) = (Server::start(Gate::Open), Server::start(Gate::Open));
    let image = publish(&own, image_architecture(), 1_000);
    publish(&mirror, image_architecture(), 1_000);
    mirror.fault(&image.layers[0], Fault::Status(404, vec![]));
    let settings = RegistrySettings {
        mirrors: BTreeMap::from([(
            own.address.to_string(),
            vec![format!("http://{}", mirror.address)],
        )]),
        ..RegistrySettings::default()
    };
    let (_dir, store) = store();
    let wanted = request(&own.name("shop/web:1"), user("secret"));
    Registries::new(settings)
        .pull(&store, &wanted, None, &quiet())
        .await
        .unwrap();
    assert_eq!((own.gets(&image.layers[0]), own.gets(&image.layers[1])), (1, 0));
    assert!(
        mirror.seen().iter().all(|s| s.authorization.is_none()),
        "a mirror gets no login"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pushed_image_is_pulled_with_the_same_digest() {
    need_root();
    let server = Server::start(Gate::Token);
    let (_dir, store) = store();
    let tar = layer("bin/a", &noise(500_000));
    let import = image::ImportRequest {
        reference: Some(server.name("team/app:1")),
        ..image::ImportRequest::default()
    };
    store.import(&tar[..], &import).unwrap();
    let push = |name: &str, store: &ImageStore| {
        let request = PushRequest {
            reference: server.name(name).parse().unwrap(),
            credentials: user("secret"),
        };
        let store = store.clone();
        async move {
            Registries::new(RegistrySettings::default())
                .push(&store, &request, &quiet())
                .await
        }
    };
    let digest = push("team/app:1", &store).await.unwrap().digest;
    let uploads = || {
        server
            .seen()
            .iter()
            .filter(|s| s.method == "PUT" && s.path.contains("/uploads/"))
            .count()
    };
    assert_eq!(uploads(), 2, "one layer and the config");
    assert_eq!(push("team/app:1", &store).await.unwrap().digest, digest);
    assert_eq!(uploads(), 2, "nothing is sent twice");

    // Pulled by another store and pushed under another name, the manifest stays the same.
    let (_other_dir, other) = self::store();
    let registries = Registries::new(RegistrySettings::default());
    let pulled = registries
        .pull(
            &other,
            &request(&server.name("team/app:1"), user("secret")),
            None,
            &quiet(),
        )
        .await
        .unwrap();
    assert_eq!(pulled.digest, digest);
    other
        .tag(&server.name("team/app:1"), &server.name("team/app:2"))
        .unwrap();
    assert_eq!(push("team/app:2", &other).await.unwrap().digest, digest);
    assert_eq!(server.pushed("team/app", "2"), server.pushed("team/app", "1"));
    let missing = push("team/none:1", &store).await.unwrap_err();
    assert!(matches!(missing, RegistryError::Store(_)), "{missing}");
}

#[tokio::test]
async fn a_registry_is_searched_for_names() {
    let server = Server::start(Gate::Open);
    publish(&server, image_architecture(), 10);
    let registries = Registries::new(RegistrySettings::default());
    let host = server.address.to_string();
    let search = async |term: &str, limit| {
        let found = registries.search(&host, term, limit, None).await.unwrap();
        found
            .into_iter()
            .map(|found| (found.name, found.stars))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        search("Web", 25).await,
        [("shop/web".to_owned(), 0)],
        "by its list of names"
    );
    assert_eq!(search("other", 25).await, []);
    server.fault("/v1/search", Fault::Page);
    assert_eq!(
        search("web", 25).await.len(),
        1,
        "its search is a page for people"
    );
    server.fault("_catalog", Fault::Status(404, vec![]));
    let neither = registries.search(&host, "web", 25, None).await.unwrap_err();
    assert!(
        neither.to_string().contains("a search, and for the names"),
        "{neither}"
    );
    server.fault("_catalog", Fault::Status(401, vec![]));
    let nobody = registries.search(&host, "web", 25, None).await.unwrap_err();
    assert!(matches!(nobody, RegistryError::ListNeedsLogin { .. }), "{nobody}");
    server.answer_searches(
        r#"{"results":[{"name":"a/web","description":null,"star_count":7,"is_official":true},{"name":"b/web"}]}"#,
    );
    assert_eq!(
        search("web", 25).await,
        [("a/web".to_owned(), 7), ("b/web".to_owned(), 0)]
    );
    assert_eq!(search("web", 1).await, [("a/web".to_owned(), 7)]);
    let asked = server.seen().last().unwrap().path.clone();
    assert_eq!(asked, "/v1/search");
}

//! Wrong tokens, and a scripted provider for the answers that a real one never gives.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use model::object::Confidential;
use model::{AccessId, Timestamp};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tonic::Status;

use super::attempts::CONFIRMATIONS_MAX;
use super::provider::{ANSWER_MAX, FETCH_PAUSE, KEYS_LIFETIME};
use super::signature::{TOKEN_MAX, read_keys};
use super::*;

const DESCRIPTION: &str = "/.well-known/openid-configuration";
const NOW: Timestamp = Timestamp(1_000_000_000);

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn jwk(seed: u8) -> Value {
    json!({"kty": "OKP", "crv": "Ed25519", "kid": seed.to_string(), "x": encode(pair(seed).public_key())})
}

fn sign(seed: u8, header: &Value, claims: &Value) -> String {
    let text = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    format!("{text}.{}", encode(pair(seed).sign(text.as_bytes())))
}

fn token(seed: u8) -> String {
    sign(
        seed,
        &json!({"alg": "EdDSA", "kid": seed.to_string()}),
        &json!({"sub": "u1"}),
    )
}

fn refusal<T>(result: Result<T, Status>) -> String {
    result
        .err()
        .map(|status| status.message().to_owned())
        .unwrap_or_default()
}

/// A provider on this host: the status and body for each path, and the requests so far.
#[derive(Default)]
struct Script {
    answers: BTreeMap<&'static str, (&'static str, String)>,
    seen: Vec<String>,
}

async fn serve() -> (Arc<ProviderClient>, Arc<Mutex<Script>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let description = json!({
        "issuer": "BASE", "jwks_uri": "BASE/keys", "authorization_endpoint": "BASE/auth?tenant=1",
        "token_endpoint": "BASE/token", "userinfo_endpoint": "BASE/me",
    });
    let answers = [
        (DESCRIPTION, description),
        ("/keys", json!({"keys": [jwk(1)]})),
        ("/token", json!({"id_token": token(1), "access_token": "at"})),
        ("/me", json!({"sub": "u1", "groups": ["shop"]})),
    ];
    let answers = answers
        .map(|(path, body)| (path, ("200 OK", body.to_string())))
        .into();
    let script = Arc::new(Mutex::new(Script {
        answers,
        seen: Vec::new(),
    }));
    let (base, shared) = (url.clone(), script.clone());
    tokio::spawn(async move {
        loop {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body).await.unwrap();
            shared
                .lock()
                .seen
                .push(format!("{head}{}", String::from_utf8_lossy(&body)));
            let (status, body) = shared.lock().answers[head.split(' ').nth(1).unwrap()].clone();
            let answer =
                format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}").replace("BASE", &base);
            // The client does not read an answer that is too long.
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    let client = ProviderClient::new(IdProvider {
        name: "corp".into(),
        url,
        client_id: "rswarm".into(),
        client_secret: Confidential("a:b".into()),
        audience: String::new(),
        scopes: vec!["email".into()],
        roots: String::new(),
    });
    (Arc::new(client), script)
}

async fn pass(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[test]
fn each_algorithm_accepts_the_signature_of_another_library_and_no_other_claims() {
    let all: Value = serde_json::from_str(include_str!("signed_by_authlib.json")).unwrap();
    let (keys, tokens) = (
        read_keys(all.as_object().unwrap()),
        all["tokens"].as_object().unwrap(),
    );
    assert_eq!(tokens.len(), 7);
    for (algorithm, token) in tokens {
        let token = token.as_str().unwrap();
        assert!(
            SignedClaims::read(token).unwrap().is_signed_by(&keys),
            "{algorithm}"
        );
        let changed = token.replace(token.split('.').nth(1).unwrap(), &encode(r#"{"sub":"u2"}"#));
        assert!(
            !SignedClaims::read(&changed).unwrap().is_signed_by(&keys),
            "{algorithm}"
        );
    }
}

#[test]
fn a_wrong_token_is_refused() {
    let mut for_encryption = jwk(3);
    for_encryption["use"] = "enc".into();
    let set = json!({"keys": [7, {"kty": "new"}, {"kty": "oct", "k": encode("k")}, for_encryption, jwk(1)]});
    let keys = read_keys(set.as_object().unwrap());
    let with = |seed, header: Value| sign(seed, &header, &json!({}));
    let with_hmac = |secret: &[u8]| {
        let text = format!("{}.e30", encode(r#"{"alg":"HS256"}"#));
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret);
        format!("{text}.{}", encode(ring::hmac::sign(&key, text.as_bytes())))
    };
    let good = token(1);
    for (row, text, is_accepted) in [
        ("the right key", format!("{good}\n"), true),
        ("no kid", with(1, json!({"alg": "EdDSA"})), true),
        ("another key", with(2, json!({"alg": "EdDSA", "kid": "1"})), false),
        ("another kid", with(1, json!({"alg": "EdDSA", "kid": "2"})), false),
        (
            "a key of its own",
            with(2, json!({"alg": "EdDSA", "jwk": jwk(2)})),
            false,
        ),
        ("a key for encryption", token(3), false),
        ("another algorithm", with(1, json!({"alg": "ES256"})), false),
        (
            "no algorithm",
            format!("{}.e30.", encode(r#"{"alg":"none"}"#)),
            false,
        ),
        (
            "the public key as a secret",
            with_hmac(pair(1).public_key().as_ref()),
            false,
        ),
        ("a published secret", with_hmac(b"k"), false),
        (
            "an extension",
            with(1, json!({"alg": "EdDSA", "crit": ["b64"]})),
            false,
        ),
        ("cut", good[..good.len() - 4].to_owned(), false),
        ("four parts", format!("{good}.x"), false),
        ("no object", sign(1, &json!({"alg": "EdDSA"}), &json!([1])), false),
        (
            "too long",
            sign(1, &json!({"alg": "EdDSA"}), &json!({"a": "a".repeat(TOKEN_MAX)})),
            false,
        ),
        ("empty", String::new(), false),
    ] {
        assert_eq!(
            SignedClaims::read(&text).is_ok_and(|token| token.is_signed_by(&keys)),
            is_accepted,
            "{row}"
        );
    }
}

#[test]
fn claims_are_texts_numbers_lists_and_nested_objects() {
    let groups: Vec<String> = (0..1000).map(|n| format!("{n:0100}")).collect();
    let all = json!({"id": 4711, "ok": true, "none": null, "groups": groups, "a": {"b": ["x", 1, {}], "c": 1}, "a.c": 2, "n".repeat(300): 1});
    let mut claims = SignedClaims::read(&sign(1, &json!({"alg": "EdDSA"}), &all))
        .unwrap()
        .unverified
        .0;
    assert_eq!(claims.remove("groups"), Some(groups));
    assert_eq!(
        json!(claims),
        json!({"id": ["4711"], "ok": ["true"], "a.b": ["x", "1"], "a.c": ["2"]})
    );
}

#[tokio::test]
async fn keys_are_fetched_once_a_minute_at_most_and_a_withdrawn_one_ends() {
    let (client, script) = serve().await;
    let publish = |status, seed| {
        script
            .lock()
            .answers
            .insert("/keys", (status, json!({"keys": [jwk(seed)]}).to_string()))
    };
    let check = async |seed, part: &str, requests: usize| {
        let found = refusal(client.verify(&SignedClaims::read(&token(seed)).unwrap()).await);
        assert!(
            found.contains(part) && found.is_empty() == part.is_empty(),
            "key {seed}: {found}"
        );
        assert_eq!(script.lock().seen.len(), requests);
    };
    check(1, "", 2).await;
    publish("200 OK", 2);
    check(2, "try again in a minute", 2).await;
    pass(FETCH_PAUSE).await;
    check(2, "", 4).await;
    check(1, "no key of issuer corp", 4).await;
    publish("503 Service Unavailable", 2);
    pass(FETCH_PAUSE).await;
    check(3, "503", 6).await;
    check(3, "503", 6).await;
    check(2, "", 6).await;
    publish("200 OK", 3);
    pass(KEYS_LIFETIME).await;
    check(2, "no key of issuer corp", 8).await;
}

#[tokio::test]
async fn a_provider_that_answers_badly_gives_one_sentence() {
    let without_tls = json!({"issuer": "BASE", "authorization_endpoint": "http://id.example.com/auth"});
    for (path, status, body, part) in [
        (
            DESCRIPTION,
            "200 OK\r\nContent-Type: text/html",
            "<html>\n".to_owned(),
            "200 OK and text/html, not with the JSON",
        ),
        (
            DESCRIPTION,
            "302 Found\r\nLocation: BASE/keys",
            String::new(),
            "302 Found",
        ),
        (
            DESCRIPTION,
            "200 OK",
            " ".repeat(ANSWER_MAX + 1),
            "more than 524288 bytes",
        ),
        (
            DESCRIPTION,
            "200 OK",
            r#"{"issuer":"BASE/\u001b"}"#.into(),
            "--url must be exactly",
        ),
        (
            DESCRIPTION,
            "200 OK",
            without_tls.to_string(),
            "no https URL as its authorization_endpoint",
        ),
        (DESCRIPTION, "nonsense", String::new(), "did not answer"),
        ("/keys", "200 OK", "{}".into(), "publishes no key"),
        (
            "/token",
            "400 Bad Request",
            r#"{"error":"invalid_grant","error_description":"a\nb"}"#.into(),
            "invalid_grant (ab)",
        ),
        ("/token", "200 OK", "{}".into(), "sent no identity token"),
        (
            "/token",
            "200 OK",
            json!({"id_token": token(2)}).to_string(),
            "no key of issuer",
        ),
    ] {
        let (client, script) = serve().await;
        script.lock().answers.insert(path, (status, body));
        let attempt = AttemptKey::new("k").begin("corp", NOW);
        let found = refusal(client.redeem((&attempt, "https://p/cb"), "c", |_| false).await);
        assert!(
            found.contains(part) && !found.contains(char::is_control),
            "{part}: {found}"
        );
    }
}

#[tokio::test]
async fn a_code_is_exchanged_with_the_secret_and_the_verifier_of_its_challenge() {
    let (client, script) = serve().await;
    let mut attempt = AttemptKey::new("k").begin("corp", NOW);
    // The example of RFC 7636.
    attempt.verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk".into();
    let url = client.login_url(&attempt, "https://p/cb").await.unwrap();
    for part in [
        "/auth?tenant=1&",
        "scope=openid+email",
        "code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM",
    ] {
        assert!(url.contains(part), "{url}");
    }
    for lacks in [false, true] {
        let claims = client
            .redeem((&attempt, "https://p/cb"), "c&d", |_| lacks)
            .await
            .unwrap();
        assert_eq!(claims.one("groups").is_some(), lacks);
    }
    let request = script.lock().seen[2].clone();
    for part in [
        "Basic cnN3YXJtOmElM0Fi",
        "code=c%26d&",
        &format!("code_verifier={}", attempt.verifier),
    ] {
        assert!(request.contains(part), "{request}");
    }
}

#[tokio::test]
async fn a_client_names_itself_in_the_form_if_it_has_no_secret_or_the_provider_wants_that() {
    for (secret, end) in [
        ("", "&client_id=rswarm"),
        ("a:b", "&client_id=rswarm&client_secret=a%3Ab"),
    ] {
        let (usual, script) = serve().await;
        let methods = r#"{"token_endpoint_auth_methods_supported":["client_secret_post"],"#;
        script
            .lock()
            .answers
            .get_mut(DESCRIPTION)
            .unwrap()
            .1
            .replace_range(..1, methods);
        let client_secret = Confidential(secret.into());
        let client = Arc::new(ProviderClient::new(IdProvider {
            client_secret,
            ..usual.settings.clone()
        }));
        let attempt = AttemptKey::new("k").begin("corp", NOW);
        client
            .redeem((&attempt, "https://p/cb"), "c", |_| false)
            .await
            .unwrap();
        let request = script.lock().seen[2].clone();
        assert!(request.ends_with(end) && !request.contains("Basic"), "{request}");
    }
}

#[test]
fn an_attempt_and_its_code_hold_for_ten_minutes_at_each_manager() {
    let (begun, key) = (AttemptKey::new("k").begin("corp", NOW), AttemptKey::new("k"));
    let (in_time, late) = (
        NOW + ATTEMPT_LIFETIME,
        NOW + ATTEMPT_LIFETIME + Duration::from_secs(60),
    );
    let resumed = key.resume(&begun.text, in_time).unwrap();
    assert_eq!(
        (resumed.provider.as_str(), &resumed.nonce),
        ("corp", &begun.nonce)
    );
    for wrong in [
        begun.text.replacen("corp", "ci", 1),
        begun.text[1..].into(),
        begun.state.clone(),
        String::new(),
    ] {
        assert!(key.resume(&wrong, NOW).is_err(), "{wrong}");
    }
    assert!(
        key.resume(&begun.text, late).is_err() && AttemptKey::new("other").resume(&begun.text, NOW).is_err()
    );
    let typed = begun.user_code.to_lowercase().replace('-', " ");
    assert_eq!(key.read_code(&typed, in_time).unwrap(), begun.user_code);
    // Three letters check a code, so a random one would pass by chance.
    let fixed = key.user_code("BCDFGHJKL", NOW);
    for (typed, now) in [
        (fixed.as_str(), late),
        (&fixed.replacen('B', "C", 1), NOW),
        (&format!("{fixed}B"), NOW),
        ("éé", NOW),
    ] {
        assert!(key.read_code(typed, now).is_err(), "{typed}");
    }
}

#[test]
fn a_confirmation_counts_once_and_a_session_holds_only_one() {
    let (mut all, ann, bob) = (Confirmations::default(), AccessId(1), AccessId(2));
    all.add("A".into(), ann, NOW).unwrap();
    assert!(refusal(all.add("A".into(), bob, NOW)).contains("somebody else"));
    all.add("B".into(), ann, NOW).unwrap();
    assert_eq!(
        ["A", "B", "B"].map(|code| all.take(code, NOW)),
        [None, Some(ann), None]
    );
    for n in 0..CONFIRMATIONS_MAX {
        all.add(n.to_string(), AccessId(10 + n as u128), NOW).unwrap();
    }
    assert!(refusal(all.add("C".into(), ann, NOW)).contains("too many"));
    assert_eq!(all.take("0", NOW + ATTEMPT_LIFETIME), None);
}

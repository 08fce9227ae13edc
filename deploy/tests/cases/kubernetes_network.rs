//! Services, routes and policies of Kubernetes. In `kubernetes_network.yaml`, each case begins with `--- # TITLE`, and also
//! gets the objects above the first one. `kubernetes_network.txt` has its messages, and the entries that it adds to services.

use std::path::Path;

use deploy::kubernetes::ManifestOptions;
use serde_yaml::Value;

use crate::kubernetes::rewritten_with;

fn one_line(value: &Value) -> String {
    if let Some(entries) = value.as_mapping() {
        let entries = entries
            .iter()
            .map(|(key, value)| format!("{}: {}", one_line(key), one_line(value)));
        format!("{{{}}}", Vec::from_iter(entries).join(", "))
    } else if let Some(items) = value.as_sequence() {
        format!("[{}]", Vec::from_iter(items.iter().map(one_line)).join(", "))
    } else {
        serde_yaml::to_string(value).unwrap().trim_end().to_owned()
    }
}

fn summary(result: &str) -> Vec<String> {
    let (messages, file): (Vec<_>, Vec<_>) = result.lines().partition(|line| line.starts_with("m:"));
    let mut all = Vec::from_iter(messages.into_iter().map(str::to_owned));
    let file: Value = serde_yaml::from_str(&file.join("\n")).unwrap();
    for (name, service) in file["services"].as_mapping().into_iter().flatten() {
        let line = |key: &str, value: &Value| format!("{}.{key}: {}", one_line(name), one_line(value));
        for key in ["names", "ports", "routes"] {
            all.extend(
                service[key]
                    .as_sequence()
                    .into_iter()
                    .flatten()
                    .map(|item| line(key, item)),
            );
        }
        all.extend(service.get("allow_from").map(|list| line("allow_from", list)));
    }
    all
}

#[test]
fn each_setting_has_its_effect_or_is_named() {
    let mut cases = include_str!("kubernetes_network.yaml").split("--- # ");
    let base = cases.next().unwrap();
    let common = summary(&rewritten_with(base, ManifestOptions::default()).unwrap());
    let mut lines = common.clone();
    let certificates = ["outside.chain-and-key".to_owned()];
    for case in cases {
        let (title, text) = case.split_once('\n').unwrap();
        let options = ManifestOptions {
            host: title.contains("--host").then_some("given.test"),
            certificates: &certificates,
            ..ManifestOptions::default()
        };
        let result = rewritten_with(&format!("{text}---\n{base}"), options);
        assert_eq!(
            result.is_err(),
            title.starts_with("refused"),
            "{title}: {result:?}"
        );
        let (Ok(result) | Err(result)) = result;
        assert!(!result.contains("s3cret"), "{result}");
        lines.push(format!("\n# {title}"));
        lines.extend(summary(&result).into_iter().filter(|line| !common.contains(line)));
    }
    let got = lines.join("\n") + "\n";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases/kubernetes_network.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &got).unwrap();
    }
    let expected = std::fs::read_to_string(path).unwrap();
    assert!(got == expected, "{}", crate::differing_lines(&expected, &got));
}

#[test]
fn a_certificate_is_found_among_the_secrets_of_the_stack() {
    let base = include_str!("kubernetes_network.yaml")
        .split("--- # ")
        .next()
        .unwrap();
    let ingress = "apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: own}
spec:
  rules: [{host: mine.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  tls: [{hosts: [mine.test], secretName: mine}]";
    let certificates = ["st_mine.chain-and-key".to_owned()];
    let options = ManifestOptions {
        certificates: &certificates,
        ..ManifestOptions::default()
    };
    let result = rewritten_with(&format!("{ingress}\n---\n{base}"), options).unwrap();
    assert!(result.contains("secret: st_mine.chain-and-key"), "{result}");
}

#[test]
fn the_annotations_of_traefik_and_of_rswarm_have_their_effect_or_are_refused() {
    const OWN: &str = "rswarm.ingress.kubernetes.io/route";
    const ENTRY: &str = "traefik.ingress.kubernetes.io/router.entrypoints";
    let base = include_str!("kubernetes_network.yaml")
        .split("--- # ")
        .next()
        .unwrap();
    for (key, value, wanted) in [
        ("kubernetes.io/ingress.class", "traefik", Ok("timeout: 1h")),
        (
            "traefik.ingress.kubernetes.io/router.tls",
            "true",
            Ok("tls: auto"),
        ),
        (ENTRY, "websecure", Ok("tls: auto")),
        (ENTRY, "web,websecure", Ok("always redirects")),
        (ENTRY, "websecure,lan", Err("may protect something")),
        (
            "traefik.ingress.kubernetes.io/router.priority",
            "10",
            Ok("longest path"),
        ),
        (
            "ingress.kubernetes.io/ssl-redirect",
            "false",
            Ok("always redirects"),
        ),
        ("ingress.kubernetes.io/ssl-redirect", "true", Err(OWN)),
        (OWN, "auth: {use: staff}", Ok("use: staff")),
        (OWN, "auth: {basic: cert/auth}", Ok("basic: cert.auth")),
        (OWN, "auth: {basic: cert/none}", Err("with the key none")),
        (OWN, "auht: {use: staff}", Err("auht")),
        (OWN, "login=staff", Err("keys of a route")),
        (OWN, "path: /other", Err("cannot set path")),
        (OWN, "maintenance: {file: page}", Err("cannot read a file")),
        (
            OWN,
            "error_pages: [{status: 404, file: page}]",
            Err("cannot read a file"),
        ),
    ] {
        let head = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata:\n  name: own\n  annotations:";
        let spec =
            "spec: {rules: [{host: a.test}], defaultBackend: {service: {name: web, port: {number: 80}}}}";
        let users = "{apiVersion: v1, kind: Secret, metadata: {name: cert}, stringData: {auth: 'a:b'}}";
        let text = format!("{head}\n    {key}: '{value}'\n{spec}\n---\n{users}\n---\n{base}");
        let result = rewritten_with(&text, ManifestOptions::default());
        assert_eq!(result.is_ok(), wanted.is_ok(), "{value}: {result:?}");
        let (Ok(result) | Err(result)) = result;
        let (Ok(part) | Err(part)) = wanted;
        assert!(result.contains(part), "{value}: {result}");
    }
}

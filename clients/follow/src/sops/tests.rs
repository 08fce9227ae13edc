//! Compares with SOPS 3.13: it has encrypted each fixture for [`IDENTITY`], and `NAME.plain` is the output of `sops decrypt`.

use serde::Deserialize;
use serde_yaml::Value;

use super::*;
use crate::mutations;

const IDENTITY: [u8; 32] = [7; 32];
const NAMES: [&str; 7] = [
    "a.env",
    "a.ini",
    "a.json",
    "a.yaml",
    "part.yaml",
    "merge.yaml",
    "a.bin",
];

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/src/sops/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn decrypted(name: &str, bytes: &[u8]) -> Option<Result<Vec<u8>, SopsError>> {
    Some(SopsFile::recognise(bytes)?.decrypt(Path::new(name), &IDENTITY))
}

/// The content of a file without its comments and layout.
fn values(name: &str, bytes: &[u8]) -> Vec<Value> {
    match name.rsplit('.').next() {
        Some("json") => vec![serde_json::from_slice(bytes).unwrap()],
        Some("yaml") => serde_yaml::Deserializer::from_slice(bytes)
            .map(|one| Value::deserialize(one).unwrap())
            .collect(),
        _ => String::from_utf8_lossy(bytes)
            .lines()
            .filter(|line| !line.starts_with(['#', ';']))
            .map(Value::from)
            .collect(),
    }
}

#[test]
fn each_format_has_the_values_that_sops_decrypts() {
    for name in NAMES {
        let (own, real) = (
            decrypted(name, &fixture(name)).expect(name).expect(name),
            fixture(&format!("{name}.plain")),
        );
        assert_eq!(values(name, &own), values(name, &real), "{name}");
        assert!(SopsFile::recognise(&real).is_none(), "{name}");
    }
}

/// The crate that reads the fixtures takes `"<<"` for a merge key too, but Helm and Compose do not.
#[test]
fn merge_keys_stay_merge_keys() {
    let own = decrypted("merge.yaml", &fixture("merge.yaml")).unwrap().unwrap();
    let count = |bytes: &[u8], key| {
        let text = String::from_utf8_lossy(bytes);
        text.lines()
            .filter(|line| line.trim_start_matches([' ', '-']) == key)
            .count()
    };
    assert_eq!(
        count(&own, "<<:"),
        count(&fixture("merge.yaml.plain"), "!!merge <<:")
    );
}

#[test]
fn a_file_for_another_stack_names_the_recipient_to_add() {
    for name in NAMES {
        let bytes = fixture(name);
        let result = SopsFile::recognise(&bytes)
            .unwrap()
            .decrypt(Path::new(name), &[8; 32]);
        assert_eq!(
            result,
            Err(SopsError::OtherRecipient(manager_server::age_recipient(&[8; 32]))),
            "{name}"
        );
    }
}

#[test]
fn a_sealed_key_has_a_size_limit() {
    const END: &str = "-----END AGE ENCRYPTED FILE-----\\n";
    let text = String::from_utf8(fixture("a.env")).unwrap();
    let sealed = text
        .lines()
        .find_map(|line| line.split_once("__map_enc="))
        .unwrap()
        .1;
    let room = cipher::SEALED_KEY_MAX - sealed.replace("\\n", "\n").len();
    // The format allows white space at the end.
    let padded = |spaces| {
        let text = text.replace(END, &format!("{END}{}", " ".repeat(spaces)));
        decrypted("a.env", text.as_bytes()).unwrap().err()
    };
    assert_eq!(padded(room), None);
    assert_eq!(padded(room + 1), Some(SopsError::Damaged));
}

#[test]
fn a_change_without_sops_is_refused() {
    for (name, old, new) in [
        ("a.env", "PASSWORD=", "#PASSWORD="),
        ("a.env", "PASSWORD=", "OTHER="),
        ("a.env", "EMPTY=", "EMPTY=x"),
        ("a.env", "sops_mac=", "#"),
        (
            "a.env",
            "sops_version",
            "sops_mac_only_encrypted=true\nsops_version",
        ),
        ("a.ini", "[db]", "[other]"),
        ("a.json", "0.5", "0.6"),
        ("a.yaml", "- false", "- true"),
        ("a.yaml", "none: {}", "none: &a {}\nmore: *a"),
        ("part.yaml", "password: ", "password: x #"),
        ("a.bin", "\"lastmodified\": \"2", "\"lastmodified\": \"3"),
    ] {
        let text = String::from_utf8(fixture(name)).unwrap().replace(old, new);
        assert_eq!(
            decrypted(name, text.as_bytes()),
            Some(Err(SopsError::Damaged)),
            "{name}: {new}"
        );
    }
}

#[test]
fn random_damage_never_gives_another_secret() {
    for name in NAMES {
        let original = fixture(name);
        for bytes in mutations::of(&original, 40) {
            if let Some(Ok(plain)) = decrypted(name, &bytes) {
                assert!(String::from_utf8_lossy(&plain).contains("s3cret"), "{name}");
            }
        }
    }
}

//! Tells the managers which secrets a chart has made up, and how they can see a change of their inputs.

use deploy::kubernetes::ManifestFile;
use model::spec::{Generated, SecretWish, StackSpec, words_of_secret};
use sha2::{Digest, Sha256};

/// Shorter random words may be equal in two renderings by chance, or be pieces of one password.
const WORD_BYTES: usize = 6;
/// If two words begin or end with so many equal bytes, they are not wholly random.
const SHARED_BYTES: usize = 4;
/// The length of Helm's shortest digest, that of `sha1sum`.
const DIGEST_BYTES: usize = 40;

/// How the manifests of a deploy were made, and what the user said about their secrets.
pub(super) struct Rendering<'a> {
    /// Whether a chart was rendered twice.
    pub(super) has_chart: bool,
    /// Whether a file is the output of `helm template`.
    pub(super) has_helm_output: bool,
    /// Whether the files are a commit of a followed repository.
    pub(super) is_commit: bool,
    /// `--keep-secrets`.
    pub(super) keeps_secrets: bool,
    /// The names of `--new-secrets`; `*` stands for all.
    pub(super) new_secrets: &'a [String],
    /// The values that the user has given to the chart, one in a line, as in YAML or indented JSON.
    pub(super) inputs: Option<String>,
}

/// Tells the managers what to do with secrets that Helm may have made up. An error has a wrong option and the reason.
pub(super) fn mark(
    stack: &mut StackSpec,
    files: &[ManifestFile],
    how: &Rendering<'_>,
) -> Result<(), (String, &'static str)> {
    let secrets = || files.iter().filter(|file| file.section == "secrets");
    let file_of = |secret: &str| secrets().find(|file| file.name == secret);
    let means = |name: &str, key: &str| name == key || file_of(key).is_some_and(|f| f.is_key_of(name));
    let is_known = |name: &String| name == "*" || stack.secrets.iter().any(|spec| means(name, &spec.name));
    if let Some(name) = how.new_secrets.iter().find(|name| !is_known(name)) {
        let why = "the files have no such secret: write the name of a Secret, or a name that `rswarm secret ls` shows";
        return Err((format!("--new-secrets={name}"), why));
    }
    let names = |secret: &str| {
        how.new_secrets
            .iter()
            .any(|name| name == "*" || means(name, secret))
    };
    for spec in &mut stack.secrets {
        let file = file_of(&spec.name);
        let second = file.and_then(|file| file.second_data.as_deref());
        let is_doubtful = file.is_some_and(|file| how.has_helm_output || (file.is_of_helm && !how.has_chart));
        let is_named = names(&spec.name);
        // With its full name, the user insists on a value that --set gives back.
        let is_meant = !how.is_commit && how.new_secrets.contains(&spec.name);
        let is_marked = spec.generated.is_some() || is_doubtful || is_meant;
        // The options of a followed repository apply to each commit.
        let repeats = how.is_commit && second.is_some();
        // A hash may be that of a generated password beside it, so neither changes alone.
        let is_hash = spec.data.windows(4).any(|bytes| bytes == b"$2a$");
        let object = file
            .and_then(|file| file.key.split('.').next())
            .unwrap_or_default();
        let mut beside = secrets()
            .filter(|own| own.name != spec.name && own.second_data.is_some() && own.is_key_of(object));
        if is_hash && is_named && second.is_some() && !beside.clone().all(|own| names(&own.name)) {
            let why = "this hash may belong to a generated password of the same Secret: name the whole Secret, or set that password in the values";
            return Err((format!("--new-secrets={}", spec.name), why));
        }
        let wish = match (is_named, repeats) {
            _ if !is_marked => continue,
            (true, true) if is_hash && beside.next().is_none() => SecretWish::Rehash,
            (true, true) => SecretWish::Renew,
            (true, false) => SecretWish::Replace,
            _ if how.keeps_secrets => SecretWish::Retain,
            _ if spec.generated.is_some() => SecretWish::Keep,
            _ => SecretWish::Ask,
        };
        let values = how.inputs.as_deref().unwrap_or_default();
        spec.generated = second.map(|second| compare(&spec.data, second, values));
        spec.generated.get_or_insert_default().wish = wish;
    }
    Ok(())
}

/// Describes a value by two renderings. Text beside random words is compared. A hash, or a word that is only partly random, hides its
/// inputs, so it depends on all `values` but the images.
fn compare(first: &[u8], second: &[u8], values: &str) -> Generated {
    let (a, b) = (words_of_secret(first), words_of_secret(second));
    let (fixed, random): (Vec<_>, Vec<_>) = a.iter().zip(&b).partition(|(x, y)| x == y);
    let is_aligned = a.len() == b.len() && random.iter().all(|(x, y)| x.len().min(y.len()) >= WORD_BYTES);
    let hides = |x: &str, y: &str| {
        let equal = |(p, q): &(u8, u8)| p == q;
        let start = x.bytes().zip(y.bytes()).take_while(equal).count();
        let end = x.bytes().rev().zip(y.bytes().rev()).take_while(equal).count();
        start.max(end) >= SHARED_BYTES || x.bytes().take_while(u8::is_ascii_hexdigit).count() >= DIGEST_BYTES
    };
    let (text, other) = (a.concat(), b.concat());
    let mut found = Generated::default();
    let mut inputs = Vec::new();
    if random.iter().any(|(x, y)| is_aligned && hides(x, y)) || (!is_aligned && hides(&text, &other)) {
        let is_image = |line: &str| {
            let key = line
                .split([':', '='])
                .next()
                .unwrap_or_default()
                .trim_end_matches('"');
            ["image", "tag", "Tag"].iter().any(|end| key.ends_with(end))
        };
        let leaves = values.lines().map(|line| line.trim_end_matches(','));
        inputs.extend(leaves.filter(|line| !line.ends_with(['{', '}', ':']) && !is_image(line)));
        let lines = text.split('\n').zip(other.split('\n'));
        inputs.extend(lines.map(|(x, y)| if x == y { x } else { "" }));
    } else if is_aligned && fixed.iter().any(|(word, _)| word.contains(char::is_alphanumeric)) {
        found.random_words = random.len().try_into().ok();
        // Only `stack follow` needs this digest, to see that a commit changes something.
        inputs.extend(fixed.iter().map(|(word, _)| word.as_str()));
    }
    if !inputs.is_empty() {
        found.inputs = format!("{:x}", Sha256::digest(inputs.join("\n")));
    }
    let [names, again] = [first, second].map(proto::identity::digest_of_names);
    found.names = names
        .filter(|own| again.as_ref() == Some(own))
        .unwrap_or_default();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hidden_inputs_make_a_value_depend_on_the_values() {
        let pem = |body| format!("-----BEGIN KEY-----\n{body}\n-----END KEY-----\n");
        let (key, other_key) = (pem("MIIEaaaa"), pem("MIIEbbbb\nb="));
        let (digest, other_digest) = ("1f".repeat(20), "2e".repeat(20));
        for (first, second, random_words, hides) in [
            ("aaaaaaaa", "bbbbbbbb", None, false),
            ("a!a aaa#", "a!bbbbb?", None, false),
            ("aaaa-4aaa-aaaa", "bbbb-4aaa-bbbb", None, false),
            (&key, &other_key, None, false),
            ("db://ann:aaaaaa@db", "db://ann:bbbbbb@db", Some(1), false),
            ("aaaaaa,1,aaaaaa", "bbbbbb,1,bbbbbb", Some(2), false),
            (
                &format!("x=1\n{key}"),
                &format!("x=1\n{other_key}"),
                Some(0),
                false,
            ),
            (&digest, &other_digest, None, true),
            (&digest[1..], &other_digest[1..], None, false),
            ("ann:$2a$10$aa.aaa", "ann:$2a$10$bbbb.b", None, true),
            ("ann-aaaaaa", "ann-bbbbbb", None, true),
            ("aaaaaa-ann", "bbbbbb-ann", None, true),
            ("pass=!a;a", "pass=!bbb", None, true),
        ] {
            let [was, image, changed] = [
                "tag: 1\nx: 1",
                "db: {\n\"tag\": 2\n},\nx: 1,\nweb.image=b",
                "tag: 1\nx: 2",
            ]
            .map(|values| compare(first.as_bytes(), second.as_bytes(), values));
            assert_eq!(
                (was.random_words, was != changed),
                (random_words, hides),
                "{first}"
            );
            assert_eq!(was, image, "{first}");
        }
    }

    #[test]
    fn the_text_beside_a_hash_is_one_of_its_inputs() {
        let inputs = |line: &str, salts: [&str; 2]| {
            let [first, second] = salts.map(|salt| format!("{line}\nann:$2a$10${salt}"));
            compare(first.as_bytes(), second.as_bytes(), "").inputs
        };
        assert_eq!(inputs("x=1", ["a", "b"]), inputs("x=1", ["c", "d"]));
        assert_ne!(inputs("x=1", ["a", "b"]), inputs("x=2", ["a", "b"]));
    }
}

//! Tells the managers which secrets a chart has made up, and how they can see a change of their inputs.

use deploy::kubernetes::ManifestFile;
use model::spec::{Generated, SecretSpec, SecretWish, StackSpec, words_of_secret};
use sha2::{Digest, Sha256};

/// Shorter random words may be equal in two renderings by chance, or be pieces of one password.
const WORD_BYTES: usize = 6;
/// If two words begin or end with so many equal bytes, they are not wholly random.
const SHARED_BYTES: usize = 4;
/// The length of Helm's shortest digest, that of `sha1sum`.
const DIGEST_BYTES: usize = 40;
/// The beginning of a hash from Helm's `htpasswd` or `bcrypt`. It includes the cost, which bounds the time for a check.
const BCRYPT: &str = "$2a$10$";
/// The length of such a hash after that beginning.
const BCRYPT_REST: usize = 53;
/// Most passwords that one deploy checks against hashes. Each takes about 60 ms.
const CHECKS_MAX: usize = 100;

/// The names of `--new-secrets`. Each is that of a secret, with or without its stack, or of a Secret with all its keys, or `*` for all.
#[derive(Clone, Copy)]
pub(crate) struct NewSecrets<'a> {
    pub(crate) stack: &'a str,
    pub(crate) names: &'a [String],
}

impl NewSecrets<'_> {
    /// Whether they include a secret, which is a key of the Secret `object`.
    pub(crate) fn include(self, secret: &str, object: &str) -> bool {
        self.names
            .iter()
            .any(|name| name == "*" || name == object || self.is_name_of(name, secret))
    }

    fn is_name_of(self, name: &str, secret: &str) -> bool {
        name == secret || secret == format!("{}_{name}", self.stack)
    }
}

/// How the manifests of a deploy were made, and what the user said about their secrets.
pub(crate) struct Rendering<'a> {
    /// Whether a chart was rendered twice.
    pub(crate) has_chart: bool,
    /// Whether a file is the output of `helm template`.
    pub(crate) has_helm_output: bool,
    /// Whether the files are a commit of a followed repository.
    pub(crate) is_commit: bool,
    /// Whether the command gives values, and does not only keep the stored ones.
    pub(crate) has_values: bool,
    /// `--keep-secrets`.
    pub(crate) keeps_secrets: bool,
    pub(crate) new_secrets: NewSecrets<'a>,
    /// The values of the user on which a hash may depend.
    pub(crate) inputs: String,
    /// The values that a chart may have hashed, the likely ones first.
    pub(crate) passwords: Vec<String>,
}

/// Tells the managers what to do with secrets that Helm may have made up. An error has a wrong option and the reason.
pub(crate) fn mark(
    stack: &mut StackSpec,
    files: &[ManifestFile],
    how: &Rendering<'_>,
) -> Result<(), (String, &'static str)> {
    let file_of = |name: &str| {
        files
            .iter()
            .find(|file| file.section == "secrets" && file.name == name)
    };
    let has = |spec: &SecretSpec, text: &[u8]| spec.data.windows(text.len()).any(|bytes| bytes == text);
    let keys = Vec::from_iter(stack.secrets.iter().map(|spec| {
        let file = file_of(&spec.name);
        SecretKey {
            name: spec.name.clone(),
            object: file.map_or_else(|| spec.name.clone(), ManifestFile::object),
            second: file.and_then(|file| file.second_data.as_deref()),
            is_doubtful: file.is_some_and(|file| how.has_helm_output || (file.is_of_helm && !how.has_chart)),
            is_pem: has(spec, b"-----BEGIN"),
            is_derived: has(spec, b"$2a$") || has(spec, b"-----BEGIN CERTIFICATE"),
        }
    }));
    check_names(&keys, how)?;
    let mut checks_left = CHECKS_MAX;
    for (spec, key) in stack.secrets.iter_mut().zip(&keys) {
        // With its own name, the user insists on a value that --set gives back.
        let mut names = how.new_secrets.names.iter();
        let is_meant = !how.is_commit && names.any(|name| how.new_secrets.is_name_of(name, &spec.name));
        let is_named = how.new_secrets.include(&key.name, &key.object);
        let is_given = key
            .second
            .is_some_and(|second| only_hashes(&how.passwords, &spec.data, second, &mut checks_left));
        let wish = match is_named {
            _ if spec.generated.is_none() && !key.is_doubtful && !is_meant => continue,
            _ if is_given && (how.is_commit || !is_named) => SecretWish::Rehash,
            // The options of a followed repository apply to each commit.
            true if !how.is_commit || key.second.is_none() => SecretWish::Replace,
            true if key.is_derived && !key.is_pem && key.partners(&keys).count() == 1 => SecretWish::Rehash,
            true => SecretWish::Renew,
            false if how.keeps_secrets => SecretWish::Retain,
            false if spec.generated.is_some() => SecretWish::Keep,
            false => SecretWish::Ask,
        };
        spec.generated = key.second.map(|second| compare(&spec.data, second, &how.inputs));
        let own = spec.generated.get_or_insert_default();
        (own.wish, own.is_given) = (wish, is_given);
    }
    Ok(())
}

/// Whether two renderings differ only in the salts of hashes of these `passwords`. Then a new value loses nothing that was generated.
fn only_hashes(passwords: &[String], first: &[u8], second: &[u8], checks_left: &mut usize) -> bool {
    let (Ok(first), Ok(second)) = (std::str::from_utf8(first), std::str::from_utf8(second)) else {
        return false;
    };
    let (a, b) = (
        Vec::from_iter(first.split(BCRYPT)),
        Vec::from_iter(second.split(BCRYPT)),
    );
    if a.len() != b.len() || a[0] != b[0] || first == second {
        return false;
    }
    let mut candidates = Vec::from_iter(passwords);
    a.iter().zip(&b).filter(|(x, y)| x != y).all(|(x, y)| {
        let Some(rest) = x
            .get(..BCRYPT_REST)
            .filter(|_| x.get(BCRYPT_REST..) == y.get(BCRYPT_REST..))
        else {
            return false;
        };
        let (hash, allowed) = (format!("{BCRYPT}{rest}"), *checks_left);
        let found = candidates.iter().take(allowed).position(|password| {
            *checks_left -= 1;
            bcrypt::verify(password, &hash).unwrap_or(false)
        });
        // A list of users mostly has the order of the values.
        candidates.rotate_left(found.map_or(0, |at| at + 1));
        found.is_some()
    })
}

/// One secret of a deploy, as its manifests show it.
struct SecretKey<'a> {
    name: String,
    /// The name of its Secret. In a stack file, that is its own.
    object: String,
    /// Its value in the second rendering, if that is another.
    second: Option<&'a [u8]>,
    /// Whether Helm may have made it up in a rendering of the user.
    is_doubtful: bool,
    /// Whether it is a certificate or a private key.
    is_pem: bool,
    /// Whether it is a hash or a certificate, which is made from another value.
    is_derived: bool,
}

impl SecretKey<'_> {
    /// The generated keys of its Secret that may belong together with it.
    fn partners<'a>(&self, all: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        all.iter()
            .filter(|own| own.object == self.object && own.is_pem == self.is_pem && own.second.is_some())
    }
}

/// Refuses a name of `--new-secrets` that would change nothing, or would part a hash or a certificate from its password or key.
fn check_names(keys: &[SecretKey<'_>], how: &Rendering<'_>) -> Result<(), (String, &'static str)> {
    let new = how.new_secrets;
    let is_left = |key: &SecretKey<'_>| !new.include(&key.name, &key.object);
    let is_fixed = |key: &&SecretKey<'_>| key.second.is_none() && !key.is_doubtful;
    let is_parted = |key: &&SecretKey<'_>| {
        key.second.is_some()
            && key.partners(keys).any(|own| own.is_derived)
            && key.partners(keys).any(is_left)
    };
    for name in new.names.iter().filter(|name| *name != "*") {
        let named = Vec::from_iter(
            keys.iter()
                .filter(|key| key.object == *name || new.is_name_of(name, &key.name)),
        );
        let why = if named.is_empty() {
            "the files have no such secret: write the name of a Secret, or a name that `rswarm secret ls` shows"
        } else if how.has_chart && !how.has_values && !how.is_commit && named.iter().all(is_fixed) {
            "the files or the stored values set it, so the chart makes up no new one: change it there, or empty that value of the chart with --reuse-values --set VALUE= to get a generated one"
        } else if named.iter().any(is_parted) {
            "it may belong to another generated key of its Secret, as a hash does to its password, or a certificate to its key: name both, or the whole Secret"
        } else {
            continue;
        };
        return Err((format!("--new-secrets={name}"), why));
    }
    Ok(())
}

/// Describes a value by two renderings. Text beside random words is compared. A hash, or a word that is only partly random, hides its
/// inputs, so it depends on all `values`.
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
        inputs.push(values);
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
            let [was, changed] =
                ["x=1", "x=2"].map(|values| compare(first.as_bytes(), second.as_bytes(), values));
            assert_eq!(
                (was.random_words, was != changed),
                (random_words, hides),
                "{first}"
            );
        }
    }

    #[test]
    fn a_new_secret_must_get_a_new_value_and_keep_its_partner() {
        const PARTED: &str = "it may belong to another generated key of its Secret";
        let key = |object: &str, key: &str, is_generated: bool| SecretKey {
            name: format!("shop_{object}.{key}"),
            object: object.to_owned(),
            second: is_generated.then_some(&[]),
            is_doubtful: false,
            is_pem: key.starts_with("tls"),
            is_derived: ["hash", "tls-crt"].contains(&key),
        };
        let keys = [
            key("db", "root", true),
            key("db", "ann", true),
            key("db", "set", false),
            key("db", "tls-crt", true),
            key("db", "tls-key", true),
            key("web", "word", true),
            key("web", "hash", true),
        ];
        for (name, has_values, wanted) in [
            ("*", false, ""),
            ("db", false, ""),
            ("shop_db.root", false, ""),
            ("db.root", false, ""),
            ("db.tls-crt", false, PARTED),
            ("db.tls-crt db.tls-key", false, ""),
            ("shop_db.set", true, ""),
            ("shop_db.set", false, "the files or the stored values set it"),
            ("shop_db", false, "the files have no such secret"),
            ("web", false, ""),
            ("shop_web.hash", false, PARTED),
            ("shop_web.word", false, PARTED),
        ] {
            let how = Rendering {
                has_chart: true,
                has_helm_output: false,
                is_commit: false,
                has_values,
                keeps_secrets: false,
                new_secrets: NewSecrets {
                    stack: "shop",
                    names: &Vec::from_iter(name.split(' ').map(str::to_owned)),
                },
                inputs: String::new(),
                passwords: Vec::new(),
            };
            let why = check_names(&keys, &how).err().map_or("", |(_, why)| why);
            assert_eq!(why.split([',', ':']).next(), Some(wanted), "{name}");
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

    #[test]
    fn a_secret_follows_the_values_only_if_it_has_nothing_else_that_is_random() {
        let hash = bcrypt::hash_with_salt("word", 10, [7; 16]).unwrap();
        let first = format!("ann:{} key=a", hash.format_for_version(bcrypt::Version::TwoA));
        for (password, key, mut checks, wanted) in [
            ("word", "a", 1, true),
            ("word", "b", 1, false),
            ("word", "a", 0, false),
            ("other", "a", 1, false),
        ] {
            let second = format!("ann:{BCRYPT}{} key={key}", "x".repeat(BCRYPT_REST));
            let found = only_hashes(
                &[password.into()],
                first.as_bytes(),
                second.as_bytes(),
                &mut checks,
            );
            assert_eq!(found, wanted, "{password} {key}");
        }
    }
}

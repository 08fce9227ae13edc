//! Finds out how much of a generated secret depends on the values of the user.

use std::collections::{BTreeMap, BTreeSet};

use deploy::kubernetes::ManifestFile;
use model::spec::{
    CERTIFIED_LABEL, CHART_INPUTS_LABEL, GENERATED_LABEL, Generated, Labels, RANDOM_PARTS_LABEL, RandomParts,
    StackSpec, is_password_hash,
};

/// Most passwords that are tried for all secrets of a project. Each takes about 60 ms, so all take a minute.
const TRIES_MAX: usize = 1_000;
/// bcrypt takes no longer password.
const PASSWORD_BYTES: usize = 72;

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
    /// A digest of the charts and their values.
    pub(super) inputs: Option<String>,
}

/// Tells the managers what to do with secrets that Helm may have made up. An error has a wrong option and the reason.
pub(super) fn mark(
    stack: &mut StackSpec,
    files: &[ManifestFile],
    how: &Rendering<'_>,
) -> Result<(), (String, &'static str)> {
    let hashes = std::cell::OnceCell::new();
    let means = |name: &str, secret: &str| {
        name == "*"
            || name == secret
            || files
                .iter()
                .any(|file| file.name == secret && file.is_key_of(name))
    };
    let is_known = |name: &String| name == "*" || stack.secrets.iter().any(|spec| means(name, &spec.name));
    if let Some(name) = how.new_secrets.iter().find(|name| !is_known(name)) {
        let why = "the files have no such secret: write the name of a Secret, or a name that `rswarm secret ls` shows";
        return Err((format!("--new-secrets={name}"), why));
    }
    for spec in &mut stack.secrets {
        let file = files
            .iter()
            .find(|file| file.section == "secrets" && file.name == spec.name);
        let is_doubtful = file.is_some_and(|file| how.has_helm_output || (file.is_of_helm && !how.has_chart));
        let is_kept = spec.labels.contains_key(GENERATED_LABEL)
            || (how.keeps_secrets && (is_doubtful || how.has_chart));
        let is_named = how.new_secrets.iter().any(|name| means(name, &spec.name));
        let mut usual = Generated::Keep;
        let random = file.filter(|file| file.second_data.is_some());
        if let Some(file) = random.filter(|_| is_named || !how.keeps_secrets) {
            if let Some(inputs) = &how.inputs {
                spec.labels.insert(CHART_INPUTS_LABEL.into(), inputs.clone());
            }
            describe(file, &mut spec.labels);
            let hashes = hashes.get_or_init(|| check_hashes(files));
            usual = wish(file, files, hashes);
        }
        // The options of a followed repository apply to each commit.
        let only_renews = how.is_commit && random.is_some();
        let wish = if !is_kept && !is_doubtful {
            continue;
        } else if is_named && only_renews && usual == Generated::Keep {
            Generated::Renew
        } else if is_named && !only_renews {
            Generated::Replace
        } else if is_kept {
            usual
        } else {
            Generated::Ask
        };
        spec.labels.insert(GENERATED_LABEL.into(), wish.as_str().into());
    }
    Ok(())
}

fn parts(file: &ManifestFile) -> Option<RandomParts> {
    RandomParts::between(&file.data, file.second_data.as_ref()?)
}

fn random_texts(file: &ManifestFile) -> Vec<String> {
    parts(file)
        .map(|parts| parts.split(&file.data).1)
        .unwrap_or_default()
}

/// Adds the labels by which the managers see whether the stored value still fits the chart.
fn describe(file: &ManifestFile, labels: &mut Labels) {
    if let Some(parts) = parts(file).filter(|parts| parts.split(&file.data).0.contains(char::is_alphanumeric))
    {
        labels.insert(RANDOM_PARTS_LABEL.into(), parts.to_label());
    }
    let second = file
        .second_data
        .as_deref()
        .and_then(proto::identity::digest_of_names);
    if let Some(names) =
        proto::identity::digest_of_names(&file.data).filter(|names| Some(names) == second.as_ref())
    {
        labels.insert(CERTIFIED_LABEL.into(), names);
    }
}

/// Whether a value may have a generated password whose start and end are unknown.
fn may_hide_password(file: &ManifestFile) -> bool {
    let is_whole = file.data.len() <= PASSWORD_BYTES && file.data.iter().all(u8::is_ascii_alphanumeric);
    let random = random_texts(file);
    // The body of a PEM block begins with the end of a line.
    let has_none = !random.is_empty()
        && random
            .iter()
            .all(|text| is_password_hash(text) || text.starts_with('\n'));
    file.second_data.is_some() && !is_whole && !has_none
}

/// Tells for each hash whether its password is generated. Hashes beyond [`TRIES_MAX`] are absent.
fn check_hashes(all: &[ManifestFile]) -> BTreeMap<String, bool> {
    check_hashes_within(all, TRIES_MAX)
}

fn check_hashes_within(all: &[ManifestFile], mut tries: usize) -> BTreeMap<String, bool> {
    let (mut passwords, mut checked) = (BTreeSet::new(), BTreeMap::new());
    for file in all.iter().filter(|file| file.second_data.is_some()) {
        passwords.insert(String::from_utf8_lossy(&file.data).into_owned());
        passwords.extend(random_texts(file));
    }
    passwords.retain(|text| text.len() <= PASSWORD_BYTES && !text.contains("$2a$"));
    for hash in all
        .iter()
        .flat_map(random_texts)
        .filter(|text| is_password_hash(text))
    {
        if passwords.len() > tries {
            break;
        }
        checked.entry(hash).or_insert_with_key(|hash: &String| {
            passwords.iter().any(|text| {
                tries -= 1;
                bcrypt::verify(text, hash).unwrap_or(false)
            })
        });
    }
    checked
}

/// A salt hides whether the user has changed a password. So a hash is kept only if its password is generated too.
fn wish(file: &ManifestFile, all: &[ManifestFile], checked: &BTreeMap<String, bool>) -> Generated {
    let random = random_texts(file);
    let hashes = Vec::from_iter(
        random
            .iter()
            .filter(|text| is_password_hash(text))
            .map(|hash| checked.get(hash).copied()),
    );
    if hashes.contains(&None) {
        return Generated::Ask;
    }
    match hashes
        .iter()
        .filter(|is_generated| **is_generated == Some(false))
        .count()
    {
        0 => Generated::Keep,
        of_user if of_user == random.len() && !all.iter().any(may_hide_password) => Generated::Rehash,
        _ => Generated::Ask,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_kept_only_with_a_generated_password() {
        let file = |first: String, second: String| ManifestFile {
            section: "secrets",
            key: String::new(),
            name: String::new(),
            is_of_helm: true,
            data: first.into_bytes(),
            second_data: Some(second.into_bytes()),
        };
        let hash = |text: &str, salt: u8| {
            bcrypt::hash_with_salt(text, 4, [salt; 16])
                .unwrap()
                .format_for_version(bcrypt::Version::TwoA)
        };
        // The first of two passwords fits, so each hash takes one try.
        let login = |salt: u8| {
            file(
                format!("ann:{} same", hash("aaaa", salt)),
                format!("ann:{} same", hash("aaaa", 9)),
            )
        };
        let logins = [
            login(1),
            login(2),
            file("aaaa".into(), "bbbb".into()),
            file("cccc".into(), "dddd".into()),
        ];
        for (tries, wanted) in [(2, Generated::Ask), (3, Generated::Keep)] {
            assert_eq!(
                wish(&logins[1], &logins, &check_hashes_within(&logins, tries)),
                wanted
            );
        }
        for (password, token, made_up, wanted) in [
            ("mine", "same", "aaaa", Generated::Rehash),
            ("aaaa", "same", "aaaa", Generated::Keep),
            ("mine", "other", "aaaa", Generated::Ask),
            ("a!a", "same", "p=a!a", Generated::Ask),
        ] {
            let all = [
                file(
                    format!("ann:{} same", hash(password, 1)),
                    format!("ann:{} {token}", hash(password, 2)),
                ),
                file(made_up.into(), "bbbb".into()),
            ];
            assert_eq!(wish(&all[0], &all, &BTreeMap::new()), Generated::Ask);
            let checked = check_hashes(&all);
            assert_eq!(
                (wish(&all[0], &all, &checked), wish(&all[1], &all, &checked)),
                (wanted, Generated::Keep)
            );
        }
    }
}

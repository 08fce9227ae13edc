//! Finds out how much of a generated secret depends on the values of the user.

use deploy::kubernetes::ManifestFile;
use model::spec::{CERTIFIED_LABEL, Generated, Labels, RANDOM_PARTS_LABEL, RandomParts, is_password_hash};

/// Most passwords that are tried for one secret. Each takes about 60 ms.
const TRIES_MAX: usize = 200;
/// bcrypt takes no longer password.
const PASSWORD_BYTES: usize = 72;

fn parts(file: &ManifestFile) -> Option<RandomParts> {
    RandomParts::between(&file.data, file.second_data.as_ref()?)
}

fn random_texts(file: &ManifestFile) -> Vec<String> {
    parts(file)
        .map(|parts| parts.split(&file.data).1)
        .unwrap_or_default()
}

/// Adds the labels by which the managers see whether the stored value still fits the chart.
pub(super) fn describe(file: &ManifestFile, labels: &mut Labels) {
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

/// A salt hides whether the user has changed a password. So a hash is kept only if its password is generated too.
pub(super) fn wish(file: &ManifestFile, all: &[ManifestFile]) -> Generated {
    let random = random_texts(file);
    let hashes = Vec::from_iter(random.iter().filter(|text| is_password_hash(text)));
    if hashes.is_empty() {
        return Generated::Keep;
    }
    let mut passwords = Vec::new();
    for other in all.iter().filter(|other| other.second_data.is_some()) {
        passwords.push(String::from_utf8_lossy(&other.data).into_owned());
        passwords.extend(random_texts(other));
    }
    passwords.retain(|text| text.len() <= PASSWORD_BYTES && !text.contains("$2a$"));
    passwords.dedup();
    if passwords.len() * hashes.len() > TRIES_MAX {
        return Generated::Ask;
    }
    let is_generated = |hash: &str| {
        passwords
            .iter()
            .any(|text| bcrypt::verify(text, hash).unwrap_or(false))
    };
    match hashes.iter().filter(|hash| !is_generated(hash)).count() {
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
            assert_eq!(
                (wish(&all[0], &all), wish(&all[1], &all)),
                (wanted, Generated::Keep)
            );
        }
    }
}

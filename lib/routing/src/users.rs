//! Reads the users of a basic login from the text of an htpasswd file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The costs of bcrypt that are accepted. At 14, one wrong password already takes a second of a CPU.
const COSTS: RangeInclusive<u8> = 4..=14;

/// The hash of a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordHash {
    /// The whole text, as `htpasswd -B` writes it.
    Bcrypt(String),
    /// The Base64 text after `{SHA}`, as `htpasswd -s` writes it.
    Sha1(String),
}

/// The reason why an htpasswd file cannot be used. Lines count from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UsersError {
    /// The file names nobody.
    #[error("the list of users is empty: add a line from `htpasswd -nB USER`")]
    Empty,
    /// A line has no name or no colon.
    #[error("line {0} of the users is not USER:HASH: make it with `htpasswd -nB USER`")]
    Malformed(usize),
    /// A hash has an unknown form.
    #[error(
        "the hash in line {0} of the users is neither bcrypt nor {{SHA}}: make it with `htpasswd -nB USER`"
    )]
    UnknownHash(usize),
    /// A hash would take too long to check.
    #[error(
        "the bcrypt cost in line {0} of the users is not between 4 and 14: make it with `htpasswd -nB -C 10 USER`"
    )]
    Cost(usize),
}

/// Checks that [`parse_users`] accepts the text.
pub fn check_users(htpasswd: &str) -> Result<(), UsersError> {
    parse_users(htpasswd).map(drop)
}

/// Returns the hash of each user. Empty lines and comments are skipped.
pub fn parse_users(htpasswd: &str) -> Result<BTreeMap<String, PasswordHash>, UsersError> {
    let mut users = BTreeMap::new();
    for (number, line) in (1..).zip(htpasswd.lines()) {
        // `cat` leaves the byte order mark of each file.
        let line = line.trim_start_matches('\u{feff}').trim();
        if !line.is_empty() && !line.starts_with('#') {
            let parts = line.split_once(':').filter(|(name, _)| !name.is_empty());
            let (name, hash) = parts.ok_or(UsersError::Malformed(number))?;
            users.entry(name.to_owned()).or_insert(parse_hash(hash, number)?);
        }
    }
    if users.is_empty() {
        Err(UsersError::Empty)
    } else {
        Ok(users)
    }
}

fn parse_hash(hash: &str, line: usize) -> Result<PasswordHash, UsersError> {
    let is_encoded = |text: &str, length, signs: &[u8]| {
        text.len() == length
            && text
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || signs.contains(&b))
    };
    if let Some(digest) = hash
        .strip_prefix("{SHA}")
        .filter(|digest| is_encoded(digest, 28, b"+/="))
    {
        return Ok(PasswordHash::Sha1(digest.to_owned()));
    }
    match hash.split('$').collect::<Vec<_>>()[..] {
        ["", "2a" | "2b" | "2y", cost, rest] if cost.len() == 2 && is_encoded(rest, 53, b"./") => {
            let is_accepted = cost.parse().is_ok_and(|cost| COSTS.contains(&cost));
            is_accepted
                .then(|| PasswordHash::Bcrypt(hash.to_owned()))
                .ok_or(UsersError::Cost(line))
        }
        _ => Err(UsersError::UnknownHash(line)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_cannot_be_checked_is_named() {
        let rest = "a".repeat(53);
        for (text, wanted) in [
            (
                format!("# staff\n\nann:$2y$05${rest}\r\nbob:{{SHA}}{}=", &rest[..27]),
                Ok(2),
            ),
            ("# nobody".into(), Err(UsersError::Empty)),
            ("\nann".into(), Err(UsersError::Malformed(2))),
            ("ann:plain".into(), Err(UsersError::UnknownHash(1))),
            ("ann:$apr1$salt$hash".into(), Err(UsersError::UnknownHash(1))),
            ("ann:$2y$05$short".into(), Err(UsersError::UnknownHash(1))),
            (format!("ann:$2y$15${rest}"), Err(UsersError::Cost(1))),
        ] {
            assert_eq!(parse_users(&text).map(|users| users.len()), wanted, "{text}");
        }
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_name() {
        let text = format!("\u{feff}ann:{{SHA}}{}=\r\n", "a".repeat(27));
        assert!(parse_users(&text).unwrap().contains_key("ann"));
    }
}

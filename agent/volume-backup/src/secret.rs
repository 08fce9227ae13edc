//! Reads restic's variables from a secret. No error contains a value.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

const PASSWORD: &str = "RESTIC_PASSWORD";
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const KEY: &str = "AWS_SECRET_ACCESS_KEY";
const REGION: &str = "AWS_DEFAULT_REGION";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const CACERT: &str = "RESTIC_CACERT";
const NAMES: [&str; 5] = [PASSWORD, KEY_ID, KEY, REGION, TOKEN];
/// Maximum size of the secret in bytes. A session token has a few thousand.
const SIZE_MAX: usize = 64 << 10;

/// The values of the variables; empty: not set.
#[derive(Default)]
pub(crate) struct ResticVariables {
    pub(crate) password: String,
    pub(crate) key_id: String,
    pub(crate) key: String,
    pub(crate) region: String,
    pub(crate) token: String,
    /// The authorities that are trusted beside those of the host.
    pub(crate) authorities: Vec<CertificateDer<'static>>,
}

impl ResticVariables {
    /// Reads lines such as `export NAME="value"`. A value is taken as it is written: there are no escapes and no comments after it.
    pub(crate) fn parse(secret: &[u8], needs_keys: bool) -> Result<Self, String> {
        let text = std::str::from_utf8(secret)
            .ok()
            .filter(|text| text.len() <= SIZE_MAX);
        let text =
            text.ok_or("the secret is no UTF-8 text of at most 64KiB: write one NAME=value in each line")?;
        let mut values: [Option<&str>; 5] = [None; 5];
        let mut authorities = Vec::new();
        // `cat` leaves the byte order mark of each file.
        let mut lines = text
            .lines()
            .map(|line| line.trim_start_matches('\u{feff}').trim())
            .zip(1..);
        while let Some((line, number)) = lines.next() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let line = line.strip_prefix("export ").unwrap_or(line);
            let (name, value) = line.split_once('=').unwrap_or_default();
            let (name, value) = (name.trim(), value.trim());
            if name == CACERT {
                authorities.extend(certificates(value, lines.by_ref().map(|(line, _)| line))?);
                continue;
            }
            let Some(index) = NAMES.iter().position(|known| *known == name) else {
                return Err(unknown(name, number));
            };
            let value = match value.chars().next().filter(|first| matches!(first, '"' | '\'')) {
                Some(quote) => (value[1..].strip_suffix(quote)).ok_or_else(|| {
                    format!("{name} in the secret begins with a quote: end it with the same quote")
                })?,
                None => value,
            };
            if name != PASSWORD && !value.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(format!(
                    "{name} in the secret contains a space or a character that is not ASCII: correct it"
                ));
            }
            if values[index].replace(value).is_some() {
                return Err(format!("the secret sets {name} twice: remove one line"));
            }
        }
        let needed = NAMES.into_iter().zip(values).take(if needs_keys { 3 } else { 1 });
        let missing: Vec<_> = (needed.filter(|(_, value)| value.is_none_or(str::is_empty)))
            .map(|(name, _)| name)
            .collect();
        if !missing.is_empty() {
            return Err(format!(
                "the secret lacks {}: write one NAME=value in each line",
                missing.join(" and ")
            ));
        }
        let [password, key_id, key, region, token] = values.map(|value| value.unwrap_or_default().to_owned());
        Ok(Self {
            password,
            key_id,
            key,
            region,
            token,
            authorities,
        })
    }
}

/// Reads certificates in quotes, over several lines. restic takes a path here, but the author of a secret may not read files of the host.
fn certificates<'a>(
    first: &'a str,
    rest: impl Iterator<Item = &'a str>,
) -> Result<Vec<CertificateDer<'static>>, String> {
    const QUOTES: [char; 2] = ['"', '\''];
    let mut pem = String::new();
    if let Some(first) = first.strip_prefix(QUOTES) {
        for line in std::iter::once(first).chain(rest) {
            pem.extend([line.trim_end_matches(QUOTES), "\n"]);
            if line.ends_with(QUOTES) {
                break;
            }
        }
    }
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
        format!("{CACERT} in the secret has no certificate: write the contents of the PEM file in single quotes, and not its path")
    })
}

fn unknown(name: &str, line: u32) -> String {
    // Any other text before "=" may be a part of a password.
    let is_name = (name.starts_with("RESTIC_") || name.starts_with("AWS_"))
        && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let what = match is_name {
        true => format!("sets the unknown variable {name:.60}"),
        false => "sets no known variable".to_owned(),
    };
    format!(
        "line {line} of the secret {what}: write NAME=value with the names {}, {CACERT}",
        NAMES.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_shells_and_of_windows_are_read() {
        for (text, password) in [
            ("RESTIC_PASSWORD=a=b #c", "a=b #c"),
            (
                "\u{feff}# keys\r\n\r\nexport RESTIC_PASSWORD=\" a'b \"\r\n",
                " a'b ",
            ),
            ("AWS_SESSION_TOKEN=\n  RESTIC_PASSWORD = 'ü$x'\n", "ü$x"),
        ] {
            assert_eq!(
                ResticVariables::parse(text.as_bytes(), false).unwrap().password,
                password
            );
        }
    }

    #[test]
    fn authorities_span_several_lines() {
        let pem = "-----BEGIN CERTIFICATE-----\nYWI=\n-----END CERTIFICATE-----";
        for (value, count) in [(format!("'{pem}'"), 1), (format!("\"\n{pem}\n{pem}\n\""), 2)] {
            let text = format!("RESTIC_CACERT={value}\nRESTIC_PASSWORD=a");
            let found = ResticVariables::parse(text.as_bytes(), false).unwrap();
            assert_eq!((found.authorities.len(), found.password.as_str()), (count, "a"));
        }
    }

    #[test]
    fn a_bad_secret_is_refused_without_its_values() {
        let long = format!("RESTIC_PASSWORD={}", "s3cret".repeat(SIZE_MAX));
        for (text, words) in [
            (&b"s3cret"[..], "line 1 of the secret sets no known"),
            (b"\ns3cret==", "line 2 of the secret sets no known"),
            (b"AWS_REGION=s3cret", "unknown variable AWS_REGION"),
            (
                b"RESTIC_PASSWORD=s3cret",
                "lacks AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ),
            (b"RESTIC_CACERT=/s3cret.pem", "not its path"),
            (b"RESTIC_CACERT='/s3cret.pem'", "not its path"),
            (b"RESTIC_PASSWORD=''", "lacks RESTIC_PASSWORD and"),
            (b"RESTIC_PASSWORD=\"s3cret", "the same quote"),
            (b"RESTIC_PASSWORD=\"", "the same quote"),
            (b"RESTIC_PASSWORD=s3cret\nRESTIC_PASSWORD=b", "twice"),
            (b"AWS_SESSION_TOKEN=s3cret x", "contains a space"),
            (b"RESTIC_PASSWORD=s3cret\xff", "no UTF-8"),
            (long.as_bytes(), "at most 64KiB"),
        ] {
            let why = ResticVariables::parse(text, true).err().unwrap();
            assert!(why.contains(words) && !why.contains("s3cret"), "{why}");
        }
    }
}

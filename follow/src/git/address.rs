//! Reads the address of a repository.

use reqwest::Url;

use super::GitError;

/// The address of a repository. It has no password.
pub(super) enum GitAddress {
    Web(Url),
    Ssh(SshPlace),
}

/// A repository on an SSH server. No part contains a quote or a space, or looks like an option.
#[derive(Clone)]
pub(super) struct SshPlace {
    pub user: String,
    pub host: String,
    pub port: u16,
    pub path: String,
}

impl GitAddress {
    pub(super) fn read(text: &str) -> Result<Self, GitError> {
        // The text may contain a password, so the message does not repeat it.
        Self::parse(text).ok_or_else(|| GitError::lasting("cannot read the address of the repository: write https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH, and keep a token in a secret"))
    }

    fn parse(text: &str) -> Option<Self> {
        let (url, relative) = if text.contains("://") {
            (Url::parse(text).ok()?, None)
        } else {
            let colon = text.find("]:").map(|end| end + 1).or_else(|| text.find(':'))?;
            let server =
                Some(&text[..colon]).filter(|server| server.contains('@') && !server.contains('/'))?;
            (
                Url::parse(&format!("ssh://{server}")).ok()?,
                Some(&text[colon + 1..]),
            )
        };
        if url.password().is_some() || url.query().is_some() || url.fragment().is_some() {
            return None;
        }
        if matches!(url.scheme(), "http" | "https") {
            return url.username().is_empty().then_some(Self::Web(url));
        }
        let plain = |part: &str| {
            let is_plain = part
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.:/~+".contains(c));
            (is_plain && !part.is_empty() && !part.starts_with('-')).then(|| part.to_owned())
        };
        let in_home = url.path().strip_prefix('/').filter(|path| path.starts_with('~'));
        let place = SshPlace {
            user: plain(if url.username().is_empty() {
                "git"
            } else {
                url.username()
            })?,
            host: plain(host_of(&url))?.to_ascii_lowercase(),
            port: url.port().unwrap_or(22),
            // `git` takes `NAME::ADDRESS` for the call of a program.
            path: plain(relative.or(in_home).unwrap_or(url.path()))
                .filter(|path| !path.contains(':') && !path.starts_with("//"))?,
        };
        (url.scheme() == "ssh").then_some(Self::Ssh(place))
    }

    /// The host name or IP address.
    pub(super) fn host(&self) -> &str {
        match self {
            Self::Web(url) => host_of(url),
            Self::Ssh(place) => &place.host,
        }
    }
}

fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

//! `token` and `user`: administrators give programs and people access to the cluster, and take it away.

use std::collections::BTreeSet;
use std::time::Duration;

use client::time;
use client::tokens::{ListedToken, access_records, kind_name, lifetime, listed, records_and_authors};
use model::object::{Access, TokenKind};
use proto::control::{CreateTokenRequest, NewToken, RevokeTokensRequest, RotateTokenRequest};
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};

/// Manage tokens, with which programs use the cluster from other machines
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum TokenCommand {
    /// Create a token, and print it. The cluster cannot show it again
    Create {
        /// Name of the token, as the audit log shows it
        name: String,
        #[command(flatten)]
        grants: GrantArgs,
        /// Lifetime of the token, such as 12h or 30d, up to 3650d [default: 90d]
        #[arg(long, value_name = "DURATION", value_parser = lifetime)]
        expires: Option<Duration>,
    },
    /// List all tokens, also those of logins. The filters are name and kind
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Give a token a new secret, and print it. Its grants, receivers and followed repositories stay
    #[command(after_help = "After a leak, use `rswarm token rm`: that also ends what a thief has set up.")]
    Rotate {
        /// Name or ID of the token
        #[arg(value_name = "TOKEN")]
        reference: String,
        /// Lifetime of the new secret, such as 12h or 30d, up to 3650d [default: that of the old one]
        #[arg(long, value_name = "DURATION", value_parser = lifetime)]
        expires: Option<Duration>,
        /// Let the old secret work for this time, such as 1h, up to 7d [default: it ends at once]
        #[arg(long, value_name = "DURATION", value_parser = overlap)]
        keep_old: Option<Duration>,
    },
    /// Revoke tokens, and end their open connections
    #[command(aliases = ["revoke", "remove"])]
    Rm {
        /// Names or IDs of the tokens. A name means all tokens with that name
        #[arg(required = true, value_name = "TOKEN")]
        references: Vec<String>,
    },
}

/// Manage the people who use the cluster
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum UserCommand {
    /// Print a link that works once, and logs a browser or a command line in for 30 days
    Invite {
        /// Name of the person, as the audit log shows it
        name: String,
        #[command(flatten)]
        grants: GrantArgs,
        /// Time for which the link works, up to 7d [default: 24h]
        #[arg(long, value_name = "DURATION", value_parser = lifetime)]
        expires: Option<Duration>,
    },
    /// List the people who are logged in or invited. The filters are name and kind
    #[command(alias = "list")]
    Ls(ListArgs),
    /// End all logins and invitations of people. Users of an issuer can log in again while a grant matches them
    #[command(alias = "remove")]
    Rm {
        /// Names of the people
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

// The roles of a new token.
#[derive(clap::Args)]
pub(crate) struct GrantArgs {
    /// Give the role read, operate or deploy in one stack or in all, as in deploy:shop or 'read:*'; or give admin (repeatable)
    #[arg(long, required = true, value_name = "ROLE:STACK", value_delimiter = ',')]
    grant: Vec<String>,
}

/// Says when something ends, such as `in 3 months`.
pub(super) fn ends(at_ms: u64) -> String {
    client::tokens::ends(at_ms, time::now())
}

/// Parses the value of `--keep-old`: a lifetime, or zero.
fn overlap(text: &str) -> Result<Duration, String> {
    let found = lifetime(text)
        .ok()
        .or_else(|| model::units::parse_duration(text).ok());
    found.ok_or_else(|| "write a time such as 1h or 2d".to_owned())
}

fn nanoseconds(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
}

async fn rotate(client: &Client, request: RotateTokenRequest) -> Result<(), Fail> {
    let old = match request.keep_old_ns / 1_000_000 {
        0 => "has ended".to_owned(),
        ms => format!("ends {} at the latest", ends(time::now().0 + ms)),
    };
    let new = client.reply(client.tokens().rotate_token(request).await).await?;
    render::line(new.token);
    new.warnings.iter().for_each(|w| render::warn(w));
    let end = ends(new.identity.unwrap_or_default().expires_at_ms);
    render::progress(&format!("The new secret ends {end}. The old one {old}."));
    Ok(())
}

async fn create(
    client: &Client,
    name: String,
    grants: GrantArgs,
    expires: Option<Duration>,
    is_invitation: bool,
) -> Result<NewToken, Fail> {
    let request = CreateTokenRequest {
        name,
        grants: grants.grant,
        lifetime_ns: nanoseconds(expires),
        is_invitation,
    };
    client.reply(client.tokens().create_token(request).await).await
}

async fn revoke(client: &Client, references: Vec<String>) -> Result<(), Fail> {
    let request = RevokeTokensRequest {
        references: references.clone(),
    };
    let reply = client.reply(client.tokens().revoke_tokens(request).await).await?;
    reply.warnings.iter().for_each(|text| render::warn(text));
    references.iter().for_each(render::line);
    Ok(())
}

/// Returns the tokens among the records that match the filters, by name.
fn tokens(records: &[Access], filters: &[String]) -> Result<Vec<ListedToken>, Fail> {
    let filters = client::calls::read_filters(filters)?;
    if let Some(other) = filters.iter().find(|f| f.key != "name" && f.key != "kind") {
        return Err(Fail::new(format!(
            "there is no filter {}: use name or kind",
            other.key
        )));
    }
    let matches = |key: &str, is_it: &dyn Fn(&str) -> bool| {
        let mut values = filters.iter().filter(|f| f.key == key).peekable();
        values.peek().is_none() || values.any(|f| is_it(&f.value))
    };
    let mut all = listed(records);
    all.retain(|ListedToken { token, .. }| {
        matches("name", &|name| token.name.starts_with(name))
            && matches("kind", &|kind| kind == kind_name(token.kind))
    });
    Ok(all)
}

/// The fields that describe one or more tokens of one holder together.
fn row(id: &str, all: &[ListedToken]) -> Value {
    let joined = |texts: BTreeSet<&str>| Vec::from_iter(texts).join(",");
    let end = all.iter().map(|t| t.token.expires_at.0).max().unwrap_or(0);
    let used = all.iter().filter_map(|t| t.token.last_used_at).max();
    json!({
        "ID": id,
        "Name": all[0].token.name,
        "Kind": joined(all.iter().map(|t| kind_name(t.token.kind)).collect()),
        "Grants": joined(all.iter().flat_map(|t| &t.grants).map(String::as_str).collect()),
        "CreatedBy": joined(all.iter().map(|t| t.token.created_by.as_str()).collect()),
        "Expires": ends(end),
        "ExpiresAt": time::shown(end),
        "LastUsed": used.map_or("never".into(), |at| time::ago(at.0)),
        "LastUsedAt": time::shown(used.map_or(0, |at| at.0)),
    })
}

const COLUMNS: [(&str, &str); 6] = [
    ("ID", "ID"),
    ("NAME", "Name"),
    ("KIND", "Kind"),
    ("GRANTS", "Grants"),
    ("EXPIRES", "Expires"),
    ("LAST USED", "LastUsed"),
];

impl TokenCommand {
    pub(crate) async fn run(self, client: &Client) -> Result<u8, Fail> {
        match self {
            Self::Create {
                name,
                grants,
                expires,
            } => {
                let new = create(client, name, grants, expires, false).await?;
                new.warnings.iter().for_each(|w| render::warn(w));
                render::line(new.token);
            }
            Self::Ls(args) => {
                let all = tokens(&access_records(client).await?, &args.filter)?;
                let length = if args.no_trunc { model::ID_LEN } else { 12 };
                let rows: Vec<_> = all.chunks(1).map(|one| row(&one[0].id[..length], one)).collect();
                render::list(&rows, &COLUMNS, &args)?;
            }
            Self::Rotate {
                reference,
                expires,
                keep_old,
            } => {
                let request = RotateTokenRequest {
                    reference,
                    lifetime_ns: nanoseconds(expires),
                    keep_old_ns: nanoseconds(keep_old),
                };
                rotate(client, request).await?;
            }
            Self::Rm { references } => revoke(client, references).await?,
        }
        Ok(0)
    }
}

impl UserCommand {
    pub(crate) async fn run(self, client: &Client) -> Result<u8, Fail> {
        match self {
            Self::Invite {
                name,
                grants,
                expires,
            } => {
                let new = create(client, name.clone(), grants, expires, true).await?;
                render::line(format!("{}/invitation#{}", new.url, new.token));
                let end = ends(new.identity.unwrap_or_default().expires_at_ms);
                render::progress(&format!(
                    "Send this link to {name}, who opens it in a browser, or runs `rswarm auth login LINK`. It works once, and ends {end}."
                ));
            }
            Self::Ls(args) => {
                let (records, authors) = records_and_authors(client).await?;
                let mut all = tokens(&records, &args.filter)?;
                all.retain(|t| t.token.expires_at > time::now() || authors.contains(&t.id));
                let is_person = |t: &ListedToken| {
                    matches!(
                        t.token.kind,
                        TokenKind::Invitation | TokenKind::Session | TokenKind::CommandLine
                    )
                };
                let holders = all.chunk_by(|a, b| a.token.name == b.token.name);
                let people = holders.filter(|own| own.iter().any(is_person));
                let rows: Vec<_> = people.map(|own| row(&own[0].token.name, own)).collect();
                render::list(&rows, &COLUMNS[1..], &args)?;
            }
            Self::Rm { names } => revoke(client, names).await?,
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_has_days_or_the_units_of_docker_and_is_never_zero() {
        for (text, hours) in [
            ("90d", Some(2160)),
            ("12h", Some(12)),
            ("0", None),
            ("0d", None),
            ("never", None),
            ("-1d", None),
        ] {
            assert_eq!(
                lifetime(text).ok().map(|time| time.as_secs() / 3600),
                hours,
                "{text}"
            );
        }
    }
}

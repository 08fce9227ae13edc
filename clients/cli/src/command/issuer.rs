//! `issuer` and `grant`: the providers of logins (OpenID Connect), and the roles that their users get.

use std::collections::BTreeMap;

use model::access::Grant;
use proto::control::{ListAccessRequest, ListLoginProvidersRequest, PutProviderRequest, RemoveAccessRequest};
use proto::types::access::Entry;
use proto::types::{Binding, IdProvider};
use serde_json::{Value, json};

use super::given;
use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};

/// The issuers whose name is enough.
const KNOWN_URLS: [(&str, &str); 2] = [
    ("github", "https://token.actions.githubusercontent.com"),
    ("gitlab", "https://gitlab.com"),
];

/// Manage issuers: the providers of OpenID Connect at which people or pipelines log in
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum IssuerCommand {
    /// Add an issuer for people (with --client-id) or for pipelines (without)
    Add(Box<IssuerArgs>),
    /// List issuers
    #[command(
        visible_alias = "list",
        after_help = "Filters: name and for (people or pipelines)."
    )]
    Ls(ListArgs),
    /// Remove one or more issuers, with their grants and the tokens of their users
    #[command(visible_alias = "remove")]
    Rm {
        /// Name of an issuer
        #[arg(required = true, value_name = "ISSUER")]
        names: Vec<String>,
    },
}

#[derive(clap::Args)]
#[command(
    after_help = "The leader asks the issuer for its keys first. Its users get no role before `rswarm grant add`."
)]
pub(crate) struct IssuerArgs {
    /// Name of the issuer in this cluster
    name: String,
    /// Use this URL, exactly as the claim iss has it [default for the names github and gitlab: GitHub Actions and gitlab.com]
    #[arg(long)]
    url: Option<String>,
    /// Let people log in, with this ID of the cluster's client at the issuer
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Read the secret of that client from this file; - reads standard input [default: a public client]
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<String>,
    /// Ask for this scope beside openid (repeatable) [default: profile and email]
    #[arg(long)]
    scope: Vec<String>,
    /// Demand this claim aud in the tokens of pipelines [default: the URL of the port for users]
    #[arg(long)]
    audience: Option<String>,
    /// Trust the PEM root certificates in this file for the connection to the issuer, beside those of the host
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<String>,
    /// Replace all settings of the issuer with this name, and keep its grants and sessions
    #[arg(long)]
    replace: bool,
}

/// Manage grants: the roles that the users of an issuer get by their claims
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum GrantCommand {
    /// Give a role to the users of an issuer who have all the given claims, from their next login on
    Add {
        /// Role and stack, such as deploy:shop, 'read:*' or admin
        #[arg(value_name = "ROLE:STACK")]
        grant: Grant,
        /// Name the issuer of the users
        #[arg(long, value_name = "NAME")]
        issuer: String,
        /// Demand a claim with exactly this value, or a list that contains it (repeatable)
        #[arg(long, value_name = "NAME=VALUE")]
        claim: Vec<String>,
    },
    /// List grants
    #[command(visible_alias = "list", after_help = "Filters: issuer, role and stack.")]
    Ls(ListArgs),
    /// Remove one or more grants; the tokens of their users lose the role at once
    #[command(visible_alias = "remove")]
    Rm {
        /// ID of a grant, or its beginning
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}

async fn add_issuer(client: &Client, args: IssuerArgs) -> Result<(), Fail> {
    let name = args.name;
    let known = KNOWN_URLS
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, url)| (*url).to_owned());
    let url =
        (args.url.or(known)).ok_or_else(|| format!("issuer {name} needs its URL: give it with --url"))?;
    let read = |option, path: Option<String>| {
        path.map_or(Ok(String::new()), |path| given::text_of_file(option, &path))
    };
    let is_for_people = args.client_id.as_ref().is_some_and(|id| !id.is_empty());
    let provider = IdProvider {
        name: name.clone(),
        url,
        client_id: args.client_id.unwrap_or_default(),
        client_secret: read("--client-secret-file", args.client_secret_file)?,
        audience: args.audience.clone().unwrap_or_default(),
        scopes: match args.scope {
            none if none.is_empty() && is_for_people => vec!["profile".into(), "email".into()],
            given => given,
        },
        roots: read("--ca-cert", args.ca_cert)?,
    };
    let request = PutProviderRequest {
        provider: Some(provider),
        may_replace: args.replace,
    };
    let reply = client.logins().put_provider(request).await?.into_inner();
    reply.warnings.iter().for_each(|warning| render::warn(warning));
    render::line(&name);
    let own = client
        .logins()
        .list_login_providers(ListLoginProvidersRequest {})
        .await?
        .into_inner()
        .url;
    if is_for_people && !own.is_empty() {
        render::progress(&format!(
            "Register this redirect URL at the issuer: {own}/login/callback"
        ));
    } else if !own.is_empty() {
        render::progress(&format!(
            "Pipelines need an identity token with the audience {}",
            args.audience.unwrap_or(own)
        ));
    }
    Ok(())
}

/// The records about access with their IDs.
async fn entries(client: &Client) -> Result<Vec<(String, Entry)>, Fail> {
    let records = client
        .tokens()
        .list_access(ListAccessRequest {})
        .await?
        .into_inner()
        .records;
    Ok(records
        .into_iter()
        .filter_map(|record| Some((record.id, record.entry?)))
        .collect())
}

/// Prints the rows that match the filters, sorted by the fields that filters can name.
fn print(
    mut rows: Vec<Value>,
    columns: &[(&str, &str)],
    fields: &[&str],
    args: &ListArgs,
) -> Result<(), Fail> {
    let mut wanted: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for filter in client::calls::read_filters(&args.filter)? {
        let Some(field) = fields.iter().find(|field| field.to_lowercase() == filter.key) else {
            let known = fields.join(", ").to_lowercase();
            return Err(Fail::new(format!(
                "invalid filter '{}': use one of {known}",
                filter.key
            )));
        };
        wanted.entry(field).or_default().push(filter.value.into());
    }
    rows.retain(|row| wanted.iter().all(|(field, values)| values.contains(&row[field])));
    rows.sort_by_cached_key(|row| Vec::from_iter(fields.iter().map(|field| row[field].to_string())));
    render::list(&rows, columns, args)
}

/// Runs a command for issuers and returns its exit code.
pub(crate) async fn run_issuer(client: &Client, command: IssuerCommand) -> Result<u8, Fail> {
    match command {
        IssuerCommand::Add(args) => add_issuer(client, *args).await?,
        IssuerCommand::Ls(args) => {
            let own = client
                .logins()
                .list_login_providers(ListLoginProvidersRequest {})
                .await?
                .into_inner()
                .url;
            let row = |(_, entry)| {
                let Entry::Provider(p) = entry else { return None };
                let (users, audience) = match (&p.client_id, &p.audience) {
                    (id, _) if !id.is_empty() => ("people", id),
                    (_, audience) => ("pipelines", if audience.is_empty() { &own } else { audience }),
                };
                Some(
                    json!({"ID": p.name, "Name": p.name, "For": users, "URL": p.url, "Audience": audience, "Scopes": p.scopes.join(",")}),
                )
            };
            let rows = entries(client).await?.into_iter().filter_map(row).collect();
            let columns = [
                ("NAME", "Name"),
                ("FOR", "For"),
                ("URL", "URL"),
                ("AUDIENCE", "Audience"),
                ("SCOPES", "Scopes"),
            ];
            print(rows, &columns, &["Name", "For"], &args)?;
        }
        IssuerCommand::Rm { names } => {
            let reply = client
                .logins()
                .remove_providers(RemoveAccessRequest {
                    references: names.clone(),
                })
                .await?;
            reply
                .get_ref()
                .warnings
                .iter()
                .for_each(|text| render::warn(text));
            names.iter().for_each(render::line);
        }
    }
    Ok(0)
}

fn binding(grant: &Grant, provider: String, claims: &[String]) -> Result<Binding, Fail> {
    let mut binding = Binding {
        grant: grant.to_string(),
        provider,
        ..Binding::default()
    };
    for text in claims {
        let (name, value) = (text.split_once('='))
            .ok_or_else(|| format!("the claim {text:?} cannot be read: write NAME=VALUE"))?;
        if binding.claims.insert(name.into(), value.into()).is_some() {
            return Err(Fail::new(format!(
                "the claim {name} is given twice: add one grant for each value"
            )));
        }
    }
    Ok(binding)
}

/// Runs a command for grants and returns its exit code.
pub(crate) async fn run_grant(client: &Client, command: GrantCommand) -> Result<u8, Fail> {
    match command {
        GrantCommand::Add { grant, issuer, claim } => {
            let reply = client
                .logins()
                .add_binding(binding(&grant, issuer, &claim)?)
                .await?
                .into_inner();
            reply.warnings.iter().for_each(|warning| render::warn(warning));
            render::line(reply.id);
        }
        GrantCommand::Ls(args) => {
            let row = |(id, entry): (String, Entry)| {
                let Entry::Binding(b) = entry else { return None };
                let (role, stack) = b.grant.split_once(':').unwrap_or((&b.grant, "*"));
                let mut claims =
                    Vec::from_iter(b.claims.iter().map(|(name, value)| format!("{name}={value}")));
                claims.sort_unstable();
                let id = render::short(&id, args.no_trunc);
                Some(
                    json!({"ID": id, "Role": role, "Stack": stack, "Issuer": b.provider, "Claims": claims.join(" ")}),
                )
            };
            let rows = entries(client).await?.into_iter().filter_map(row).collect();
            let columns = [
                ("ID", "ID"),
                ("ROLE", "Role"),
                ("STACK", "Stack"),
                ("ISSUER", "Issuer"),
                ("CLAIMS", "Claims"),
            ];
            print(rows, &columns, &["Issuer", "Stack", "Role"], &args)?;
        }
        GrantCommand::Rm { ids } => {
            let reply = client
                .logins()
                .remove_bindings(RemoveAccessRequest {
                    references: ids.clone(),
                })
                .await?;
            reply
                .get_ref()
                .warnings
                .iter()
                .for_each(|text| render::warn(text));
            ids.iter().for_each(render::line);
        }
    }
    Ok(0)
}

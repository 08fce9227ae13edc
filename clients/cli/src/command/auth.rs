//! `auth`: logs this command line in at the port for users of a cluster, and out again.

mod docker_context;
mod oidc;

use std::io::Read;
use std::path::{Path, PathBuf};

use client::calls::PortRoute;
use proto::control::{AcceptInvitationRequest, Identity, LogOutRequest, WhoAmIRequest};
use proto::token::TokenText;
use proto::user_port::{PortTrust, PortUrl};
use serde_json::json;
use tonic::Code;

use super::token::ends;
use crate::client::{Client, Fail};
use crate::contexts::{self, Contexts};
use crate::{render, settings_file};

/// Maximum number of bytes that are read from standard input for a token or a link.
const INPUT_MAX: u64 = 4096;

/// Log in to a cluster from another machine
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Log in with a browser, a token or an invitation, and let all commands use that cluster
    Login(LoginArgs),
    /// End the login of the current context, and forget its token. A token from `token create` stays valid
    Logout,
    /// Show who you are in the cluster, and your grants
    Status {
        /// Format output: json, yaml or a Go template
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
    },
    /// Create a context for the docker command, with a certificate that has your rights and ends with your login
    DockerContext(docker_context::Args),
}

// Options of `auth login`.
#[derive(clap::Args)]
pub(crate) struct LoginArgs {
    /// Address of the cluster, such as https://prod.example.com:2378, or the link of an invitation [default: that of the current context]
    url: Option<String>,
    /// Name of the context that keeps the login [default: that of a context with this address, or else the host name]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Read a token from standard input
    #[arg(long, conflicts_with = "token_file")]
    token_stdin: bool,
    /// Read a token from this file
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Trust the authorities in this file for a login with a browser or an identity token; `rswarm route ca` prints that of the cluster
    /// [default: those of this machine]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    #[command(flatten)]
    id_token: oidc::IdTokenArgs,
}

fn read_file(path: &Path) -> Result<String, Fail> {
    settings_file::read_text(path)
        .map_err(|error| Fail::new(format!("cannot read {}: {error}", path.display())))
}

fn token(text: &str) -> Result<TokenText, Fail> {
    text.parse()
        .map_err(|error: proto::token::TokenTextError| Fail::new(error.to_string()))
}

/// Gets the token of a login in the way that the options choose.
async fn obtain(url: &PortUrl, invitation: Option<&str>, args: &LoginArgs) -> Result<TokenText, Fail> {
    let has_token = args.token_stdin || args.token_file.is_some();
    if [invitation.is_some(), has_token, args.id_token.is_given()]
        .iter()
        .filter(|is| **is)
        .count()
        > 1
    {
        return Err(Fail::new(
            "give only one of an invitation, a token and an identity token",
        ));
    }
    if let Some(file) = &args.token_file {
        return token(&read_file(file)?);
    }
    if args.token_stdin {
        let text = settings_file::text_from(std::io::stdin().take(INPUT_MAX))?;
        return token(&text);
    }
    let visitor = |trust| Client::at_port(PortRoute::without_token(url.clone(), Ok(trust)));
    let new = if let Some(invitation) = invitation {
        let request = AcceptInvitationRequest {
            invitation: invitation.into(),
            is_command_line: true,
        };
        let client = visitor(PortTrust::Pin(token(invitation)?.pin));
        client.tokens().accept_invitation(request).await?.into_inner()
    } else {
        let authorities = args.ca_file.as_deref().map(read_file).transpose()?;
        let trust = client::calls::trust_in(authorities.as_deref());
        let client =
            visitor(trust.ok_or_else(|| Fail::new("the file of --ca-file contains no certificate"))?);
        match args.id_token.is_given() {
            true => oidc::with_id_token(&client, &args.id_token).await?,
            false => oidc::with_browser(&client).await?,
        }
    };
    new.warnings.iter().for_each(|w| render::warn(w));
    token(&new.token)
}

async fn who_am_i(client: &Client) -> Result<Identity, Fail> {
    Ok(client.tokens().who_am_i(WhoAmIRequest {}).await?.into_inner())
}

async fn login(client: &Client, mut args: LoginArgs) -> Result<(), Fail> {
    let text = args
        .url
        .take()
        .or_else(|| client.port_url().map(ToString::to_string));
    let text = text.ok_or_else(|| {
        Fail::new("name the cluster, as in: rswarm auth login https://prod.example.com:2378")
    })?;
    let (url, invitation) = text
        .split_once("/invitation#")
        .map_or((&*text, None), |(url, rest)| (url, Some(rest)));
    let url: PortUrl = url.parse()?;
    // All that can fail here comes before an invitation is used up.
    let all = Contexts::read()?;
    let name = all.name_for(&url, args.name.take())?;
    all.write()?;
    let known = all.contexts.get(&name).filter(|known| known.is_at(&url));
    let ca_file = args.ca_file.take().map(std::path::absolute).transpose()?;
    args.ca_file = ca_file.or_else(|| known?.ca_file.clone());
    let token = obtain(&url, invitation, &args).await?;
    let identity = who_am_i(&Client::at_port(PortRoute::with_token(url.clone(), &token))).await?;
    // The login may have taken minutes.
    let mut all = Contexts::read()?;
    let context = all.contexts.entry(name.clone()).or_default();
    (context.host, context.token, context.ca_file) = (url.to_string(), token.reveal(), args.ca_file);
    all.current.clone_from(&name);
    all.write()?;
    let (grants, end) = (identity.grants.join(", "), ends(identity.expires_at_ms));
    render::line(format!(
        "Logged in as {} ({grants}). The login ends {end}.",
        identity.name
    ));
    render::line(format!("Commands now use the context {name}."));
    Ok(())
}

async fn logout(client: &Client) -> Result<(), Fail> {
    let mut all = Contexts::read()?;
    let name = client.port_url().and_then(|url| all.name_at(url));
    let context = name.and_then(|name| all.contexts.get_mut(&name));
    let Some(context) = context.filter(|context| !context.token.is_empty()) else {
        return Err(Fail::new(
            "this context has no login: `rswarm context ls` shows the current one",
        ));
    };
    let (url, stored): (PortUrl, _) = (context.host.parse()?, token(&std::mem::take(&mut context.token)));
    all.write()?;
    if let Ok(stored) = stored {
        let holder = Client::at_port(PortRoute::with_token(url.clone(), &stored));
        let ended = holder
            .tokens()
            .log_out(LogOutRequest {})
            .await
            .map_err(Fail::from);
        if let Some(error) = ended
            .err()
            .filter(|error| error.code != Some(Code::Unauthenticated))
        {
            let why = error.message;
            return Err(Fail::new(format!(
                "the token is removed from this machine, but stays valid until it expires: {why}"
            )));
        }
    }
    render::line(format!("Logged out of {url}."));
    Ok(())
}

async fn status(client: &Client, format: Option<String>) -> Result<(), Fail> {
    let identity = who_am_i(client).await?;
    let end = Some(identity.expires_at_ms).filter(|end| *end != 0);
    let row = json!({
        "ID": identity.token_id,
        "Name": identity.name,
        "Grants": identity.grants.join(","),
        "Expires": end.map_or("never".into(), ends),
        "ExpiresAt": client::time::shown(identity.expires_at_ms),
        "Cluster": client.port_url().map_or("socket".into(), ToString::to_string),
    });
    let columns = [
        ("NAME", "Name"),
        ("GRANTS", "Grants"),
        ("EXPIRES", "Expires"),
        ("CLUSTER", "Cluster"),
    ];
    let args = render::ListArgs {
        format,
        ..render::ListArgs::default()
    };
    render::list(&[row], &columns, &args)
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Login(args) => {
            login(client, args).await?;
            if contexts::token_variable().is_some() {
                render::warn("the variable RSWARM_TOKEN is set, and commands use it instead of this login");
            }
        }
        Command::Logout => logout(client).await?,
        Command::Status { format } => status(client, format).await?,
        Command::DockerContext(args) => docker_context::run(client, args).await?,
    }
    Ok(0)
}

//! `notify`: the receivers that the cluster tells about problems and deploys.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{notify, time};
use model::Timestamp;
use model::notify::{Receiver, ReceiverFormat, Silence};
use model::object::Confidential;
use model::units::parse_duration;
use proto::control::{EndSilencesRequest, ListedReceiver, ListedSilence, ReceiverRequest};
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::render::{self, ListArgs};
use crate::settings_file;

/// Maximum number of bytes that are read from standard input. It is more than the managers accept, so no cut text is stored.
const INPUT_MAX: u64 = 64 << 10;

/// Manage the receivers that are told about problems and deploys
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Create a receiver: a webhook, a topic of ntfy, a chat, a mailbox or a heartbeat
    Create(Box<ReceiverArgs>),
    /// List receivers and silences
    #[command(alias = "list")]
    Ls {
        /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Show names only
        #[arg(long, short)]
        quiet: bool,
        /// Do not truncate output
        #[arg(long)]
        no_trunc: bool,
    },
    /// Show the settings and the state of a receiver, without its secrets
    Inspect {
        /// Format output: json, yaml, or a Go template
        #[arg(long, short, value_name = "FORMAT")]
        format: Option<String>,
        /// Name of the receiver
        name: String,
    },
    /// Remove receivers
    #[command(alias = "remove")]
    Rm {
        /// Names of the receivers
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Hold back the notifications about planned work
    Silence {
        /// End the silence after this time, at most 7d
        #[arg(long = "for", value_name = "DURATION", value_parser = notify::parse_period)]
        duration: Duration,
        /// Nodes, stacks, services or volumes, each as NAME or KIND/NAME
        #[arg(required = true, value_name = "NAME")]
        targets: Vec<String>,
    },
    /// Let the leader send a test message, and show the answer
    Test {
        /// Name of the receiver
        name: String,
    },
    /// End silences before their time
    Unsilence {
        /// Silenced objects, each as NAME or KIND/NAME
        #[arg(required = true, value_name = "NAME")]
        targets: Vec<String>,
    },
}

#[derive(clap::Args)]
pub(crate) struct ReceiverArgs {
    /// Name of the receiver
    name: String,
    /// URL to call; for mail, smtp://HOST:PORT or smtps://HOST:PORT
    #[arg(required_unless_present = "address_file", conflicts_with = "address_file")]
    address: Option<String>,
    /// Read the address from this file, or from standard input with -
    #[arg(long, value_name = "FILE")]
    address_file: Option<PathBuf>,
    /// Send messages in this format [default: mail for smtp, slack for hooks.slack.com, ntfy for ntfy.sh, teams for the workflows of Microsoft, else webhook]
    #[arg(long, value_name = "FORMAT", value_parser = ReceiverFormat::ALL.map(ReceiverFormat::as_str))]
    format: Option<String>,
    /// Read TOKEN or USER:PASSWORD from this file, or from standard input with -
    #[arg(long, value_name = "FILE")]
    login_file: Option<PathBuf>,
    /// Trust also the authorities in this PEM file
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Send mails from this address
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Send mails to this address (repeatable)
    #[arg(long, value_name = "ADDRESS")]
    to: Vec<String>,
    /// Tell only about this stack [default: the whole cluster]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    stack: Option<String>,
    /// Tell only problems of at least this severity
    #[arg(long, value_name = "SEVERITY", value_parser = ["warning", "critical"], default_value = "warning")]
    severity: String,
    /// Tell also the result of each deploy
    #[arg(long)]
    deploys: bool,
    /// Repeat the open problems at this interval
    #[arg(long, value_name = "DURATION", value_parser = notify::parse_period)]
    remind: Option<Duration>,
    /// Send no messages, but call the address at this interval while the cluster has a leader
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    heartbeat: Option<Duration>,
    /// Replace all settings of a receiver with this name; it keeps its unsent messages
    #[arg(long)]
    replace: bool,
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Create(args) => {
            let (replaces, receiver) = (args.replace, wanted(*args)?);
            let (name, warnings) = notify::create(client, &receiver, replaces).await?;
            warnings.iter().for_each(|text| render::warn(text));
            render::line(name);
        }
        Command::Silence { duration, targets } => {
            let reply = notify::silence(client, targets, duration).await?;
            reply.warnings.iter().for_each(|text| render::warn(text));
            show_silences(&reply.silences, true)?;
            render::line(notify::SILENCE_RULE);
        }
        Command::Unsilence { targets } => {
            let request = EndSilencesRequest {
                targets: targets.clone(),
            };
            let reply = client.receivers().end_silences(request).await?.into_inner();
            reply.warnings.iter().for_each(|text| render::warn(text));
            for target in targets {
                render::line(target);
            }
        }
        Command::Ls {
            format,
            quiet,
            no_trunc,
        } => {
            let columns = [
                ("NAME", "Name"),
                ("FORMAT", "Format"),
                ("ADDRESS", "Address"),
                ("GETS", "Gets"),
                ("LAST MESSAGE", "LastMessage"),
                ("STATE", "State"),
                ("CAUSE", "Cause"),
            ];
            let how = ListArgs {
                format,
                quiet,
                no_trunc,
                ..ListArgs::default()
            };
            let (receivers, silences) = rows(client, String::new()).await?;
            render::list(&receivers, &columns, &how)?;
            if !silences.is_empty() && !quiet && how.format.is_none() {
                render::line("");
                show_silences(&silences, no_trunc)?;
            }
        }
        Command::Inspect { format, name } => {
            render::formatted(&rows(client, name).await?.0, format.as_deref())?
        }
        Command::Rm { names } => {
            let mut code = 0;
            for name in names {
                let request = ReceiverRequest { name: name.clone() };
                if let Err(status) = client.receivers().remove_receiver(request).await {
                    _ = render::fail(&status.into());
                    code = 1;
                } else {
                    render::line(name);
                }
            }
            return Ok(code);
        }
        Command::Test { name } => {
            let reply = client.receivers().test_receiver(ReceiverRequest { name }).await?;
            render::line(reply.into_inner().answer);
        }
    }
    Ok(0)
}

/// The text of a file or of standard input, without its line end; empty without a path.
fn text_of(path: Option<&Path>) -> Result<String, Fail> {
    let Some(path) = path else {
        return Ok(String::new());
    };
    let text = if path == Path::new("-") {
        settings_file::text_from(std::io::stdin().take(INPUT_MAX))
    } else {
        settings_file::read_text(path)
    };
    let no = |why: &str| Fail::new(format!("cannot read {}: {why}", path.display()));
    let text = text.map_err(|error| no(&error.to_string()))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(no("it is empty; standard input serves only one flag")),
        text => Ok(text.to_owned()),
    }
}

fn wanted(args: ReceiverArgs) -> Result<Receiver, Fail> {
    let address = match args.address {
        Some(address) => address,
        None => text_of(args.address_file.as_deref())?,
    };
    Ok(Receiver {
        name: args.name,
        stack: args.stack,
        format: notify::format_for(&address, args.format.as_deref()),
        address: Confidential(address),
        login: Confidential(text_of(args.login_file.as_deref())?),
        roots: text_of(args.ca_cert.as_deref())?,
        mail_from: args.from.unwrap_or_default(),
        mail_to: args.to,
        is_critical_only: args.severity == "critical",
        wants_deploys: args.deploys,
        remind: args.remind,
        // In the request, 0 would stand for no heartbeat, and escape the refusal.
        heartbeat: args.heartbeat.map(|every| every.max(Duration::from_nanos(1))),
        ..Receiver::default()
    })
}

fn silence_row(listed: &ListedSilence) -> Value {
    let silence = Silence::from(listed.silence.clone().unwrap_or_default());
    json!({
        "Object": silence.target(),
        "Until": silence.until.rfc3339(),
        "Author": silence.author,
        "Receivers": listed.receivers.join(", "),
    })
}

fn show_silences(all: &[ListedSilence], no_trunc: bool) -> Result<(), Fail> {
    let columns = [
        ("SILENCED", "Object"),
        ("UNTIL", "Until"),
        ("BY", "Author"),
        ("RECEIVERS", "Receivers"),
    ];
    let how = ListArgs {
        no_trunc,
        ..ListArgs::default()
    };
    render::list(&Vec::from_iter(all.iter().map(silence_row)), &columns, &how)
}

/// The rows of the receivers, and their silences.
async fn rows(client: &Client, name: String) -> Result<(Vec<Value>, Vec<ListedSilence>), Fail> {
    let request = ReceiverRequest { name };
    let reply = client.receivers().list_receivers(request).await?.into_inner();
    let silences = reply.silences;
    let all: Result<Vec<Value>, Fail> = reply
        .receivers
        .into_iter()
        .map(|own| row(own, &silences))
        .collect();
    Ok((all?, silences))
}

fn row(listed: ListedReceiver, silences: &[ListedSilence]) -> Result<Value, Fail> {
    let r = Receiver::try_from(listed.receiver.unwrap_or_default())?;
    let silences = silences.iter().filter(|own| own.receivers.contains(&r.name));
    let state = if listed.is_off {
        "off"
    } else if !r.failure.is_empty() {
        "failing"
    } else {
        "active"
    };
    Ok(json!({
        "ID": r.name,
        "Name": r.name,
        "Stack": r.stack,
        "Format": r.format.as_str(),
        "Address": r.address.0,
        "Login": r.login.0,
        "From": r.mail_from,
        "To": r.mail_to,
        "Gets": notify::subscriptions(&r),
        "Silences": Vec::from_iter(silences.map(silence_row)),
        "Owner": r.owner.name,
        "Until": (listed.rights_end_ms > 0).then(|| Timestamp(listed.rights_end_ms).rfc3339()),
        "LastMessage": r.outbox.told_at.map(|at| time::ago(at.0)),
        "Unsent": listed.unsent,
        "State": state,
        "FailingSince": r.failing_since.map(Timestamp::rfc3339),
        "Cause": r.failure,
    }))
}

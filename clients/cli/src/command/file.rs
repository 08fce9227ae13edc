//! `secret` and `config`, which have the same commands.

use std::io::Read;

use client::docker;
use client::time;
use model::object::Object;
use model::spec::{CONFIG_MAX, ConfigSpec, Labels, SECRET_MAX, SecretDriver, SecretSpec};
use proto::control::{CreateRequest, ReplaceFileRequest, Spec, spec};
use proto::types::Kind;
use serde_json::json;

use crate::client::{Client, Fail};
use crate::command::network::pairs;
use crate::command::remove::remove_each;
use crate::pretty;
use crate::progress::{AwaitedChange, Wait};
use crate::render::{self, InspectArgs, Inspected, ListArgs};

// The arguments that give a secret its content.
#[derive(clap::Args)]
pub(crate) struct SecretContent {
    /// Let each task get its value from this program of its node, instead of a file [default: no driver]
    #[arg(long, short, value_name = "DRIVER", conflicts_with_all = ["file", "template_driver"])]
    driver: Option<String>,
    /// Pass an option to the driver (repeatable). `ttl=1h` renews each value within that time; `on-change=restart` or a signal such as
    /// `on-change=SIGHUP` tells a task about a new value
    #[arg(long, value_name = "KEY=VALUE", requires = "driver", conflicts_with = "file")]
    driver_opt: Vec<String>,
    /// File with the content of the secret, or `-` for standard input
    #[arg(required_unless_present = "driver")]
    file: Option<String>,
}

// The argument that gives a config its content.
#[derive(clap::Args)]
pub(crate) struct ConfigContent {
    /// File with the content of the config, or `-` for standard input
    file: String,
}

impl From<ConfigContent> for SecretContent {
    fn from(config: ConfigContent) -> Self {
        Self {
            driver: None,
            driver_opt: Vec::new(),
            file: Some(config.file),
        }
    }
}

/// Defines the commands for one kind of object. Only the words in their help differ.
macro_rules! commands {
    ($name:ident, $content:ty, $kind:expr, $noun:literal, $value:literal, $inspect:literal) => {
        #[derive(clap::Subcommand)]
        #[command(defer = true)]
        #[command(about = concat!("Manage ", $noun, "s"))]
        pub(crate) enum $name {
            #[command(about = concat!("Create a ", $noun, " from a file or standard input"))]
            Create {
                #[arg(long, short, value_name = "KEY=VALUE", help = concat!("Add a label to the ", $noun, " (repeatable)"))]
                label: Vec<String>,
                #[arg(
                    long,
                    value_name = "DRIVER",
                    value_parser = ["golang"],
                    help = concat!("Let each task fill in the ", $noun, " as a template, such as `{{.Task.Slot}}` [default: no template]")
                )]
                template_driver: Option<String>,
                #[arg(help = concat!("Name of the new ", $noun))]
                name: String,
                #[command(flatten)]
                content: $content,
            },
            #[command(
                alias = "list",
                about = concat!("List ", $noun, "s"),
                after_help = "Keys of --filter: id, name, label, versions (current or all)"
            )]
            Ls(ListArgs),
            #[command(about = $inspect)]
            Inspect {
                #[arg(required = true, value_name = $value, help = concat!("The ", $noun, "s to inspect, by name or ID"))]
                names: Vec<String>,
                #[command(flatten)]
                how: InspectArgs,
            },
            #[command(about = concat!("List the versions of a ", $noun, " that deploys of its stack have made"))]
            History {
                #[arg(value_name = $value, help = concat!("Name of the ", $noun))]
                name: String,
                /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
                #[arg(long, value_name = "FORMAT")]
                format: Option<String>,
            },
            #[command(about = concat!("Replace the content of a ", $noun, ", and update the services that use it"))]
            Replace {
                #[arg(value_name = $value, help = concat!("Name of the ", $noun))]
                name: String,
                /// File with the new content, or `-` for standard input
                file: String,
                #[command(flatten)]
                wait: Wait,
            },
            #[command(alias = "remove", about = concat!("Remove one or more ", $noun, "s"))]
            Rm {
                #[arg(required = true, value_name = $value, help = concat!("The ", $noun, "s to remove, by name or ID"))]
                names: Vec<String>,
            },
        }

        impl $name {
            pub(crate) async fn run(self, client: &Client) -> Result<u8, Fail> {
                match self {
                    Self::Create {
                        label,
                        template_driver,
                        name,
                        content,
                    } => {
                        let given = (pairs(&label), template_driver.is_some());
                        create(client, $kind, name, given, content).await?;
                    }
                    Self::Ls(args) => ls(&client.accepting_old(crate::render::warn), $kind, &args).await?,
                    Self::Inspect { names, how } => show(&client.accepting_old(crate::render::warn), $kind, &names, &how).await?,
                    Self::History { name, format } => super::file_versions::history(client, $kind, &name, format).await?,
                    Self::Replace { name, file, wait } => return replace(client, $kind, name, &file, &wait).await,
                    Self::Rm { names } => remove_each(client, $kind, &names, false).await?,
                }
                Ok(0)
            }
        }
    };
}

commands!(
    SecretCommand,
    SecretContent,
    Kind::Secret,
    "secret",
    "SECRET",
    "Display detailed information on one or more secrets, without their content"
);
commands!(
    ConfigCommand,
    ConfigContent,
    Kind::Config,
    "config",
    "CONFIG",
    "Display detailed information on one or more configs"
);

fn read(kind: Kind, file: &str) -> Result<Vec<u8>, Fail> {
    let most = if kind == Kind::Secret {
        SECRET_MAX
    } else {
        CONFIG_MAX
    } as u64;
    let mut data = Vec::new();
    if file == "-" {
        std::io::stdin().lock().take(most + 1).read_to_end(&mut data)?;
    } else {
        std::fs::File::open(file)
            .and_then(|open| open.take(most + 1).read_to_end(&mut data))
            .map_err(|e| Fail::new(format!("read {file}: {e}")))?;
    }
    if data.len() as u64 > most {
        // A pipe or a device has no size, and may never end.
        let size = match std::fs::metadata(file) {
            Ok(found) if file != "-" && found.len() > most => found.len().to_string(),
            _ => format!("more than {most}"),
        };
        let source = if file == "-" { "standard input" } else { file };
        return Err(Fail::new(format!(
            "{source} has {size} bytes, but a {} can have at most {most}",
            kind.word()
        )));
    }
    Ok(data)
}

async fn replace(client: &Client, kind: Kind, name: String, file: &str, wait: &Wait) -> Result<u8, Fail> {
    let request = ReplaceFileRequest {
        kind: kind.into(),
        reference: name.clone(),
        version: 0,
        data: Some(read(kind, file)?),
    };
    let reply = client.control().replace_file(request).await?.into_inner();
    reply.warnings.iter().for_each(|warning| render::warn(warning));
    render::line(name);
    let mut change = AwaitedChange::last_of(reply.services);
    (change.request.version, change.request.decided_at_ms) = (reply.version, reply.decided_at_ms);
    change.has_labels = true;
    change.wait(client, wait).await
}

async fn create(
    client: &Client,
    kind: Kind,
    name: String,
    (labels, is_template): (Labels, bool),
    content: impl Into<SecretContent>,
) -> Result<(), Fail> {
    let content = content.into();
    let data = content
        .file
        .map(|file| read(kind, &file))
        .transpose()?
        .unwrap_or_default();
    let spec = if kind == Kind::Secret {
        let spec = SecretSpec {
            name,
            labels,
            data,
            is_template,
            generated: None,
            driver: content.driver.map(|name| SecretDriver {
                name,
                options: pairs(&content.driver_opt),
            }),
        };
        spec::Spec::Secret((&spec).into())
    } else {
        let spec = ConfigSpec {
            name,
            labels,
            data,
            is_template,
            generated: None,
            driver: None,
        };
        spec::Spec::Config((&spec).into())
    };
    let request = CreateRequest {
        spec: Some(Spec { spec: Some(spec) }),
        ..CreateRequest::default()
    };
    render::line(client.control().create(request).await?.into_inner().id);
    Ok(())
}

async fn ls(client: &Client, kind: Kind, args: &ListArgs) -> Result<(), Fail> {
    let row = |id: String, name: &str, labels: &Labels, meta: model::object::Meta| json!({"ID": id, "Name": name, "Labels": labels, "CreatedAt": time::ago(meta.created_at.0), "UpdatedAt": time::ago(meta.updated_at.0)});
    let objects = client.list(kind, &args.filter).await?;
    let rows: Vec<_> = objects
        .iter()
        .filter_map(|o| match o {
            Object::Secret(s) => Some(row(s.id.to_string(), &s.spec.name, &s.spec.labels, s.meta)),
            Object::Config(c) => Some(row(c.id.to_string(), &c.spec.name, &c.spec.labels, c.meta)),
            _ => None,
        })
        .collect();
    let columns = [
        ("ID", "ID"),
        ("NAME", "Name"),
        ("CREATED", "CreatedAt"),
        ("UPDATED", "UpdatedAt"),
    ];
    render::list(&rows, &columns, args)
}

async fn show(client: &Client, kind: Kind, names: &[String], how: &InspectArgs) -> Result<(), Fail> {
    let mut values = Vec::new();
    for name in names {
        match client.get(kind, name).await? {
            Object::Secret(s) => values.push(Inspected::new(docker::secret(&s), pretty::secret(&s))),
            Object::Config(c) => values.push(Inspected::new(docker::config(&c), pretty::config(&c))),
            _ => {}
        }
    }
    render::inspect(values, how)
}

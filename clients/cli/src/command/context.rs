//! `context`: names for the daemons of other hosts.

use serde_json::json;

use crate::client::Fail;
use crate::contexts::{Context, Contexts, DEFAULT, LOCAL, check_name};
use crate::remote::Remote;
use crate::render::{self, ListArgs};

/// Manage contexts: names for daemons of other hosts, which commands use instead of the daemon of this host
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Create a context
    Create {
        /// Address of the daemon: ssh://[USER@]HOST[:PORT], where the other host needs the program rswarm; https://HOST:PORT, which needs
        /// `rswarm auth login`; or unix:///PATH
        #[arg(long, value_name = "ADDRESS", required_unless_present = "docker")]
        host: Option<String>,
        /// The same, as the docker command writes it: host=ADDRESS
        #[arg(long, value_name = "host=ADDRESS", conflicts_with = "host")]
        docker: Option<String>,
        /// Text that explains the context in lists
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        description: String,
        /// Name of the context
        name: String,
    },
    /// List contexts; a star marks the current one
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Show the name of the current context
    Show,
    /// Let all commands use a context; `default` is the daemon of this host
    Use {
        /// Name of the context
        name: String,
    },
    /// Remove one or more contexts
    #[command(alias = "remove")]
    Rm {
        /// Names of the contexts
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// The address in an endpoint of the docker command, such as `host=ssh://h1`.
fn endpoint(text: &str) -> Result<String, Fail> {
    let host = text.strip_prefix("host=").filter(|host| !host.contains(','));
    host.map(str::to_owned).ok_or_else(|| {
        Fail::new(format!(
            "--docker {text} is not valid: write --docker host=ADDRESS, without certificates: rswarm reaches other hosts over ssh, or with `rswarm auth login`"
        ))
    })
}

pub(crate) fn run(command: Command) -> Result<u8, Fail> {
    let mut all = Contexts::read()?;
    match command {
        Command::Create {
            host,
            docker,
            description,
            name,
        } => {
            let host = match (host, docker) {
                (Some(host), _) => host,
                (None, docker) => endpoint(docker.as_deref().unwrap_or_default())?,
            };
            check_name(&name)?;
            if host.starts_with("https://") {
                host.parse::<proto::user_port::PortUrl>()?;
            } else if !host.starts_with("unix://") {
                Remote::check(&host)?;
            }
            if all.contexts.contains_key(&name) {
                return Err(Fail::new(format!("the context {name} exists already")));
            }
            all.contexts.insert(
                name.clone(),
                Context {
                    host,
                    description,
                    ..Context::default()
                },
            );
            all.write()?;
            render::line(name);
        }
        Command::Ls(args) => {
            let local = Context {
                host: LOCAL.into(),
                description: "The daemon of this host".into(),
                ..Context::default()
            };
            let current = if all.current.is_empty() {
                DEFAULT
            } else {
                &all.current
            };
            let contexts = [(DEFAULT, &local)]
                .into_iter()
                .chain(all.contexts.iter().map(|(n, c)| (n.as_str(), c)));
            let rows: Vec<_> = contexts
                .map(|(name, context)| {
                    let is_current = name == current;
                    json!({
                        "Name": name, "Shown": format!("{name}{}", if is_current { " *" } else { "" }), "Current": is_current,
                        "Description": context.description, "DockerEndpoint": context.host,
                    })
                })
                .collect();
            let columns = [
                ("NAME", "Shown"),
                ("DESCRIPTION", "Description"),
                ("ENDPOINT", "DockerEndpoint"),
            ];
            render::list(&rows, &columns, &args)?;
        }
        Command::Show => render::line(if all.current.is_empty() {
            DEFAULT
        } else {
            &all.current
        }),
        Command::Use { name } => {
            all.address(Some(&name))?;
            all.current = if name == DEFAULT {
                String::new()
            } else {
                name.clone()
            };
            all.write()?;
            render::line(name);
        }
        Command::Rm { names } => {
            for name in names {
                if all.current == name {
                    return Err(Fail::new(format!(
                        "{name} is the current context: choose another one with `rswarm context use` first"
                    )));
                }
                if all.contexts.remove(&name).is_none() {
                    return Err(Fail::new(format!("there is no context {name}")));
                }
                all.write()?;
                render::line(name);
            }
        }
    }
    Ok(0)
}

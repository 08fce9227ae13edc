//! `auth docker-context`: gives the docker command a certificate for the port for users.

use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Output;

use proto::control::SignClientKeyRequest;
use proto::identity;

use crate::client::{Client, Fail};
use crate::contexts::{self, Contexts};
use crate::render;

// Options of `auth docker-context`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Name of Docker's context, which is created or replaced [default: rswarm- and the name of the current context]
    name: Option<String>,
    /// Only write ca.pem, cert.pem and key.pem to this folder, and print the variables for Docker's clients
    #[arg(long, value_name = "PATH", conflicts_with = "name")]
    folder: Option<PathBuf>,
}

/// Has a new key signed, and writes the files. Returns the address of the server.
async fn write_files(client: &Client, folder: &Path) -> Result<String, Fail> {
    let failed = |error: std::io::Error| Fail::new(format!("cannot write to {}: {error}", folder.display()));
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(failed)?;
    let key = identity::new_key().map_err(|error| error.to_string())?;
    let request = identity::request(&key).map_err(|error| error.to_string())?;
    let signed = client
        .tokens()
        .sign_client_key(SignClientKeyRequest { request })
        .await?
        .into_inner();
    for (name, text) in [
        ("ca.pem", &signed.authority),
        ("key.pem", &key),
        ("cert.pem", &signed.certificate),
    ] {
        let (path, kept) = (folder.join(name), files::AfterPowerCut::New);
        files::replace(
            &path,
            path.with_extension("new"),
            files::PRIVATE,
            text.as_bytes(),
            kept,
        )
        .map_err(failed)?;
    }
    Ok(format!("tcp://{}", signed.address))
}

async fn docker_context(arguments: &[&str]) -> Result<Output, Fail> {
    let output = tokio::process::Command::new("docker")
        .arg("context")
        .args(arguments)
        .output()
        .await;
    output.map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            Fail::new("this machine has no docker command: install it, or use --folder for other clients")
        }
        _ => Fail::new(format!("cannot run docker: {error}")),
    })
}

pub(super) async fn run(client: &Client, args: Args) -> Result<(), Fail> {
    let Some(url) = client.port_url() else {
        return Err(Fail::new(
            "a certificate belongs to a login: first run `rswarm auth login URL`",
        ));
    };
    if let Some(folder) = args.folder {
        let folder = std::path::absolute(folder)?;
        let host = write_files(client, &folder).await?;
        let folder = folder.to_string_lossy();
        for (name, value) in [
            ("DOCKER_HOST", &*host),
            ("DOCKER_TLS_VERIFY", "1"),
            ("DOCKER_CERT_PATH", &folder),
        ] {
            render::line(format!(
                "export {name}={}",
                shlex::try_quote(value).unwrap_or_default()
            ));
        }
        return Ok(());
    }
    let name = match args.name {
        Some(name) => name,
        None => format!("rswarm-{}", Contexts::read()?.name_for(url, None)?),
    };
    contexts::check_name(&name)?;
    let exists = docker_context(&["inspect", "--", &name]).await?.status.success();
    // Docker copies the files into its own folder.
    let folder = tempfile::tempdir()?;
    let (host, at) = (write_files(client, folder.path()).await?, folder.path().display());
    let endpoint = format!("host={host},ca={at}/ca.pem,cert={at}/cert.pem,key={at}/key.pem");
    let verb = if exists { "update" } else { "create" };
    let done = docker_context(&[verb, "--docker", &endpoint, "--", &name]).await?;
    if !done.status.success() {
        let said = String::from_utf8_lossy(&done.stderr);
        return Err(Fail::new(format!(
            "docker cannot {verb} the context {name}: {}",
            said.trim()
        )));
    }
    render::line(&name);
    render::progress(&format!(
        "Use it with `docker context use {name}`. After your next login, run this command again."
    ));
    Ok(())
}

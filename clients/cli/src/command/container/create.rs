//! `create`: creates a container without starting it.

use std::io::Write;
use std::path::{Path, PathBuf};

use model::NodeId;
use proto::host::ContainerConfig;

use super::flags::ContainerFlags;
use super::image::ImageFlags;
use super::scope::{Scope, scope};
use crate::caller::Caller;
use crate::client::{Client, Fail, RemoteHost};
use crate::locate::node_id;
use crate::render;

#[derive(clap::Args)]
// As in Docker, -h sets the host name, so it cannot print the help.
#[command(
    disable_help_flag = true,
    next_display_order = None,
    after_help = "`rswarm start` starts the container."
)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    container: NewContainer,
}

// Options of `create` and `run`.
#[derive(clap::Args)]
pub(super) struct NewContainer {
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
    #[command(flatten)]
    flags: ContainerFlags,
    #[command(flatten)]
    image: ImageFlags,
    /// Write the ID of the container to a file, which must not exist yet
    #[arg(long, value_name = "FILE")]
    cidfile: Option<PathBuf>,
    /// Create a missing volume although its name has data on another node or in Docker
    #[arg(long)]
    start_empty: bool,
    /// Create the container on another node, by hostname or ID [default: this node]
    #[arg(long, value_name = "NODE")]
    pub(super) node: Option<String>,
}

impl NewContainer {
    /// Returns the configuration, and prints a warning if the log driver does less than its name promises.
    pub(super) fn config(&self, detached: bool) -> Result<ContainerConfig, Fail> {
        let mut config = self.flags.config(detached, &Caller::this())?;
        config.starts_empty = self.start_empty;
        self.flags
            .log_warning()
            .iter()
            .for_each(|text| render::warn(text));
        Ok(config)
    }
    /// Creates the container on a host, and returns the host and the ID.
    pub(super) async fn create(
        &self,
        client: &Client,
        node: Option<NodeId>,
        config: ContainerConfig,
    ) -> Result<(RemoteHost, String), Fail> {
        let file = self.cidfile.as_deref().map(IdFile::create).transpose()?;
        self.provide_image(client, node, &config, false).await?;
        let mut host = client.host_of(node);
        let reply = host.create_container(config).await?.into_inner();
        reply.warnings.iter().for_each(|text| render::warn(text));
        if let Some(file) = file {
            file.write(&reply.id)?;
        }
        Ok((host, reply.id))
    }

    /// Brings the image of the container to its node. With `is_shared`, the cluster does this for an image that another node has.
    pub(super) async fn provide_image(
        &self,
        client: &Client,
        node: Option<NodeId>,
        config: &ContainerConfig,
        is_shared: bool,
    ) -> Result<(), Fail> {
        let task = config.task.as_ref().and_then(|task| task.container.as_ref());
        let image = task.map_or("", |container| container.image.as_str());
        self.image.provide(client, node, image, is_shared).await
    }

    /// Whether `--cidfile` is given.
    pub(super) fn has_id_file(&self) -> bool {
        self.cidfile.is_some()
    }
}

pub(crate) async fn create(client: &Client, args: CreateArgs) -> Result<u8, Fail> {
    let new = args.container;
    let config = new.config(false)?;
    let node = node_id(client, new.node.as_deref()).await?;
    let mut host = client.host_of(node);
    if scope(&mut host, &config).await? == Scope::Cluster {
        return Err(Fail::new(
            "only `rswarm run` can publish a port with mode=ingress",
        ));
    }
    let (_, id) = new.create(client, node, config).await?;
    render::line(id);
    Ok(0)
}

/// A new file for the ID of a container. Dropping it removes the file, unless the ID was written.
struct IdFile<'p> {
    path: &'p Path,
    file: std::fs::File,
    written: bool,
}

impl<'p> IdFile<'p> {
    /// # Errors
    /// [`Fail`] if the file exists, because another container may have its ID there.
    fn create(path: &'p Path) -> Result<Self, Fail> {
        let file = std::fs::File::create_new(path).map_err(|e| {
            Fail::new(match e.kind() {
                std::io::ErrorKind::AlreadyExists => format!(
                    "--cidfile {0}: the file exists: remove it if its container is no longer needed",
                    path.display()
                ),
                _ => format!("write {}: {e}", path.display()),
            })
        })?;
        Ok(Self {
            path,
            file,
            written: false,
        })
    }

    fn write(mut self, id: &str) -> Result<(), Fail> {
        let written = self.file.write_all(id.as_bytes());
        written.map_err(|e| Fail::new(format!("write {}: {e}", self.path.display())))?;
        self.written = true;
        Ok(())
    }
}

impl Drop for IdFile<'_> {
    fn drop(&mut self) {
        if !self.written {
            let _ = std::fs::remove_file(self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_an_id_stays_only_with_an_id() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("id");
        drop(IdFile::create(&path).map_err(|e| e.message).expect("a new file"));
        assert!(!path.exists(), "no container was created");
        let file = IdFile::create(&path).map_err(|e| e.message).expect("a new file");
        file.write("0123").map_err(|e| e.message).expect("it is written");
        assert_eq!(std::fs::read_to_string(&path).expect("a file"), "0123");
        let again = IdFile::create(&path).err().expect("it exists").message;
        assert!(again.contains("the file exists"), "{again}");
        assert!(path.exists(), "it belongs to another container");
    }
}

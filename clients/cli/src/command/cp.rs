//! `cp`: copies files between this host and a container on any node.

use std::io::{Read, Write};
use std::path::Path;

use proto::host::{CopyFromRequest, CopyInput, CopySource, CopyStart};
use tar_copy::{CopyError, CopyOptions, FileOwner, Shape};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::client::{Client, Fail};
use crate::locate::{ContainerChoice, Located, locate_in_projects};
use crate::render;

/// Maximum size of the data in one message, in bytes.
const MESSAGE_BYTES: usize = 128 << 10;
/// Capacity of the queue of messages.
const QUEUE: usize = 4;

#[derive(clap::Args, Clone)]
#[command(
    override_usage = "rswarm cp [OPTIONS] CONTAINER:SRC DST|-\n       rswarm cp [OPTIONS] SRC|- CONTAINER:DST",
    after_help = "\
With `-` as SRC, a tar archive is read from standard input and unpacked into the folder DST. With `-` as DST, an uncompressed tar archive \
is written to standard output. If SRC ends with `/.`, the content of the folder is copied without the folder itself.

Files of a container that has ended can be copied. A task that was stopped has only its volumes and mounted folders.

Unlike with Docker, symbolic links never lead a copy outside the destination folder. Device nodes are not copied into a container. Device \
nodes and set-user-ID bits are copied out of a container only with --archive."
)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(super) choice: ContainerChoice,
    /// Keep the numeric user and group of each file [default: root in a container, you on this host]
    #[arg(long, short)]
    archive: bool,
    /// Follow a symbolic link at SRC and copy its target
    #[arg(long, short = 'L')]
    follow_link: bool,
    /// Do not print how much was copied
    #[arg(long, short)]
    quiet: bool,
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Source, as CONTAINER:PATH, or a path on this host, or `-` for standard input
    #[arg(value_name = "SRC", allow_hyphen_values = true)]
    source: String,
    /// Destination, as CONTAINER:PATH, or a path on this host, or `-` for standard output
    #[arg(value_name = "DST", allow_hyphen_values = true)]
    destination: String,
}

impl Args {
    /// The name before the colon, the path, and whether they are those of the destination. Absent unless exactly one side has a name.
    pub(super) fn container(&self) -> Option<(&str, &str, bool)> {
        match (parse_side(&self.source), parse_side(&self.destination)) {
            (Side::Container(name, path), Side::Local(_) | Side::Stream) => Some((name, path, false)),
            (Side::Local(_) | Side::Stream, Side::Container(name, path)) => Some((name, path, true)),
            _ => None,
        }
    }

    /// Whether the source is standard input, which can be read only once.
    pub(super) fn reads_input(&self) -> bool {
        parse_side(&self.source) == Side::Stream
    }

    /// Returns the same copy for another container.
    pub(super) fn with_container(&self, container: &str) -> Self {
        let side = |text: &str| match parse_side(text) {
            Side::Container(_, path) => format!("{container}:{path}"),
            Side::Local(_) | Side::Stream => text.to_owned(),
        };
        Self {
            source: side(&self.source),
            destination: side(&self.destination),
            ..self.clone()
        }
    }

    /// Copies all files of a container to a folder of this host.
    pub(crate) fn all_files(container: &str, folder: &str) -> Self {
        Self {
            choice: ContainerChoice::default(),
            archive: false,
            follow_link: false,
            quiet: true,
            node: None,
            source: format!("{container}:/."),
            // A path with a colon must not look like a container.
            destination: if folder.starts_with('/') {
                folder.to_owned()
            } else {
                format!("./{folder}")
            },
        }
    }
}

/// The source or destination of a copy.
#[derive(Debug, PartialEq, Eq)]
enum Side<'a> {
    /// A container and a path in it.
    Container(&'a str, &'a str),
    /// A path on this host.
    Local(&'a str),
    /// A tar archive on standard input or output.
    Stream,
}

/// Parses a source or destination. `web.1:/path` is in a container. A text that begins with `/` or `.` is a path on this
/// host, even if it contains a colon.
fn parse_side(text: &str) -> Side<'_> {
    if text == "-" {
        return Side::Stream;
    }
    match text.split_once(':') {
        Some((container, path)) if !container.is_empty() && !text.starts_with(['/', '.']) => {
            Side::Container(container, path)
        }
        _ => Side::Local(text),
    }
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    match (parse_side(&args.source), parse_side(&args.destination)) {
        (Side::Container(..), Side::Container(..)) => Err(Fail::new(
            "copying between containers is not supported: copy to a file of this host first, or through a pipe with -",
        )),
        (Side::Container(container, path), destination) => {
            let located = locate_in_projects(client, container, args.node.as_deref()).await?;
            copy_from_container(args.choice.apply(located).await?, path, &destination, &args).await
        }
        (source, Side::Container(container, path)) => {
            let located = locate_in_projects(client, container, args.node.as_deref()).await?;
            copy_to_container(args.choice.apply(located).await?, path, &source, &args).await
        }
        (Side::Local(_) | Side::Stream, Side::Local(_) | Side::Stream) => Err(Fail::new(
            "neither side is in a container: write one as CONTAINER:PATH, such as web.1:/etc/hosts",
        )),
    }
}

/// Returns an error whose message contains all causes.
fn to_fail(error: &CopyError) -> Fail {
    Fail::new(causes::chain(error))
}

/// Prints the result of a successful copy.
fn print_result(args: &Args, bytes: u64, devices_left_out: u64) {
    if devices_left_out > 0 {
        render::warn(&format!(
            "{devices_left_out} device files were not copied: only root can copy device files, from a container and with --archive"
        ));
    }
    if !args.quiet {
        let size = render::bytes(bytes, 1000, 3);
        render::progress(&format!("Successfully copied {size} to {}", args.destination));
    }
}

/// Runs a blocking function on another thread.
async fn run_blocking<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> Result<T, Fail> {
    let done = tokio::task::spawn_blocking(job).await;
    done.map_err(|e| Fail::new(e.to_string()))
}

async fn copy_from_container(
    located: Located,
    path: &str,
    destination: &Side<'_>,
    args: &Args,
) -> Result<u8, Fail> {
    let Located {
        mut host, container, ..
    } = located;
    let request = CopyFromRequest {
        container,
        path: path.into(),
        follow: args.follow_link,
        export: false,
    };
    let mut output = host.copy_from(request).await?.into_inner();
    let first = output.message().await?.and_then(|m| m.source);
    let source = first.ok_or_else(|| Fail::new("the daemon did not say what it copies"))?;
    let (sender, receiver) = mpsc::channel(QUEUE);
    let path = match destination {
        Side::Local(path) => Some((*path).to_owned()),
        Side::Stream | Side::Container(..) => None,
    };
    if path.is_none() && rustix::termios::isatty(rustix::stdio::stdout()) {
        return Err(Fail::new(
            "a tar is not written to a terminal: name a file, or redirect the output",
        ));
    }
    let archive = args.archive;
    let writer = run_blocking(move || write(receiver, path, &source, archive));
    let pump = async {
        loop {
            match output.message().await {
                Ok(Some(message)) => {
                    if sender.send(Ok(message.data)).await.is_err() {
                        // The writer has failed, and its result has the reason.
                        break;
                    }
                }
                Ok(None) => break,
                Err(status) => {
                    let broken = std::io::Error::other(status.message().to_owned());
                    let _ = sender.send(Err(broken)).await;
                    drop(sender);
                    return Err(Fail::from(status));
                }
            }
        }
        drop(sender);
        Ok(())
    };
    let (written, pumped) = tokio::join!(writer, pump);
    // An error of the connection comes first, because it also makes the writer fail.
    pumped?;
    let outcome = written?.map_err(|e| to_fail(&e))?;
    if matches!(destination, Side::Local(_)) {
        print_result(args, outcome.bytes, outcome.devices_left_out);
    }
    Ok(0)
}

/// Writes the received tar archive to standard output, or unpacks it to `path`.
fn write(
    receiver: mpsc::Receiver<std::io::Result<Vec<u8>>>,
    path: Option<String>,
    source: &CopySource,
    archive: bool,
) -> Result<tar_copy::Outcome, CopyError> {
    let mut data = Incoming {
        receiver,
        rest: std::io::Cursor::new(Vec::new()),
    };
    let Some(path) = path else {
        let mut out = std::io::stdout().lock();
        let written = std::io::copy(&mut data, &mut out).and_then(|n| out.flush().map(|()| n));
        let bytes = written.map_err(|source| CopyError::Io {
            what: "write the tar to standard output".into(),
            source,
        })?;
        return Ok(tar_copy::Outcome {
            bytes,
            devices_left_out: 0,
        });
    };
    let (tree, path) = tar_copy::local(Path::new(&path))?;
    let shape = Shape {
        folder: source.folder,
        contents: source.contents,
    };
    let target = tree.target(&path, shape)?;
    let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
    let options = CopyOptions {
        owner: if archive {
            FileOwner::Kept
        } else {
            FileOwner::Is(uid.as_raw(), gid.as_raw())
        },
        privileges: archive,
        devices: archive && uid.is_root(),
    };
    let outcome = tar_copy::unpack(&mut data, &target, options)?;
    // Read to the end of the stream. After a broken connection, the archive could otherwise look complete.
    let rest = std::io::copy(&mut data, &mut std::io::sink());
    rest.map_err(|source| CopyError::Io {
        what: "read the end of the copy".into(),
        source,
    })?;
    Ok(outcome)
}

async fn copy_to_container(located: Located, path: &str, source: &Side<'_>, args: &Args) -> Result<u8, Fail> {
    let Located {
        mut host, container, ..
    } = located;
    let (sender, receiver) = mpsc::channel(QUEUE);
    let local = match source {
        Side::Local(path) => {
            let (path, follow) = ((*path).to_owned(), args.follow_link);
            let found = move || {
                let (tree, path) = tar_copy::local(Path::new(&path))?;
                tree.source(&path, follow)
            };
            Some(run_blocking(found).await?.map_err(|e| to_fail(&e))?)
        }
        Side::Stream | Side::Container(..) => None,
    };
    let described = local.as_ref().map(|s| CopySource {
        name: s.name.clone(),
        folder: s.shape.folder,
        contents: s.shape.contents,
        size_bytes: s.size(),
        ..CopySource::default()
    });
    let start = CopyStart {
        container,
        path: path.into(),
        // The owners in a tar archive from standard input are always kept.
        keep_owners: args.archive || local.is_none(),
        source: described,
        ..CopyStart::default()
    };
    let first = CopyInput {
        start: Some(start),
        data: Vec::new(),
    };
    sender.send(first).await.map_err(|e| Fail::new(e.to_string()))?;
    let (failed, mut failure) = tokio::sync::oneshot::channel();
    // The command does not wait for this thread, which may be blocked on standard input after the daemon refused the copy.
    tokio::task::spawn_blocking(move || {
        let mut out = Outgoing {
            sender,
            rest: Vec::with_capacity(MESSAGE_BYTES),
        };
        let packed = match local {
            Some(source) => source.pack(&mut out),
            None => std::io::copy(&mut std::io::stdin().lock(), &mut out)
                .map(drop)
                .map_err(|source| CopyError::Io {
                    what: "read the tar from standard input".into(),
                    source,
                }),
        };
        let packed = packed.and_then(|()| {
            out.flush().map_err(|source| CopyError::Io {
                what: "send the copy".into(),
                source,
            })
        });
        // Send the result before dropping `out`, which ends the stream: the code below reads the result after that end.
        let _ = failed.send(packed);
        drop(out);
    });
    let reply = host.copy_to(ReceiverStream::new(receiver)).await;
    match (reply, failure.try_recv()) {
        (Ok(_), Ok(Err(error))) => Err(to_fail(&error)),
        (Ok(reply), Ok(Ok(())) | Err(_)) => {
            let reply = reply.into_inner();
            print_result(args, reply.bytes, reply.devices_left_out);
            Ok(0)
        }
        (Err(status), _) => Err(status.into()),
    }
}

/// Reads the data of received messages.
struct Incoming {
    receiver: mpsc::Receiver<std::io::Result<Vec<u8>>>,
    rest: std::io::Cursor<Vec<u8>>,
}

impl Read for Incoming {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        loop {
            let read = self.rest.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            match self.receiver.blocking_recv() {
                Some(piece) => self.rest = std::io::Cursor::new(piece?),
                None => return Ok(0),
            }
        }
    }
}

/// Sends written data as messages.
struct Outgoing {
    sender: mpsc::Sender<CopyInput>,
    rest: Vec<u8>,
}

impl Write for Outgoing {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let taken = bytes.len().min(MESSAGE_BYTES - self.rest.len());
        self.rest.extend_from_slice(&bytes[..taken]);
        if self.rest.len() >= MESSAGE_BYTES {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        if self.rest.is_empty() {
            return Ok(());
        }
        let data = std::mem::replace(&mut self.rest, Vec::with_capacity(MESSAGE_BYTES));
        let sent = self.sender.blocking_send(CopyInput { start: None, data });
        sent.map_err(|_| std::io::Error::new(std::io::ErrorKind::BrokenPipe, "the daemon takes no more"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_separates_container_and_path_except_in_local_paths() {
        for (text, wanted) in [
            ("web.1:/etc", Side::Container("web.1", "/etc")),
            ("web:a:b", Side::Container("web", "a:b")),
            ("./web:1", Side::Local("./web:1")),
            ("/tmp/a:b", Side::Local("/tmp/a:b")),
            (":/etc", Side::Local(":/etc")),
            ("file", Side::Local("file")),
            ("-", Side::Stream),
        ] {
            assert_eq!(parse_side(text), wanted, "{text}");
        }
    }
}

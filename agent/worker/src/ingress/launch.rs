//! Both sides of the start of a proxy process: the daemon sends it the sockets, and the process confines itself and serves.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use ingress_proxy::{Listeners, ProxySettings};
use runtime::{Confinement, Runtime};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::process::Child;
use tokio::task::JoinHandle;

use super::sockets::{IngressAddresses, ProxySockets};
use crate::hardware;
use crate::network::HostNetwork;
use causes::chain;

/// The only argument of a proxy process, and the name of its cgroup.
const NAME: &str = "ingress";
/// The most open files of a process. Each client needs two.
const FILES_MAX: u64 = 131_072;
/// The most threads of all processes together, including retired ones.
const THREADS_MAX: u64 = 512;
/// All processes together may use one in this many bytes of the host's memory.
const MEMORY_PART: u64 = 2;
/// The most sockets in an order: the control socket, and two for each address.
const SOCKETS_MAX: usize = 1 + 2 * IngressAddresses::MAX;
/// The most bytes of an order, and of the error output that the daemon reads from a process.
const TEXT_MAX: usize = 16 << 10;

/// The message on the standard input of a new process. The control socket and the listening sockets come with it. Both sides are the same
/// program, so the format can change freely.
#[derive(Serialize, Deserialize)]
struct ProxyOrder {
    build: String,
    confinement: Confinement,
    /// For each listening socket, whether its clients speak TLS.
    is_tls: Vec<bool>,
}

/// Starts proxy processes, and finds those of earlier daemons. Each process has a control socket with its ID as the name.
pub(super) struct ProxyLauncher {
    folder: File,
    runtime: Runtime,
    pub(super) network: Arc<HostNetwork>,
    confinement: Confinement,
    /// Tells this program from other builds, also from those with the same version.
    pub(super) build: String,
}

/// A process that was just started.
pub(super) struct LaunchedProxy {
    pub(super) pid: u32,
    /// Returns how the process has ended, as a text for people.
    pub(super) end: JoinHandle<String>,
}

impl ProxyLauncher {
    pub(super) fn new(folder: &Path, runtime: Runtime, network: Arc<HostNetwork>) -> io::Result<Self> {
        let program = fs::metadata("/proc/self/exe")?;
        // Tests set this variable to simulate another build.
        let time = crash::number("RSWARM_BUILD").map_or(program.mtime(), i64::from);
        let confinement = runtime.confinement(NAME, hardware::memory().0 / MEMORY_PART, THREADS_MAX);
        Ok(Self {
            folder: File::open(folder)?,
            confinement: confinement.map_err(io::Error::other)?,
            runtime,
            network,
            build: format!("{} {} {time}", proto::release::version(), program.size()),
        })
    }

    /// A short way to the folder, because the path of a socket has at most 107 bytes.
    fn folder(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.folder.as_raw_fd()).into()
    }

    pub(super) fn control_path(&self, pid: u32) -> PathBuf {
        self.folder().join(pid.to_string())
    }

    /// The IDs of the processes that have a control socket. They may have ended.
    pub(super) fn known_processes(&self) -> Vec<u32> {
        let entries = files::entries_in(self.folder())
            .inspect_err(|error| tracing::warn!(%error, "cannot list the processes of the ingress"));
        entries
            .unwrap_or_default()
            .iter()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .collect()
    }

    /// Removes the control socket of a process that has ended.
    pub(super) fn forget(&self, pid: u32) {
        let _ = fs::remove_file(self.control_path(pid));
    }

    /// Kills all processes, and removes their cgroup and their control sockets.
    pub(super) fn remove_all(&self) {
        self.confinement.remove();
        self.known_processes()
            .into_iter()
            .for_each(|pid| self.forget(pid));
    }

    /// Starts a process in the namespace of the dataplane. It accepts clients when it has got a table.
    pub(super) fn launch(&self, sockets: &ProxySockets) -> io::Result<LaunchedProxy> {
        let mut command = (self.runtime.confined_command(&self.confinement)).map_err(io::Error::other)?;
        let (family, kind) = (AddressFamily::UNIX, SocketType::SEQPACKET);
        let (ours, theirs) = rustix::net::socketpair(family, kind, SocketFlags::CLOEXEC, None)?;
        command
            .arg(NAME)
            .stdin(theirs)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let async_runtime = tokio::runtime::Handle::current();
        let spawn = move || {
            let _entered = async_runtime.enter();
            command.spawn()
        };
        let spawned = net::inside(&self.network.dataplane_namespace, spawn);
        let child = spawned.map_err(|error| io::Error::other(chain(error)))??;
        let pid = child.id().ok_or(io::ErrorKind::NotFound)?;
        let end = tokio::spawn(describe_end(child));
        // After an error, the process finds its standard input closed and ends.
        self.forget(pid);
        let control = UnixListener::bind(self.control_path(pid))?;
        let order = serde_json::to_vec(&ProxyOrder {
            build: self.build.clone(),
            confinement: self.confinement.clone(),
            is_tls: sockets.0.keys().map(|(_, is_tls)| *is_tls).collect(),
        })?;
        let given: Vec<_> = [control.as_fd()]
            .into_iter()
            .chain(sockets.0.values().map(AsFd::as_fd))
            .collect();
        send(&ours, &order, &given).inspect_err(|_| self.forget(pid))?;
        Ok(LaunchedProxy { pid, end })
    }
}

async fn describe_end(mut child: Child) -> String {
    let mut output = Vec::new();
    if let Some(errors) = child.stderr.take() {
        let _ = errors.take(TEXT_MAX as u64).read_to_end(&mut output).await;
    }
    let status = child
        .wait()
        .await
        .map_or_else(|e| e.to_string(), |status| status.to_string());
    match String::from_utf8_lossy(output.trim_ascii()) {
        said if said.is_empty() => status,
        said => format!("{} ({status})", said.escape_debug()),
    }
}

fn send(socket: &OwnedFd, order: &[u8], given: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))];
    let mut rights = SendAncillaryBuffer::new(&mut space);
    if !rights.push(SendAncillaryMessage::ScmRights(given)) {
        return Err(io::Error::other("the proxy has too many addresses"));
    }
    rustix::net::sendmsg(socket, &[IoSlice::new(order)], &mut rights, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Runs the ingress proxy if a daemon has started this process for it, and then exits. Otherwise it returns immediately.
pub fn run_ingress_proxy() {
    let is_asked = std::env::args_os().skip(1).eq([NAME]);
    if is_asked && rustix::net::sockopt::socket_type(io::stdin()) == Ok(SocketType::SEQPACKET) {
        let result = serve();
        if let Err(error) = &result {
            let _ = io::Write::write_all(&mut io::stderr(), error.to_string().as_bytes());
        }
        std::process::exit(i32::from(result.is_err()));
    }
}

fn serve() -> io::Result<()> {
    let mut text = vec![0; TEXT_MAX];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))];
    let mut rights = RecvAncillaryBuffer::new(&mut space);
    let buffers = &mut [IoSliceMut::new(&mut text)];
    let received = rustix::net::recvmsg(io::stdin(), buffers, &mut rights, RecvFlags::CMSG_CLOEXEC)?;
    let order: ProxyOrder = serde_json::from_slice(&text[..received.bytes])?;
    let Some(RecvAncillaryMessage::ScmRights(mut sockets)) = rights.drain().next() else {
        return Err(io::Error::other("the daemon sent no sockets"));
    };
    let control = sockets.next().ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut listeners = Listeners::default();
    for (socket, is_tls) in sockets.zip(order.is_tls) {
        let list = if is_tls {
            &mut listeners.https
        } else {
            &mut listeners.http
        };
        list.push(socket.into());
    }
    // Otherwise `ps` and `ss` would show the number of a descriptor as the name.
    let _ = rustix::thread::set_name(c"rswarm-ingress");
    // The number of CPUs and the authorities are in files of the host.
    let settings = ProxySettings {
        public_authorities: rustls_native_certs::load_native_certs().certs,
        ..ProxySettings::new(order.build)
    };
    order.confinement.enter(FILES_MAX).map_err(io::Error::other)?;
    ingress_proxy::serve(listeners, control.into(), settings)
}

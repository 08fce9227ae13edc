//! Runs functions in another network namespace.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::net::TcpSocket;
use tokio::sync::oneshot;

use crate::error::{NetError, failed_to};
use crate::job_thread::JobThread;
use crate::sys::netlink::Socket;
use crate::sys::{self, link};

/// Runs a closure in a network namespace, on a thread of its own. Processes that it starts are in that namespace as well.
///
/// # Errors
/// [`NetError`] if the namespace does not exist or the closure panicked.
pub fn inside<T: Send>(namespace: &Path, work: impl FnOnce() -> T + Send) -> Result<T, NetError> {
    let file = File::open(namespace).map_err(failed_to(format!(
        "open the network namespace {}",
        namespace.display()
    )))?;
    on_own_thread(|| sys::enter(&file), work)
}

/// As [`inside`], in a new namespace that has only its loopback interface. It ends with the last process in it.
///
/// # Errors
/// [`NetError`] if the process may not make a namespace, or the closure panicked.
pub fn isolated<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, NetError> {
    let enter = || {
        sys::enter_new()?;
        let mut links = Socket::route()?;
        let loopback = link::index(&mut links, "lo")?.ok_or(io::ErrorKind::NotFound)?;
        link::set_up(&mut links, loopback)
    };
    on_own_thread(enter, work)
}

fn on_own_thread<T: Send>(
    enter: impl FnOnce() -> io::Result<()> + Send,
    work: impl FnOnce() -> T + Send,
) -> Result<T, NetError> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            enter().map_err(failed_to("enter a network namespace"))?;
            Ok(work())
        });
        let panicked = || failed_to("work in a network namespace")(io::Error::other("the thread panicked"));
        thread.join().unwrap_or_else(|_| Err(panicked()))
    })
}

/// One thread for short and frequent jobs in the namespaces of containers. A new thread would cost more than such a job.
#[derive(Debug, Clone)]
pub(crate) struct NamespaceVisitor(JobThread<File>);

impl NamespaceVisitor {
    pub(crate) async fn start() -> Result<Self, NetError> {
        let make = || {
            let home = File::open("/proc/thread-self/ns/net");
            Ok((home.map_err(failed_to("open the host's namespace"))?, ()))
        };
        Ok(Self(JobThread::start("sockets", make).await?.0))
    }

    /// Runs a job in a namespace. The job must not wait, because all others wait for it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        namespace: PathBuf,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let visit = move |home: &mut File| {
            let entered = File::open(namespace).and_then(|file| sys::enter(&file));
            let result = entered.and_then(|()| job());
            // A thread that stayed would keep the namespace and its link after the end of the container.
            Ok(sys::enter(home).and(result))
        };
        self.0.run(visit).await.map_err(io::Error::other)?
    }
}

/// Makes a socket in a network namespace. The socket stays there, and the thread that entered the namespace ends at once.
///
/// # Errors
/// The namespace does not exist any more, or `make` failed.
pub(crate) async fn make_socket<T: Send + 'static>(
    namespace: &Path,
    make: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let namespace = File::open(namespace)?;
    let (made, socket) = oneshot::channel();
    std::thread::Builder::new().name("socket".into()).spawn(move || {
        let _ = made.send(sys::enter(&namespace).and_then(|()| make()));
    })?;
    socket.await.map_err(io::Error::other)?
}

/// Makes a TCP socket in a network namespace, which can connect to `address`.
///
/// # Errors
/// The namespace does not exist any more, or lacks the family of the address.
pub async fn tcp_socket_in(namespace: &Path, address: SocketAddr) -> io::Result<TcpSocket> {
    make_socket(namespace, move || tcp_socket_for(address)).await
}

/// A TCP socket that can connect to an address.
pub(crate) fn tcp_socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }
}

/// Whether a network namespace is mounted on the file at `path`. After the mount is removed, only an empty file is
/// left.
pub(crate) fn exists(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|stat| stat.f_type == libc::NSFS_MAGIC)
}

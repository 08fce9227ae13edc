//! The identity of this node: its private key and certificate, on disk and in memory, and their renewal.

use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwapOption;
use model::object::NodeRole;
use model::{ClusterId, NodeId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
pub use server_trust::provider;
use tokio::sync::watch;

use crate::own_address;
use crate::own_link::{self, Fallback, LinkRecord};

/// Organisational unit of managers in the subject of a certificate.
pub const UNIT_MANAGER: &str = "rswarm-manager";
/// Organisational unit of workers in the subject of a certificate.
pub const UNIT_WORKER: &str = "rswarm-worker";
/// TLS server name that all managers have.
pub const NAME_MANAGER: &str = "manager.rswarm";
/// Maximum difference between the wall clock and the time of the cluster. If the difference is larger, certificates are
/// checked with the time of the cluster.
const SKEW_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of certificates in the chain of a node.
const CHAIN_MAX: usize = 4;
/// Name of the file with the private key and the certificate of this node. They are in one file, so that they always
/// match.
const NODE: &str = "node.pem";
/// Name of the file with the certificates of the trusted authorities.
const AUTHORITIES: &str = "authorities.pem";
/// Name of the file with the addresses of this node and of the managers.
const ADDRESSES: &str = "place";
/// Name of the file with the address that the operator set. It is a separate file because older versions reject unknown
/// lines in the file [`ADDRESSES`].
const ADVERTISED: &str = "advertised";
/// Name of the file with the [`LinkRecord`]. Version 0.7 ignores it, and would take anything in [`ADVERTISED`] for an address.
const LINK: &str = "link";
/// Time for which a node waits for an address whose interface was never recorded. Then it follows its routes.
const UNKNOWN_LINK_LIMIT: Duration = Duration::from_secs(60);
/// Name of the file with the refusal of this host as a copy of another host.
const DUPLICATE: &str = "duplicate";
/// First line of a certificate in PEM.
const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----";
/// Maximum number of managers whose addresses are stored.
const MANAGERS_MAX: usize = 32;

/// Returns the TLS server name of a node.
pub fn name_of(node: NodeId) -> String {
    format!("{node}.node.rswarm")
}

/// Reason why an identity cannot be used or stored.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file operation failed.
    #[error("cannot {what} {}", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// Path of the file.
        path: PathBuf,
        /// Error that the operating system returned.
        #[source]
        source: io::Error,
    },
    /// A file or message has invalid content.
    #[error("the node's {what} cannot be used: {why}")]
    Content {
        /// Name of the invalid part.
        what: &'static str,
        /// Description of the problem.
        why: String,
    },
}

fn content(what: &'static str, why: impl ToString) -> IdentityError {
    IdentityError::Content {
        what,
        why: why.to_string(),
    }
}

/// Data in the certificate of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// ID of the node.
    pub node: NodeId,
    /// ID of the cluster to which the node belongs.
    pub cluster: ClusterId,
    /// Role of the node when the certificate was issued. The current role is in the cluster state.
    pub role: NodeRole,
    /// Time from which the certificate is valid.
    pub not_before: Timestamp,
    /// Time at which the certificate expires.
    pub not_after: Timestamp,
}

/// Returns the common name in the subject of a certificate.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, x509) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = x509.subject().iter_common_name().next()?;
    name.as_str().ok().map(Into::into)
}

impl Subject {
    /// Reads the certificate of a node without verifying it.
    ///
    /// # Errors
    /// [`IdentityError::Content`] if it is not a certificate of an rswarm node.
    pub fn read(certificate: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let wrong = |why: &str| content("certificate", why);
        let (_, x509) =
            x509_parser::parse_x509_certificate(certificate).map_err(|e| content("certificate", e))?;
        fn text<'a>(
            mut values: impl Iterator<Item = &'a x509_parser::x509::AttributeTypeAndValue<'a>>,
        ) -> Option<&'a str> {
            values.next().and_then(|v| v.as_str().ok())
        }
        let subject = x509.subject();
        let node = text(subject.iter_common_name()).ok_or_else(|| wrong("it has no node id"))?;
        let cluster = text(subject.iter_organization()).ok_or_else(|| wrong("it has no cluster id"))?;
        let role = match text(subject.iter_organizational_unit()) {
            Some(UNIT_MANAGER) => NodeRole::Manager,
            Some(UNIT_WORKER) => NodeRole::Worker,
            _ => return Err(wrong("it has no role")),
        };
        let time = |t: x509_parser::time::ASN1Time| {
            Timestamp(u64::try_from(t.timestamp()).unwrap_or(0).saturating_mul(1000))
        };
        Ok(Self {
            node: node.parse().map_err(|e| content("certificate", e))?,
            cluster: cluster.parse().map_err(|e| content("certificate", e))?,
            role,
            not_before: time(x509.validity().not_before),
            not_after: time(x509.validity().not_after),
        })
    }
}

/// The addresses of this node and of the managers, as a manager last reported them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeAddresses {
    /// Address on which this node listens, as `HOST:PORT`.
    pub listen: String,
    /// Address at which other nodes reach this node, as `HOST:PORT`.
    pub address: String,
    /// Node ID and address of each manager.
    pub managers: Vec<(NodeId, String)>,
    /// Highest known epoch of the cluster. The epoch grows when the cluster is restored from the state of one manager.
    pub epoch: u64,
}

impl NodeAddresses {
    fn write(&self) -> String {
        let mut text = format!(
            "listen {}\naddress {}\nepoch {}\n",
            self.listen, self.address, self.epoch
        );
        for (node, address) in self.managers.iter().take(MANAGERS_MAX) {
            text.push_str(&format!("manager {node} {address}\n"));
        }
        text
    }

    fn read(text: &str) -> Result<Self, IdentityError> {
        let mut addresses = Self::default();
        for line in text.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            match words.as_slice() {
                ["listen", at] => addresses.listen = (*at).into(),
                ["epoch", n] => addresses.epoch = n.parse().map_err(|e| content("addresses", e))?,
                ["address", at] => addresses.address = (*at).into(),
                ["manager", node, at] => {
                    let node = node.parse().map_err(|e| content("addresses", e))?;
                    addresses.managers.push((node, (*at).into()));
                }
                _ => {
                    return Err(content("addresses", format!("the line \"{line}\" is unknown")));
                }
            }
        }
        Ok(addresses)
    }
}

/// The private key and certificates of a node as text: as stored on disk, and as a manager sends them to a host that
/// joins.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Credentials {
    /// Private key in PEM format (PKCS#8). If autolock is on, the file on disk contains the encrypted key instead.
    pub key: String,
    /// Certificate of the node and the intermediate certificates up to the certificate authority, in PEM format.
    pub certificates: String,
    /// Certificates of the trusted authorities, in PEM format.
    pub authorities: String,
}

/// An identity that is ready for use in TLS connections.
pub struct Identity {
    /// Data in the certificate of the node.
    pub subject: Subject,
    /// Private key and certificates as text.
    pub credentials: Credentials,
    /// TLS settings for outgoing connections.
    pub client: Arc<ClientConfig>,
    /// TLS settings for incoming connections. Callers without a certificate are accepted, but have almost no
    /// permissions.
    pub server: Arc<ServerConfig>,
}

/// The clock for checking certificates: the wall clock, unless it differs from the clock of the cluster by more
/// than a day.
#[derive(Debug, Default)]
pub struct ClusterClock {
    last_known: Mutex<Option<(Timestamp, Instant)>>,
    /// The time in which the certificate of this node is valid.
    own_validity: Mutex<Range<Timestamp>>,
}

impl ClusterClock {
    /// Sets the time of the cluster, as received from a manager or read from the Raft log.
    pub fn set(&self, now: Timestamp) {
        *self.last_known.lock() = Some((now, Instant::now()));
    }

    /// Returns the time for checking certificates, and whether the wall clock was ignored.
    pub fn now(&self) -> (Timestamp, bool) {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let wall = Timestamp(u64::try_from(wall.as_millis()).unwrap_or(u64::MAX));
        judge(wall, self.cluster_time(), &self.own_validity.lock())
    }

    /// Returns the time of the cluster, if a manager has sent it.
    pub fn cluster_time(&self) -> Option<Timestamp> {
        let known = *self.last_known.lock();
        known.map(|(at, since)| at + since.elapsed())
    }
}

/// Chooses the time at which certificates are checked: the wall clock, or the time of the cluster if that is known and differs by more
/// than [`SKEW_MAX`]. Also returns whether the wall clock was ignored.
///
/// The time of the cluster stays ahead for long after a manager had a wrong clock, while managers sign by their wall clocks. So it does
/// not count if it alone lets the certificate of this node expire.
fn judge(wall: Timestamp, cluster: Option<Timestamp>, own_validity: &Range<Timestamp>) -> (Timestamp, bool) {
    match cluster {
        Some(at) if own_validity.contains(&wall) && at >= own_validity.end => (wall, false),
        Some(at) if wall.since(at).max(at.since(wall)) > SKEW_MAX => (at, true),
        Some(_) | None => (wall, false),
    }
}

impl TimeProvider for ClusterClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.now().0.0)))
    }
}

/// Generates a private key for a node (P-256). Returns it in PEM format (PKCS#8).
///
/// # Errors
/// [`IdentityError::Content`] if the system provides no random numbers.
pub fn new_key() -> Result<String, IdentityError> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|e| content("key", e))?;
    Ok(key.serialize_pem())
}

/// Creates a request for a certificate for a private key (PKCS#10, DER). The certificate authority decides everything
/// in the certificate except the public key.
///
/// # Errors
/// [`IdentityError::Content`] if the key is invalid.
pub fn request(key: &str) -> Result<Vec<u8>, IdentityError> {
    let wrong = |e: rcgen::Error| content("key", e);
    let key = rcgen::KeyPair::from_pem(key).map_err(wrong)?;
    let request = rcgen::CertificateParams::default()
        .serialize_request(&key)
        .map_err(wrong)?;
    Ok(request.der().to_vec())
}

/// Parses all certificates in a PEM text, in order.
///
/// # Errors
/// [`IdentityError::Content`] if the text is not PEM or contains no certificate.
pub fn certificates(pem: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|e| content(what, e))?;
    if all.is_empty() {
        return Err(content(what, "it contains no certificate"));
    }
    Ok(all)
}

/// Returns the SHA-256 digest of the first certificate in a PEM text, in hexadecimal digits. The result is empty if
/// there is no certificate.
pub fn digest(pem: &str) -> String {
    let Ok(all) = certificates(pem, "certificate") else {
        return String::new();
    };
    hex::encode(ring::digest::digest(&ring::digest::SHA256, &all[0]))
}

/// Parses the certificates of the authorities in a PEM text.
///
/// # Errors
/// [`IdentityError::Content`] if a certificate is not valid.
pub fn roots(pem: &str) -> Result<Arc<RootCertStore>, IdentityError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(pem, "authority")? {
        store.add(certificate).map_err(|e| content("authority", e))?;
    }
    Ok(Arc::new(store))
}

impl Identity {
    /// Creates an identity from a private key and certificates.
    ///
    /// # Errors
    /// [`IdentityError::Content`] if a part is invalid, or the private key and the certificate do not match.
    pub fn new(credentials: Credentials, clock: &Arc<ClusterClock>) -> Result<Self, IdentityError> {
        let chain = certificates(&credentials.certificates, "certificate")?;
        if chain.len() > CHAIN_MAX {
            return Err(content(
                "certificate",
                format!("its chain has more than {CHAIN_MAX} certificates"),
            ));
        }
        let subject = Subject::read(&chain[0])?;
        let key = PrivateKeyDer::from_pem_slice(credentials.key.as_bytes()).map_err(|e| content("key", e))?;
        let roots = roots(&credentials.authorities)?;
        let (provider, time) = (provider(), clock.clone() as Arc<dyn TimeProvider>);
        let both = |e: rustls::Error| content("certificate and key", e);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|e| content("authority", e))?;
        let mut client = ClientConfig::builder_with_details(provider.clone(), time.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(both)?
            .with_webpki_verifier(verifier)
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(both)?;
        client.alpn_protocols = vec![b"h2".to_vec()];
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .allow_unauthenticated()
            .build()
            .map_err(|e| content("authority", e))?;
        let mut server = ServerConfig::builder_with_details(provider, time)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(both)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)
            .map_err(both)?;
        server.alpn_protocols = vec![b"h2".to_vec()];
        // Sessions are not resumed, because a resumed session would keep the result of checking an earlier
        // certificate.
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self {
            subject,
            credentials,
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }
}

/// Holds the identity of this node, if it has one. All clones share the same identity.
#[derive(Clone)]
pub struct Keychain {
    inner: Arc<KeychainInner>,
}

struct KeychainInner {
    dir: PathBuf,
    current: ArcSwapOption<Identity>,
    addresses: Mutex<NodeAddresses>,
    /// The node in the certificate on disk. A locked manager knows it before it has an identity.
    stored_node: Mutex<Option<NodeId>>,
    /// The private key as it is stored on disk, possibly encrypted.
    key_file: Mutex<String>,
    /// Locked while the files change, so that no late change brings back the files of a node that leaves its cluster.
    files: Mutex<()>,
    changed: watch::Sender<u64>,
    clock: Arc<ClusterClock>,
    run: u64,
    duplicate: watch::Sender<Option<String>>,
    /// Since when this node waits for its address, and the text that says so.
    waiting: Mutex<Option<(Instant, String)>>,
    /// Changes with the address of this node, and with `waiting`.
    moved: watch::Sender<()>,
    /// Locked while the address is chosen, so that no detection undoes the choice of the operator.
    choosing: Mutex<()>,
    /// The recorded interface with its index, which outlasts a change of its name but no reboot.
    link: Mutex<Option<(String, u32)>>,
    /// Whether the cluster is known to have no other node.
    is_whole_cluster: AtomicBool,
}

impl Keychain {
    /// Creates a keychain with its files in `dir`, without an identity yet.
    pub fn new(dir: &Path) -> Self {
        let mut run = [0; 8];
        // Without random numbers no TLS connection works either, so nobody sees the number.
        let _ = provider().secure_random.fill(&mut run);
        Self {
            inner: Arc::new(KeychainInner {
                dir: dir.to_owned(),
                current: ArcSwapOption::empty(),
                addresses: Mutex::default(),
                stored_node: Mutex::default(),
                key_file: Mutex::default(),
                files: Mutex::default(),
                changed: watch::Sender::new(0),
                clock: Arc::default(),
                run: u64::from_le_bytes(run).max(1),
                duplicate: watch::Sender::new(fs::read_to_string(dir.join(DUPLICATE)).ok()),
                waiting: Mutex::default(),
                moved: watch::Sender::new(()),
                choosing: Mutex::default(),
                link: Mutex::default(),
                is_whole_cluster: AtomicBool::new(false),
            }),
        }
    }

    /// A random number for this start of the daemon, never 0. It tells two hosts with the same identity apart.
    pub fn run(&self) -> u64 {
        self.inner.run
    }

    /// Records that another host runs with this identity, and that this host is its copy. `refusal` says so to the operator. The
    /// mark is a file, so that the copy does not become the node when it starts first after a power cut.
    pub fn mark_duplicate(&self, refusal: String) {
        // Without the file, the mark lasts until the daemon ends, and the leader refuses the next daemon again.
        let _ = self.write(&self.inner.files.lock(), DUPLICATE, &refusal);
        self.inner.duplicate.send_replace(Some(refusal));
    }

    /// Returns a watch channel with the text of [`Self::mark_duplicate`]; `None` while this host is not known to be a copy.
    pub fn duplicate(&self) -> watch::Receiver<Option<String>> {
        self.inner.duplicate.subscribe()
    }

    /// The address at which this host reaches its own port. That is the advertised address, unless no interface has it: a router
    /// that translates a public address may not send packets back to their sender.
    pub fn local_address(&self) -> String {
        let NodeAddresses { listen, address, .. } = self.addresses();
        match listen.parse::<SocketAddr>() {
            Ok(mut listen) if !own_address::is_own_address(&address) => {
                if listen.ip().is_unspecified() {
                    listen.set_ip(match listen {
                        SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                        SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
                    });
                }
                listen.to_string()
            }
            Ok(_) | Err(_) => address,
        }
    }

    /// Reads the stored identity, if there is one: the private key, which may be encrypted, and the certificates.
    ///
    /// # Errors
    /// [`IdentityError::Io`] if a file exists but cannot be read.
    pub fn stored(&self) -> Result<Option<(String, Credentials)>, IdentityError> {
        let Some(node) = self.file(NODE)? else {
            return Ok(None);
        };
        let missing = || {
            content(
                "identity",
                format!(
                    "files are missing in {}: remove this folder, and join the cluster again",
                    self.inner.dir.display()
                ),
            )
        };
        let authorities = self.file(AUTHORITIES)?.ok_or_else(missing)?;
        let addresses = NodeAddresses::read(&self.file(ADDRESSES)?.ok_or_else(missing)?)?;
        *self.inner.addresses.lock() = addresses;
        let split = node.find(CERTIFICATE).ok_or_else(missing)?;
        let credentials = Credentials {
            key: String::new(),
            certificates: node[split..].to_owned(),
            authorities,
        };
        let chain = certificates(&credentials.certificates, "certificate").unwrap_or_default();
        *self.inner.stored_node.lock() = chain.first().and_then(|own| Some(Subject::read(own).ok()?.node));
        let key = node[..split].to_owned();
        self.key_file().clone_from(&key);
        Ok(Some((key, credentials)))
    }

    /// The private key as it is stored: encrypted if autolock is on.
    pub fn stored_key(&self) -> String {
        self.key_file().clone()
    }

    fn file(&self, name: &str) -> Result<Option<String>, IdentityError> {
        let path = self.inner.dir.join(name);
        match fs::read_to_string(&path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(IdentityError::Io {
                what: "read",
                path,
                source,
            }),
        }
    }

    /// From now on, uses the identity with these credentials, without writing it to disk.
    ///
    /// # Errors
    /// [`IdentityError::Content`] if the identity is invalid.
    pub fn use_credentials(&self, credentials: Credentials) -> Result<(), IdentityError> {
        let identity = Identity::new(credentials, &self.inner.clock)?;
        *self.inner.clock.own_validity.lock() = identity.subject.not_before..identity.subject.not_after;
        self.inner.current.store(Some(Arc::new(identity)));
        self.inner.changed.send_modify(|n| *n += 1);
        Ok(())
    }

    /// Stores an identity on disk and uses it from now on. `key_file` is the private key as it is written to the disk,
    /// possibly encrypted.
    ///
    /// After a crash, either the old or the new identity is complete: key and certificate are in one file, which is
    /// written last.
    ///
    /// # Errors
    /// [`IdentityError`]; the old identity then stays in use.
    pub fn install(
        &self,
        credentials: Credentials,
        key_file: &str,
        addresses: NodeAddresses,
    ) -> Result<(), IdentityError> {
        let files = self.inner.files.lock();
        // The mark belongs to an earlier identity. Usually the file does not exist.
        let _ = fs::remove_file(self.inner.dir.join(DUPLICATE));
        self.inner.duplicate.send_replace(None);
        self.store(&files, credentials, key_file, addresses)
    }

    fn store(
        &self,
        _files: &MutexGuard<'_, ()>,
        credentials: Credentials,
        key_file: &str,
        addresses: NodeAddresses,
    ) -> Result<(), IdentityError> {
        // Check the identity before writing anything.
        Identity::new(credentials.clone(), &self.inner.clock)?;
        let dir = &self.inner.dir;
        let io = |what, path: &Path| {
            let path = path.to_owned();
            move |source| IdentityError::Io { what, path, source }
        };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(io("create the folder", dir))?;
        let written = addresses.write();
        let node = format!("{key_file}{}", credentials.certificates);
        let files = [
            (ADDRESSES, written.as_str()),
            (AUTHORITIES, credentials.authorities.as_str()),
            (NODE, node.as_str()),
        ];
        for (name, bytes) in files {
            replace(&dir.join(name), bytes.as_bytes()).map_err(io("write", &dir.join(name)))?;
        }
        *self.inner.addresses.lock() = addresses;
        key_file.clone_into(&mut self.key_file());
        self.use_credentials(credentials)
    }

    fn key_file(&self) -> MutexGuard<'_, String> {
        self.inner.key_file.lock()
    }

    /// Stores and uses a new certificate for the same private key, and new certificates of the trusted authorities, in
    /// PEM format.
    ///
    /// # Errors
    /// [`IdentityError`]; the old identity then stays in use.
    pub fn renew(&self, certificates: &str, authorities: &str) -> Result<(), IdentityError> {
        let files = self.inner.files.lock();
        let own = self
            .identity()
            .ok_or_else(|| content("identity", "it does not exist"))?;
        let credentials = Credentials {
            key: own.credentials.key.clone(),
            certificates: certificates.to_owned(),
            authorities: authorities.to_owned(),
        };
        let key_file = self.key_file().clone();
        self.store(&files, credentials, &key_file, self.addresses())
    }

    /// Writes the private key to the disk again. `key_file` contains the key, encrypted or in plain text.
    ///
    /// # Errors
    /// [`IdentityError::Io`].
    pub fn rewrite_key(&self, key_file: &str) -> Result<(), IdentityError> {
        let _files = self.inner.files.lock();
        let Some(identity) = self.identity() else {
            return Ok(());
        };
        key_file.clone_into(&mut self.key_file());
        let path = self.inner.dir.join(NODE);
        let text = format!("{key_file}{}", identity.credentials.certificates);
        replace(&path, text.as_bytes()).map_err(|source| IdentityError::Io {
            what: "write",
            path,
            source,
        })
    }

    /// Stores the addresses of the managers and the epoch of their cluster. A node that has left its cluster stores nothing.
    ///
    /// # Errors
    /// [`IdentityError::Io`]; the new values then stay only in memory.
    pub fn set_managers(&self, managers: Vec<(NodeId, String)>, epoch: u64) -> Result<(), IdentityError> {
        let files = self.inner.files.lock();
        if !self.inner.dir.exists() {
            return Ok(());
        }
        let text = {
            let mut addresses = self.inner.addresses.lock();
            if (addresses.managers == managers && addresses.epoch == epoch) || managers.is_empty() {
                return Ok(());
            }
            addresses.managers = managers;
            addresses.epoch = epoch;
            addresses.write()
        };
        self.write(&files, ADDRESSES, &text)
    }

    /// Stores a new address of one manager.
    ///
    /// # Errors
    /// As [`Self::set_managers`].
    pub fn set_manager(&self, node: NodeId, address: &str) -> Result<(), IdentityError> {
        let files = self.inner.files.lock();
        let text = {
            let mut addresses = self.inner.addresses.lock();
            addresses.managers.retain(|(known, _)| *known != node);
            addresses.managers.insert(0, (node, address.to_owned()));
            addresses.write()
        };
        self.write(&files, ADDRESSES, &text)
    }

    /// Stores a new address of this node. If this node is a manager, also changes its address in the list of managers.
    ///
    /// # Errors
    /// [`IdentityError::Io`]; the new address then stays only in memory.
    pub fn set_address(&self, address: &str) -> Result<(), IdentityError> {
        let files = self.inner.files.lock();
        let text = {
            let own = self.node();
            let mut addresses = self.inner.addresses.lock();
            address.clone_into(&mut addresses.address);
            let as_manager = addresses
                .managers
                .iter_mut()
                .filter(|(node, _)| Some(*node) == own);
            as_manager.for_each(|(_, known)| address.clone_into(known));
            addresses.write()
        };
        self.inner.moved.send_replace(());
        self.write(&files, ADDRESSES, &text)
    }

    fn write(&self, _files: &MutexGuard<'_, ()>, name: &str, text: &str) -> Result<(), IdentityError> {
        // The node has left its cluster.
        if !self.inner.dir.exists() {
            return Ok(());
        }
        let path = self.inner.dir.join(name);
        replace(&path, text.as_bytes()).map_err(|source| IdentityError::Io {
            what: "write",
            path,
            source,
        })
    }

    /// Stores the address that the operator set: an interface, a host name or an IP address. The daemon looks it up
    /// again when the address of the host may have changed. If the operator set an IP address of this host itself, an
    /// empty text is stored. The daemon then uses any later address of the same interface.
    ///
    /// # Errors
    /// [`IdentityError::Io`].
    pub fn set_advertised(&self, text: &str) -> Result<(), IdentityError> {
        let host = text
            .parse()
            .map(|address: SocketAddr| address.ip())
            .or_else(|_| text.parse());
        let is_own = host.is_ok_and(own_address::is_own);
        let files = self.inner.files.lock();
        let record = LinkRecord {
            is_given: !text.is_empty(),
            seen: None,
        };
        self.write(&files, LINK, &record.write())?;
        self.write(&files, ADVERTISED, if is_own { "" } else { text })
    }

    /// Notes whether this node is the only one of its cluster. Then no other node relies on its link.
    pub fn set_whole_cluster(&self, is_whole: bool) {
        self.inner.is_whole_cluster.store(is_whole, Ordering::Relaxed);
    }

    /// See [`Self::set_whole_cluster`].
    pub fn is_whole_cluster(&self) -> bool {
        self.inner.is_whole_cluster.load(Ordering::Relaxed)
    }

    fn link_record(&self) -> Result<LinkRecord, IdentityError> {
        Ok(LinkRecord::read(&self.file(LINK)?.unwrap_or_default()))
    }

    /// Gives the files the new name of the recorded interface, if that was renamed since the last call.
    fn follow_renamed_link(&self) -> Result<(), IdentityError> {
        let links = own_address::link_indexes();
        let files = self.inner.files.lock();
        let (mut record, mut known) = (self.link_record()?, self.inner.link.lock());
        let Some((name, _)) = &mut record.seen else {
            return Ok(());
        };
        let same = links.iter().find(|(own, _)| own == name);
        let index = known
            .as_ref()
            .filter(|(own, _)| own == name)
            .map(|(_, index)| *index);
        let Some(link) = same.or_else(|| links.iter().find(|(_, own)| Some(*own) == index)) else {
            return Ok(());
        };
        if same.is_none() {
            let advertised = self.file(ADVERTISED)?.unwrap_or_default();
            if own_address::name_and_port(&advertised).0 == name {
                self.write(
                    &files,
                    ADVERTISED,
                    &advertised.replacen(name.as_str(), &link.0, 1),
                )?;
            }
            name.clone_from(&link.0);
            self.write(&files, LINK, &record.write())?;
        }
        *known = Some(link.clone());
        Ok(())
    }

    /// Determines the address of this node again, and stores it if it has changed. Returns the new address in that
    /// case.
    ///
    /// This function looks up host names, which may take seconds. Call it only where nothing waits for the result.
    ///
    /// # Errors
    /// [`IdentityError::Io`].
    pub fn renew_address(&self) -> Result<Option<String>, IdentityError> {
        self.follow_renamed_link()?;
        let addresses = self.addresses();
        let Some(advertised) = self.file(ADVERTISED)? else {
            // An earlier version joined the cluster and stored only the address or name that it told the others.
            self.set_advertised(&addresses.address)?;
            return Ok(None);
        };
        let Ok(known) = addresses.address.parse::<SocketAddr>() else {
            return Ok(None);
        };
        let record = self.link_record()?;
        let link = record.link_of(known.ip());
        let is_detected = advertised.is_empty() || link == Some(own_address::name_and_port(&advertised).0);
        let mut address = match is_detected {
            true => known,
            false => own_address::advertised(&advertised, known.port()).unwrap_or(known),
        };
        let _choosing = self.inner.choosing.lock();
        let present = own_address::on_links().ok();
        let Some(present) = present.filter(|_| self.addresses().address == addresses.address) else {
            return Ok(None);
        };
        let waited = self
            .inner
            .waiting
            .lock()
            .as_ref()
            .map(|(since, _)| since.elapsed());
        // No interface lists all loopback addresses.
        let needs_link = is_detected && !known.ip().is_loopback();
        let is_given = !advertised.is_empty() || record.is_given;
        let fallback = match link {
            // With `--listen-addr IP`, nothing would listen at another address.
            _ if !needs_link || addresses.listen == addresses.address => Fallback::Wait,
            Some(link) => Fallback::from_link(link, self.is_whole_cluster(), is_given),
            None if waited > Some(UNKNOWN_LINK_LIMIT) => Fallback::Routed,
            None => Fallback::Wait,
        };
        let own = self.node();
        let others = addresses.managers.iter().filter(|(node, _)| Some(*node) != own);
        let routed = own_address::towards_any(&Vec::from_iter(others.map(|(_, at)| at.clone())));
        let found = own_link::choose(address.ip(), fallback, &present, routed);
        let is_missing = found.is_none() && address == known && (needs_link || link.is_some());
        self.note_waiting(is_missing.then(|| own_link::waiting_text(known.ip(), link)));
        if let Some((_, ip)) = found {
            address.set_ip(*ip);
        }
        let moved = (address != known).then(|| address.to_string());
        if let Some(address) = &moved {
            self.set_address(address)?;
        }
        if found.is_some() && found != record.seen.as_ref() {
            let files = self.inner.files.lock();
            // The operator's choice may have been stored meanwhile.
            let mut record = self.link_record()?;
            record.seen = found.cloned();
            self.write(&files, LINK, &record.write())?;
            drop(files);
            self.follow_renamed_link()?;
        }
        Ok(moved)
    }

    /// Whether the address of this node was ever seen on an interface. Then no router translates it, even while it is missing.
    /// An unreadable record counts as a link, because packets for a VPN could otherwise leave by the default route.
    pub fn has_link(&self) -> bool {
        let Ok(record) = self.link_record() else {
            return true;
        };
        let known = self.addresses().address.parse::<SocketAddr>();
        known.is_ok_and(|known| record.link_of(known.ip()).is_some())
    }

    fn note_waiting(&self, why: Option<String>) {
        let mut waiting = self.inner.waiting.lock();
        if waiting.as_ref().map(|(_, text)| text) != why.as_ref() {
            if let Some(text) = &why {
                tracing::warn!("{text}");
            }
            *waiting = why.map(|text| (Instant::now(), text));
            self.inner.moved.send_replace(());
        }
    }

    /// Says for which address this node waits, if the last [`Self::renew_address`] has not found it.
    pub fn address_problem(&self) -> Option<String> {
        self.inner.waiting.lock().as_ref().map(|(_, text)| text.clone())
    }

    /// Waits until this node has another address than `known`, or none.
    pub async fn moved_from(&self, known: &str) {
        let mut moved = self.inner.moved.subscribe();
        while self.addresses().address == known && self.address_problem().is_none() {
            // The sender lives as long as `self`.
            let _ = moved.changed().await;
        }
    }

    /// Gives this node the `address` for which the operator's `advertise` stands, on whatever link. Returns whether the daemon
    /// listens only at the old address, and so needs a restart.
    ///
    /// # Errors
    /// [`IdentityError::Io`].
    pub fn change_address(&self, advertise: &str, address: &str) -> Result<bool, IdentityError> {
        let _choosing = self.inner.choosing.lock();
        self.set_advertised(advertise)?;
        let old = self.addresses();
        let moves_listener =
            old.listen == old.address && old.listen != address && own_address::is_own_address(address);
        if moves_listener {
            address.clone_into(&mut self.inner.addresses.lock().listen);
        }
        self.set_address(address)?;
        Ok(moves_listener)
    }

    /// Removes the identity from memory and from disk.
    ///
    /// # Errors
    /// [`IdentityError::Io`] if its folder cannot be removed.
    pub fn forget(&self) -> Result<(), IdentityError> {
        let _files = self.inner.files.lock();
        self.inner.current.store(None);
        self.inner.duplicate.send_replace(None);
        *self.inner.stored_node.lock() = None;
        self.note_waiting(None);
        self.set_whole_cluster(false);
        *self.inner.addresses.lock() = NodeAddresses::default();
        let dir = &self.inner.dir;
        let gone = |result: io::Result<()>| match result {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(IdentityError::Io {
                what: "remove",
                path: dir.clone(),
                source: e,
            }),
            _ => Ok(()),
        };
        // Remove the key first: without it, the folder counts as empty.
        gone(fs::remove_file(dir.join(NODE)))?;
        let result = gone(fs::remove_dir_all(dir));
        self.inner.changed.send_modify(|n| *n += 1);
        result
    }

    /// Returns the identity in use, if this node has an identity.
    pub fn identity(&self) -> Option<Arc<Identity>> {
        self.inner.current.load_full()
    }

    /// Returns the ID of this node, if it is a member of a cluster.
    pub fn node(&self) -> Option<NodeId> {
        (self.identity().map(|i| i.subject.node)).or_else(|| *self.inner.stored_node.lock())
    }

    /// Returns the addresses of this node and of the managers.
    pub fn addresses(&self) -> NodeAddresses {
        self.inner.addresses.lock().clone()
    }

    /// Returns a watch channel that changes with each change of the identity.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.inner.changed.subscribe()
    }

    /// Returns the clock for checking certificates.
    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.inner.clock
    }
}

/// Writes a small file that only its owner can read. After a crash, the file has either the old or the new content.
///
/// # Errors
/// An I/O error; the file then keeps its old content.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let (mut temporary, mut file) = files::TemporaryFile::create(path.with_extension("new"), files::PRIVATE)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    crash::point("identity.before_rename");
    temporary.rename(path)?;
    crash::point("identity.after_rename");
    files::sync_parent(path)
}

/// A digest of the subjects and the alternative names of the certificates in a text. `None` if it has no certificate.
pub fn digest_of_names(text: &[u8]) -> Option<String> {
    let mut names = Vec::new();
    for block in x509_parser::pem::Pem::iter_from_buffer(text).map_while(|block| block.ok()) {
        let Ok(x509) = block.parse_x509() else { continue };
        names.extend_from_slice(x509.subject().as_raw());
        if let Ok(Some(others)) =
            x509.get_extension_unique(&x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME)
        {
            names.extend_from_slice(others.value);
        }
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, &names);
    let start = u128::from_be_bytes(*digest.as_ref().first_chunk()?);
    (!names.is_empty()).then(|| format!("{start:032x}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_change_does_not_bring_back_the_files_of_a_node_that_leaves() {
        let folder = tempfile::tempdir().unwrap();
        for round in 0..50 {
            let keychain = Keychain::new(&folder.path().join(round.to_string()));
            let dir = &keychain.inner.dir;
            fs::create_dir(dir).unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    for epoch in 1..20 {
                        keychain
                            .set_managers(vec![(NodeId(5), "10.0.0.2:2377".into())], epoch)
                            .unwrap();
                    }
                });
                while !dir.join(ADDRESSES).exists() {
                    std::thread::yield_now();
                }
                keychain.forget().unwrap();
            });
            assert!(!dir.exists(), "round {round}");
        }
    }

    #[test]
    fn a_node_waits_for_its_link_until_the_operator_names_another() {
        let folder = tempfile::tempdir().unwrap();
        let keychain = Keychain::new(folder.path());
        keychain.set_address("203.0.113.77:2377").unwrap();
        for advertise in ["", "late0"] {
            keychain.set_advertised(advertise).unwrap();
            fs::write(folder.path().join(LINK), "found 203.0.113.77 late0").unwrap();
            assert!(keychain.has_link());
            assert_eq!(keychain.renew_address().unwrap(), None);
            assert!(
                keychain
                    .address_problem()
                    .unwrap()
                    .contains("203.0.113.77 on late0")
            );
        }
        // A translated address is on no link.
        for (address, record) in [
            ("203.0.113.77:2377", "given"),
            ("127.0.0.1:2377", "given 127.0.0.1 lo"),
        ] {
            keychain.change_address(address, address).unwrap();
            assert_eq!(keychain.renew_address().unwrap(), None);
            assert_eq!(keychain.address_problem(), None);
            assert_eq!(keychain.file(LINK).unwrap().unwrap(), record);
            assert_eq!(keychain.has_link(), record != "given");
        }
    }

    #[test]
    fn a_node_follows_its_link_to_a_new_name() {
        let folder = tempfile::tempdir().unwrap();
        let keychain = Keychain::new(folder.path());
        keychain.set_address("203.0.113.77:2377").unwrap();
        keychain.set_advertised("old0:2377").unwrap();
        fs::write(folder.path().join(LINK), "given 203.0.113.77 old0").unwrap();
        // The loopback interface has this index.
        *keychain.inner.link.lock() = Some(("old0".into(), 1));
        keychain.follow_renamed_link().unwrap();
        assert_eq!(keychain.file(LINK).unwrap().unwrap(), "given 203.0.113.77 lo");
        assert_eq!(keychain.file(ADVERTISED).unwrap().unwrap(), "lo:2377");
    }

    #[test]
    fn an_unreadable_file_is_not_a_missing_one() {
        let folder = tempfile::tempdir().unwrap();
        let keychain = Keychain::new(folder.path());
        keychain.set_address("203.0.113.77:2377").unwrap();
        assert!(!keychain.has_link());
        for name in [LINK, ADVERTISED] {
            fs::write(folder.path().join(name), [0xff]).unwrap();
        }
        keychain.renew_address().unwrap_err();
        assert!(keychain.has_link());
    }

    #[test]
    fn addresses_survive_writing_and_reading() {
        let addresses = NodeAddresses {
            listen: "0.0.0.0:2377".into(),
            address: "10.0.0.1:2377".into(),
            managers: vec![(NodeId(5), "10.0.0.2:2377".into())],
            epoch: 3,
        };
        assert_eq!(NodeAddresses::read(&addresses.write()).ok(), Some(addresses));
        assert!(NodeAddresses::read("nonsense 1\n").is_err());
    }

    #[test]
    fn a_refused_copy_stays_refused_until_it_leaves() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("identity");
        fs::create_dir(&dir).unwrap();
        let after_restart = || Option::clone(&Keychain::new(&dir).duplicate().borrow());
        Keychain::new(&dir).mark_duplicate("refused".into());
        assert_eq!(after_restart().as_deref(), Some("refused"));
        Keychain::new(&dir).forget().unwrap();
        assert_eq!(after_restart(), None);
    }

    #[test]
    fn the_time_of_the_cluster_alone_lets_no_certificate_expire() {
        let day = |number: u64| Timestamp(number * 24 * 3600 * 1000);
        for (name, wall, cluster, wanted) in [
            ("the cluster is ahead", 110, 500, (110, false)),
            ("this host is behind", 10, 500, (500, true)),
            ("this host is ahead", 500, 110, (110, true)),
            ("both are within the validity", 110, 120, (120, true)),
        ] {
            let found = judge(day(wall), Some(day(cluster)), &(day(100)..day(190)));
            assert_eq!(found, (day(wanted.0), wanted.1), "{name}");
        }
    }

    #[test]
    fn a_wall_clock_that_is_a_day_off_is_ignored() {
        let day = 24 * 3600 * 1000;
        let at = Timestamp(100 * day);
        for (wall, cluster, believed) in [
            (at, None, true),
            (at, Some(at), true),
            (Timestamp(at.0 + day), Some(at), true),
            (Timestamp(at.0 + day + 1), Some(at), false),
            (Timestamp(0), Some(at), false),
            (Timestamp(at.0 - day), Some(at), true),
        ] {
            let (now, doubted) = judge(wall, cluster, &Range::default());
            assert_eq!(doubted, !believed, "{wall:?} {cluster:?}");
            assert_eq!(now, if believed { wall } else { at });
        }
    }
}

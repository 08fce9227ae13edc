//! The packets of a server: which container reaches which other one, by which name and port.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;
use std::{fs, io};

use super::life::{Life, services};
use crate::observation::{FATE, Observation, View};
use crate::process::Process;
use crate::site::Site;

/// The subject that looks up names only at its start, as nginx does.
pub(super) const PROXY: &str = "front-proxy";
/// The kind of the aspects that name the targets which the proxy still reaches.
pub(super) const UPSTREAM: &str = "upstream";
/// The subject in the network of its host, and its port.
pub(super) const HUB: (&str, u16) = ("front-hub", 8123);
/// The name that projects give to `host-gateway`.
pub(super) const GATEWAY: &str = "server";
/// The name of a container outside all projects.
pub(super) const GUEST: &str = "guest";
/// A key that several projects have on the shared network. Chance decides who answers, so it is not asked.
pub(super) const COMMON_KEY: &str = "app";
/// The ports that projects publish.
pub(super) const PORTS: [u16; 3] = [8080, 8081, 8082];
/// The subnet, of 16 bits, in which a project may choose an `ip_range` of 24 bits.
pub(super) const SUBNET: Ipv4Addr = Ipv4Addr::new(172, 28, 0, 0);

/// The kernel accepts a connection at once, also on a busy machine.
const CONNECT_LIMIT: Duration = Duration::from_millis(200);
/// An answer needs a program, which may wait for the CPU.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// dockerd does not answer for an unknown name. So the answers are complete after this silence, or else the next look differs.
const SILENCE: Duration = Duration::from_millis(80);
/// A page has a few headers and a name.
const PAGE_BYTES_MAX: u64 = 4096;
const DNS_HEADER_BYTES: usize = 12;

/// Names, each with its addresses and the subjects that answer there.
type Reached = BTreeMap<String, BTreeMap<SocketAddr, String>>;

pub(super) struct Traffic {
    /// Each name that exists at some time in the life, with the kind of its aspect.
    names: BTreeMap<String, &'static str>,
    /// The step in which each proxy has started, and what it has reached then.
    upstreams: BTreeMap<Process, (usize, Reached)>,
}

impl Traffic {
    pub(super) fn new(life: &Life) -> Self {
        let mut names = BTreeMap::from([(GUEST.to_owned(), "name"), (GATEWAY.to_owned(), "gateway")]);
        for (path, file) in (0..=life.steps.len()).flat_map(|steps| life.files_after(steps)) {
            let project = path.rsplit('/').nth(1).unwrap_or_default();
            for (key, service) in services(&file) {
                let aliases = service["networks"]["shared"]["aliases"].as_array();
                let chosen = aliases.into_iter().flatten().chain([&service["container_name"]]);
                let chosen = chosen.filter_map(|name| name.as_str()).chain([key.as_str()]);
                names.extend(chosen.map(|name| (name.to_owned(), "name")));
                names.insert(format!("{project}-{key}-1"), "container-name");
            }
        }
        names.remove(COMMON_KEY);
        Self {
            names,
            upstreams: BTreeMap::new(),
        }
    }

    /// Replaces the settings of the processes, which lives of one project compare, with their hosts and their traffic.
    pub(super) fn observe(&mut self, site: &Site, step: usize, seen: &mut Observation) {
        for aspects in seen.0.values_mut() {
            aspects.retain(|aspect, _| matches!(aspect.split(' ').next(), Some(FATE | "file" | "data")));
        }
        for host in site.hosts.all() {
            for process in BTreeSet::from_iter(Process::all_on(host)) {
                seen.add(&process.subject, [("host".to_owned(), host.name.clone())]);
                // A process that has just ended reaches nothing.
                if process.subject != HUB.0
                    && let Ok(Ok(view)) = hosts::inside(&process.path("ns/net"), || self.view(&process, step))
                {
                    seen.add(&process.subject, view);
                }
            }
        }
        let server = site.hosts.host(1).address();
        let visit = |port| Some((format!("port {port}"), fetch((server, port).into())?));
        let visits = || View::from_iter(PORTS.into_iter().chain([HUB.1]).filter_map(visit));
        seen.add(
            "visitor",
            hosts::inside(&site.hosts.outside(), visits).unwrap_or_default(),
        );
    }

    /// Runs in the network of the process. A program for each request would cost more than the systems under test.
    fn view(&mut self, process: &Process, step: usize) -> io::Result<View> {
        let mut pages = BTreeMap::new();
        let mut page = |address| pages.entry(address).or_insert_with(|| fetch(address)).clone();
        let (mut view, mut reached) = (View::new(), Reached::new());
        for (name, address) in resolve(process, &Vec::from_iter(self.names.keys()))? {
            let address = SocketAddr::from((address, if name == GATEWAY { HUB.1 } else { 80 }));
            if let Some(subject) = page(address) {
                reached.entry(name).or_default().insert(address, subject);
            }
        }
        for (name, targets) in &reached {
            let subjects = BTreeSet::from_iter(targets.values().map(String::as_str));
            view.insert(
                format!("{} {name}", self.names[name]),
                Vec::from_iter(subjects).join(" "),
            );
        }
        if process.subject == PROXY {
            let (start, known) = self
                .upstreams
                .entry(process.clone())
                .or_insert((step, Reached::new()));
            if *start == step {
                *known = reached;
            }
            let mut serves = BTreeMap::new();
            for (address, subject) in known.values().flatten() {
                *serves.entry(subject).or_insert(true) &= page(*address).as_ref() == Some(subject);
            }
            serves.retain(|_, serves| *serves);
            view.extend(
                serves
                    .keys()
                    .map(|subject| (format!("{UPSTREAM} {subject}"), "answers".into())),
            );
        }
        view.extend(own_range().map(|range| ("range".to_owned(), range)));
        Ok(view)
    }
}

/// The part of [`SUBNET`] in which this network has its address. This sends no packet.
fn own_range() -> Option<String> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket
        .connect((Ipv4Addr::from_bits(SUBNET.to_bits() + 254), 80))
        .ok()?;
    let IpAddr::V4(own) = socket.local_addr().ok()?.ip() else {
        return None;
    };
    let [a, b, c, _] = own.octets();
    SUBNET
        .octets()
        .starts_with(&[a, b])
        .then(|| format!("{a}.{b}.{c}.0/24"))
}

fn fetch(address: SocketAddr) -> Option<String> {
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_LIMIT).ok()?;
    stream.set_read_timeout(Some(ANSWER_LIMIT)).ok()?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    let page = io::read_to_string(stream.take(PAGE_BYTES_MAX)).ok()?;
    Some(page.split_once("\r\n\r\n")?.1.trim().to_owned())
}

/// Looks names up in the container's `/etc/hosts`, and the others at its name server.
fn resolve(process: &Process, names: &[&String]) -> io::Result<Vec<(String, Ipv4Addr)>> {
    let mut found = Vec::new();
    for line in fs::read_to_string(process.path("root/etc/hosts"))?.lines() {
        let mut words = line.split_whitespace().map(str::to_owned);
        if let Some(Ok(address)) = words.next().map(|word| word.parse()) {
            found.extend(
                words
                    .filter(|word| names.contains(&word))
                    .map(|name| (name, address)),
            );
        }
    }
    let server: Ipv4Addr = fs::read_to_string(process.path("root/etc/resolv.conf"))?
        .lines()
        .find_map(|line| line.strip_prefix("nameserver ")?.parse().ok())
        .ok_or(io::ErrorKind::NotFound)?;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((server, 53))?;
    socket.set_read_timeout(Some(ANSWER_LIMIT))?;
    let mut open = BTreeMap::from_iter((0..=u8::MAX).zip(names));
    open.retain(|_, name| found.iter().all(|(known, _)| known != **name));
    for (id, name) in &open {
        let length = u8::try_from(name.len()).map_err(io::Error::other)?;
        // One question for the IPv4 addresses of a name without dots.
        let head = [0, *id, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, length];
        socket.send(&[&head, name.as_bytes(), &[0, 0, 1, 0, 1]].concat())?;
    }
    let mut answer = [0; 512];
    while !open.is_empty()
        && let Ok(length) = socket.recv(&mut answer)
    {
        socket.set_read_timeout(Some(SILENCE))?;
        if let Some(name) = open.remove(&answer[1]) {
            let addresses = addresses(&answer[..length]).unwrap_or_default();
            found.extend(addresses.into_iter().map(|address| ((*name).clone(), address)));
        }
    }
    Ok(found)
}

/// The A records in the answer to one question.
fn addresses(answer: &[u8]) -> Option<Vec<Ipv4Addr>> {
    fn after_name(bytes: &[u8]) -> Option<&[u8]> {
        match *bytes.first()? {
            0 => bytes.get(1..),
            0xc0.. => bytes.get(2..),
            length => after_name(bytes.get(1 + usize::from(length)..)?),
        }
    }
    let mut rest = after_name(answer.get(DNS_HEADER_BYTES..)?)?.get(4..)?;
    let mut found = Vec::new();
    for _ in 0..answer[7] {
        let (head, tail) = after_name(rest)?.split_at_checked(10)?;
        let (data, tail) = tail.split_at_checked(u16::from_be_bytes([head[8], head[9]]).into())?;
        if let ([0, 1, ..], &[a, b, c, d]) = (head, data) {
            found.push(Ipv4Addr::new(a, b, c, d));
        }
        rest = tail;
    }
    Some(found)
}

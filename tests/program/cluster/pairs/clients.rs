//! The clients of the three services. They use the published ports from outside, and note each broken promise.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::bed::{Bed, Outcome, PATIENCE, is, text_of, until};
use crate::rolling;
use crate::volume_databases::has_all;

/// A stopping task waits for its clients for this time.
const SLOW_REQUEST: Duration = Duration::from_secs(2);
/// Time for one write. It is shorter than the start of a member of etcd, so a client notices each loss of the quorum.
const WRITE_LIMIT: Duration = Duration::from_millis(700);
/// Time for reading all data.
const READ_LIMIT: Duration = Duration::from_secs(10);
/// No election takes this long, so etcd has lost its quorum even if its processes run.
const ELECTION_LIMIT: Duration = Duration::from_secs(10);

pub(super) struct PairClients<'a> {
    bed: &'a Bed,
    record: Mutex<ClientRecord>,
}

struct ClientRecord {
    pair_began: Instant,
    lost_host: Option<u8>,
    /// An outage of etcd that begins before this time is the work of a lost host.
    excused_until: Instant,
    last_key_at: Instant,
    /// The acknowledged writes to etcd and to PostgreSQL.
    keys: Vec<String>,
    rows: Vec<String>,
    pages: usize,
    excused_pages: usize,
    /// For each broken promise: how often, and the first case.
    faults: BTreeMap<&'static str, (usize, String)>,
}

impl<'a> PairClients<'a> {
    pub(super) fn new(bed: &'a Bed) -> Self {
        let now = Instant::now();
        let record = Mutex::new(ClientRecord {
            pair_began: now,
            lost_host: None,
            excused_until: now,
            last_key_at: now,
            keys: Vec::new(),
            rows: Vec::new(),
            pages: 0,
            excused_pages: 0,
            faults: BTreeMap::new(),
        });
        Self { bed, record }
    }

    fn record(&self) -> MutexGuard<'_, ClientRecord> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the clients until `work` ends.
    pub(super) fn during(&self, work: impl FnOnce() -> Outcome) -> Outcome {
        self.record().last_key_at = Instant::now();
        self.record().pair_began = Instant::now();
        std::thread::scope(|scope| {
            let start = |request: fn(&Self, usize), pause_ms| {
                let (alive, ended) = mpsc::channel::<()>();
                let repeat = move || {
                    let goes_on = |_: &usize| {
                        ended.recv_timeout(Duration::from_millis(pause_ms)) == Err(RecvTimeoutError::Timeout)
                    };
                    (0..).take_while(goes_on).for_each(|turn| request(self, turn));
                };
                scope.spawn(move || {
                    if let Err(error) = hosts::inside(&self.bed.hosts.outside(), repeat) {
                        self.fault("a client has ended", error);
                    }
                });
                alive
            };
            let _alive = [
                start(Self::get_page, 15),
                start(Self::put_key, 100),
                start(Self::insert_row, 150),
            ];
            until("both databases have a write", PATIENCE, || {
                let record = self.record();
                Ok(is(record.keys.is_empty() || record.rows.is_empty(), false))
            })?;
            work()
        })
    }

    /// The hosts that have power take turns.
    fn address(&self, turn: usize, port: u16) -> SocketAddr {
        let lost = self.record().lost_host;
        let hosts = Vec::from_iter(
            self.bed
                .hosts
                .all()
                .iter()
                .filter(|host| Some(host.number) != lost),
        );
        (hosts[turn % hosts.len()].address(), port).into()
    }

    fn get_page(&self, turn: usize) {
        let was_lost = self.record().lost_host.is_some();
        let (target, began) = (self.address(turn, 8000), Instant::now());
        let Err(error) = rolling::ask_at_once(target) else {
            self.record().pages += 1;
            return;
        };
        let is_unanswered = matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock);
        let is_lost = self.record().lost_host.is_some();
        if was_lost || is_lost || (began.elapsed() > SLOW_REQUEST && !is_unanswered) {
            self.record().excused_pages += 1;
        } else {
            self.fault("a web request failed", format!("{target}: {error}"));
        }
    }

    fn put_key(&self, turn: usize) {
        // Eight digits are valid Base64, which etcd expects.
        let key = format!("{turn:08}");
        let result = call_etcd(self.address(turn, 2379), "put", &json!({"key": key}), WRITE_LIMIT);
        let mut record = self.record();
        let Err(error) = result else {
            record.keys.push(key);
            record.last_key_at = Instant::now();
            return;
        };
        drop(record);
        // A write also fails during an election, so the kernel must confirm a short outage.
        let processes = self
            .bed
            .hosts
            .all()
            .iter()
            .flat_map(hosts::Host::container_processes);
        let members = processes.filter(|(_, line)| line.starts_with("/etcd")).count();
        let record = self.record();
        let (outage, is_excused) = (
            record.last_key_at.elapsed(),
            record.last_key_at < record.excused_until,
        );
        drop(record);
        if !is_excused && (members < 2 || outage > ELECTION_LIMIT) {
            self.fault(
                "etcd lost its quorum",
                format!("{members} of 3 members ran, no write for {outage:.1?}: {error}"),
            );
        }
    }

    /// The only server is away while it is replaced, so a write may fail. Each write also looks for the one before.
    fn insert_row(&self, turn: usize) {
        let last = self.record().rows.last().cloned();
        let wanted = last.as_deref().unwrap_or_default();
        let sql =
            format!("insert into writes values ('{turn}'); select line from writes where line = '{wanted}'");
        if let Ok(found) = query(self.address(turn, 5432), &sql, WRITE_LIMIT) {
            self.record().rows.push(turn.to_string());
            if last.is_some() && found.is_empty() {
                self.fault("a committed row was not found", wanted);
            }
        }
    }

    pub(super) fn host_is_lost(&self, host: u8) {
        let mut record = self.record();
        (record.lost_host, record.excused_until) = (Some(host), Instant::now() + PATIENCE);
    }

    /// Says from when on each stop must respect the lost host.
    pub(super) fn loss_is_known(&self, from: Instant) {
        self.record().excused_until = from;
    }

    /// Waits until the web server answers at all hosts. From then on no request may fail.
    pub(super) fn host_is_back(&self) -> Outcome {
        until("all hosts serve", PATIENCE, || {
            Ok(self.web_answers().map_err(|e| text_of(&e)))
        })?;
        self.record().lost_host = None;
        Ok(())
    }

    fn web_answers(&self) -> Outcome {
        let ask = |host: &hosts::Host| rolling::ask_at_once((host.address(), 8000).into());
        Ok(hosts::inside(&self.bed.hosts.outside(), || {
            self.bed.hosts.all().iter().try_for_each(ask)
        })??)
    }

    pub(super) fn all_answer(&self) -> Outcome {
        self.web_answers()?;
        hosts::inside(&self.bed.hosts.outside(), || {
            call_etcd(
                self.address(0, 2379),
                "range",
                &json!({"key": "AA=="}),
                READ_LIMIT,
            )
            .map_err(|e| format!("etcd: {e}"))?;
            query(self.address(0, 5432), "select 1", READ_LIMIT).map_err(|e| format!("PostgreSQL: {e}"))?;
            Ok(())
        })?
    }

    /// Fails unless both databases have each write that they have acknowledged.
    pub(super) fn check_data(&self) -> Outcome {
        let record = self.record();
        let (keys, rows) = (record.keys.clone(), record.rows.clone());
        drop(record);
        hosts::inside(&self.bed.hosts.outside(), || {
            let all = json!({"key": "AA==", "range_end": "AA=="});
            let answer = call_etcd(self.address(0, 2379), "range", &all, READ_LIMIT)
                .map_err(|e| format!("cannot read the keys of etcd: {e}"))?;
            let found = answer["kvs"].as_array().into_iter().flatten();
            let found = found.filter_map(|entry| entry["key"].as_str().map(str::to_owned));
            has_all("etcd", &found.collect(), &keys)?;
            let found = query(self.address(0, 5432), "select line from writes", READ_LIMIT)
                .map_err(|e| format!("cannot read the rows of PostgreSQL: {e}"))?;
            has_all("PostgreSQL", &found, &rows)
        })?
    }

    pub(super) fn fault(&self, promise: &'static str, case: impl std::fmt::Display) {
        let mut record = self.record();
        let case = format!("after {:.1?}: {case}", record.pair_began.elapsed());
        record.faults.entry(promise).or_insert((0, case)).0 += 1;
    }

    /// The faults of the pair that has just ended.
    pub(super) fn take_faults(&self) -> Vec<String> {
        let mut record = self.record();
        record.pair_began = Instant::now();
        let faults = std::mem::take(&mut record.faults).into_iter();
        faults
            .map(|(promise, (count, first))| format!("{promise} ({count} times), first {first}"))
            .collect()
    }

    pub(super) fn counts(&self) -> String {
        let record = self.record();
        let (rows, keys) = (record.rows.len(), record.keys.len());
        format!(
            "{rows} rows, {keys} keys, {} pages, {} excused",
            record.pages, record.excused_pages
        )
    }
}

fn connect(target: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&target, limit)?;
    stream.set_read_timeout(Some(limit))?;
    Ok(stream)
}

fn call_etcd(target: SocketAddr, method: &str, request: &Value, limit: Duration) -> io::Result<Value> {
    let (mut stream, body, mut text) = (connect(target, limit)?, request.to_string(), String::new());
    let request = format!(
        "POST /v3/kv/{method} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut text)?;
    match text.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.0 200") => Ok(serde_json::from_str(body)?),
        _ => Err(io::Error::other(format!("the answer was {text:?}"))),
    }
}

/// Commits SQL with PostgreSQL's simple protocol, and returns the only column of the result. `psql` would need too much CPU time.
fn query(target: SocketAddr, sql: &str, limit: Duration) -> io::Result<BTreeSet<String>> {
    let mut stream = connect(target, limit)?;
    let (mut rows, sql) = (BTreeSet::new(), format!("{sql}\0"));
    for (tag, body) in [("", "\0\x03\0\0user\0postgres\0\0"), ("Q", &sql)] {
        let length = u32::try_from(body.len() + 4).map_err(io::Error::other)?;
        stream.write_all(&[tag.as_bytes(), &length.to_be_bytes(), body.as_bytes()].concat())?;
        loop {
            let mut head = [0; 5];
            stream.read_exact(&mut head)?;
            let [tag, length @ ..] = head;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            stream.read_exact(&mut body)?;
            match tag {
                b'Z' => break,
                b'E' => {
                    return Err(io::Error::other(
                        String::from_utf8_lossy(&body).replace('\0', " "),
                    ));
                }
                // The number of columns and the length of the value come first.
                b'D' => rows.extend([String::from_utf8_lossy(&body[6..]).into_owned()]),
                _ => {}
            }
        }
    }
    Ok(rows)
}

//! Postfix and a web server get the notifications of three managers.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hosts::Hosts;
use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, text_of, until, within};

pub(crate) const SCENARIO: &str = "receivers are told although the leader dies";

/// The folder into which `tests/run` unpacks Postfix.
pub(crate) fn packages() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/postfix")
}

/// Postfix, on the machine outside the cluster.
struct MailServer(Child);

impl MailServer {
    fn start(bed: &Bed, dir: &Path) -> Result<Self, Failed> {
        let own = rcgen::generate_simple_self_signed([Hosts::outside_address().to_string()])?;
        fs::create_dir_all(dir)?;
        fs::write(dir.join("own.pem"), own.cert.pem())?;
        fs::write(dir.join("key.pem"), own.signing_key.serialize_pem())?;
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "--pid",
            "--kill-child",
            "bash",
            "-c",
            include_str!("mail_server.sh"),
            "postfix",
        ]);
        command.arg(packages()).current_dir(dir).stdin(Stdio::null());
        command.stdout(fs::File::create(dir.join("log"))?);
        Ok(Self(hosts::inside(&bed.hosts.outside(), || command.spawn())??))
    }
}

impl Drop for MailServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The mails of a mailbox that have a line with this start about the service `nowhere`.
fn mails(mailbox: &Path, starts: &[&str]) -> io::Result<usize> {
    let is_wanted =
        |line: &str| line.contains("nowhere") && starts.iter().any(|start| line.starts_with(start));
    let mut count = 0;
    if mailbox.try_exists()? {
        for file in fs::read_dir(mailbox)? {
            count += usize::from(fs::read_to_string(file?.path())?.lines().any(is_wanted));
        }
    }
    Ok(count)
}

/// The path and the body of each request to the web server.
#[derive(Clone, Default)]
pub(crate) struct HookCalls(Arc<Mutex<Vec<(String, String)>>>);

impl HookCalls {
    /// Starts the web server on the machine outside the cluster, and returns its address.
    pub(crate) fn listen(&self, bed: &Bed) -> Result<SocketAddr, Failed> {
        let listener = hosts::inside(&bed.hosts.outside(), || {
            TcpListener::bind((Hosts::outside_address(), 0))
        })??;
        let (web, served) = (listener.local_addr()?, self.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let served = served.clone();
                std::thread::spawn(move || served.serve(&stream));
            }
        });
        Ok(web)
    }

    /// Answers a request, but none for `/hangs`, and not the first one for `/late` about the service.
    fn serve(&self, mut stream: &TcpStream) -> Outcome {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while reader.read_line(&mut head)? > 2 {}
        let path = head.split(' ').nth(1).ok_or("no request")?;
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let body = io::read_to_string(reader.take(length.unwrap_or("0").parse()?))?;
        let is_held = path == "/late" && body.contains("nowhere") && self.told(path, "began").is_empty();
        self.0.lock()?.push((path.into(), body));
        if path == "/hangs" || is_held {
            io::copy(&mut stream, &mut io::sink())?;
        }
        Ok(stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?)
    }

    fn bodies(&self, path: &str) -> Vec<String> {
        let calls = self.0.lock().expect("no holder of the lock panics");
        calls
            .iter()
            .filter(|call| call.0 == path)
            .map(|call| call.1.clone())
            .collect()
    }

    /// The messages with an event of the service `nowhere`.
    fn told(&self, path: &str, event: &str) -> Vec<String> {
        let mut bodies = self.bodies(path);
        bodies.retain(|body| {
            let message: serde_json::Value = serde_json::from_str(body).expect("a webhook gets JSON");
            let mut notices = message["notices"].as_array().into_iter().flatten();
            notices.any(|notice| notice["subject"] == "nowhere" && notice["event"] == event)
        });
        bodies
    }

    fn await_told(&self, path: &str, event: &str, count: usize) -> Result<Duration, Failed> {
        until(&format!("{path} is told \"{event}\""), PATIENCE, || {
            let is_told = self.told(path, event).len() >= count;
            Ok(is_told.then_some(()).ok_or_else(|| self.bodies(path).join("\n")))
        })
    }
}

/// Creates the receivers `one` with TLS and `two` with STARTTLS, after the usual mistakes.
fn create_mail_receivers(bed: &Bed, dir: &Path) -> Outcome {
    fs::write(dir.join("right"), "ops:sesame\n")?;
    fs::write(dir.join("wrong"), "ops:barley\n")?;
    until("Postfix runs", PATIENCE, || {
        Ok(contains(&fs::read_to_string(dir.join("log"))?, "daemon started")
            .map_err(|failed| text_of(&failed)))
    })?;
    let (outside, dir) = (Hosts::outside_address(), dir.display());
    let trust = format!("--ca-cert {dir}/own.pem");
    for (name, scheme, port, login, trust, refusal) in [
        ("one", "smtp", "", "right", "", Some("not trusted")),
        ("one", "smtp", ":25", "right", "", Some("no STARTTLS")),
        ("one", "smtps", "", "wrong", trust.as_str(), Some("535")),
        ("one", "smtps", "", "right", trust.as_str(), None),
        ("two", "smtp", "", "right", trust.as_str(), None),
    ] {
        let flags =
            format!("--from rswarm@example.test --to {name}@example.test --login-file {dir}/{login} {trust}");
        bed.ok(
            1,
            &format!("notify create --replace {flags} {name} {scheme}://{outside}{port}"),
        )?;
        let test = format!("notify test {name}");
        match refusal {
            Some(part) => drop(bed.refused(1, &test, part)?),
            None => drop(bed.ok(1, &test)?),
        }
    }
    Ok(())
}

pub(crate) fn receivers_are_told_although_the_leader_dies(bed: &Bed) -> Outcome {
    let (dir, calls) = (bed.hosts.dir().join("postfix"), HookCalls::default());
    let _postfix = MailServer::start(bed, &dir)?;
    let web = calls.listen(bed)?;
    create_mail_receivers(bed, &dir)?;
    for (name, flags) in [
        ("hangs", ""),
        ("hook", ""),
        ("late", ""),
        ("beat", "--heartbeat 1s"),
    ] {
        bed.ok(1, &format!("notify create {flags} {name} http://{web}/{name}"))?;
    }
    bed.ok(1, "swarm update --problem-wait 1s")?;
    let (leader, others) = (bed.leader()?, bed.followers(3)?);

    bed.ok(
        1,
        "service create -d --name nowhere --constraint node.labels.zone==none web:v1",
    )?;
    within(
        "the beginning is told",
        calls.await_told("/hook", "began", 1)?,
        // A task without a node is normal for 3 s.
        Duration::from_secs(3 + 5),
    )?;
    calls.await_told("/hangs", "began", 1)?;
    // This receiver has the message, and the leader cannot have recorded that.
    calls.await_told("/late", "began", 1)?;
    leader.kill();
    calls.await_told("/late", "began", 2)?;

    let beats = || calls.bodies("/beat").len();
    let before = beats();
    bed.ok(others[0].number, "service rm nowhere")?;
    for path in ["/hook", "/late"] {
        calls.await_told(path, "ended", 1)?;
        let began = calls.told(path, "began");
        equal(
            "one message, at most twice",
            (began.len().max(2), began.last()),
            (2, began.first()),
        )?;
    }
    for name in ["one", "two"] {
        let mailbox = dir.join(format!("mail/{name}/new"));
        until("the mails arrive", PATIENCE, || {
            let began = mails(&mailbox, &["CRITICAL", "WARNING"])?;
            Ok(is(
                (began, mails(&mailbox, &["RESOLVED"])?),
                (began.clamp(1, 2), 1),
            ))
        })?;
    }

    until("the new leader beats", PATIENCE, || {
        Ok(is(beats() > before, true))
    })?;
    bed.followers(3)?.iter().for_each(|host| host.kill());
    let mut last = (beats(), Instant::now());
    until("the heartbeat ends with the quorum", PATIENCE, || {
        if beats() != last.0 {
            last = (beats(), Instant::now());
        }
        Ok(is(last.1.elapsed() > Duration::from_secs(3), true))
    })
    .map(drop)
}

//! The step that stores the login of a stack, with a registry that only checks passwords.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use crate::action::{Action, Turn};
use crate::cluster::last_words;
use crate::violation::{Check, Outcome};

/// The logins `u:one` and `u:two`, as clients send them.
const ACCEPTED: [&str; 2] = ["Basic dTpvbmU=", "Basic dTp0d28="];
/// The registry drops a silent client after this time.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Longest request in bytes.
const REQUEST_MAX: u64 = 8 << 10;
/// Time between two looks for a new client.
const ACCEPT_EVERY: Duration = Duration::from_millis(10);

pub(crate) const STEPS: &[Action] = &[Action {
    name: "stack-login",
    commands: &["login"],
    run: with_registry,
    ..Action::USUAL
}];

fn with_registry(turn: &Turn) -> Outcome {
    // Without settings, a daemon uses plain HTTP only on its own loopback.
    let listener = turn.desk().inside(|| TcpListener::bind("127.0.0.1:0"))??;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    thread::scope(|scope| {
        let step = scope.spawn(|| log_in(turn, address));
        while !step.is_finished() {
            match listener.accept() {
                // A fault may end a client at any time, so a failed answer is no violation.
                Ok((client, _)) => drop(answer(&client)),
                Err(_) => thread::sleep(ACCEPT_EVERY),
            }
        }
        step.join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn answer(mut client: &TcpStream) -> io::Result<()> {
    client.set_read_timeout(Some(SILENCE_MAX))?;
    let mut request = BufReader::new(client.take(REQUEST_MAX));
    // A client tries TLS first, whose first message need not have the end of a line.
    if !request.fill_buf()?.starts_with(b"G") {
        return client.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
    }
    let mut status = "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"test\"";
    for line in request
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
    {
        if ACCEPTED.iter().any(|login| line.ends_with(*login)) {
            status = "200 OK";
        }
    }
    client
        .write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").as_bytes())
}

/// Each accepted password replaces the stored login, and a refused one does not. No failure leaves the stack without a login.
fn log_in(turn: &Turn, registry: SocketAddr) -> Outcome {
    let stack = format!("private{}", turn.world.fresh());
    let secret = format!("{stack}_registry-login.{registry}").replace(':', "_");
    let inspect = format!("rswarm secret inspect --format '{{{{.ID}}}}' {secret}");
    let mut stored = String::new();
    for (password, is_right) in [("one", true), ("wrong", false), ("two", true)] {
        let output = turn.attempt(&format!(
            "echo {password} | rswarm login --stack {stack} -u u --password-stdin {registry}"
        ))?;
        turn.expect_code(&output, i32::from(!is_right), "login");
        if stored.is_empty() && !output.ok() {
            break;
        }
        // An interrupted command may have had its effect.
        let is_open = is_right && !output.ok();
        stored = turn.wait_until(|| {
            let found = turn.world.attempt(turn.desk(), &inspect)?;
            if found.ok() && (is_open || (found.out != stored) == is_right) {
                return Ok(found.out);
            }
            let detail = format!("after the password {password}: {}", last_words(&found));
            Err(Check::SuccessHasItsEffect.broken("wrong-login-is-stored", "login", detail))
        })?;
    }
    turn.attempt(&format!("rswarm secret rm {secret}")).map(drop)
}

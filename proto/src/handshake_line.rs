//! The line in which callers wait for their TLS handshake, so that a node begins handshakes only as fast as it finishes them.
//!
//! A caller that has time offers [`PATIENT`] in its `ClientHello`. While it waits, it gets a [`SIGN`] now and then, ahead of the first
//! TLS record. So it can tell a busy node from a frozen one. A node of an earlier release ignores the offer.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The name of an application protocol (ALPN) that no server chooses. It only marks the caller.
pub(crate) const PATIENT: &[u8] = b"rswarm-patient";
/// The sign of life. No TLS record begins with this byte.
const SIGN: u8 = 0;
/// Interval of the signs of life. It is less than half of the silence after which a caller leaves.
const SIGN_EVERY: Duration = Duration::from_secs(2);
/// Number of signs after which a caller leaves, because they do not prove who sends them. They take a minute.
const SIGNS_MAX: usize = 30;
/// Number of patient callers that have their turn at the same time. All other work of the node shares the CPUs with so many.
const PATIENT_TURNS: usize = 32;
/// The same for all other callers. Each handshake needs about a millisecond of CPU time.
const URGENT_TURNS: usize = 256;
/// Time after which a handshake continues without its turn, so that stalled callers do not hold up the line. It must be far
/// longer than all turns take on a busy node, or the line would admit callers faster than the node serves them.
const TURN_LIMIT: Duration = Duration::from_secs(1);

/// The turns of one port. Patient callers take none from the others.
pub(crate) struct HandshakeLine {
    patient: Semaphore,
    urgent: Semaphore,
}

/// The right to begin a handshake.
pub(crate) struct HandshakeTurn<'a>(tokio::sync::SemaphorePermit<'a>);

impl HandshakeLine {
    pub(crate) fn new() -> Self {
        Self {
            patient: Semaphore::new(PATIENT_TURNS),
            urgent: Semaphore::new(URGENT_TURNS),
        }
    }

    /// Waits for a turn, in the order of arrival. Returns none if the caller has left.
    pub(crate) async fn wait(
        &self,
        caller: &mut (impl AsyncWrite + Unpin),
        is_patient: bool,
    ) -> Option<HandshakeTurn<'_>> {
        if !is_patient {
            return self.urgent.acquire().await.ok().map(HandshakeTurn);
        }
        let mut turn = pin!(self.patient.acquire());
        loop {
            match timeout(SIGN_EVERY, &mut turn).await {
                Ok(turn) => return turn.ok().map(HandshakeTurn),
                Err(_) => caller.write_u8(SIGN).await.ok()?,
            }
        }
    }
}

impl HandshakeTurn<'_> {
    /// Runs a handshake. The turn ends with it, or after [`TURN_LIMIT`].
    pub(crate) async fn run<T>(self, handshake: impl Future<Output = T>) -> T {
        let mut handshake = pin!(handshake);
        if let Ok(result) = timeout(TURN_LIMIT, &mut handshake).await {
            return result;
        }
        drop(self.0);
        handshake.await
    }
}

/// Reads the signs of life until the server begins its answer, or closes the connection. Fails after a `silence`.
pub(crate) async fn wait_for_answer(server: &mut TcpStream, silence: Duration) -> io::Result<()> {
    let late = |text: String| io::Error::new(io::ErrorKind::TimedOut, text);
    for _ in 0..SIGNS_MAX {
        let mut next = [0];
        let peeked = timeout(silence, server.peek(&mut next)).await;
        let count = peeked.map_err(|_| late(format!("no answer within {silence:?}")))??;
        if count == 0 || next != [SIGN] {
            return Ok(());
        }
        server.read_u8().await?;
    }
    Err(late("too many other nodes wait for it".into()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{duplex, sink};

    use super::*;

    async fn fill(line: &HandshakeLine) -> Vec<HandshakeTurn<'_>> {
        let mut turns = Vec::new();
        for _ in 0..PATIENT_TURNS {
            turns.push(line.wait(&mut sink(), true).await.unwrap());
        }
        turns
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_line_holds_only_patient_callers_and_gives_them_signs() {
        let line = HandshakeLine::new();
        let _turns = fill(&line).await;
        for (is_patient, signs) in [(true, 3), (false, 0)] {
            let mut sent = Vec::<u8>::new();
            let turn = timeout(SIGN_EVERY * 7 / 2, line.wait(&mut sent, is_patient)).await;
            assert_eq!((turn.is_err(), sent.len()), (is_patient, signs));
        }
        let (mut gone, other_end) = duplex(1);
        drop(other_end);
        assert!(line.wait(&mut gone, true).await.is_none(), "a caller has left");
    }

    #[tokio::test(start_paused = true)]
    async fn a_finished_or_stalled_handshake_frees_its_turn() {
        let line = HandshakeLine::new();
        let mut turns = fill(&line).await;
        turns.pop().unwrap().run(async {}).await;
        let stalled = async {
            assert_eq!(line.patient.available_permits(), 1);
            tokio::time::sleep(TURN_LIMIT * 2).await;
            line.patient.available_permits()
        };
        assert_eq!(turns.pop().unwrap().run(stalled).await, 2);
    }

    #[tokio::test]
    async fn a_caller_waits_only_for_a_server_that_shows_life() {
        const RECORD: u8 = 22;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (name, signs, answer, silence_ms, stays) in [
            ("no line", 0, Some(RECORD), 60_000, true),
            ("a long line", SIGNS_MAX - 1, Some(RECORD), 60_000, true),
            ("an endless line", SIGNS_MAX, Some(RECORD), 60_000, false),
            ("a frozen server", 0, None, 10, false),
            ("a server that freezes later", 2, None, 10, false),
        ] {
            let mut caller = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut server, _) = listener.accept().await.unwrap();
            let bytes = Vec::from_iter(std::iter::repeat_n(SIGN, signs).chain(answer));
            server.write_all(&bytes).await.unwrap();
            let waited = wait_for_answer(&mut caller, Duration::from_millis(silence_ms)).await;
            assert_eq!(waited.is_ok(), stays, "{name}");
            if stays {
                assert_eq!(caller.read_u8().await.unwrap(), RECORD, "{name}");
            }
        }
    }
}

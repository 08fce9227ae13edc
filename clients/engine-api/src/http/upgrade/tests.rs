//! Tests conversations over real sockets, as clients hold them.

use axum::extract::State;
use axum::routing::post;
use axum::serve::{IncomingStream, Listener};
use axum::{Extension, Router};
use tokio_stream::wrappers::ReceiverStream;

use super::*;
use crate::http::body::first_json;
use crate::http::hijack::{HijackListener, INPUT_QUEUE};

/// Accepts one connection, which a test already has.
struct OneClient(Option<UnixStream>);

impl Listener for OneClient {
    type Io = UnixStream;
    type Addr = ();

    async fn accept(&mut self) -> (UnixStream, ()) {
        match self.0.take() {
            Some(stream) => (stream, ()),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A process that a test plays: its input and its output.
struct Process {
    input: mpsc::Receiver<ExecInput>,
    output: mpsc::Sender<Result<ExecOutput, Status>>,
}

impl Process {
    /// Returns the input until its end.
    async fn read(&mut self) -> String {
        let mut text = Vec::new();
        while let Some(message) = self.input.recv().await.filter(|m| !m.stdin_closed) {
            text.extend(message.stdin);
        }
        String::from_utf8(text).unwrap()
    }

    async fn print(&self, text: &str) {
        let message = ExecOutput {
            stdout: text.into(),
            ..ExecOutput::default()
        };
        self.output.send(Ok(message)).await.unwrap();
    }
}

async fn handle(
    State(processes): State<mpsc::Sender<Process>>,
    client: ClientConnection,
    body: Body,
) -> Response {
    let options = first_json(body).await.unwrap();
    let is_set = |key: &str| options[key] == true;
    let (input, receiver) = mpsc::channel(INPUT_QUEUE);
    let (sender, output) = mpsc::channel(4);
    let process = Process {
        input: receiver,
        output: sender,
    };
    processes.send(process).await.unwrap();
    client.answer(Conversation {
        streams: Streams {
            ends_with_input: is_set("ends"),
            stdin: is_set("stdin"),
            stdout: true,
            stderr: true,
            raw: is_set("tty"),
            detach_keys: if is_set("tty") {
                DetachKeys::parse("").unwrap()
            } else {
                DetachKeys::default()
            },
        },
        input,
        output: Box::new(ReceiverStream::new(output)),
    })
}

/// Sends a request. Returns the connection before any answer, and the process.
async fn send(headers: &str, body: &str) -> (UnixStream, Process) {
    let (mut client, server) = UnixStream::pair().unwrap();
    let (processes, mut started) = mpsc::channel(1);
    let router = Router::new().route("/", post(handle)).with_state(processes);
    tokio::spawn(async { serve(server, router).await });
    let request = format!("POST / HTTP/1.1\r\nHost: docker\r\n{headers}\r\n\r\n{body}");
    client.write_all(request.as_bytes()).await.unwrap();
    (client, started.recv().await.unwrap())
}

/// Sends a request. Returns the connection after the headers of the answer, these headers, and the process.
async fn connect(headers: &str, body: &str) -> (UnixStream, String, Process) {
    let (mut client, process) = send(headers, body).await;
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(client.read_u8().await.unwrap());
    }
    let answer = String::from_utf8(answer).unwrap().to_lowercase();
    (client, answer, process)
}

/// Serves one connection, as [`crate::serve`] does.
async fn serve(connection: UnixStream, router: Router) {
    let connect = tower::service_fn(move |client: IncomingStream<'_, HijackListener>| {
        let router = router.clone().layer(Extension(client.io().hijack.clone()));
        std::future::ready(Ok::<_, std::convert::Infallible>(router))
    });
    let listener = HijackListener::new(OneClient(Some(connection)), |_, _| None);
    let _ = axum::serve(listener, connect).await;
}

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: tcp";

async fn rest(client: &mut UnixStream) -> String {
    let mut text = String::new();
    client.read_to_string(&mut text).await.unwrap();
    text
}

#[tokio::test]
async fn a_client_talks_with_a_process_until_its_end() {
    // The second client never ends the body of its request, as some programs in JavaScript do.
    for (headers, body) in [
        (format!("{UPGRADE}\r\nContent-Length: 14"), r#"{"stdin":true}"#),
        (
            format!("{UPGRADE}\r\nTransfer-Encoding: chunked"),
            "e\r\n{\"stdin\":true}\r\n",
        ),
    ] {
        let (mut client, answer, mut process) = connect(&headers, body).await;
        assert!(answer.starts_with("http/1.1 101 "), "{answer}");
        for header in [
            "upgrade: tcp\r\n",
            "connection: upgrade\r\n",
            "content-type: application/vnd.docker.multiplexed-stream\r\n",
        ] {
            assert!(answer.contains(header), "{answer}");
        }
        client.write_all(b"hello").await.unwrap();
        client.shutdown().await.unwrap();
        assert_eq!(process.read().await, "hello");
        // The client has ended its input, and still gets output.
        process.print("bye").await;
        drop(process.output);
        assert_eq!(rest(&mut client).await, "\x01\0\0\0\0\0\0\x03bye");
    }
}

#[tokio::test]
async fn output_never_arrives_together_with_the_headers() {
    let (mut client, process) = send(&format!("{UPGRADE}\r\nContent-Length: 2"), "{}").await;
    process.print("quick").await;
    drop(process.output);
    // The client is slow, so there is time to send the output too early.
    tokio::time::sleep(std::time::Duration::from_millis(30)).await;
    let mut buffer = [0; 4096];
    let length = client.read(&mut buffer).await.unwrap();
    assert!(buffer[..length].ends_with(b"\r\n\r\n"));
    assert_eq!(rest(&mut client).await, "\x01\0\0\0\0\0\0\x05quick");
}

#[tokio::test]
async fn a_client_without_input_does_not_end_that_of_the_process() {
    let (mut client, _, mut process) = connect(&format!("{UPGRADE}\r\nContent-Length: 2"), "{}").await;
    client.write_all(b"ignored").await.unwrap();
    client.shutdown().await.unwrap();
    process.print("a").await;
    assert_eq!(client.read_u8().await.unwrap(), 1);
    assert!(process.input.try_recv().is_err());
    drop(process.output);
    assert_eq!(rest(&mut client).await, "\0\0\0\0\0\0\x01a");
}

#[tokio::test]
async fn detach_keys_end_the_connection_but_not_the_process() {
    let headers = format!("{UPGRADE}\r\nContent-Length: 25");
    let (mut client, answer, mut process) = connect(&headers, r#"{"stdin":true,"tty":true}"#).await;
    assert!(
        answer.contains("content-type: application/vnd.docker.raw-stream\r\n"),
        "{answer}"
    );
    process.print("$ ").await;
    client.write_all(b"ls\x10\x11").await.unwrap();
    assert_eq!(rest(&mut client).await, "$ ");
    drop(client);
    assert_eq!(process.read().await, "ls");
}

#[tokio::test]
async fn a_client_that_vanishes_after_its_input_is_noticed() {
    let (mut client, _, process) = connect(&format!("{UPGRADE}\r\nContent-Length: 2"), "{}").await;
    client.shutdown().await.unwrap();
    drop(client);
    process.output.closed().await;
}

#[tokio::test]
async fn a_client_without_an_upgrade_talks_on_the_same_connection() {
    let (mut client, answer, mut process) = connect("Content-Length: 14", r#"{"stdin":true}"#).await;
    // Some clients refuse a body in chunks.
    assert!(answer.starts_with("http/1.0 200 "), "{answer}");
    assert!(!answer.contains("transfer-encoding"), "{answer}");
    assert!(
        answer.contains("content-type: application/vnd.docker.raw-stream\r\n"),
        "{answer}"
    );
    client.write_all(b"hello").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(process.read().await, "hello");
    // The client has ended its input, and still gets output.
    process.print("bye").await;
    drop(process.output);
    assert_eq!(rest(&mut client).await, "\x01\0\0\0\0\0\0\x03bye");
}

#[tokio::test]
async fn a_client_without_an_upgrade_that_vanishes_is_noticed() {
    for body in ["{}", r#"{"stdin":true}"#] {
        let (client, _, process) = connect(&format!("Content-Length: {}", body.len()), body).await;
        drop(client);
        process.output.closed().await;
    }
}

#[tokio::test]
async fn input_before_the_answer_does_not_hide_the_rest() {
    let (mut client, mut process) = send("Content-Length: 14", r#"{"stdin":true}early"#).await;
    let mut head = [0; 1024];
    let length = client.read(&mut head).await.unwrap();
    assert!(head[..length].ends_with(b"\r\n\r\n"));
    client.write_all(b"late").await.unwrap();
    client.shutdown().await.unwrap();
    assert!(process.read().await.ends_with("late"));
    // The process ends, although the client has sent more than it reads.
    drop(process);
    assert_eq!(rest(&mut client).await, "");
}

#[tokio::test]
async fn a_client_that_still_sends_gets_the_end_and_no_error() {
    let (mut client, _, process) = connect("Content-Length: 14", r#"{"stdin":true}"#).await;
    process.print("one").await;
    drop(process);
    client.write_all(&[b'x'; 4096]).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(30)).await;
    assert_eq!(rest(&mut client).await, "\x01\0\0\0\0\0\0\x03one");
}

#[tokio::test]
async fn the_connection_to_a_process_that_goes_on_ends_with_the_input() {
    let body = r#"{"stdin":true,"ends":true}"#;
    let headers = format!("{UPGRADE}\r\nContent-Length: {}", body.len());
    let (mut client, _, mut process) = connect(&headers, body).await;
    client.write_all(b"save").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(process.read().await, "save");
    process.print("ok").await;
    assert_eq!(rest(&mut client).await, "\x01\0\0\0\0\0\0\x02ok");
}

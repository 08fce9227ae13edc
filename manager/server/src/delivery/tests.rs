//! The formats with hostile names, and deliveries to servers that misbehave.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use model::notify::{Notice, NoticeEvent, Notification, Receiver, ReceiverFormat};
use model::object::Confidential;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{DeliveryError, check, deliver, destination, formats};

const HOSTILE: &str =
    "x\r\nBcc: a@b.test\r\n.\r\n``` <!channel> @all a@everyone [a](http://b.test) =?UTF-8?Q?=0A?=";

fn message(text: &str, count: usize) -> Notification {
    let notice = |number: usize| Notice {
        subject: number.to_string(),
        summary: text.into(),
        cause: text.into(),
        affected: vec![text.into()],
        command: text.into(),
        is_critical: number + 1 == count,
        ..Notice::default()
    };
    Notification {
        id: "id-1".into(),
        cluster: "prod".into(),
        notices: (0..count).map(notice).collect(),
        ..Notification::default()
    }
}

fn receiver(format: ReceiverFormat, address: &str) -> Receiver {
    Receiver {
        format,
        address: Confidential(address.into()),
        login: Confidential("ops:secret".into()),
        mail_from: "from@example.test".into(),
        mail_to: vec!["to@example.test".into()],
        ..Receiver::default()
    }
}

fn chat(message: &Notification) -> String {
    let sent: Value = serde_json::from_str(&formats::slack(message)).unwrap();
    sent["text"].as_str().unwrap().to_owned()
}

#[test]
fn names_stay_text() {
    let hostile = message(HOSTILE, 1);
    let text = chat(&hostile);
    assert_eq!(text.matches('`').count(), 6);
    for part in ["<", "@all", "@everyone", "://", "\nBcc"] {
        assert!(!text.contains(part), "{part} in {text}");
    }
    assert!(chat(&message("ssh root@h1 && ls", 1)).contains("Run: ssh root@h1 && ls\n"));
    let mail = formats::mail(&receiver(ReceiverFormat::Mail, ""), &hostile);
    assert!(!mail.contains("\nBcc") && !mail.contains("\n."), "{mail}");
    let words = mail.split("=?UTF-8?B?").skip(1);
    let subject = words.flat_map(|word| STANDARD.decode(word.split_once('?').unwrap().0).unwrap());
    assert_eq!(
        String::from_utf8(subject.collect()).unwrap(),
        formats::title(&hostile)
    );
    let hook: Value = serde_json::from_str(&formats::webhook(&hostile)).unwrap();
    assert_eq!(hook["notices"][0]["summary"], HOSTILE);
}

#[test]
fn every_message_fits_its_service_and_names_the_worst() {
    for (part, length, count) in [("a", 5000, 1), ("@", 5000, 2), ("語", 150, 3), ("a", 30, 500)] {
        let long = message(&part.repeat(length), count);
        let text = chat(&long);
        assert!(text.len() <= 2000 && text.contains("CRITICAL"), "{text}");
        assert_eq!(text.contains("more. Run"), count == 500 || part == "@", "{text}");
        assert!(formats::ntfy(&long).len() < 4096);
        let mail = formats::mail(&receiver(ReceiverFormat::Mail, ""), &long);
        assert!(mail.is_ascii() && mail.lines().all(|line| line.len() <= 998));
    }
}

#[test]
fn a_problem_that_has_ended_wakes_nobody() {
    let mut both = message("web is down", 1);
    assert_eq!(formats::priority(&both), 5);
    both.notices.push(Notice {
        event: NoticeEvent::Ended,
        ..both.notices[0].clone()
    });
    assert_eq!(formats::priority(&both), 2);
    assert_eq!(formats::title(&both), "[prod] RESOLVED: web is down (and 1 more)");
}

#[test]
fn a_reminder_is_as_urgent_as_the_beginning() {
    let mut again = message("web is down", 1);
    again.notices[0].event = NoticeEvent::Reminder;
    assert_eq!(formats::priority(&again), 5);
    assert!(formats::webhook(&again).contains(r#""severity":"critical""#));
}

#[test]
fn a_written_address_of_the_host_is_refused_at_once() {
    for (address, passes) in [
        ("http://127.0.0.1:9/", false),
        ("http://[::1]/", false),
        ("http://192.0.2.1/", true),
        ("http://a.test/", true),
    ] {
        assert_eq!(
            super::check_confined(&receiver(ReceiverFormat::Webhook, address)).is_ok(),
            passes,
            "{address}"
        );
    }
}

#[test]
fn wrong_settings_are_refused_without_their_secrets() {
    for (format, address) in [
        (ReceiverFormat::Webhook, "file:///secret"),
        (ReceiverFormat::Slack, "https://a.test:99999/secret"),
        (ReceiverFormat::Mail, "https://a.test/secret"),
        (ReceiverFormat::Mail, "smtp://ops:secret@a.test"),
    ] {
        assert!(!check(&receiver(format, address)).unwrap_err().contains("secret"));
    }
    let mut mail = receiver(ReceiverFormat::Mail, "smtps://a.test");
    check(&mail).unwrap();
    mail.mail_to.push("a@b.test\r\nBcc: c@d.test".into());
    check(&mail).unwrap_err();
}

#[tokio::test]
async fn the_receiver_of_a_token_does_not_reach_the_host() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    for (format, server) in [
        (ReceiverFormat::Webhook, "http://localhost"),
        (ReceiverFormat::Ntfy, "http://2130706433"),
        (ReceiverFormat::Slack, "https://[::ffff:127.0.0.1]"),
        (ReceiverFormat::Mail, "smtp://127.0.0.1"),
    ] {
        let to = receiver(format, &format!("{server}:{port}"));
        let error = deliver(&to, Some(&message("a", 1)), false).await.unwrap_err();
        assert!(error.cause.contains("may not reach"), "{server}: {error}");
    }
    assert!(listener.accept().now_or_never().is_none());
    let by_proxy = |url: &str| destination::guard(&url.parse().unwrap(), &[], true);
    assert!(by_proxy("https://a.test").is_ok() && by_proxy("http://a.test").is_err());
}

/// Delivers to a server with a fixed answer. Returns the result, and all that the server has read.
async fn exchange(mut to: Receiver, event: NoticeEvent, answer: &str) -> (Result<(), DeliveryError>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let scheme = if to.format == ReceiverFormat::Mail {
        "smtp"
    } else {
        "http"
    };
    to.address.0 = format!("{scheme}://{}/secret", listener.local_addr().unwrap());
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        if scheme == "http" {
            stream.peek(&mut [0]).await.unwrap();
        }
        stream.write_all(answer.as_bytes()).await.unwrap();
        let mut read = Vec::new();
        let _ = stream.read_to_end(&mut read).await;
        String::from_utf8(read).unwrap()
    };
    let mut sent = message("web is down", 1);
    sent.notices[0].event = event;
    tokio::join!(deliver(&to, Some(&sent), true), server)
}

#[tokio::test]
async fn ntfy_gets_a_title_a_priority_and_the_login() {
    let (result, read) = exchange(
        receiver(ReceiverFormat::Ntfy, ""),
        NoticeEvent::Began,
        "HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n",
    )
    .await;
    result.unwrap();
    for part in [
        "POST /secret ",
        "x-title: [prod] CRITICAL: web is down\r",
        "x-priority: 5\r",
        "Basic b3BzOnNlY3JldA==",
    ] {
        assert!(read.contains(part), "{part} in {read}");
    }
}

#[tokio::test]
async fn a_failure_shows_neither_the_address_nor_the_answer() {
    use ReceiverFormat::{Mail, Webhook};
    for (format, answer, part, pause) in [
        (
            Webhook,
            "HTTP/1.0 429 secret\r\nRetry-After: 7\r\n\r\nsecret",
            "429",
            Some(7),
        ),
        (
            Webhook,
            "HTTP/1.0 307 secret\r\nLocation: /secret\r\n\r\n",
            "redirects",
            None,
        ),
        (Webhook, "secret\r\n", "has failed", None),
        (Mail, "554 secret\r\n", "554", None),
        (Mail, "SSH-2.0-secret\r\n", "does not accept", None),
        (Mail, "220 a\r\n250-a\r\n250 AUTH PLAIN\r\n", "no STARTTLS", None),
    ] {
        let (result, read) = exchange(receiver(format, ""), NoticeEvent::Began, answer).await;
        let error = result.unwrap_err();
        assert!(
            error.cause.contains(part) && !error.cause.contains("secret"),
            "{error}"
        );
        assert_eq!(error.retry_after, pause.map(Duration::from_secs));
        assert!(!read.contains("AUTH"), "{read}");
    }
}

#[tokio::test]
async fn a_closed_mailbox_fails_a_test_but_keeps_no_alarm_from_the_others() {
    for (event, first, second, is_sent) in [
        (NoticeEvent::Began, 550, 250, true),
        (NoticeEvent::Began, 550, 550, false),
        (NoticeEvent::Began, 450, 250, false),
        (NoticeEvent::Test, 550, 250, false),
    ] {
        let mut to = receiver(ReceiverFormat::Mail, "");
        to.login.0.clear();
        to.mail_to.push("other@example.test".into());
        let answers = [220, 250, 250, first, second, 354, 250, 221].map(|code| format!("{code} a\r\n"));
        let (result, read) = exchange(to, event, &answers.concat()).await;
        assert_eq!(
            (result.is_ok(), read.contains("web is down")),
            (is_sent, is_sent),
            "{result:?}: {read}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_is_given_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = receiver(
        ReceiverFormat::Webhook,
        &format!("http://{}", listener.local_addr().unwrap()),
    );
    let error = deliver(&to, None, true).await.unwrap_err();
    assert!(error.cause.contains("has not answered"), "{error}");
}

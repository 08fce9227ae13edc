//! Writes a notification in the format of each receiver. No text of a notice becomes a header, a mention or markup.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::Timestamp;
use model::notify::{Notice, NoticeEvent, Notification, Receiver};
use serde_json::json;

/// Most bytes of a line. SMTP allows 998.
const LINE_MAX: usize = 600;
/// Most bytes of a title. It fits a header also when it is encoded.
const TITLE_MAX: usize = 200;
/// Most bytes of the notices for ntfy, which turns more than 4,096 into an attachment.
const NTFY_MAX: usize = 3500;
/// Most bytes of the title and the notices for a chat. Discord refuses more than 2,000 characters.
const CHAT_MAX: usize = 1900;
/// Most bytes of the notices in a mail. Nobody reads more.
const MAIL_MAX: usize = 64 << 10;

/// Makes a text one line of bounded length, without characters that change the direction of writing.
fn line(text: &str, bytes_max: usize) -> String {
    let is_unsafe =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let end = text.floor_char_boundary(bytes_max);
    text[..end].replace(is_unsafe, " ") + if end < text.len() { "..." } else { "" }
}

/// The word before the summary, and the priority in the scale of ntfy.
fn rank(notice: &Notice) -> (&'static str, u16) {
    match notice.event {
        NoticeEvent::Began if notice.is_critical => ("CRITICAL", 5),
        NoticeEvent::Began => ("WARNING", 3),
        NoticeEvent::Reminder if notice.is_critical => ("STILL CRITICAL", 5),
        NoticeEvent::Reminder => ("STILL OPEN", 3),
        NoticeEvent::DeployFailed => ("FAILED", 3),
        NoticeEvent::Test => ("TEST", 3),
        NoticeEvent::Ended => ("RESOLVED", 2),
        NoticeEvent::Deployed => ("DEPLOYED", 2),
    }
}

fn headline(notice: &Notice) -> String {
    format!("{}: {}", rank(notice).0, notice.summary)
}

/// The most urgent notice that no later one outdates.
fn foremost(message: &Notification) -> Option<&Notice> {
    let mut seen = std::collections::BTreeSet::new();
    let newest_first = message.notices.iter().rev();
    newest_first
        .filter(|&notice| seen.insert((&notice.kind, &notice.subject)))
        .max_by_key(|notice| rank(notice).1)
}

pub(super) fn priority(message: &Notification) -> u16 {
    foremost(message).map_or(3, |notice| rank(notice).1)
}

pub(super) fn title(message: &Notification) -> String {
    let first = foremost(message).map(headline).unwrap_or_default();
    let title = line(&format!("[{}] {first}", message.cluster), TITLE_MAX);
    match message.notices.len() + message.omitted as usize {
        0 | 1 => title,
        count => format!("{title} (and {} more)", count - 1),
    }
}

fn paragraph(notice: &Notice) -> String {
    let time = |at: Timestamp| at.date().format("%F %T UTC").to_string();
    let returns = (notice.returns > 0).then(|| notice.returns.to_string());
    let mut text = line(&headline(notice), LINE_MAX) + "\n";
    for (label, value) in [
        ("Cause", notice.cause.clone()),
        ("Affects", notice.affected.join(", ")),
        ("Since", time(notice.since)),
        ("Until", notice.ended_at.map(time).unwrap_or_default()),
        ("Repeats", returns.unwrap_or_default()),
        ("Run", notice.command.clone()),
    ] {
        if !value.is_empty() {
            text += &format!("  {label}: {}\n", line(&value, LINE_MAX));
        }
    }
    text
}

/// The notices with their details, or else as many headlines as fit. One more line counts the others.
fn body(message: &Notification, bytes_max: usize, escape: fn(&str) -> String) -> String {
    let mut text = escape(&Vec::from_iter(message.notices.iter().map(paragraph)).join("\n"));
    let mut omitted = message.omitted as usize;
    if text.len() > bytes_max {
        text.clear();
        for (shown, notice) in message.notices.iter().enumerate() {
            let next = escape(&line(&headline(notice), TITLE_MAX)) + "\n";
            if text.len() + next.len() > bytes_max {
                omitted += message.notices.len() - shown;
                break;
            }
            text += &next;
        }
    }
    if omitted > 0 {
        text += &format!("\nAnd {omitted} more. Run: rswarm status\n");
    }
    text
}

pub(super) fn webhook(message: &Notification) -> String {
    let notices = message.notices.iter().map(|notice| {
        let is_problem = matches!(
            notice.event,
            NoticeEvent::Began | NoticeEvent::Reminder | NoticeEvent::Ended
        );
        let severity = if notice.is_critical { "critical" } else { "warning" };
        json!({
            "event": notice.event.as_str(),
            "kind": notice.kind,
            "subject": notice.subject,
            "severity": is_problem.then_some(severity),
            "summary": notice.summary,
            "cause": notice.cause,
            "affected": notice.affected,
            "command": notice.command,
            "since": notice.since.rfc3339(),
            "until": notice.ended_at.map(Timestamp::rfc3339),
            "repeats": notice.returns,
        })
    });
    let whole = json!({
        "id": message.id,
        "cluster": message.cluster,
        "time": message.at.rfc3339(),
        "title": title(message),
        "notices": Vec::from_iter(notices),
        "omitted": message.omitted,
    });
    whole.to_string()
}

pub(super) fn ntfy(message: &Notification) -> String {
    body(message, NTFY_MAX, str::to_owned)
}

/// Mattermost and Discord ignore `mrkdwn: false`, so only a block of code is plain text in all three chats.
pub(super) fn slack(message: &Notification) -> String {
    let top = match message.notices.len() {
        1 => line(&format!("[{}] ", message.cluster), TITLE_MAX),
        _ => title(message) + "\n\n",
    };
    let top = for_chat(&top);
    let text = format!(
        "```\n{top}{}```",
        body(message, CHAT_MAX.saturating_sub(top.len()), for_chat)
    );
    json!({"text": text, "parse": "none", "unfurl_links": false, "unfurl_media": false}).to_string()
}

/// A workflow of Teams accepts any JSON, and shows only an Adaptive Card. A `TextRun` has no markup.
pub(super) fn teams(message: &Notification) -> String {
    let block = |text: &str, weight: &str| json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text, "weight": weight}]});
    let text = body(message, NTFY_MAX, str::to_owned);
    let lines = text
        .lines()
        .filter(|own| !own.is_empty())
        .map(|own| block(own, "Default"));
    let card = json!({
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": Vec::from_iter([block(&title(message), "Bolder")].into_iter().chain(lines)),
    });
    let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "content": card});
    json!({"type": "message", "attachments": [attachment]}).to_string()
}

/// Slack reads `<!channel>` and URLs also in a block of code, and Markdown shows the escape `&lt;` there as it is. So similar
/// characters replace the brackets, and a space without width breaks mentions and URLs.
fn for_chat(text: &str) -> String {
    let mut safe = String::new();
    for (at, c) in text.char_indices() {
        let (before, rest) = text.split_at(at);
        safe.push(match c {
            '`' => '\'',
            '<' => '‹',
            '>' => '›',
            other => other,
        });
        // A command with IMAGE@DIGEST or USER@HOST can still be copied.
        let is_mention = c == '@' && !before.ends_with(|c: char| c.is_ascii_alphanumeric());
        if is_mention
            || ["@everyone", "@here", "://"]
                .iter()
                .any(|start| rest.starts_with(start))
        {
            safe.push('\u{200b}');
        }
    }
    safe
}

/// Writes a line as the value of a header, if necessary as the words of RFC 2047 with `separator` between them.
pub(super) fn header(mut text: &str, separator: &str) -> String {
    if text.is_ascii() && !text.contains("=?") {
        return text.to_owned();
    }
    let mut words = Vec::new();
    while !text.is_empty() {
        // A line with such a word has at most 76 characters.
        let (word, rest) = text.split_at(text.floor_char_boundary(39));
        words.push(format!("=?UTF-8?B?{}?=", STANDARD.encode(word)));
        text = rest;
    }
    words.join(separator)
}

pub(super) fn sender_domain(receiver: &Receiver) -> &str {
    receiver.mail_from.rsplit('@').next().unwrap_or_default()
}

/// The caller has checked the sender and the recipients.
pub(super) fn mail(receiver: &Receiver, message: &Notification) -> String {
    let text = body(message, MAIL_MAX, str::to_owned).replace('\n', "\r\n");
    let (encoding, text) = if text.is_ascii() {
        ("7bit", text)
    } else {
        let lines = text
            .as_bytes()
            .chunks(57)
            .map(|part| STANDARD.encode(part) + "\r\n");
        ("base64", String::from_iter(lines))
    };
    let lines = [
        format!("From: rswarm <{}>", receiver.mail_from),
        format!("To: {}", receiver.mail_to.join(",\r\n ")),
        format!("Subject: {}", header(&title(message), "\r\n ")),
        format!("Date: {}", message.at.date().format("%a, %d %b %Y %T +0000")),
        format!("Message-ID: <{}@{}>", message.id, sender_domain(receiver)),
        "Auto-Submitted: auto-generated".into(),
        "MIME-Version: 1.0".into(),
        "Content-Type: text/plain; charset=utf-8".into(),
        format!("Content-Transfer-Encoding: {encoding}"),
        String::new(),
        text,
    ];
    lines.join("\r\n")
}

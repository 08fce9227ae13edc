//! Receivers and silences, for `rswarm notify` and the console.

use std::time::Duration;

use model::InvalidValue;
use model::notify::{Receiver, ReceiverFormat};
use model::units::format_duration;
use proto::control::{AddSilencesReply, AddSilencesRequest, CreateReceiverRequest};

use crate::calls::{CallError, Client};

/// What the author of a silence must know.
pub const SILENCE_RULE: &str =
    "A problem is still told if it is critical for a service or volume that is not silenced.";

/// Parses the time of a silence or between reminders, which may also be a number of days.
///
/// # Errors
/// The text is no duration, or zero.
pub fn parse_period(text: &str) -> Result<Duration, InvalidValue> {
    crate::tokens::lifetime(text).map_err(|_| "write a time such as 30m, 4h or 2d".into())
}

/// The format with the name `chosen`, or else the one that the service at `address` expects.
pub fn format_for(address: &str, chosen: Option<&str>) -> ReceiverFormat {
    let known = [
        ("smtp", ReceiverFormat::Mail),
        ("https://hooks.slack.com/", ReceiverFormat::Slack),
        ("https://ntfy.sh/", ReceiverFormat::Ntfy),
    ];
    let host = address
        .split('/')
        .nth(2)
        .unwrap_or_default()
        .trim_end_matches(":443");
    let of_teams = [".logic.azure.com", ".api.powerplatform.com"].map(|end| (end, ReceiverFormat::Teams));
    let usual = (known.into_iter().find(|(start, _)| address.starts_with(start)))
        .or(of_teams.into_iter().find(|(end, _)| host.ends_with(end)));
    let chosen = (ReceiverFormat::ALL.into_iter()).find(|format| Some(format.as_str()) == chosen);
    chosen.or(usual.map(|(_, format)| format)).unwrap_or_default()
}

/// What a receiver gets, such as `problems, deploys`.
pub fn subscriptions(receiver: &Receiver) -> String {
    if let Some(every) = receiver.heartbeat {
        return format!("heartbeat every {}", format_duration(every));
    }
    let critical = if receiver.is_critical_only {
        "critical "
    } else {
        ""
    };
    let deploys = if receiver.wants_deploys { ", deploys" } else { "" };
    let reminders = (receiver.remind).map(|every| format!(", reminders every {}", format_duration(every)));
    format!("{critical}problems{deploys}{}", reminders.unwrap_or_default())
}

/// Creates a receiver. Returns its whole name, and the warnings of the daemon.
///
/// # Errors
/// The refusal of the daemon.
pub async fn create<E: CallError>(
    client: &Client<E>,
    receiver: &Receiver,
    replaces: bool,
) -> Result<(String, Vec<String>), E> {
    let request = CreateReceiverRequest {
        receiver: Some(receiver.into()),
        replaces,
    };
    let reply = client.receivers().create_receiver(request).await?.into_inner();
    let name = match &receiver.stack {
        Some(stack) => format!("{stack}/{}", receiver.name),
        None => receiver.name.clone(),
    };
    Ok((name, reply.warnings))
}

/// Silences objects, each given as `NAME` or `KIND/NAME`.
///
/// # Errors
/// The refusal of the daemon.
pub async fn silence<E: CallError>(
    client: &Client<E>,
    targets: Vec<String>,
    duration: Duration,
) -> Result<AddSilencesReply, E> {
    let duration_ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    let request = AddSilencesRequest { targets, duration_ns };
    Ok(client.receivers().add_silences(request).await?.into_inner())
}

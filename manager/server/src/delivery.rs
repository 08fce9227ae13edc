//! Delivers one notification or heartbeat to one receiver.

mod destination;
mod formats;
mod mail;
#[cfg(test)]
mod tests;
mod web;

use std::time::Duration;

use model::notify::{Notification, Receiver, ReceiverFormat};

pub(crate) use destination::DeliveryError;

/// Longest delivery, from the lookup to the answer. Some mail servers delay their greeting by six seconds.
const DELIVERY_LIMIT: Duration = Duration::from_secs(15);

/// Checks the settings of a receiver with the parsers that a delivery uses. It calls no server.
///
/// # Errors
/// The advice for the user. It repeats neither the address nor the login.
pub(crate) fn check(receiver: &Receiver) -> Result<(), String> {
    destination::url(receiver)?;
    destination::roots(receiver)?;
    if receiver.format == ReceiverFormat::Mail {
        mail::envelope(receiver)?;
        mail::credentials(receiver)?;
    }
    Ok(())
}

/// Checks the URL of a receiver whose owner may not reach the host. Only a delivery looks a host name up.
///
/// # Errors
/// The URL has an IP address that each delivery would refuse.
pub(crate) fn check_confined(receiver: &Receiver) -> Result<(), String> {
    let url = destination::url(receiver)?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host.parse()
        .map_or(Ok(()), |ip| destination::guard(&url, &[ip], false))
}

/// Sends a message, or the heartbeat if there is none. It tries once.
///
/// # Errors
/// [`DeliveryError`]. The receiver may have the message nevertheless.
pub(crate) async fn deliver(
    receiver: &Receiver,
    message: Option<&Notification>,
    may_reach_host: bool,
) -> Result<(), DeliveryError> {
    let sent = async {
        let to = destination::find(receiver, may_reach_host).await?;
        match (receiver.format, message) {
            (ReceiverFormat::Mail, Some(message)) => mail::send(receiver, &to, message)
                .await
                .map_err(DeliveryError::from),
            _ => web::send(receiver, &to, message).await,
        }
    };
    let late = |_| {
        Err(
            format!("the server has not answered within {DELIVERY_LIMIT:?}: check its port and the firewall")
                .into(),
        )
    };
    tokio::time::timeout(DELIVERY_LIMIT, Box::pin(sent))
        .await
        .unwrap_or_else(late)
}

//! Receivers of notifications, and the messages that they get.

use std::time::Duration;

use super::Confidential;
use crate::Timestamp;
use crate::audit::Actor;

/// An address outside the cluster that the leader calls with the rights of one user.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Receiver {
    /// `NAME`, or `STACK/NAME` for the receiver of a stack.
    pub name: String,
    /// The stack about which the receiver is told; absent: the whole cluster.
    pub stack: Option<String>,
    /// The format of the messages.
    pub format: ReceiverFormat,
    /// The URL, for mail that of the SMTP server. Clients get only its scheme and domain.
    pub address: Confidential,
    /// `TOKEN` or `USER:PASSWORD`; empty: none.
    pub login: Confidential,
    /// Further authorities for the certificate of the server, as PEM.
    pub roots: String,
    /// The sender of mails.
    pub mail_from: String,
    /// The recipients of mails.
    pub mail_to: Vec<String>,
    /// Whether warnings are left out.
    pub is_critical_only: bool,
    /// Whether the results of deploys are told.
    pub wants_deploys: bool,
    /// Time between two calls that only show that the cluster lives. Such a receiver gets no other message.
    pub heartbeat: Option<Duration>,
    /// Time after which the open problems are told again; absent: never.
    pub remind: Option<Duration>,
    /// The user whose rights the receiver has. A user without a token is an administrator.
    pub owner: Actor,
    /// Why the last call has failed; empty: it has not.
    pub failure: String,
    /// Time of the first of the failed calls.
    pub failing_since: Option<Timestamp>,
    /// What the receiver was told, and what it has yet to get.
    pub outbox: NoticeOutbox,
}

/// The format in which a [`Receiver`] gets its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReceiverFormat {
    /// JSON in a POST request.
    #[default]
    Webhook,
    /// A topic of an ntfy server.
    Ntfy,
    /// An incoming webhook of Slack, or of a chat that accepts its format.
    Slack,
    /// A mail by SMTP.
    Mail,
    /// A webhook of a workflow in Microsoft Teams, which shows only Adaptive Cards.
    Teams,
}

impl ReceiverFormat {
    /// All formats.
    pub const ALL: [Self; 5] = [Self::Webhook, Self::Ntfy, Self::Slack, Self::Teams, Self::Mail];

    /// The name on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Ntfy => "ntfy",
            Self::Slack => "slack",
            Self::Mail => "mail",
            Self::Teams => "teams",
        }
    }
}

/// The replicated progress of one [`Receiver`]. All times are those of the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NoticeOutbox {
    /// The last notice about each problem that is open or has ended lately, without its details.
    pub known: Vec<Notice>,
    /// The deploys whose result is not known yet.
    pub deploys: Vec<Notice>,
    /// The deploys before this time were noticed.
    pub deploys_from: Timestamp,
    /// The notices for the next message.
    pub waiting: Vec<Notice>,
    /// Number of beginnings and ends that wait for room in this outbox.
    pub omitted: u32,
    /// The message that is due. It stays as it is until the receiver has accepted it.
    pub due: Option<Notification>,
    /// A time that each message moves ahead. Messages are rare while it is far in the future.
    pub busy_until: Timestamp,
    /// When the receiver last accepted a message.
    pub told_at: Option<Timestamp>,
    /// The beginning of the wait for the next reminder; absent: no problem needs one.
    pub reminded_at: Option<Timestamp>,
}

/// One message to a [`Receiver`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Notification {
    /// Letters, digits and `-`. A repeated message has the same ID and the same content.
    pub id: String,
    /// The host name of the cluster's port for users, or else the short ID of the cluster.
    pub cluster: String,
    /// When the message was made.
    pub at: Timestamp,
    /// The news, oldest first; at least one.
    pub notices: Vec<Notice>,
    /// Number of further notices for which the message has no room.
    pub omitted: u32,
}

/// One piece of news. Its texts can contain any character.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Notice {
    /// What has happened.
    pub event: NoticeEvent,
    /// The kind of the problem, or `deploy` or `test`.
    pub kind: String,
    /// With `kind`, the key that the beginning and the end of a problem share.
    pub subject: String,
    /// Whether the problem is critical, or was so before its end.
    pub is_critical: bool,
    /// One line that names the object. The end of a problem repeats that of its beginning.
    pub summary: String,
    /// The cause; may be empty.
    pub cause: String,
    /// The affected objects, such as `service shop_web`.
    pub affected: Vec<String>,
    /// The command that helps; may be empty.
    pub command: String,
    /// The beginning of the problem or deploy.
    pub since: Timestamp,
    /// Its end.
    pub ended_at: Option<Timestamp>,
    /// How often the problem has come back soon after its end.
    pub returns: u32,
}

/// What a [`Notice`] tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NoticeEvent {
    /// A problem has begun, or has become critical.
    #[default]
    Began,
    /// A problem has ended.
    Ended,
    /// A deploy is complete.
    Deployed,
    /// A deploy has stopped or was rolled back.
    DeployFailed,
    /// A user tests the receiver.
    Test,
    /// A problem is still open.
    Reminder,
}

impl NoticeEvent {
    /// The name in a webhook.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Began => "began",
            Self::Ended => "ended",
            Self::Deployed => "deployed",
            Self::DeployFailed => "deploy_failed",
            Self::Test => "test",
            Self::Reminder => "reminder",
        }
    }
}

/// A time in which receivers get no beginnings and reminders about one object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Silence {
    /// The kind of the object.
    pub kind: SilencedKind,
    /// The exact name of the object.
    pub name: String,
    /// The stack to which the object belongs, or for which its name is reserved.
    pub stack: Option<String>,
    /// Whether the author was an administrator. Otherwise the silence mutes only the receivers of the stack's own users.
    pub is_of_admin: bool,
    /// The name of the author.
    pub author: String,
    /// The end, by the clock of the log.
    pub until: Timestamp,
}

impl Silence {
    /// The object as the commands take it, such as `node/h3`.
    pub fn target(&self) -> String {
        format!("{}/{}", self.kind.as_str(), self.name)
    }
}

/// The kind of the object of a [`Silence`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SilencedKind {
    /// No object had the name. It stands for a later stack, service or volume, but for no node.
    #[default]
    Any,
    /// A node, also as a manager.
    Node,
    /// A stack with all its objects.
    Stack,
    /// A service.
    Service,
    /// A volume.
    Volume,
}

impl SilencedKind {
    /// All kinds.
    pub const ALL: [Self; 5] = [Self::Any, Self::Node, Self::Stack, Self::Service, Self::Volume];

    /// The name on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Node => "node",
            Self::Stack => "stack",
            Self::Service => "service",
            Self::Volume => "volume",
        }
    }
}

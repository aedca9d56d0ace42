//! Notification channels.
//!
//! A channel may be slow, misconfigured or down, and the caller retries later. So each message has
//! an ID by which the receiver can detect duplicates, and an error says whether a retry makes
//! sense.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::{Secret, Time, notification::Notification};
use serde::{Deserialize, Serialize};
use std::{net::SocketAddr, sync::Arc};

/// One notifier as configured by a user. All of it is stored encrypted: a webhook's URL is often
/// all that is needed to post to it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NotifierSpec {
    /// The name that the user gave the notifier.
    pub name: String,
    /// Where the messages go: to e-mail recipients or to a webhook.
    pub channel: NotificationChannel,
    /// The password of `email`, the signing secret of `webhook`, or the access token of `ntfy`.
    pub secret: Option<Secret>,
}

/// Where a notifier sends its messages.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum NotificationChannel {
    Email(EmailChannel),
    Webhook(WebhookChannel),
}

/// The mail server, sender and recipients of a notifier that sends e-mail.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EmailChannel {
    /// The mail server's URL: `smtps://host[:port]` for TLS from the first byte,
    /// `smtp://host[:port]` for STARTTLS.
    pub smtp: String,
    /// The sender's address.
    pub from: String,
    /// The recipients' addresses.
    pub to: Vec<String>,
    /// The SMTP login; `None` sends without authentication.
    pub username: Option<String>,
    /// PEM certificates to trust beside the system's.
    pub ca: Option<String>,
}

/// The URL and message format of a notifier that posts to a webhook.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WebhookChannel {
    /// The `http(s)://…` URL that messages are posted to.
    pub url: String,
    /// PEM certificates to trust beside the system's.
    pub ca: Option<String>,
    /// The chat service whose message format is used. `None` is Mainstay's own signed JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chat: Option<ChatService>,
}

/// A chat service whose message format a webhook uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChatService {
    Slack,
    Discord,
    Teams,
    Ntfy,
}

impl ChatService {
    pub const ALL: [ChatService; 4] =
        [ChatService::Slack, ChatService::Discord, ChatService::Teams, ChatService::Ntfy];

    pub fn as_str(self) -> &'static str {
        match self {
            ChatService::Slack => "slack",
            ChatService::Discord => "discord",
            ChatService::Teams => "teams",
            ChatService::Ntfy => "ntfy",
        }
    }
}

impl NotificationChannel {
    /// The name of the channel's kind: `email`, `webhook`, or a chat service such as `slack`.
    pub fn kind(&self) -> &'static str {
        match self {
            NotificationChannel::Email(_) => "email",
            NotificationChannel::Webhook(webhook) => {
                webhook.chat.map_or("webhook", ChatService::as_str)
            }
        }
    }
}

/// The result of a message that the server accepted for at least one recipient.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SendReceipt {
    /// The response of the mail server or webhook.
    pub response: String,
    /// For each recipient that does not get the message: its address and the reason.
    pub refusals: Vec<String>,
}

/// Sends notifications over one configured channel.
#[async_trait]
pub trait Notifier: Send + Sync {
    /// The name that the user gave the notifier.
    fn name(&self) -> &str;

    /// The destination, without any secret that would let others send there.
    fn target(&self) -> String;

    /// Checks that a message could be sent now, and sends nothing. A blocked address is an error of
    /// the kind [`mainstay_model::ErrorKind::Invalid`].
    async fn check(&self) -> Result<()>;

    /// Sends one message and returns the server's response. A second call sends it again, with the
    /// same ID. Ends within 30 seconds. Retrying helps only after a transient error.
    async fn send(&self, notice: &Notification, now: Time) -> Result<SendReceipt>;
}

/// Opens notifiers.
pub trait NotifierFactory: Send + Sync {
    /// The supported kinds of channel.
    fn kinds(&self) -> Vec<&'static str>;

    /// Creates the notifier for `spec`. Fails if the spec is malformed. `own` are Mainstay's own
    /// addresses, which are never sent to.
    fn open(&self, spec: &NotifierSpec, own: Vec<SocketAddr>) -> Result<Arc<dyn Notifier>>;
}

//! Notification channels.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A notification channel.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Notifier {
    /// ID of the notification channel.
    pub id: String,
    /// Name of the notification channel.
    pub name: String,
    /// `email`, `webhook`, or the chat service that a webhook posts to: `slack`, `discord`, `teams`
    /// or `ntfy`.
    pub kind: String,
    /// Where notifications are sent, without secrets.
    pub target: String,
    /// Events that are sent, such as `backup_failed`. `all` includes event types added in future
    /// versions.
    pub events: Vec<String>,
    /// Whether new notifications are sent.
    pub enabled: bool,
    /// When the notification channel was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When a notification was last delivered. `null` if none was delivered yet.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_delivered_at: Option<Time>,
    /// Time since which deliveries have been failing. `null` if deliveries succeed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub failing_since: Option<Time>,
    /// Why the last delivery failed. `null` if deliveries succeed.
    pub error: Option<String>,
    /// Number of notifications that are waiting for delivery.
    pub pending: i64,
    /// Number of notifications that could not be delivered and are not retried.
    pub dead: i64,
    /// Latest notifications that are pending or could not be delivered.
    pub undelivered: Vec<Undelivered>,
}

/// A notification that was not delivered.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Undelivered {
    /// ID of the notification. It stays the same when the delivery is retried.
    pub delivery: String,
    /// Type of the event, such as `backup_failed`.
    pub event: String,
    /// Title of the notification.
    pub title: String,
    /// When the event happened.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// `pending` (delivery is retried) or `dead` (delivery is no longer retried).
    pub status: String,
    /// Number of delivery attempts.
    pub tries: u32,
    /// Why the last attempt failed. `null` if there was no attempt yet.
    pub error: Option<String>,
}

/// A new notification channel. `email` requires `smtp`, `from` and `to`; `webhook` requires `url`
/// and `secret`; the chat services require `url`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddNotifier {
    /// Name of the notification channel.
    pub name: String,
    /// `email`, `webhook`, or the chat service that a webhook posts to: `slack`, `discord`, `teams`
    /// or `ntfy`.
    pub kind: String,
    /// URL that notifications are posted to, `http://` or `https://`. For `ntfy`, it ends with the
    /// topic. Not for `email`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// For `webhook`: secret for signing notifications, 16 to 256 bytes. For `ntfy`: optional
    /// access token. It is never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// For `email`: mail server as `smtps://host[:port]`, or `smtp://host[:port]` for STARTTLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smtp: Option<String>,
    /// For `email`: sender address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// For `email`: recipient addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// For `email`: user name for the mail server. Default: no authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// For `email`: password for the mail server. It is never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// CA certificates in PEM format to trust in addition to the system's CA certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Events to send, such as `backup_failed`. `all` includes event types added in future
    /// versions. Default: `problems`, which is everything that needs attention, and the end of
    /// alerts and restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<Vec<String>>,
}

/// Options of a notification channel to change. Options that are not given keep their value. To
/// change a mail server or the recipients, add a new notification channel.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchNotifier {
    /// Events to send, such as `backup_failed`, or `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<Vec<String>>,
    /// Enable or disable the notification channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// New URL that notifications are posted to. Not for `email`. If the channel has a secret,
    /// `secret` is required with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// For `webhook`: new secret for signing notifications, 16 to 256 bytes. For `ntfy`: new access
    /// token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// For `email`: new password for the mail server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
}

/// Result of sending a test notification.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NotifierTest {
    /// Name of the notification channel.
    pub notifier: String,
    /// Whether the test notification was accepted.
    pub ok: bool,
    /// Response of the mail server or webhook, or the connection error.
    pub said: String,
}

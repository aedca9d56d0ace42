//! Notification channels: e-mail, signed webhooks, and webhooks of chat services.
//!
//! Users choose where this machine connects to, so every address is checked after it was resolved,
//! and the connection goes to exactly that address ([`mainstay_drivers::egress`]). Every channel
//! treats names and messages from users as plain text.

mod chat;
mod email;
mod webhook;

pub use webhook::{DELIVERY_HEADER, EVENT_HEADER, SIGNATURE_HEADER, sign};

use mainstay_drivers::{
    egress::EgressPolicy,
    notifier::{ChatService, NotificationChannel, Notifier, NotifierFactory, NotifierSpec},
};
use mainstay_model::Result;
use std::{net::SocketAddr, sync::Arc, time::Duration};

/// The timeout for sending one message.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum length of an address, a URL or a name from a user.
const MAX_INPUT_BYTES: usize = 2048;

#[derive(Debug, Clone, Copy, Default)]
pub struct OpenNotifiers;

impl NotifierFactory for OpenNotifiers {
    fn kinds(&self) -> Vec<&'static str> {
        ["email", "webhook"].into_iter().chain(ChatService::ALL.map(ChatService::as_str)).collect()
    }

    fn open(
        &self,
        spec: &NotifierSpec,
        own_addresses: Vec<SocketAddr>,
    ) -> Result<Arc<dyn Notifier>> {
        let egress = EgressPolicy::new(own_addresses);
        Ok(match &spec.channel {
            NotificationChannel::Email(channel) => Arc::new(email::EmailNotifier::new(
                &spec.name,
                channel,
                spec.secret.clone(),
                egress,
            )?),
            NotificationChannel::Webhook(channel) => Arc::new(webhook::WebhookNotifier::new(
                &spec.name,
                channel,
                spec.secret.clone(),
                egress,
            )?),
        })
    }
}

//! Fake notification channels that record their messages. The URL selects the behaviour: `ok`,
//! `refuses` or `hangs`. The URL `retired` is invalid.

use async_trait::async_trait;
use mainstay_drivers::notifier::{
    NotificationChannel, Notifier, NotifierFactory, NotifierSpec, SendReceipt,
};
use mainstay_model::{Error, ErrorCode, Result, Time, notification::Notification};
use parking_lot::Mutex;
use std::{net::SocketAddr, sync::Arc};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mood {
    #[default]
    Fine,
    /// The server does not respond.
    Away,
    /// Takes messages and never says so.
    Mute,
    /// Takes messages for all recipients but one.
    RefusesOne,
}

#[derive(Default)]
pub struct FakeNotifiers {
    sent: Arc<Mutex<Vec<(String, Notification)>>>,
    mood: Arc<Mutex<Mood>>,
}

struct Fake {
    name: String,
    does: String,
    sent: Arc<Mutex<Vec<(String, Notification)>>>,
    mood: Arc<Mutex<Mood>>,
}

impl FakeNotifiers {
    /// What arrived at the notifier of this name, in order.
    pub fn sent(&self, name: &str) -> Vec<Notification> {
        self.sent
            .lock()
            .iter()
            .filter(|(n, _)| n == name)
            .map(|(_, notice)| notice.clone())
            .collect()
    }

    /// How those that are `ok` are from now on.
    pub fn are(&self, mood: Mood) {
        *self.mood.lock() = mood;
    }
}

impl NotifierFactory for FakeNotifiers {
    fn kinds(&self) -> Vec<&'static str> {
        vec!["webhook"]
    }

    fn open(&self, spec: &NotifierSpec, _: Vec<SocketAddr>) -> Result<Arc<dyn Notifier>> {
        let NotificationChannel::Webhook(hook) = &spec.channel else {
            return Err(Error::invalid("kind", "only webhooks here"));
        };
        if hook.url == "retired" {
            return Err(Error::invalid("url", "this URL is retired"));
        }
        Ok(Arc::new(Fake {
            name: spec.name.clone(),
            does: hook.url.clone(),
            sent: self.sent.clone(),
            mood: self.mood.clone(),
        }))
    }
}

#[async_trait]
impl Notifier for Fake {
    fn name(&self) -> &str {
        &self.name
    }

    fn target(&self) -> String {
        format!("fake that is {}", self.does)
    }

    async fn check(&self) -> Result<()> {
        Ok(())
    }

    async fn send(&self, notice: &Notification, _: Time) -> Result<SendReceipt> {
        match self.does.as_str() {
            "hangs" => std::future::pending().await,
            "refuses" => Err(Error::failed(ErrorCode::Refused, "it does not want that")),
            _ => self.hear(notice).await,
        }
    }
}

impl Fake {
    async fn hear(&self, notice: &Notification) -> Result<SendReceipt> {
        let mood = *self.mood.lock();
        if mood == Mood::Away {
            return Err(Error::unavailable("away".into(), "nobody answers"));
        }
        self.sent.lock().push((self.name.clone(), notice.clone()));
        if mood == Mood::Mute {
            std::future::pending::<()>().await;
        }
        let refusals = Vec::from_iter(
            (mood == Mood::RefusesOne).then(|| "gone@example.com: no such user".to_string()),
        );
        Ok(SendReceipt { response: "taken".into(), refusals })
    }
}

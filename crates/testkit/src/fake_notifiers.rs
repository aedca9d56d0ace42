//! Fake notification channels that record their messages. The URL selects the behaviour: `ok`,
//! `refuses` or `hangs`. The URL `retired` is invalid.

use async_trait::async_trait;
use mainstay_drivers::notifier::{
    NotificationChannel, Notifier, NotifierFactory, NotifierSpec, SendReceipt,
};
use mainstay_model::{Error, ErrorCode, Result, Time, notification::Notification};
use parking_lot::Mutex;
use std::{net::SocketAddr, sync::Arc};

/// The behaviour of the channels whose URL is `ok`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NotifierBehavior {
    #[default]
    Healthy,
    /// The server is unreachable.
    Unreachable,
    /// The server receives messages and never acknowledges them.
    NeverReplies,
    /// The server accepts messages for all recipients but one.
    RefusesOne,
}

#[derive(Default)]
pub struct FakeNotifiers {
    sent: Arc<Mutex<Vec<(String, Notification)>>>,
    behavior: Arc<Mutex<NotifierBehavior>>,
}

struct FakeNotifier {
    name: String,
    url: String,
    sent: Arc<Mutex<Vec<(String, Notification)>>>,
    behavior: Arc<Mutex<NotifierBehavior>>,
}

impl FakeNotifiers {
    /// Returns the messages that the notifier `name` has received, in order.
    pub fn sent(&self, name: &str) -> Vec<Notification> {
        self.sent
            .lock()
            .iter()
            .filter(|(n, _)| n == name)
            .map(|(_, notice)| notice.clone())
            .collect()
    }

    /// Sets the behaviour of all channels whose URL is `ok`.
    pub fn set_behavior(&self, behavior: NotifierBehavior) {
        *self.behavior.lock() = behavior;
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
        Ok(Arc::new(FakeNotifier {
            name: spec.name.clone(),
            url: hook.url.clone(),
            sent: self.sent.clone(),
            behavior: self.behavior.clone(),
        }))
    }
}

#[async_trait]
impl Notifier for FakeNotifier {
    fn name(&self) -> &str {
        &self.name
    }

    fn target(&self) -> String {
        format!("fake that is {}", self.url)
    }

    async fn check(&self) -> Result<()> {
        Ok(())
    }

    async fn send(&self, notice: &Notification, _: Time) -> Result<SendReceipt> {
        match self.url.as_str() {
            "hangs" => std::future::pending().await,
            "refuses" => Err(Error::failed(ErrorCode::Refused, "it does not want that")),
            _ => self.receive(notice).await,
        }
    }
}

impl FakeNotifier {
    async fn receive(&self, notice: &Notification) -> Result<SendReceipt> {
        let behavior = *self.behavior.lock();
        if behavior == NotifierBehavior::Unreachable {
            return Err(Error::unavailable("away".into(), "nobody answers"));
        }
        self.sent.lock().push((self.name.clone(), notice.clone()));
        if behavior == NotifierBehavior::NeverReplies {
            std::future::pending::<()>().await;
        }
        let refusals = Vec::from_iter(
            (behavior == NotifierBehavior::RefusesOne)
                .then(|| "gone@example.com: no such user".to_string()),
        );
        Ok(SendReceipt { response: "taken".into(), refusals })
    }
}

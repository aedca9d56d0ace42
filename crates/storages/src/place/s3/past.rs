//! A bucket as it was at a time. Every read and list of its client goes through here, and nothing is written.

use super::{
    Listed,
    client::{Ask, Client, Reply},
    versions::History,
};
use jiff::Timestamp;
use mainstay_model::{Error, Result, Time};
use reqwest::Method;
use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

pub struct Past {
    time: Timestamp,
    /// The past does not change, and a list of versions may be a thousand times as long as its result.
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The version of each key.
    versions: HashMap<String, String>,
    lists: HashMap<String, Vec<Listed>>,
}

impl Past {
    pub fn new(time: Time) -> Result<Self> {
        Ok(Past { time: Timestamp::from_microsecond(time.micros()).map_err(Error::internal)?, known: Mutex::default() })
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn choose(&self, history: &History) -> Option<Listed> {
        let version = history.as_of(self.time, Timestamp::MIN)?;
        self.known().versions.insert(history.key.clone(), version.id.clone());
        Some(Listed { key: history.key.clone(), size: version.size(), modified: version.at.into() })
    }

    pub fn read_only(&self, storage: &str) -> String {
        let time = Time::from(self.time);
        format!(
            "storage {storage} is read-only: it shows the bucket as of {time}; to write to it again: mainstay storage undelete {storage}"
        )
    }

    pub async fn send(&self, client: &Client, ask: &Ask) -> Result<Reply> {
        if !matches!(ask.method, Method::GET | Method::HEAD) {
            return Err(Error::forbidden(self.read_only(&client.name)));
        }
        if ask.key.is_empty() {
            return client.send_as_is(ask).await;
        }
        let is_known = self.known().versions.contains_key(&ask.key);
        if !is_known && let Some(history) = client.history(&ask.key).await? {
            self.choose(&history);
        }
        let Some(version) = self.known().versions.get(&ask.key).cloned() else { return Ok(Reply::missing()) };
        match client.send_as_is(&ask.clone().query("versionId", version)).await? {
            reply if reply.status == 403 => Err(client.version_refusal("reading an old version of", &ask.key, &reply)),
            reply => Ok(reply),
        }
    }

    pub(super) async fn below(&self, client: &Client, prefix: &str) -> Result<Vec<Listed>> {
        let known = self.known().lists.get(prefix).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let mut found = Vec::new();
        // The locks of that time hold nothing up any more.
        if !prefix.ends_with("/locks/") {
            client.histories(prefix, usize::MAX, |history| found.extend(self.choose(&history))).await?;
        }
        self.known().lists.insert(prefix.into(), found.clone());
        Ok(found)
    }
}

//! The event stream: `GET /events`.
//!
//! One task per process reads new change notes from the store and changed operations, renders each
//! changed object once in the format of its own route, and sends it to all clients that follow the
//! project. The cost of a change does not depend on the number of clients. Without clients, the
//! task is idle.
//!
//! A client that is too slow, or that reconnects too late, gets `reset` and must reload all
//! objects.
//!
//! Events and responses have a version, so that a client can order them. A response gets its
//! version before its handler reads anything, and an event after its object was read. So a response
//! is at least as new as each event with a lower version, and if it is newer than an event with a
//! higher version, another event follows.

pub mod follow;
pub mod objects;

use mainstay_model::ProjectId;
use parking_lot::Mutex;
use serde_json::Value;
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::sync::{Notify, broadcast, watch};

/// The header with the version of a response.
pub const VERSION_HEADER: &str = "x-mainstay-state-version";
/// Number of events kept per project for clients that reconnect.
const MAX_HISTORY: usize = 2_000;
/// Number of events that a client may be behind.
const MAX_BACKLOG: usize = 512;
/// How long a client waits for the task to start.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// One event, as it is sent.
#[derive(Debug, Clone)]
pub struct FeedEvent {
    /// `None` for measurements, which are not repeated after a reconnect.
    pub seq: Option<u64>,
    /// The complete data of the event.
    pub data: Arc<str>,
}

/// The events of one project.
struct Channel {
    /// The sequence number of the next event.
    next: u64,
    /// The version of the last event.
    version: u64,
    history: VecDeque<FeedEvent>,
    live: broadcast::Sender<FeedEvent>,
}

impl Default for Channel {
    fn default() -> Self {
        Channel {
            next: 1,
            version: 0,
            history: VecDeque::new(),
            live: broadcast::channel(MAX_BACKLOG).0,
        }
    }
}

/// The last sent state of an object.
struct SentObject {
    project: ProjectId,
    hash: [u8; 16],
}

#[derive(Default)]
struct State {
    channels: HashMap<ProjectId, Channel>,
    /// The key is the object's type and ID.
    last_sent: HashMap<(String, String), SentObject>,
    last_version: u64,
    /// Changes before this version may have had no event.
    following_since: u64,
}

impl State {
    /// Returns a version that is higher than all earlier ones. It is derived from the clock, so that
    /// it also grows across a restart.
    fn next_version(&mut self) -> u64 {
        let micros = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        self.last_version = micros.max(self.last_version + 1);
        self.last_version
    }

    /// Numbers an event, keeps it for clients that reconnect, and sends it to the connected ones.
    fn publish(&mut self, project: ProjectId, noun: &str, id: &str, action: &str, object: &Value) {
        let version = self.next_version();
        let channel = self.channels.entry(project).or_default();
        let seq = channel.next;
        channel.next += 1;
        channel.version = version;
        let data = serde_json::json!({ "seq": seq, "version": version, "noun": noun, "id": id, "action": action, "object": object });
        let event = FeedEvent { seq: Some(seq), data: data.to_string().into() };
        if channel.history.len() == MAX_HISTORY {
            channel.history.pop_front();
        }
        channel.history.push_back(event.clone());
        let _ = channel.live.send(event);
    }
}

/// Collects events and distributes them to clients.
pub struct EventFeed {
    /// Random for each start of the process, as sequence numbers restart.
    pub run: String,
    state: Mutex<State>,
    /// Wakes the task when a client connects.
    heard: Notify,
    /// Whether the task is following changes.
    following: watch::Sender<bool>,
}

impl Default for EventFeed {
    fn default() -> Self {
        EventFeed {
            run: hex::encode(rand::random::<[u8; 6]>()),
            state: Mutex::default(),
            heard: Notify::new(),
            following: watch::channel(false).0,
        }
    }
}

/// The starting point of a client.
pub struct Subscription {
    pub missed: Vec<FeedEvent>,
    /// Missed events are no longer available: the client must reload all objects.
    pub is_reset: bool,
    /// The number of the last event before the first live one.
    pub at: u64,
    pub live: broadcast::Receiver<FeedEvent>,
}

impl EventFeed {
    /// Subscribes a client to the project's events, and returns those that it has missed. `last` is
    /// the ID of the last event that the client received.
    pub fn subscribe(&self, project: &ProjectId, last: Option<&str>) -> Subscription {
        let mut state = self.state.lock();
        let channel = state.channels.entry(project.clone()).or_default();
        // `None`: the client is new. `Some(None)`: its ID is invalid, or from another process.
        let last_seq = last.map(|id| {
            id.split_once('-')
                .filter(|(run, _)| *run == self.run)
                .and_then(|(_, seq)| seq.parse::<u64>().ok())
        });
        let oldest_kept = channel.history.front().and_then(|t| t.seq).unwrap_or(channel.next);
        let (missed, is_reset) = match last_seq {
            None => (vec![], false),
            Some(Some(seq)) if seq + 1 >= oldest_kept && seq < channel.next => (
                channel
                    .history
                    .iter()
                    .filter(|t| t.seq.is_some_and(|s| s > seq))
                    .cloned()
                    .collect(),
                false,
            ),
            Some(_) => (vec![], true),
        };
        let subscription =
            Subscription { missed, is_reset, at: channel.next - 1, live: channel.live.subscribe() };
        drop(state);
        self.heard.notify_one();
        subscription
    }

    /// Returns the event ID for a sequence number. `subscribe` parses this format.
    pub fn id(&self, seq: u64) -> String {
        format!("{}-{seq}", self.run)
    }

    /// Returns the version for a response whose handler is about to start.
    pub fn next_version(&self) -> u64 {
        self.state.lock().next_version()
    }

    /// Returns the version up to which a client that has just subscribed may have missed changes.
    pub fn missed_until(&self, project: &ProjectId) -> u64 {
        let state = self.state.lock();
        let last_event = state.channels.get(project).map_or(0, |channel| channel.version);
        last_event.max(state.following_since)
    }

    /// Records that each change from now on gets an event.
    fn start_following(&self) {
        let mut state = self.state.lock();
        state.following_since = state.next_version();
        self.following.send_replace(true);
    }

    /// Ends all streams after the task has lost changes. Their clients reconnect, and get `reset`.
    fn reset_clients(&self) {
        self.forget();
        self.start_following();
        for channel in self.state.lock().channels.values_mut() {
            channel.live = broadcast::channel(MAX_BACKLOG).0;
        }
    }

    /// Waits for the task to follow changes, for a limited time.
    pub async fn followed(&self) {
        let mut following = self.following.subscribe();
        let _ = tokio::time::timeout(START_TIMEOUT, following.wait_for(|on| *on)).await;
    }

    pub fn listeners(&self) -> usize {
        self.state.lock().channels.values().map(|c| c.live.receiver_count()).sum()
    }

    /// Drops the kept events and states. It is called when the task stops following changes, as
    /// they are incomplete from then on.
    fn forget(&self) {
        let mut state = self.state.lock();
        state.last_sent.clear();
        for channel in state.channels.values_mut() {
            // Clients that reconnect notice the gap in the sequence numbers.
            channel.history.clear();
            channel.next += 1;
        }
    }

    /// Sends the current state of an object, unless it is the same as the last one sent.
    fn put(&self, noun: &str, id: &str, project: &ProjectId, object: &Value) {
        let hash = hash(object);
        let mut state = self.state.lock();
        let key = (noun.to_string(), id.to_string());
        if state.last_sent.get(&key).is_some_and(|last_sent| last_sent.hash == hash) {
            return;
        }
        state.last_sent.insert(key, SentObject { project: project.clone(), hash });
        state.publish(project.clone(), noun, id, "put", object);
    }

    fn remove(&self, noun: &str, id: &str, project: &ProjectId) {
        let mut state = self.state.lock();
        let last_sent = state.last_sent.remove(&(noun.to_string(), id.to_string()));
        let project = last_sent.map_or_else(|| project.clone(), |s| s.project);
        state.publish(project, noun, id, "remove", &Value::Null);
    }
}

/// Hash of an object without the time of the last check, which would make every check a change.
fn hash(object: &Value) -> [u8; 16] {
    use {sha2::Digest, sha2::Sha256};
    let mut object = object.clone();
    if let Some(nodes) = object.get_mut("nodes").and_then(Value::as_array_mut) {
        for node in nodes.iter_mut().filter_map(Value::as_object_mut) {
            node.remove("observed_at");
        }
    }
    let digest = Sha256::digest(object.to_string().as_bytes());
    let mut out = [0; 16];
    out.copy_from_slice(&digest[..16]);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn seqs(events: &[FeedEvent]) -> Vec<u64> {
        events.iter().filter_map(|t| t.seq).collect()
    }

    #[test]
    fn whoever_comes_back_hears_what_was_missed_or_to_look_anew() {
        let feed = EventFeed::default();
        let project = ProjectId::new();
        let mut live = feed.subscribe(&project, None).live;
        for n in 0..3 {
            feed.put("backup", "bk_1", &project, &json!({ "n": n }));
        }
        feed.put("backup", "bk_1", &project, &json!({ "n": 2 }));
        feed.remove("backup", "bk_1", &project);
        assert_eq!(live.try_recv().unwrap().seq, Some(1));
        let back = feed.subscribe(&project, Some(&feed.id(2)));
        assert_eq!(
            (seqs(&back.missed), back.is_reset, back.at),
            (vec![3, 4], false, 4),
            "a change that is none was told"
        );
        assert!(feed.subscribe(&project, Some(&feed.id(4))).missed.is_empty());
        for strange in ["", "x-1", "other-3", &feed.id(99)] {
            assert!(feed.subscribe(&project, Some(strange)).is_reset, "{strange}");
        }
        for n in 0..MAX_HISTORY {
            feed.put("backup", "bk_1", &project, &json!({ "n": n }));
        }
        assert!(feed.subscribe(&project, Some(&feed.id(1))).is_reset, "too long ago");
        feed.forget();
        assert!(
            feed.subscribe(&project, Some(&feed.id(MAX_HISTORY as u64 + 4))).is_reset,
            "no client was connected in between"
        );
    }

    #[test]
    fn versions_order_events_and_responses() {
        let feed = EventFeed::default();
        let project = ProjectId::new();
        let mut live = feed.subscribe(&project, None).live;
        let before = feed.next_version();
        feed.put("backup", "bk_1", &project, &json!({}));
        let after = feed.next_version();
        let event: Value = serde_json::from_str(&live.try_recv().unwrap().data).unwrap();
        let version = event["version"].as_u64().unwrap();
        assert!(before < version && version < after);
        assert_eq!(feed.missed_until(&project), version);

        feed.reset_clients();
        assert_eq!(live.try_recv().err(), Some(broadcast::error::TryRecvError::Closed));
        assert!(feed.missed_until(&project) > after);
        assert!(feed.subscribe(&project, Some(&feed.id(1))).is_reset);
    }

    #[test]
    fn another_projects_events_are_not_heard() {
        let feed = EventFeed::default();
        let ours = ProjectId::new();
        let theirs = ProjectId::new();
        let mut live = feed.subscribe(&ours, None).live;
        feed.put("backup", "bk_1", &theirs, &json!({}));
        assert!(live.try_recv().is_err());
    }

    #[test]
    fn a_look_that_saw_the_same_is_no_change() {
        let seen = |at: &str, lag: u64| {
            hash(&json!({ "nodes": [{ "observed_at": at, "lag_bytes": lag }] }))
        };
        assert_eq!(seen("1", 0), seen("2", 0));
        assert_ne!(seen("1", 0), seen("1", 7));
    }
}

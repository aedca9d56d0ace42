//! The task behind the event stream: it watches for changed objects and renders them.
//!
//! A change note is a row that the store writes when an object changes. It names the object, and
//! has a sequence number.

use crate::{
    feed::{EventFeed, objects},
    shared::ApiState,
};
use mainstay_model::{OperationId, ProjectId, Result};
use mainstay_store::changes;
use std::{collections::BTreeSet, time::Duration};
use tokio::{
    sync::broadcast::{
        Receiver,
        error::{RecvError, TryRecvError},
    },
    time::Instant,
};

/// Interval for reading change notes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the task continues without clients: enough to reload a page or change networks.
const LINGER: Duration = Duration::from_secs(60);
/// Number of change notes read at once.
const BATCH: i64 = 500;

/// The objects to send again, each as its type, its ID and the ID of its project.
type Dirty = BTreeSet<(String, String, String)>;

pub(crate) async fn run(shared: ApiState) {
    let shutdown = shared.shutdown.clone();
    let _ = shutdown
        .run_until_cancelled(async {
            loop {
                listen(&shared).await
            }
        })
        .await;
}

/// Runs from the first client until the last one has been gone for some time.
async fn listen(shared: &ApiState) {
    shared.feed.heard.notified().await;
    let Ok(mut seq) = latest_seq(shared).await else {
        return tokio::time::sleep(POLL_INTERVAL).await;
    };
    let mut operations = shared.app.runner.subscribe();
    let mut observed = shared.app.probe_changes.subscribe();
    let mut idle_since = None;
    let mut changed_operations: BTreeSet<OperationId> = BTreeSet::new();
    // The objects that could not be read stay in here for the next round.
    let mut dirty = Dirty::new();
    shared.feed.start_following();
    while !is_idle_too_long(&shared.feed, &mut idle_since) {
        if let Err(e) = read_changes(shared, &mut seq, &mut dirty).await {
            tracing::debug!("what changed could not be read: {e}");
        }
        changed_operations.extend(drain(&mut operations, &shared.feed));
        // The progress of an active operation can change without a notification, so all are sent.
        if let Ok(running) = shared.app.runner.list(objects::active(), None, 500).await {
            changed_operations.extend(running.items.into_iter().map(|v| v.id));
        }
        // A probe or an alert has changed these clusters.
        for (cluster, project) in drain(&mut observed, &shared.feed) {
            dirty.insert(("cluster".into(), cluster.to_string(), project.to_string()));
        }
        let mut unread_operations = BTreeSet::new();
        for id in changed_operations {
            if objects::send_operation(shared, &id).await.is_err_and(|e| e.is_transient()) {
                unread_operations.insert(id);
            }
        }
        changed_operations = unread_operations;
        for (noun, id, project) in std::mem::take(&mut dirty) {
            let Some(project_id) = ProjectId::parse(&project) else { continue };
            if let Err(e) = objects::send(shared, &noun, &id, &project_id).await {
                tracing::debug!("{noun} {id} could not be shown: {e}");
                if e.is_transient() {
                    dirty.insert((noun, id, project));
                }
            }
        }
        wait(&mut operations, &mut changed_operations, &shared.feed).await;
    }
    shared.feed.following.send_replace(false);
    shared.feed.forget();
}

/// Returns the waiting notifications. If some were lost, the clients must reload all objects.
fn drain<T: Clone>(notifications: &mut Receiver<T>, feed: &EventFeed) -> Vec<T> {
    let mut all = vec![];
    loop {
        match notifications.try_recv() {
            Ok(notification) => all.push(notification),
            Err(TryRecvError::Lagged(_)) => feed.reset_clients(),
            Err(_) => return all,
        }
    }
}

async fn latest_seq(shared: &ApiState) -> Result<i64> {
    changes::head(&mut *shared.app.store.read().await?).await
}

/// Waits for the next round. A changed operation ends the wait early, and is added to
/// `changed_operations`.
async fn wait(
    operations: &mut Receiver<OperationId>,
    changed_operations: &mut BTreeSet<OperationId>,
    feed: &EventFeed,
) {
    match tokio::time::timeout(POLL_INTERVAL, operations.recv()).await {
        Ok(Ok(id)) => {
            changed_operations.insert(id);
            // Operations that change quickly are sent a few times per second.
            tokio::time::sleep(POLL_INTERVAL / 4).await;
        }
        Ok(Err(RecvError::Closed)) => tokio::time::sleep(POLL_INTERVAL).await,
        Ok(Err(RecvError::Lagged(_))) => feed.reset_clients(),
        Err(_) => {}
    }
}

/// Adds the objects of all change notes after `seq` to `dirty`, and advances `seq`.
async fn read_changes(shared: &ApiState, seq: &mut i64, dirty: &mut Dirty) -> Result<()> {
    let mut conn = shared.app.store.read().await?;
    if changes::head(&mut conn).await? == *seq {
        return Ok(());
    }
    loop {
        let batch = changes::since(&mut conn, *seq, BATCH).await?;
        let Some(last) = batch.last() else { return Ok(()) };
        *seq = last.seq;
        dirty.extend(batch.into_iter().map(|c| (c.noun, c.id, c.project)));
    }
}

/// Whether no client has been connected for [`LINGER`]. It keeps `idle_since` up to date.
fn is_idle_too_long(feed: &EventFeed, idle_since: &mut Option<Instant>) -> bool {
    if feed.listeners() > 0 {
        *idle_since = None;
        return false;
    }
    idle_since.get_or_insert_with(Instant::now).elapsed() > LINGER
}

/// Starts the task that follows changes. It ends with the server.
pub fn start(shared: &ApiState) {
    tokio::spawn(run(shared.clone()));
}

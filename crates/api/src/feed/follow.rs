//! The task behind the event stream: it watches for changed objects and renders them.

use crate::{
    feed::{EventFeed, objects},
    shared::ApiState,
};
use mainstay_model::{OperationId, ProjectId, Result};
use mainstay_store::changes;
use std::{collections::BTreeSet, time::Duration};
use tokio::{
    sync::broadcast::error::{RecvError, TryRecvError},
    time::Instant,
};

/// Interval for reading change notes.
const LOOK: Duration = Duration::from_millis(250);
/// How long the task continues without clients: enough to reload a page or change networks.
const LINGER: Duration = Duration::from_secs(60);
/// Number of change notes read at once.
const BATCH: i64 = 500;

type Dirty = BTreeSet<(String, String, String)>;

pub(crate) async fn run(s: ApiState) {
    let shutdown = s.shutdown.clone();
    let _ = shutdown
        .run_until_cancelled(async {
            loop {
                listen(&s).await
            }
        })
        .await;
}

/// Runs from the first client until the last one has been gone for some time.
async fn listen(s: &ApiState) {
    s.feed.heard.notified().await;
    let Ok(mut seq) = newest(s).await else { return tokio::time::sleep(LOOK).await };
    let mut operations = s.app.runner.subscribe();
    let mut observed = s.app.probe_changes.subscribe();
    let mut alone_since = None;
    let mut moved: BTreeSet<OperationId> = BTreeSet::new();
    s.feed.following.send_replace(true);
    while !is_over(&s.feed, &mut alone_since) {
        let mut dirty = Dirty::new();
        if let Err(e) = noted(s, &mut seq, &mut dirty).await {
            tracing::debug!("what changed could not be read: {e}");
        }
        loop {
            match operations.try_recv() {
                Ok(id) => drop(moved.insert(id)),
                Err(TryRecvError::Lagged(_)) => {}
                Err(_) => break,
            }
        }
        if let Ok(running) = s.app.runner.list(objects::active(), None, 500).await {
            moved.extend(running.items.into_iter().map(|v| v.id));
        }
        while let Ok((cluster, project)) = observed.try_recv() {
            dirty.insert(("cluster".into(), cluster.to_string(), project.to_string()));
        }
        for id in std::mem::take(&mut moved) {
            objects::operation(s, &id).await;
        }
        for (noun, id, project) in dirty {
            if let Some(project) = ProjectId::parse(&project) {
                objects::tell(s, &noun, &id, &project).await;
            }
        }
        wait(&mut operations, &mut moved).await;
    }
    s.feed.following.send_replace(false);
    s.feed.forget();
}

async fn newest(s: &ApiState) -> Result<i64> {
    changes::head(&mut *s.app.store.read().await?).await
}

/// A changed operation is sent immediately, everything else at the next interval.
async fn wait(
    operations: &mut tokio::sync::broadcast::Receiver<OperationId>,
    moved: &mut BTreeSet<OperationId>,
) {
    match tokio::time::timeout(LOOK, operations.recv()).await {
        Ok(Ok(id)) => {
            moved.insert(id);
            // Operations that change quickly are sent a few times per second.
            tokio::time::sleep(LOOK / 4).await;
        }
        Ok(Err(RecvError::Closed)) => tokio::time::sleep(LOOK).await,
        Ok(Err(RecvError::Lagged(_))) | Err(_) => {}
    }
}

async fn noted(s: &ApiState, seq: &mut i64, dirty: &mut Dirty) -> Result<()> {
    let mut conn = s.app.store.read().await?;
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

fn is_over(feed: &EventFeed, alone_since: &mut Option<Instant>) -> bool {
    if feed.listeners() > 0 {
        *alone_since = None;
        return false;
    }
    alone_since.get_or_insert_with(Instant::now).elapsed() > LINGER
}

/// Starts the task that follows changes. It ends with the server.
pub fn start(shared: &ApiState) {
    tokio::spawn(run(shared.clone()));
}

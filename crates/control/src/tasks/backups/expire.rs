//! Applies retention: deletions are announced, can be cancelled for three days, and are then
//! carried out.
//!
//! Runs every hour and soon after a backup has ended. In doubt, nothing is deleted: if the clock
//! jumped, if a storage does not respond or differs from the list of backups, or if unusually many
//! backups would be deleted at once. The reason is shown as a warning of the cluster.

use crate::{
    App, app::task_results::note_failure, plan::backups::retention::Clock,
    requests::backups::retention::sweep, tasks::supervisor::run_supervised,
};
use mainstay_model::{ClusterId, Result, Time};
use mainstay_store::{self as store, retention::Notes};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "expire";
const PERIOD: Duration = Duration::from_secs(3600);
/// The delay of the first run, as the agent needs a moment after a start.
const START_DELAY: Duration = Duration::from_secs(60);
/// Several backups often end together, and the transaction that woke this task has to be committed
/// first.
const WAKE_DELAY: Duration = Duration::from_secs(2);

pub async fn run(app: Arc<App>, shutdown: CancellationToken) {
    let mut hourly = tokio::time::interval_at(tokio::time::Instant::now() + START_DELAY, PERIOD);
    hourly.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = hourly.tick() => run_supervised(&app, NAME, all(&app)).await,
            () = app.retention_due.wakeup.notified() => {
                if shutdown.run_until_cancelled(tokio::time::sleep(WAKE_DELAY)).await.is_none() {
                    return;
                }
                run_supervised(&app, NAME, apply_to(&app, app.retention_due.take())).await.map(drop)
            }
        };
    }
}

/// Applies retention to all clusters that may have something to delete, and to the recycle bin.
pub async fn all(app: &App) -> Result<()> {
    let clock = apply_to(app, clusters_to_check(app).await?).await?;
    sweep::empty_bin(app, clock).await
}

/// Only time and new backups can make a backup expire, and a new backup triggers a check of its
/// cluster. So this returns clusters with something that has expired, clusters with warnings, and
/// once a day all clusters.
async fn clusters_to_check(app: &App) -> Result<BTreeSet<ClusterId>> {
    let now = app.now();
    let mut conn = app.store.read().await?;
    let mut clusters = store::backups::clusters_with_expired(&mut conn, now).await?;
    let notes: HashMap<ClusterId, Notes> =
        store::retention::all_notes(&mut conn).await?.into_iter().collect();
    let can_be_skipped = |id: &ClusterId| {
        notes
            .get(id)
            .is_some_and(|n| n.warnings.is_empty() && !sweep::is_storage_comparison_due(n, now))
    };
    clusters.extend(
        store::retention::clusters(&mut conn).await?.into_iter().filter(|id| !can_be_skipped(id)),
    );
    Ok(clusters)
}

/// Applies retention to these clusters, and returns the clock reading that it used. An error in one
/// cluster does not affect the others.
async fn apply_to(app: &App, clusters: BTreeSet<ClusterId>) -> Result<Clock> {
    let clock = record_run_time(app).await?;
    for cluster in &clusters {
        let is_confirmed = false;
        if let Err(e) = sweep::run(app, cluster, clock, is_confirmed).await {
            tracing::warn!(
                inside = e.internal_detail,
                "retention did not run for cluster {cluster}: {e}"
            );
            note_failure(e.context(format!("cluster {cluster}")));
        }
    }
    Ok(clock)
}

const LAST_RUN_KEY: &str = "retention/last_look";

/// Stores the time of this run. Returns it with that of the previous run, so that a jump of the
/// clock shows.
async fn record_run_time(app: &App) -> Result<Clock> {
    let mut tx = app.store.begin_write().await?;
    let last = store::kv::get(&mut tx, LAST_RUN_KEY).await?.as_deref().and_then(Time::parse);
    let now = app.now();
    store::kv::put(&mut tx, LAST_RUN_KEY, &now.to_string()).await?;
    store::commit(tx).await?;
    Ok(Clock { now, last })
}

//! Background tasks. Each compares the wanted state with the actual one and corrects the difference, with an operation
//! if that takes more than one step. All can safely run at any time.

pub mod archive_wal;
pub mod bring_back;
pub mod check_storages;
pub mod deliver;
pub mod drill;
pub mod etcd;
pub mod expire;
pub mod fail_over;
pub mod health;
pub mod hosts;
pub mod keep_running;
pub mod leaders;
pub mod limits;
pub mod lock;
pub mod measure;
pub mod observe;
pub mod overdue;
pub mod pooling;
pub mod recovery_keys;
pub mod refresh;
pub mod retry_copies;
pub mod schedule;
pub mod scrub;
pub mod self_backup;
pub mod settings;
pub mod tested;
pub mod tidy;
pub mod undeletable;
pub mod upgrade;

use crate::{App, plan::metrics, requests::people};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Starts all tasks. They end with `shutdown`. They have threads of their own: going through thousands of clusters takes long
/// enough to delay requests, and the leases of this host's nodes.
pub fn start(app: &Arc<App>, shutdown: &CancellationToken) -> std::io::Result<()> {
    let threads = tokio::runtime::Builder::new_multi_thread().worker_threads(2).thread_name("tasks").enable_all().build()?;
    // They last as long as the process, as others go on using the connections that were opened there.
    let _entered = Box::leak(Box::new(threads)).enter();
    spawn_all(app, shutdown);
    Ok(())
}

fn spawn_all(app: &Arc<App>, shutdown: &CancellationToken) {
    tokio::spawn(keep_running::run(app.clone(), shutdown.clone()));
    tokio::spawn(every(Duration::from_secs(1), shutdown.clone(), app.clone(), |app| async move { fail_over::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(1), shutdown.clone(), app.clone(), |app| async move { hosts::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(1), shutdown.clone(), app.clone(), |app| async move { failover(&app).await }));
    tokio::spawn(every(Duration::from_secs(2), shutdown.clone(), app.clone(), |app| async move { bring_back::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(3), shutdown.clone(), app.clone(), |app| async move { pooling::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(10), shutdown.clone(), app.clone(), |app| async move { limits::all(&app).await }));
    tokio::spawn(expire::run(app.clone(), shutdown.clone()));
    tokio::spawn(deliver::run(app.clone(), shutdown.clone()));
    tokio::spawn(self_backup::run(app.clone(), shutdown.clone()));
    tokio::spawn(every(Duration::from_secs(3600), shutdown.clone(), app.clone(), |app| async move { recovery_keys::all(&app).await }));
    tokio::spawn(schedule::run(app.clone(), shutdown.clone()));
    tokio::spawn(every(Duration::from_secs(3), shutdown.clone(), app.clone(), |app| async move { observe::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(3), shutdown.clone(), app.clone(), |app| async move { settings::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(60), shutdown.clone(), app.clone(), |app| async move { upgrade::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(60), shutdown.clone(), app.clone(), |app| async move { refresh::all(&app).await }));
    let often = Duration::from_secs(metrics::STEP_SECONDS.unsigned_abs());
    tokio::spawn(every(often, shutdown.clone(), app.clone(), |app| async move { measure::all(&app).await }));
    let often = Duration::from_secs(app.options.log_seconds.max(1));
    tokio::spawn(every(often, shutdown.clone(), app.clone(), |app| async move { archive_wal::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(600), shutdown.clone(), app.clone(), |app| async move { archive_wal::expire(&app).await }));
    tokio::spawn(every(Duration::from_secs(600), shutdown.clone(), app.clone(), |app| async move { tidy::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(600), shutdown.clone(), app.clone(), |app| async move { tidy::upgrades(&app).await }));
    tokio::spawn(every(Duration::from_secs(3600), shutdown.clone(), app.clone(), |app| async move { undeletable::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(3600), shutdown.clone(), app.clone(), |app| async move { scrub::all(&app).await }));
    tokio::spawn(drill::run(app.clone(), shutdown.clone()));
    tokio::spawn(every(Duration::from_secs(600), shutdown.clone(), app.clone(), |app| async move { check_storages::all(&app).await }));
    tokio::spawn(every(retry_copies::period(app), shutdown.clone(), app.clone(), |app| async move { retry_copies::all(&app).await }));
    let often = Duration::from_secs(app.options.health_seconds.max(1));
    tokio::spawn(every(often, shutdown.clone(), app.clone(), |app| async move { health::all(&app).await }));
    tokio::spawn(overdue::run(app.clone(), shutdown.clone()));
    tokio::spawn(every(Duration::from_secs(15), shutdown.clone(), app.clone(), |app| async move { lock::newest(&app).await }));
    tokio::spawn(every(Duration::from_secs(600), shutdown.clone(), app.clone(), |app| async move { lock::all(&app).await }));
    tokio::spawn(every(Duration::from_secs(3600), shutdown.clone(), app.clone(), |app| async move { deliver::forget(&app).await }));
    let people = |app: Arc<App>| async move { people::forget(&app).await };
    tokio::spawn(every(Duration::from_secs(3600), shutdown.clone(), app.clone(), people));
}

/// One after the other, so that nothing that was read in one life of etcd is taken for the next.
async fn failover(app: &App) -> mainstay_model::Result<()> {
    let etcd = etcd::all(app).await;
    leaders::all(app).await.and(etcd)
}

/// An error is logged, and the task runs again after the next period.
async fn every<F, R>(period: Duration, shutdown: CancellationToken, app: Arc<App>, activate: F)
where
    F: Fn(Arc<App>) -> R,
    R: Future<Output = mainstay_model::Result<()>>,
{
    let mut tick = tokio::time::interval(period);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = tick.tick() => if let Err(e) = activate(app.clone()).await {
                tracing::warn!(inside = e.inside, "a background task failed and will be retried: {e}");
            },
        }
    }
}

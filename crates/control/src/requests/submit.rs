//! Submits operations on a cluster that may have changed since it was read.
//!
//! Automatic work is a backup or a verification that Mainstay or a schedule has started. A user's
//! request waits a little for it, instead of failing on its lock.

use crate::{
    Actor, App,
    ops::{
        backups::{back_up::BackUp, back_up_with_stop::BackUpWithStop, verify::Verify},
        clusters::delete::cluster::DeleteCluster,
        submit,
    },
    services::{
        backups::histories::FirstBackup,
        clusters::{
            self,
            data_loss::{self, Disruption, Scope},
        },
        nodes::multi_primary,
    },
};
use mainstay_model::{Error, NodeId, OperationId, Result, cluster::Cluster};
use mainstay_operations::{ExecutionStatus, LockMode, Operation, Submission};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a request waits for a backup or a verification that Mainstay started by itself. A new
/// cluster gets its first backup some seconds after it was created, which is when people add nodes
/// and change settings.
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);

/// Submits an operation on the cluster. Fails if the cluster was changed since it was read.
pub(crate) async fn submit<O: Operation>(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &O::State,
) -> Result<OperationId> {
    submit_and_redirect::<O>(app, by, cluster, state, None).await
}

/// Fails if a stop of the cluster's servers would lose volatile data, unless the caller allows that.
pub(crate) async fn guard_stop(app: &App, by: &Actor, cluster: &Cluster) -> Result<()> {
    data_loss::guard(app, cluster, Disruption::Stop, Scope::Cluster, by.allows_data_loss).await
}

/// Like [`submit`], and clients are sent to the node `to` from then on, if there is one. A refused
/// request must not change that: the operation that is running may copy the data of the node that
/// clients are sent to.
pub(crate) async fn submit_and_redirect<O: Operation>(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &O::State,
    to: Option<&NodeId>,
) -> Result<OperationId> {
    retry_during_automatic_work(app, || submit_once::<O>(app, by, cluster, state, O::LOCK, to))
        .await
}

/// Submits an operation that locks a backup. One that Mainstay starts by itself does not wait for
/// the lock, as its task tries again.
pub(crate) async fn on_backup(app: &App, submit: Submission) -> Result<OperationId> {
    if submit.requested_by == Actor::mainstay().name {
        return app.runner.submit(submit).await;
    }
    retry_during_automatic_work(app, || app.runner.submit(submit.clone())).await
}

/// Calls `submit`, and repeats it for a while if automatic work locks the cluster or the backup. If
/// the request is still refused because of a cluster's first backup, that backup is cancelled once,
/// and the wait starts again. A dry run does not wait.
pub(crate) async fn retry_during_automatic_work<T, F: Future<Output = Result<T>>>(
    app: &App,
    submit: impl Fn() -> F,
) -> Result<T> {
    if mainstay_store::dry_run::is_active() {
        return submit().await;
    }
    let mut deadline = Instant::now() + LOCK_TIMEOUT;
    let mut has_cancelled = false;
    loop {
        match submit().await {
            Err(refused)
                if Instant::now() < deadline
                    && is_locked_by_automatic_work(app, &refused).await =>
            {
                sleep(LOCK_TIMEOUT / 100).await
            }
            Err(refused) if !has_cancelled && cancel_first_backup(app, &refused).await? => {
                has_cancelled = true;
                deadline = Instant::now() + LOCK_TIMEOUT;
            }
            done => return done,
        }
    }
}

/// Like [`submit`], but without waiting for the lock, and with another lock mode than usual.
pub(crate) async fn submit_with_lock<O: Operation>(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &O::State,
    lock: LockMode,
) -> Result<OperationId> {
    submit_once::<O>(app, by, cluster, state, lock, None).await
}

/// Submits the operation in one transaction with the check that the cluster is unchanged, and with
/// the redirection of clients to `to`. An attached cluster allows no operation but its deletion.
async fn submit_once<O: Operation>(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &O::State,
    lock: LockMode,
    to: Option<&NodeId>,
) -> Result<OperationId> {
    if O::KIND != DeleteCluster::KIND {
        clusters::require_managed(cluster)?;
    }
    let submit = submit::submission::<O>(state, Some(submit::subject(cluster)), lock, &by.name)?;
    app.runner.check(&submit).await?;
    let mut tx = app.store.begin_write().await?;
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    clusters::require_unchanged(&mut tx, cluster).await?;
    if let Some(node) = to {
        multi_primary::direct_clients_to(&mut tx, &cluster.id, node).await?;
    }
    mainstay_store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}

/// Whether the cluster is locked by a running backup or verification that nobody requested.
async fn is_locked_by_automatic_work(app: &App, refused: &Error) -> bool {
    let Some(holder) = refused.operation.as_deref().and_then(OperationId::parse) else {
        return false;
    };
    let Ok(holder) = app.runner.get(&holder).await else { return false };
    let is_automatic = holder.requested_by == Actor::mainstay().name
        || holder.requested_by.starts_with("schedule ");
    [BackUp::KIND, BackUpWithStop::KIND, Verify::KIND].contains(&holder.kind.as_str())
        && is_automatic
        && holder.status != ExecutionStatus::Stuck
}

/// Cancels the operation that caused the refusal if it is the first backup after a restore, and
/// returns whether it did. That backup must not keep a user from undoing the restore for hours, and
/// is made again later.
async fn cancel_first_backup(app: &App, refused: &Error) -> Result<bool> {
    let Some(holder) = refused.operation.as_deref().and_then(OperationId::parse) else {
        return Ok(false);
    };
    let is_first = FirstBackup::is_made_by(&mut *app.store.read().await?, &holder).await?;
    Ok(is_first && app.runner.cancel(&holder, &Actor::mainstay().name).await.is_ok())
}

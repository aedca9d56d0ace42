//! Verifies the copies that started from reflinks of their source, one at a time, as each reads all
//! its data. Damage raises an alert for the copy and for its source, which share the disk blocks.

use crate::{
    App,
    services::{
        backups,
        clusters::topology::{self, cached_clusters},
        monitoring::alerts,
        restores::copy_verification,
    },
};
use mainstay_model::{
    ActionKind, BackupId, ClusterId, Error, ErrorCode, Message, OptionalExtension, Result, Time,
    alert::{AlertCondition, AlertKind},
    cluster::{Cluster, ClusterStatus},
    cluster_copy::{CopyVerification, VerificationState},
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::{ReferenceBackup, VerifyClone};
use mainstay_store as store;
use std::collections::HashMap;

const RETRY_SECONDS: i64 = 20;

/// When each verification that could not run is tried again.
pub(crate) type Retries = HashMap<ClusterId, Time>;

pub(crate) async fn all(app: &App, retries: &mut Retries) -> Result<()> {
    let now = app.now();
    retries.retain(|_, at| *at > now);
    let mut due_clusters = vec![];
    for cluster in cached_clusters(app).await?.clusters() {
        if unfinished_verification(cluster).is_some() && !retries.contains_key(&cluster.id) {
            due_clusters.push(cluster.id.clone());
        }
    }
    for id in due_clusters {
        if let Err(e) = verify(app, &id).await {
            tracing::warn!(cluster = %id, inside = e.internal_detail, "the copy could not be verified, which is tried again: {e}");
            retries.insert(id.clone(), app.now().plus_seconds(RETRY_SECONDS));
            record(app, &id, Some(VerificationState::Interrupted { reason: e.message })).await?;
        }
    }
    Ok(())
}

/// Returns the copy's verification if it has data and no verdict yet. A copy that is stopped or
/// being deleted is verified too: its final backup waits for that.
fn unfinished_verification(cluster: &Cluster) -> Option<&CopyVerification> {
    let has_data = cluster.phase != Some(ClusterStatus::Creating) && cluster.deleted_at.is_none();
    cluster.pending_verification().filter(|verification| {
        has_data && !matches!(verification.state, VerificationState::Damaged { .. })
    })
}

async fn verify(app: &App, id: &ClusterId) -> Result<()> {
    // The copy may have been refreshed or deleted while others were verified.
    let Some(topology) = topology::load(app, id).await.optional()? else { return Ok(()) };
    let Some(verification) = unfinished_verification(&topology.cluster) else { return Ok(()) };
    if verification.state != VerificationState::Pending {
        record(app, id, Some(VerificationState::Pending)).await?;
    }
    let reference = reference_backup(app, &verification.backup).await?;
    let verb = VerifyClone { plan: topology.primary_plan()?, reference };
    let damage = app.agent.call(&verb).await?;
    record(app, id, damage.map(|damage| VerificationState::Damaged { damage })).await
}

/// Returns the backup with which the data is compared. Fails if it cannot be used, and the data
/// then stays unverified: without a backup, a page of zeros would pass.
async fn reference_backup(app: &App, id: &BackupId) -> Result<ReferenceBackup> {
    let missing = || {
        let message = format!(
            "backup {id}, with which the data is compared, has been deleted or has failed; undelete the backup, or refresh the copy"
        );
        Error::conflict(ErrorCode::NotRestorable, message)
    };
    let backup = app.backup(id).await.optional()?;
    let backup = backup.filter(|backup| backup.is_restorable()).ok_or_else(missing)?;
    let copy = copy_verification::comparable_copy(&backup).ok_or_else(missing)?;
    let run = backup.metadata.as_ref().and_then(|metadata| metadata.incremental.as_ref());
    let began_at = run.ok_or_else(missing)?.began_at;
    let (repository, snapshot) = backups::good_copy(app, &backup, Some(&copy.storage)).await?;
    Ok(ReferenceBackup { repository, snapshot, began_at })
}

/// Stores the state; `None` means that the data is verified. Nothing changes if a refresh has
/// replaced the data meanwhile.
async fn record(app: &App, id: &ClusterId, state: Option<VerificationState>) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let Some(mut cluster) = store::clusters::get(&mut tx, id).await.optional()? else {
        return Ok(());
    };
    let Some(before) = cluster.pending_verification().cloned() else { return Ok(()) };
    if let Some(VerificationState::Damaged { damage }) = &state {
        raise_alerts(&mut tx, app.now(), &cluster, &before, damage).await?;
    }
    if let Some(copy) = &mut cluster.setup.copy {
        copy.verification = state.map(|state| CopyVerification { state, ..before });
    }
    store::clusters::update(&mut tx, &cluster).await?;
    store::commit(tx).await
}

/// Raises an alert for each node of the copy, and for the node that it was cloned from. They stay
/// until they are acknowledged, so the source's alert outlives the copy.
async fn raise_alerts(
    tx: &mut Tx,
    now: Time,
    copy: &Cluster,
    verification: &CopyVerification,
    damage: &str,
) -> Result<()> {
    const KIND: AlertKind = AlertKind::DataDamaged;
    let name = &copy.name;
    for node in store::nodes::of_cluster(tx, &copy.id).await? {
        let refresh = ActionKind::RefreshCopy.on(name);
        let message = format!(
            "the copy {name} started from damaged data of its source: {damage}. Replace its \
             data with {refresh} or delete it, and acknowledge this alert"
        );
        let message = Message::new(message, [refresh]);
        alerts::raise(tx, now, &AlertCondition::for_node(copy, &node, KIND, message)).await?;
    }
    let Some(node) = store::nodes::get(tx, &verification.source_node).await.optional()? else {
        return Ok(());
    };
    let source = store::clusters::get(tx, &node.cluster).await?;
    let message = format!(
        "the copy {name} has found damage in the files of node {} of cluster {}: {damage}. \
         Rebuild the node from another one, or restore the damaged tables from a backup. Check the \
         disk and the memory of the host, and acknowledge this alert",
        node.name, source.name
    );
    alerts::raise(tx, now, &AlertCondition::for_node(&source, &node, KIND, message)).await
}

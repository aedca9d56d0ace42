//! Keeps the WAL archives of clusters with point-in-time recovery up to date.
//!
//! The primary's host collects WAL in a *spool* directory. Each upload is a *part*, and a *chain*
//! is a sequence of parts without a gap. The newest part grows: it is replaced by a longer one
//! until it is final, and the replaced ones (`garbage`) are deleted with the next upload. A *base*
//! is a backup from which a chain can be replayed.

use crate::{
    App,
    app::task_results::note_failure,
    ops::{
        backups::{child_backup, restore_test::Drill},
        nodes::shards::SLOT_MOVING_OPERATIONS,
        restores::{
            extract::Extract, missing_rows::AddMissingRows, open_backup::OpenBackup,
            undo_change::UndoChange, undo_drop::UndoDrop,
        },
    },
    plan::backups::pitr::{awaits_first_base, base_to_copy, lacks_base, suspicious_base},
    requests::backups::pitr,
    services::{
        backups::{
            cluster_storages, copy_queue,
            histories::FirstBackup,
            last_writes::LastWrites,
            offsite, spool_limit, wal_archiver,
            wal_catalogue::{self, WalCatalogue, close_chain},
        },
        clusters::topology::{self, cached_clusters},
        nodes::unverified,
        storages::{repositories, undeletable},
    },
    tasks::supervisor::catch_panic,
};
use mainstay_drivers::storage::{SnapshotLabel, WAL_KIND};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, OptionalExtension, Result, StorageId, Time,
    backup::BackupStatus,
    cluster::{Cluster, ClusterStatus, DesiredState},
    node::WalPosition,
    wal::{
        ArchiveFailure, PitrConfig, SupersededPart, WalArchiveState, WalChain, WalPart, WalProgress,
    },
};
use mainstay_operations::{Operation, OperationFilter};
use mainstay_rpc::verbs::{DeleteSnapshots, SpoolStatus, StoreWalPart};
use mainstay_store as store;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

pub(crate) const NAME: &str = "archive_wal";
/// How long after a base backup was started it may be requested again.
const BASE_RETRY_SECONDS: i64 = 120;
/// How long one round waits for the last uploads of a chain. The next round tries again.
const LAST_UPLOAD_WAIT: Duration = Duration::from_secs(5);

/// Whether any cluster has an active operation that may replay WAL into a temporary instance. Such
/// operations have no row among the restores.
async fn has_temporary_restore(app: &App) -> Result<bool> {
    for kind in [
        Drill::KIND,
        Extract::KIND,
        AddMissingRows::KIND,
        OpenBackup::KIND,
        UndoChange::KIND,
        UndoDrop::KIND,
    ] {
        let active = OperationFilter {
            kind: Some(kind.into()),
            active_only: true,
            ..OperationFilter::default()
        };
        if !app.runner.list(active, None, 1).await?.items.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Updates the archive of every cluster that has one, or had one until now. An error in one cluster
/// does not affect the others.
pub async fn all(app: &Arc<App>) -> Result<()> {
    update_clusters(app, clusters_with_archive(app).await?).await;
    Ok(())
}

/// Begins the archives of clusters that are new, or whose data was just replaced, without waiting
/// for the next round. Writes before the base backup are in no recovery window.
pub async fn begin_new_chains(app: &Arc<App>) -> Result<()> {
    let mut clusters = BTreeSet::new();
    let due = FirstBackup::clusters(&mut *app.store.read().await?).await?;
    for id in due {
        let has_pitr = find_cluster(app, &id).await?.is_some_and(|cluster| cluster.pitr.is_some());
        if has_pitr && app.wal_archive_state(&id).await?.is_none_or(|state| state.chain.is_none()) {
            clusters.insert(id);
        }
    }
    update_clusters(app, clusters).await;
    Ok(())
}

async fn update_clusters(app: &Arc<App>, clusters: BTreeSet<ClusterId>) {
    futures::future::join_all(clusters.iter().map(|cluster| async move {
        if let Err(e) = update_cluster(app, cluster).await {
            tracing::warn!(
                inside = e.internal_detail,
                "WAL archiving of cluster {cluster} could not be checked and will be retried: {e}"
            );
        }
    }))
    .await;
}

/// Returns the clusters with WAL archiving, and those that still have an archive.
async fn clusters_with_archive(app: &App) -> Result<BTreeSet<ClusterId>> {
    let mut clusters: BTreeSet<ClusterId> =
        store::wal::archiving_clusters(&mut *app.store.read().await?).await?.into_iter().collect();
    clusters.extend(
        cached_clusters(app).await?.clusters().filter(|c| c.pitr.is_some()).map(|c| c.id.clone()),
    );
    Ok(clusters)
}

/// Deletes parts that no restore needs any more.
pub async fn expire_parts(app: &App) -> Result<()> {
    for id in store::wal::clusters_with_parts(&mut *app.store.read().await?).await? {
        let Some(cluster) = find_cluster(app, &id).await? else { continue };
        if let Err(e) = pitr::delete_expired_wal(app, &cluster).await {
            tracing::warn!(
                inside = e.internal_detail,
                "expired parts of the WAL archive of {} could not be deleted, retrying later: {e}",
                cluster.name
            );
            note_failure(e.context(format!("cluster {}", cluster.name)));
        }
    }
    Ok(())
}

async fn find_cluster(app: &App, id: &ClusterId) -> Result<Option<Cluster>> {
    app.cluster(id).await.optional()
}

/// Does one round of archiving for the cluster: collects WAL, starts the uploads, and makes sure
/// that there is a base backup. Ends the archive if the cluster is deleted or no longer wants one.
async fn update_cluster(app: &Arc<App>, id: &ClusterId) -> Result<()> {
    let Some(cluster) = find_cluster(app, id).await?.filter(|c| c.deleted_at.is_none()) else {
        return stop_and_remove_state(app, id, vec![]).await;
    };
    let Some(config) = cluster.pitr.clone() else { return end_archive(app, &cluster).await };
    if cluster.desired_state == DesiredState::Stopped && cluster.phase.is_none() {
        return update_stopped(app, &cluster, &config).await;
    }
    // While the final backup is made, the last writes are still archived.
    if cluster.desired_state != DesiredState::Running
        || cluster.phase.is_some_and(|phase| phase != ClusterStatus::Deleting)
    {
        return Ok(());
    }
    if is_between_slot_moves(app, &cluster).await? {
        return Ok(());
    }
    let mut spool = wal_archiver::ensure_archiving(app, &cluster).await;
    if let Ok((chain, status)) = &spool
        && status.broken.is_some()
    {
        if !store_before_break(app, &cluster, &config, chain, status).await? {
            return Ok(());
        }
        // Writes are in no recovery window until the next chain has its base, so it begins at once.
        if status.at.is_some() {
            record_spool_status(app, &cluster, spool).await?;
            spool = wal_archiver::ensure_archiving(app, &cluster).await;
        }
    }
    let Some((chain, spool)) = record_spool_status(app, &cluster, spool).await? else {
        return Ok(());
    };
    if let (Some(at), bytes) = (spool.at, spool.position.bytes) {
        for storage in &config.storages {
            start_upload(app, &cluster, &chain, storage, &spool, WalProgress { bytes, at }).await?;
        }
    }
    ensure_base_backup(app, &cluster, &config).await
}

/// Whether a change of shards has ended the chain. The next one begins when all slots have moved.
async fn is_between_slot_moves(app: &App, cluster: &Cluster) -> Result<bool> {
    if !cluster.is_sharded()
        || app.wal_archive_state(&cluster.id).await?.is_some_and(|state| state.chain.is_some())
    {
        return Ok(false);
    }
    let holder = app.runner.lock_holder(cluster.id.as_str()).await?;
    Ok(holder.is_some_and(|holder| SLOT_MOVING_OPERATIONS.contains(&holder.kind.as_str())))
}

/// Stores the WAL of a chain that ends before a change that cannot be replayed. Returns whether the
/// chain may be closed, which empties the spool. That needs the WAL in every working storage, and
/// in at least one.
async fn store_before_break(
    app: &Arc<App>,
    cluster: &Cluster,
    config: &PitrConfig,
    chain: &WalChain,
    spool: &SpoolStatus,
) -> Result<bool> {
    let Some(at) = spool.at else { return Ok(true) };
    // An engine that logs whole seconds may name an earlier time than the last round has reached.
    let received = app.wal_archive_state(&cluster.id).await?.and_then(|archive| archive.received);
    let at = received.map_or(at, |received| received.at.max(at));
    let bytes = spool.position.bytes;
    for storage in &config.storages {
        start_upload(app, cluster, chain, storage, spool, WalProgress { bytes, at }).await?;
    }
    let deadline = tokio::time::Instant::now() + LAST_UPLOAD_WAIT;
    while app.wal_uploads.is_uploading(&cluster.id) && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let parts = app.wal_parts(&cluster.id).await?;
    let archive = app.wal_archive_state(&cluster.id).await?.unwrap_or_default();
    let has_all = |storage: &StorageId| {
        parts.iter().any(|p| p.storage == *storage && p.chain_id == chain.id && p.to >= bytes)
    };
    let is_failing = |storage: &StorageId| {
        archive.storages.get(storage).is_some_and(|state| state.last_error.is_some())
    };
    let is_waiting = config.storages.iter().any(|s| !has_all(s) && !is_failing(s));
    Ok(!is_waiting && config.storages.iter().any(has_all))
}

/// Stores the WAL that a storage did not take when the cluster was stopped. The spool still has it.
async fn update_stopped(app: &Arc<App>, cluster: &Cluster, config: &PitrConfig) -> Result<()> {
    let last_writes = LastWrites::load(&mut *app.store.read().await?, &cluster.id).await?;
    let Some(last_writes) = last_writes.filter(|last_writes| !last_writes.is_archived) else {
        return Ok(());
    };
    let Some(end) = &last_writes.wal else { return Ok(()) };
    let parts = app.wal_parts(&cluster.id).await?;
    let lacks = |storage: &&StorageId| {
        !parts.iter().any(|part| {
            part.storage == **storage && part.chain_id == end.chain.id && part.until >= end.until
        })
    };
    let lacking: Vec<&StorageId> = config.storages.iter().filter(lacks).collect();
    if lacking.is_empty() {
        ensure_base_backup(app, cluster, config).await?;
        // Without this mark, the WAL would be stored again after it has expired.
        let mut tx = app.store.begin_write().await?;
        if LastWrites::load(&mut tx, &cluster.id).await?.as_ref() == Some(&last_writes) {
            let archived = LastWrites { is_archived: true, ..last_writes.clone() };
            archived.save(&mut tx, &cluster.id).await?;
        }
        return store::commit(tx).await;
    }
    let spool = SpoolStatus {
        position: end.position.clone(),
        at: Some(end.until),
        broken: None,
        replicas_differ: false,
        spool_bytes: 0,
    };
    for storage in lacking {
        let reached = WalProgress { bytes: end.position.bytes, at: end.until };
        start_upload(app, cluster, &end.chain, storage, &spool, reached).await?;
    }
    Ok(())
}

/// Ends the archive of a cluster whose point-in-time recovery was turned off.
async fn end_archive(app: &App, cluster: &Cluster) -> Result<()> {
    if cluster.phase.is_some() {
        return Ok(());
    }
    let topology = topology::load(app, &cluster.id).await?;
    // A replica holds WAL until it gets the order to stop, so the archive's state stays until all
    // hosts answer.
    if topology.nodes.iter().any(|node| app.agent.is_unreachable(node.host.as_ref())) {
        return wal_archiver::stop_archiving(app, &cluster.id, topology.plans()?).await;
    }
    if let Err(e) = delete_replaced(app, cluster).await {
        tracing::warn!(
            inside = e.internal_detail,
            "a replaced part of the WAL archive of {} stays in its storage: {e}",
            cluster.name
        );
    }
    stop_and_remove_state(app, &cluster.id, topology.plans()?).await
}

/// Deletes the replaced parts of an archive that ends. A replaced part is deleted with the next
/// upload, and none follows the last.
async fn delete_replaced(app: &App, cluster: &Cluster) -> Result<()> {
    let archive = app.wal_archive_state(&cluster.id).await?.unwrap_or_default();
    if wal_catalogue::is_in_use(&mut *app.store.read().await?, &cluster.id).await? {
        return Ok(());
    }
    for (storage, storage_state) in archive.storages.into_iter().filter(|(_, storage_state)| {
        !storage_state.garbage.is_empty() && storage_state.last_error.is_none()
    }) {
        let Some(repository) = repositories::find_repository(app, cluster, &storage).await? else {
            continue;
        };
        let snapshots = storage_state.garbage.into_iter().map(|part| part.snapshot).collect();
        app.agent.call(&DeleteSnapshots { repository, snapshots, prune: false }).await?;
    }
    Ok(())
}

/// Stops archiving. The existing parts expire with their backups.
async fn stop_and_remove_state(
    app: &App,
    id: &ClusterId,
    nodes: Vec<mainstay_drivers::engine::NodePlan>,
) -> Result<()> {
    wal_archiver::stop_archiving(app, id, nodes).await?;
    let mut tx = app.store.begin_write().await?;
    // If archiving was enabled again in the meantime, the archive has a new chain.
    if store::clusters::get(&mut tx, id).await.optional()?.is_none_or(|c| c.pitr.is_none()) {
        store::wal::remove_archive_state(&mut tx, id).await?;
    }
    store::commit(tx).await
}

/// Records the result of `ensure_archiving`. Returns `None` if there is no WAL to upload now.
async fn record_spool_status(
    app: &App,
    cluster: &Cluster,
    spool: Result<(WalChain, SpoolStatus)>,
) -> Result<Option<(WalChain, SpoolStatus)>> {
    let now = app.now();
    let mut tx = app.store.begin_write().await?;
    let Some(mut archive) = store::wal::archive_state(&mut tx, &cluster.id).await? else {
        return Ok(None);
    };
    let before = archive.clone();
    let mut to_upload = None;
    match spool {
        Err(e) => set_failure(&mut archive.last_error, now, e.message),
        // The chain has ended in the meantime, so this status is out of date.
        Ok((chain, _)) if archive.chain.as_ref() != Some(&chain) => {}
        Ok((_, SpoolStatus { broken: Some(why), replicas_differ, .. })) => {
            tracing::warn!("the WAL archive of cluster {} has a gap: {why}", cluster.name);
            close_chain(&mut archive, now, &why);
            if replicas_differ {
                unverified::mark_own_values(&mut tx, &cluster.id, now, &why).await?;
            }
        }
        Ok((chain, spool)) => {
            match spool.at {
                Some(at) => {
                    archive.received = Some(WalProgress { bytes: spool.position.bytes, at });
                    archive.last_error = None;
                }
                None => set_failure(
                    &mut archive.last_error,
                    now,
                    "WAL archiving is behind or not connected".into(),
                ),
            }
            to_upload = Some((chain, spool));
        }
    }
    if archive != before {
        store::wal::put_archive_state(&mut tx, &cluster.id, &archive).await?;
        store::commit(tx).await?;
    }
    Ok(to_upload)
}

/// Sets the latest error, and keeps the time at which the failures began.
fn set_failure(slot: &mut Option<ArchiveFailure>, now: Time, sentence: String) {
    let since = slot.as_ref().map_or(now, |t| t.since);
    *slot = Some(ArchiveFailure { since, sentence });
}

/// Starts storing new WAL in this storage, in the background. Without new WAL, only the time is
/// updated.
async fn start_upload(
    app: &Arc<App>,
    cluster: &Cluster,
    chain: &WalChain,
    storage: &StorageId,
    spool: &SpoolStatus,
    reached: WalProgress,
) -> Result<()> {
    if !app.wal_uploads.try_begin(&cluster.id, storage) {
        return Ok(());
    }
    let app = app.clone();
    let cluster = cluster.clone();
    let chain = chain.clone();
    let storage = storage.clone();
    let spool = spool.clone();
    tokio::spawn(async move {
        let outcome = catch_panic(
            &app,
            NAME,
            upload_part(&app, &cluster, &chain, &storage, &spool, &reached),
        )
        .await;
        if let Err(e) = outcome {
            tracing::warn!(
                inside = e.internal_detail,
                "the WAL of {} could not be stored in storage {storage} and will be retried: {e}",
                cluster.name
            );
            if let Err(e) = set_storage_error(&app, &cluster.id, &storage, Some(e.message)).await {
                tracing::warn!(inside = e.internal_detail, "and that could not be recorded: {e}");
            }
            if spool.spool_bytes > app.options.wal_spool_bytes
                && let Err(e) = spool_limit::enforce(&app, &cluster.id).await
            {
                tracing::warn!(
                    inside = e.internal_detail,
                    "the WAL buffer of {} stays larger than its limit: {e}",
                    cluster.name
                );
            }
        }
        app.wal_uploads.end(&cluster.id, &storage);
    });
    Ok(())
}

/// Uploads the WAL up to `reached` as one part of the archive.
async fn upload_part(
    app: &App,
    cluster: &Cluster,
    chain: &WalChain,
    storage: &StorageId,
    spool: &SpoolStatus,
    reached: &WalProgress,
) -> Result<()> {
    let parts = app.wal_parts(&cluster.id).await?;
    let is_in_chain = |p: &&WalPart| &p.storage == storage && p.chain_id == chain.id;
    let (mut from, growing_part) = wal_archiver::next_part(&parts, storage, chain, app.now());
    // The spool still has the part that grows, so a damaged one is stored again.
    let is_undamaged = growing_part.is_none_or(|part| part.damage.is_none());
    let up_to_date_parts =
        parts.iter().filter(is_in_chain).filter(|p| p.to >= reached.bytes && is_undamaged);
    let newest_up_to_date = up_to_date_parts.max_by_key(|p| p.until);
    // The storage has all WAL, so only the time has moved on. Usually it is enough to record that.
    if let Some(last) = newest_up_to_date {
        if !offsite::needs_idle_uploads(app, cluster, storage).await? {
            return extend_part_time(app, cluster, last, reached.at).await;
        }
        // A stopped cluster uploads nothing later, so its time is stored at once.
        if cluster.desired_state == DesiredState::Running
            && reached.at.seconds_since(last.until) < offsite::IDLE_UPLOAD_SECONDS
        {
            return set_storage_error(app, &cluster.id, storage, None).await;
        }
        // The last segment is uploaded again with the new time, as a part cannot be empty.
        from = from.min(last.to.saturating_sub(1));
    }
    let (pending, garbage) = reserve_part_id(app, &cluster.id, storage, chain).await?;
    let label = SnapshotLabel {
        backup: pending.clone(),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.to_string(),
        kind: WAL_KIND.into(),
        description: format!("WAL archive, line {}", chain.id),
        created_at: app.now(),
    };
    let plan = topology::load(app, &cluster.id).await?.primary_plan()?;
    let repository = repositories::repository(app, cluster, storage).await?;
    let to = spool.position.clone();
    let removed = garbage.clone();
    let garbage = garbage.into_iter().map(|g| g.snapshot).collect();
    let verb = StoreWalPart {
        plan,
        chain: chain.id.clone(),
        repository,
        label,
        from,
        to,
        until: reached.at,
        garbage,
    };
    let host = app.wal_archive_state(&cluster.id).await?.and_then(|archive| archive.host);
    let stored = app.agent.on(host.as_ref()).call(&verb).await?;
    // Parts that could not be deleted are tried again with the next part.
    let (removed, refusal) =
        stored.superseded_deletion.clone().map_or((vec![], None), |done| (removed, done.refusal));
    let end = stored.to.clone();
    let known = growing_part.filter(|part| part.has_changes).map_or(0, |part| part.to);
    wal_archiver::record_changes(app, &cluster.id, chain, &stored, known).await?;
    let part = wal_archiver::new_part(app, cluster, chain, storage, &pending, stored);
    record_part(
        app,
        cluster,
        (&part, end),
        growing_part.filter(|g| g.from >= part.from),
        (&removed, refusal.as_deref()),
    )
    .await
}

/// Returns the ID of the part to upload (one whose reply was lost, or a new one), and the replaced
/// parts that can be deleted.
async fn reserve_part_id(
    app: &App,
    cluster: &ClusterId,
    storage: &StorageId,
    chain: &WalChain,
) -> Result<(BackupId, Vec<SupersededPart>)> {
    let mut tx = app.store.begin_write().await?;
    let mut archive = store::wal::archive_state(&mut tx, cluster).await?.unwrap_or_default();
    if archive.chain.as_ref() != Some(chain) {
        return Err(Error::conflict(
            ErrorCode::LineEnded,
            "the WAL archive was restarted in the meantime",
        ));
    }
    let in_use =
        wal_catalogue::is_in_use(&mut tx, cluster).await? || has_temporary_restore(app).await?;
    let storage_state = archive.storages.entry(storage.clone()).or_default();
    // A restore that is running may need the part that was replaced.
    let garbage = if in_use { vec![] } else { storage_state.garbage.clone() };
    if let Some(pending) = &storage_state.pending {
        return Ok((pending.clone(), garbage));
    }
    let id = BackupId::new();
    storage_state.pending = Some(id.clone());
    store::wal::put_archive_state(&mut tx, cluster, &archive).await?;
    store::commit(tx).await?;
    Ok((id, garbage))
}

/// Records the new part, which ends at `end`. The part that it has `replaced` is deleted with the
/// next upload. `removed` are the earlier replaced parts that this upload has deleted; if the
/// storage answered with a `refusal`, they are recorded as undeletable.
async fn record_part(
    app: &App,
    cluster: &Cluster,
    (part, end): (&WalPart, WalPosition),
    replaced: Option<&WalPart>,
    (removed, refusal): (&[SupersededPart], Option<&str>),
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    // Without a refusal, the loop does not run.
    for (old, why) in removed.iter().zip(refusal.iter().cycle()) {
        let deleted_part = WalPart {
            id: old.part.clone(),
            snapshot: old.snapshot.clone(),
            bytes: 0,
            ..part.clone()
        };
        store::undeletable_objects::put(
            &mut tx,
            &undeletable::wal_part_record(&deleted_part, cluster.name.as_str(), why, app.now()),
        )
        .await?;
    }
    let mut archive = store::wal::archive_state(&mut tx, &part.cluster).await?.unwrap_or_default();
    if archive.chain.as_ref().is_some_and(|chain| chain.id == part.chain_id)
        && archive.stored.as_ref().is_none_or(|last| last.bytes < end.bytes)
    {
        archive.stored = Some(end);
    }
    let parts = store::wal::parts(&mut tx, &part.cluster).await?;
    let earlier = parts.iter().filter(|p| p.storage == part.storage && p.chain_id == part.chain_id);
    if earlier.map(|p| p.to).max().is_none_or(|to| to < part.from) {
        // The window after a gap needs a new base backup, however recent the last one is. So does
        // the first window, if the storage failed until now.
        archive.base_asked_at = None;
    }
    let storage_state = archive.storages.entry(part.storage.clone()).or_default();
    storage_state.garbage.retain(|g| !removed.contains(g));
    storage_state.pending = None;
    storage_state.last_error = None;
    let mut part = part.clone();
    if let Some(old) = replaced {
        storage_state
            .garbage
            .push(SupersededPart { part: old.id.clone(), snapshot: old.snapshot.clone() });
        store::wal::remove_part(&mut tx, &old.id).await?;
        // It is as old as the first part that it replaced.
        part.stored_at = old.stored_at;
    }
    store::wal::put_part(&mut tx, &part).await?;
    store::wal::put_archive_state(&mut tx, &part.cluster, &archive).await?;
    store::commit(tx).await
}

/// Records that the part `last` has every write up to `at`, as there was no new WAL since.
async fn extend_part_time(app: &App, cluster: &Cluster, last: &WalPart, at: Time) -> Result<()> {
    if last.until < at {
        let mut tx = app.store.begin_write().await?;
        // It may have been locked, or found damaged, in the meantime.
        if let Some(fresh) =
            store::wal::parts(&mut tx, &cluster.id).await?.into_iter().find(|p| p.id == last.id)
        {
            store::wal::put_part(&mut tx, &WalPart { until: at, ..fresh }).await?;
        }
        store::commit(tx).await?;
    }
    set_storage_error(app, &cluster.id, &last.storage, None).await
}

/// Records the error of a storage's latest upload, or clears it.
async fn set_storage_error(
    app: &App,
    cluster: &ClusterId,
    storage: &StorageId,
    sentence: Option<String>,
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let Some(mut archive) = store::wal::archive_state(&mut tx, cluster).await? else {
        return Ok(());
    };
    let storage_state = archive.storages.entry(storage.clone()).or_default();
    let before = storage_state.last_error.clone();
    match sentence {
        None => storage_state.last_error = None,
        Some(sentence) => set_failure(&mut storage_state.last_error, app.now(), sentence),
    }
    if storage_state.last_error == before {
        return Ok(());
    }
    store::wal::put_archive_state(&mut tx, cluster, &archive).await?;
    store::commit(tx).await
}

// ---- base backups ----

/// Makes a base backup if there is none, copies it to off-site storages that have WAL without one,
/// and starts a restore test if the only one is suspicious.
async fn ensure_base_backup(app: &App, cluster: &Cluster, config: &PitrConfig) -> Result<()> {
    let catalogue = WalCatalogue::load(&mut *app.store.read().await?, &cluster.id).await?;
    if let Some(doubtful) = suspicious_base(&catalogue.bases, &catalogue.parts) {
        return super::restore_tests::test_now(app, doubtful).await;
    }
    // A storage that takes no WAL takes no backup either.
    let is_failing = |s: &StorageId| {
        catalogue
            .archive
            .as_ref()
            .and_then(|a| a.storages.get(s))
            .is_some_and(|p| p.last_error.is_some())
    };
    let chain = catalogue.archive.as_ref().and_then(|archive| archive.chain.as_ref());
    let is_first =
        chain.is_some_and(|chain| awaits_first_base(&catalogue.bases, &catalogue.parts, chain));
    let lacks = |s: &StorageId| {
        !is_failing(s)
            && (is_first || lacks_base(&catalogue.bases, &catalogue.parts, s) == Some(true))
    };
    let is_running = catalogue.bases.iter().any(|b| b.status == BackupStatus::Running);
    if is_running || !may_request_base(catalogue.archive.as_ref(), app.now()) {
        return Ok(());
    }
    let is_needed =
        cluster.desired_state == DesiredState::Running && config.storages.iter().any(lacks);
    let mut offsite_storages =
        cluster_storages::load_offsite_ids(&mut *app.store.read().await?, cluster).await?;
    offsite_storages.retain(|storage| config.storages.contains(storage) && !is_failing(storage));
    let to_copy: Vec<_> = offsite_storages
        .into_iter()
        .filter_map(|storage| {
            Some((base_to_copy(&catalogue.bases, &catalogue.parts, &storage)?, storage))
        })
        .collect();
    if !is_needed && to_copy.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    let Some(mut archive) = store::wal::archive_state(&mut tx, &cluster.id).await? else {
        return Ok(());
    };
    if !may_request_base(Some(&archive), app.now()) {
        return Ok(());
    }
    archive.base_asked_at = Some(app.now());
    store::wal::put_archive_state(&mut tx, &cluster.id, &archive).await?;
    if is_needed {
        child_backup::begin_for_pitr(app, &mut tx, cluster, config).await?;
    }
    for (base, storage) in to_copy {
        copy_queue::push(&mut tx, &base.id, &[storage]).await?;
    }
    store::commit(tx).await?;
    app.runner.wake();
    Ok(())
}

fn may_request_base(archive: Option<&WalArchiveState>, now: Time) -> bool {
    archive
        .is_some_and(|a| a.base_asked_at.is_none_or(|t| now >= t.plus_seconds(BASE_RETRY_SECONDS)))
}

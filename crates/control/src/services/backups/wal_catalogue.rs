//! Reads and updates the records of WAL archives, and chooses the WAL for a point-in-time restore.
//!
//! A *part* is one upload of WAL to a storage, and a *chain* is an uninterrupted sequence of parts.
//! A *base* is a backup from which a chain can be replayed.

use crate::{
    App,
    plan::{
        backups::{
            changes::reach,
            pitr::{self, RecoverySource},
        },
        storages::location,
    },
    services::{backups::changes, hosts::engines, storages::repositories},
};
use mainstay_drivers::wal_archive::DiscoveredWalPart;
use mainstay_model::{
    ClusterId, Error, ErrorCode, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, ObjectLock, Verification},
    change::StoredChange,
    wal::{WalArchiveState, WalChain, WalChainBreak, WalPart},
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::{ListSnapshots, WalReplay};
use mainstay_store as store;
use std::collections::BTreeSet;

/// How many interruptions are remembered for the user.
const MAX_BREAKS: usize = 10;
/// A restore to the end of a chain replays all of it. Otherwise an engine that logs whole seconds
/// would leave out the last writes.
const PAST_THE_END_SECONDS: i64 = 10;

/// Everything about one cluster that point-in-time recovery needs.
pub struct WalCatalogue {
    pub archive: Option<WalArchiveState>,
    pub parts: Vec<WalPart>,
    /// All backups of the cluster, usable as a base or not. Empty if the cluster has no archive.
    pub bases: Vec<Backup>,
}

impl WalCatalogue {
    pub async fn load(conn: &mut Tx, cluster: &ClusterId) -> Result<WalCatalogue> {
        let parts = store::wal::parts(conn, cluster).await?;
        let archive = store::wal::archive_state(conn, cluster).await?;
        // Without WAL, no backup can be a base.
        let has_no_wal = parts.is_empty() && archive.is_none();
        let bases =
            if has_no_wal { vec![] } else { store::backups::of_cluster(conn, cluster).await? };
        Ok(WalCatalogue { archive, parts, bases })
    }
}

/// Fails unless the engine supports point-in-time recovery.
pub(crate) async fn require_pitr(app: &App, engine: &str) -> Result<()> {
    let entry = engines::get(app, engine).await?;
    match entry.capabilities.iter().any(|c| c == "point_in_time") {
        true => Ok(()),
        false => {
            let why = format!(
                "{} does not support point-in-time recovery in this version; restore one of its backups instead",
                entry.title
            );
            Err(Error::conflict(ErrorCode::NoPointInTime, why))
        }
    }
}

// ---- chains ----

pub(crate) fn new_chain(now: Time) -> WalChain {
    WalChain { id: mainstay_model::BackupId::at(now).to_string(), started_at: now }
}

/// Ends the current chain, because the data has a new history. Archiving continues with a new
/// chain.
pub(crate) async fn end_chain(
    tx: &mut Tx,
    cluster: &ClusterId,
    now: Time,
    why: &str,
) -> Result<()> {
    let Some(mut archive) = store::wal::archive_state(tx, cluster).await? else { return Ok(()) };
    close_chain(&mut archive, now, why);
    store::wal::put_archive_state(tx, cluster, &archive).await
}

/// Like [`end_chain`], for a state that the caller saves. `why` is shown to users.
pub(crate) fn close_chain(archive: &mut WalArchiveState, now: Time, why: &str) {
    archive.chain = None;
    archive.received = None;
    archive.stored = None;
    archive.resuming = None;
    archive.base_asked_at = None;
    for state in archive.storages.values_mut() {
        state.pending = None;
    }
    archive.breaks.push(WalChainBreak { at: now, sentence: why.into() });
    let excess = archive.breaks.len().saturating_sub(MAX_BREAKS);
    archive.breaks.drain(..excess);
}

/// Records the part's lock, if the part still exists.
pub(crate) async fn record_lock(app: &App, part: &WalPart, lock: ObjectLock) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    if let Some(fresh) = store::wal::parts(&mut tx, &part.cluster)
        .await?
        .into_iter()
        .find(|p| p.id == part.id && p.snapshot == part.snapshot)
    {
        store::wal::put_part(&mut tx, &WalPart { lock: Some(lock), ..fresh }).await?;
    }
    store::commit(tx).await
}

// ---- restoring to a moment ----

/// Chooses the base backup and the parts for a restore to `until`, from the nearest storage that
/// still has all the parts. `named` is the base that the caller asks for, if any.
pub async fn choose_for_restore(
    app: &App,
    cluster: &ClusterId,
    named: Option<&Backup>,
    until: Time,
) -> Result<RecoverySource> {
    let mut conn = app.store.read().await?;
    let mut catalogue = WalCatalogue::load(&mut conn, cluster).await?;
    // The caller's verification counts, as it may come from `accept_unverified`.
    if let Some(named) = named {
        catalogue
            .bases
            .iter_mut()
            .filter(|base| base.id == named.id)
            .for_each(|base| base.verification = named.verification);
    }
    // A recovered backup may be of a cluster that is not here.
    let is_archiving = store::clusters::get(&mut conn, cluster)
        .await
        .optional()?
        .is_some_and(|c| c.pitr.is_some() && c.deleted_at.is_none());
    drop(conn);
    let chain = catalogue.archive.as_ref().and_then(|a| a.chain.as_ref()).filter(|_| is_archiving);
    // This first choice, from all storages together, only finds the right error for the user.
    let chosen =
        pitr::choose_source(&catalogue.bases, &catalogue.parts, named, chain, until, app.now());
    if catalogue.parts.is_empty() && chosen.is_err() {
        let engine = app.cluster(cluster).await?.engine;
        require_pitr(app, &engine).await?;
    }
    if is_archiving && chosen.as_ref().is_err_and(|e| e.code == ErrorCode::NoWindow) {
        let next = pitr::describe_pending_window(&catalogue.bases, &catalogue.parts, chain);
        let next = next.map(|next| format!("; {next}")).unwrap_or_default();
        let why = format!(
            "{until} cannot be restored: point-in-time recovery is on, but no good backup from \
             before that time has a WAL archive that continues it{next}"
        );
        return Err(Error::invalid("until", why).with_code(ErrorCode::NoWindow));
    }
    chosen?;
    let mut failure = None;
    for storage in nearest_first(app, &catalogue.parts).await? {
        let parts_in_storage: Vec<WalPart> =
            catalogue.parts.iter().filter(|part| part.storage == storage).cloned().collect();
        let Ok(chosen) = pitr::choose_source(
            &catalogue.bases,
            &parts_in_storage,
            named,
            chain,
            until,
            app.now(),
        ) else {
            continue;
        };
        match require_parts(app, &chosen).await {
            Ok(()) => return Ok(chosen),
            Err(e) => failure = failure.or(Some(e)),
        }
    }
    Err(failure.unwrap_or_else(|| Error::internal("no single storage has the chosen WAL")))
}

/// The storages of these parts. Off-site ones come last, so that one that is down delays no
/// restore.
pub(crate) async fn nearest_first(app: &App, parts: &[WalPart]) -> Result<Vec<StorageId>> {
    let mut rows = app.all_storages().await?;
    rows.retain(|row| parts.iter().any(|part| part.storage == row.id));
    rows.sort_by_key(location::is_offsite);
    Ok(rows.into_iter().map(|row| row.id).collect())
}

/// Fails unless the storage still has all chosen parts.
pub(crate) async fn require_parts(app: &App, chosen: &RecoverySource) -> Result<()> {
    let repository = repositories::repository_of_backup(app, &chosen.base, &chosen.storage).await?;
    let name = repository.storage.name.clone();
    let listed = app
        .agent
        .call(&ListSnapshots { repository })
        .await
        .map_err(|e| e.context(format!("reading storage {name}")))?;
    let existing: BTreeSet<String> = listed.into_iter().map(|s| s.id).collect();
    let missing: Vec<String> = chosen
        .parts
        .iter()
        .filter(|p| !existing.contains(&p.snapshot))
        .map(|p| format!("{} to {} ({})", p.first, p.last, p.id))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the WAL archive between backup {} and that time is missing in storage {name}: {}",
        chosen.base.id,
        missing.join(", ")
    );
    Err(Error::invalid("until", why).with_code(ErrorCode::LogMissing))
}

/// Returns the WAL that the agent replays. It is chosen again at the time of the restore, as a part
/// may have been replaced by a longer one. A replay to the last microsecond before a known change
/// stops exactly before that change.
pub(crate) async fn resolve_replay(
    app: &App,
    base: &Backup,
    until: Option<Time>,
) -> Result<Option<WalReplay>> {
    let Some(until) = until else { return Ok(None) };
    let next = changes::just_after(app, until).await?;
    if let Some(change) = next.iter().find(|change| change.cluster == base.cluster) {
        return replay_before(app, base, change).await.map(Some);
    }
    let mut base = base.clone();
    accept_unverified(&mut base);
    build_replay(app, &choose_for_restore(app, &base.cluster, Some(&base), until).await?, until)
        .await
        .map(Some)
}

/// Returns the WAL that leads from the backup to just before a change, and that has the change.
pub(crate) async fn replay_before(
    app: &App,
    base: &Backup,
    stored: &StoredChange,
) -> Result<WalReplay> {
    let until = stored.change.moment_before();
    let mut base = base.clone();
    accept_unverified(&mut base);
    let mut chosen = choose_for_restore(app, &base.cluster, Some(&base), until).await?;
    reach(&mut chosen, &app.wal_parts(&base.cluster).await?, stored)?;
    let stop = Some(changes::stop_at(&stored.change, false));
    let stop_shard = stored.change.shard();
    Ok(WalReplay {
        until,
        is_end: false,
        stop,
        stop_shard,
        ..build_replay(app, &chosen, until).await?
    })
}

/// Lets a backup that was found in a storage be the base of a restore that has begun, which checks
/// every chunk as it reads it. The result must not be saved.
pub(crate) fn accept_unverified(base: &mut Backup) {
    if base.verification == Verification::None {
        base.verification = Verification::Verified;
    }
}

/// Builds the agent's instructions for replaying the chosen parts up to `until`.
pub(crate) async fn build_replay(
    app: &App,
    chosen: &RecoverySource,
    until: Time,
) -> Result<WalReplay> {
    let base = &chosen.base;
    let repository = repositories::repository_of_backup(app, &chosen.base, &chosen.storage).await?;
    let bytes = chosen.parts.iter().map(|p| p.bytes).sum();
    let chain = app.wal_archive_state(&base.cluster).await?.and_then(|archive| archive.chain);
    // Whether the restore goes to the very end of a chain that no longer grows.
    let is_end = chosen.parts.last().is_some_and(|last| {
        last.until == until && chain.is_none_or(|chain| chain.id != last.chain_id)
    });
    let until = if is_end { until.plus_seconds(PAST_THE_END_SECONDS) } else { until };
    Ok(WalReplay {
        until,
        is_end,
        repository,
        parts: chosen.parts.iter().map(|p| p.snapshot.clone()).collect(),
        bytes,
        stop: None,
        stop_shard: None,
    })
}

// ---- listings of storages ----

/// Updates the recorded parts in a storage after its content was listed, and returns how many were
/// added. Parts that are already recorded keep their other fields.
pub(crate) async fn sync_parts(
    tx: &mut Tx,
    cluster: &ClusterId,
    storage: &StorageId,
    discovered: Vec<DiscoveredWalPart>,
) -> Result<u64> {
    let known: Vec<WalPart> = store::wal::parts(tx, cluster)
        .await?
        .into_iter()
        .filter(|p| &p.storage == storage)
        .collect();
    for gone in known.iter().filter(|k| !discovered.iter().any(|f| f.snapshot == k.snapshot)) {
        store::wal::remove_part(tx, &gone.id).await?;
    }
    let mut added = 0;
    for discovered in
        discovered.into_iter().filter(|f| !known.iter().any(|k| k.snapshot == f.snapshot))
    {
        record_listed_part(tx, cluster, storage, discovered).await?;
        added += 1;
    }
    // A part with writes from after the end of a backup must not have an earlier time than that.
    let backups = store::backups::of_cluster(tx, cluster).await?;
    for part in store::wal::parts(tx, cluster).await? {
        if let Some(until) = pitr::end_past_backups(&part, &backups) {
            store::wal::put_part(tx, &WalPart { until, ..part }).await?;
        }
    }
    Ok(added)
}

/// Records a part that was found in a storage, with its notable changes.
pub(crate) async fn record_listed_part(
    tx: &mut Tx,
    cluster: &ClusterId,
    storage: &StorageId,
    mut listed: DiscoveredWalPart,
) -> Result<WalPart> {
    let notable = std::mem::take(&mut listed.changes.notable);
    let part = part_from_listing(cluster, storage, listed);
    changes::record(tx, cluster, &part.chain_id, notable).await?;
    store::wal::put_part(tx, &part).await?;
    Ok(part)
}

/// Builds the record of a part that was found in a storage.
pub(crate) fn part_from_listing(
    cluster: &ClusterId,
    storage: &StorageId,
    listed: DiscoveredWalPart,
) -> WalPart {
    WalPart {
        id: listed.part,
        cluster: cluster.clone(),
        storage: storage.clone(),
        snapshot: listed.snapshot,
        // A chain's ID contains the time when it was started.
        chain_started_at: listed.chain.made_at(),
        chain_id: listed.chain.to_string(),
        history: listed.history,
        from: listed.from,
        to: listed.to,
        until: listed.until,
        stored_at: listed.stored_at,
        first: listed.first,
        last: listed.last,
        segments: listed.segments,
        bytes: listed.bytes,
        lock: None,
        damage: None,
        has_changes: listed.changes.is_complete,
    }
}

// ---- retention ----

/// Whether a restore is reading, or about to read, from the cluster's storages.
pub(crate) async fn is_in_use(conn: &mut Tx, cluster: &ClusterId) -> Result<bool> {
    let backups_in_use = store::restores::backups_in_use(conn).await?;
    let backups = store::backups::of_cluster(conn, cluster).await?;
    Ok(backups.iter().any(|b| backups_in_use.contains(&b.id)))
}

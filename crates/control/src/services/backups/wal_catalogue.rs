//! Rows of WAL archives.
//!
//! An archive consists of lines: each is an uninterrupted sequence of parts.

use crate::{
    App,
    plan::{
        backups::pitr::{self, Chosen},
        storages::location,
    },
    services::{hosts::engines, storages::repositories},
};
use mainstay_drivers::wal_archive::DiscoveredWalPart;
use mainstay_model::{
    ClusterId, Error, ErrorCode, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, ObjectLock, Verification},
    wal::{WalArchiveState, WalChain, WalChainBreak, WalPart},
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::{ListSnapshots, WalReplay};
use mainstay_store as store;
use std::collections::BTreeSet;

/// How many interruptions are remembered for the user.
const MAX_BREAKS: usize = 10;
/// A restore to the end of a line replays all of it. Otherwise an engine that logs whole seconds
/// would leave out the last writes.
const PAST_THE_END_SECONDS: i64 = 10;

/// Everything about one cluster that point-in-time recovery needs.
pub struct WalCatalogue {
    pub archive: Option<WalArchiveState>,
    pub parts: Vec<WalPart>,
    pub bases: Vec<Backup>,
}

impl WalCatalogue {
    pub async fn load(conn: &mut Tx, cluster: &ClusterId) -> Result<WalCatalogue> {
        let parts = store::wal::parts(conn, cluster).await?;
        let archive = store::wal::archive_state(conn, cluster).await?;
        // Without WAL, no backup can be a base.
        let none = parts.is_empty() && archive.is_none();
        let bases = if none { vec![] } else { store::backups::of_cluster(conn, cluster).await? };
        Ok(WalCatalogue { archive, parts, bases })
    }
}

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

// ---- lines ----

pub(crate) fn new_chain(now: Time) -> WalChain {
    WalChain { id: mainstay_model::BackupId::at(now).to_string(), started_at: now }
}

/// Ends the current line, because the data has a new history. Archiving continues with a new line.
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

pub(crate) fn close_chain(archive: &mut WalArchiveState, now: Time, why: &str) {
    (archive.chain, archive.received, archive.stored, archive.resuming) = (None, None, None, None);
    archive.base_asked_at = None;
    for place in archive.storages.values_mut() {
        place.pending = None;
    }
    archive.breaks.push(WalChainBreak { at: now, sentence: why.into() });
    let spare = archive.breaks.len().saturating_sub(MAX_BREAKS);
    archive.breaks.drain(..spare);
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

/// The base backup and the parts for a restore to `until`. The storage must still have them.
pub async fn choose_for_restore(
    app: &App,
    cluster: &ClusterId,
    named: Option<&Backup>,
    until: Time,
) -> Result<Chosen> {
    let mut conn = app.store.read().await?;
    let mut all = WalCatalogue::load(&mut conn, cluster).await?;
    if let Some(named) = named {
        all.bases
            .iter_mut()
            .filter(|base| base.id == named.id)
            .for_each(|base| base.verification = named.verification);
    }
    // A recovered backup may be of a cluster that is not here.
    let is_kept = store::clusters::get(&mut conn, cluster)
        .await
        .optional()?
        .is_some_and(|c| c.pitr.is_some() && c.deleted_at.is_none());
    drop(conn);
    let line = all.archive.as_ref().and_then(|a| a.chain.as_ref()).filter(|_| is_kept);
    let chosen = pitr::choose(&all.bases, &all.parts, named, line, until, app.now());
    if all.parts.is_empty() && chosen.is_err() {
        let engine = app.cluster(cluster).await?.engine;
        require_pitr(app, &engine).await?;
    }
    if is_kept && chosen.as_ref().is_err_and(|e| e.code == ErrorCode::NoWindow) {
        let next = pitr::awaited(&all.bases, &all.parts, line);
        let next = next.map(|next| format!("; {next}")).unwrap_or_default();
        let why = format!(
            "{until} cannot be restored: point-in-time recovery is on, but no good backup from \
             before that time has a WAL archive that continues it{next}"
        );
        return Err(Error::invalid("until", why).with_code(ErrorCode::NoWindow));
    }
    chosen?;
    let mut failure = None;
    for storage in nearest_first(app, &all.parts).await? {
        let there: Vec<WalPart> =
            all.parts.iter().filter(|part| part.storage == storage).cloned().collect();
        let Ok(chosen) = pitr::choose(&all.bases, &there, named, line, until, app.now()) else {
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
async fn nearest_first(app: &App, parts: &[WalPart]) -> Result<Vec<StorageId>> {
    let mut rows = app.all_storages().await?;
    rows.retain(|row| parts.iter().any(|part| part.storage == row.id));
    rows.sort_by_key(location::is_offsite);
    Ok(rows.into_iter().map(|row| row.id).collect())
}

pub(crate) async fn require_parts(app: &App, chosen: &Chosen) -> Result<()> {
    let repository = repositories::repository_of(app, &chosen.base, &chosen.storage).await?;
    let name = repository.storage.name.clone();
    let listed = app
        .agent
        .call(&ListSnapshots { repository })
        .await
        .map_err(|e| e.context(format!("reading storage {name}")))?;
    let there: BTreeSet<String> = listed.into_iter().map(|s| s.id).collect();
    let missing: Vec<String> = chosen
        .parts
        .iter()
        .filter(|p| !there.contains(&p.snapshot))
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

/// What the agent replays. Chosen again at the time of the restore, as a part may have been
/// replaced by a longer one.
pub(crate) async fn resolve_replay(
    app: &App,
    base: &Backup,
    until: Option<Time>,
) -> Result<Option<WalReplay>> {
    let Some(until) = until else { return Ok(None) };
    let mut base = base.clone();
    accept_unverified(&mut base);
    build_replay(app, &choose_for_restore(app, &base.cluster, Some(&base), until).await?, until)
        .await
        .map(Some)
}

/// Lets a backup that was found in a storage be the base of a restore that has begun, which checks
/// every chunk as it reads it. The result must not be saved.
pub(crate) fn accept_unverified(base: &mut Backup) {
    if base.verification == Verification::None {
        base.verification = Verification::Verified;
    }
}

pub(crate) async fn build_replay(app: &App, chosen: &Chosen, until: Time) -> Result<WalReplay> {
    let base = &chosen.base;
    let repository = repositories::repository_of(app, &chosen.base, &chosen.storage).await?;
    let bytes = chosen.parts.iter().map(|p| p.bytes).sum();
    let line = app.wal_archive_state(&base.cluster).await?.and_then(|archive| archive.chain);
    let is_end = chosen.parts.last().is_some_and(|last| {
        last.until == until && line.is_none_or(|line| line.id != last.chain_id)
    });
    let until = if is_end { until.plus_seconds(PAST_THE_END_SECONDS) } else { until };
    Ok(WalReplay {
        until,
        is_end,
        repository,
        parts: chosen.parts.iter().map(|p| p.snapshot.clone()).collect(),
        bytes,
    })
}

// ---- found again ----

/// Updates the known parts in a storage after its content was listed. Known parts keep their other
/// fields.
pub(crate) async fn sync_parts(
    tx: &mut Tx,
    cluster: &ClusterId,
    storage: &StorageId,
    found: Vec<DiscoveredWalPart>,
) -> Result<u64> {
    let known: Vec<WalPart> = store::wal::parts(tx, cluster)
        .await?
        .into_iter()
        .filter(|p| &p.storage == storage)
        .collect();
    for gone in known.iter().filter(|k| !found.iter().any(|f| f.snapshot == k.snapshot)) {
        store::wal::remove_part(tx, &gone.id).await?;
    }
    let mut news = 0;
    for found in found.into_iter().filter(|f| !known.iter().any(|k| k.snapshot == f.snapshot)) {
        store::wal::put_part(tx, &part_from_listing(cluster, storage, found)).await?;
        news += 1;
    }
    let backups = store::backups::of_cluster(tx, cluster).await?;
    for part in store::wal::parts(tx, cluster).await? {
        if let Some(until) = pitr::end_past_backups(&part, &backups) {
            store::wal::put_part(tx, &WalPart { until, ..part }).await?;
        }
    }
    Ok(news)
}

pub(crate) fn part_from_listing(
    cluster: &ClusterId,
    storage: &StorageId,
    f: DiscoveredWalPart,
) -> WalPart {
    WalPart {
        id: f.part,
        cluster: cluster.clone(),
        storage: storage.clone(),
        snapshot: f.snapshot,
        // A line's ID contains the time when it was started.
        chain_started_at: f.chain.made_at(),
        chain_id: f.chain.to_string(),
        history: f.history,
        from: f.from,
        to: f.to,
        until: f.until,
        stored_at: f.stored_at,
        first: f.first,
        last: f.last,
        segments: f.segments,
        bytes: f.bytes,
        lock: None,
        damage: None,
    }
}

// ---- what can go ----

/// Whether a restore is reading, or about to read, from the cluster's storages.
pub(crate) async fn is_in_use(conn: &mut Tx, cluster: &ClusterId) -> Result<bool> {
    let held = store::restores::in_use(conn).await?;
    let backups = store::backups::of_cluster(conn, cluster).await?;
    Ok(backups.iter().any(|b| held.contains(&b.id)))
}

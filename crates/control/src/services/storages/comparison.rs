//! Corrects the records of backups and WAL archives by listings of their storages.
//!
//! A listing downloads no data of a backup, so it does not count against the read budget. An error
//! means that the content is unknown, and withdraws nothing.
//!
//! A record whose snapshot is missing is *withdrawn*: it is marked as damaged until the snapshot
//! returns. A snapshot without a record is *adopted*, which creates the record, or *declined*.
//! [`ComparisonState`] stores these findings between two comparisons.

use crate::{
    App,
    plan::{
        backups::histories::provenance,
        storages::{
            comparison::{self, ComparisonState, Differences, Entry, Records},
            location,
        },
    },
    services::{
        backups::{
            adoption::{self, Adoption},
            damage::{self, SnapshotHealth},
            own_history,
            self_backup::{self, LastSelfBackup, SelfBackupStatus},
            wal_catalogue,
        },
        storages::repositories,
    },
};
use mainstay_drivers::{
    storage::{
        DiscoveredBackup, RepositoryRef, STORAGE_EMPTY, ScrubDepth, Snapshot, StorageLocation,
    },
    test_results::TEST_RESULTS_KIND,
    wal_archive::DiscoveredWalPart,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, Result, StorageId, Time, cluster::Cluster, wal::WalPart,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::{DescribeSnapshots, ListSnapshots, ScrubRepository};
use mainstay_store::{self as store, storages::StorageRow};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashSet},
};

const KEY_PREFIX: &str = "comparison/";
const WHY_MISSING: &str = "its snapshot is missing in the storage";

/// When a storage was last compared, and when that is due again.
#[derive(Serialize, Deserialize)]
struct ComparisonTimes {
    at: Time,
    next_at: Time,
}

fn times_key(storage: &StorageId) -> String {
    format!("{KEY_PREFIX}{storage}/turn")
}

/// The key of Mainstay's own last backup while it is withdrawn, so that it can count again if its
/// snapshot returns.
fn own_backup_key(storage: &StorageId) -> String {
    format!("{KEY_PREFIX}{storage}/missing_own_backup")
}

/// The key of the [`ComparisonState`] of one cluster's repository.
fn state_key(storage: &StorageId, cluster: &ClusterId) -> String {
    format!("{KEY_PREFIX}{storage}/{cluster}")
}

/// Returns whether the storage is due for a comparison, which it also is after the clock was set
/// back.
pub(crate) async fn is_due(app: &App, storage: &StorageId) -> Result<bool> {
    let times: Option<ComparisonTimes> =
        store::kv::get_json(&mut *app.store.read().await?, &times_key(storage)).await?;
    Ok(times.is_none_or(|times| !(times.at..times.next_at).contains(&app.now())))
}

pub(crate) async fn make_due(tx: &mut Tx, storage: &StorageId) -> Result<()> {
    store::kv::delete(tx, &times_key(storage)).await
}

/// Forgets all that comparisons have found in the storage.
pub(crate) async fn forget(tx: &mut Tx, storage: &StorageId) -> Result<()> {
    for key in store::kv::keys(tx, &format!("{KEY_PREFIX}{storage}/")).await? {
        store::kv::delete(tx, &key).await?;
    }
    Ok(())
}

/// Records that the storage was compared now, and is due again in `seconds`.
pub(crate) async fn set_next(app: &App, storage: &StorageId, seconds: i64) -> Result<()> {
    let times = ComparisonTimes { at: app.now(), next_at: app.now().plus_seconds(seconds) };
    let mut tx = app.store.begin_write().await?;
    store::kv::put_json(&mut tx, &times_key(storage), &times).await?;
    store::commit(tx).await
}

/// Returns the declined snapshots: those that a comparison has read, and has not given a record.
pub(crate) async fn foreign_snapshots(
    app: &App,
    storage: &StorageId,
    cluster: &ClusterId,
) -> Result<BTreeSet<String>> {
    let state: Option<ComparisonState> =
        store::kv::get_json(&mut *app.store.read().await?, &state_key(storage, cluster)).await?;
    Ok(state.unwrap_or_default().declined)
}

/// Deletes what is remembered of removed storages and clusters.
pub(crate) async fn forget_unused(app: &App) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let storages = store::storages::all(&mut tx).await?;
    let clusters: HashSet<ClusterId> = store::clusters::ids(&mut tx).await?.into_iter().collect();
    for key in store::kv::keys(&mut tx, KEY_PREFIX).await? {
        let is_used = key[KEY_PREFIX.len()..].split_once('/').is_some_and(|(storage, rest)| {
            storages.iter().any(|row| row.id.as_str() == storage)
                && ClusterId::parse(rest).is_none_or(|cluster| clusters.contains(&cluster))
        });
        if !is_used {
            store::kv::delete(&mut tx, &key).await?;
        }
    }
    store::commit(tx).await
}

/// Lists the repository's snapshots. One that does not exist counts as empty. But with
/// `is_expected`, a directory without any repository is an error, as its disk may only be
/// unmounted.
async fn list_snapshots(
    app: &App,
    repository: &RepositoryRef,
    is_expected: bool,
) -> Result<Vec<Snapshot>> {
    let mut repository = repository.clone();
    repository.storage.holds_backups = is_expected;
    let is_bucket = matches!(repository.storage.place, StorageLocation::S3(_));
    match app.agent.call(&ListSnapshots { repository }).await {
        Err(e) if e.kind == ErrorKind::NotFound => Ok(vec![]),
        Err(e) if is_bucket && e.code == STORAGE_EMPTY => Ok(vec![]),
        listed => listed,
    }
}

/// Withdraws Mainstay's own last backup if it is missing, so that a new one is made. Returns whether
/// the storage still lacks one for that reason.
pub(crate) async fn compare_own_backup(app: &App, row: &StorageRow) -> Result<bool> {
    let key = own_backup_key(&row.id);
    let recorded = self_backup::load_status(app, row).await?.last;
    let withdrawn: Option<LastSelfBackup> =
        store::kv::get_json(&mut *app.store.read().await?, &key).await?;
    let Some(last) = recorded.clone().or(withdrawn) else { return Ok(false) };
    let repository = match last.repository {
        Some(_) => Some(self_backup::repository(app, row).await?),
        None => self_backup::legacy_repository(app, row).await?,
    };
    // After a change of the control-plane key, the next backup is due anyway.
    let is_current =
        |at: &RepositoryRef| last.repository.as_ref().is_none_or(|id| *id == at.cluster);
    let Some(repository) = repository.filter(is_current) else { return Ok(false) };
    let is_expected = true;
    let listed = list_snapshots(app, &repository, is_expected).await?;
    let is_missing = listed.iter().all(|snapshot| snapshot.id != last.snapshot);
    let mut tx = app.store.begin_write().await?;
    let status_key = self_backup::status_key(row);
    let mut status: SelfBackupStatus =
        store::kv::get_json(&mut tx, &status_key).await?.unwrap_or_default();
    // A new backup was made while the storage was listed.
    if status.last != recorded {
        return Ok(false);
    }
    if is_missing {
        store::kv::put_json(&mut tx, &key, &last).await?;
    } else {
        store::kv::delete(&mut tx, &key).await?;
    }
    status.last = (!is_missing).then_some(last);
    if status.last != recorded {
        store::kv::put_json(&mut tx, &status_key, &status).await?;
    }
    store::commit(tx).await?;
    // A storage that a rekey has replaced gets no new one, so its loss is reported once.
    Ok(is_missing && (recorded.is_some() || location::accepts_new_backups(row)))
}

/// The comparison of one cluster's repository in one storage.
pub(crate) struct Comparison<'a> {
    pub app: &'a App,
    pub row: &'a StorageRow,
    pub cluster: &'a Cluster,
    /// The time from which WAL is still needed. Older WAL is about to be deleted.
    pub wal_needed_from: Option<Time>,
    /// When Mainstay's own database was last recovered.
    pub recovered_at: Option<Time>,
    /// Whether snapshots without a record may get one.
    pub adopts: bool,
}

/// What was read of the snapshots that the records lack, or have withdrawn.
struct Inspection {
    backups: Vec<DiscoveredBackup>,
    parts: Vec<DiscoveredWalPart>,
    damaged: HashSet<String>,
}

impl Comparison<'_> {
    /// Reads the cluster's records, and what earlier comparisons have found.
    pub async fn load(&self, conn: &mut Tx) -> Result<(Records, ComparisonState)> {
        let id = &self.cluster.id;
        let records = Records {
            storage: self.row.id.clone(),
            backups: store::backups::of_cluster(conn, id).await?,
            parts: store::wal::parts(conn, id).await?,
            archive: store::wal::archive_state(conn, id).await?.unwrap_or_default(),
            undeletable: store::undeletable_objects::of_cluster(conn, id).await?,
            wal_needed_from: self.wal_needed_from,
            recovered_at: self.recovered_at,
        };
        let state: Option<ComparisonState> =
            store::kv::get_json(conn, &state_key(&self.row.id, id)).await?;
        Ok((records, state.unwrap_or_default()))
    }

    async fn save(&self, tx: &mut Tx, state: &ComparisonState) -> Result<()> {
        let key = state_key(&self.row.id, &self.cluster.id);
        if *state == ComparisonState::default() {
            return store::kv::delete(tx, &key).await;
        }
        store::kv::put_json(tx, &key, state).await
    }

    /// Compares the records with the repository and corrects them. Returns what is missing, and the
    /// number of records that were added or are good again.
    pub async fn run(&self) -> Result<(Vec<Entry>, usize)> {
        let app = self.app;
        let began_at = app.now();
        let (before, _) = self.load(&mut *app.store.read().await?).await?;
        let is_expected = !before.entries().is_empty();
        if !is_expected && !self.adopts {
            return Ok((vec![], 0));
        }
        let repository = repositories::repository(app, self.cluster, &self.row.id).await?;
        let mut listed = list_snapshots(app, &repository, is_expected).await?;
        listed.retain(|snapshot| snapshot.label.cluster == self.cluster.id);

        let mut tx = app.store.begin_write().await?;
        // First step: withdraw the records whose snapshot is missing.
        let (after, mut state) = self.load(&mut tx).await?;
        let mut differences = comparison::compare(&before, &after, &listed, &mut state, app.now());
        // Another installation made the repository, and may still write there.
        if !self.adopts || repository.project != self.cluster.project {
            differences.unrecorded.clear();
        }
        let lost: Vec<Entry> = differences.missing.iter().filter(|e| e.is_good).cloned().collect();
        self.set_damage(&mut tx, &after, &lost, Some(WHY_MISSING)).await?;
        // No snapshot is left undecided. If a later comparison finds an older backup of this
        // control plane without a record, it takes that backup for deleted, and does not adopt it.
        if !listed.is_empty() && differences.unrecorded.is_empty() && state.postponed.is_empty() {
            state.complete_at = Some(began_at);
        }
        self.save(&mut tx, &state).await?;
        store::commit(tx).await?;
        if differences.returned.is_empty() && differences.unrecorded.is_empty() {
            return Ok((differences.missing, 0));
        }

        // Second step: read the returned and unrecorded snapshots. That takes time, so the records
        // are compared again, and only the differences that still hold are corrected.
        let inspection = self.inspect(repository, &listed, &differences).await?;
        let mut tx = app.store.begin_write().await?;
        let (mut records, mut state) = self.load(&mut tx).await?;
        let fresh = comparison::compare(&before, &records, &listed, &mut state, app.now());
        differences.returned.retain(|entry| fresh.returned.contains(entry));
        differences.unrecorded.retain(|snapshot| fresh.unrecorded.contains(snapshot));
        let recovered_count =
            self.record(&mut tx, &mut records, &mut state, &differences, &inspection).await?;
        let missing = self.without_replaced(&mut tx, &records, fresh.missing).await?;
        self.save(&mut tx, &state).await?;
        damage::update_health(&mut tx, &self.row.id).await?;
        store::commit(tx).await?;
        // A backup is `unchecked` if the storage failed while it was read. It may be intact.
        let unchecked = inspection.backups.iter().find(|backup| backup.unchecked);
        if let Some(why) = unchecked.and_then(|backup| backup.error.clone()) {
            return Err(Error::unavailable(ErrorCode::StorageUnreachable, why));
        }
        Ok((missing, recovered_count))
    }

    /// Marks the entries as damaged for the reason `why`. With `None`, they are good again.
    async fn set_damage(
        &self,
        tx: &mut Tx,
        records: &Records,
        entries: &[Entry],
        why: Option<&str>,
    ) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let ids: HashSet<&str> = entries.iter().map(|entry| entry.id.as_str()).collect();
        let damage = why.map(String::from);
        for part in &records.parts {
            if ids.contains(part.id.as_str()) {
                store::wal::put_part(tx, &WalPart { damage: damage.clone(), ..part.clone() })
                    .await?;
            }
        }
        let mut copies = vec![];
        for entry in entries {
            if !entry.is_part {
                copies.push(SnapshotHealth {
                    backup: entry.id.clone(),
                    storage: self.row.id.clone(),
                    snapshot: entry.snapshot.clone(),
                    at: self.app.now(),
                    damage: damage.clone(),
                    part_of: None,
                });
            }
        }
        damage::record(tx, &copies).await?;
        damage::update_health(tx, &self.row.id).await
    }

    /// Reads what unrecorded snapshots say about themselves, and checks that the files are there.
    async fn inspect(
        &self,
        repository: RepositoryRef,
        listed: &[Snapshot],
        differences: &Differences,
    ) -> Result<Inspection> {
        let mut backups: Vec<DiscoveredBackup> = vec![];
        let mut parts: Vec<DiscoveredWalPart> = vec![];
        if !differences.unrecorded.is_empty() {
            let mut snapshots = differences.unrecorded.clone();
            // These snapshots hold the results of restore tests, which the verb adds to the
            // backups.
            snapshots.extend(listed.iter().filter(|s| s.label.kind == TEST_RESULTS_KIND).cloned());
            let verb = DescribeSnapshots { repository: repository.clone(), snapshots };
            (backups, parts) = self.app.agent.call(&verb).await?;
        }
        let mut snapshots: Vec<String> =
            differences.returned.iter().map(|e| e.snapshot.clone()).collect();
        snapshots.extend(backups.iter().filter(|b| b.error.is_none()).map(|b| b.snapshot.clone()));
        snapshots.extend(parts.iter().map(|part| part.snapshot.clone()));
        let mut damaged = HashSet::new();
        if !snapshots.is_empty() {
            let verb = ScrubRepository { repository, snapshots, depth: ScrubDepth::Structure };
            let scrubbed = self.app.agent.call(&verb).await?;
            damaged.extend(scrubbed.damaged.into_keys());
        }
        Ok(Inspection { backups, parts, damaged })
    }

    /// Marks the returned snapshots as good, and adopts, declines or postpones the unrecorded ones.
    /// Returns the number of records that were added or are good again.
    async fn record(
        &self,
        tx: &mut Tx,
        records: &mut Records,
        state: &mut ComparisonState,
        differences: &Differences,
        inspection: &Inspection,
    ) -> Result<usize> {
        let now = self.app.now();
        let mut returned = differences.returned.clone();
        returned.retain(|entry| !inspection.damaged.contains(&entry.snapshot));
        self.set_damage(tx, records, &returned, None).await?;
        for entry in &returned {
            state.missing.remove(&entry.snapshot);
        }
        records.parts = store::wal::parts(tx, &self.cluster.id).await?;
        let mut recovered_count = returned.len();

        // Each unrecorded snapshot ends up recorded, declined or unchecked, or else it is damaged.
        let mut undecided: HashSet<String> =
            differences.unrecorded.iter().map(|s| s.id.clone()).collect();
        let own = own_history::provenance(tx).await?;
        for backup in &inspection.backups {
            if backup.unchecked {
                undecided.remove(&backup.snapshot);
            }
            let is_sound = backup.error.is_none() && !inspection.damaged.contains(&backup.snapshot);
            let Some(kind) = comparison::backup_kind(&backup.kind) else { continue };
            if !is_sound || !undecided.remove(&backup.snapshot) {
                continue;
            }
            let claim = &provenance(&backup.facts).claim;
            let is_foreign = comparison::is_foreign(&own, claim);
            if is_foreign {
                state.foreign_since = Some(state.foreign_since.unwrap_or(claim.at).min(claim.at));
            }
            let is_declined = is_foreign
                || records.has_deleted(backup, &own, state)
                || matches!(
                    adoption::adopt(tx, self.cluster, self.row, kind, backup, now).await?,
                    Adoption::Declined(_)
                );
            if is_declined {
                state.declined.insert(backup.snapshot.clone());
            } else {
                recovered_count += 1;
            }
        }
        // A part comes before the shorter ones that it has replaced.
        let mut parts = inspection.parts.clone();
        parts.sort_by_key(|part| Reverse((part.to, part.until)));
        for part in parts {
            if inspection.damaged.contains(&part.snapshot) || !undecided.remove(&part.snapshot) {
                continue;
            }
            if !records.should_record_part(&part, state) {
                state.declined.insert(part.snapshot);
                continue;
            }
            let part =
                wal_catalogue::record_listed_part(tx, &self.cluster.id, &self.row.id, part).await?;
            records.parts.push(part);
            recovered_count += 1;
        }
        for snapshot in undecided.iter().chain(&inspection.damaged) {
            state.postponed.insert(snapshot.clone(), now);
        }
        Ok(recovered_count)
    }

    /// Forgets the missing parts whose WAL is in a longer part. Returns the other entries.
    async fn without_replaced(
        &self,
        tx: &mut Tx,
        records: &Records,
        missing: Vec<Entry>,
    ) -> Result<Vec<Entry>> {
        let mut rest = vec![];
        for entry in missing {
            let part = records.parts.iter().find(|part| part.id == entry.id);
            if part.is_some_and(|p| p.damage.is_some() && records.covers(&p.chain_id, p.from, p.to))
            {
                store::wal::remove_part(tx, &entry.id).await?;
            } else {
                rest.push(entry);
            }
        }
        Ok(rest)
    }
}

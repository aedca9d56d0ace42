//! Corrects Mainstay's own database after it was restored from a backup.
//!
//! The backup describes the past. Since then, databases may have changed or failed over, and
//! backups may have been lost with the machine. So unfinished operations are ended, decisions from
//! that time are dropped, and missing copies of backups are marked as lost. The actual state of the
//! nodes is found out later by probes.
//!
//! Backups that were made in the meantime are added from the storages ([`adopt`]). Everything in a
//! storage is complete, as a snapshot is published only after it was verified.
//!
//! An edition is a numbered generation of the repositories in one location: each change of the
//! encryption key begins the next one. `place` is the location of a storage.

pub mod adopt;
pub mod findings;
mod lineages;
pub(crate) mod repositories;
mod wal_parts;

pub use adopt::SnapshotCheck;

use crate::{
    ops::backups::back_up,
    plan::storages::location,
    requests::{
        people::tokens,
        restores::reconcile::findings::{
            Gaps, ReconcileReport, RepositoriesByStorage, RepositorySet,
        },
    },
    services::{backups::histories, hosts::system_cluster, journal::StoreDatabase, storages},
};
use mainstay_drivers::storage::{STORAGE_EMPTY, StorageLocation, StorageSpec, Storages};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Name, Result, Secret, StorageId, Time,
    backup::{Backup, BackupStatus, StoredCopy},
    cluster::{Cluster, ClusterStatus, DesiredState},
    restore::RestoreStatus,
};
use mainstay_operations::{Journal, Tx};
use mainstay_store as store;
use mainstay_store::{
    Paging, Store, backups::BackupFilter, restores::RestoreFilter, storages::StorageRow,
};
use std::{collections::HashSet, path::Path, sync::Arc};

/// The key for the time when Mainstay's own database was last restored.
pub(crate) const RECOVERED_AT: &str = "recovered_at";

const INTERRUPTED: &str = "interrupted by a recovery of Mainstay's own database";

/// Where the backup of the database came from.
pub struct Origin<'a> {
    /// The storage that it was in, by its ID at the time of the backup.
    pub storage: Option<StorageId>,
    pub place: &'a StorageLocation,
    /// The credentials that worked there. Those in the backup may have expired or been replaced
    /// since.
    pub secret: Option<&'a Secret>,
    /// The directory of the storage `local` in the new data directory.
    pub local: &'a Path,
}

/// Corrects the restored database. Can be repeated safely.
pub async fn reconcile_database(
    database: &Store,
    storages: &dyn Storages,
    origin: &Origin<'_>,
    check_snapshot: SnapshotCheck,
    now: Time,
) -> Result<ReconcileReport> {
    let journal = Journal::open(Arc::new(StoreDatabase(database.clone()))).await?;
    let why = Error::failed(
        ErrorCode::Recovered,
        format!(
            "{INTERRUPTED}, and it will not continue; check the current state and start it again if needed"
        ),
    );
    let mut report = ReconcileReport {
        interrupted_operations: journal.fail_unfinished(&why, now).await?,
        ..ReconcileReport::default()
    };
    let mut tx = database.begin_write().await?;
    report.to_old_folders = move_storages(database, &mut tx, origin).await?;
    revoke_administrator_token(&mut tx, now).await?;
    fail_running_backups(&mut tx, now).await?;
    fail_running_restores(&mut tx, now).await?;
    histories::infer_once(&mut tx).await?;
    system_cluster::give_up(&mut tx).await?;
    let clusters = store::clusters::all_alive(&mut tx).await?;
    for cluster in clusters.into_iter().filter(|cluster| !cluster.is_system()) {
        let lineage = histories::lineage(&mut tx, &cluster.id).await?;
        histories::set_recovered(&mut tx, &cluster.id, lineage).await?;
        report.clusters.push(cluster.name.to_string());
        clear_phases(&mut tx, cluster).await?;
    }
    report.hosts = store::hosts::all(&mut tx)
        .await?
        .into_iter()
        .filter(|host| host.member.is_some())
        .map(|host| host.name)
        .collect();
    // This host's member of etcd has lost its data, and primaries may have changed since the copy
    // was made.
    crate::services::nodes::leaders::change_in(&mut tx, |stored| {
        stored.is_rebuilding |= stored.coordination.has_etcd()
    })
    .await?;
    store::kv::put(&mut tx, RECOVERED_AT, &now.to_string()).await?;
    store::commit(tx).await?;
    let rows = store::storages::all(&mut *database.read().await?).await?;
    report.clusters.sort();
    search(database, storages, &rows, origin.local, check_snapshot, now, &mut report).await?;
    Ok(report)
}

/// Searches the storages that could not be read when the database was recovered.
pub async fn search_again(
    database: &Store,
    storages: &dyn Storages,
    local: &Path,
    check_snapshot: SnapshotCheck,
    now: Time,
) -> Result<()> {
    let mut report = ReconcileReport {
        gaps: Gaps::load(&mut *database.read().await?).await?,
        ..ReconcileReport::default()
    };
    let unread = std::mem::take(&mut report.gaps.unread);
    let mut rows = store::storages::all(&mut *database.read().await?).await?;
    rows.retain(|row| unread.iter().any(|unread| unread.storage == row.id));
    if rows.is_empty() {
        return Ok(());
    }
    search(database, storages, &rows, local, check_snapshot, now, &mut report).await
}

/// Corrects the records of backups and WAL by what these storages have, and saves the gaps that
/// remain.
async fn search(
    database: &Store,
    storages: &dyn Storages,
    rows: &[StorageRow],
    local: &Path,
    check_snapshot: SnapshotCheck,
    now: Time,
    report: &mut ReconcileReport,
) -> Result<()> {
    let expected_points = lineages::recorded_restore_points(database).await?;
    let contents = mark_lost_copies(database, storages, rows, local, report).await?;
    adopt::adopt_from_storages(database, storages, &contents, check_snapshot, now, report).await?;
    wal_parts::sync_from_storages(database, storages, &contents, report).await?;
    lineages::report_lost_restore_points(database, expected_points, &mut report.gaps).await?;
    report.gaps.save(database).await
}

/// Updates the storages for the new machine. The one that the database's backup came from gets the
/// location and the login that worked. An old storage `local` outside the new data directory is
/// renamed, so that a new, empty `local` can replace it. Returns a note for each schedule that
/// still writes to a renamed storage.
async fn move_storages(database: &Store, tx: &mut Tx, origin: &Origin<'_>) -> Result<Vec<String>> {
    let mut old_folder_notes = vec![];
    let origin_row = store::storages::all(tx)
        .await?
        .into_iter()
        .find(|row| origin.storage.as_ref() == Some(&row.id));
    for project in store::projects::list(tx).await? {
        for row in store::storages::list(tx, &project.id).await? {
            let old: StorageLocation =
                serde_json::from_value(row.place.clone()).map_err(Error::internal)?;
            // The editions of a bucket need the new login too.
            let is_edition = |origin_row: &StorageRow| {
                matches!(old, StorageLocation::S3(_))
                    && origin_row.project == row.project
                    && origin_row.place == row.place
            };
            let is_origin = origin_row
                .as_ref()
                .is_some_and(|origin_row| origin_row.id == row.id || is_edition(origin_row));
            if let Some(secret) = origin.secret.filter(|_| is_origin) {
                store::secrets::put(
                    tx,
                    database.sealer(),
                    row.id.as_str(),
                    storages::CREDENTIALS_SECRET,
                    secret,
                )
                .await?;
            }
            let place = if is_origin { origin.place.clone() } else { old };
            let is_new_local =
                matches!(&place, StorageLocation::Local { path } if path == origin.local);
            let name = if row.name.as_str() == storages::LOCAL_STORAGE_NAME && !is_new_local {
                unused_name(tx, &row).await?
            } else {
                row.name.clone()
            };
            if let Some(path) = place.directory().filter(|_| name != row.name) {
                for schedule in store::schedules::of_storage(tx, &project.id, &row.id).await? {
                    old_folder_notes.push(format!(
                        "schedule {} of {} goes to {name}, {}",
                        schedule.name,
                        schedule.owner,
                        path.display()
                    ));
                }
            }
            let place = serde_json::to_value(place).map_err(Error::internal)?;
            // The last check was made on another machine.
            store::storages::update(tx, &StorageRow { name, place, last_check: None, ..row })
                .await?;
        }
    }
    Ok(old_folder_notes)
}

/// Revokes the administrator's token, which was in a file on the lost machine, where it may be
/// found. The next start creates a new one.
async fn revoke_administrator_token(tx: &mut Tx, now: Time) -> Result<()> {
    for token in store::tokens::list(tx).await? {
        if token.is_administrator
            && token.name == tokens::ADMINISTRATOR_TOKEN_NAME
            && token.revoked_at.is_none()
        {
            store::tokens::revoke(tx, &token.id, now).await?;
        }
    }
    Ok(())
}

/// Returns the first free name of `local-before`, `local-before-2` and so on.
async fn unused_name(tx: &mut Tx, row: &StorageRow) -> Result<Name> {
    let taken: HashSet<String> =
        store::storages::list(tx, &row.project).await?.iter().map(|r| r.name.to_string()).collect();
    let names = (1..)
        .map(|n| if n == 1 { "local-before".to_string() } else { format!("local-before-{n}") });
    let free = names.take(taken.len() + 1).find(|n| !taken.contains(n));
    Name::parse(&free.ok_or_else(|| Error::internal("no free name was found"))?)
}

/// Marks all running backups as failed. Each round reads the first page again, as the updated
/// backups no longer match the filter.
async fn fail_running_backups(tx: &mut Tx, now: Time) -> Result<()> {
    let filter = BackupFilter { status: Some(BackupStatus::Running), ..BackupFilter::default() };
    loop {
        let page = store::backups::list(tx, &filter, &Paging::default()).await?.items;
        if page.is_empty() {
            return Ok(());
        }
        for mut backup in page {
            backup.status = BackupStatus::Failed;
            backup.error = Some(INTERRUPTED.into());
            backup.finished_at = Some(now);
            for copy in backup.copies.iter_mut().filter(|c| c.status == BackupStatus::Running) {
                copy.status = BackupStatus::Failed;
                copy.error = Some(INTERRUPTED.into());
            }
            store::backups::update(tx, &backup).await?;
        }
    }
}

async fn fail_running_restores(tx: &mut Tx, now: Time) -> Result<()> {
    let filter = RestoreFilter { status: Some(RestoreStatus::Running), ..RestoreFilter::default() };
    loop {
        let page = store::restores::list(tx, &filter, &Paging::default()).await?.items;
        if page.is_empty() {
            return Ok(());
        }
        for mut restore in page {
            restore.status = RestoreStatus::Failed;
            restore.error = Some(INTERRUPTED.into());
            restore.finished_at = Some(now);
            store::restores::update(tx, &restore).await?;
        }
    }
}

/// Removes the phases that operations had set. A cluster that was being created or deleted has to
/// be created or deleted again.
async fn clear_phases(tx: &mut Tx, mut cluster: Cluster) -> Result<()> {
    let is_unfinished =
        matches!(cluster.phase, Some(ClusterStatus::Creating | ClusterStatus::Deleting));
    if cluster.desired_state == DesiredState::Deleted {
        cluster.desired_state = DesiredState::Running;
    }
    // Otherwise a restart that fails much later would return to the version before that update.
    cluster.setup.rolling_update = None;
    let reason = format!("{INTERRUPTED}; delete the cluster, or restore a backup into it");
    (cluster.phase, cluster.phase_reason) = match is_unfinished {
        true => (Some(ClusterStatus::Failed), Some(reason)),
        false => (cluster.phase.filter(|p| *p == ClusterStatus::Failed), cluster.phase_reason),
    };
    for mut node in store::nodes::of_cluster(tx, &cluster.id).await? {
        // Fenced nodes stay fenced.
        node.phase = node.phase.filter(|_| node.is_fenced());
        store::nodes::update(tx, &node).await?;
    }
    store::clusters::update(tx, &cluster).await
}

/// Lists the repositories in each storage, and marks the copies that have none as lost. Returns the
/// repositories of the storages that could be listed.
async fn mark_lost_copies(
    database: &Store,
    storages: &dyn Storages,
    rows: &[StorageRow],
    local: &Path,
    report: &mut ReconcileReport,
) -> Result<RepositoriesByStorage> {
    let mut contents = RepositoriesByStorage::new();
    // The storages in the new data directory that have no repository.
    let mut emptied = HashSet::new();
    let projects = store::projects::list(&mut *database.read().await?).await?;
    for row in rows {
        let spec = storages::spec_with_credentials(database, row).await?;
        match list_repositories(storages, &spec, location::is_offsite(row)).await {
            Ok(listed) => {
                repositories::report_unknown(database, storages, row, &listed, &mut report.gaps)
                    .await?;
                let of_edition = listed.into_iter().filter(|(.., edition)| *edition == row.edition);
                let found: RepositorySet =
                    of_edition.map(|(project, cluster, _)| (project, cluster)).collect();
                if found.is_empty()
                    && matches!(&spec.place, StorageLocation::Local { path } if path == local)
                {
                    emptied.insert(row.id.clone());
                }
                contents.insert(row.id.clone(), found);
            }
            Err(e) => report.note_unread(row, None, e),
        }
    }
    let mut tx = database.begin_write().await?;
    for project in &projects {
        let filter = BackupFilter { project: Some(project.id.clone()), ..BackupFilter::default() };
        let mut paging = Paging::default();
        loop {
            let page = store::backups::list(&mut tx, &filter, &paging).await?;
            for backup in page.items {
                report.lost_copies += mark_lost(&mut tx, backup, &contents, &emptied).await?;
            }
            let Some(next) = page.next else { break };
            paging.cursor = Some(next);
        }
    }
    store::commit(tx).await?;
    Ok(contents)
}

/// Lists the storage's repositories. A missing directory is empty, unless it is off-site; a storage
/// that does not respond is unknown.
async fn list_repositories(
    storages: &dyn Storages,
    spec: &StorageSpec,
    is_offsite: bool,
) -> Result<Vec<repositories::ListedRepository>> {
    match spec.place.directory().filter(|path| !path.exists()) {
        Some(path) if is_offsite => Err(Error::unavailable(
            STORAGE_EMPTY,
            format!("{} does not exist; mount it", path.display()),
        )),
        Some(_) => Ok(vec![]),
        None => storages.discover(spec).await,
    }
}

/// Marks the backup's good copies whose repository is missing as failed, and returns how many they
/// are. Those in `emptied` storages are gone for good, and also lose their snapshot: new backups
/// may go there at once. It also resumes interrupted deletions of copies.
async fn mark_lost(
    tx: &mut Tx,
    mut backup: Backup,
    contents: &RepositoriesByStorage,
    emptied: &HashSet<StorageId>,
) -> Result<u64> {
    let repository = (
        findings::path_project_id(tx, &backup.project, &backup.cluster).await?,
        backup.cluster.clone(),
    );
    let is_lost = |c: &StoredCopy| {
        c.is_good()
            && contents.get(&c.storage).is_some_and(|present| !present.contains(&repository))
    };
    let mut count = 0;
    for copy in backup.copies.iter_mut().filter(|c| is_lost(c)) {
        let verify = ActionKind::VerifyBackup.target(&backup.id).short();
        let why = format!(
            "not found when Mainstay's own database was recovered; if the storage is available \
             again, run {verify}"
        );
        copy.status = BackupStatus::Failed;
        copy.verified_at = None;
        copy.error = Some(why);
        copy.error_actions = vec![verify];
        count += 1;
    }
    let mut has_forgotten = false;
    for copy in backup.copies.iter_mut().filter(|c| emptied.contains(&c.storage)) {
        has_forgotten |= copy.snapshot.take().is_some();
    }
    // The operation that deleted the backup is gone. So the deletion is announced again, and is due
    // at once.
    let mut resumed = 0;
    for copy in backup
        .copies
        .iter_mut()
        .filter(|c| c.status == BackupStatus::Deleting && c.deleting_until.is_none())
    {
        copy.deleting_until = copy.expires_at;
        resumed += usize::from(copy.expires_at.is_some());
    }
    if count > 0 || resumed > 0 || has_forgotten {
        back_up::update_status_from_copies(&mut backup);
        store::backups::update(tx, &backup).await?;
    }
    Ok(count)
}

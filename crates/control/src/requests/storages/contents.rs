//! Compares a whole storage with the records, says what is missing, and has it stored again.
//!
//! A comparison can also adopt backups: it adds records for those that the storage has and Mainstay
//! does not list.

use crate::{
    Actor, App,
    ops::backups::child_backup,
    plan::storages::{
        comparison::{Entry, PERIOD_SECONDS, RETRY_SECONDS},
        health, location,
    },
    requests::{backups::retention::catalogue::Catalogue, restores::reconcile::RECOVERED_AT},
    services::{
        backups::{self, DEFAULT_RETENTION_DAYS, copy_queue},
        storages::comparison::{self, Comparison},
    },
};
use mainstay_model::{
    Error, ErrorKind, Result, Time,
    backup::{BackupKind, BackupStatus, Check},
    cluster::{Cluster, ClusterStatus, DesiredState},
    text::pluralize,
};
use mainstay_store::{self as store, storages::StorageRow};

/// The name of the row in the result of `storage check`.
const CHECK_NAME: &str = "contents";
/// The most missing items that are named.
const MAX_NAMED: usize = 10;
/// After so many repositories in a row have not answered, the storage is taken to be down.
const MAX_UNANSWERED: usize = 3;

/// The result of a comparison.
#[derive(Default)]
pub struct Findings {
    /// Describes each item that the storage lacks.
    missing: Vec<String>,
    /// The clusters of which the storage lacks something.
    clusters: Vec<Cluster>,
    /// The number of records that were added or are good again.
    found_count: usize,
    /// Why repositories could not be compared.
    errors: Vec<Error>,
}

impl Findings {
    fn note_missing(&mut self, cluster: &Cluster, missing: &[Entry]) {
        let name = &cluster.name;
        let copies = missing.iter().filter(|entry| !entry.is_part);
        self.missing.extend(copies.map(|entry| format!("backup {} of {name}", entry.id)));
        let parts = missing.iter().filter(|entry| entry.is_part).count();
        if parts > 0 {
            self.missing.push(format!("{} of the WAL archive of {name}", pluralize(parts, "part")));
        }
        if !missing.is_empty() {
            self.clusters.push(cluster.clone());
        }
    }

    pub(crate) fn has_gaps(&self) -> bool {
        !self.clusters.is_empty()
    }

    /// The row for the result of `storage check`.
    pub(crate) fn to_check(&self) -> Check {
        let mut clauses = vec![];
        if !self.missing.is_empty() {
            let mut named: Vec<String> = self.missing.iter().take(MAX_NAMED).cloned().collect();
            if self.missing.len() > MAX_NAMED {
                named.push(format!("and {} more", self.missing.len() - MAX_NAMED));
            }
            clauses.push(format!(
                "missing in the storage: {}; put the files back and repeat the check, or let \
                 Mainstay store the data again",
                named.join(", ")
            ));
        }
        clauses.extend(self.errors.first().map(|e| format!("unknown: {}", e.message)));
        if clauses.is_empty() {
            clauses.push("no recorded backup or WAL is missing".into());
        }
        if self.found_count > 0 {
            clauses.push(format!("{} found and listed", pluralize(self.found_count, "snapshot")));
        }
        let detail = clauses.join("; ");
        let has_failed = !self.missing.is_empty() || self.errors.iter().any(|e| !e.is_transient());
        if has_failed || self.errors.is_empty() {
            return Check::new(CHECK_NAME, !has_failed, detail);
        }
        Check::skipped(CHECK_NAME, detail)
    }
}

/// Whether the storage can be compared with the records: it was not unreachable at its last check,
/// and it does not show its bucket as it was at an earlier time.
pub(crate) fn is_comparable(row: &StorageRow) -> bool {
    location::location_of(row).is_ok_and(|place| place.as_of().is_none())
        && row.last_check.as_ref().is_none_or(|check| !health::is_unreachable(&check.rows))
}

async fn new_comparison<'a>(
    app: &'a App,
    row: &'a StorageRow,
    cluster: &'a Cluster,
    adopts_unlisted: bool,
) -> Result<Comparison<'a>> {
    let mut conn = app.store.read().await?;
    let catalogue = Catalogue::load(&mut conn, &cluster.id, app.now()).await?;
    let recovered_at = store::kv::get(&mut conn, RECOVERED_AT).await?;
    Ok(Comparison {
        app,
        row,
        cluster,
        wal_needed_from: catalogue.wal_needed_from(app.now()),
        recovered_at: recovered_at.as_deref().and_then(Time::parse),
        adopts: adopts_unlisted && cluster.deleted_at.is_none(),
    })
}

/// Corrects the records of the project's clusters, and of Mainstay's own backup, by what the
/// storage has. It also sets when the next comparison is due.
pub async fn compare(app: &App, row: &StorageRow) -> Result<Findings> {
    let mut conn = app.store.read().await?;
    let mut clusters = store::clusters::all_alive(&mut conn).await?;
    clusters.extend(store::clusters::in_bin(&mut conn).await?);
    let others = store::storages::list(&mut conn, &row.project).await?;
    drop(conn);
    clusters.retain(|c| c.project == row.project && c.phase != Some(ClusterStatus::Deleting));
    // Of several storages with the same location and edition, only the oldest adopts backups. Under
    // a second name, one copy would look like two.
    let place = location::location_of(row)?;
    let adopts_unlisted = !others.iter().any(|other| {
        (other.created_at, &other.id) < (row.created_at, &row.id)
            && other.edition == row.edition
            && location::location_of(other).is_ok_and(|other| other.is_same_as(&place))
    });
    let mut findings = Findings::default();
    match comparison::compare_own_backup(app, row).await {
        Ok(true) => findings.missing.push("Mainstay's own last backup".into()),
        Ok(false) => {}
        Err(e) => findings.errors.push(e),
    }
    let mut unanswered = 0;
    for cluster in &clusters {
        match compare_cluster(app, row, cluster, adopts_unlisted).await {
            Ok((missing, found_count)) => {
                findings.note_missing(cluster, &missing);
                findings.found_count += found_count;
                unanswered = 0;
            }
            Err(e) => {
                unanswered += usize::from(e.is_transient());
                findings.errors.push(e.context(format!("cluster {}", cluster.name)));
            }
        }
        if unanswered == MAX_UNANSWERED {
            break;
        }
    }
    app.signals.backup_alerts_due.notify_one();
    let seconds = if findings.has_gaps() {
        app.options.copy_retry_seconds
    } else if findings.errors.is_empty() {
        PERIOD_SECONDS
    } else {
        RETRY_SECONDS
    };
    comparison::set_next(app, &row.id, seconds).await?;
    Ok(findings)
}

/// Compares one cluster's repository. Returns what is missing, and how many records were added or
/// are good again.
async fn compare_cluster(
    app: &App,
    row: &StorageRow,
    cluster: &Cluster,
    adopts_unlisted: bool,
) -> Result<(Vec<Entry>, usize)> {
    let comparison = new_comparison(app, row, cluster, adopts_unlisted).await?;
    comparison.run().await
}

/// Replaces missing copies from other storages, or by a new backup. It waits as long as before the
/// retry of a failed copy, so that files can be put back first. Returns whether to try again soon.
pub(crate) async fn replace_missing(
    app: &App,
    row: &StorageRow,
    findings: &Findings,
) -> Result<bool> {
    let mut is_waiting = false;
    for cluster in &findings.clusters {
        match replace_missing_of_cluster(app, row, cluster).await {
            // Another operation has locked the cluster.
            Err(e) if e.kind == ErrorKind::Conflict => is_waiting = true,
            result => is_waiting |= result?,
        }
    }
    Ok(is_waiting)
}

/// Queues the copies that other storages can replace, and starts a new backup if one is needed and
/// the cluster runs. Returns whether something is left for a later attempt.
async fn replace_missing_of_cluster(
    app: &App,
    row: &StorageRow,
    cluster: &Cluster,
) -> Result<bool> {
    let adopts_unlisted = false;
    let comparison = new_comparison(app, row, cluster, adopts_unlisted).await?;
    let mut tx = app.store.begin_write().await?;
    let cluster = store::clusters::get(&mut tx, &cluster.id).await?;
    let (records, state) = comparison.load(&mut tx).await?;
    let missing_since = app.now().plus_seconds(-app.options.copy_retry_seconds);
    let refill = records.plan_refill(&state, missing_since, app.now());
    let storages = [row.id.clone()];
    for backup in &refill.copies {
        copy_queue::push(&mut tx, backup, &storages).await?;
    }
    let is_needed = refill.needs_backup
        && cluster.deleted_at.is_none()
        && cluster.desired_state == DesiredState::Running
        && cluster.phase != Some(ClusterStatus::Failed);
    let is_busy = cluster.phase.is_some()
        || records.backups.iter().any(|backup| backup.status == BackupStatus::Running);
    if is_needed && !is_busy {
        let copies = backups::new_copy_records(&mut tx, &storages).await?;
        let description = format!("replaces a backup that is missing in storage {}", row.name);
        let days = Some(DEFAULT_RETENTION_DAYS);
        let backup = backups::new_backup_record(
            app,
            &cluster,
            BackupKind::Scheduled,
            description,
            days,
            copies,
        );
        child_backup::begin(app, &mut tx, &cluster, &backup, &Actor::mainstay().name).await?;
    }
    store::commit(tx).await?;
    app.runner.wake();
    Ok(refill.is_waiting || (is_needed && is_busy))
}

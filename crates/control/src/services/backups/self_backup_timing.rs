//! When a copy of Mainstay's own database is due in a storage, and when it is late.

use crate::{
    App,
    plan::storages::location,
    services::{
        backups::{
            control_plane_key,
            own_history::OwnHistory,
            self_backup::{self, SelfBackupStatus},
        },
        restores::kits,
        storages::local,
    },
};
use mainstay_model::{OperationId, Result, Time};
use mainstay_operations::{ExecutionStatus, OperationFilter};
use mainstay_store::{self as store, storages::StorageRow};

const DAY_SECONDS: f64 = 86_400.0;
/// The pause after a failure, unless the change is urgent or the storage has passed a check since.
const RETRY_SECONDS: f64 = 300.0;
/// A copy that is this late causes an alert: two attempts have failed by then.
const LATE_SECONDS: f64 = 3_600.0;
/// How many of the latest operations are compared to notice a change.
const RECENT_OPERATIONS: usize = 50;
/// A recovery without these changes would lack a cluster, bring it back in another state, or could
/// not log in to it. So they are copied at once, while other changes wait until the database is
/// quiet.
pub(crate) const URGENT_OPERATIONS: &[&str] = &[
    "delete_cluster",
    "delete_cluster_and_machines",
    "purge_cluster",
    "stop_cluster",
    "start_cluster",
    "restore_in_place",
    "restore_delta",
    "undo_restore",
    "undo_upgrade",
    "update_cluster",
    "convert_to_shards",
    "reshard",
    "migrate",
    "back_up_group",
    "create_cluster",
    "create_cluster_on_machines",
    "restore_new",
    "recover_cluster",
    "undelete_cluster",
    "rotate_credentials",
    "set_db_user",
    "set_database",
    "set_log",
    "set_allow_list",
    "set_tls",
    "move_endpoint",
    "upgrade_cluster",
    "rekey_storage",
    "add_host",
];
/// An off-site storage that fails causes an alert once it lacks an urgent change for this long.
const URGENT_LATE_SECONDS: f64 = 60.0;

/// The copies in one storage.
pub struct StorageCopies {
    pub storage: StorageRow,
    pub status: SelfBackupStatus,
    pub is_late: bool,
}

/// Returns the state of the copies in each storage of the default project.
pub async fn list(app: &App) -> Result<Vec<StorageCopies>> {
    let fingerprint = state_fingerprint(app).await?;
    let now = app.now();
    let urgent_at = last_urgent_change(app).await?;
    let mut all = Vec::new();
    for storage in target_storages(app).await? {
        let status = self_backup::load_status(app, &storage).await?;
        let is_late = is_late(&status, &fingerprint, storage.created_at, now)
            || lacks_urgent_change(&storage, &status, urgent_at, now);
        all.push(StorageCopies { storage, status, is_late });
    }
    Ok(all)
}

/// Whether the storage needs a copy. No copy is due shortly after a failure.
pub(crate) fn is_due(status: &SelfBackupStatus, fingerprint: &str, now: Time) -> bool {
    let awaits_retry = status.error.is_some()
        && status.tried_at.is_some_and(|t| now.seconds_since(t) < RETRY_SECONDS);
    !awaits_retry && !is_up_to_date(status, fingerprint, now)
}

/// Whether the storage has a copy from the last day with this [`state_fingerprint`]. One in the
/// repository of earlier versions does not count.
pub(crate) fn is_up_to_date(status: &SelfBackupStatus, fingerprint: &str, now: Time) -> bool {
    let is_covered = status
        .last
        .as_ref()
        .is_some_and(|l| l.covers == fingerprint && now.seconds_since(l.at) < DAY_SECONDS);
    // Without `repository`, an earlier version made the copy for the keys of the project `default`.
    let has_own_key = status.last.as_ref().is_some_and(|l| l.repository.is_some());
    is_covered && has_own_key
}

/// Returns a text that identifies the database's current state. Reads and the copies themselves do
/// not change it.
pub(crate) async fn state_fingerprint(app: &App) -> Result<String> {
    let audit_rows = store::audit::head(&mut *app.store.read().await?).await?.rows;
    let recent = app.runner.list(OperationFilter::default(), None, RECENT_OPERATIONS).await?.items;
    let ended = recent.iter().filter_map(|o| o.finished_at).max().map_or(0, Time::micros);
    let newest = recent.first().map(|o| o.id.clone());
    Ok(format!("{audit_rows}/{ended}/{}", newest.as_ref().map_or("", OperationId::as_str)))
}

/// Returns the latest of these times: an [`URGENT_OPERATIONS`] operation succeeded, the data of a
/// cluster began a new history, Mainstay started after a recovery or a take-over, the recovery kit
/// was saved, or the address or login of an off-site storage changed.
pub(crate) async fn last_urgent_change(app: &App) -> Result<Option<Time>> {
    let recent = app.runner.list(OperationFilter::default(), None, RECENT_OPERATIONS).await?.items;
    let urgent = recent.iter().filter(|operation| {
        operation.status == ExecutionStatus::Succeeded
            && URGENT_OPERATIONS.contains(&operation.kind.as_str())
    });
    let mut times: Vec<Time> = urgent.filter_map(|operation| operation.finished_at).collect();
    times.extend(control_plane_key::saved_at(app).await?);
    let conn = &mut *app.store.read().await?;
    let own = OwnHistory::load(conn).await?;
    times.extend(own.urgent_at.into_iter().chain(own.valid_since));
    let storages = store::storages::all(conn).await?;
    for row in storages.iter().filter(|row| location::is_offsite(row)) {
        times.push(kits::changed_at(conn, row, &storages).await?);
    }
    // No copy would ever be later than a time that a wrong clock has recorded.
    Ok(times.into_iter().filter(|at| *at <= app.now()).max())
}

/// Returns the storages that get new copies.
pub(crate) async fn target_storages(app: &App) -> Result<Vec<StorageRow>> {
    let mut rows = self_backup::all_storages(app).await?;
    rows.retain(|row| location::accepts_new_backups(row) && local::other_host(app, row).is_none());
    Ok(rows)
}

/// Whether the latest copy is too old. For a new storage, the time counts from when it was added.
fn is_late(status: &SelfBackupStatus, fingerprint: &str, added_at: Time, now: Time) -> bool {
    let newest = status.last.as_ref().map_or(added_at, |l| l.at);
    let age = now.seconds_since(newest);
    let is_covered = status.last.as_ref().is_some_and(|l| l.covers == fingerprint);
    age >= DAY_SECONDS + LATE_SECONDS || (!is_covered && age >= LATE_SECONDS)
}

/// Whether an off-site storage has failed to take an urgent change for a while.
fn lacks_urgent_change(
    row: &StorageRow,
    status: &SelfBackupStatus,
    urgent_at: Option<Time>,
    now: Time,
) -> bool {
    location::is_offsite(row)
        && status.error.is_some()
        && urgent_at > status.last.as_ref().map(|last| last.at)
        && urgent_at.is_some_and(|at| now.seconds_since(at) >= URGENT_LATE_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::{self_backup::LastSelfBackup, *};

    fn standing(at: i64, covers: &str) -> SelfBackupStatus {
        let repository = Some(mainstay_model::ClusterId::new());
        let last = LastSelfBackup {
            at: Time(0).plus_seconds(at),
            snapshot: "s".into(),
            data_bytes: 1,
            covers: covers.into(),
            repository,
        };
        SelfBackupStatus { last: Some(last), ..SelfBackupStatus::default() }
    }

    #[test]
    fn due_after_a_change_after_a_day_and_not_at_once_after_a_failure() {
        let now = Time(0).plus_seconds(100_000);
        assert!(is_due(&SelfBackupStatus::default(), "a", now));
        assert!(!is_due(&standing(99_000, "a"), "a", now));
        assert!(is_due(&standing(99_000, "a"), "b", now));
        assert!(is_due(&standing(1, "a"), "a", now));
        let failed = |at| SelfBackupStatus {
            error: Some("full".into()),
            tried_at: Some(Time(0).plus_seconds(at)),
            ..SelfBackupStatus::default()
        };
        assert!(!is_due(&failed(99_900), "a", now));
        assert!(is_due(&failed(99_000), "a", now));
    }

    #[test]
    fn a_copy_of_an_earlier_version_is_replaced_without_a_change() {
        let now = Time(0).plus_seconds(100_000);
        let mut stored = serde_json::to_value(standing(99_000, "a")).unwrap();
        stored["last"].as_object_mut().unwrap().remove("repository");
        assert!(is_due(&serde_json::from_value(stored).unwrap(), "a", now));
    }

    #[test]
    fn late_is_said_and_never_before_its_time() {
        let now = Time(0).plus_seconds(200_000);
        assert!(!is_late(&standing(199_999, "a"), "b", Time(0), now), "a change is given time");
        assert!(is_late(&standing(196_000, "a"), "b", Time(0), now));
        assert!(!is_late(&standing(196_000, "a"), "a", Time(0), now));
        assert!(is_late(&standing(100_000, "a"), "a", Time(0), now), "at least once a day");
        assert!(is_late(&SelfBackupStatus::default(), "a", Time(0), now));
        assert!(!is_late(&SelfBackupStatus::default(), "a", now, now));
    }
}

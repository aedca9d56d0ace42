//! A requested backup: its checks, its copies and its retention.

use crate::{
    App,
    services::{
        backups::{self, copies},
        storages,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    backup::{Backup, BackupKind, StoredCopy},
    cluster::Cluster,
    retention::Retention,
    text::pluralize,
};
use mainstay_operations::Tx;
use mainstay_store as store;

/// Returns for how many days the backup is kept. `None` keeps it until a user deletes it.
pub(crate) fn retention_days(request: &dto::CreateBackup) -> Result<Option<i64>> {
    match (request.keep, request.retention_days) {
        (true, Some(_)) => Err(Error::invalid(
            "keep",
            "a backup is kept either without a time limit or for a number of days; choose one",
        )),
        (true, None) => Ok(None),
        (false, days) => Ok(Some(days.unwrap_or(backups::DEFAULT_RETENTION_DAYS))),
    }
}

/// Whether the request gives no retention, so that the cluster's backup policy may replace the
/// default number of days.
pub(crate) fn follows_policy(request: &dto::CreateBackup) -> bool {
    !request.keep && request.retention_days.is_none()
}

fn validate(request: &dto::CreateBackup) -> Result<()> {
    let description = &request.description;
    if description.chars().count() > 500 || description.chars().any(char::is_control) {
        return Err(Error::invalid(
            "description",
            "a description can have at most 500 characters, and no control characters",
        ));
    }
    if request.retention_days.is_some_and(|d| !(1..=36_500).contains(&d)) {
        return Err(Error::invalid(
            "retention_days",
            "the retention must be 1 to 36500 days, or \"keep\"",
        ));
    }
    Ok(())
}

/// Validates the request, and returns the row of the backup with a copy for each storage.
pub(crate) async fn build_row(
    app: &App,
    cluster: &Cluster,
    request: &dto::CreateBackup,
) -> Result<Backup> {
    let days = retention_days(request)?;
    validate(request)?;
    let mut copies = Vec::new();
    let mut rows = Vec::new();
    let names = match request.dual_region {
        true => copies::storages_in_two_regions(app, &cluster.project, &request.storages).await?,
        false => copies::named_or_default_storages(app, cluster, &request.storages).await?,
    };
    for name in &names {
        let row = storages::resolve(app, &cluster.project, name)
            .await
            .map_err(|e| e.with_field("storage"))?;
        storages::require_writable(&row)?;
        if copies.iter().any(|c: &StoredCopy| c.storage == row.id) {
            return Err(Error::invalid("storage", format!("storage {} is listed twice", row.name)));
        }
        copies.push(backups::new_copy_record(&row));
        rows.push(row);
    }
    let mut backup = backups::new_backup_record(
        app,
        cluster,
        BackupKind::Manual,
        request.description.clone(),
        days,
        copies,
    );
    backup.retention =
        (!follows_policy(request)).then(|| Retention { days, ..Retention::default() });
    let shorter = copies::shorter_retentions(
        &rows.iter().collect::<Vec<_>>(),
        &request.copy_retention,
        backup.retention.as_ref(),
    )?;
    copies::set_expiry(&mut backup, &shorter);
    Ok(backup)
}

/// An error if the cluster's policy allows no second manual backup within an hour.
pub(crate) async fn require_within_manual_limit(
    app: &App,
    tx: &mut Tx,
    cluster: &Cluster,
) -> Result<()> {
    const HOUR_SECONDS: i64 = 3600;
    if !store::retention::policy(tx, &cluster.id).await?.manual_limit {
        return Ok(());
    }
    let now = app.now();
    let Some(last) =
        store::backups::manual_since(tx, &cluster.id, now.plus_seconds(-HOUR_SECONDS)).await?
    else {
        return Ok(());
    };
    let wait_seconds = last
        .created_at
        .plus_seconds(HOUR_SECONDS)
        .seconds_since(now)
        .ceil()
        .clamp(1.0, HOUR_SECONDS as f64) as u64;
    let why = format!(
        "cluster {} allows one manual backup an hour, and {} was made at {}; try again in {}, or delete that backup first",
        cluster.name,
        last.id,
        last.created_at,
        pluralize(wait_seconds.div_ceil(60), "minute")
    );
    Err(Error::new(ErrorKind::TooMany, ErrorCode::ManualLimit, why).with_retry_after(wait_seconds))
}

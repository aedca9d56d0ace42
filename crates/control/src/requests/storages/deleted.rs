//! Finds and recovers backups that were deleted from a versioned bucket.

use crate::{
    App,
    ops::storages::undelete_storage::{State, UndeleteStorage},
    plan::storages::{deletions, location},
    requests::{
        call::{Call, Plan, Preview},
        storages::lookup,
    },
    services::{
        backups::self_backup,
        storages::{self, repositories},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::{object_versions::ExpectedRepository, storage::StorageLocation};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Result, Time,
    backup::{BackupStatus, Check},
    time_input,
};
use mainstay_rpc::verbs::FindDeletions;
use mainstay_store::{self as store, Paging, backups::BackupFilter, storages::StorageRow};
use std::collections::BTreeMap;

/// How often a bucket is searched while the list of its backups keeps changing.
const MAX_SEARCHES: u32 = 3;
/// How far a client's clock may be ahead.
const CLOCK_SKEW_SECONDS: i64 = 60;

/// Parses a time for `as_of`, which must not be in the future.
pub fn parse_past_time(text: &str, now: Time) -> Result<Time> {
    match Time::from(
        time_input::parse(text, now, None).map_err(|e| e.with_field("as_of"))?.timestamp(),
    ) {
        time if time > now.plus_seconds(CLOCK_SKEW_SECONDS) => Err(Error::invalid(
            "as_of",
            format!("{time} is in the future; use a time before the deletion"),
        )),
        time => Ok(time),
    }
}

/// Searches the bucket for deleted files of listed backups, and returns the row for the storage's
/// health check, or `None` if the storage keeps no versions. If the search fails, deletions that
/// the last check found still stand.
pub(super) async fn check(app: &App, row: &StorageRow) -> Result<Option<Check>> {
    if !matches!(location::location_of(row)?, StorageLocation::S3(place) if place.as_of.is_none()) {
        return Ok(None);
    }
    let storage = storages::spec_with_credentials(&app.store, row).await?;
    let mut attempts = 0;
    loop {
        let before = expected_repositories(app, row).await?;
        attempts += 1;
        let deleted = match app
            .agent
            .call(&FindDeletions { storage: storage.clone(), expected: Some(before.clone()) })
            .await
        {
            Ok(deleted) => deleted,
            Err(e) => {
                return Ok(last_failed_check(row).or_else(|| {
                    Some(Check::skipped(deletions::CHECK_NAME, format!("unknown: {}", e.message)))
                }));
            }
        };
        // A backup that has expired during the search would look deleted, so the search is repeated
        // if it found deletions and the records have changed meanwhile.
        if deleted.as_ref().is_none_or(Vec::is_empty)
            || attempts == MAX_SEARCHES
            || expected_repositories(app, row).await? == before
        {
            return Ok(
                deleted.map(|deleted| deletions::deletion_check(row.name.as_str(), &deleted))
            );
        }
    }
}

/// Returns the deletions that the last check found. They stand until a search finds otherwise.
pub(super) fn last_failed_check(row: &StorageRow) -> Option<Check> {
    row.last_check
        .iter()
        .flat_map(|last| &last.rows)
        .find(|check| check.name == deletions::CHECK_NAME && check.failed())
        .cloned()
}

/// Returns what the bucket should have according to the records: for each repository its snapshots,
/// and when its oldest damaged backup was finished.
async fn expected_repositories(app: &App, row: &StorageRow) -> Result<Vec<ExpectedRepository>> {
    let mut copies: BTreeMap<ClusterId, (Vec<String>, Vec<Time>)> = BTreeMap::new();
    let filter = BackupFilter { project: Some(row.project.clone()), ..BackupFilter::default() };
    let mut paging = Paging::new(Some(500), None)?;
    loop {
        let page = store::backups::list(&mut *app.store.read().await?, &filter, &paging).await?;
        for backup in page.items.iter().filter(|backup| backup.status != BackupStatus::Deleting) {
            let Some(copy) =
                backup.copies.iter().find(|copy| copy.storage == row.id && !copy.is_discarded())
            else {
                continue;
            };
            let Some(snapshot) = &copy.snapshot else { continue };
            let (snapshots, damaged) = copies.entry(backup.cluster.clone()).or_default();
            snapshots.push(snapshot.clone());
            damaged.extend(backup.finished_at.filter(|_| copy.status == BackupStatus::Failed));
        }
        let Some(next) = page.next else { break };
        paging.cursor = Some(next);
    }
    if let Some(self_backup::LastSelfBackup { repository: Some(repository), snapshot, .. }) =
        self_backup::load_status(app, row).await?.last
    {
        copies.insert(repository, (vec![snapshot], vec![]));
    }
    let mut all = Vec::new();
    for (cluster, (snapshots, damaged)) in copies {
        let project = repositories::path_project(app, &row.project, &cluster).await?;
        all.push(ExpectedRepository {
            project,
            cluster,
            snapshots,
            damaged: damaged.into_iter().min(),
        });
    }
    Ok(all)
}

/// Returns the time to which the bucket returns. Fails if the storage cannot return to it.
async fn undelete_time(app: &App, row: &StorageRow, as_of: Option<&str>) -> Result<Time> {
    let place = location::location_of(row)?;
    let requested = as_of.map(|text| parse_past_time(text, app.now())).transpose()?;
    let missing = || {
        let check = ActionKind::CheckStorage.target(&row.name);
        Error::invalid("as_of", format!("a time is required; {check} suggests one"))
            .with_action(check)
    };
    // This only refuses a kind of storage that cannot show an earlier time.
    place.clone().with_as_of(Some(app.now())).map_err(|e| e.with_field("storage"))?;
    let time = requested.or(place.as_of()).ok_or_else(missing)?;
    if place.as_of().is_none() {
        return Ok(time);
    }
    // Two storages in the same place would delete each other's backups.
    let is_same = |other: &StorageLocation| other.as_of().is_none() && other.is_same_as(&place);
    let rows = storages::list(app, &row.project).await?;
    match rows.iter().find(|other| {
        other.edition == row.edition
            && location::location_of(other).is_ok_and(|other| is_same(&other))
    }) {
        None => Ok(time),
        Some(other) => {
            let run = format!(
                "mainstay storage undelete {} {}",
                other.name,
                deletions::format_as_of_flag(time)
            );
            Err(Error::conflict(
                ErrorCode::StorageTwice,
                format!("storage {} writes to this bucket; run `{run}`", other.name),
            ))
        }
    }
}

/// Makes the objects that a versioned bucket had at a past time current again.
pub async fn undelete_storage(
    call: Call,
    id: String,
    request: dto::UndeleteStorage,
) -> Result<Plan> {
    let row = lookup::find(&call, &id).await?;
    let as_of = undelete_time(&call.app, &row, request.as_of.as_deref()).await?;
    let summary = format!(
        "the objects that storage {} had at {as_of} will become current again; newer objects will stay",
        row.name
    );
    let preview = Preview::of::<UndeleteStorage>(summary)
        .warn(["recovery keys that were removed since then will open the backups again"]);
    let state = State { storage: row.id.clone(), as_of, done: Default::default() };
    lookup::plan_operation::<UndeleteStorage>(call, &row, &state, preview)
}

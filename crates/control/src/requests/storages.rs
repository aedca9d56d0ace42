//! Backup storages: add, change, check and remove them.
//!
//! A storage's `place` is its location: a directory, a bucket or a server. The `rows` of a report
//! are the results of its single checks. An edition is a numbered generation of the repositories in
//! one location: each change of the encryption key begins the next one.

pub mod change;
pub mod contents;
pub mod deleted;
pub mod health;
pub mod input;
pub mod locations;
mod lookup;
pub mod reads;
pub mod rekey;
pub mod repair;
pub mod retire;
pub mod view;

pub use change::{Login, set_limits, set_login};
pub use input::NewStorage;

use crate::{
    App,
    plan::storages::{comparison::has_recovered, location},
    requests::call::{Call, Reply},
    services::{
        backups::{cover::cover_with_first_offsite, damage, own_history, self_backup},
        people::projects,
        storages::{self, CREDENTIALS_SECRET, LOCAL_STORAGE_NAME, comparison, local, undeletable},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::storage::{StorageLocation, StorageReport, StorageSpec};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Name, OptionalExtension, ProjectId, Result, Secret,
    StorageId,
    backup::{Check, LastHealthCheck},
    cluster::Cluster,
    project::Project,
    storage_limits::StorageLimits,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::CheckStorage;
use mainstay_store as store;
use mainstay_store::storages::StorageRow;

/// The most backups that an error names.
const MAX_NAMED_BACKUPS: usize = 5;

/// Gives every project its storage `local`, or corrects the directory of that storage.
pub(crate) async fn ensure_default(app: &App) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    for project in store::projects::list(&mut tx).await? {
        let place = StorageLocation::Local { path: local_path(app, &project) };
        match store::storages::by_name(&mut tx, &project.id, LOCAL_STORAGE_NAME).await {
            // The data directory may have been moved.
            Ok(old) => {
                let place = serde_json::to_value(&place).map_err(Error::internal)?;
                store::storages::update(&mut tx, &StorageRow { place, ..old }).await?;
            }
            Err(e) if e.kind == mainstay_model::ErrorKind::NotFound => {
                store::storages::insert(
                    &mut tx,
                    &storages::new_storage_record(
                        &project.id,
                        LOCAL_STORAGE_NAME,
                        &place,
                        None,
                        app.now(),
                    )?,
                )
                .await?;
            }
            Err(e) => return Err(e),
        }
    }
    store::commit(tx).await
}

/// Returns the directory of the project's storage `local`. Each project has its own, so that its
/// owners do not see the clusters of other projects.
fn local_path(app: &App, project: &Project) -> std::path::PathBuf {
    let path = local::directory(app);
    match project.name.as_str() {
        projects::DEFAULT => path,
        _ => path.with_file_name(format!("local-{}", project.id)),
    }
}

/// Creates the storage `local` of a new project.
pub(crate) async fn insert_local(app: &App, tx: &mut Tx, project: &Project) -> Result<()> {
    let place = StorageLocation::Local { path: local_path(app, project) };
    store::storages::insert(
        tx,
        &storages::new_storage_record(&project.id, LOCAL_STORAGE_NAME, &place, None, app.now())?,
    )
    .await
}

/// Validates a place, and returns its specification without saving it.
pub fn unsaved_spec(new: &NewStorage) -> Result<StorageSpec> {
    locations::validate(&new.place, new.secret.as_ref())?;
    validate_limits(&new.place, &new.limits)?;
    let name = new.name.clone();
    let place = new.place.clone();
    let secret = new.secret.clone();
    Ok(StorageSpec {
        id: StorageId::new(),
        name,
        place,
        secret,
        limits: new.limits,
        edition: 1,
        holds_backups: false,
    })
}

/// What a new storage must support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StoragePurpose {
    NewBackups,
    /// Reading existing backups, for which a full disk is enough.
    OldBackups,
}

/// Checks the storage and adds it. An error names the check that failed. By default, the project's
/// clusters use the storage too if it is the first off-site one.
pub async fn add_storage(call: Call, request: dto::AddStorage) -> Result<Reply> {
    let covers_clusters = request.cover.unwrap_or(true);
    let new = input::chosen(&call, request).await?;
    let purpose = StoragePurpose::NewBackups;
    let AddedStorage { row, covered, .. } =
        check_and_add(&call.app, &call.project.id, new, purpose, covers_clusters).await?;
    call.on("storage", row.id.as_str(), row.name.as_str());
    let storage = dto::Storage { covered_clusters: covered, ..view::storage(&row) };
    Reply::tagged(lookup::storage_etag(&row), storage)
}

/// Like [`add_storage`], for any directory. No cluster uses the storage yet.
pub async fn add(
    app: &App,
    project: &ProjectId,
    new: NewStorage,
) -> Result<(StorageRow, StorageReport)> {
    let added = check_and_add(app, project, new, StoragePurpose::NewBackups, false).await?;
    Ok((added.row, added.report))
}

struct AddedStorage {
    row: StorageRow,
    report: StorageReport,
    /// The names of the clusters that use the storage, as it is their first off-site one.
    covered: Option<Vec<String>>,
}

/// Checks the storage, and saves it with its credentials.
async fn check_and_add(
    app: &App,
    project: &ProjectId,
    new: NewStorage,
    purpose: StoragePurpose,
    covers_clusters: bool,
) -> Result<AddedStorage> {
    let secret = new.secret.clone();
    let (row, report) = check_new(app, project, new, purpose).await?;
    let mut tx = app.store.begin_write().await?;
    insert(app, &mut tx, &row, secret.as_ref()).await?;
    let covered = match covers_clusters {
        true => cover_with_first_offsite(app, &mut tx, &row).await?,
        false => None,
    };
    store::commit(tx).await?;
    Ok(AddedStorage { row, report, covered })
}

/// Validates the storage, and has the agent check it. The returned row is not saved yet.
async fn check_new(
    app: &App,
    project: &ProjectId,
    new: NewStorage,
    purpose: StoragePurpose,
) -> Result<(StorageRow, StorageReport)> {
    let name = Name::parse(&new.name)?;
    let new = NewStorage { place: with_default_path(app, new.place, &name), ..new };
    locations::validate(&new.place, new.secret.as_ref())?;
    validate_limits(&new.place, &new.limits)?;
    validate_offsite(&new.place, new.offsite)?;
    locations::validate_egress(&new.place, &app.options.own_addresses).await?;
    require_unique(app, project, &name, &new.place, purpose).await?;
    let row =
        storages::new_storage_record(project, name.as_str(), &new.place, new.region, app.now())?;
    let row = StorageRow { limits: new.limits, offsite: new.offsite, ..row };
    let secret = new.secret.clone();
    let storage = StorageSpec {
        id: row.id.clone(),
        name: new.name,
        place: new.place.clone(),
        secret,
        limits: new.limits,
        edition: 1,
        holds_backups: false,
    };
    let report = app.agent.call(&CheckStorage { storage }).await?;
    require_healthy(&new.place, &report, purpose)?;
    let row = StorageRow { last_check: Some(health_check_of(app, &report)), ..row };
    Ok((row, report))
}

/// Saves a new storage with its credentials.
async fn insert(app: &App, tx: &mut Tx, row: &StorageRow, secret: Option<&Secret>) -> Result<()> {
    store::storages::insert(tx, row).await?;
    if let Some(secret) = secret {
        store::secrets::put(tx, app.store.sealer(), row.id.as_str(), CREDENTIALS_SECRET, secret)
            .await?;
    }
    Ok(())
}

/// Refuses a taken name or place. Two storages in the same place would make one copy look like two.
async fn require_unique(
    app: &App,
    project: &ProjectId,
    name: &Name,
    place: &StorageLocation,
    purpose: StoragePurpose,
) -> Result<()> {
    for row in store::storages::list(&mut *app.store.read().await?, project).await? {
        // Checked before anything is created there.
        if &row.name == name {
            return Err(Error::conflict(
                ErrorCode::NameTaken,
                format!("this project already has a storage \"{name}\""),
            ));
        }
        if purpose == StoragePurpose::NewBackups
            && location::location_of(&row).is_ok_and(|known| known.is_same_as(place))
        {
            let why = format!(
                "storage {} already uses this location, so a second copy there would not add protection; choose another location",
                row.name
            );
            return Err(Error::conflict(ErrorCode::StorageTwice, why)
                .with_field(locations::address_field(place)));
        }
    }
    Ok(())
}

/// Validates the limits. A snapshot storage shares disk blocks with the data and transfers nothing,
/// so it can have no bandwidth limit.
fn validate_limits(place: &StorageLocation, limits: &StorageLimits) -> Result<()> {
    limits.validate()?;
    match (place, limits.bandwidth) {
        (StorageLocation::Reflink { .. }, Some(_)) => Err(Error::invalid(
            "bandwidth",
            "a snapshot storage shares disk blocks and transfers no data, so it has no bandwidth limit",
        )),
        _ => Ok(()),
    }
}

fn validate_offsite(place: &StorageLocation, offsite: Option<bool>) -> Result<()> {
    if offsite == Some(true) && matches!(place, StorageLocation::Reflink { .. }) {
        return Err(Error::invalid(
            "offsite",
            "a snapshot storage is on the disk of the databases, so it cannot be off-site",
        ));
    }
    Ok(())
}

/// Whether a check failed for another reason than a lack of space or damage that new backups avoid.
pub(crate) fn is_broken(report: &StorageReport) -> bool {
    report
        .rows
        .iter()
        .any(|r| r.failed() && r.name != SPACE_CHECK && r.name != damage::DAMAGE_CHECK)
}

const SPACE_CHECK: &str = "space";

/// Fails if one of the report's checks has failed. A lack of space counts only for new backups.
fn require_healthy(
    place: &StorageLocation,
    report: &StorageReport,
    purpose: StoragePurpose,
) -> Result<()> {
    let is_fatal =
        |r: &&Check| r.failed() && (r.name != SPACE_CHECK || purpose == StoragePurpose::NewBackups);
    let Some(failed_check) = report.rows.iter().find(is_fatal) else { return Ok(()) };
    let message =
        format!("the storage failed the check \"{}\": {}", failed_check.name, failed_check.detail);
    Err(Error::invalid(locations::field_of_failure(place, &report.rows), message)
        .with_code(ErrorCode::StorageUnwell))
}

async fn change_row(
    app: &App,
    row: &StorageRow,
    change: impl FnOnce(&mut StorageRow),
) -> Result<StorageRow> {
    let mut tx = app.store.begin_write().await?;
    let mut row = store::storages::get(&mut tx, &row.id).await?;
    change(&mut row);
    store::storages::update(&mut tx, &row).await?;
    store::commit(tx).await.map(|()| row)
}

/// Adds a storage for existing repositories of another edition: see [`rekey`].
pub(crate) async fn add_edition(
    app: &App,
    project: &ProjectId,
    new: NewStorage,
    edition: u32,
) -> Result<StorageRow> {
    let row = check_and_add(app, project, new, StoragePurpose::OldBackups, false).await?.row;
    if edition == row.edition {
        Ok(row)
    } else {
        change_row(app, &row, |row| row.edition = edition).await
    }
}

/// Gives a snapshot storage without a path its default one: next to the storage `local`, in the
/// data directory like the databases.
fn with_default_path(app: &App, place: StorageLocation, name: &Name) -> StorageLocation {
    match place {
        StorageLocation::Reflink { path } if path.as_os_str().is_empty() => {
            StorageLocation::Reflink { path: local::directory(app).with_file_name(name.as_str()) }
        }
        other => other,
    }
}

fn health_check_of(app: &App, report: &StorageReport) -> LastHealthCheck {
    LastHealthCheck {
        at: app.now(),
        ok: !report.rows.iter().any(Check::failed),
        rows: report.rows.clone(),
    }
}

/// Checks the storage now and saves the result, also if the check itself fails.
pub async fn check(app: &App, row: &StorageRow) -> Result<StorageReport> {
    let checked = app
        .agent
        .call(&CheckStorage { storage: storages::spec_with_credentials(&app.store, row).await? })
        .await;
    let undeletable_row = undeletable_check(app, row).await?;
    let damaged = damage::damage_check(&mut *app.store.read().await?, row).await?;
    let is_reached = checked
        .as_ref()
        .is_ok_and(|report| !report.rows.iter().any(|r| r.name == "reach" && r.failed()));
    let deleted =
        if is_reached { deleted::check(app, row).await? } else { deleted::last_failed_check(row) };
    // `deleted` is the row about files of backups that were deleted from a versioned bucket. If it
    // has failed, it comes first, because alerts show the first row that failed.
    let (alarm, passed): (Vec<Check>, Vec<Check>) = deleted.into_iter().partition(Check::failed);
    let checked = checked.map(|report| StorageReport {
        rows: [alarm, report.rows, passed, undeletable_row.into_iter().chain(damaged).collect()]
            .concat(),
        ..report
    });
    // A check that could not run is saved as a storage that was not reached.
    let report = match &checked {
        Ok(report) => report.clone(),
        Err(e) => StorageReport {
            rows: vec![Check::new("reach", false, e)],
            free_bytes: None,
            total_bytes: None,
        },
    };
    let mut tx = app.store.begin_write().await?;
    if let Some(current) = store::storages::get(&mut tx, &row.id).await.optional()? {
        if has_recovered(current.last_check.as_ref(), &report.rows) {
            comparison::make_due(&mut tx, &row.id).await?;
        }
        store::storages::update(
            &mut tx,
            &StorageRow { last_check: Some(health_check_of(app, &report)), ..current },
        )
        .await?;
        if checked.is_ok() {
            // A comparison may have changed the records during the check.
            damage::update_health(&mut tx, &row.id).await?;
        }
    }
    store::commit(tx).await?;
    checked
}

pub async fn check_storage(call: Call, id: String) -> Result<Reply> {
    let row = lookup::find(&call, &id).await?;
    let report = check_with_contents(&call.app, &row).await?;
    let result = dto::StorageCheck {
        storage: row.name.to_string(),
        ok: !report.rows.iter().any(Check::failed),
        rows: report.rows,
        free_bytes: report.free_bytes,
        total_bytes: report.total_bytes,
    };
    Reply::checked(result.ok, result)
}

/// Runs [`check`], and compares the storage with the records.
pub async fn check_with_contents(app: &App, row: &StorageRow) -> Result<StorageReport> {
    let mut report = check(app, row).await?;
    let row = app.storage(&row.id).await?;
    if contents::is_comparable(&row) {
        let findings = contents::compare(app, &row).await?;
        report.rows.retain(|check| check.name != damage::DAMAGE_CHECK);
        report.rows.push(findings.to_check());
        let damaged = damage::damage_check(&mut *app.store.read().await?, &row).await?;
        report.rows.extend(damaged);
    }
    Ok(report)
}

/// Returns the row of a report about objects that the storage refuses to delete, if there is one.
async fn undeletable_check(app: &App, row: &StorageRow) -> Result<Option<Check>> {
    let left =
        store::undeletable_objects::of_storage(&mut *app.store.read().await?, &row.id).await?;
    Ok(undeletable::leftovers_check(
        &left,
        self_backup::deletion_refusal(app, row).await?.as_deref(),
    ))
}

/// Fails if the storage has parts of a WAL archive that are still needed.
async fn require_no_wal(tx: &mut Tx, row: &StorageRow) -> Result<()> {
    let archives_here =
        |c: &&Cluster| c.pitr.as_ref().is_some_and(|config| config.storages.contains(&row.id));
    let why = if let Some(c) = store::clusters::all_alive(tx).await?.iter().find(archives_here) {
        let change = ActionKind::ChangePitr.on(&c.name).without_program().with_args("--storage");
        let why = format!(
            "the WAL archive of cluster {} is stored in {}; choose another storage with {change}",
            c.name, row.name
        );
        Message::new(why, [change])
    } else if let Some(id) = store::wal::clusters_in(tx, &row.id).await?.first() {
        let name = store::clusters::get(tx, id).await?.name;
        format!(
            "storage {} has parts of the WAL archive of cluster {name}; they are deleted together \
             with the backups that need them",
            row.name
        )
        .into()
    } else {
        return Ok(());
    };
    Err(Error::conflict(ErrorCode::StorageInUse, why))
}

pub async fn remove_storage(call: Call, id: String) -> Result<()> {
    let row = lookup::find_unchanged(&call, &id).await?;
    remove(&call.app, &row).await
}

/// Removes the storage. Fails if it has copies of existing backups.
pub async fn remove(app: &App, row: &StorageRow) -> Result<()> {
    if row.name.as_str() == LOCAL_STORAGE_NAME {
        return Err(Error::conflict(
            ErrorCode::DefaultStorage,
            "the storage \"local\" cannot be removed: backups go there by default",
        ));
    }
    self_backup::wait_for_copy_naming_successors(app, row).await?;
    let mut tx = app.store.begin_write().await?;
    let filter =
        store::backups::BackupFilter { storage: Some(row.id.clone()), ..Default::default() };
    let page = store::backups::list(&mut tx, &filter, &store::Paging::default()).await?;
    let stored_backups = page.items;
    if !stored_backups.is_empty() {
        let named: Vec<String> = stored_backups
            .iter()
            .take(MAX_NAMED_BACKUPS)
            .map(|b| format!("{} ({})", b.id, b.cluster_name))
            .collect();
        let more = if page.next.is_some() {
            " and many more".to_string()
        } else if stored_backups.len() > MAX_NAMED_BACKUPS {
            format!(" and {} more", stored_backups.len() - MAX_NAMED_BACKUPS)
        } else {
            String::new()
        };
        let retire = ActionKind::RetireStorage.target(&row.name).short();
        let why = format!(
            "storage {} still has {}{more}; delete them first, or if the storage is lost, use \
             {retire}",
            row.name,
            named.join(", ")
        );
        return Err(Error::conflict(ErrorCode::StorageInUse, why).with_action(retire));
    }
    if let Some(s) = store::schedules::of_storage(&mut tx, &row.project, &row.id).await?.first() {
        let why = format!(
            "schedule {} of {} uses storage {}; change its storages first",
            s.name, s.owner, row.name
        );
        return Err(Error::conflict(ErrorCode::StorageInUse, why));
    }
    require_no_wal(&mut tx, row).await?;
    let local = store::storages::by_name(&mut tx, &row.project, LOCAL_STORAGE_NAME).await?;
    storages::retire::redirect(&mut tx, row, &local.id).await?;
    storages::retire::delete(&mut tx, &row.id).await?;
    own_history::note_storage_changed(app, &mut tx, row).await?;
    store::commit(tx).await?;
    app.signals.control_plane_changed.notify_one();
    Ok(())
}

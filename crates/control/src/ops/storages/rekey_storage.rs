//! Change the encryption key of a storage: new backups go to new repositories next to the old ones.
//!
//! The storage is checked first. Then one transaction switches all backups to the new repositories.
//! Existing repositories are not changed.

use crate::{
    App,
    app::call_agent,
    services::{
        backups::own_history,
        storages::{self, CREDENTIALS_SECRET, REKEYED_NAME_SUFFIX},
    },
};
use mainstay_model::{
    Error, ErrorCode, Name, OptionalExtension, Result, StorageId, backup::Check, output,
    schedule::ScheduleOwner,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::CheckStorage;
use mainstay_store as store;
use mainstay_store::{Paging, backups::BackupFilter, storages::StorageRow};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    /// The storage as it is now. It keeps the old repositories, under another name.
    pub old: StorageId,
    /// The ID of the storage that takes over the name and gets the new backups.
    pub new: StorageId,
    /// The number of the new set of repositories, which is one more than the old one.
    pub edition: u32,
    /// How many clusters continue in new repositories.
    pub clusters: u64,
}

steps! {
    Look = effect("look", "Check that the storage is writable", no_undo("only looks")),
    Switch = db("switch", "Use new repositories for new backups, and keep the old ones", no_undo("it is the last step")),
}

pub struct RekeyStorage;

impl Operation for RekeyStorage {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "rekey_storage";
    const WORDING: Wording =
        Wording::new("Change encryption key", "could not change the encryption key of the storage")
            .named("start new repositories");

    async fn effect(
        &self,
        Effect::Look: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        check_storage(cx, state).await
    }

    async fn db(
        &self,
        Db::Switch: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        state.clusters = switch(&cx.app, tx, &state.old, &state.new).await?;
        let row = store::storages::get(tx, &state.new).await?;
        own_history::note_storage_changed(&cx.app, tx, &row).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Succeeded) {
            // Applies the storage's limits to the operations that wait for it.
            cx.app.write_queue.set_limit(&store::storages::get(tx, &state.new).await?);
            cx.app.signals.control_plane_changed.notify_one();
        }
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::StorageRekeyed {
            storage: state.new.clone(),
            before: state.old.clone(),
            clusters: state.clusters,
        }
    }
}

async fn check_storage(cx: &StepContext<App>, state: &State) -> Result<()> {
    let storage = new_spec(&cx.app, state).await?;
    let name = storage.name.clone();
    let report = call_agent(cx, CheckStorage { storage }).await?;
    match report.rows.iter().find(|row| Check::failed(row)) {
        None => Ok(()),
        Some(failed) => Err(Error::failed(
            ErrorCode::StorageUnwell,
            format!("storage {name} failed the check \"{}\": {}", failed.name, failed.detail),
        )),
    }
}

/// Checks that the storage's key can be changed. Fails if it was already changed, if the storage is
/// not writable or not encrypted, or if the name for the old storage is taken.
pub(crate) async fn may(conn: &mut Tx, row: &StorageRow) -> Result<()> {
    storages::require_writable(row)?;
    if row.kind == mainstay_drivers::storage::REFLINK_KIND {
        return Err(Error::invalid(
            "storage",
            format!("storage {} is not encrypted, so it has no encryption key to change", row.name),
        )
        .with_code(ErrorCode::NoKey));
    }
    let old = old_name(row)?;
    match store::storages::by_name(conn, &row.project, old.as_str()).await {
        Ok(_) => Err(Error::conflict(
            ErrorCode::NameTaken,
            format!(
                "a storage {old} already exists, but the old repositories need this name; rename or remove that storage first"
            ),
        )),
        Err(e) if e.kind == mainstay_model::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

/// The new name of the old storage, for example `cloud-edition-1`. Long names are shortened.
pub(crate) fn old_name(row: &StorageRow) -> Result<Name> {
    const MAX_NAME_LENGTH: usize = 40;
    let suffix = format!("{REKEYED_NAME_SUFFIX}{}", row.edition);
    let name = row.name.as_str();
    let stem = &name[..name.len().min(MAX_NAME_LENGTH - suffix.len())];
    Name::parse(&format!("{}{suffix}", stem.trim_end_matches('-')))
}

/// Renames the old storage, gives its name to the new one, and moves everything that uses the old
/// one to the new one. Returns the number of clusters.
pub(crate) async fn switch(
    app: &App,
    tx: &mut Tx,
    old: &StorageId,
    new: &StorageId,
) -> Result<u64> {
    let row = store::storages::get(tx, old).await?;
    may(tx, &row).await?;
    let old_row =
        StorageRow { name: old_name(&row)?, followed_by: Some(new.clone()), ..row.clone() };
    store::storages::update(tx, &old_row).await?;
    let new_row = StorageRow {
        id: new.clone(),
        edition: row.edition + 1,
        created_at: app.now(),
        ..row.clone()
    };
    store::storages::insert(tx, &new_row).await?;
    if let Some(secret) =
        store::secrets::get(tx, app.store.sealer(), old.as_str(), CREDENTIALS_SECRET).await?
    {
        store::secrets::put(tx, app.store.sealer(), new.as_str(), CREDENTIALS_SECRET, &secret)
            .await?;
    }
    rename_copies(tx, old, &old_row).await?;
    // The clusters' lists of storages, the schedules and the WAL archives move to the new storage.
    crate::services::backups::cluster_storages::substitute(tx, old, new).await?;
    let mut affected = std::collections::BTreeSet::new();
    for mut schedule in store::schedules::of_storage(tx, &row.project, old).await? {
        schedule.storages.iter_mut().filter(|id| *id == old).for_each(|id| *id = new.clone());
        if let Some(days) = schedule.copy_retention.remove(old) {
            schedule.copy_retention.insert(new.clone(), days);
        }
        match &schedule.owner {
            ScheduleOwner::Cluster { cluster, .. } => drop(affected.insert(cluster.clone())),
            ScheduleOwner::Group { group, .. } => {
                affected.extend(store::groups::get(tx, group).await?.members)
            }
        }
        store::schedules::update(tx, &schedule).await?;
    }
    for id in store::wal::archiving_clusters(tx).await? {
        let Some(mut cluster) = store::clusters::get(tx, &id).await.optional()? else { continue };
        if let Some(log) = cluster.pitr.as_mut().filter(|log| log.storages.contains(old)) {
            log.storages.iter_mut().filter(|id| *id == old).for_each(|id| *id = new.clone());
            affected.insert(id);
            store::clusters::update(tx, &cluster).await?;
        }
    }
    Ok(affected.len() as u64)
}

/// Writes the old storage's new name into the backups' copies, which repeat it.
async fn rename_copies(tx: &mut Tx, old: &StorageId, row: &StorageRow) -> Result<()> {
    let filter = BackupFilter { storage: Some(old.clone()), ..BackupFilter::default() };
    let mut paging = Paging::new(Some(500), None)?;
    loop {
        let page = store::backups::list(tx, &filter, &paging).await?;
        for mut backup in page.items {
            backup
                .copies
                .iter_mut()
                .filter(|c| &c.storage == old)
                .for_each(|c| c.storage_name = row.name.to_string());
            store::backups::update(tx, &backup).await?;
        }
        let Some(next) = page.next else { return Ok(()) };
        paging.cursor = Some(next);
    }
}

/// Describes the new storage for the agent, before it is saved. It counts as holding no backups:
/// its repositories do not exist yet, and the old ones may be lost.
pub(crate) async fn new_spec(
    app: &App,
    state: &State,
) -> Result<mainstay_drivers::storage::StorageSpec> {
    let row = app.storage(&state.old).await?;
    Ok(mainstay_drivers::storage::StorageSpec {
        edition: state.edition,
        holds_backups: false,
        ..storages::spec_with_credentials(&app.store, &row).await?
    })
}

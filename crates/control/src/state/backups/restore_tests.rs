//! Records the result of a restore test, and chooses the WAL that it replays.

use crate::{
    App,
    plan::backups::pitr,
    state::{backups::wal_archive, storages::read_budget},
};
use mainstay_model::{
    DrillId, Result, StorageId, Time,
    backup::Backup,
    drill::{DrillRecord, DrillResult},
    log::Part,
};
use mainstay_rpc::verbs::Replay;
use mainstay_store as store;

pub(crate) fn record(
    app: &App,
    backup: &Backup,
    result: DrillResult,
    seconds: Option<f64>,
    reason: Option<String>,
) -> DrillRecord {
    DrillRecord {
        id: DrillId::new(),
        project: backup.project.clone(),
        cluster: backup.cluster.clone(),
        backup: backup.id.clone(),
        storage: None,
        engine_version: backup.engine_version.clone(),
        at: app.now(),
        result,
        seconds,
        reason,
        checks: vec![],
    }
}

/// The WAL that a test of the copy in `storage` may replay. The read budgets of other storages have
/// not counted this test.
pub(crate) async fn allowed_wal(
    app: &App,
    backup: &Backup,
    storage: Option<&StorageId>,
) -> Result<Vec<Part>> {
    let mut conn = app.store.read().await?;
    let budgets = read_budget::budgets(&mut conn, &backup.project).await?;
    let mut parts = store::log::parts(&mut conn, &backup.cluster).await?;
    parts.retain(|part| Some(&part.storage) == storage || !budgets.contains_key(&part.storage));
    Ok(parts)
}

pub(crate) async fn replay(
    app: &App,
    backup: &Backup,
    storage: Option<&StorageId>,
    until: Option<Time>,
) -> Result<Option<Replay>> {
    let Some(until) = until else { return Ok(None) };
    let parts = allowed_wal(app, backup, storage).await?;
    let chosen =
        pitr::choose(std::slice::from_ref(backup), &parts, Some(backup), None, until, app.now())?;
    wal_archive::all_there(app, &chosen).await?;
    wal_archive::replay(app, &chosen, until).await.map(Some)
}

//! Records the result of a restore test, and chooses the WAL that it replays.

use crate::{
    App,
    plan::backups::pitr,
    services::{backups::wal_catalogue, storages::read_budget},
};
use mainstay_model::{
    RestoreTestId, Result, StorageId, Time,
    backup::Backup,
    restore_test::{RestoreTestOutcome, RestoreTestRecord},
    wal::WalPart,
};
use mainstay_rpc::verbs::WalReplay;
use mainstay_store as store;

/// Creates the record of a restore test of this backup.
pub(crate) fn new_test_record(
    app: &App,
    backup: &Backup,
    result: RestoreTestOutcome,
    seconds: Option<f64>,
    reason: Option<String>,
) -> RestoreTestRecord {
    RestoreTestRecord {
        id: RestoreTestId::new(),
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
) -> Result<Vec<WalPart>> {
    let mut conn = app.store.read().await?;
    let budgets = read_budget::budgets(&mut conn, &backup.project).await?;
    let mut parts = store::wal::parts(&mut conn, &backup.cluster).await?;
    parts.retain(|part| Some(&part.storage) == storage || !budgets.contains_key(&part.storage));
    Ok(parts)
}

/// Returns the WAL that a test replays to reach `until`, if that is set.
pub(crate) async fn plan_wal_replay(
    app: &App,
    backup: &Backup,
    storage: Option<&StorageId>,
    until: Option<Time>,
) -> Result<Option<WalReplay>> {
    let Some(until) = until else { return Ok(None) };
    let parts = allowed_wal(app, backup, storage).await?;
    let chosen = pitr::choose_source(
        std::slice::from_ref(backup),
        &parts,
        Some(backup),
        None,
        until,
        app.now(),
    )?;
    wal_catalogue::require_parts(app, &chosen).await?;
    wal_catalogue::build_replay(app, &chosen, until).await.map(Some)
}

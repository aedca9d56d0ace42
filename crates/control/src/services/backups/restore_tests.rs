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
    wal::{WalPart, WalProgress},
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
        is_about_wal: false,
    }
}

/// The WAL that a test of the copy in `storage` may replay. The read budgets of other storages have
/// not counted this test.
async fn allowed_wal(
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

/// The end of the WAL that a test of the copy in `storage` replays: that of the same storage, or
/// else of another one. `None` if the backup starts no recovery window.
pub(crate) async fn end_of_wal(
    app: &App,
    backup: &Backup,
    storage: Option<&StorageId>,
) -> Result<Option<WalProgress>> {
    let parts = allowed_wal(app, backup, storage).await?;
    let end = |parts: &[WalPart]| {
        let stretches = pitr::stretches(parts);
        let wal = pitr::longest_stretch(&stretches, backup)?;
        Some(WalProgress { bytes: wal.to, at: wal.until })
    };
    let end = end(&parts_in(&parts, storage)).or_else(|| end(&parts));
    Ok(end.filter(|_| backup.is_good()))
}

fn parts_in(parts: &[WalPart], storage: Option<&StorageId>) -> Vec<WalPart> {
    parts.iter().filter(|part| Some(&part.storage) == storage).cloned().collect()
}

/// Returns the WAL that a test replays to reach `until`, if that is set. A test also tries WAL that
/// has failed before, so that it can close the gap.
pub(crate) async fn plan_wal_replay(
    app: &App,
    backup: &Backup,
    storage: Option<&StorageId>,
    until: Option<Time>,
) -> Result<Option<WalReplay>> {
    let Some(until) = until else { return Ok(None) };
    let parts = allowed_wal(app, backup, storage).await?;
    let bases = [Backup { replay: Default::default(), ..backup.clone() }];
    // The time comes from the primary's host, whose clock may be ahead.
    let now = app.now().max(until);
    let choose =
        |parts: &[WalPart]| pitr::choose_source(&bases, parts, Some(&bases[0]), None, until, now);
    let chosen = choose(&parts_in(&parts, storage)).or_else(|_| choose(&parts))?;
    wal_catalogue::require_parts(app, &chosen).await?;
    wal_catalogue::build_replay(app, &chosen, until).await.map(Some)
}

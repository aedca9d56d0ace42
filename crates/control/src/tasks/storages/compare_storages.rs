//! Compares the records of backups and WAL archives with what each storage has, and replaces the
//! copies that are missing. A storage is due four times a day, and when its health check improves.

use crate::{
    App,
    app::task_results::note_failure,
    plan::storages::{comparison::PERIOD_SECONDS, location},
    requests::storages::{self, contents},
    services::{backups::own_history, storages::comparison},
};
use mainstay_model::Result;
use mainstay_store::storages::StorageRow;

pub async fn all(app: &App) -> Result<()> {
    let rows = app.all_storages().await?;
    for row in &rows {
        if !contents::is_comparable(row) || !comparison::is_due(app, &row.id).await? {
            continue;
        }
        // `is_attempt` is set while a recovery or a rehearsal works with this database. Those
        // search the storages by themselves.
        if own_history::provenance(&mut *app.store.read().await?).await?.is_attempt {
            return Ok(());
        }
        if let Err(e) = compare_and_refill(app, row).await {
            tracing::warn!(
                inside = e.internal_detail,
                "the comparison with storage {} will be repeated: {e}",
                row.name
            );
            note_failure(e.context(format!("storage {}", row.name)));
        }
        comparison::forget_unused(app).await?;
    }
    Ok(())
}

async fn compare_and_refill(app: &App, row: &StorageRow) -> Result<()> {
    let findings = contents::compare(app, row).await?;
    let result = findings.to_check();
    if !result.ok {
        tracing::warn!("storage {}: {}", row.name, result.detail);
    }
    if !findings.has_gaps() {
        return Ok(());
    }
    // Nothing is written to a broken storage. That includes a versioned bucket from which files of
    // backups were deleted, as those deletions can still be undone.
    let may_write = location::accepts_new_backups(row)
        && !storages::is_broken(&storages::check(app, row).await?);
    // `compare` has set an early next comparison because of the gaps. That time stays if
    // `replace_missing` has work left, and otherwise the usual period applies.
    if may_write && contents::replace_missing(app, row, &findings).await? {
        return Ok(());
    }
    comparison::set_next(app, &row.id, PERIOD_SECONDS).await
}

//! Changes the encryption key for future backups.
//!
//! Someone who had a recovery key may have read the master key of a repository, which cannot be
//! changed. So new backups go to new repositories in the same place. The old ones become a storage
//! with another name. Its backups can be used as before until they expire. The new storage keeps
//! the name, limits, label, schedules and WAL archives.

use crate::{
    App,
    ops::storages::rekey_storage::{self, RekeyStorage},
    requests::{
        call::{Call, Plan, Preview},
        storages::lookup,
    },
};
use mainstay_model::{Result, StorageId, text::pluralize};
use mainstay_store::{self as store, storages::StorageRow};

pub async fn rekey_storage(call: Call, id: String) -> Result<Plan> {
    let row = lookup::find_unchanged(&call, &id).await?;
    rekey_storage::may(&mut *call.app.store.read().await?, &row).await?;
    let preview = call.preview(preview_rekey(&call.app, &row)).await?;
    let state = rekey_storage::State {
        old: row.id.clone(),
        new: StorageId::new(),
        edition: row.edition + 1,
        clusters: 0,
    };
    lookup::plan_operation::<RekeyStorage>(call, &row, &state, preview)
}

async fn preview_rekey(app: &App, row: &StorageRow) -> Result<Preview> {
    let mut conn = app.store.read().await?;
    let schedules = store::schedules::of_storage(&mut conn, &row.project, &row.id).await?.len();
    let old = rekey_storage::old_name(row)?;
    let mut does = format!(
        "new repositories with new master keys will be created in storage {}, next to the existing ones; those will be kept as \
         storage {old} until their backups have expired",
        row.name
    );
    let warnings = vec![
        format!(
            "the next backup of every cluster to {} will be a full backup: it shares no data with the old repositories",
            row.name
        ),
        format!(
            "the backups in {old} can still be opened with the old master keys; if this is a risk, delete them earlier"
        ),
    ];
    if schedules > 0 {
        does =
            format!("{does}; {} will use the new repositories", pluralize(schedules, "schedule"));
    }
    Ok(Preview::of::<RekeyStorage>(does).warn(warnings))
}

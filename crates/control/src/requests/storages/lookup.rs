//! Finds the storage that a request names, and submits operations that lock it.

use crate::{
    ops::submit,
    requests::call::{Call, Plan, Preview, etag},
    services::storages,
};
use mainstay_model::Result;
use mainstay_operations::{LockMode, Operation};
use mainstay_store::storages::StorageRow;

/// Finds a storage by ID or name, and sets it as the object for the audit log.
pub(super) async fn find(call: &Call, id: &str) -> Result<StorageRow> {
    let row = storages::resolve(&call.app, &call.project.id, id).await?;
    call.on("storage", row.id.as_str(), row.name.as_str());
    Ok(row)
}

/// Like [`find`], but fails if the storage has changed since the caller read it.
pub(super) async fn find_unchanged(call: &Call, id: &str) -> Result<StorageRow> {
    let row = find(call, id).await?;
    call.require_unchanged(&[&storage_etag(&row)])?;
    Ok(row)
}

/// ETag of a storage: does not change with health checks.
pub(super) fn storage_etag(row: &StorageRow) -> String {
    etag(&StorageRow { last_check: None, ..row.clone() })
}

/// A plan that submits the operation `O`, which locks the storage.
pub(super) fn plan_operation<O: Operation>(
    call: Call,
    row: &StorageRow,
    state: &O::State,
    preview: Preview,
) -> Result<Plan> {
    let subject = Some(submit::subject_of(&row.project, "", row.id.as_str()));
    let submit = submit::submission::<O>(state, subject, LockMode::Exclusive, &call.actor.name)?;
    let preview = preview.locking(row.id.as_str());
    Ok(Plan::start(preview, async move { call.app.runner.submit(submit).await }))
}

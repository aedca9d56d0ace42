//! Repairs the damaged backups and WAL archives in a storage.

use crate::{
    Actor, App,
    ops::{
        storages::repair_storage::{RepairStorage, State},
        submit,
    },
};
use mainstay_model::{OperationId, Result};
use mainstay_operations::LockMode;
use mainstay_store::storages::StorageRow;

pub async fn repair(app: &App, by: &Actor, row: &StorageRow) -> Result<OperationId> {
    let subject = submit::subject_of(&row.project, "", row.id.as_str());
    app.runner
        .submit(submit::submission::<RepairStorage>(
            &State::new(&row.id),
            Some(subject),
            LockMode::Exclusive,
            &by.name,
        )?)
        .await
}

//! Repairs the damaged backups and WAL archives in a storage.

use crate::{
    ops::storages::repair_storage::{RepairStorage, State},
    requests::{
        call::{Call, Plan, Preview},
        storages::lookup,
    },
};
use mainstay_model::Result;

pub async fn repair_storage(call: Call, id: String) -> Result<Plan> {
    let row = lookup::find(&call, &id).await?;
    let summary = format!(
        "all backups and WAL archives in storage {} will be read, and damaged ones repaired where possible",
        row.name
    );
    let cost = "all data in the storage will be downloaded, which the provider may charge for";
    let preview = Preview::of::<RepairStorage>(summary).warn((row.kind == "s3").then_some(cost));
    lookup::plan_operation::<RepairStorage>(call, &row, &State::new(&row.id), preview)
}

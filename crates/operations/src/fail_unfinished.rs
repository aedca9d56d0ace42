//! Ends the unfinished operations of a journal that was restored from a backup.
//!
//! Since the backup, these operations may have continued, ended or been undone. To continue them
//! could do harm, and so could an undo. So each ends as failed with a reason, and a user or a task
//! starts a new one if necessary.

use crate::{
    journal::{self, Journal, store_error},
    record::OperationRecord,
    view::{ExecutionStatus, StepStatus},
};
use futures::future::BoxFuture;
use mainstay_model::{Error, OperationId, Result, Time};

impl Journal {
    /// Ends all unfinished operations as failed with `why`, and returns their number. No runner may
    /// be running.
    pub fn fail_unfinished<'a>(&'a self, why: &'a Error, now: Time) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let mut tx = self.begin().await?;
            let sql = "SELECT id FROM operations WHERE finished_at IS NULL ORDER BY id";
            let ids: Vec<String> =
                sqlx::query_scalar(sql).fetch_all(&mut *tx).await.map_err(store_error)?;
            for id in &ids {
                let Some(id) = OperationId::parse(id) else { continue };
                let Some(mut record) = journal::load(&mut tx, &id).await.map_err(store_error)?
                else {
                    continue;
                };
                let generation = record.generation;
                mark_failed(&mut record, why, now);
                // Higher than any generation that was used before.
                record.generation =
                    journal::next_generation(&mut tx, now).await.map_err(store_error)?;
                journal::save(&mut tx, generation, &record).await.map_err(store_error)?;
            }
            tx.commit().await.map_err(store_error)?;
            Ok(ids.len() as u64)
        })
    }
}

fn mark_failed(record: &mut OperationRecord, why: &Error, now: Time) {
    record.status = ExecutionStatus::Failed;
    record.error = Some(why.clone());
    record.stuck_error = None;
    record.finished_at = Some(now);
    for step in record
        .steps
        .iter_mut()
        .filter(|s| matches!(s.status, StepStatus::Running | StepStatus::Undoing))
    {
        step.status = StepStatus::Failed;
        step.error = Some(why.clone());
        step.finished_at = Some(now);
    }
    record.release();
}

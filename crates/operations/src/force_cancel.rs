//! Interrupts an operation wherever it is, also past its point of no return and during an undo. It
//! is stuck afterwards.

use crate::{
    dispatch::require_compatible,
    journal,
    operation::{OperationOutcome, Tx},
    record::OperationRecord,
    run::stuck_hint,
    runner::RunnerCore,
    step::{ended_operation, run_with_timeout},
    user_actions::{load_record, require_cancellable, with_descendants},
    view::{ExecutionStatus, OperationView, StepStatus},
};
use futures::{FutureExt, future::BoxFuture};
use mainstay_model::{Error, ErrorCode, OperationId, Result};

impl RunnerCore {
    /// Interrupts the running step of the operation and of its children, and leaves them stuck. It
    /// changes nothing if the operation is stuck already.
    pub fn force_cancel<'a>(
        &'a self,
        id: &'a OperationId,
        requested_by: &'a str,
    ) -> BoxFuture<'a, Result<OperationView>> {
        Box::pin(async move {
            let why =
                Error::failed(ErrorCode::Interrupted, format!("interrupted by {requested_by}"));
            let runner = self.clone();
            let owned_id = id.clone();
            let interrupted = self
                .write(move |tx| {
                    let runner = runner.clone();
                    let id = owned_id.clone();
                    let why = why.clone();
                    async move { runner.interrupt_in(tx, &id, &why).await }.boxed()
                })
                .await?;
            for operation in &interrupted {
                self.inner.local.lock().get(operation).inspect(|run| run.stop.cancel());
                self.publish(operation);
            }
            if let Some((listener, app)) = self.inner.registry.listener().zip(self.app()) {
                listener.on_interrupted(&interrupted, &app).await;
            }
            tracing::warn!(operation = %id, requested_by, "operation was interrupted");
            self.notify_changed(id).await
        })
    }

    /// Makes the operation and its active descendants stuck in the journal. Returns those that were
    /// not stuck before.
    async fn interrupt_in(
        &self,
        tx: &mut Tx,
        id: &OperationId,
        why: &Error,
    ) -> Result<Vec<OperationId>> {
        let record = load_record(tx, id).await?;
        if record.status.is_final() {
            // This always fails here, with the error that says how the operation ended.
            require_cancellable(self.registry(), &record)?;
        }
        let mut interrupted = vec![];
        for operation in with_descendants(tx, record)
            .await?
            .into_iter()
            .filter(|operation| operation.status != ExecutionStatus::Stuck)
        {
            interrupted.push(operation.id.clone());
            self.make_stuck(tx, operation, why).await?;
        }
        Ok(interrupted)
    }

    /// Saves one operation as stuck, with `why` as the error of its current step. Its `finished`
    /// hook and the listener run first, unless this version cannot read the operation.
    async fn make_stuck(
        &self,
        tx: &mut Tx,
        mut record: OperationRecord,
        why: &Error,
    ) -> Result<()> {
        // The new generation keeps the dropped run from writing to the journal.
        let generation = record.generation;
        record.generation =
            journal::next_generation(tx, self.now()).await.map_err(journal::store_error)?;
        self.skip_added_steps(&mut record);
        if let Ok(entry) = require_compatible(self.registry(), &record) {
            let cx = self.hook_context(&record, entry.steps())?;
            run_with_timeout(
                self.options().stall_timeout,
                "finished",
                entry.finished(OperationOutcome::Stuck(why), &cx, tx, &mut record.state),
            )
            .await?;
            if let Some(listener) = self.inner.registry.listener() {
                listener
                    .on_ended(&ended_operation(&record, OperationOutcome::Stuck(why)), &cx.app, tx)
                    .await?;
            }
        }
        for step in record
            .steps
            .iter_mut()
            .filter(|step| matches!(step.status, StepStatus::Running | StepStatus::Undoing))
        {
            step.error = Some(why.clone());
            if step.status == StepStatus::Running {
                step.status = StepStatus::Failed;
            }
        }
        record.status = ExecutionStatus::Stuck;
        record.sentence = format!("stuck: {why}; {}", stuck_hint(&record.id));
        record.stuck_error = Some(why.clone());
        record.release();
        self.save_record(tx, generation, &record).await
    }
}

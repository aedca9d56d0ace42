//! Interrupts an operation wherever it is, also past its point of no return and during an undo. It
//! is stuck afterwards.

use crate::{
    choices::{cancellable, read, with_descendants},
    journal,
    operation::{End, Tx},
    record::Record,
    recovery::fitting,
    run::ways_out,
    runner::Runner,
    step::{ended, within},
    view::{Status, StepStatus, View},
};
use futures::FutureExt;
use mainstay_model::{Error, ErrorCode, OperationId, Result};

impl<W: Send + Sync + 'static> Runner<W> {
    /// Drops the running step of the operation and of its children. It changes nothing if the
    /// operation is stuck already.
    pub async fn force_cancel(&self, id: &OperationId, requested_by: &str) -> Result<View> {
        let why = Error::failed(ErrorCode::Interrupted, format!("interrupted by {requested_by}"));
        let me = self.clone();
        let wanted = id.clone();
        let interrupted = self
            .write(move |tx| {
                let me = me.clone();
                let id = wanted.clone();
                let why = why.clone();
                async move { me.interrupt_in(tx, &id, &why).await }.boxed()
            })
            .await?;
        for part in &interrupted {
            self.inner.local.lock().get(part).inspect(|run| run.stop.cancel());
            self.publish(part);
        }
        if let Some((listener, world)) = self.inner.registry.listener().zip(self.world()) {
            listener.interrupted(&interrupted, &world).await;
        }
        tracing::warn!(operation = %id, requested_by, "operation was interrupted");
        self.changed(id).await
    }

    /// Returns the operations that were not stuck before.
    async fn interrupt_in(
        &self,
        tx: &mut Tx,
        id: &OperationId,
        why: &Error,
    ) -> Result<Vec<OperationId>> {
        let record = read(tx, id).await?;
        if record.status.is_final() {
            cancellable(&record)?;
        }
        let mut interrupted = vec![];
        for part in with_descendants(tx, record)
            .await?
            .into_iter()
            .filter(|part| part.status != Status::Stuck)
        {
            interrupted.push(part.id.clone());
            self.make_stuck(tx, part, why).await?;
        }
        Ok(interrupted)
    }

    async fn make_stuck(&self, tx: &mut Tx, mut record: Record, why: &Error) -> Result<()> {
        // The new generation keeps the dropped run from writing to the journal.
        let generation = record.generation;
        record.generation =
            journal::next_generation(tx, self.now()).await.map_err(journal::store_error)?;
        if let Ok(entry) = fitting(&record, self.entry(&record.kind)) {
            let cx = self.bare_cx(&record, entry.steps())?;
            within(
                self.options().stall,
                "finished",
                entry.finished(End::Stuck(why), &cx, tx, &mut record.state),
            )
            .await?;
            if let Some(listener) = self.inner.registry.listener() {
                listener.ended(&ended(&record, End::Stuck(why)), &cx.world, tx).await?;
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
        record.status = Status::Stuck;
        record.sentence = format!("stuck: {why}; {}", ways_out(&record.id));
        record.stuck_error = Some(why.clone());
        record.release();
        self.replace(tx, generation, &record).await
    }
}

//! Releases a schedule's next run when the backup that it waits for has ended.

use crate::App;
use mainstay_model::{OptionalExtension, Result, ScheduleId, schedule::OverlapPolicy};
use mainstay_operations::Tx;
use mainstay_store as store;

/// Called when a backup of the schedule ends, in the same transaction. If the next run waits for
/// it, the run is due now.
pub(crate) async fn release_next_run(
    app: &App,
    tx: &mut Tx,
    schedule_id: Option<&ScheduleId>,
) -> Result<()> {
    let Some(id) = schedule_id else { return Ok(()) };
    let Some(mut schedule) = store::schedules::get(tx, id).await.optional()? else { return Ok(()) };
    if schedule.overlap == OverlapPolicy::Queue
        && schedule.waiting.is_some()
        && schedule.next_at.is_some_and(|at| at > app.now())
    {
        schedule.next_at = Some(app.now());
        store::schedules::update(tx, &schedule).await?;
        app.signals.schedules_changed.notify_one();
    }
    Ok(())
}

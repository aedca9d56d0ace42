//! Lets a black-box test pause an operation at an exact step, so that it can kill Mainstay there or
//! interrupt the operation. Most steps are too short to be hit from outside.

use async_trait::async_trait;
use mainstay_operations::{FaultAction, FaultInjector, FaultPoint, FaultTiming};
use std::path::PathBuf;

/// A directory whose files name the points. `KIND.STEP` is before a step, and `KIND.STEP.done` is
/// after its effect but before its record. Each file pauses once, and is then renamed to `paused`.
pub struct PausePoints(pub PathBuf);

#[async_trait]
impl FaultInjector for PausePoints {
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        let suffix = match point.when {
            FaultTiming::BeforeStep if !point.undo => "",
            FaultTiming::AfterEffectBeforeRecord if !point.undo => ".done",
            _ => return FaultAction::Proceed,
        };
        let file = self.0.join(format!("{}.{}{suffix}", point.kind, point.step));
        if std::fs::rename(file, self.0.join("paused")).is_ok() {
            // An interruption or a shutdown drops the run, which ends this wait.
            std::future::pending::<()>().await;
        }
        FaultAction::Proceed
    }
}

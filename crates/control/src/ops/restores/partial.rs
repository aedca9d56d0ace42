//! Restores as little of a backup as one table or database needs.

use crate::{App, app::call_agent_on};
use mainstay_drivers::partial::RestoreSubset;
use mainstay_model::{ErrorCode, HostId, Result, output::RestoredFiles};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{StagePartialRestore, StageRestore};

pub(super) async fn restore(
    cx: &StepContext<App>,
    host: Option<&HostId>,
    restore: StageRestore,
    subset: RestoreSubset,
) -> Result<RestoredFiles> {
    let partial = StagePartialRestore { restore: restore.clone(), subset };
    let restored = call_agent_on(cx, host, partial).await?;
    if let RestoredFiles::Full { reason } = &restored {
        tracing::info!(operation = %cx.operation, "restoring the whole backup: {reason}");
        call_agent_on(cx, host, restore).await.map_err(|e| match e.code {
            ErrorCode::NoSpace => e.context(format!("the whole backup is needed ({reason})")),
            _ => e,
        })?;
    }
    Ok(restored)
}

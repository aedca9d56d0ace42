//! Notices that this control plane was replaced while it runs. A *claim* is the rank of a control
//! plane. Each writes its claim to the storages, and one that finds a higher claim was replaced.

use crate::{App, requests::hosts::claims::record_replacement, services::hosts::claims};
use mainstay_model::Result;
use mainstay_operations::{ExecutionStatus, OperationFilter};
use std::time::Duration;

/// Every use of a storage checks its claim. These periods are for an idle storage, and for one that
/// a long backup or prune is using.
const WHEN_IDLE: Duration = Duration::from_secs(600);
const DURING_OPERATIONS: Duration = Duration::from_secs(60);

pub async fn check_storages(app: &App) -> Result<()> {
    if app.leadership.storage_claims.get().is_none() {
        return Ok(());
    }
    let running = app
        .runner
        .list(
            OperationFilter {
                status: Some(ExecutionStatus::Running),
                ..OperationFilter::default()
            },
            None,
            1,
        )
        .await?;
    let max_age = if running.items.is_empty() { WHEN_IDLE } else { DURING_OPERATIONS };
    claims::refresh_storages(app, max_age, Duration::ZERO).await
}

/// Records the replacement, and restarts the process by cancelling the token `restart`. The restart
/// ends everything that is under way, as a crash would.
pub async fn restart_if_replaced(app: &App) -> Result<()> {
    let Some(replaced) = app.leadership.replaced() else { return Ok(()) };
    let recorded = record_replacement(app, &replaced).await;
    // It restarts even if recording failed, as on a full disk: the next start finds the higher
    // claim again.
    app.leadership.restart.cancel();
    recorded
}

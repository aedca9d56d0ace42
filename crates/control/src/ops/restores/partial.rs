//! Restores as little of a backup as one table or database needs.

use crate::{App, app::act_on};
use mainstay_drivers::partial::Subset;
use mainstay_model::{ErrorCode, HostId, Result, output::RestoredFiles};
use mainstay_operations::Cx;
use mainstay_rpc::verbs::{RestoreBeside, RestorePart};

pub(super) async fn restore(
    cx: &Cx<App>,
    host: Option<&HostId>,
    restore: RestoreBeside,
    subset: Subset,
) -> Result<RestoredFiles> {
    let restored = match act_on(cx, host, RestorePart { restore: restore.clone(), subset }).await {
        Err(e) if e.code == ErrorCode::HostOutdated => {
            RestoredFiles::full("the host runs an older version of Mainstay")
        }
        restored => restored?,
    };
    if let RestoredFiles::Full { reason } = &restored {
        tracing::info!(operation = %cx.operation, "restoring the whole backup: {reason}");
        act_on(cx, host, restore).await.map_err(|e| match e.code {
            ErrorCode::NoSpace => e.context(format!("the whole backup is needed ({reason})")),
            _ => e,
        })?;
    }
    Ok(restored)
}

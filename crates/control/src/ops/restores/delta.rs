//! Restores a backup next to existing data. Where the disk supports reflinks, both share their
//! identical blocks.

use crate::{App, app::call_agent, services::restores::delta::support};
use mainstay_model::{NodeId, Result};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{DeltaBasis, RestoreDelta, StageRestore, StagedData};

/// `basis` is a node on the same host, whose files are probably similar to those of the backup.
pub(crate) async fn restore_beside(
    cx: &StepContext<App>,
    restore: StageRestore,
    basis: &NodeId,
) -> Result<StagedData> {
    match support(&cx.app, restore.plan.clone()).await.shares_blocks() {
        true => {
            call_agent(cx, RestoreDelta { restore, basis: DeltaBasis::Clone(basis.clone()) }).await
        }
        false => call_agent(cx, restore).await,
    }
}

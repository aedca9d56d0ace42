//! Restores a backup next to existing data. Where the disk supports reflinks, both share their
//! identical blocks.

use crate::{App, app::act, state::restores::delta::support};
use mainstay_model::{NodeId, Result};
use mainstay_operations::Cx;
use mainstay_rpc::verbs::{Basis, RestoreBeside, RestoreDelta, RestoredBeside};

/// `basis` is a node on the same host, whose files are probably similar to those of the backup.
pub(crate) async fn restore_beside(
    cx: &Cx<App>,
    restore: RestoreBeside,
    basis: &NodeId,
) -> Result<RestoredBeside> {
    match support(&cx.world, restore.plan.clone()).await.shares_blocks() {
        true => act(cx, RestoreDelta { restore, basis: Basis::Clone(basis.clone()) }).await,
        false => act(cx, restore).await,
    }
}

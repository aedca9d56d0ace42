//! Gives a new copy the present data of its source as reflinks, without a backup.

use crate::{
    App,
    app::call_agent,
    services::{
        backups,
        clusters::{topology, unlogged},
        monitoring::probe,
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{BackupId, Error, ErrorCode, NodeId, Result};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{StageClone, StageRestore, StagedData, WaitForPosition};

/// How long a replica may take to reach the position of its primary.
const CATCH_UP_MS: u64 = 60_000;

/// Clones the data of the running `node` into the directory `label` of the new node of `plan`.
/// `backup` is an earlier backup of the source cluster. Its data is not read here: the clone is
/// verified against it later.
pub(super) async fn stage(
    cx: &StepContext<App>,
    plan: NodePlan,
    label: &str,
    backup: &BackupId,
    node: &NodeId,
) -> Result<StagedData> {
    let backup = backups::get(&cx.app, backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.app, &backup, None).await?;
    let topology = topology::load(&cx.app, &backup.cluster).await?;
    let source = topology.plan_of(node)?;
    let primary = topology.primary()?;
    let is_replica = primary.id != *node;
    if is_replica {
        // The copy must have everything that was committed before it was requested.
        probe::probe_cluster(&cx.app, &topology).await?;
        let position = cx.app.observed(&primary.id).position.ok_or_else(|| {
            let sentence = format!(
                "the present data cannot be copied, as {} does not report its position; copy the newest backup instead",
                primary.name
            );
            Error::failed(ErrorCode::PositionUnknown, sentence)
        })?;
        let wait = WaitForPosition { plan: source.clone(), position, timeout_ms: CATCH_UP_MS };
        call_agent(cx, wait).await?;
    }
    let restore = StageRestore {
        plan,
        repository,
        snapshot,
        label: label.into(),
        restore_test: None,
        replay: None,
        accept_differences: false,
        slots: None,
    };
    let reference = backup.metadata.unwrap_or_default();
    let mut staged = call_agent(cx, StageClone { restore, source, reference }).await?;
    if is_replica {
        // Only the primary knows whether unlogged tables have rows.
        staged.facts.unlogged = unlogged::find(&cx.app, &topology).await.unwrap_or_default();
    }
    Ok(staged)
}

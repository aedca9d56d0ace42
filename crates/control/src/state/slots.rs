//! Replication slots of consumers, and whether they follow a promotion.

use crate::{App, state::topology::Topology};
use mainstay_model::{Error, ErrorCode, NodeId, Result};
use mainstay_rpc::verbs::{KeepSlots, ListSlots, SyncedSlots};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A copy is complete only after the consumer has confirmed a later position, which many do every 10 s.
const SYNC_TIMEOUT: Duration = Duration::from_secs(45);

/// Only a replication user can create one.
pub(crate) async fn may_have(app: &App, topology: &Topology) -> Result<bool> {
    Ok(topology.accounts.has_replication_user() && app.engine_can(&topology.cluster.engine, "slots").await?)
}

/// A sentence about the slots that no replica has.
pub async fn lost_by_promotion(app: &App, topology: &Topology) -> Option<String> {
    may_have(app, topology).await.ok().filter(|may_have| *may_have)?;
    let slots = app.agent.look(&ListSlots { plan: topology.primary_plan().ok()? }).await.ok()?;
    let names = slots.into_iter().filter(|slot| !slot.failover && !slot.lost).map(|slot| slot.name).collect::<Vec<_>>().join(", ");
    let sentence =
        || format!("these replication slots do not follow a promotion in this version, so their consumers must start again: {names}");
    (!names.is_empty()).then(sentence)
}

/// Returns when the replica has a copy of each slot that can be copied.
pub(crate) async fn wait_for_copies(app: &App, topology: &Topology, replica: &NodeId) -> Result<()> {
    if !may_have(app, topology).await? {
        return Ok(());
    }
    let deadline = Instant::now() + SYNC_TIMEOUT;
    loop {
        let slots = app.agent.look(&KeepSlots { plan: topology.primary_plan()? }).await?;
        let synced = app.agent.look(&SyncedSlots { plan: topology.plan_of(replica)? }).await?;
        let Some(missing) = slots.iter().find(|slot| slot.failover && !slot.lost && !synced.contains(&slot.name)) else { return Ok(()) };
        if Instant::now() > deadline {
            let (node, cluster, slot) = (&topology.node(replica)?.name, &topology.cluster.name, &missing.name);
            let sentence = format!(
                "{node} has no copy of the replication slot {slot} yet, so its consumer would miss changes; let the consumer read and try \
                 again, or delete the slot with `mainstay cluster slots {cluster} --delete {slot}`"
            );
            return Err(Error::conflict(ErrorCode::SlotNotSynced, sentence));
        }
        sleep(Duration::from_millis(500)).await;
    }
}

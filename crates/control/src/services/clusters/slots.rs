//! Finds the replication slots that users have created for change data capture, and warns about
//! actions that would lose them.
//!
//! A slot survives a promotion only if the promoted replica has a complete *copy* of it.

use crate::{
    App,
    plan::clusters::slots::{SeenSlots, loss_warning, usable_names},
    services::clusters::topology::{self, Topology},
};
use futures::future::join_all;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, NodeId, Result, db_user::ReplicationSlot,
};
use mainstay_rpc::verbs::{EnableSlotFailover, ListReplicationSlots, ListSyncedSlots};
use mainstay_store as store;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The slots of each cluster are stored, because a primary that is lost cannot name them.
const SEEN_KEY_PREFIX: &str = "slots/";

/// A copy is complete only after the consumer has confirmed a later position, which many do every
/// 10 s.
const SYNC_TIMEOUT: Duration = Duration::from_secs(45);

/// Returns whether the cluster can have slots. Only a replication user can create one.
pub(crate) async fn can_have_slots(app: &App, topology: &Topology) -> Result<bool> {
    Ok(topology.accounts.has_replication_user()
        && app.engine_supports(&topology.cluster.engine, "slots").await?)
}

/// Returns the slots that the task `slots` has last stored for the cluster, if any.
pub(crate) async fn last_seen(app: &App, cluster: &ClusterId) -> Result<Option<SeenSlots>> {
    let stored = app.stored_value(&format!("{SEEN_KEY_PREFIX}{cluster}")).await?;
    stored.map(|text| serde_json::from_str(&text).map_err(Error::internal)).transpose()
}

pub(crate) async fn save_seen(app: &App, cluster: &ClusterId, seen: &SeenSlots) -> Result<()> {
    let text = serde_json::to_string(seen).map_err(Error::internal)?;
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &format!("{SEEN_KEY_PREFIX}{cluster}"), &text).await?;
    store::commit(tx).await
}

/// Forgets a slot that was deleted on purpose, so that it raises no alert, even if a promotion
/// follows at once.
pub(crate) async fn forget(app: &App, cluster: &ClusterId, name: &str) -> Result<()> {
    let Some(mut seen) = last_seen(app, cluster).await? else { return Ok(()) };
    seen.names.retain(|other| other != name);
    save_seen(app, cluster, &seen).await
}

/// Deletes what is stored about the slots of all other clusters.
pub(crate) async fn forget_other_clusters(app: &App, clusters: &[&Topology]) -> Result<()> {
    let mut keys = store::kv::keys(&mut *app.store.read().await?, SEEN_KEY_PREFIX).await?;
    keys.retain(|key| {
        clusters
            .iter()
            .all(|topology| key.strip_prefix(SEEN_KEY_PREFIX) != Some(topology.cluster.id.as_str()))
    });
    if keys.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for key in &keys {
        store::kv::delete(&mut tx, key).await?;
    }
    store::commit(tx).await
}

/// The usable slots of a node; on a replica, the complete copies. `None` if the node does not
/// answer.
async fn usable_slots_on(app: &App, topology: &Topology, node: &NodeId) -> Option<Vec<String>> {
    let verb = ListReplicationSlots { plan: topology.plan_of(node).ok()? };
    let slots = timeout(LIST_TIMEOUT, app.agent.call(&verb)).await.ok()?.ok()?;
    Some(usable_names(&slots))
}

/// The slots of the primary, or those that it had when it last answered.
async fn primary_slot_names(app: &App, topology: &Topology) -> Result<Vec<String>> {
    if !can_have_slots(app, topology).await? {
        return Ok(vec![]);
    }
    if let Some(primary) = &topology.cluster.primary
        && let Some(names) = usable_slots_on(app, topology, primary).await
    {
        return Ok(names);
    }
    Ok(last_seen(app, &topology.cluster.id).await?.map(|seen| seen.names).unwrap_or_default())
}

/// Returns the slots of the primary. A slot's `failover` stays set only if each replica has a
/// complete copy of it, as any replica can take over.
pub(crate) async fn list(app: &App, topology: &Topology) -> Result<Vec<ReplicationSlot>> {
    let mut slots =
        app.agent.call(&ListReplicationSlots { plan: topology.primary_plan()? }).await?;
    if slots.iter().all(|slot| !slot.failover) {
        return Ok(slots);
    }
    let replicas: Vec<&NodeId> = topology.replicas().map(|replica| &replica.id).collect();
    let copies =
        join_all(replicas.iter().map(|replica| usable_slots_on(app, topology, replica))).await;
    for slot in &mut slots {
        let is_copied = !copies.is_empty()
            && copies
                .iter()
                .all(|names| names.as_ref().is_some_and(|names| names.contains(&slot.name)));
        slot.failover &= is_copied && !slot.lost;
    }
    Ok(slots)
}

/// Returns a warning about the slots that are lost when the data of the cluster is replaced.
pub async fn data_replacement_warning(app: &App, cluster: &ClusterId) -> Result<Option<String>> {
    let topology = topology::load(app, cluster).await?;
    Ok(loss_warning(&primary_slot_names(app, &topology).await?))
}

/// Returns a warning about the slots that are deleted together with this database.
pub async fn database_deletion_warning(
    app: &App,
    cluster: &ClusterId,
    database: &str,
) -> Result<Option<String>> {
    let topology = topology::load(app, cluster).await?;
    if !can_have_slots(app, &topology).await? {
        return Ok(None);
    }
    let mut slots =
        app.agent.call(&ListReplicationSlots { plan: topology.primary_plan()? }).await?;
    slots.retain(|slot| slot.database == database);
    Ok(loss_warning(&usable_names(&slots)))
}

/// Returns a warning about the slots of which this replica has no complete copy. A forced promotion does
/// not wait for one.
pub async fn forced_promotion_warning(
    app: &App,
    topology: &Topology,
    replica: &NodeId,
) -> Result<Option<String>> {
    let mut lost = primary_slot_names(app, topology).await?;
    if !lost.is_empty() {
        let copies = usable_slots_on(app, topology, replica).await.unwrap_or_default();
        lost.retain(|name| !copies.contains(name));
    }
    Ok(loss_warning(&lost))
}

/// Returns a warning about the slots that the engine does not copy to replicas, or one that says
/// that the slots could not be listed.
pub async fn promotion_warning(app: &App, topology: &Topology) -> Option<String> {
    let listed = async {
        match can_have_slots(app, topology).await? {
            true => app.agent.call(&ListReplicationSlots { plan: topology.primary_plan()? }).await,
            false => Ok(vec![]),
        }
    };
    let slots = match listed.await {
        Ok(slots) => slots,
        Err(e) => {
            return Some(format!(
                "it is unknown whether all replication slots follow a promotion: {e}"
            ));
        }
    };
    let names = slots
        .into_iter()
        .filter(|slot| !slot.failover && !slot.lost)
        .map(|slot| slot.name)
        .collect::<Vec<_>>()
        .join(", ");
    let message = || {
        format!(
            "these replication slots do not follow a promotion in this version, so their consumers must start again: {names}"
        )
    };
    (!names.is_empty()).then(message)
}

/// Fails if a promotion would lose a slot of the serving primary.
pub(crate) async fn require_all_follow(app: &App, topology: &Topology) -> Result<()> {
    let is_serving = app.observed(&topology.primary()?.id).is_serving();
    if !is_serving || promotion_warning(app, topology).await.is_none() {
        return Ok(());
    }
    // A new slot is marked for failover only after some seconds.
    let mut slots = app.agent.call(&EnableSlotFailover { plan: topology.primary_plan()? }).await?;
    slots.retain(|slot| !slot.failover);
    refuse_loss(loss_warning(&usable_names(&slots)))
}

/// Fails if the cluster has slots, which are lost when its data is replaced by an upgraded copy.
pub(crate) async fn guard_upgrade(
    app: &App,
    cluster: &ClusterId,
    allows_data_loss: bool,
) -> Result<()> {
    if allows_data_loss {
        return Ok(());
    }
    let option = ActionKind::OptionAllowDataLoss.action();
    refuse_loss(data_replacement_warning(app, cluster).await?).map_err(|e| {
        e.with_hint(format!("let the consumers read everything, and then use {option}"))
            .with_action(option)
    })
}

fn refuse_loss(warning: Option<String>) -> Result<()> {
    warning.map_or(Ok(()), |warning| Err(Error::conflict(ErrorCode::WouldLoseData, warning)))
}

/// Waits until the replica has a copy of each slot that can be copied. Fails after
/// [`SYNC_TIMEOUT`].
pub(crate) async fn wait_for_copies(
    app: &App,
    topology: &Topology,
    replica: &NodeId,
) -> Result<()> {
    if !can_have_slots(app, topology).await? {
        return Ok(());
    }
    let deadline = Instant::now() + SYNC_TIMEOUT;
    loop {
        let slots = app.agent.call(&EnableSlotFailover { plan: topology.primary_plan()? }).await?;
        let synced = app.agent.call(&ListSyncedSlots { plan: topology.plan_of(replica)? }).await?;
        let Some(missing) =
            slots.iter().find(|slot| slot.failover && !slot.lost && !synced.contains(&slot.name))
        else {
            return Ok(());
        };
        if Instant::now() > deadline {
            let node = &topology.node(replica)?.name;
            let cluster = &topology.cluster.name;
            let slot = &missing.name;
            let delete = ActionKind::DeleteSlot.on(cluster).target(slot);
            let message = format!(
                "{node} has no copy of the replication slot {slot} yet, so its consumer would \
                 miss changes; let the consumer read and try again, or delete the slot with \
                 {delete}"
            );
            return Err(Error::conflict(ErrorCode::SlotNotSynced, message).with_action(delete));
        }
        sleep(Duration::from_millis(500)).await;
    }
}

//! Sets replication slots up to follow a promotion, and raises an alert for one that holds much WAL back.

use crate::{
    App,
    state::{
        alerts, slots,
        topology::{Topology, census},
    },
};
use futures::future::join_all;
use mainstay_model::{
    Result,
    alert::{AlertKind, Condition},
    amount::about,
    cluster::Cluster,
    db_user::ReplicationSlot,
};
use mainstay_rpc::verbs::KeepSlots;
use mainstay_store as store;

pub async fn all(app: &App) -> Result<()> {
    let census = census(app).await?;
    let clusters: Vec<&Topology> = census.staying().filter(|topology| topology.accounts.has_replication_user()).map(|t| &**t).collect();
    let found = join_all(clusters.iter().map(|topology| keep(app, topology))).await;
    let open = store::alerts::all_open(&mut *app.store.read().await?).await?;
    let mut holding = vec![];
    for (Topology { cluster, .. }, slots) in clusters.into_iter().zip(found) {
        let known = open
            .iter()
            .map(|alert| &alert.condition)
            .filter(|c| c.kind == AlertKind::SlotBehind && c.cluster.as_ref() == Some(&cluster.id));
        match slots {
            Ok(slots) => holding.extend(slots.iter().filter_map(|slot| condition(cluster, slot))),
            // Unknown is not resolved.
            Err(_) => holding.extend(known.cloned()),
        }
    }
    alerts::settle(app, &[AlertKind::SlotBehind], &holding).await
}

async fn keep(app: &App, topology: &Topology) -> Result<Vec<ReplicationSlot>> {
    if slots::may_have(app, topology).await? { app.agent.look(&KeepSlots { plan: topology.primary_plan()? }).await } else { Ok(vec![]) }
}

fn condition(cluster: &Cluster, slot: &ReplicationSlot) -> Option<Condition> {
    let (name, delete) = (&slot.name, format!("`mainstay cluster slots {} --delete {}`", cluster.name, slot.name));
    let sentence = match slot.retained_bytes.zip(slot.limit_bytes) {
        _ if slot.lost => format!(
            "the replication slot {name} of cluster {} is lost: changes that its consumer has not read are gone. Delete it with {delete}, and \
             start the consumer again from a new snapshot",
            cluster.name
        ),
        Some((retained, limit)) if retained > limit / 2 => format!(
            "the replication slot {name} of cluster {} holds back more than {} of WAL, and is lost at {}. Start its consumer, raise the \
             setting max_slot_wal_keep_size, or delete the slot with {delete}",
            cluster.name,
            about(limit / 2),
            about(limit)
        ),
        _ => return None,
    };
    Some(Condition {
        object_kind: "slot".into(),
        object: format!("{}/{name}", cluster.id),
        ..Condition::of_cluster(cluster, AlertKind::SlotBehind, sentence)
    })
}

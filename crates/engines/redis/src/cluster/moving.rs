//! Moves slots between primaries, key by key. While a slot is open, the source sends clients to the
//! target for each key that it does not have, so a move can be left and continued at any point.

use super::{
    move_settings,
    primary::{Primary, set_slots},
    table::Table,
    transfer::Transfer,
};
use crate::connect::{admin, admin_at};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode, shard::HashSlots};
use redis::cmd;

const SLOTS_AT_ONCE: usize = 16;

pub(super) async fn incoming(node: &Node) -> Result<HashSlots> {
    let mut session = admin(node).await?;
    let table = Table::read(&mut session).await?;
    let foreign = HashSlots::all().without(&table.own().slots);
    // Redis forgets at a failover that it imports a slot, but keeps the keys.
    let counting = foreign
        .iter()
        .map(|slot| cmd("CLUSTER").arg("COUNTKEYSINSLOT").arg(slot).to_owned())
        .collect();
    let counts = session.ask_each("counting keys", counting, &[]).await?;
    let is_incoming = |(slot, count): &(u16, redis::Value)| {
        *count != redis::Value::Int(0) || table.own().importing.contains(*slot)
    };
    Ok(foreign.iter().zip(counts).filter(is_incoming).map(|(slot, _)| slot).collect())
}

pub(super) async fn close(node: &Node) -> Result<()> {
    let mut session = admin(node).await?;
    let open: Vec<u16> = Table::read(&mut session).await?.own().open().iter().collect();
    set_slots(&mut session, &open, &["STABLE"]).await.map_err(may_pass)
}

pub(super) async fn move_slots(
    node: &Node,
    target: &ClusterPeer,
    slots: &HashSlots,
    progress: &Progress,
) -> Result<()> {
    let moving = async {
        let mut from = Primary::new(&node.plan.name, admin(node).await?).await?;
        let mut to = Primary::new(&target.name, admin_at(node, target).await?).await?;
        let arrived = slots.intersection(&to.slots);
        let rest = slots.without(&to.slots);
        if !rest.without(&from.slots).is_empty() {
            return Err(Error::unavailable(
                ErrorCode::SlotsMoving,
                format!("{} does not have the slots that it should hand over", from.name),
            ));
        }
        move_settings::allow_writes(&mut to.session).await?;
        if to.slots.is_empty() {
            let functions: Vec<u8> =
                from.session.ask("reading its functions", cmd("FUNCTION").arg("DUMP")).await?;
            to.session
                .ask::<()>(
                    "loading functions",
                    cmd("FUNCTION").arg("RESTORE").arg(functions).arg("REPLACE"),
                )
                .await?;
        }
        // After a failover of the source, Redis knows no owner of the slots that it imports, and
        // refuses their keys.
        let table = Table::read(&mut to.session).await?;
        let ownerless =
            table.owners().fold(table.own().importing.intersection(&rest), |left, owner| {
                left.without(&owner.slots)
            });
        set_slots(&mut to.session, &ownerless.iter().collect::<Vec<_>>(), &["NODE", &from.id])
            .await?;
        set_slots(&mut from.session, &arrived.iter().collect::<Vec<_>>(), &["NODE", &to.id])
            .await?;
        from.wait_for_replicas(node).await?;
        to.wait_for_replicas(node).await?;
        let rest: Vec<u16> = rest.iter().collect();
        hand_over(Transfer { node, target, from, to, progress }, &rest).await?;
        move_settings::reset_all(node).await
    };
    moving.await.map_err(may_pass)
}

async fn hand_over(mut transfer: Transfer<'_>, slots: &[u16]) -> Result<()> {
    let source_id = transfer.from.id.clone();
    let target_id = transfer.to.id.clone();
    let direction = format!("{} to {}", transfer.from.name, transfer.to.name);
    let mut keys = 0;
    for (n, batch) in slots.chunks(SLOTS_AT_ONCE).enumerate() {
        if transfer.progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "cancelled"));
        }
        set_slots(&mut transfer.to.session, batch, &["IMPORTING", &source_id]).await?;
        set_slots(&mut transfer.from.session, batch, &["MIGRATING", &target_id]).await?;
        if n == 0 {
            // A source that took over during the move knows again which slots are open.
            move_settings::allow_writes(&mut transfer.from.session).await?;
        }
        while let moved @ 1.. = transfer.move_batch(batch).await? {
            keys += moved;
            transfer.progress.start_phase(&format!(
                "{direction}: {} of {} slots, {keys} keys",
                n * SLOTS_AT_ONCE,
                slots.len()
            ));
        }
        // The source deletes what it still has of a slot that it hands over. A replica of it that
        // has such keys would move them again.
        transfer.from.wait_for_replicas(transfer.node).await?;
        set_slots(&mut transfer.to.session, batch, &["NODE", &target_id]).await?;
        set_slots(&mut transfer.from.session, batch, &["NODE", &target_id]).await?;
    }
    Ok(())
}

/// A server refuses these commands when roles have changed. The caller finds the primaries again.
fn may_pass(e: Error) -> Error {
    match e.code {
        ErrorCode::EngineRefused if e.message.contains("OOM") => Error::failed(
            ErrorCode::DoesNotFit,
            format!("{}; raise maxmemory, or choose more shards", e.message),
        ),
        ErrorCode::EngineRefused => Error::unavailable(ErrorCode::SlotsMoving, e.message),
        _ => e,
    }
}

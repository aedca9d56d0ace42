//! Moves slots between primaries, key by key. While a slot is open, the source redirects clients to
//! the target for each key that it does not have, so a move can be interrupted and continued at any
//! point.
//!
//! A slot is *open* while it is in the state `MIGRATING` at the source or `IMPORTING` at the
//! target.

use super::{
    move_settings,
    primary::{Primary, set_slots},
    table::Table,
    transfer::Transfer,
};
use crate::connect::{admin_session, peer_admin_session};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode, shard::HashSlots};
use redis::cmd;

const SLOTS_AT_ONCE: usize = 16;

/// Returns the slots that the node imports, or has keys of without owning them.
pub(super) async fn incoming_slots(node: &Node) -> Result<HashSlots> {
    let mut session = admin_session(node).await?;
    let table = Table::read(&mut session).await?;
    let foreign = HashSlots::all().without(&table.myself().slots);
    // Redis forgets at a failover that it imports a slot, but keeps the keys.
    let counting = foreign
        .iter()
        .map(|slot| cmd("CLUSTER").arg("COUNTKEYSINSLOT").arg(slot).to_owned())
        .collect();
    let counts = session.query_each("counting keys", counting, &[]).await?;
    let is_incoming = |(slot, count): &(u16, redis::Value)| {
        *count != redis::Value::Int(0) || table.myself().importing.contains(*slot)
    };
    Ok(foreign.iter().zip(counts).filter(is_incoming).map(|(slot, _)| slot).collect())
}

/// Ends the importing or migrating state of all slots of the node.
pub(super) async fn close_open_slots(node: &Node) -> Result<()> {
    let mut session = admin_session(node).await?;
    let open: Vec<u16> = Table::read(&mut session).await?.myself().open_slots().iter().collect();
    set_slots(&mut session, &open, &["STABLE"]).await.map_err(classify_refusal)
}

/// Moves the slots from `node` to `target_peer`. It first repairs what an interrupted move has
/// left, so it can be called again with the same slots.
pub(super) async fn move_slots(
    node: &Node,
    target_peer: &ClusterPeer,
    slots: &HashSlots,
    progress: &Progress,
) -> Result<()> {
    let moving = async {
        let mut source = Primary::new(&node.plan.name, admin_session(node).await?).await?;
        let mut target =
            Primary::new(&target_peer.name, peer_admin_session(node, target_peer).await?).await?;
        let arrived = slots.intersection(&target.slots);
        let remaining = slots.without(&target.slots);
        if !remaining.without(&source.slots).is_empty() {
            return Err(Error::unavailable(
                ErrorCode::SlotsMoving,
                format!("{} does not have the slots that it should hand over", source.name),
            ));
        }
        move_settings::allow_writes(&mut target.session).await?;
        // A new shard needs the functions too, which belong to no slot.
        if target.slots.is_empty() {
            let functions: Vec<u8> =
                source.session.query("reading its functions", cmd("FUNCTION").arg("DUMP")).await?;
            target
                .session
                .query::<()>(
                    "loading functions",
                    cmd("FUNCTION").arg("RESTORE").arg(functions).arg("REPLACE"),
                )
                .await?;
        }
        // After a failover of the source, Redis knows no owner of the slots that it imports, and
        // refuses their keys.
        let table = Table::read(&mut target.session).await?;
        let ownerless = table
            .owners()
            .fold(table.myself().importing.intersection(&remaining), |unowned, owner| {
                unowned.without(&owner.slots)
            });
        set_slots(
            &mut target.session,
            &ownerless.iter().collect::<Vec<_>>(),
            &["NODE", &source.id],
        )
        .await?;
        // The source may not know yet that the target owns the slots that have arrived.
        set_slots(&mut source.session, &arrived.iter().collect::<Vec<_>>(), &["NODE", &target.id])
            .await?;
        source.wait_for_replicas(node).await?;
        target.wait_for_replicas(node).await?;
        let remaining: Vec<u16> = remaining.iter().collect();
        hand_over(Transfer { node, target_peer, source, target, progress }, &remaining).await?;
        move_settings::reset_all(node).await
    };
    moving.await.map_err(classify_refusal)
}

/// Opens a few slots at a time, moves all of their keys, and then assigns them to the target.
async fn hand_over(mut transfer: Transfer<'_>, slots: &[u16]) -> Result<()> {
    let source_id = transfer.source.id.clone();
    let target_id = transfer.target.id.clone();
    let direction = format!("{} to {}", transfer.source.name, transfer.target.name);
    let mut keys = 0;
    for (n, batch) in slots.chunks(SLOTS_AT_ONCE).enumerate() {
        if transfer.progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "cancelled"));
        }
        set_slots(&mut transfer.target.session, batch, &["IMPORTING", &source_id]).await?;
        set_slots(&mut transfer.source.session, batch, &["MIGRATING", &target_id]).await?;
        if n == 0 {
            // A source that was promoted during the move knows the open slots again, so it may
            // accept writes.
            move_settings::allow_writes(&mut transfer.source.session).await?;
        }
        while let moved @ 1.. = transfer.move_batch(batch).await? {
            keys += moved;
            transfer.progress.start_phase(&format!(
                "{direction}: {} of {} slots, {keys} keys",
                n * SLOTS_AT_ONCE,
                slots.len()
            ));
        }
        // The source deletes its remaining keys of a slot that it hands over. A replica that still
        // had such keys would move them again after a failover.
        transfer.source.wait_for_replicas(transfer.node).await?;
        set_slots(&mut transfer.target.session, batch, &["NODE", &target_id]).await?;
        set_slots(&mut transfer.source.session, batch, &["NODE", &target_id]).await?;
    }
    Ok(())
}

/// Makes a refusal transient, unless the target is out of memory. A server refuses these commands
/// when roles have changed, and the caller then looks up the primaries again.
fn classify_refusal(e: Error) -> Error {
    match e.code {
        ErrorCode::EngineRefused if e.message.contains("OOM") => Error::failed(
            ErrorCode::DoesNotFit,
            format!("{}; raise maxmemory, or choose more shards", e.message),
        ),
        ErrorCode::EngineRefused => Error::unavailable(ErrorCode::SlotsMoving, e.message),
        _ => e,
    }
}

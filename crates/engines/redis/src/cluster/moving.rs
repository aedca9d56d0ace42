//! Moves slots between primaries, key by key. While a slot is open, the source sends clients to the target for each key that it
//! does not have, so a move can be left and continued at any point.

use super::{others, table::Table};
use crate::{
    connect::{Session, admin, admin_at, admin_within},
    info::Info,
    names::ADMIN,
};
use mainstay_drivers::{
    Result,
    engine::{Node, Upstream},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode, node::NodeRole, shard::HashSlots};
use redis::{Cmd, cmd, pipe};
use std::{
    collections::{HashMap, hash_map::Entry},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Their product is how many keys exist only on the target's primary for a moment.
const SLOTS_AT_ONCE: usize = 16;
const KEYS_AT_ONCE: usize = 64;
/// How long the source waits for the target to take more of a key.
const IDLE_TIMEOUT_MS: u64 = 5_000;
/// A large key takes its time.
const BATCH_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a connected replica may apply nothing.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn incoming(node: &Node) -> Result<HashSlots> {
    let mut session = admin(node).await?;
    let table = Table::read(&mut session).await?;
    let foreign = HashSlots::all().without(&table.own().slots);
    // Redis forgets at a failover that it imports a slot, but keeps the keys.
    let counting = foreign.iter().map(|slot| cmd("CLUSTER").arg("COUNTKEYSINSLOT").arg(slot).to_owned()).collect();
    let counts = session.ask_each("counting keys", counting, &[]).await?;
    let is_incoming = |(slot, count): &(u16, redis::Value)| *count != redis::Value::Int(0) || table.own().importing.contains(*slot);
    Ok(foreign.iter().zip(counts).filter(is_incoming).map(|(slot, _)| slot).collect())
}

pub(super) async fn close(node: &Node) -> Result<()> {
    let mut session = admin(node).await?;
    let open: Vec<u16> = Table::read(&mut session).await?.own().open().iter().collect();
    set_slots(&mut session, &open, &["STABLE"]).await.map_err(may_pass)
}

pub(super) async fn move_slots(node: &Node, target: &Upstream, slots: &HashSlots, progress: &Progress) -> Result<()> {
    let moving = async {
        let mut from = Primary::new(&node.plan.name, admin_within(node, BATCH_TIMEOUT).await?).await?;
        let mut to = Primary::new(&target.name, admin_at(node, target).await?).await?;
        let (arrived, rest) = (slots.intersection(&to.slots), slots.without(&to.slots));
        if !rest.without(&from.slots).is_empty() {
            return Err(Error::unavailable(
                ErrorCode::SlotsMoving,
                format!("{} does not have the slots that it should hand over", from.name),
            ));
        }
        if to.slots.is_empty() {
            let functions: Vec<u8> = from.session.ask("reading its functions", cmd("FUNCTION").arg("DUMP")).await?;
            to.session.ask::<()>("loading functions", cmd("FUNCTION").arg("RESTORE").arg(functions).arg("REPLACE")).await?;
        }
        // After a failover of the source, Redis knows no owner of the slots that it imports, and refuses their keys.
        let table = Table::read(&mut to.session).await?;
        let ownerless = table.owners().fold(table.own().importing.intersection(&rest), |left, owner| left.without(&owner.slots));
        set_slots(&mut to.session, &ownerless.iter().collect::<Vec<_>>(), &["NODE", &from.id]).await?;
        set_slots(&mut from.session, &arrived.iter().collect::<Vec<_>>(), &["NODE", &to.id]).await?;
        let (rest, mut keys): (Vec<u16>, _) = (rest.iter().collect(), 0);
        for (n, batch) in rest.chunks(SLOTS_AT_ONCE).enumerate() {
            if progress.is_cancelled() {
                return Err(Error::conflict(ErrorCode::Cancelled, "cancelled"));
            }
            set_slots(&mut to.session, batch, &["IMPORTING", &from.id]).await?;
            set_slots(&mut from.session, batch, &["MIGRATING", &to.id]).await?;
            while let moved @ 1.. = migrate(node, &mut from.session, target, batch).await? {
                keys += moved;
                progress.say(&format!("{} to {}: {} of {} slots, {keys} keys", from.name, to.name, n * SLOTS_AT_ONCE, rest.len()));
                to.wait_for_replicas(node).await?;
            }
            // The source deletes what it still has of a slot that it hands over. A replica of it that has such keys would move
            // them again, over newer values.
            from.wait_for_replicas(node).await?;
            set_slots(&mut to.session, batch, &["NODE", &to.id]).await?;
            set_slots(&mut from.session, batch, &["NODE", &to.id]).await?;
        }
        Ok(())
    };
    moving.await.map_err(may_pass)
}

/// A server refuses these commands when roles have changed. The caller finds the primaries again.
fn may_pass(e: Error) -> Error {
    match e.code {
        ErrorCode::EngineRefused if e.message.contains("OOM") => {
            Error::failed(ErrorCode::DoesNotFit, format!("{}; raise maxmemory, or choose more shards", e.message))
        }
        ErrorCode::EngineRefused => Error::unavailable(ErrorCode::SlotsMoving, e.message),
        _ => e,
    }
}

async fn set_slots(session: &mut Session, slots: &[u16], state: &[&str]) -> Result<()> {
    let commands = slots.iter().map(|slot| cmd("CLUSTER").arg("SETSLOT").arg(slot).arg(state).to_owned()).collect();
    session.ask_each("changing slots", commands, &[]).await.map(drop)
}

/// Moves some keys of each slot, and returns how many were found. None are left only if that is 0.
async fn migrate(node: &Node, source: &mut Session, target: &Upstream, slots: &[u16]) -> Result<usize> {
    let mut listing = pipe();
    slots.iter().for_each(|slot| _ = listing.cmd("CLUSTER").arg("GETKEYSINSLOT").arg(slot).arg(KEYS_AT_ONCE));
    let found: Vec<Vec<Vec<u8>>> = source.ask_all("listing keys", &listing).await?;
    let command = |keys: &Vec<Vec<u8>>| -> Cmd {
        let mut migrate = cmd("MIGRATE");
        migrate.arg(target.address.to_string()).arg(target.port).arg("").arg(0).arg(IDLE_TIMEOUT_MS).arg("REPLACE");
        migrate.arg("AUTH2").arg(ADMIN).arg(node.plan.accounts.admin.reveal()).arg("KEYS").arg(keys);
        migrate
    };
    source.ask_each("moving keys", found.iter().filter(|keys| !keys.is_empty()).map(command).collect(), &[]).await?;
    Ok(found.iter().map(Vec::len).sum())
}

struct Primary {
    name: String,
    id: String,
    /// When the move began.
    slots: HashSlots,
    session: Session,
    replicas: HashMap<u16, Session>,
}

impl Primary {
    async fn new(name: &str, mut session: Session) -> Result<Primary> {
        let table = Table::read(&mut session).await?;
        if !table.own().is_primary() {
            return Err(demoted(name));
        }
        Ok(Primary { name: name.into(), id: table.own().id.clone(), slots: table.own().slots.clone(), session, replicas: HashMap::new() })
    }

    /// Until the connected replicas have all that the primary has now. `WAIT` knows only of one's own writes. An error if the node is
    /// no primary any more.
    async fn wait_for_replicas(&mut self, node: &Node) -> Result<()> {
        let info = replication(&mut self.session).await?;
        let wanted = info.position().filter(|_| info.role() == Some(NodeRole::Primary)).ok_or_else(|| demoted(&self.name))?;
        let connected = info.replicas();
        for replica in others(node).iter().filter(|other| connected.contains(&format!("{}:{}", other.address, other.port))) {
            let session = match self.replicas.entry(replica.port) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(admin_at(node, replica).await?),
            };
            let (mut last, mut since) = (None, Instant::now());
            loop {
                match replication(session).await?.position().and_then(|position| position.behind(&wanted)) {
                    Some(0) => break,
                    behind if behind != last => (last, since) = (behind, Instant::now()),
                    _ if since.elapsed() > REPLICA_TIMEOUT => {
                        return Err(Error::unavailable(
                            ErrorCode::ReplicaBehind,
                            format!("{} does not keep up with {}", replica.name, self.name),
                        ));
                    }
                    _ => sleep(Duration::from_millis(1)).await,
                }
            }
        }
        Ok(())
    }
}

async fn replication(session: &mut Session) -> Result<Info> {
    Ok(Info::parse(&session.ask::<String>("reading its position", cmd("INFO").arg("replication")).await?))
}

fn demoted(name: &str) -> Error {
    Error::unavailable(ErrorCode::NotAPrimary, format!("{name} is not the primary of its shard any more"))
}

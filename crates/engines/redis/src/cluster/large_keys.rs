//! Finds keys that are so large that clients and other nodes notice when they move.

use super::slot;
use crate::{
    connect::{Session, admin_session},
    values::{Key, shown_key},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    sharding::{LargeKey, LargeKeys},
};
use mainstay_model::shard::HashSlots;
use redis::{Value, cmd};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A key of at least this size is large, and moves alone.
pub(super) const LARGE_BYTES: u64 = 16 << 20;
/// The speed that is assumed for a move. A hash moves at about 6 MB/s on an overloaded machine.
const BYTES_PER_SECOND: u64 = 2 << 20;
const MAX_EXTRA_TIME: Duration = Duration::from_secs(240);
/// The search is short, because a user is waiting for the plan.
const SEARCH_TIME: Duration = Duration::from_secs(3);

/// Returns how much longer than usual a server may be silent while it sends or loads a key of this
/// size.
pub(super) fn extra_time(bytes: u64) -> Duration {
    if bytes < LARGE_BYTES {
        Duration::ZERO
    } else {
        Duration::from_secs(bytes / BYTES_PER_SECOND).min(MAX_EXTRA_TIME)
    }
}

/// Returns the memory that each key takes, or 0 for a key that no longer exists.
pub(super) async fn sizes(session: &mut Session, keys: &[Key]) -> Result<Vec<u64>> {
    let commands = keys.iter().map(|key| cmd("MEMORY").arg("USAGE").arg(key).to_owned()).collect();
    let replies = session.query_each("measuring keys", commands, &["ASK"]).await?;
    Ok(replies
        .into_iter()
        .map(|reply| if let Value::Int(bytes) = reply { bytes.unsigned_abs() } else { 0 })
        .collect())
}

/// Scans for large keys in these slots, for at most [`SEARCH_TIME`].
pub(super) async fn find(node: &Node, slots: &HashSlots) -> Result<LargeKeys> {
    let mut session = admin_session(node).await?;
    let deadline = Instant::now() + SEARCH_TIME;
    // `SCAN` can return a key twice.
    let mut found = BTreeMap::new();
    let mut cursor = 0u64;
    loop {
        let (next, mut keys): (u64, Vec<Key>) = session
            .query("listing the keys", cmd("SCAN").arg(cursor).arg("COUNT").arg(1000))
            .await?;
        keys.retain(|key| slots.contains(slot::of_key(key)));
        let measured = sizes(&mut session, &keys).await?;
        found.extend(keys.into_iter().zip(measured).filter(|(_, bytes)| *bytes >= LARGE_BYTES));
        cursor = next;
        if cursor == 0 || Instant::now() > deadline {
            break;
        }
    }
    let keys =
        found.into_iter().map(|(key, bytes)| LargeKey { name: shown_key(&key), bytes }).collect();
    Ok(LargeKeys { keys, is_partial: cursor != 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_follows_the_size_and_has_an_end() {
        for (megabytes, seconds) in [(0u64, 0), (15, 0), (16, 8), (280, 140), (100_000, 240)] {
            assert_eq!(extra_time(megabytes << 20).as_secs(), seconds, "{megabytes}");
        }
    }
}

//! Writes and finds marks. A mark is a transaction that sets a key to the server's time and deletes
//! it again, so no client ever finds the key.

use super::entries::{Entry, number};
use crate::{
    cluster::{self, slot, table::Table},
    connect::Session,
    info::Info,
};
use mainstay_drivers::{Result, engine::Node};
use redis::cmd;

const KEY: &str = "mainstay_mark";
/// A script can write while the server's memory is full, and reads the counters of the same moment.
const SCRIPT: &str = "#!lua flags=allow-oom
local time = redis.call('TIME')
local mark = time[1] .. string.format('%06d', time[2])
redis.call('SET', KEYS[1], mark)
redis.call('DEL', KEYS[1])
return {mark, redis.call('INFO')}";

/// Returns the key for the marks of the node's primary. In a shard, it needs one of that shard's
/// slots.
pub(super) async fn key(node: &Node, primary: &mut Session) -> Result<String> {
    if !cluster::is_member(node) {
        return Ok(KEY.into());
    }
    let first = Table::read(primary).await?.myself().slots.iter().next();
    Ok(format!("{KEY}{}", slot::tag(first.unwrap_or(0))))
}

/// Whether [`key`] returns such a name.
pub(super) fn is_key(name: &[u8]) -> bool {
    match name.strip_prefix(KEY.as_bytes()) {
        Some([]) => true,
        Some([b'{', digits @ .., b'}']) => digits.len() == 6 && number::<u32>(digits).is_some(),
        _ => false,
    }
}

/// Returns the mark's time in microseconds, and the server's state at that time. It waits while
/// writes are paused. The session must be in database 0, in which every segment begins.
pub(super) async fn write(primary: &mut Session, key: &str) -> Result<(u64, Info)> {
    let (mark, info): (u64, String) = primary
        .query("marking its append-only file", cmd("EVAL").arg(SCRIPT).arg(1).arg(key))
        .await?;
    Ok((mark, Info::parse(&info)))
}

/// Whether the entry is the first command of this mark. The next `EXEC` ends the mark.
pub(super) fn begins(entry: &Entry, mark: u64) -> bool {
    is_key(entry.key()) && entry.is("SET") && number(entry.value()) == Some(mark)
}

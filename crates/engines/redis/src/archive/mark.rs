//! Writes and finds marks. A mark is a transaction that sets a key to the server's time and deletes
//! it again, so no client ever finds the key.

use super::entries::{Entry, number};
use crate::{connect::Session, info::Info};
use mainstay_drivers::Result;
use redis::cmd;

const KEY: &str = "mainstay_mark";
/// A script can write while the server's memory is full, and reads the counters of the same moment.
const SCRIPT: &str = "#!lua flags=allow-oom
local time = redis.call('TIME')
local mark = time[1] .. string.format('%06d', time[2])
redis.call('SET', KEYS[1], mark)
redis.call('DEL', KEYS[1])
return {mark, redis.call('INFO')}";

/// Returns the mark's time in microseconds, and the server's state at that time. It waits while
/// writes are paused. The session must be in database 0, in which every segment begins.
pub(super) async fn write(primary: &mut Session) -> Result<(u64, Info)> {
    let (mark, info): (u64, String) = primary
        .query("marking its append-only file", cmd("EVAL").arg(SCRIPT).arg(1).arg(KEY))
        .await?;
    Ok((mark, Info::parse(&info)))
}

/// Whether the entry is the first command of this mark. The next `EXEC` ends the mark.
pub(super) fn begins(entry: &Entry, mark: u64) -> bool {
    entry.key() == KEY.as_bytes() && entry.is("SET") && number(entry.value()) == Some(mark)
}

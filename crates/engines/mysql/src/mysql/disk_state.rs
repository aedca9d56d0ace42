//! Reads a data directory's position from its binary logs. They lack the transactions that came
//! with a clone, so a primary is compared only by its own transactions.

use super::{
    events::{GTID, PREVIOUS, set, uuid},
    gtid,
};
use crate::binlog::{
    end::{self, Kinds},
    walk::long,
};
use mainstay_drivers::{Result, disk_state::WalEnd, files};
use mainstay_model::node::{TRANSACTION_BYTES, WalPosition};
use std::{collections::BTreeMap, path::Path};

/// Reads the end of the binary log. The position's history is the server's UUID, and its text is a
/// GTID set that includes the highest number of each server.
pub(super) fn log_end(data: &Path) -> Result<Option<WalEnd>> {
    let mut last_of = BTreeMap::new();
    let list = end::read(data, &Kinds { list: PREVIOUS, gtid: GTID }, |_, event| {
        last_of.extend(event.get(1..25).map(|id| (uuid(&id[..16]), long(&id[16..]))));
    })?;
    let Some(list) = list else { return Ok(None) };
    let since = last_of.iter().map(|(server, number)| format!(",{server}:{number}"));
    let text = set(&list)? + &since.collect::<String>();
    let settings = files::read_to_string(data.join("auto.cnf"))?;
    let server = settings
        .lines()
        .find_map(|line| line.strip_prefix("server-uuid="))
        .unwrap_or_default()
        .trim();
    let own = gtid::highest(&text, server);
    Ok(Some(WalEnd::new(WalPosition::from_transactions(server.into(), text, own))))
}

/// Returns how many bytes of its own transactions the stopped primary lacks, compared with
/// `replica`.
pub(super) fn lacks(end: &WalEnd, replica: &WalPosition) -> u64 {
    (gtid::highest(&replica.text, &end.position.history) * TRANSACTION_BYTES)
        .saturating_sub(end.position.bytes)
}

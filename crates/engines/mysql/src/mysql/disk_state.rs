//! Reads a data directory's position from its binary logs. They lack the transactions that came
//! with a clone, so a primary is compared only by its own transactions.

use super::{
    events::{GTID, NUMBER_END, PREVIOUS_GTIDS, SERVER_UUID_AT, decode_gtid_set, format_uuid},
    gtid,
};
use crate::binlog::{
    end::{self, EventTypes},
    walk::read_u64,
};
use mainstay_drivers::{Result, disk_state::WalEnd, files};
use mainstay_model::node::{TRANSACTION_BYTES, WalPosition};
use std::{collections::BTreeMap, path::Path};

/// Reads the end of the binary log. The position's history is the server's UUID, and its text is a
/// GTID set that includes the highest number of each server.
pub(super) fn log_end(data: &Path) -> Result<Option<WalEnd>> {
    let mut last_by_server = BTreeMap::new();
    let previous_gtids = end::read_newest_log(
        data,
        &EventTypes { list: PREVIOUS_GTIDS, gtid: GTID },
        |_, event| {
            last_by_server.extend(
                event
                    .get(SERVER_UUID_AT..NUMBER_END)
                    .map(|id| (format_uuid(&id[..16]), read_u64(&id[16..]))),
            );
        },
    )?;
    let Some(previous_gtids) = previous_gtids else { return Ok(None) };
    let later = last_by_server.iter().map(|(server, number)| format!(",{server}:{number}"));
    let text = decode_gtid_set(&previous_gtids)? + &later.collect::<String>();
    let auto_cnf = files::read_to_string(data.join("auto.cnf"))?;
    let server = auto_cnf
        .lines()
        .find_map(|line| line.strip_prefix("server-uuid="))
        .unwrap_or_default()
        .trim();
    let last_own_number = gtid::highest_number(&text, server);
    Ok(Some(WalEnd::new(WalPosition::from_transactions(server.into(), text, last_own_number))))
}

/// Returns how many bytes of its own transactions the stopped primary lacks, compared with
/// `replica`.
pub(super) fn missing_bytes(end: &WalEnd, replica: &WalPosition) -> u64 {
    (gtid::highest_number(&replica.text, &end.position.history) * TRANSACTION_BYTES)
        .saturating_sub(end.position.bytes)
}

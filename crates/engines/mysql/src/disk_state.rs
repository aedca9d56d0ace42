//! Reads a node's role and last position from the files in its data directory.

use crate::{
    binlog::{
        end::{self, EventTypes},
        events::{GTID, GTID_LIST, parse_gtid_list},
        walk::{read_u32, read_u64},
    },
    gtid::Gtid,
    role,
};
use mainstay_drivers::{
    Result,
    disk_state::{DataOnDisk, NodeDiskState, WalEnd},
    engine::Node,
    files,
};
use mainstay_model::{Error, node::NodeRole};
use std::{collections::BTreeMap, path::Path};

/// Reads the role and the end of the binary log of a stopped node. `log_end` reads the vendor's log
/// format. Returns `None` if the role file is missing, because the server does not start then.
pub(crate) async fn read(
    node: &Node,
    log_end: fn(&Path) -> Result<Option<WalEnd>>,
) -> Result<Option<NodeDiskState>> {
    let data = node.paths.data.clone();
    let Some(is_replica) = role::is_replica(&data) else { return Ok(None) };
    let role = if is_replica { NodeRole::Replica } else { NodeRole::Primary };
    // Without its system tablespace, the server would start empty.
    if !files::is_file(data.join("ibdata1")) {
        return Ok(Some(NodeDiskState { role, data: DataOnDisk::Nothing }));
    }
    let end =
        tokio::task::spawn_blocking(move || log_end(&data)).await.map_err(Error::internal)??;
    Ok(Some(NodeDiskState { role, data: end.map_or(DataOnDisk::Nothing, DataOnDisk::Wal) }))
}

/// Reads the last GTID from the binary logs. Other server IDs in them are former histories.
pub(crate) fn mariadb_log_end(data: &Path) -> Result<Option<WalEnd>> {
    let mut last_by_server = BTreeMap::new();
    let gtid_list = end::read_newest_log(
        data,
        &EventTypes { list: GTID_LIST, gtid: GTID },
        |server, event| {
            // A GTID event begins with the sequence number (8 bytes) and the domain. All clusters
            // write in domain 0.
            if event.get(8..).is_some_and(|domain| read_u32(domain) == 0) {
                last_by_server.insert(u64::from(server), read_u64(event));
            }
        },
    )?;
    let earlier = parse_gtid_list(&gtid_list.unwrap_or_default());
    let gtids: Vec<Gtid> = earlier
        .into_iter()
        .chain(last_by_server.into_iter().map(|(server, number)| Gtid { server, number }))
        .collect();
    let Some(last) = gtids.iter().max_by_key(|gtid| gtid.number) else { return Ok(None) };
    let former_histories = gtids
        .iter()
        .filter(|gtid| gtid.server != last.server)
        .map(|gtid| gtid.position().history)
        .collect();
    Ok(Some(WalEnd { former_histories, ..WalEnd::new(last.position()) }))
}

//! Reads the state of a replica's threads, and resumes a replica without discarding its relay log.

use super::switches::sides;
use crate::{
    connect::{NamedRow, Session},
    dialect::{Vendor, dialect},
    mysql::{self, status::source_address},
    role,
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
};

pub(crate) async fn read_replica_status(
    session: &mut Session,
    vendor: Vendor,
) -> Result<Option<NamedRow>> {
    match vendor {
        Vendor::MariaDb => session.named_row("reading its replication", "SHOW SLAVE STATUS").await,
        Vendor::MySql => mysql::status::replica_status(session).await,
    }
}

pub(super) fn field<'a>(status: &'a NamedRow, name: &str) -> &'a str {
    status.get(name).map_or("", String::as_str)
}

pub(crate) fn is_applying(status: &NamedRow) -> bool {
    field(status, "Slave_SQL_Running") == "Yes"
}

/// Starts only the receiving thread if the node is an intact replica of `upstream` already, and
/// returns whether it is. Setting replication up anew would discard the relay log, whose
/// transactions no other node may have.
pub(crate) async fn resume_if_following(
    node: &Node,
    session: &mut Session,
    upstream: &ClusterPeer,
) -> Result<bool> {
    let vendor = dialect(node).vendor;
    let is_following = read_replica_status(session, vendor).await?.is_some_and(|status| {
        is_applying(&status) && source_address(&status) == Some((upstream.address, upstream.port))
    });
    if !is_following || !role::follows(node, upstream.address) {
        return Ok(false);
    }
    let start = format!("START {} IO_THREAD", sides(vendor).1);
    session.run("following its primary", &start).await.map(|()| true)
}

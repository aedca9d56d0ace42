//! Reads `SHOW REPLICA STATUS`, with its columns renamed to MariaDB's names.

use crate::connect::{Named, Session};
use mainstay_drivers::Result;
use std::net::IpAddr;

/// The state of replication under MariaDB's names, which the family shares.
pub(crate) async fn status(session: &mut Session) -> Result<Option<Named>> {
    Ok(session.named("reading its replication", "SHOW REPLICA STATUS").await?.map(renamed))
}

/// `Replica_IO_Running` -> `Slave_IO_Running`, `Source_Host` -> `Master_Host`
pub(super) fn renamed(status: Named) -> Named {
    status
        .into_iter()
        .map(|(name, value)| {
            (name.replace("Replica_", "Slave_").replace("Source", "Master"), value)
        })
        .collect()
}

/// Whom a replica follows.
pub(crate) fn source(status: &Named) -> Option<(IpAddr, u16)> {
    Some((status.get("Master_Host")?.parse().ok()?, status.get("Master_Port")?.parse().ok()?))
}

//! Reads `SHOW REPLICA STATUS`, with its columns renamed to MariaDB's names.

use crate::connect::{Named, Session};
use mainstay_drivers::Result;
use std::net::IpAddr;

/// Returns the replica's status, or `None` on a primary. The shared code expects MariaDB's column
/// names.
pub(crate) async fn status(session: &mut Session) -> Result<Option<Named>> {
    Ok(session.named("reading its replication", "SHOW REPLICA STATUS").await?.map(renamed))
}

/// Renames `Replica_IO_Running` to `Slave_IO_Running`, `Source_Host` to `Master_Host`, and so on.
pub(super) fn renamed(status: Named) -> Named {
    status
        .into_iter()
        .map(|(name, value)| {
            (name.replace("Replica_", "Slave_").replace("Source", "Master"), value)
        })
        .collect()
}

/// Returns the address and port of a replica's primary.
pub(crate) fn source(status: &Named) -> Option<(IpAddr, u16)> {
    Some((status.get("Master_Host")?.parse().ok()?, status.get("Master_Port")?.parse().ok()?))
}

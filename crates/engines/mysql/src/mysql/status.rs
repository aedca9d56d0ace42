//! Reads `SHOW REPLICA STATUS`, with its columns renamed to MariaDB's names.

use crate::connect::{NamedRow, Session};
use mainstay_drivers::Result;
use std::net::IpAddr;

/// Returns the replica's status, or `None` on a primary. The shared code expects MariaDB's column
/// names.
pub(crate) async fn replica_status(session: &mut Session) -> Result<Option<NamedRow>> {
    Ok(session
        .named_row("reading its replication", "SHOW REPLICA STATUS")
        .await?
        .map(with_mariadb_names))
}

/// Renames `Replica_IO_Running` to `Slave_IO_Running`, `Source_Host` to `Master_Host`, and so on.
pub(super) fn with_mariadb_names(status: NamedRow) -> NamedRow {
    status
        .into_iter()
        .map(|(name, value)| {
            (name.replace("Replica_", "Slave_").replace("Source", "Master"), value)
        })
        .collect()
}

/// Returns the address and port of a replica's primary.
pub(crate) fn source_address(status: &NamedRow) -> Option<(IpAddr, u16)> {
    Some((status.get("Master_Host")?.parse().ok()?, status.get("Master_Port")?.parse().ok()?))
}

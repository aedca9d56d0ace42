//! Reads `SHOW REPLICA STATUS`, with its columns renamed to MariaDB's names.

use crate::connect::{NamedRow, Session};
use mainstay_drivers::{Result, wait::Wait};
use std::{net::IpAddr, time::Duration};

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

/// Stops a replica's threads. If its primary has failed in the middle of a transaction, the
/// coordinator would wait a minute for the rest. Killing it rolls that transaction back at once.
pub(super) async fn stop_replication(session: &mut Session) -> Result<()> {
    const WAITING_COORDINATOR: &str = "
SELECT ID FROM information_schema.PROCESSLIST
WHERE USER = 'system user' AND STATE LIKE 'Replica has read all relay log%' AND EXISTS (
    SELECT 1 FROM performance_schema.replication_applier_status_by_coordinator
    WHERE PROCESSING_TRANSACTION <> '')";
    session.run("stopping replication", "STOP REPLICA IO_THREAD").await?;
    if session.kill_sessions(WAITING_COORDINATOR).await? > 0 {
        // A coordinator that sees the stop before the kill still waits.
        let mut wait = Wait::new(Duration::from_secs(1), Duration::from_millis(10));
        while !session.rows("stopping replication", WAITING_COORDINATOR).await?.is_empty()
            && wait.tick().await
        {}
    }
    session.run("stopping replication", "STOP REPLICA").await
}

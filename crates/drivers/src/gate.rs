//! The barrier that gives the backups of a group one common point in time.

use crate::Result;

/// The barrier at which the backups of a group of clusters get one common point in time. Each
/// backup first does all it can without fixing its point, then waits at the gate. The gate opens
/// when all backups have arrived and no cluster acknowledges writes. Each backup then fixes its
/// point and reports that; when all have, writes resume.
///
/// Synchronous, like the [`SnapshotSource`](crate::storage::SnapshotSource) that calls it on a
/// storage's thread.
pub trait CaptureGate: Send + Sync {
    /// Blocks until all members of the backup group hold their writes, so that this backup may fix
    /// its point in time. An error (a member did not arrive, a hold failed, the backup was
    /// cancelled) ends the capture.
    fn wait_until_open(&self) -> Result<()>;
    /// Reports that the backup's point in time is fixed: later writes are not in the backup. The
    /// clusters accept writes again when all backups of the group have reported this.
    fn report_point_fixed(&self);
}

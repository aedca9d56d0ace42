//! The barrier that gives the backups of a group one common point in time.

use crate::Result;

/// A capture in a group first does all it can without fixing its point, then waits at the gate. The
/// gate opens when all members have arrived and none acknowledges writes. Each capture then fixes
/// its point and reports that; when all have, writes resume.
///
/// Synchronous, like the [`Source`](crate::storage::Source) that calls it on a storage's thread.
pub trait CaptureGate: Send + Sync {
    /// Blocks until the capture may fix its point. An error (a member did not arrive, a hold
    /// failed, the backup was cancelled) ends the capture.
    fn wait_until_open(&self) -> Result<()>;
    /// Reports that the point is fixed: later writes are not in the backup.
    fn report_point_fixed(&self);
}

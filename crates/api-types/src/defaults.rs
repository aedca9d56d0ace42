//! The values that apply if a request leaves them out.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Default values of this installation.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Defaults {
    /// Days for which a manual backup is kept.
    pub backup_days: i64,
    /// Hour of the day at which the schedule of a new cluster runs.
    pub schedule_hour: u8,
    /// Days for which the schedule of a new cluster keeps its backups.
    pub schedule_days: i64,
    /// Length of the recovery window of point-in-time recovery, in days.
    pub pitr_days: i64,
    /// Days for which a deleted cluster stays in the recycle bin.
    pub recycle_bin_days: i64,
    /// Weekly maintenance window of a new cluster, such as `sun 03:00-05:00`.
    pub maintenance_window: String,
    /// Server connections in the pool of each user and database.
    pub pool_size: u32,
    /// Most machines that Mainstay rents from one provider.
    pub max_machines: u32,
    /// Longest life of the copies that a limited token creates, such as `7d`.
    pub copy_max_expires: String,
    /// Most copies that a limited token has at a time.
    pub max_copies: u32,
}

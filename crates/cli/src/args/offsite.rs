//! `mainstay cluster start`, `cluster storages`, `storage use` and `storage retire`

use super::{
    targets::ClusterArgs,
    values::{List, parse_names},
};
use clap::Args;

/// Start a stopped cluster, or one whose data is lost
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  mainstay cluster start shop\n  mainstay cluster start cache --empty"
)]
pub struct Start {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Create an empty database, if no node has data any more; endpoints, logins, settings and
    /// backups stay
    #[arg(long)]
    pub empty: bool,
}

/// Show or replace the storages that a cluster's backups and WAL archive use by default
#[derive(Debug, Args)]
#[command(after_help = "\
Schedules and a WAL archive that had the same storages as the cluster follow the change. To add a storage and make the
first backup there at once, use `mainstay storage use`.

Examples:
  mainstay cluster storages shop
  mainstay cluster storages shop local cloud")]
pub struct ClusterStorages {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Names or IDs of the storages
    #[arg(value_name = "STORAGE", value_parser = parse_names)]
    pub storages: Vec<List>,
}

/// Send the backups and WAL archives of existing clusters to a storage, and make the first backups
/// there
#[derive(Debug, Args)]
#[command(after_help = "\
The storage is added to each cluster's storages, to its WAL archive, and to one of its schedules. All clusters use the
project's first off-site storage by themselves. Exits with 1 if a first backup fails; the same command tries again.

Examples:
  mainstay storage use cloud
  mainstay storage use cloud --cluster shop")]
pub struct UseStorage {
    /// Storage name or ID
    #[arg(value_name = "STORAGE")]
    pub storage: String,
    /// Cluster name or ID; may be repeated [default: all clusters of the project, except copies]
    #[arg(long = "cluster", value_name = "CLUSTER", value_parser = parse_names)]
    pub clusters: Vec<List>,
}

/// Forget a storage that is lost, with its backups and WAL
#[derive(Debug, Args)]
#[command(after_help = "\
Nothing is deleted in the storage. Backups that have no copy in another storage are forgotten. Clusters, schedules and
WAL archives that use the storage use `local` instead.

Examples:
  mainstay storage retire old-disk --dry-run
  mainstay storage retire old-disk")]
pub struct RetireStorage {
    /// Storage name or ID
    #[arg(value_name = "STORAGE")]
    pub storage: String,
}

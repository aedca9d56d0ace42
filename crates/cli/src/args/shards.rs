//! `mainstay cluster shards`

use clap::Args;

/// Show a cluster's shards, or change their number
#[derive(Debug, Args)]
#[command(after_help = "\
The cluster is backed up, then slots are moved until all shards have the same number of them. Clients continue to read
and write. New shards get as many replicas as the first one has; the shards with the highest numbers are removed first.

With --set, a cluster without shards is converted. Its applications then need a client for cluster mode, only
database 0 exists, and a command fails if its keys are in different slots.

Examples:
  mainstay cluster shards cache
  mainstay cluster shards cache --set 4 --dry-run
  mainstay cluster shards cache --set 4")]
pub struct Shards {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// New number of shards, 1 to 32
    #[arg(long, value_name = "N")]
    pub set: Option<u32>,
}

//! `mainstay cluster resize` and `mainstay cluster restart`

use clap::Args;
use mainstay_api_types::NodeSize;
use mainstay_model::amount;

/// Change the CPUs, memory and disk space of all nodes of a cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Settings that Mainstay chose follow the size; those that you set are kept. If a setting needs a restart, the nodes
restart one by one, and a replica is promoted if possible. A size that the data does not fit into is refused.
`mainstay plan list` shows the plans.

Examples:
  mainstay cluster resize shop --plan medium --dry-run
  mainstay cluster resize shop --cpus 2 --memory 8GB
  mainstay cluster resize shop --plan large --window 'sun 03:00-05:00'")]
pub struct Resize {
    /// Cluster name or ID
    pub cluster: String,
    #[command(flatten)]
    pub size: SizeArgs,
    #[command(flatten)]
    pub timing: WindowArgs,
}

/// Restart all nodes of a cluster, one at a time; a replica may become the primary
#[derive(Debug, Args)]
#[command(after_help = "\
The primary restarts last. Before that, a replica is promoted if possible. In multi-primary mode, clients are
sent to another node before their node restarts. A cluster that runs as the user of its engine's package gets a
system user of its own.

Examples:
  mainstay cluster restart shop
  mainstay cluster restart shop --window 'sun 03:00-05:00'")]
pub struct Restart {
    /// Cluster name or ID
    pub cluster: String,
    #[command(flatten)]
    pub timing: WindowArgs,
}

#[derive(Debug, Args)]
pub struct SizeArgs {
    /// Plan that sets the size, as listed by `mainstay plan list`
    #[arg(long, conflicts_with_all = ["cpus", "memory", "disk"])]
    pub plan: Option<String>,
    /// Number of CPUs [default: as the cluster's nodes have now]
    #[arg(long, value_name = "NUMBER")]
    cpus: Option<u64>,
    /// Memory, such as 8GB [default: as the cluster's nodes have now]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    memory: Option<u64>,
    /// Disk space, such as 100GB; checked, but not enforced [default: as the cluster's nodes have
    /// now]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    disk: Option<u64>,
}

impl SizeArgs {
    /// Returns the size, or `None` if no option is given.
    pub fn to_request(&self) -> Option<NodeSize> {
        Some(NodeSize {
            plan: self.plan.clone(),
            cpus: self.cpus,
            memory_bytes: self.memory,
            storage_bytes: self.disk,
        })
        .filter(|size| *size != NodeSize::default())
    }
}

fn parse_size(text: &str) -> Result<u64, String> {
    amount::parse_size(text).ok_or_else(|| "expected a size such as 512MB or 8GB".into())
}

#[derive(Debug, Args)]
pub struct WindowArgs {
    /// Wait for this maintenance window, such as 'sun 03:00-05:00'
    #[arg(long, value_name = "DAYS FROM-TO")]
    pub window: Option<String>,
    /// Time zone of --window, such as Europe/Berlin [default: the time zone of the Mainstay server]
    #[arg(long, value_name = "ZONE", requires = "window")]
    pub time_zone: Option<String>,
    /// Cancel the restart or resize that waits for its window
    #[arg(long, conflicts_with = "window")]
    pub cancel: bool,
}

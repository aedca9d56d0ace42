//! `mainstay node …`

use super::{
    targets::{ClusterArgs, NodeArgs, ParentClusterArgs},
    values::{List, parse_names},
};
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct Node {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List the nodes of a cluster, with role, status and replication lag
    #[command(after_help = "Example:\n  mainstay node list shop")]
    List(ParentClusterArgs),
    /// Add a node to a cluster: a replica, or another primary in multi-primary mode
    #[command(
        after_help = "The mode of a single-node cluster changes to primary-replica, or to multi-primary if its engine has no replicas.\n\nExamples:\n  mainstay node add shop\n  mainstay node add shop --plan large\n  mainstay node add shop --provider hz --region fsn1 --plan cx23"
    )]
    Add {
        #[command(flatten)]
        parent: ParentClusterArgs,
        /// Host for the new node [default: one that has no node of the cluster, in another region
        /// if possible]
        #[arg(long)]
        host: Option<String>,
        /// Shard that gets the replica [default: the one with the fewest nodes]
        #[arg(long, value_name = "NUMBER")]
        shard: Option<u32>,
        #[command(flatten)]
        size: super::resize::SizeArgs,
        #[command(flatten)]
        machines: super::provider::NewMachines,
    },
    /// Move a node to another host
    #[command(after_help = "\
A new replica with the next number is added on the other host, then the node is removed. If the node is the primary, the
new one is promoted first, as by `mainstay node promote`; no data is lost.

Example:
  mainstay node move shop shop-2 --host db3")]
    Move {
        #[command(flatten)]
        target: NodeArgs,
        /// Host to move the node to [default: one that has no node of the cluster, in another
        /// region if possible]
        #[arg(long, visible_alias = "to")]
        host: Option<String>,
    },
    /// Remove a node and its data
    #[command(after_help = "\
The primary cannot be removed: promote another node first. In multi-primary mode, any node can be removed
if the remaining nodes still have a majority (quorum).

Example:
  mainstay node remove shop shop-3")]
    Remove {
        #[command(flatten)]
        target: NodeArgs,
        /// If it is the last node on a rented machine, remove that host and destroy the machine
        #[arg(long)]
        destroy: bool,
        /// Keep such a machine, and go on paying for it [default without a terminal]
        #[arg(long, conflicts_with = "destroy")]
        keep_machine: bool,
        /// Remove the node although it may have writes that no other node has
        #[arg(long)]
        allow_data_loss: bool,
    },
    /// Promote a replica to primary
    #[command(after_help = "\
New connections wait during the promotion. Open connections continue on the new primary, except those of MySQL and
MariaDB and those with state that cannot move, such as temporary tables or subscriptions: these are closed.
The new primary is backed up immediately.

The promotion is refused if the primary does not respond, or if acknowledged writes may be missing on the replica,
such as the rows of unlogged or MEMORY tables.
With --allow-data-loss, the replica is promoted anyway. Use --dry-run first to see the known data loss.
If recent writes may be lost, the old primary is stopped and cannot start again until `mainstay cluster resync` replaces its data.

Promotion does not apply in multi-primary mode, because all nodes accept writes.

Examples:
  mainstay node promote shop shop-2 --dry-run
  mainstay node promote shop shop-2
  mainstay node promote shop shop-2 --allow-data-loss")]
    Promote {
        #[command(flatten)]
        target: NodeArgs,
        /// Promote even if recent writes, or the rows of unlogged or MEMORY tables, may be lost
        #[arg(long)]
        allow_data_loss: bool,
    },
    /// Restart a node
    #[command(name = "restart", after_help = "Example:\n  mainstay node restart shop shop-2")]
    Reboot(NodeArgs),
    Logs(super::inspect::Logs),
    /// Show the CPU time, memory, disk space and connections of a node, now or over time
    #[command(
        after_help = "Examples:\n  mainstay node metrics shop shop-1\n  mainstay node metrics shop shop-1 --range 7d\n  mainstay node metrics shop shop-1 --since 'yesterday 14:00' --until 'yesterday 15:00'"
    )]
    Metrics {
        #[command(flatten)]
        target: NodeArgs,
        /// Show average and maximum values for this period instead of the current values
        #[arg(long, value_name = "15m|1h|24h|7d|30d")]
        range: Option<String>,
        #[command(flatten)]
        period: super::inspect::Period,
    },
}

#[derive(Debug, Args)]
pub struct Resync {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Replica to rebuild; may be repeated [default: all]
    #[arg(long = "node", value_name = "NODE", value_parser = parse_names)]
    pub nodes: Vec<List>,
    /// Copy only what differs to a former primary, if possible; selects the fenced nodes by default
    #[arg(long)]
    pub rewind: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Each step is listed with its command and with the writes that it would lose. With --yes, the steps that lose nothing are
performed until the cluster is healthy. The exit code is 1 if only steps are left that may lose writes, remove a node or
a host, end a running operation, or need work outside of Mainstay.

Examples:
  mainstay cluster repair shop
  mainstay cluster repair shop --yes")]
pub struct Repair {
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

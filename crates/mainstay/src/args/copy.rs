//! `mainstay cluster copy` and `mainstay cluster refresh`

use clap::Args;
use std::path::PathBuf;

/// Create a test copy of a cluster from its newest backup or its present data
#[derive(Debug, Args)]
#[command(after_help = "\
On a file system with reflinks (XFS, Btrfs), the copy shares unchanged disk blocks with the cluster.

The SQL script given with --run changes the copied data before clients can connect, for example to remove personal
data. The script runs as the cluster's user, in one transaction. If the script fails, the copy is not created. If
the script fails during a refresh, the copy keeps its previous data.

With --run, other databases are left out, other logins are disabled, and statistics and materialized views are
computed anew, so that they do not show the original values.

Examples:
  mainstay cluster copy shop --new shop-staging
  mainstay cluster copy shop --new shop-now --latest
  mainstay cluster copy shop --new shop-staging --refresh daily --run mask.sql")]
pub struct Copy {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Name of the new cluster
    #[arg(long, value_name = "NAME")]
    pub new: String,
    /// Copy the present data, now and at each refresh; a backup is made first and kept for one day [default: the newest backup]
    #[arg(long)]
    pub latest: bool,
    /// When to refresh the data of the copy: daily, weekly, or days and times such as 'mon-fri 06:00' [default: only manually]
    #[arg(long, value_name = "WHEN")]
    pub refresh: Option<String>,
    /// File with SQL to run on the copied data; use - for standard input
    #[arg(long = "run", value_name = "FILE")]
    pub script: Option<PathBuf>,
    /// Keep this database too, with whatever the script leaves in it; can be repeated [default with --run: only the cluster's own]
    #[arg(long = "keep-database", value_name = "NAME", requires = "script")]
    pub keep_databases: Vec<String>,
}

/// Refresh a cluster copy with the newest data, or change its refresh schedule
#[derive(Debug, Args)]
#[command(after_help = "\
All data of the copy is replaced. Its address, credentials and allow-list stay the same.

Examples:
  mainstay cluster refresh shop-staging
  mainstay cluster refresh shop-staging --every 'mon-fri 06:00'
  mainstay cluster refresh shop-staging --every off")]
pub struct Refresh {
    /// Name or ID of the copy
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Change the refresh schedule instead of refreshing now: daily, weekly, days and times such as 'mon-fri 06:00', or off
    #[arg(long, value_name = "WHEN")]
    pub every: Option<String>,
}

//! `mainstay cluster copy`, `refresh` and `expire`, and the limits of a token for copies

use clap::Args;
use std::path::PathBuf;

/// Create a test copy of a cluster from its newest backup or its present data
#[derive(Debug, Args)]
#[command(after_help = "\
On a file system with reflinks (XFS, Btrfs), the copy shares unchanged disk blocks with the cluster. With --latest and
without --run, a copy of PostgreSQL then starts without a new backup, and is verified in the background.

The SQL script given with --run changes the copied data before clients can connect, for example to remove personal
data. The script runs as the cluster's user, in one transaction. If the script fails or changes no row, the copy is
not created. If that happens during a refresh, the copy keeps its previous data.

With --run, other databases are left out, other logins are disabled, and statistics and materialized views are
computed anew, so that they do not show the original values. To mask another database, select it in the script:
with a line \\c NAME on PostgreSQL, or with USE on MariaDB and MySQL.

With --expires, the command is safe to repeat: a copy that it has made before keeps its data, and its expiry is extended.

Examples:
  mainstay cluster copy shop --new shop-staging
  mainstay cluster copy shop --new shop-now --latest
  mainstay cluster copy shop --new shop-pr-42 --expires 2d --plan small
  mainstay cluster copy shop --new shop-staging --refresh daily --run mask.sql")]
pub struct Copy {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Name of the new cluster
    #[arg(long, value_name = "NAME")]
    pub new: String,
    /// Copy the present data, now and at each refresh; a backup that this needs is kept for one day
    /// [default: the newest backup]
    #[arg(long)]
    pub latest: bool,
    /// When to refresh the data of the copy: hourly, daily, weekly, or days and times such as
    /// 'mon-fri 06:00' [default: only manually]
    #[arg(long, value_name = "WHEN")]
    pub refresh: Option<String>,
    /// File with SQL to run on the copied data; use - for standard input
    #[arg(long = "run", value_name = "FILE")]
    pub script: Option<PathBuf>,
    /// Keep this database too, with whatever the script leaves in it; can be repeated [default with
    /// --run: only the cluster's own]
    #[arg(long = "keep-database", value_name = "NAME", requires = "script")]
    pub keep_databases: Vec<String>,
    /// Use the data even if the script changes no row, now and at each refresh
    #[arg(long, requires = "script")]
    pub allow_no_changes: bool,
    /// Plan of the copy, as listed by `mainstay plan list` [default: the plan of the cluster]
    #[arg(long, value_name = "PLAN")]
    pub plan: Option<String>,
    /// Delete the copy after this time, such as 12h or 2d, without a final backup [default: never,
    /// or the limit of the token]
    #[arg(long, value_name = "DURATION")]
    pub expires: Option<String>,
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
    /// Change the refresh schedule instead of refreshing now: hourly, daily, weekly, days and times
    /// such as 'mon-fri 06:00', or off
    #[arg(long, value_name = "WHEN")]
    pub every: Option<String>,
}

/// Change when a cluster copy is deleted
#[derive(Debug, Args)]
#[command(after_help = "\
An expired copy is deleted without a final backup, unless it has termination protection.

Examples:
  mainstay cluster expire shop-pr-42 7d
  mainstay cluster expire shop-pr-42 never")]
pub struct Expire {
    /// Name or ID of the copy
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Time from now, such as 12h or 7d, or never
    #[arg(value_name = "DURATION")]
    pub expires: String,
}

// The options of `mainstay token create` for a token that may only manage masked copies. They
// conflict with that command's `--role`.
#[derive(Debug, Args)]
pub struct TokenLimits {
    /// In place of a role: the token can only create, read and delete masked copies of this cluster
    #[arg(long, value_name = "CLUSTER", requires = "script", conflicts_with = "role")]
    pub copies_of: Option<String>,
    /// File with the SQL that masks each copy; use - for standard input
    #[arg(long = "run", value_name = "FILE", conflicts_with = "role")]
    pub script: Option<PathBuf>,
    /// Give the token a copy even if the script changes no row in it
    #[arg(long, conflicts_with = "role")]
    pub allow_no_changes: bool,
    /// Text that the names of the copies must begin with [default: CLUSTER-pr-]
    #[arg(long, value_name = "TEXT", conflicts_with = "role")]
    pub prefix: Option<String>,
    /// Plan of all copies [default: the token can choose any plan]
    #[arg(long, value_name = "PLAN", conflicts_with = "role")]
    pub plan: Option<String>,
    /// Give each copy the present data, from a new backup of the cluster [default: the newest
    /// backup]
    #[arg(long, conflicts_with = "role")]
    pub latest: bool,
    /// Longest expiry of a copy that the token can ask for [default: 7d]
    #[arg(long, value_name = "DURATION", conflicts_with = "role")]
    pub max_expires: Option<String>,
    /// Number of copies that the token can have at a time [default: 20]
    #[arg(long, value_name = "NUMBER", conflicts_with = "role")]
    pub max_copies: Option<u32>,
}

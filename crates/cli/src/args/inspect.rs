//! The commands that inspect a cluster's sessions, queries, indexes, data and logs.

use super::targets::NodeArgs;
use clap::{ArgGroup, Args};

/// Show sessions, prepared transactions, who blocks whom, top queries and the largest tables or
/// keys; cancel or terminate a session
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("end").conflicts_with_all(["since", "until", "idle"]),
    after_help = "\
Top queries are ordered by their total time, and are kept for 7 days. Viewers do not see query texts, and operators see them without values.
To find out why a query is slow, give its ID to `mainstay cluster explain`.

Examples:
  mainstay cluster activity shop
  mainstay cluster activity shop --since 'yesterday 14:00' --until 'yesterday 15:00'
  mainstay cluster activity shop --terminate 4711"
)]
pub struct Activity {
    /// Cluster name or ID
    pub cluster: String,
    #[command(flatten)]
    pub period: Period,
    /// List idle sessions too
    #[arg(long)]
    pub idle: bool,
    /// Cancel the running query of this session
    #[arg(long, value_name = "SESSION", group = "end")]
    pub cancel: Option<u64>,
    /// Close this session; its open transaction is rolled back
    #[arg(long, value_name = "SESSION", group = "end")]
    pub terminate: Option<u64>,
    /// Node of that session [default: the node that has a session with this number]
    #[arg(long, requires = "end")]
    pub node: Option<String>,
}

/// Show the calls and the mean time of a top query over time
#[derive(Debug, Args)]
#[command(after_help = "\
The default period is the last hour. The figures are unknown for an interval in which other queries took more time.

Examples:
  mainstay cluster trend shop 8107345521-16385-16384
  mainstay cluster trend shop 8107345521-16385-16384 --since 2d")]
pub struct Trend {
    /// Cluster name or ID
    pub cluster: String,
    /// ID of the query, from `mainstay cluster activity`
    #[arg(allow_hyphen_values = true)]
    pub query: String,
    #[command(flatten)]
    pub period: Period,
}

/// Show the plan of a top query, its costliest step, and an index that may help; the query is not
/// run
#[derive(Debug, Args)]
#[command(after_help = "\
If the engine needs values for the query's placeholders, the command asks for them. --value and --statement need the role admin, as does any plan of an engine that puts the values of rows into its plans.

Examples:
  mainstay cluster explain shop 8107345521-16385-16384
  mainstay cluster explain shop 8107345521-16385-16384 --value 42 --value shipped")]
pub struct Explain {
    /// Cluster name or ID
    pub cluster: String,
    /// ID of the query, from `mainstay cluster activity`
    #[arg(allow_hyphen_values = true)]
    pub query: String,
    /// Value for the next placeholder: a number, NULL, TRUE, FALSE or a text; put a text of digits
    /// in single quotes (repeatable)
    #[arg(long, allow_hyphen_values = true)]
    pub value: Vec<String>,
    /// Plan this statement in the query's database, in place of the recorded text
    #[arg(long, value_name = "SQL", allow_hyphen_values = true)]
    pub statement: Option<String>,
}

/// List unused, duplicate and invalid indexes and large tables that are scanned, with the statement
/// to run
#[derive(Debug, Args)]
#[command(after_help = "\
Uses on all nodes count. If a node does not answer, no index is listed as unused. Nothing is changed.

Example:
  mainstay cluster index-advice shop")]
pub struct Indexes {
    /// Cluster name or ID
    pub cluster: String,
}

#[derive(Debug, Args)]
pub struct Period {
    /// Start of the period: a duration such as 30m or 2d, or a time such as 'yesterday 14:00'
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// End of the period, in the same forms [default: now]
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
}

/// List tables or keys, or show their rows and values; read-only (access is recorded in the audit
/// log)
#[derive(Debug, Args)]
#[command(after_help = "\
A missing value is shown as NULL, and that text as 'NULL'. Long values are cut. For a full export, use `mainstay cluster connect`.

Examples:
  mainstay cluster browse shop
  mainstay cluster browse shop orders
  mainstay cluster browse shop orders --filter 'id >= 100' --sort 'id desc'
  mainstay cluster browse cache --pattern 'session:*'")]
pub struct Browse {
    /// Cluster name or ID
    pub cluster: String,
    /// Table or key to show [default: list them]
    pub name: Option<String>,
    /// Database [default: the one in the cluster's connection URL]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// List only tables whose name contains this text, or keys that match this pattern, such as
    /// 'session:*'
    #[arg(long, conflicts_with = "name")]
    pub pattern: Option<String>,
    /// Show only rows that meet a condition: COLUMN, then =, !=, <, <=, >, >= or contains, then a
    /// value; or COLUMN is null, or is not null (repeatable)
    #[arg(long, value_name = "CONDITION", requires = "name", conflicts_with = "pattern")]
    pub filter: Vec<String>,
    /// Sort the rows by these columns, such as 'total desc, name' [default: the primary key]
    #[arg(long, value_name = "COLUMNS", requires = "name", conflicts_with = "pattern")]
    pub sort: Option<String>,
    /// Show the next page; the previous page names its cursor
    #[arg(long)]
    pub cursor: Option<String>,
}

/// Show, search or follow a node's engine log and slow log
#[derive(Debug, Args)]
#[command(after_help = "\
The whole log is searched, including rotated files. Queries and values are shown only to admins. So is the whole log of an engine without --slow.

Examples:
  mainstay node logs shop shop-1 --lines 50
  mainstay node logs shop shop-1 --since 2h --grep deadlock
  mainstay node logs shop shop-1 --slow --follow
  mainstay node logs shop shop-1 --all > shop-1.log")]
pub struct Logs {
    #[command(flatten)]
    pub target: NodeArgs,
    /// Number of latest entries to show, at most 5000
    #[arg(long, default_value_t = 200)]
    pub lines: u32,
    /// Print all entries that match, as text
    #[arg(long, conflicts_with_all = ["lines", "follow"])]
    pub all: bool,
    /// Show only entries that contain this text, in upper or lower case
    #[arg(long, value_name = "TEXT")]
    pub grep: Option<String>,
    #[command(flatten)]
    pub period: Period,
    /// Show only entries of this or a higher severity
    #[arg(long, value_parser = ["info", "warning", "error"])]
    pub severity: Option<String>,
    /// Show only slow queries or commands
    #[arg(long)]
    pub slow: bool,
    /// Keep showing new entries until Ctrl-C
    #[arg(long, short, conflicts_with = "until")]
    pub follow: bool,
}

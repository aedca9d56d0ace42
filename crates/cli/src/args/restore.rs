//! `mainstay restore …`

use super::targets::ClusterFilter;
use clap::{ArgGroup, Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Restore {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Show what a restore would do: data loss, age of the restored data, disk space needed
    #[command(
        after_help = "Examples:\n  mainstay restore plan bk_… --to shop\n  mainstay restore plan bk_… --new shop-copy\n  mainstay restore plan --until 'yesterday 14:05' --to shop"
    )]
    Plan(RestoreOptions),
    /// Restore a backup to an existing cluster or to a new one
    #[command(after_help = "\
To undo one mistake and keep all later writes, use `mainstay change list` and `mainstay change undo` instead.

With --to, a safety backup of the cluster is made first. Then the backup is restored next to the live data
and checked. The restored data then replaces the live data. The old data is kept for 3 days; use
`mainstay restore undo` to return to it.

With --delta, the files are compared with the backup while the cluster serves. Then it is stopped, and they are
overwritten where they differ. The plan gives the expected outage. On a disk with reflinks (XFS, Btrfs),
PostgreSQL and MySQL fetch only what differs without this option too.

With --until, the cluster is restored to a point in time: the WAL archive (`mainstay cluster pitr`) is replayed
up to that time. The restore starts from the backup that you name, or else from the newest backup before that time.

Examples:
  mainstay restore run bk_… --to shop
  mainstay restore run bk_… --to shop --delta
  mainstay restore run bk_… --new shop-copy
  mainstay restore run latest --from-cluster shop --new shop-copy
  mainstay restore run --until '2026-11-30 14:05:00' --to shop
  mainstay restore run --before ch_… --new shop-before
  mainstay restore run --until '2026-11-30 14:05 Europe/Berlin' --from-cluster shop --new shop-before")]
    Run(RestoreOptions),
    /// Restore deleted rows, one table, one database or some keys into a running cluster, or a table to a file
    #[command(after_help = "\
The backup is restored to a temporary instance, and the table is copied from there with its indexes, constraints, owner
and grants. Nothing else in the cluster is changed. Clients never see a partly restored table.
Of a PostgreSQL backup, only the files that are needed are restored, if possible. The result says whether it was.

The plan (--dry-run) shows the number of rows, and how many seconds the last restore test took.

With --missing-rows, the live tables stay, and get the rows of the backup whose primary keys they lack, in one
transaction. No live row is changed or deleted. The command shows the counts and asks; --dry-run only counts.

Examples:
  mainstay restore extract --until '10 minutes ago' --missing-rows --table customers --table orders --to shop
  mainstay restore extract bk_… --table orders --to shop
  mainstay restore extract --until '2026-11-30 14:04' --table orders --to shop
  mainstay restore extract bk_… --table public.orders --as orders_before --to shop
  mainstay restore extract --from-cluster shop --until '5 minutes ago' --table orders --to shop-test --replace
  mainstay restore extract --before ch_… --table orders --as orders_before --to shop
  mainstay restore extract bk_… --table orders --file orders.csv
  mainstay restore extract bk_… --database shop --as shop_before --to shop
  mainstay restore extract bk_… --keys 'session:*' --missing-keys --to cache")]
    Extract(Extract),
    /// Lead through the restore of an attached cluster, step by step
    #[command(
        after_help = "Mainstay does not run attached clusters, so you do the steps. In a pipe, all are printed at once.\n\nExample:\n  mainstay restore steps bk_…"
    )]
    Steps(super::backup::BackupSelector),
    /// List the restores of the project or of one cluster
    #[command(after_help = "Examples:\n  mainstay restore list\n  mainstay restore list shop")]
    List {
        #[command(flatten)]
        filter: ClusterFilter,
    },
    /// Show a restore
    #[command(after_help = "Example:\n  mainstay restore show rs_…")]
    Show(RestoreArgs),
    /// Undo a restore: return to the data that it replaced
    #[command(after_help = "\
Data written since the restore is also kept. To return to that data, run this command again.
After a restore with --delta, the undo is a delta restore of the safety backup.

Example:
  mainstay restore undo rs_…")]
    Undo(RestoreArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub struct RestoreOptions {
    /// Backup ID, or `latest` for the newest good backup of the source cluster [default: the newest
    /// backup before --until]
    #[arg(value_name = "BACKUP|latest")]
    pub backup: Option<String>,
    /// Point in time to restore to, such as '2026-11-30 14:05:00', 'yesterday 14:05' or '5 minutes
    /// ago'
    ///
    /// You can add a time zone: '2026-11-30 14:05 Europe/Berlin'. The default is the time zone of
    /// the machine where you run this command.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Restore to the moment just before this change, which `mainstay change list` shows
    #[arg(long, value_name = "CHANGE", conflicts_with = "until")]
    pub before: Option<String>,
    /// Source cluster, if no backup ID is given [default: the cluster given with --to]
    #[arg(long, value_name = "CLUSTER")]
    pub from_cluster: Option<String>,
    /// Existing cluster to restore to; its data is replaced
    #[arg(long, value_name = "CLUSTER", group = "target")]
    pub to: Option<String>,
    /// Restore to a new cluster with this name; with PostgreSQL, the first database and its user
    /// get this name too
    #[arg(long, value_name = "NAME", group = "target")]
    pub new: Option<String>,
    /// Delete the cluster of --new after this time, such as 2h or 3d, and do not back it up
    /// [default: it stays, and is protected like its original]
    #[arg(long, value_name = "TIME", conflicts_with = "to")]
    pub expires: Option<String>,
    /// Number of shards of the cluster of --new; 0 for none [default: as many as the backup has]
    #[arg(long, value_name = "N", conflicts_with = "to")]
    pub shards: Option<u32>,
    /// Storage to read the backup from [default: any storage with a good copy]
    #[arg(long)]
    pub storage: Option<String>,
    /// Use the data even if counts of tables, rows or keys differ from those in the backup; the
    /// differences are listed
    ///
    /// All other checks must pass. The option is recorded in the audit log.
    #[arg(long)]
    pub accept_differences: bool,
    /// Overwrite the files of the cluster where they differ from the backup; needs no space for a
    /// second copy
    ///
    /// The outage is longer, and `mainstay restore undo` restores a safety backup, which is made
    /// after writes have stopped.
    #[arg(long, conflicts_with = "new")]
    pub delta: bool,
    /// With --delta, make no safety backup: the current data is lost, and the restore cannot be
    /// undone
    #[arg(long, requires = "delta")]
    pub skip_safety_backup: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("place").required(true))]
pub struct Extract {
    /// Backup ID, or `latest` for the newest good backup of the source cluster [default: the newest
    /// backup before --until]
    #[arg(value_name = "BACKUP|latest")]
    pub backup: Option<String>,
    /// Table to restore, with or without its schema, such as orders or 'old."Orders"'; with
    /// --missing-rows, repeat it for related tables
    #[arg(long, value_name = "NAME", required_unless_present_any = ["keys", "database"])]
    pub table: Vec<String>,
    /// Add the rows whose primary keys the live tables lack, and change no other row
    #[arg(long, requires = "table", conflicts_with_all = ["keys", "file", "rename", "replace"])]
    pub missing_rows: bool,
    /// With --missing-rows, also add rows whose parent rows were changed since the backup; use it
    /// only if no new row has taken the key of such a parent
    #[arg(long, requires = "missing_rows")]
    pub allow_changed_parents: bool,
    /// Restore the keys that match this pattern, such as 'session:*'
    #[arg(long, value_name = "PATTERN", conflicts_with = "table")]
    pub keys: Option<String>,
    /// Restore only the keys that the cluster lacks; existing keys keep their values
    #[arg(long, requires = "keys", conflicts_with_all = ["table", "replace"])]
    pub missing_keys: bool,
    /// Database that contains the table; without --table, the whole database is restored [default:
    /// the cluster's database]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// Running cluster to restore into
    #[arg(long, value_name = "CLUSTER", group = "place")]
    pub to: Option<String>,
    /// File to write the table to: .csv for the rows, .sql for SQL statements that recreate the
    /// table
    #[arg(long, value_name = "FILE", group = "place", conflicts_with = "keys")]
    pub file: Option<PathBuf>,
    /// Name of the restored table or database [default: the name in the backup]
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["keys", "file"])]
    pub rename: Option<String>,
    /// Replace an existing table or key with the same name; its current data is lost
    #[arg(long, conflicts_with = "file")]
    pub replace: bool,
    /// Point in time to restore the data from, such as '2026-11-30 14:04:00' or '5 minutes ago'
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Restore to the moment just before this change, which `mainstay change list` shows
    #[arg(long, value_name = "CHANGE", conflicts_with = "until")]
    pub before: Option<String>,
    /// Source cluster, if no backup ID is given [default: the cluster given with --to]
    #[arg(long, value_name = "CLUSTER")]
    pub from_cluster: Option<String>,
    /// Storage to read the backup from [default: any storage with a good copy]
    #[arg(long)]
    pub storage: Option<String>,
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Restore ID
    pub restore: String,
}

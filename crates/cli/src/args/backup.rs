//! `mainstay backup …`

use super::{
    targets::ClusterFilter,
    values::{List, parse_copy_retentions, parse_days, parse_names},
};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Backup {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    Create(Create),
    /// List the backups of the project or of one cluster
    #[command(
        after_help = "Examples:\n  mainstay backup list\n  mainstay backup list shop --status failed"
    )]
    List {
        #[command(flatten)]
        filter: ClusterFilter,
        /// Only backups with this status: running, completed, partial, failed (includes cancelled
        /// ones), deleting, expired
        #[arg(long)]
        status: Option<String>,
        /// Only backups of this kind, such as manual, scheduled, final, pre_restore
        #[arg(long)]
        kind: Option<String>,
    },
    /// Show a backup: copies, checks, and the commands to restore it without Mainstay
    #[command(
        after_help = "Examples:\n  mainstay backup show bk_…\n  mainstay backup show latest --from-cluster shop"
    )]
    Show(BackupSelector),
    /// Read all data of a backup and check it for damage
    #[command(
        after_help = "Exits with 8 if the backup is damaged.\n\nExample:\n  mainstay backup verify bk_…"
    )]
    Verify(BackupSelector),
    /// Run a restore test: restore a backup to a temporary instance and check the data
    #[command(name = "test", after_help = "Example:\n  mainstay backup test bk_…")]
    Drill(BackupSelector),
    /// List the restore tests of a cluster, with result and duration
    #[command(name = "tests", after_help = "Example:\n  mainstay backup tests shop")]
    Drills {
        /// Cluster name or ID
        cluster: String,
    },
    Download(Download),
    /// Delete a backup and all its copies
    #[command(after_help = "Example:\n  mainstay backup delete bk_…")]
    Delete(BackupArgs),
    /// Cancel the pending deletion of an expired backup, and pin the backup
    #[command(after_help = "\
A backup that no retention rule keeps gets the status \"deleting\" and is deleted after 72 hours. Until then,
this command cancels the deletion. The backup is then kept until it is unpinned.

Example:
  mainstay backup undelete bk_…")]
    Undelete(BackupArgs),
    /// Keep a backup until it is unpinned
    #[command(after_help = "Example:\n  mainstay backup pin bk_…")]
    Pin(BackupSelector),
    Copy(Copy),
    /// Unpin a backup, so that it can expire
    #[command(after_help = "Example:\n  mainstay backup unpin bk_…")]
    Unpin(BackupArgs),
    /// Save the recovery kit, or list or make the backups of Mainstay itself
    #[command(after_help = "\
Mainstay backs up its own data (clusters, schedules, users) after every change and once a day. To restore
this data, use `mainstay recover --all` with the recovery kit, which only administrators can save.
Recovery keys of projects do not open these backups. Exits with 1 if the last backup to a storage failed.

Examples:
  mainstay backup control-plane
  mainstay backup control-plane --now
  mainstay backup control-plane --save-kit recovery.kit")]
    ControlPlane {
        /// Make a backup now and wait until it is finished
        #[arg(long, conflicts_with = "save_kit")]
        now: bool,
        /// Write the recovery kit to this new file; with it, `mainstay recover --all` recovers
        /// Mainstay and all clusters
        #[arg(long, value_name = "FILE")]
        save_kit: Option<std::path::PathBuf>,
        /// Replace the key first, so that older recovery kits no longer open the backups
        #[arg(long, requires = "save_kit")]
        rotate_key: bool,
        /// Delete the backups from before the recovery kit, which the owners of the project
        /// default can read
        #[arg(long, conflicts_with_all = ["save_kit", "now"])]
        delete_earlier: bool,
    },
}

/// Back up a cluster now; it stays online, unless --stop-nodes is given
#[derive(Debug, Args)]
#[command(after_help = "\
The backup is read back and checked before its status becomes \"completed\".

Examples:
  mainstay backup create shop
  mainstay backup create shop --description \"before the migration\" --retention-days 30
  mainstay backup create shop --keep --storage local --storage second
  mainstay backup create shop --retention-days 90 --storage local --storage far --copy-retention local=7
  mainstay backup create shop --dual-region")]
pub struct Create {
    /// Cluster name or ID
    pub cluster: String,
    /// Note to save with the backup, such as the reason for it
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub description: String,
    /// Days to keep the backup [default: 7]
    #[arg(long, value_name = "DAYS", conflicts_with = "keep", allow_negative_numbers = true, value_parser = parse_days)]
    pub retention_days: Option<i64>,
    /// Keep the backup until it is deleted manually
    #[arg(long)]
    pub keep: bool,
    /// Backup storage to write to; may be repeated [default: the cluster's storages]
    #[arg(long = "storage", value_name = "STORAGE", value_parser = parse_names)]
    pub storages: Vec<List>,
    /// Store the backup in at least two regions; without --storage, two storages are chosen by
    /// their region labels
    #[arg(long)]
    pub dual_region: bool,
    /// Shorter retention in days for the copy in one storage, such as local=7; may be repeated
    #[arg(long = "copy-retention", value_name = "STORAGE=DAYS", value_parser = parse_copy_retentions)]
    pub copy_retention: Vec<List<(String, i64)>>,
    /// Stop all nodes for a short time, so that the backup has RabbitMQ's messages; --dry-run shows
    /// for how long
    #[arg(long)]
    pub stop_nodes: bool,
}

/// Copy a backup to another storage
#[derive(Debug, Args)]
#[command(after_help = "\
The data is read from an existing copy and checked; this works even if the cluster was deleted. The new copy
is also read back and checked. Use this command to add the missing copy of a backup with the status \"partial\".

Example:
  mainstay backup copy bk_… --storage second")]
pub struct Copy {
    #[command(flatten)]
    pub backup: BackupSelector,
    /// Name or ID of the target storage
    #[arg(long, value_name = "STORAGE")]
    pub storage: String,
}

/// Download a backup as one unencrypted file
#[derive(Debug, Args)]
#[command(after_help = "\
The file is NOT encrypted. The download is recorded in the audit log.

Example:
  mainstay backup download bk_… --file shop.tar.zst")]
pub struct Download {
    #[command(flatten)]
    pub backup: BackupSelector,
    /// File to write; an existing file is only replaced with --yes
    #[arg(long, value_name = "FILE")]
    pub file: PathBuf,
}

#[derive(Debug, Args)]
pub struct BackupSelector {
    /// Backup ID, or `latest` for the newest good backup of a cluster
    pub backup: String,
    /// Cluster whose newest good backup `latest` means
    #[arg(long, value_name = "CLUSTER")]
    pub from_cluster: Option<String>,
}

#[derive(Debug, Args)]
pub struct BackupArgs {
    /// Backup ID
    pub backup: String,
}

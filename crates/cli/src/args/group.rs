//! `mainstay group …`

use super::values::{List, parse_copy_retentions, parse_days, parse_names};
use clap::{ArgGroup, Args, Subcommand};

#[derive(Debug, Args)]
pub struct Group {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create a group of clusters that are backed up and restored together
    #[command(after_help = "Example:\n  mainstay group create store shop cache")]
    Create {
        /// Name: 2 to 40 lower-case letters, digits and dashes
        name: String,
        /// Names or IDs of at least two clusters
        #[arg(value_name = "CLUSTER", required = true, num_args = 1.., value_parser = parse_names)]
        members: Vec<List>,
    },
    /// Add or remove members of a group
    #[command(after_help = "\
The change applies to new backups. An existing group backup restores the clusters that were members when it was made.

Example:
  mainstay group set store --add search --remove cache")]
    Set(Set),
    /// List the groups of the project
    #[command(after_help = "Example:\n  mainstay group list")]
    List,
    /// Show a group and its newest backup, or show a group backup
    #[command(after_help = "Examples:\n  mainstay group show store\n  mainstay group show gb_…")]
    Show {
        /// Group name or ID, or group backup ID
        group: String,
    },
    /// List the backups of a group
    #[command(after_help = "Example:\n  mainstay group backups store")]
    Backups {
        /// Group name or ID
        group: String,
    },
    /// Back up all members at the same point in time
    #[command(after_help = "\
Clients can write while most of the data is copied. Then writes pause briefly on all members, so that all backups
contain the data of the same point in time. The group backup is completed only when the backups of all members are
completed.

Example:
  mainstay group backup store --description \"before the migration\"")]
    Backup(Backup),
    /// Restore all members to the point in time of a group backup
    #[command(after_help = "\
With --in-place, if one member cannot be restored, all other members are rolled back to their previous data.

Examples:
  mainstay group restore gb_… --in-place
  mainstay group restore gb_… --new-suffix -copy")]
    Restore(Restore),
    /// Keep a group backup until it is unpinned
    #[command(after_help = "Example:\n  mainstay group pin gb_…")]
    Pin {
        /// Group backup ID
        backup: String,
    },
    /// Unpin a group backup, so that it can expire
    #[command(after_help = "Example:\n  mainstay group unpin gb_…")]
    Unpin {
        /// Group backup ID
        backup: String,
    },
    /// Delete a group and its schedules; the clusters and their backups are kept
    #[command(after_help = "Example:\n  mainstay group delete store")]
    Delete {
        /// Group name or ID
        group: String,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub struct Set {
    /// Group name or ID
    pub name: String,
    /// Cluster to add to the group; may be repeated
    #[arg(long, value_name = "CLUSTER", group = "change", value_parser = parse_names)]
    pub add: Vec<List>,
    /// Cluster to remove from the group; may be repeated
    #[arg(long, value_name = "CLUSTER", group = "change", value_parser = parse_names)]
    pub remove: Vec<List>,
}

#[derive(Debug, Args)]
pub struct Backup {
    /// Group name or ID
    pub group: String,
    /// Note to save with the group backup, such as the reason for it
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub description: String,
    /// Days to keep the backups [default: 7]
    #[arg(long, value_name = "DAYS", conflicts_with = "keep", allow_negative_numbers = true, value_parser = parse_days)]
    pub retention_days: Option<i64>,
    /// Keep the backups until they are deleted manually
    #[arg(long)]
    pub keep: bool,
    /// Backup storage to write to; may be repeated [default: the storages in the group's schedules,
    /// or else in each member's schedules]
    #[arg(long = "storage", value_name = "STORAGE", value_parser = parse_names)]
    pub storages: Vec<List>,
    /// Shorter retention in days for the copies in one storage, such as local=7; may be repeated
    #[arg(long = "copy-retention", value_name = "STORAGE=DAYS", value_parser = parse_copy_retentions)]
    pub copy_retention: Vec<List<(String, i64)>>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub struct Restore {
    /// Group backup ID
    pub backup: String,
    /// Replace the data of every member
    #[arg(long, group = "target")]
    pub in_place: bool,
    /// Restore to new clusters; each name is the member's name plus this suffix
    #[arg(long, value_name = "SUFFIX", group = "target", allow_hyphen_values = true)]
    pub new_suffix: Option<String>,
}

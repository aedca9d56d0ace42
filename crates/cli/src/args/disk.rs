//! `mainstay disk …`

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct Disk {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List disks with their usage, contents, and estimated time until full
    #[command(after_help = "Example:\n  mainstay disk list")]
    List,
    /// Delete a cluster's logs that nothing needs, or its replaced data
    #[command(after_help = "\
The WAL or binary log that a replica, the WAL archive or a consumer of changes still needs is kept.

Examples:
  mainstay disk free shop
  mainstay disk free shop --replaced-data")]
    Free(Free),
    /// Free the disk space that is reserved for emergencies
    #[command(after_help = "\
Mainstay reserves 1 % of the disk that holds the databases, at most 256 MB. When the disk is full, release this
space: the databases can start again, and you can delete data. The space is reserved again when 30 % of the disk is free.

Example:
  mainstay disk release")]
    Release,
}

#[derive(Debug, Args)]
pub struct Free {
    /// Cluster name or ID
    pub cluster: String,
    /// Also delete the data that restores, upgrades and failovers have replaced; they cannot be
    /// undone after that
    #[arg(long)]
    pub replaced_data: bool,
}

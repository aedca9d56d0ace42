//! `mainstay change …`

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Change {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List what was dropped, emptied, or updated or deleted in bulk, newest first
    #[command(after_help = "\
A change is one committed transaction. With Valkey and Redis, it is FLUSHALL, FLUSHDB or a burst of deletions.
Changes are read from the archive of point-in-time recovery, about ten seconds after their commit.

Without options, only notable changes are listed: those that drop or empty something, or that update or delete
100 rows or a large share of a table. --table, --since and --until search all transactions, also of one row.

Examples:
  mainstay change list shop
  mainstay change list shop --table products --since 'today 08:00' --notable
  mainstay change list shop --table customers --since 2h")]
    List(List),
    /// Show what a change did to each table, and some rows before and after it
    #[command(
        after_help = "Examples:\n  mainstay change show ch_…\n  mainstay change show ch_… --rows"
    )]
    Show {
        /// Change ID
        change: String,
        /// Also show some rows before and after the change; this restores their tables to temporary
        /// instances
        #[arg(long)]
        rows: bool,
    },
    /// Undo one change in the running cluster, and keep all later writes
    #[command(after_help = "\
Updated rows get back their values, deleted rows and keys come back, and inserted rows are deleted, all in one
transaction. Later writes to other columns of a row are kept. A row whose wrong values were changed again stays as it
is, and is listed. A dropped table or database is restored.
The command shows the counts and asks; --dry-run only counts. The undo is a change too, and can be undone.

Examples:
  mainstay change undo ch_…
  mainstay change undo ch_… --yes --kept-file kept.csv
  mainstay change undo ch_… --old-prefix old:")]
    Undo(Undo),
}

#[derive(Debug, Args)]
pub struct List {
    /// Cluster name or ID
    pub cluster: String,
    /// Search all changes of this table
    #[arg(long, value_name = "NAME")]
    pub table: Option<String>,
    /// Search all changes from this time on, such as 'today 08:00' or 2h
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Search all changes up to this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// List only notable changes, also in a search
    #[arg(long)]
    pub notable: bool,
    /// Number of changes to list
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
}

#[derive(Debug, Args)]
pub struct Undo {
    /// Change ID
    pub change: String,
    /// Write all rows or keys that stay as they are to this new CSV file
    #[arg(long, value_name = "FILE")]
    pub kept_file: Option<PathBuf>,
    /// For a key that was written again, store its old value under its name with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub old_prefix: Option<String>,
}

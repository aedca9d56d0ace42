//! `mainstay audit …`

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Audit {
    #[command(subcommand)]
    pub verb: AuditVerb,
}

#[derive(Debug, Args)]
pub struct AuditFilters {
    /// Only actions by this user or token, such as user:Ada or token:nightly, or its ID
    #[arg(long)]
    pub actor: Option<String>,
    /// Only this action, such as deleteCluster
    #[arg(long)]
    pub action: Option<String>,
    /// Only actions on this object: its ID or its name, also if it was deleted
    #[arg(long)]
    pub object: Option<String>,
    /// Only actions with this result
    #[arg(long, value_parser = ["done", "refused", "failed"])]
    pub result: Option<String>,
    /// Only actions from this IP address
    #[arg(long, value_name = "IP")]
    pub from: Option<String>,
    /// Only actions at or after this time, such as 2026-11-01 00:00, yesterday 14:05 or 2h (ago)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Only actions before this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum AuditVerb {
    /// List the audit log, including refused actions, newest first
    #[command(
        after_help = "Examples:\n  mainstay audit list --output json\n  mainstay audit list --actor user:Ada --result refused"
    )]
    List(AuditFilters),
    /// Write the audit log to a file
    #[command(
        after_help = "Example:\n  mainstay audit export --file audit.csv --since 2026-11-01T00:00:00Z"
    )]
    Export {
        /// File to write; an existing file is only replaced with --yes
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        /// File format
        #[arg(long, value_parser = ["csv", "json"], default_value = "csv")]
        format: String,
        #[command(flatten)]
        filters: AuditFilters,
    },
    /// Check that no entry of the audit log was changed or removed
    #[command(
        after_help = "Exits with 8 if an entry was changed or removed.\n\nExample:\n  mainstay audit verify"
    )]
    Verify,
}

//! `mainstay doctor`

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct Doctor {
    #[command(subcommand)]
    pub verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Accept a finding for one cluster, project or host, so that it no longer counts
    #[command(after_help = "\
The finding stays accepted until you reopen it, also if it goes away and comes back. The decision is recorded in the audit log.

Examples:
  mainstay doctor accept no_host_failover staging --reason 'test data only'
  mainstay doctor accept no_notification_channel --project lab")]
    Accept {
        #[command(flatten)]
        finding: Finding,
        /// Why the finding is accepted
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Make an accepted finding count again
    #[command(after_help = "Example:\n  mainstay doctor reopen no_host_failover staging")]
    Reopen(Finding),
}

#[derive(Debug, Args)]
pub struct Finding {
    /// Code of the finding, as `mainstay doctor` shows it
    pub code: String,
    /// Name or ID of the cluster or host; leave it out for a finding of the project or the
    /// installation
    pub name: Option<String>,
}

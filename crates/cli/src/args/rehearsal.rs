//! `mainstay rehearsal …`

use super::values::parse_days;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Rehearse the disaster recovery, once or on a schedule (administrators only)
#[derive(Debug, Args)]
#[command(after_help = "\
A rehearsal restores Mainstay and each cluster from the off-site storages into a scratch directory, checks the data, and
measures the loss and the duration. It changes nothing. To rehearse on another machine with your saved kit, use
`mainstay recover --all --rehearse`.

Examples:
  mainstay rehearsal run
  mainstay rehearsal schedule monthly --at \"2027-02-01 04:00\"
  mainstay rehearsal show --report rehearsal.md")]
pub struct Rehearsal {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List the last rehearsals, and show the schedule
    #[command(after_help = "Example:\n  mainstay rehearsal list")]
    List,
    /// Show the result of a rehearsal, or save it as a report
    #[command(
        after_help = "Examples:\n  mainstay rehearsal show\n  mainstay rehearsal show rh_… --report rehearsal.md"
    )]
    Show {
        /// ID of the rehearsal
        #[arg(value_name = "REHEARSAL", default_value = "latest")]
        id: String,
        /// Also write the report to this file, in Markdown, with the object locks and who has
        /// access; an existing file is not overwritten
        #[arg(long, value_name = "FILE")]
        report: Option<PathBuf>,
    },
    /// Run a rehearsal now
    #[command(
        after_help = "Exits with 1 if the rehearsal fails.\n\nExample:\n  mainstay rehearsal run"
    )]
    Run,
    /// Repeat the rehearsal regularly, or stop that
    #[command(after_help = "\
Each rehearsal downloads the newest backup and WAL of every cluster. That is not limited by a storage's read budget.

Examples:
  mainstay rehearsal schedule monthly
  mainstay rehearsal schedule 14d --at \"2027-02-01 04:00\"
  mainstay rehearsal schedule off")]
    Schedule {
        /// daily, weekly, monthly (every 30 days), a number of days such as 14d, or off
        #[arg(value_name = "INTERVAL", value_parser = parse_interval)]
        every: Interval,
        /// Time of the first rehearsal; later ones begin at the same time of day [default: now]
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
    },
}

/// The days between rehearsals, or `None` for no schedule. This is an alias because clap treats a
/// field that is spelled `Option<…>` as an optional argument.
pub type Interval = Option<u32>;

fn parse_interval(text: &str) -> Result<Interval, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "off" | "never" => Ok(None),
        "daily" => Ok(Some(1)),
        "weekly" => Ok(Some(7)),
        "monthly" => Ok(Some(30)),
        days => {
            let days = parse_days(days).ok().and_then(|days| u32::try_from(days).ok());
            days.map(Some).ok_or_else(|| {
                "expected daily, weekly, monthly, a number of days such as 14d, or off".into()
            })
        }
    }
}

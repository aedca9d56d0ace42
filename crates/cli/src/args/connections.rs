//! `mainstay cluster tls` and `mainstay cluster connections`

use super::targets::ClusterArgs;
use clap::{Args, ValueEnum};

/// Require TLS or allow plain text; without a mode, show the setting and the clients without TLS
#[derive(Debug, Args)]
#[command(after_help = "\
Before `require`, the clients that use plain text are named, and you are asked to confirm. Their open connections are closed.

Examples:
  mainstay cluster tls shop
  mainstay cluster tls shop require --dry-run
  mainstay cluster tls shop require
  mainstay cluster tls shop allow")]
pub struct Tls {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// What the endpoints do with a client that does not use TLS [default: show the setting]
    #[arg(value_enum)]
    pub mode: Option<TlsMode>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TlsMode {
    Require,
    Allow,
}

/// Show the log of connections: time, address, endpoint, TLS, why a connection was refused, and who logged in
#[derive(Debug, Args)]
#[command(after_help = "\
Connections of one hour that differ only in their time share a line. Each host keeps its newest lines for 30 days.
Logins are recorded for the SQL engines.

Examples:
  mainstay cluster connections shop
  mainstay cluster connections shop --refused
  mainstay cluster connections shop --address 192.0.2.7")]
pub struct Connections {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Show only connections from this IP address
    #[arg(long, value_name = "IP")]
    pub address: Option<String>,
    /// Show only connections that the endpoint did not let through; failed logins are not among them
    #[arg(long)]
    pub refused: bool,
    /// Number of lines, 1 to 5000 [default: 100]
    #[arg(long, value_name = "N")]
    pub lines: Option<u32>,
}

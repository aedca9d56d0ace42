//! `mainstay control-plane …`

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct ControlPlane {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Keep the API, backups and alerts running when any one host is lost
    #[command(subcommand, after_help = "Example:\n  mainstay control-plane ha on")]
    Ha(HaVerb),
    /// Run the control plane on this host, after the other hosts were lost
    #[command(after_help = "\
Run it on a host that is left, while Mainstay runs there. It needs high availability to be on, and turns it off.
This host's copy of Mainstay's database becomes the only one, and may lack the last changes. Running operations fail.
If you can bring one of the other hosts back, do that instead: the control plane then starts by itself.

Example:
  mainstay control-plane rescue")]
    Rescue,
}

#[derive(Debug, Subcommand)]
pub enum HaVerb {
    /// Show whether the control plane would survive the loss of a host
    #[command(after_help = "Example:\n  mainstay control-plane ha show")]
    Show,
    /// Move Mainstay's own database to a PostgreSQL cluster on three of its hosts
    #[command(after_help = "\
It needs three hosts with etcd, and an off-site storage that they all reach. These hosts get the keys to all secrets and backups.
Databases keep running. The API pauses for some seconds.

Examples:
  mainstay control-plane ha on
  mainstay control-plane ha on --window 'sat 01:00-03:00'    # also if it is on already")]
    On {
        /// When Mainstay patches its own PostgreSQL and etcd [default: sun 03:00-05:00]
        #[arg(long, value_name = "DAYS FROM-TO")]
        window: Option<String>,
        /// Time zone of the window [default: the time zone of the Mainstay server]
        #[arg(long, value_name = "ZONE")]
        time_zone: Option<String>,
    },
    /// Move Mainstay's own database back to a file, and delete its cluster
    #[command(after_help = "\
The control plane returns to the host on which high availability was turned on. Databases keep running. The API pauses for some seconds.

Example:
  mainstay control-plane ha off")]
    Off,
}

//! `mainstay cluster pooling`

use super::targets::ClusterArgs;
use clap::Args;

/// Turn connection pooling of a PostgreSQL cluster on or off
#[derive(Debug, Args)]
#[command(after_help = "\
Pooled connections use a second port of the endpoint, with the same users, TLS and allow-list. Every host needs the
package pgbouncer.

transaction  a client has a server connection until its transaction ends; SET, LISTEN and temporary tables do not last
session      a client has a server connection until it disconnects
off          the port is closed, and so are its connections

Examples:
  mainstay cluster pooling shop transaction
  mainstay cluster pooling shop session --size 50")]
pub struct Pooling {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// For how long a client keeps a server connection; `on` is `transaction`
    #[arg(value_parser = ["transaction", "session", "on", "off"])]
    pub mode: String,
    /// Most server connections for each user and database, on each host [default: the current size,
    /// or 20]
    #[arg(long, value_name = "N")]
    pub size: Option<u32>,
}

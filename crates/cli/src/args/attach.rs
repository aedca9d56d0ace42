//! `mainstay cluster attach`

use super::{schedule::FirstSchedule, values::parse_assignment};
use clap::Args;
use std::path::PathBuf;

/// Back up a cluster that runs without Mainstay
#[derive(Debug, Args)]
#[command(after_help = "\
Mainstay does not start, stop or change an attached cluster. It checks the settings first; --dry-run does only that.
To change settings or the login later, attach the cluster again with what differs.

Examples:
  mainstay engine show ENGINE          lists its settings
  mainstay cluster attach flows --engine ENGINE --set url=http://10.0.0.7:9600 --set NAME=VALUE
  mainstay restore steps bk_…          leads through a restore")]
pub struct Attach {
    /// Name: 2 to 40 lower-case letters, digits and dashes; cannot be changed later
    pub name: String,
    #[arg(long, help = engine_help())]
    pub engine: String,
    /// Set an address or a directory of the cluster; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_assignment)]
    pub settings: Vec<(String, String)>,
    /// User name for the cluster's search server, if it needs a login
    #[arg(long, value_name = "USER", requires = "password_file")]
    pub username: Option<String>,
    /// File with the password of that user; use - for standard input
    #[arg(long, value_name = "FILE", requires = "username")]
    pub password_file: Option<PathBuf>,
    #[command(flatten)]
    pub schedule: FirstSchedule,
}

fn engine_help() -> String {
    let names: Vec<&str> = mainstay_engines::all()
        .iter()
        .filter(|engine| engine.capabilities().attached.is_some())
        .map(|engine| engine.info().name)
        .collect();
    format!("Engine of the cluster: {}", names.join(", "))
}

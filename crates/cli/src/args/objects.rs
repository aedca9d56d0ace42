//! `mainstay cluster topics`, `mainstay cluster queues` and `mainstay cluster indices`

use clap::Args;

#[derive(Debug, Args)]
pub struct ObjectList {
    /// Cluster name or ID
    pub cluster: String,
    /// List only entries with a name that contains this text, in upper or lower case
    #[arg(long, value_name = "TEXT")]
    pub filter: Option<String>,
}

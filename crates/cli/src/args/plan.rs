//! `mainstay plan …`

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct Plan {
    #[command(subcommand)]
    pub verb: PlanVerb,
}

#[derive(Debug, Subcommand)]
pub enum PlanVerb {
    /// List the plans for new clusters: size and price of each node
    #[command(after_help = "\
The file plans.toml in the data directory of the server defines the plans. Changes apply immediately. If the file has an
error, the line with the error is shown and the previous plans stay in use.

  [small]
  cpus = 1
  memory = \"2GB\"
  disk = \"20GB\"
  price_per_month = 5      # optional

Examples:
  mainstay plan list
  mainstay cluster create shop --engine ENGINE --plan small")]
    List,
}

//! `mainstay cluster assertions …`

use clap::{ArgGroup, Args};

/// Show, change or run the assertions of a cluster's restore tests
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("change"),
    after_help = "\
An assertion is a query and its expected result. The query is one SQL query or, for Redis and Valkey, one
read-only command; for other engines, listing the assertions shows what is allowed.
The expected result is \"equals TEXT\", \"at least NUMBER\", \"at most NUMBER\",
\"matches REGULAR EXPRESSION\" or \"not empty\".

Every restore test of the cluster runs all assertions on the restored data, as the cluster's user. If an
assertion fails, the restore test fails, and the status of the backup becomes \"failed\". --try runs
assertions now on the live data and saves nothing; it exits with 1 if an assertion fails.

Examples:
  mainstay cluster assertions shop
  mainstay cluster assertions shop --add orders --query \"SELECT count(*) FROM orders\" --expect \"at least 1000\"
  mainstay cluster assertions shop --try --add recent --query \"SELECT max(at) FROM orders\" --expect \"matches ^2026\"
  mainstay cluster assertions cache --set sessions --query DBSIZE --expect \"at least 1\"
  mainstay cluster assertions shop --try
  mainstay cluster assertions shop --remove orders"
)]
pub struct Assertions {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// List assertions (default)
    #[arg(long, group = "change")]
    pub list: bool,
    /// Add an assertion with this name
    #[arg(long, value_name = "NAME", group = "change", requires_all = ["query", "expect"])]
    pub add: Option<String>,
    /// Create or replace the assertion with this name
    #[arg(long, value_name = "NAME", group = "change", requires_all = ["query", "expect"])]
    pub set: Option<String>,
    /// Remove this assertion
    #[arg(long, value_name = "NAME", group = "change")]
    pub remove: Option<String>,
    /// Query of the assertion, such as SQL or a read-only command; see below
    #[arg(long, value_name = "Q")]
    pub query: Option<String>,
    /// Expected result of the query, such as "at least 1000" or "not empty"
    #[arg(long, value_name = "E")]
    pub expect: Option<String>,
    /// Run the saved assertions (checks of the data) on the live database now; with --add or --set,
    /// run only that one and do not save it
    #[arg(long = "try", conflicts_with_all = ["list", "remove"])]
    pub try_now: bool,
}

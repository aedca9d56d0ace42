//! `mainstay database …` and `mainstay db-user …`

use super::{targets::ParentClusterArgs, values::parse_duration};
use clap::{
    ArgGroup, Args, Subcommand,
    builder::{PossibleValuesParser, TypedValueParser},
};
use mainstay_api_types::AccessLevel;
use mainstay_model::amount;

/// The names that other engines have for `--database` and for `--keys`.
const VHOST_FLAGS: [&str; 2] = ["vhost", "vhosts"];
const KEY_FLAGS: [&str; 3] = ["topics", "indices", "prefixes"];

#[derive(Debug, Args)]
pub struct Database {
    #[command(subcommand)]
    pub verb: DatabaseVerb,
}

#[derive(Debug, Subcommand)]
pub enum DatabaseVerb {
    /// Create a database that the cluster's user owns
    #[command(after_help = "Example:\n  mainstay database create shop reports")]
    Create(DatabaseArgs),
    /// List the databases of a cluster, with their sizes
    #[command(after_help = "Example:\n  mainstay database list shop")]
    List(ParentClusterArgs),
    /// Back up the cluster, then delete a database
    #[command(
        after_help = "Open connections to the database are closed.\n\nExample:\n  mainstay database delete shop reports"
    )]
    Delete(DeleteDatabase),
}

#[derive(Debug, Args)]
pub struct DeleteDatabase {
    #[command(flatten)]
    pub target: DatabaseArgs,
    /// Delete without a backup, for example on a full disk
    #[arg(long)]
    pub skip_backup: bool,
}

#[derive(Debug, Args)]
pub struct DatabaseArgs {
    /// Cluster name or ID
    pub cluster: String,
    /// Name of the database
    pub database: String,
}

#[derive(Debug, Args)]
pub struct DbUser {
    #[command(subcommand)]
    pub verb: UserVerb,
}

#[derive(Debug, Subcommand)]
pub enum UserVerb {
    /// Create a database user and show its credentials
    #[command(after_help = "\
Access, which also covers tables and schemas that are created later:
  read-only     read all data
  consume       in place of read-only in RabbitMQ: receive messages, which removes them, and purge queues
  read-write    also insert, change and delete rows, keys or documents, and send messages
  owner         also create, alter and drop tables, topics, queues or indices; with --database in PostgreSQL, only its own tables
  replication   read all data and follow its changes (change data capture); the first one needs a restart of PostgreSQL

In the SQL engines, a replication user can also read the hashes of passwords. To hand a table in PostgreSQL to an
owner with --database, run ALTER TABLE … OWNER TO as the cluster's user.

Examples:
  mainstay db-user create shop analyst --access read-only
  mainstay db-user create shop contractor --access read-only --expires 30d
  mainstay db-user create shop billing --access owner --database billing
  mainstay db-user create cache web --access read-write --keys 'session:*'
  mainstay db-user create events billing --access read-write --topics billing.
  mainstay db-user create jobs billing --access owner --vhost billing
  mainstay db-user create search billing --access read-only --indices 'invoices-*'
  mainstay db-user create config billing --access read-write --prefixes /billing/")]
    Create(Create),
    /// Change the access, limits or expiry of a database user; its password and policies stay
    #[command(after_help = "\
What you do not name stays as it is. A change of access, databases or keys closes the user's connections. Limits apply
to new connections. A user that came with a migration keeps its own grants until you give it an --access.

Examples:
  mainstay db-user set shop analyst --access read-write
  mainstay db-user set shop analyst --connection-limit 5 --statement-timeout 30s
  mainstay db-user set shop billing --all-databases --connection-limit none")]
    Set(Set),
    /// List the database users of a cluster, with their last logins
    #[command(after_help = "Example:\n  mainstay db-user list shop")]
    List(ParentClusterArgs),
    /// Show the password and URL of a database user (access is recorded in the audit log)
    #[command(after_help = "Example:\n  mainstay db-user credentials shop analyst")]
    Credentials(DbUserArgs),
    /// Generate a new password for a database user and show it; open connections are kept
    #[command(after_help = "\
In PostgreSQL, --overlap also changes the name to log in with: NAME and NAME_alt take turns. Give your applications
both the user name and the password that are shown.

Examples:
  mainstay db-user rotate shop analyst
  mainstay db-user rotate shop analyst --overlap 1h")]
    Rotate(Rotate),
    /// End the old password of a rotation with --overlap now; open connections are kept
    #[command(after_help = "Example:\n  mainstay db-user end-overlap shop analyst")]
    EndOverlap(DbUserArgs),
    /// Refuse logins of a database user, and close its connections
    #[command(after_help = "Example:\n  mainstay db-user disable shop analyst")]
    Disable(DbUserArgs),
    /// Allow logins of a disabled database user again
    #[command(after_help = "Example:\n  mainstay db-user enable shop analyst")]
    Enable(DbUserArgs),
    /// Delete a database user; the cluster's user gets its tables, and replication slots go with
    /// the last replication user
    #[command(after_help = "Example:\n  mainstay db-user delete shop analyst")]
    Delete(DbUserArgs),
}

#[derive(Debug, Args)]
pub struct DbUserArgs {
    /// Cluster name or ID
    pub cluster: String,
    /// Name of the database user
    pub user: String,
}

#[derive(Debug, Args)]
pub struct Create {
    #[command(flatten)]
    pub target: DbUserArgs,
    /// What the user may do
    #[arg(long, value_parser = PossibleValuesParser::new(ACCESS_LEVELS).try_map(parse_access))]
    pub access: AccessLevel,
    /// For an owner in MariaDB and MySQL: also let it read the binary log of all databases, as
    /// gh-ost needs
    #[arg(long)]
    pub binary_log: bool,
    /// Limit the user to this database, or virtual host of RabbitMQ; may be repeated [default: all]
    #[arg(long = "database", visible_aliases = VHOST_FLAGS, value_name = "NAME")]
    pub databases: Vec<String>,
    /// Limit the user to this pattern of keys and channels (Redis, Valkey), prefix of topics
    /// (Kafka), pattern of indices (OpenSearch) or prefix of keys (etcd); may be repeated
    /// [default: all]
    #[arg(long, visible_aliases = KEY_FLAGS, value_name = "PATTERN", value_delimiter = ',')]
    pub keys: Vec<String>,
    #[command(flatten)]
    pub limits: UserLimits,
    /// Disable the user after this long or at this time, such as 30d or '2030-01-31 18:00', or
    /// `never`
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// Restart the cluster if the user needs that to work
    #[arg(long)]
    pub restart: bool,
}

// In both limits, 0 means that there is no limit.
#[derive(Debug, Args)]
pub struct UserLimits {
    /// For SQL engines: the most connections that the user may have to each node, or `none`
    #[arg(long, value_name = "NUMBER", value_parser = parse_connection_limit)]
    pub connection_limit: Option<u32>,
    /// For PostgreSQL and MariaDB: cancel statements that run longer than this, such as 30s or
    /// 500ms, or `none`
    #[arg(long, value_name = "TIME", value_parser = parse_statement_timeout)]
    pub statement_timeout: Option<u32>,
    /// Accept these known vulnerabilities in the limits of --keys; --yes does not
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub accept_vulnerabilities: Vec<String>,
}

/// The options of `db-user set` of which at least one is required.
const CHANGES: [&str; 10] = [
    "access",
    "binary_log",
    "no_binary_log",
    "databases",
    "all_databases",
    "keys",
    "all_keys",
    "connection_limit",
    "statement_timeout",
    "expires",
];

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").args(CHANGES).required(true).multiple(true)))]
pub struct Set {
    #[command(flatten)]
    pub target: DbUserArgs,
    /// What the user may do
    #[arg(long, value_parser = PossibleValuesParser::new(ACCESS_LEVELS).try_map(parse_access))]
    pub access: Option<AccessLevel>,
    /// For an owner in MariaDB and MySQL: also let it read the binary log of all databases
    #[arg(long)]
    pub binary_log: bool,
    /// Take the binary log away from an owner
    #[arg(long, conflicts_with = "binary_log")]
    pub no_binary_log: bool,
    /// Limit the user to this database, or virtual host of RabbitMQ, in place of those that it has;
    /// may be repeated
    #[arg(long = "database", visible_aliases = VHOST_FLAGS, value_name = "NAME")]
    pub databases: Vec<String>,
    /// Let the user use all databases or virtual hosts
    #[arg(long, visible_alias = "all-vhosts", conflicts_with = "databases")]
    pub all_databases: bool,
    /// Limit the user to this pattern or prefix of keys, topics or indices, in place of those that
    /// it has; may be repeated
    #[arg(long, visible_aliases = KEY_FLAGS, value_name = "PATTERN", value_delimiter = ',')]
    pub keys: Vec<String>,
    /// Let the user use all keys and channels, topics or indices
    #[arg(long, visible_aliases = ["all-topics", "all-indices"], conflicts_with = "keys")]
    pub all_keys: bool,
    #[command(flatten)]
    pub limits: UserLimits,
    /// Disable the user after this long or at this time, such as 30d or '2030-01-31 18:00', or
    /// `never`
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// Restart the cluster if the user needs that to work
    #[arg(long)]
    pub restart: bool,
}

#[derive(Debug, Args)]
pub struct Rotate {
    #[command(flatten)]
    pub target: DbUserArgs,
    /// Let the old password work for this long, such as 1h, at most 30d [default: it ends at once]
    #[arg(long, value_name = "TIME", value_parser = parse_overlap_seconds)]
    pub overlap: Option<u32>,
}

/// Parses a limit, with 0 for `none`. The number 0 is refused, because it means no connections in
/// PostgreSQL and no limit in MySQL.
fn parse_connection_limit(text: &str) -> Result<u32, String> {
    if text == "none" {
        return Ok(0);
    }
    let limit = text.parse::<u32>().ok().filter(|limit| *limit > 0);
    limit.ok_or_else(|| {
        "expected a number from 1, or none; `db-user disable` refuses all connections".into()
    })
}

/// Parses a timeout into milliseconds, with 0 for no timeout. Any other number needs a unit,
/// because a plain one means milliseconds in PostgreSQL and seconds in MariaDB.
fn parse_statement_timeout(text: &str) -> Result<u32, String> {
    if ["none", "0"].contains(&text) {
        return Ok(0);
    }
    let milliseconds = amount::parse_duration(text).filter(|_| text.contains(char::is_alphabetic));
    milliseconds
        .and_then(|ms| u32::try_from(ms).ok())
        .ok_or_else(|| "expected a duration with a unit, such as 30s or 500ms, or none".into())
}

fn parse_overlap_seconds(text: &str) -> Result<u32, String> {
    u32::try_from(parse_duration(text)?.as_secs()).map_err(|e| e.to_string())
}

const ACCESS_LEVELS: [&str; 5] = ["read-only", "consume", "read-write", "owner", "replication"];

/// Parses an access level by its name in the API's JSON, in upper or lower case.
fn parse_access(name: String) -> Result<AccessLevel, serde_json::Error> {
    serde_json::from_value(name.to_ascii_lowercase().into())
}

/// List or delete the replication slots of change data capture
#[derive(Debug, Args)]
#[command(after_help = "\
Consumers create their slots themselves, as a user with --access replication. Create publications as the cluster's
user, and name their tables: CREATE PUBLICATION feed FOR TABLE orders

Examples:
  mainstay cluster slots shop
  mainstay cluster slots shop --delete debezium")]
pub struct Slots {
    /// Cluster name or ID
    pub cluster: String,
    /// Delete this slot; its consumer misses the changes that it has not read yet
    #[arg(long, value_name = "SLOT")]
    pub delete: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        set: Set,
    }

    #[test]
    fn each_engine_has_its_own_name_for_a_limit() {
        let set = |flag: &str| Line::try_parse_from(["set", "shop", "web", flag]).unwrap().set;
        assert_eq!(set("--topics=a.,b.").keys, ["a.", "b."]);
        assert_eq!(set("--indices=logs-*").keys, ["logs-*"]);
        assert_eq!(set("--vhost=/").databases, ["/"]);
        assert!(set("--all-topics").all_keys);
        assert!(set("--all-vhosts").all_databases);
    }
}

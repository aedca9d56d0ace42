//! Database users and databases.

pub use mainstay_model::db_user::{Database, ReplicationSlot};
use mainstay_model::{Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a database user may do: `read-only` (read all data), `consume` (receive messages; in
/// RabbitMQ, which has no `read-only`, that removes them and includes purging queues), `read-write`
/// (also change rows or keys), `owner` (also create and drop tables) or `replication` (read all
/// data, and follow its changes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = DbAccess)]
pub enum AccessLevel {
    ReadOnly,
    Consume,
    ReadWrite,
    Owner,
    Replication,
}

/// A database user that Mainstay manages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DbUser {
    /// Name of the user.
    pub name: String,
    /// What the user may do. With `keeps_grants`, it is always `owner`, as the user may do as much.
    #[schema(value_type = AccessLevel)]
    pub access: OpenEnum<AccessLevel>,
    /// Databases that the user is limited to; in RabbitMQ, virtual hosts. Empty means all.
    pub databases: Vec<String>,
    /// What the user is limited to: patterns of keys and channels in Redis and Valkey, such as
    /// `session:*`; topic prefixes in Kafka; index patterns in OpenSearch; key prefixes in etcd.
    /// Empty means all.
    pub keys: Vec<String>,
    /// Whether logins of the user are refused.
    pub disabled: bool,
    /// When the user was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// The most connections that the user may have to each node. `null` means no limit.
    #[serde(default)]
    pub connection_limit: Option<u32>,
    /// Statements that run longer than this many milliseconds are cancelled. `null` if no timeout
    /// was ever set, 0 if it was removed.
    #[serde(default)]
    pub statement_timeout_ms: Option<u32>,
    /// The name that clients log in with, if a password rotation that kept the old password valid
    /// has changed it. `null` means `name`.
    #[serde(default)]
    pub login: Option<String>,
    /// When the password from before the last rotation ends. `null` if the user has only one
    /// password. A time in the past means that Mainstay has not been able to remove the old
    /// password yet.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub old_password_until: Option<Time>,
    /// Whether the user came with a migration, and has the privileges that it had at the source.
    /// Mainstay does not change them until `access` is set.
    #[serde(default)]
    pub keeps_grants: bool,
    /// Whether an owner may also read the binary log.
    #[serde(default)]
    pub binary_log: bool,
    /// When the user expires. `null` means never. With a time in the past and without `disabled`,
    /// Mainstay has not been able to disable the user yet.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Time>,
    /// The last login through an endpoint of the cluster that was recorded. `null` if there is none.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_login_at: Option<Time>,
    /// IP address of the client of that login.
    #[serde(default)]
    pub last_login_address: Option<String>,
    /// `false` if the user may have logged in later: a host does not answer, the engine's logins are
    /// not recorded, or the user of a later login is unknown.
    #[serde(default)]
    pub last_login_certain: bool,
}

/// A new database user.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateDbUser {
    /// Name of the user.
    pub name: String,
    /// What the user may do.
    pub access: AccessLevel,
    /// Databases to limit the user to, in SQL engines and ClickHouse; virtual hosts in RabbitMQ.
    /// Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<String>,
    /// What to limit the user to: patterns of keys and channels in Redis and Valkey, such as
    /// `session:*`; topic prefixes in Kafka; index patterns in OpenSearch; key prefixes in etcd.
    /// Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// For SQL engines: the most connections that the user may have to each node. Default: no
    /// limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection_limit: Option<u32>,
    /// For PostgreSQL and MariaDB: statements that run longer than this many milliseconds are
    /// cancelled. Default: no timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement_timeout_ms: Option<u32>,
    /// For an owner in MariaDB and MySQL: whether it may also read the binary log, which has the
    /// changes of all databases. Default: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary_log: Option<bool>,
    /// When the user expires, and is disabled: an RFC 3339 time, a duration such as `30d`, or
    /// `never`. Default: `never`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// IDs of the known vulnerabilities that the cluster's build may have in the limits of `keys`.
    /// The refusal `known_vulnerabilities` lists them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept_vulnerabilities: Vec<String>,
}

/// Changes of a database user. Fields that are absent stay as they are.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchDbUser {
    /// What the user may do. If the user has `keeps_grants`, Mainstay manages its privileges from
    /// then on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessLevel>,
    /// Databases to limit the user to, in SQL engines and ClickHouse; virtual hosts in RabbitMQ.
    /// Empty means all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub databases: Option<Vec<String>>,
    /// What to limit the user to: patterns of keys and channels in Redis and Valkey; topic prefixes
    /// in Kafka; index patterns in OpenSearch; key prefixes in etcd. Empty means all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<String>>,
    /// For SQL engines: the most connections that the user may have to each node. 0 removes the
    /// limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection_limit: Option<u32>,
    /// For PostgreSQL and MariaDB: statements that run longer than this many milliseconds are
    /// cancelled. 0 removes the timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement_timeout_ms: Option<u32>,
    /// For an owner in MariaDB and MySQL: whether it may also read the binary log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary_log: Option<bool>,
    /// When the user expires: an RFC 3339 time, a duration from now such as `30d`, or `never`. A
    /// user that was disabled at its expiry stays disabled until it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// IDs of the known vulnerabilities that the cluster's build may have in the limits of `keys`.
    /// The refusal `known_vulnerabilities` lists them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept_vulnerabilities: Vec<String>,
}

/// A new password for a database user.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateDbUser {
    /// How long the old password goes on working, at most 30 days. Default: it ends at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap_seconds: Option<u32>,
}

/// A new database.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateDatabase {
    /// Name of the database.
    pub name: String,
}

/// Deletion of a database.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteDatabase {
    /// Name of the database, as confirmation.
    #[serde(default)]
    pub confirm: Option<String>,
    /// Do not back up the cluster first, for example because the disk has no room for a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_backup: bool,
}

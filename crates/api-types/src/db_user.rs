//! Database users and databases.

pub use mainstay_model::db_user::{Database, DbAccess, DbUser, ReplicationSlot};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A new database user.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateDbUser {
    /// Name of the user.
    pub name: String,
    /// What the user may do.
    pub access: DbAccess,
    /// For SQL engines: databases to limit the user to. Default: all databases, including later ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<String>,
    /// For Redis and Valkey: patterns of the keys and channels to limit the user to, such as `session:*`. Default: all keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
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

//! Databases and users that a cluster has besides its own.

use crate::{Error, Result, Secret, Time, error::shown};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most users of a cluster. Every request to a node carries all of them.
pub const MAX_USERS: usize = 200;
/// The most databases, and the most key patterns, that one user is limited to.
const MAX_SCOPES: usize = 50;
const MAX_NAME_BYTES: usize = 255;

/// What a database user may do: `read-only` (read all data), `read-write` (also change rows or keys), `owner` (also create and drop
/// tables) or `replication` (read all data, and follow its changes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DbAccess {
    ReadOnly,
    ReadWrite,
    Owner,
    Replication,
}

impl DbAccess {
    pub const ALL: [DbAccess; 4] = [DbAccess::ReadOnly, DbAccess::ReadWrite, DbAccess::Owner, DbAccess::Replication];

    pub fn as_str(self) -> &'static str {
        match self {
            DbAccess::ReadOnly => "read-only",
            DbAccess::ReadWrite => "read-write",
            DbAccess::Owner => "owner",
            DbAccess::Replication => "replication",
        }
    }
}

/// A database user that Mainstay manages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DbUser {
    /// Name of the user.
    pub name: String,
    /// What the user may do.
    pub access: DbAccess,
    /// Databases that the user is limited to. Empty means all databases.
    pub databases: Vec<String>,
    /// Patterns of the keys and channels that the user is limited to, such as `session:*`. Empty means all keys.
    pub keys: Vec<String>,
    /// Whether logins of the user are refused.
    pub disabled: bool,
    /// When the user was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
}

impl DbUser {
    /// The rules that hold for every engine.
    pub fn check(&self) -> Result<()> {
        check_name("name", &self.name)?;
        for (field, scopes) in [("databases", &self.databases), ("keys", &self.keys)] {
            if scopes.len() > MAX_SCOPES {
                return Err(Error::invalid(field, format!("a user can be limited to at most {MAX_SCOPES} {field}")));
            }
            if !scopes.is_empty() && self.access == DbAccess::Replication {
                return Err(Error::invalid(field, format!("a replication user can read all data, and cannot be limited to some {field}")));
            }
        }
        self.databases.iter().try_for_each(|name| check_name("databases", name))
    }

    /// Whether it may follow the changes of the data.
    pub fn replicates(&self) -> bool {
        self.access == DbAccess::Replication
    }
}

/// For a user or a database. Names are parts of URLs, and PostgreSQL's access rules read a leading slash as a pattern.
pub fn check_name(field: &str, name: &str) -> Result<()> {
    let why = match name {
        "" => return Err(Error::invalid(field, "the name is empty")),
        "." | ".." => "it consists of dots",
        _ if name.len() > MAX_NAME_BYTES => "it is too long",
        _ if name.contains(char::is_control) => "it has a control character",
        _ if name.trim() != name => "it begins or ends with a space",
        _ if name.starts_with('/') => "it begins with a slash",
        _ => return Ok(()),
    };
    Err(Error::invalid(field, format!("\"{}\" is not a valid name: {why}", shown(name))))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub user: DbUser,
    pub password: Secret,
}

/// A database of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Database {
    /// Name of the database.
    pub name: String,
    /// Size in bytes. `null` if unknown.
    pub size_bytes: Option<u64>,
    /// Whether this is the database in the cluster's connection URL. It cannot be deleted.
    pub default: bool,
}

/// A replication slot that a user has made: the place of one consumer in the stream of changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationSlot {
    /// Name of the slot.
    pub name: String,
    /// Database whose changes it has. Empty for a physical slot.
    pub database: String,
    /// Whether a consumer is connected.
    pub active: bool,
    /// WAL that the primary keeps for the slot, in bytes. `null` if the slot is lost.
    pub retained_bytes: Option<u64>,
    /// The slot is lost when it needs more WAL than this, in bytes. `null` if there is no limit.
    pub limit_bytes: Option<u64>,
    /// Whether changes that the consumer has not read are gone. The consumer must start again with a new slot.
    pub lost: bool,
    /// Whether the slot follows a promotion: the cluster has replicas, and each has a complete copy of the slot.
    pub failover: bool,
}

impl ReplicationSlot {
    pub fn is_physical(&self) -> bool {
        self.database.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_any_script_are_valid_and_those_that_urls_or_rules_misread_are_not() {
        for name in ["analyst", "Größe", "分析", "it's \"ours\"", "a b", "a/b", "50%", "a\\"] {
            assert!(check_name("name", name).is_ok(), "{name}");
        }
        for name in ["", ".", "..", " a", "a ", "a\nb", "a\0", "/a.*", &"x".repeat(256)] {
            assert!(check_name("name", name).is_err(), "{name:?}");
        }
    }
}

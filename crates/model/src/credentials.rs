//! The credentials of clients, and the accounts that Mainstay itself uses on a node.

use crate::{Secret, Time, db_user::DbAccount};
use serde::{Deserialize, Serialize};

/// The login of the database user that every cluster has, as `cluster credentials` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The name of the database user.
    pub user: String,
    pub password: Secret,
    /// The database that clients connect to. `None` for engines without named databases.
    pub database: Option<String>,
}

/// Every account on a cluster's nodes. `admin` and `replication` never leave Mainstay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accounts {
    /// The login of the cluster's own user, which clients use.
    pub user: Credentials,
    /// The password of the account with which Mainstay administers the nodes.
    pub admin: Secret,
    /// The password of the account with which replicas connect to their primary.
    pub replication: Secret,
    /// The further database users that Mainstay manages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<DbAccount>,
}

impl Accounts {
    /// The managed database user with this name, among `users`.
    pub fn find(&self, name: &str) -> Option<&DbAccount> {
        self.users.iter().find(|account| account.user.name == name)
    }

    /// Whether a managed database user logs in with this name: its own, or the alternate login that
    /// a password rotation gave it.
    pub fn has_login(&self, name: &str) -> bool {
        self.users.iter().any(|account| account.logins().contains(&name))
    }

    /// Adds or replaces the user with this name. `None` removes the user.
    pub fn set(&mut self, name: &str, account: Option<DbAccount>) {
        self.users.retain(|other| other.user.name != name);
        self.users.extend(account);
        self.users.sort_by(|a, b| a.user.name.cmp(&b.user.name));
    }

    /// Disables the users that have expired.
    pub fn disable_expired(&mut self, now: Time) {
        for account in &mut self.users {
            account.user.disabled |= account.user.has_expired(now);
        }
    }

    /// Whether any managed database user has replication access, for change data capture.
    pub fn has_replication_user(&self) -> bool {
        self.users.iter().any(|account| account.user.is_replication_user())
    }
}

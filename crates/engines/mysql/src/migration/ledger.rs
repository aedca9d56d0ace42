//! Records which accounts and databases migrations have created, so that a failure removes only
//! those, and a later migration knows the accounts of earlier ones. The record is a table among the
//! server's own, which replicas and backups have and clients cannot read.

use super::{
    rights::{ANY_HOST, AccountName},
    server_accounts::texts,
};
use crate::connect::{Session, literal};
use mainstay_drivers::{Result, engine::Node};

const ACTION: &str = "recording what the migration created";
const TABLE: &str = "mainstay_migrated";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Database,
    Login,
    /// An account that stays locked, such as a role of MySQL.
    Locked,
    MariaDbRole,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Database, Kind::Login, Kind::Locked, Kind::MariaDbRole];

    fn as_str(self) -> &'static str {
        match self {
            Kind::Database => "database",
            Kind::Login => "login",
            Kind::Locked => "locked",
            Kind::MariaDbRole => "role",
        }
    }
}

pub(super) struct Entry {
    pub kind: Kind,
    pub name: String,
    /// Whether it came with the database that this call is about.
    is_for_target: bool,
    /// Whether the current migration has created it, and can still be undone.
    pub is_pending: bool,
}

impl Entry {
    /// `None` for a database.
    pub fn account(&self) -> Option<AccountName> {
        let host = if self.kind == Kind::MariaDbRole { "" } else { ANY_HOST };
        (self.kind != Kind::Database).then(|| AccountName::new(&self.name, host))
    }
}

/// Returns the key of this migration's rows as a literal: the database that `--into` names, or an
/// empty string for a migration into the whole cluster.
fn target(node: &Node) -> String {
    literal(node.migration.database.as_deref().unwrap_or_default())
}

pub(super) async fn read(node: &Node, admin: &mut Session) -> Result<Vec<Entry>> {
    if admin.rows(ACTION, &format!("SHOW TABLES FROM mysql LIKE '{TABLE}'")).await?.is_empty() {
        return Ok(vec![]);
    }
    let query =
        format!("SELECT kind, name, target = {}, is_pending FROM mysql.{TABLE}", target(node));
    let entry = |[kind, name, is_for_target, is_pending]: [String; 4]| {
        let kind = Kind::ALL.into_iter().find(|known| known.as_str() == kind)?;
        // The account is no longer the imported one: Mainstay has since given it an access level,
        // or it was deleted and created again.
        let is_replaced =
            node.plan.accounts.find(&name).is_some_and(|found| !found.user.keeps_grants);
        if is_replaced && kind != Kind::Database {
            return None;
        }
        let is_for_target = is_for_target == "1";
        Some(Entry { kind, name, is_for_target, is_pending: is_for_target && is_pending == "1" })
    };
    Ok(texts::<4>(admin.rows(ACTION, &query).await?).into_iter().filter_map(entry).collect())
}

/// Records something before it is created, so that no crash leaves it unrecorded.
pub(super) async fn add(node: &Node, admin: &mut Session, kind: Kind, name: &str) -> Result<()> {
    let create = format!(
        "CREATE TABLE IF NOT EXISTS mysql.{TABLE} (kind varbinary(16), name varbinary(512), \
         target varbinary(256) NOT NULL, is_pending bool NOT NULL, PRIMARY KEY (kind, name)) ENGINE = InnoDB"
    );
    let insert = format!(
        "REPLACE INTO mysql.{TABLE} VALUES ('{}', {}, {}, TRUE)",
        kind.as_str(),
        literal(name),
        target(node)
    );
    admin.run_all(ACTION, &[create, insert]).await
}

/// Forgets what the current migration had created.
pub(super) async fn forget(node: &Node, admin: &mut Session) -> Result<()> {
    change_pending(node, admin, &format!("DELETE FROM mysql.{TABLE}")).await
}

/// Ends the current migration, after which nothing that it created is removed.
pub(super) async fn close(node: &Node, admin: &mut Session) -> Result<()> {
    change_pending(node, admin, &format!("UPDATE mysql.{TABLE} SET is_pending = FALSE")).await
}

async fn change_pending(node: &Node, admin: &mut Session, change: &str) -> Result<()> {
    if !read(node, admin).await?.iter().any(|entry| entry.is_pending) {
        return Ok(());
    }
    admin.run(ACTION, &format!("{change} WHERE is_pending AND target = {}", target(node))).await
}

/// Returns the logins that came with this database, still exist, and are no database users yet.
pub(super) async fn unmanaged_logins(node: &Node, admin: &mut Session) -> Result<Vec<String>> {
    let users = admin.rows(ACTION, "SELECT User FROM mysql.user WHERE Host = '%'").await?;
    let users: Vec<String> = users.into_iter().flatten().flatten().collect();
    let entries = read(node, admin).await?.into_iter();
    let logins = entries.filter(|entry| entry.kind == Kind::Login && entry.is_for_target);
    Ok(logins
        .map(|entry| entry.name)
        .filter(|name| users.contains(name) && node.plan.accounts.find(name).is_none())
        .collect())
}

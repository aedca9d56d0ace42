//! Creates and deletes users besides the cluster's own, for MariaDB and MySQL.

use crate::{
    MariaDb, accounts,
    connect::{admin, admin_if_running, literal},
    dialect::{Vendor, dialect},
    grants, mysql,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    users::{Databases, Users},
};
use mainstay_engine_support::users::{check_scope, is_mainstays, made_by_hand, reserved, too_long};
use mainstay_model::{
    Error, ErrorCode,
    db_user::{Account, DbUser},
    error::shown,
};

/// Names of the server's own accounts, and what its list of sessions shows for threads of its own.
const RESERVED: [&str; 7] = ["root", "mysql", "public", "mariadb.sys", "system user", "event_scheduler", "unauthenticated user"];

#[async_trait]
impl Users for MariaDb {
    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()> {
        let name = &user.name;
        if is_mainstays(name) || name.starts_with("mysql.") || RESERVED.contains(&name.to_lowercase().as_str()) {
            return Err(reserved(name));
        }
        check_characters(name, 32)?;
        check_scope(user, &self.list(node).await?)?;
        let known = format!("SELECT COUNT(*) FROM mysql.user WHERE User = {}", literal(name));
        if admin(node).await?.one("looking for the user", &known).await? == "0" { Ok(()) } else { Err(made_by_hand(name)) }
    }

    /// Views and routines stop working without their definer, and so do writes to a table with such a trigger.
    async fn check_removal(&self, node: &Node, name: &str) -> Result<Vec<String>> {
        let kinds = [
            ("view", "VIEWS", "TABLE"),
            ("routine", "ROUTINES", "ROUTINE"),
            ("trigger", "TRIGGERS", "TRIGGER"),
            ("event", "EVENTS", "EVENT"),
        ];
        let defined = kinds.map(|(kind, table, column)| {
            let definer = literal(&format!("{name}@%"));
            format!(
                "SELECT CONCAT('{kind} ', {column}_SCHEMA, '.', {column}_NAME) FROM information_schema.{table} WHERE DEFINER = {definer}"
            )
        });
        let mut session = admin(node).await?;
        let mut objects = vec![];
        for listing in defined {
            objects.extend(session.rows("looking for what the user defined", &listing).await?.into_iter().flatten().flatten());
        }
        if objects.is_empty() {
            return Ok(vec![]);
        }
        let some = Vec::from_iter(objects.iter().take(5).map(|object| shown(object))).join(", ");
        let sentence = format!("user {} is the definer of {some}, which would stop working", shown(name));
        Err(Error::conflict(ErrorCode::UserInUse, sentence).with_hint("create them again as another user, or disable the user instead"))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        let mut session = admin(node).await?;
        match node.plan.accounts.find(name) {
            Some(Account { user, password }) => {
                let login = match dialect(node).vendor {
                    Vendor::MariaDb => accounts::account(name, "%", password, user.disabled),
                    Vendor::MySql => mysql::accounts::account(node, name, "%", password, user.disabled),
                };
                grants::ensure(node, &mut session, user, login).await
            }
            None => session.run("deleting the user", &format!("DROP USER IF EXISTS {}@'%'", literal(name))).await,
        }
    }

    async fn update_replication_rights(&self, node: &Node, name: &str) -> Result<()> {
        grants::update_replication_rights(node, name).await
    }

    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        let is_admitted = node.plan.accounts.find(name).is_some_and(|account| !account.user.disabled);
        let Some(mut session) = admin_if_running(node).await?.filter(|_| !is_admitted) else { return Ok(()) };
        let sessions = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE CAST(USER AS BINARY) = {}", literal(name));
        session.end_sessions(&sessions).await.map(drop)
    }
}

/// The server stores names in three bytes a character.
pub(super) fn check_characters(name: &str, most: usize) -> Result<()> {
    if name.chars().any(|c| c.len_utf8() > 3) {
        return Err(Error::invalid("name", format!("the server cannot store the name \"{}\"; leave out emoji", shown(name))));
    }
    if name.chars().count() > most { Err(too_long(name, &format!("{most} characters"))) } else { Ok(()) }
}

//! Additional users, which can be limited to databases. They are in `users.xml`, which is written
//! from the plan.

use super::{
    ClickHouse,
    api::{query_rows, quoted},
    config::{self, USER},
    grants,
};
use crate::login_rules::{second_login_name, validate_name_and_limits};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, files, users::UserManager};
use mainstay_engine_support::private_file;
use mainstay_model::{
    Error, ErrorCode,
    db_user::{DbAccess, DbUser},
    error::sanitize,
};

/// The server treats an XML element `include` as an instruction, and would not start.
const RESERVED_NAMES: [&str; 3] = [USER, "default", "include"];

#[async_trait]
impl UserManager for ClickHouse {
    fn are_in_data(&self) -> bool {
        false
    }

    async fn check_new(&self, _node: &Node, user: &DbUser) -> Result<()> {
        validate_user(user)
    }

    async fn check_change(
        &self,
        _node: &Node,
        _before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        validate_user(after).map(|()| vec![])
    }

    async fn second_login(&self, _node: &Node, name: &str) -> Result<Option<String>> {
        Ok(Some(second_login_name(name)))
    }

    /// Refuses to delete the definer of a view: the view would fail, and so would each insert that
    /// feeds it.
    async fn check_removal(&self, node: &Node, name: &str) -> Result<Vec<String>> {
        let definer = format!(" DEFINER = `?({name}|{})(:definer)?`? ", second_login_name(name));
        let sql = format!(
            "SELECT concat(database, '.', name) FROM system.tables \
             WHERE match(create_table_query, {}) LIMIT 5",
            quoted('\'', &definer)
        );
        let views = query_rows(node, "looking for the user's views", &sql).await?.concat();
        if views.is_empty() {
            return Ok(vec![]);
        }
        let views: Vec<String> = views.iter().map(|view| sanitize(view)).collect();
        let message = format!("{name} is the definer of the views {}", views.join(", "));
        Err(Error::invalid("name", message)
            .with_hint(format!("create them again as {USER}, or disable the user instead")))
    }

    /// Does nothing, because `enforce` writes and reloads `users.xml`.
    async fn apply(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        // A missing file shows that the node has lost its data, so it must not be created here.
        if !files::is_file(config::users_path(node)) {
            return Ok(());
        }
        ignore_stopped_server(load_accounts(node, config::WITH_CLIENTS).await)?;
        if node.plan.accounts.find(name).is_some_and(|account| !account.user.disabled) {
            return Ok(());
        }
        self.disconnect(node, name).await
    }

    async fn disconnect(&self, node: &Node, name: &str) -> Result<()> {
        ignore_stopped_server(kill_queries(node, &[name]).await)
    }
}

/// Validates a user. Its databases need not exist, because the server grants privileges by name.
fn validate_user(user: &DbUser) -> Result<()> {
    validate_name_and_limits("ClickHouse", &RESERVED_NAMES, user)?;
    if !user.keys.is_empty() {
        let message = "ClickHouse has no keys; limit the user to databases instead";
        return Err(Error::invalid("keys", message));
    }
    // Not every version checks the rights on the destination of a `Buffer` table.
    if user.access == DbAccess::Owner && !user.databases.is_empty() {
        let message = "an owner in ClickHouse cannot be limited to databases, because its tables \
             could reach other databases; use the access read-write, or leave the limit out";
        return Err(Error::invalid("access", message));
    }
    let Some(name) = user.databases.iter().find(|name| !grants::is_grantable_database(name)) else {
        return Ok(());
    };
    let message = format!(
        "a user cannot be limited to the database \"{}\"; name one that is not the server's own, \
         and has only letters, digits, _ and -",
        sanitize(name)
    );
    Err(Error::invalid("databases", message))
}

/// Turns the error that no server runs into success. A stopped server has no queries, and reads its
/// accounts when it starts.
fn ignore_stopped_server(result: Result<()>) -> Result<()> {
    result.or_else(|e| if e.code == ErrorCode::NoServer { Ok(()) } else { Err(e) })
}

/// Writes `users.xml`.
pub(super) async fn write_accounts(node: &Node, with_clients: bool) -> Result<()> {
    let file = private_file(config::users_path(node), config::users_xml(node, with_clients));
    node.put_files(vec![file]).await
}

/// Writes `users.xml`, and makes the running server reload it.
pub(super) async fn load_accounts(node: &Node, with_clients: bool) -> Result<()> {
    write_accounts(node, with_clients).await?;
    query_rows(node, "setting up its accounts", "SYSTEM RELOAD USERS").await.map(drop)
}

/// Ends the running queries of both logins of these users.
pub(super) async fn kill_queries(node: &Node, users: &[&str]) -> Result<()> {
    let logins: Vec<String> = users
        .iter()
        .flat_map(|name| [quoted('\'', name), quoted('\'', &second_login_name(name))])
        .collect();
    let sql = format!("KILL QUERY WHERE user IN ({}) SYNC", logins.join(", "));
    match query_rows(node, "ending queries", &sql).await {
        Err(e) if !e.message.contains("NOTHING_TO_KILL") => Err(e),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    #[test]
    fn limits_that_would_not_hold_are_refused() {
        let refused_field = |user: &DbUser| validate_user(user).err().and_then(|e| e.field);
        let owner = DbUser::new("web".into(), DbAccess::Owner, Time(0));
        assert!(validate_user(&owner).is_ok());
        let with_keys = DbUser { keys: vec!["shop".into()], ..owner.clone() };
        assert_eq!(refused_field(&with_keys).as_deref(), Some("keys"));
        let limited = DbUser { databases: vec!["shop".into()], ..owner };
        assert_eq!(refused_field(&limited).as_deref(), Some("access"));
        assert!(validate_user(&DbUser { access: DbAccess::ReadWrite, ..limited }).is_ok());
    }
}

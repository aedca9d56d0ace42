//! Creates and deletes users besides the cluster's own, for MariaDB and MySQL.

use crate::{
    MariaDb, accounts,
    connect::{admin_session, admin_session_if_running, literal},
    dialect::{Vendor, dialect},
    grants, mysql, read_only_sessions,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    users::{DatabaseManager, UserManager},
};
use mainstay_engine_support::users::{
    is_mainstay_name, reserved, too_long, unmanaged_user_exists, validate_changed_scope,
    validate_scope,
};
use mainstay_model::{Error, ErrorCode, db_user::DbUser, error::sanitize};

/// The names of the server's own accounts, and the users that the process list shows for its
/// internal threads.
const RESERVED: [&str; 7] = [
    "root",
    "mysql",
    "public",
    "mariadb.sys",
    "system user",
    "event_scheduler",
    "unauthenticated user",
];

#[async_trait]
impl UserManager for MariaDb {
    fn has_binary_log(&self) -> bool {
        true
    }

    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()> {
        let name = &user.name;
        if is_mainstay_name(name)
            || name.starts_with("mysql.")
            || RESERVED.contains(&name.to_lowercase().as_str())
        {
            return Err(reserved(name));
        }
        // MySQL allows 32 characters in a user's name.
        validate_name(name, 32)?;
        // An imported user exists already, with the grants of its source.
        if user.keeps_grants {
            return Ok(());
        }
        validate_limits(node, user)?;
        validate_scope(user, &self.list(node).await?)?;
        let count_query = format!("SELECT COUNT(*) FROM mysql.user WHERE User = {}", literal(name));
        if admin_session(node).await?.scalar("looking for the user", &count_query).await? == "0" {
            Ok(())
        } else {
            Err(unmanaged_user_exists(name))
        }
    }

    async fn check_change(
        &self,
        node: &Node,
        before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        validate_limits(node, after)?;
        validate_changed_scope(before, after, &self.list(node).await?)?;
        if before.has_same_rights(after) {
            return Ok(vec![]);
        }
        let warning = |objects: String| {
            format!(
                "user {} is the definer of {objects}, which will run with its new rights",
                sanitize(&after.name)
            )
        };
        let mut notes = Vec::from_iter(objects_defined_by(node, &after.name).await?.map(warning));
        notes.extend(before.keeps_grants.then(|| {
            let name = sanitize(&after.name);
            format!("user {name} loses the grants and roles of its source; this cannot be undone")
        }));
        Ok(notes)
    }

    /// Refuses to delete a definer. Views and routines stop working without their definer, and so
    /// do writes to a table with such a trigger.
    async fn check_removal(&self, node: &Node, name: &str) -> Result<Vec<String>> {
        let Some(objects) = objects_defined_by(node, name).await? else { return Ok(vec![]) };
        let message = format!(
            "user {} is the definer of {objects}, which would stop working",
            sanitize(name)
        );
        Err(Error::conflict(ErrorCode::UserInUse, message)
            .with_hint("create them again as another user, or disable the user instead"))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        let mut session = admin_session(node).await?;
        crate::semi_sync::switches::require_acknowledger(node, &mut session).await?;
        match node.plan.accounts.find(name) {
            Some(account) => {
                let login = match dialect(node).vendor {
                    Vendor::MariaDb => accounts::login_statements(account),
                    Vendor::MySql => mysql::accounts::login_statements(node, account),
                };
                grants::ensure(node, &mut session, &account.user, login).await?;
                mysql::login_cache::fill(node).await;
                Ok(())
            }
            None => {
                session
                    .run("deleting the user", &format!("DROP USER IF EXISTS {}@'%'", literal(name)))
                    .await
            }
        }
    }

    async fn update_replication_rights(&self, node: &Node, name: &str) -> Result<()> {
        grants::update_replication_rights(node, name).await
    }

    /// Updates which users get read-only sessions on this node, and disconnects the user if it is
    /// disabled or deleted.
    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        let Some(mut session) = admin_session_if_running(node).await? else { return Ok(()) };
        read_only_sessions::ensure(node, &mut session).await?;
        let is_admitted =
            node.plan.accounts.find(name).is_some_and(|account| !account.user.disabled);
        if is_admitted { Ok(()) } else { self.disconnect(node, name).await }
    }

    async fn disconnect(&self, node: &Node, name: &str) -> Result<()> {
        let Some(mut session) = admin_session_if_running(node).await? else { return Ok(()) };
        let sessions = format!(
            "SELECT ID FROM information_schema.PROCESSLIST WHERE CAST(USER AS BINARY) = {}",
            literal(name)
        );
        session.kill_sessions(&sessions).await.map(drop)
    }
}

/// Names some of the views, routines, triggers and events whose definer is the user. `None` if
/// there are none.
async fn objects_defined_by(node: &Node, name: &str) -> Result<Option<String>> {
    // Each kind has its table in `information_schema`, and the prefix of that table's columns.
    let kinds = [
        ("view", "VIEWS", "TABLE"),
        ("routine", "ROUTINES", "ROUTINE"),
        ("trigger", "TRIGGERS", "TRIGGER"),
        ("event", "EVENTS", "EVENT"),
    ];
    let queries = kinds.map(|(kind, table, column)| {
        let definer = literal(&format!("{name}@%"));
        format!("SELECT CONCAT('{kind} ', {column}_SCHEMA, '.', {column}_NAME) FROM information_schema.{table} WHERE DEFINER = {definer}")
    });
    let mut session = admin_session(node).await?;
    let mut objects = vec![];
    for listing in queries {
        objects.extend(
            session
                .rows("looking for what the user defined", &listing)
                .await?
                .into_iter()
                .flatten()
                .flatten(),
        );
    }
    let first_names =
        Vec::from_iter(objects.iter().take(5).map(|object| sanitize(object))).join(", ");
    Ok((!objects.is_empty()).then_some(first_names))
}

/// Refuses a statement timeout on MySQL, which has none for a single user.
fn validate_limits(node: &Node, user: &DbUser) -> Result<()> {
    if user.has_statement_timeout() && dialect(node).vendor == Vendor::MySql {
        let message = "MySQL has no statement timeout for one user; a client can use SET SESSION max_execution_time";
        return Err(Error::invalid("statement_timeout_ms", message));
    }
    Ok(())
}

/// Checks a name's length and characters. The server stores names in `utf8mb3`, with at most three
/// bytes a character.
pub(super) fn validate_name(name: &str, max_chars: usize) -> Result<()> {
    if name.chars().any(|c| c.len_utf8() > 3) {
        return Err(Error::invalid(
            "name",
            format!("the server cannot store the name \"{}\"; leave out emoji", sanitize(name)),
        ));
    }
    if name.chars().count() > max_chars {
        Err(too_long(name, &format!("{max_chars} characters")))
    } else {
        Ok(())
    }
}

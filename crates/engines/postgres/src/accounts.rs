//! Creates and updates the cluster's roles and its database. Passwords are sent as SCRAM verifiers,
//! so that no statement log, error message or dump has one in plain text.

use crate::{
    Postgres,
    access::{ADMIN, REPLICATION, RESERVED_DATABASES},
    cells::Cells,
    config::{ClientAccess, RESERVED_CONNECTIONS_SINCE, hba_file, pass_file_spec},
    connect::{Session, connect_admin, ident, sql},
    login_role::{ensure_role, role_statement},
    monitoring, privileges, user_logins,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Error, Result,
    engine::{AccountManager, Exposure, Node},
    wait::Wait,
};
use mainstay_engine_support::{
    served_instance,
    sessions::{SESSION_END_TIMEOUT, sessions_remain},
    version_key,
};
use mainstay_model::{ClusterName, ErrorCode, Secret, credentials::Credentials};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Whether the name is reserved for a role of PostgreSQL or Mainstay.
fn is_reserved_role(name: &str) -> bool {
    name.starts_with("pg_") || ["public", "none", ADMIN, REPLICATION].contains(&name)
}

#[async_trait]
impl AccountManager for Postgres {
    fn credentials_for(&self, cluster: &ClusterName, password: Secret) -> Credentials {
        let name = cluster.identifier();
        let user = if is_reserved_role(&name) { format!("user_{name}") } else { name.clone() };
        let database =
            if RESERVED_DATABASES.contains(&name.as_str()) { format!("db_{name}") } else { name };
        Credentials { user, password, database: Some(database) }
    }

    /// On a replica, this writes only the password file and `pg_hba.conf`. Roles arrive with the
    /// WAL.
    async fn ensure(&self, node: &Node) -> Result<()> {
        if node.exposure == Exposure::Served {
            let files = vec![pass_file_spec(node), hba_file(node, ClientAccess::Allowed)];
            node.put_files(files).await?;
            node.runtime.reload(&served_instance(node)).await?;
        }
        let session = connect_admin(node).await?;
        let is_replica: bool = session
            .query_one_scalar("SELECT pg_is_in_recovery()", &[])
            .await
            .map_err(sql("reading the role of the server"))?;
        if !is_replica {
            ensure_roles_and_database(&session, node).await?;
        }
        Ok(())
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        node.put_files(vec![hba_file(node, ClientAccess::Refused)]).await?;
        reload_access_rules(node).await?;
        let session = connect_admin(node).await?;
        // The first sleep lets logins that began under the old rules appear among the sessions.
        let mut wait = Wait::new(SESSION_END_TIMEOUT, Duration::from_millis(200));
        let mut remaining = 0;
        while wait.tick().await {
            let ended = session.query(END_SESSIONS, &[]).await;
            remaining = ended.map_err(sql("ending the sessions of clients"))?.len();
            if remaining == 0 {
                return Ok(());
            }
        }
        Err(sessions_remain(&node.plan.name, remaining))
    }
}

const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Terminates all client sessions, and returns a row for each.
const END_SESSIONS: &str = "
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND usename NOT IN ('mainstay', 'mainstay_replication')";

/// Reloads `pg_hba.conf`, and waits until new sessions get its rules.
pub(super) async fn reload_access_rules(node: &Node) -> Result<()> {
    let before = config_load_time(node).await?;
    node.runtime.reload(&served_instance(node)).await?;
    let reloaded = async {
        while config_load_time(node).await? == before {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    // A server whose configuration has an error keeps the old rules.
    timeout(RELOAD_TIMEOUT, reloaded).await.unwrap_or_else(|_| {
        let name = &node.plan.name;
        Err(Error::failed(
            ErrorCode::NotReloaded,
            format!("{name} did not apply its access rules; its log names the error in its configuration"),
        ))
    })
}

/// Returns the time at which the server last loaded its configuration, as a new session sees it.
async fn config_load_time(node: &Node) -> Result<String> {
    let query = "SELECT pg_conf_load_time()::text";
    connect_admin(node)
        .await?
        .query_one_scalar(query, &[])
        .await
        .map_err(sql("reading when the server was configured"))
}

const REPLICATION_ATTRIBUTES: &str = "LOGIN REPLICATION NOSUPERUSER NOCREATEDB NOCREATEROLE";
const USER_ATTRIBUTES: &str = "LOGIN CREATEROLE CREATEDB NOSUPERUSER NOREPLICATION NOBYPASSRLS";

/// Returns the statements that create the roles and the database on an empty server.
pub(super) async fn initial_statements(node: &Node) -> Result<Vec<String>> {
    let accounts = &node.plan.accounts;
    let user = &accounts.user.user;
    let mut statements = vec![
        role_statement("CREATE", REPLICATION, REPLICATION_ATTRIBUTES, &accounts.replication)
            .await?,
        role_statement("CREATE", user, USER_ATTRIBUTES, &accounts.user.password).await?,
    ];
    statements.extend(
        accounts.user.database.iter().map(|database| create_database_statement(database, user)),
    );
    Ok(statements)
}

pub(super) fn create_database_statement(name: &str, owner: &str) -> String {
    format!("CREATE DATABASE {} OWNER {}", ident(name), ident(owner))
}

async fn ensure_roles_and_database(session: &Session, node: &Node) -> Result<()> {
    let accounts = &node.plan.accounts;
    restrict_host_roles(session, &node.plan.version).await?;
    ensure_role(session, REPLICATION, REPLICATION_ATTRIBUTES, &accounts.replication).await?;
    if version_key(&node.plan.version)
        .first()
        .is_some_and(|major| *major >= RESERVED_CONNECTIONS_SINCE)
    {
        let grant = format!("GRANT pg_use_reserved_connections TO {REPLICATION}");
        session.batch_execute(&grant).await.map_err(sql("reserving connections for replicas"))?;
    }
    let user = &accounts.user.user;
    ensure_role(session, user, USER_ATTRIBUTES, &accounts.user.password).await?;
    if let Some(database) = &accounts.user.database {
        ensure_database(session, database, user).await?;
    }
    if node.exposure == Exposure::Served {
        monitoring::ensure(session, node).await?;
        for account in &accounts.users {
            user_logins::ensure(session, node, account).await?;
        }
        privileges::ensure_or_warn(node).await;
    }
    // This comes last, so that an earlier failure leaves Mainstay's own login unchanged.
    ensure_role(session, ADMIN, "LOGIN SUPERUSER", &accounts.admin).await
}

/// Creates the database only if the server has no user database. Otherwise its owner has renamed or
/// dropped it, and an empty replacement would hide that. A database that belongs to one of
/// Mainstay's roles is given to `owner`; any other keeps its owner.
async fn ensure_database(session: &Session, name: &str, owner: &str) -> Result<()> {
    const DATABASE_STATE: &str = "
        SELECT
            (
                SELECT datdba IN (SELECT oid FROM pg_roles WHERE rolname IN ($2, $3))
                FROM pg_database
                WHERE datname = $1
            ),
            EXISTS (SELECT FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres')";
    let action = format!("setting up database {name}");
    let row = session
        .query_one(DATABASE_STATE, &[&name, &ADMIN, &REPLICATION])
        .await
        .map_err(sql(&action))?;
    let is_owned_by_mainstay: Option<bool> = row.cell(0)?;
    let has_user_database: bool = row.cell(1)?;
    let statement = match (is_owned_by_mainstay, has_user_database) {
        (Some(false), _) => return Ok(()),
        (Some(true), _) => format!("ALTER DATABASE {} OWNER TO {}", ident(name), ident(owner)),
        (None, false) => create_database_statement(name, owner),
        (None, true) => {
            tracing::warn!(
                database = name,
                "database {name} was renamed or dropped and is not created again, but the connection URL of the cluster still uses this \
                 name"
            );
            return Ok(());
        }
    };
    session.batch_execute(&statement).await.map_err(sql(&action))
}

/// Keeps users from being granted the roles that access the host.
///
/// Before version 16, a role with `CREATEROLE` can grant itself `pg_execute_server_program`, and so
/// act as the operating-system user that owns every cluster on this host. Only a superuser can
/// grant a role that is marked as a superuser, and members do not inherit that attribute. From
/// version 16 on, the server itself requires `ADMIN OPTION`.
async fn restrict_host_roles(session: &Session, version: &str) -> Result<()> {
    const MARK_AS_SUPERUSER: &str = "UPDATE pg_authid SET rolsuper = true WHERE NOT rolsuper
        AND rolname IN ('pg_execute_server_program', 'pg_read_server_files', 'pg_write_server_files')";
    if version_key(version).first().is_none_or(|major| *major >= 16) {
        return Ok(());
    }
    session.batch_execute(MARK_AS_SUPERUSER).await.map_err(sql("restricting access to the host"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_named_after_the_cluster_where_the_server_lets_them() {
        let names_for = |name: &str| {
            let credentials = Postgres::PLAIN
                .credentials_for(&ClusterName::parse(name).unwrap(), Secret::new("x"));
            (credentials.user, credentials.database.unwrap())
        };
        assert_eq!(names_for("my-shop"), ("my_shop".into(), "my_shop".into()));
        assert_eq!(names_for("pg-one"), ("user_pg_one".into(), "pg_one".into()));
        assert_eq!(names_for("postgres"), ("postgres".into(), "db_postgres".into()));
        assert_eq!(names_for("mainstay"), ("user_mainstay".into(), "db_mainstay".into()));
        assert_eq!(names_for("mainstay-replication").0, "user_mainstay_replication");
    }
}

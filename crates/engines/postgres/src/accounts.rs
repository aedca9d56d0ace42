//! The cluster's accounts. Passwords reach the server as SCRAM verifiers computed here, so that no
//! log of statements, no error message and no dump ever holds one in the clear.

use crate::{
    Postgres,
    access::{ADMIN, REPLICATION, RESERVED_DATABASES},
    cells::Cells,
    config::{RESERVED_SINCE, access_spec, pass_file_spec},
    connect::{Session, admin, ident, sql},
    login_role::{ensure_role, role_statement},
    monitoring, privileges, user_logins,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Error, Result,
    engine::{AccountManager, Exposure, Node},
};
use mainstay_engine_support::{served_instance, version_key};
use mainstay_model::{ClusterName, ErrorCode, Secret, credentials::Credentials};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Names the server keeps for its own roles, and ours.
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

    /// On a replica only its password file: accounts come with the log.
    async fn ensure(&self, node: &Node) -> Result<()> {
        if node.exposure == Exposure::Served {
            let files = vec![pass_file_spec(node), access_spec(node, true)];
            node.put_files(files).await?;
            node.runtime.reload(&served_instance(node)).await?;
        }
        let session = admin(node).await?;
        let replica: bool = session
            .query_one_scalar("SELECT pg_is_in_recovery()", &[])
            .await
            .map_err(sql("reading the role of the server"))?;
        if !replica {
            ensure_all(&session, node).await?;
        }
        Ok(())
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        node.put_files(vec![access_spec(node, false)]).await?;
        reload_rules(node).await?;
        // Who was logging in by the old rules is seen by the second look.
        for _ in 0..2 {
            sleep(Duration::from_millis(100)).await;
            admin(node)
                .await?
                .batch_execute(END_SESSIONS)
                .await
                .map_err(sql("ending the sessions of clients"))?;
        }
        Ok(())
    }
}

const RELOADS_WITHIN: Duration = Duration::from_secs(10);

/// Returns when each session has ended, or after 10 s.
const END_SESSIONS: &str = "
SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND usename NOT IN ('mainstay', 'mainstay_replication')";

/// Returns when new sessions get the access rules that are in the file now.
pub(super) async fn reload_rules(node: &Node) -> Result<()> {
    let before = rules_read_at(node).await?;
    node.runtime.reload(&served_instance(node)).await?;
    let read = async {
        while rules_read_at(node).await? == before {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    // A server whose configuration has an error goes on with the old rules.
    timeout(RELOADS_WITHIN, read).await.unwrap_or_else(|_| {
        let name = &node.plan.name;
        Err(Error::failed(
            ErrorCode::NotReloaded,
            format!("{name} did not apply its access rules; its log names the error in its configuration"),
        ))
    })
}

/// When the server last read its files, as a new session has it.
async fn rules_read_at(node: &Node) -> Result<String> {
    let time = "SELECT pg_conf_load_time()::text";
    admin(node)
        .await?
        .query_one_scalar(time, &[])
        .await
        .map_err(sql("reading when the server was configured"))
}

const REPLICATION_RIGHTS: &str = "LOGIN REPLICATION NOSUPERUSER NOCREATEDB NOCREATEROLE";
const USER_RIGHTS: &str = "LOGIN CREATEROLE CREATEDB NOSUPERUSER NOREPLICATION NOBYPASSRLS";

/// What an empty server needs to have all accounts.
pub(super) async fn first_statements(node: &Node) -> Result<Vec<String>> {
    let accounts = &node.plan.accounts;
    let user = &accounts.user.user;
    let mut statements = vec![
        role_statement("CREATE", REPLICATION, REPLICATION_RIGHTS, &accounts.replication).await?,
        role_statement("CREATE", user, USER_RIGHTS, &accounts.user.password).await?,
    ];
    statements
        .extend(accounts.user.database.iter().map(|database| create_database(database, user)));
    Ok(statements)
}

pub(super) fn create_database(name: &str, owner: &str) -> String {
    format!("CREATE DATABASE {} OWNER {}", ident(name), ident(owner))
}

async fn ensure_all(session: &Session, node: &Node) -> Result<()> {
    let accounts = &node.plan.accounts;
    close_the_host(session, &node.plan.version).await?;
    ensure_role(session, REPLICATION, REPLICATION_RIGHTS, &accounts.replication).await?;
    if version_key(&node.plan.version).first().is_some_and(|major| *major >= RESERVED_SINCE) {
        let grant = format!("GRANT pg_use_reserved_connections TO {REPLICATION}");
        session.batch_execute(&grant).await.map_err(sql("reserving connections for replicas"))?;
    }
    let user = &accounts.user.user;
    ensure_role(session, user, USER_RIGHTS, &accounts.user.password).await?;
    if let Some(database) = &accounts.user.database {
        ensure_database(session, database, user).await?;
    }
    if node.exposure == Exposure::Served {
        monitoring::ensure(session, node).await?;
        for account in &accounts.users {
            user_logins::ensure(session, node, account).await?;
        }
        privileges::keep_or_warn(node).await;
    }
    // Last: a failure before this leaves Mainstay's own login as it was.
    ensure_role(session, ADMIN, "LOGIN SUPERUSER", &accounts.admin).await
}

/// Made where there is none of a user's yet. One that is missing beside others was renamed or
/// dropped by its owner, and an empty one in its place would only hide that. Whom it was given to
/// keeps it.
async fn ensure_database(session: &Session, name: &str, owner: &str) -> Result<()> {
    const KNOWN: &str = "
SELECT (SELECT datdba IN (SELECT oid FROM pg_roles WHERE rolname IN ($2, $3)) FROM pg_database WHERE datname = $1),
       EXISTS (SELECT FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres')";
    let doing = format!("setting up database {name}");
    let known =
        session.query_one(KNOWN, &[&name, &ADMIN, &REPLICATION]).await.map_err(sql(&doing))?;
    let statement = match (known.cell::<Option<bool>>(0)?, known.cell::<bool>(1)?) {
        (Some(false), _) => return Ok(()),
        (Some(true), _) => format!("ALTER DATABASE {} OWNER TO {}", ident(name), ident(owner)),
        (None, false) => create_database(name, owner),
        (None, true) => {
            tracing::warn!(
                database = name,
                "database {name} was renamed or dropped and is not created again, but the connection URL of the cluster still uses this \
                 name"
            );
            return Ok(());
        }
    };
    session.batch_execute(&statement).await.map_err(sql(&doing))
}

/// Before version 16 whoever may create roles may also grant themselves `pg_execute_server_program`
/// and with it become the operating-system user that owns every cluster of this host. A role marked
/// superuser can be granted by superusers only; the mark gives its members nothing. From 16 on the
/// server asks for the right to grant by itself.
async fn close_the_host(session: &Session, version: &str) -> Result<()> {
    const MARK: &str = "UPDATE pg_authid SET rolsuper = true WHERE NOT rolsuper
        AND rolname IN ('pg_execute_server_program', 'pg_read_server_files', 'pg_write_server_files')";
    if version_key(version).first().is_none_or(|major| *major >= 16) {
        return Ok(());
    }
    session.batch_execute(MARK).await.map_err(sql("restricting access to the host"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_named_after_the_cluster_where_the_server_lets_them() {
        let of = |name: &str| {
            let c = Postgres::PLAIN
                .credentials_for(&ClusterName::parse(name).unwrap(), Secret::new("x"));
            (c.user, c.database.unwrap())
        };
        assert_eq!(of("my-shop"), ("my_shop".into(), "my_shop".into()));
        assert_eq!(of("pg-one"), ("user_pg_one".into(), "pg_one".into()));
        assert_eq!(of("postgres"), ("postgres".into(), "db_postgres".into()));
        assert_eq!(of("mainstay"), ("user_mainstay".into(), "db_mainstay".into()));
        assert_eq!(of("mainstay-replication").0, "user_mainstay_replication");
    }
}

//! MariaDB's accounts and privileges. The cluster's user owns every database except the system
//! databases, and cannot manage the server's accounts, files, settings or replication.
//!
//! A grant on all databases (`%`) applies only to databases without a more specific grant. So a
//! harmless privilege on the database `mysql` keeps the user out of it, and out of its account
//! tables.

use crate::{
    MariaDb,
    connect::{Session, admin, ident, literal},
    grants::Login,
    names::{ADMIN, REPLICATION, USER},
    role::{self, Role},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Exposure, Node},
    wait::Wait,
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials, db_user::DbAccount};
use sha1::{Digest, Sha1};
use std::{net::IpAddr, time::Duration};

const REPLICATION_RIGHTS: &str =
    "REPLICATION SLAVE, RELOAD, PROCESS, LOCK TABLES, BINLOG MONITOR, SLAVE MONITOR";

#[async_trait]
impl AccountManager for MariaDb {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: Some(USER.into()) }
    }

    /// On a replica only the login at its primary: accounts come with the log.
    async fn ensure(&self, node: &Node) -> Result<()> {
        let mut session = admin(node).await?;
        if node.exposure == Exposure::Served
            && let Some(status) =
                session.named("reading its replication", "SHOW SLAVE STATUS").await?
        {
            return log_in_anew(node, &mut session, &status["Master_Host"], &status["Master_Port"])
                .await;
        }
        ensure_all(node, &mut session).await
    }

    /// The lock is this node's alone: replicas do not get it. Returns when each session has ended,
    /// or after 10 s.
    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        const DOING: &str = "refusing clients";
        let mut session = admin(node).await?;
        session.run(DOING, "SET SESSION sql_log_bin = 0").await?;
        let accounts = &node.plan.accounts;
        for name in
            accounts.users.iter().map(|account| &account.user.name).chain([&accounts.user.user])
        {
            session
                .run(DOING, &format!("ALTER USER IF EXISTS {}@'%' ACCOUNT LOCK", literal(name)))
                .await?;
        }
        // The first sleep lets logins that began before the lock appear in the process list.
        let mut wait = Wait::new(Duration::from_secs(10), Duration::from_millis(100));
        while wait.tick().await {
            if session.end_clients().await? == 0 {
                break;
            }
        }
        Ok(())
    }
}

/// Replication goes on from where it was, with the password of now.
async fn log_in_anew(node: &Node, session: &mut Session, host: &str, port: &str) -> Result<()> {
    let (Ok(address), Ok(port)) = (host.parse::<IpAddr>(), port.parse::<u16>()) else {
        return Ok(());
    };
    if role::knows(&node.paths.data, &node.plan.accounts.replication) {
        return Ok(());
    }
    let role = Role::ReplicaOf { address, port, password: &node.plan.accounts.replication };
    session.run("stopping replication", "STOP SLAVE").await?;
    role::take(node, session, "changing the login of replication", &role).await
}

/// A password as the server stores it: no log of statements and no binary log ever has one in the
/// clear.
fn hashed(password: &Secret) -> String {
    format!("'*{}'", hex::encode_upper(Sha1::digest(Sha1::digest(password.reveal()))))
}

/// The end of an `ALTER USER`. `limits` follow the limit on connections, of which 0 means none.
pub(super) fn login_options(connections: u32, limits: &str, is_locked: bool) -> String {
    let lock = if is_locked { "LOCK" } else { "UNLOCK" };
    format!(
        "REQUIRE NONE WITH MAX_USER_CONNECTIONS {connections}{limits} PASSWORD EXPIRE NEVER ACCOUNT {lock}"
    )
}

/// The old password comes first. The server asks a client once more for the second one, so clients
/// that have not changed yet log in exactly as before.
pub(super) fn user_login(DbAccount { user, password, old_password, .. }: &DbAccount) -> Login {
    let who = format!("{}@'%'", literal(&user.name));
    let method = |password: &Secret| format!("mysql_native_password USING {}", hashed(password));
    let methods = Vec::from_iter(old_password.iter().chain([password]).map(method)).join(" OR ");
    let seconds = f64::from(user.statement_timeout_ms.unwrap_or(0)) / 1000.0;
    let options = login_options(
        user.connection_limit.unwrap_or(0),
        &format!(" MAX_STATEMENT_TIME {seconds:.3}"),
        user.disabled,
    );
    Login {
        create: format!("CREATE USER IF NOT EXISTS {who} ACCOUNT LOCK"),
        set: vec![format!("ALTER USER {who} IDENTIFIED VIA {methods} {options}")],
    }
}

fn account(name: &str, host: &str, password: &Secret) -> [String; 2] {
    let who = format!("{}@{}", literal(name), literal(host));
    let open = login_options(0, "", false);
    [
        format!("CREATE USER IF NOT EXISTS {who} ACCOUNT LOCK"),
        format!(
            "ALTER USER {who} IDENTIFIED VIA mysql_native_password USING {} {open}",
            hashed(password)
        ),
    ]
}

/// What makes the administrator able to log in, whatever was before.
pub(super) fn administrator(node: &Node) -> Vec<String> {
    let mut statements = account(ADMIN, "localhost", &node.plan.accounts.admin).to_vec();
    statements.push(format!(
        "GRANT ALL PRIVILEGES ON *.* TO {}@localhost WITH GRANT OPTION",
        literal(ADMIN)
    ));
    statements
}

fn others(node: &Node) -> Vec<String> {
    let accounts = &node.plan.accounts;
    let user = literal(&accounts.user.user);
    let replication = literal(REPLICATION);
    let mut statements = account(REPLICATION, "%", &accounts.replication).to_vec();
    statements.push(format!("GRANT {REPLICATION_RIGHTS} ON *.* TO {replication}@'%'"));
    statements.extend(account(&accounts.user.user, "%", &accounts.user.password));
    // First what keeps it out.
    statements.push(format!("GRANT REFERENCES ON mysql.* TO {user}@'%'"));
    statements.push(format!("GRANT SELECT, EXECUTE, SHOW VIEW ON sys.* TO {user}@'%'"));
    statements.push(format!("GRANT ALL PRIVILEGES ON `%`.* TO {user}@'%'"));
    statements.push(format!("GRANT PROCESS ON *.* TO {user}@'%'"));
    // For a dump with the routines of other definers.
    statements.push(format!("GRANT SELECT ON mysql.proc TO {user}@'%'"));
    statements
}

/// For a directory that was made just now: nobody can log in without a password.
pub(super) fn first_statements(node: &Node) -> Vec<String> {
    let begin = [
        "FLUSH PRIVILEGES",
        "DELETE FROM mysql.global_priv WHERE User IN ('root', '')",
        "DELETE FROM mysql.proxies_priv",
    ];
    let mut statements: Vec<String> = begin.map(String::from).into();
    statements.push("FLUSH PRIVILEGES".into());
    statements.extend(administrator(node));
    statements.extend(others(node));
    statements.extend(
        node.plan
            .accounts
            .user
            .database
            .iter()
            .map(|name| format!("CREATE DATABASE IF NOT EXISTS {}", ident(name))),
    );
    statements
}

async fn ensure_all(node: &Node, session: &mut Session) -> Result<()> {
    session.run_all("setting up its accounts", &others(node)).await?;
    ensure_database(node, session).await?;
    crate::grants::ensure_all(node, session, &user_login).await?;
    // Last: a failure before this leaves Mainstay's own login as it was.
    session.run_all("setting up its accounts", &administrator(node)).await
}

/// Made where there is none of a user's yet. One that is missing beside others was dropped by its
/// owner.
pub(super) async fn ensure_database(node: &Node, session: &mut Session) -> Result<()> {
    const OTHERS: &str = "SELECT COUNT(*) FROM information_schema.SCHEMATA
        WHERE SCHEMA_NAME NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
    let Some(name) = &node.plan.accounts.user.database else { return Ok(()) };
    if session.one("looking for databases", OTHERS).await? != "0" {
        return Ok(());
    }
    session
        .run("creating its database", &format!("CREATE DATABASE IF NOT EXISTS {}", ident(name)))
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_stored_as_the_server_stores_them() {
        assert_eq!(hashed(&Secret::new("password")), "'*2470C0C06DEE42FD1618BB99005ADCA2EC9D1E19'");
    }
}

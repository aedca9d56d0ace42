//! Mainstay's own SQL sessions: as the administrator or the cluster's user on the node's private
//! socket, which no other host reaches; as the replication user on another node of the cluster; and
//! at the source of a migration.

use crate::{
    dialect::dialect,
    names::{ADMIN, REPLICATION, socket},
};
use futures::stream::BoxStream;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
};
use mainstay_engine_support::{
    migrating::{SOURCE, sanitize_server_message},
    unless_stopped,
};
use mainstay_model::{Error, ErrorCode, Secret, Sensitive};
use sqlx::{AssertSqlSafe, Column, ConnectOptions, Connection as _, Row, raw_sql};
use sqlx_mysql::{
    MySqlConnectOptions, MySqlConnection, MySqlDatabaseError, MySqlRow, MySqlSslMode,
};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};
use tokio::{runtime::Handle, time::timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for statements and tools whose duration depends on the size of the data.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The settings of Mainstay's sessions, whatever the global ones are. Statements are parsed as
/// written here, leave no password in the slow query log, and a session may be idle during a whole
/// backup. A statement that waits for locks (two at most) gives up before [`REPLY_TIMEOUT`], so
/// that it cannot take effect after it was reported as failed. Only MariaDB reads `/*M!`, and only
/// MySQL `/*!80000`.
const SESSION_SETTINGS: &str = "SET SESSION sql_mode = '', time_zone = 'SYSTEM', autocommit = 1, lock_wait_timeout = 7, wait_timeout = 31536000 \
                   /*M! , max_statement_time = 0, slow_query_log = 0 */ /*!80000 , max_execution_time = 0, long_query_time = 31536000 */";

/// Undoes the global settings that would change what a snapshot sees, or how definitions are read.
/// It runs first in the sessions of the administrator and of the cluster's user.
const SERVER_DEFAULTS: &str = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ; \
    SET SESSION explicit_defaults_for_timestamp = ON, div_precision_increment = 4";

/// Selects the IDs of all client sessions. More conditions may follow.
pub(super) const CLIENT_IDS: &str = "
SELECT ID
FROM information_schema.PROCESSLIST
WHERE USER NOT IN (
    'mainstay', 'mainstay_replication', 'system user', 'event_scheduler', 'unauthenticated user'
)";

/// A result set with all values as text, and `None` for NULL.
pub(super) type Rows = Vec<Vec<Option<String>>>;
/// A row's values by column name, without those that are NULL.
pub(super) type NamedRow = BTreeMap<String, String>;

/// A connection that sends `COM_QUIT` when it is dropped. Otherwise the server would log it as
/// aborted.
pub(super) struct Connection {
    /// `None` only during the drop.
    conn: Option<MySqlConnection>,
    runtime: Handle,
}

impl Connection {
    pub fn get(&mut self) -> sqlx::Result<&mut MySqlConnection> {
        self.conn.as_mut().ok_or(sqlx::Error::PoolClosed)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(conn) = self.conn.take() {
            // The timer is created inside the runtime, because this may be a storage's thread.
            self.runtime.spawn(async { timeout(CONNECT_TIMEOUT, conn.close()).await });
        }
    }
}

/// An SQL session whose errors name the server and the action that failed.
pub(super) struct Session {
    conn: Connection,
    /// The node's name, or [`SOURCE`] for the source of a migration.
    server_name: String,
    reply_timeout: Duration,
}

/// Returns connection options without TLS that leave the session's settings unchanged.
pub(super) fn login_options(user: &str, password: &Secret) -> MySqlConnectOptions {
    MySqlConnectOptions::new()
        .username(user)
        .password(password.reveal())
        .ssl_mode(MySqlSslMode::Disabled)
        .pipes_as_concat(false)
        .no_engine_substitution(false)
        .timezone(None::<String>)
        .statement_cache_capacity(0)
        .disable_statement_logging()
}

/// Returns the connection options for a node. MySQL accepts passwords only over TLS, even on its
/// socket.
pub(super) fn node_login_options(
    node: &Node,
    user: &str,
    password: &Secret,
) -> MySqlConnectOptions {
    login_options(user, password).ssl_mode(if dialect(node).needs_tls {
        MySqlSslMode::Required
    } else {
        MySqlSslMode::Disabled
    })
}

/// Opens an administrator session on the node's private socket.
pub(super) async fn admin_session(node: &Node) -> Result<Session> {
    try_admin_session(node).await.map_err(|e| sql_error(&node.plan.name, "logging in", &e))
}

/// Opens an administrator session, or returns `None` if the node is stopped.
pub(super) async fn admin_session_if_running(node: &Node) -> Result<Option<Session>> {
    unless_stopped(node, admin_session(node).await).await
}

/// Like [`admin_session`], but returns the original error, so that the caller can read its code.
pub(super) async fn try_admin_session(node: &Node) -> sqlx::Result<Session> {
    let mut session = open_session(
        &node.plan.name,
        node_login_options(node, ADMIN, &node.plan.accounts.admin).socket(socket(node)),
        &format!("{SERVER_DEFAULTS}; {SESSION_SETTINGS}"),
    )
    .await?;
    if node.plan.peers.is_some() && dialect(node).has_galera {
        // Otherwise a Galera node without quorum refuses all queries.
        session.try_rows("SET SESSION wsrep_dirty_reads = ON").await?;
    }
    Ok(session)
}

/// Opens a session as the cluster's user and runs `settings` in it. It is for work that must have
/// no more privileges than clients have.
pub(super) async fn user_session(node: &Node, settings: &str) -> Result<Session> {
    let user = &node.plan.accounts.user;
    let login = node_login_options(node, &user.user, &user.password).socket(socket(node));
    open_session(&node.plan.name, login, &format!("{SERVER_DEFAULTS}; {settings}"))
        .await
        .map_err(|e| sql_error(&node.plan.name, "logging in as the cluster's user", &e))
}

/// Opens a session as the replication user on another node of the cluster.
pub(super) async fn peer_session(node: &Node, upstream: &ClusterPeer) -> Result<Session> {
    peer_session_at(node, &upstream.name, upstream.address, upstream.port).await
}

pub(super) async fn peer_session_at(
    node: &Node,
    name: &str,
    address: IpAddr,
    port: u16,
) -> Result<Session> {
    let login = node_login_options(node, REPLICATION, &node.plan.accounts.replication)
        .host(&address.to_string())
        .port(port);
    open_session(name, login, SESSION_SETTINGS)
        .await
        .map_err(|e| sql_error(name, "logging in for replication", &e))
}

/// Opens a session as the cluster's user on another node of the cluster.
pub(super) async fn user_session_at(
    node: &Node,
    name: &str,
    address: IpAddr,
    port: u16,
) -> Result<Session> {
    let user = &node.plan.accounts.user;
    let login =
        node_login_options(node, &user.user, &user.password).host(&address.to_string()).port(port);
    open_session(name, login, SERVER_DEFAULTS)
        .await
        .map_err(|e| sql_error(name, "logging in as the cluster's user", &e))
}

/// Opens a session on the source server of a migration.
pub(super) async fn source_session(login: MySqlConnectOptions) -> Result<Session> {
    let settings = "SET SESSION sql_mode = '', autocommit = 1, lock_wait_timeout = 5";
    open_session(SOURCE, login, settings).await.map_err(|e| sql_error(SOURCE, "logging in", &e))
}

async fn open_session(
    server_name: &str,
    login: MySqlConnectOptions,
    settings: &str,
) -> sqlx::Result<Session> {
    let mut session = Session {
        conn: open(login).await?,
        server_name: server_name.into(),
        reply_timeout: REPLY_TIMEOUT,
    };
    session.try_rows(settings).await?;
    Ok(session)
}

/// Connects and logs in, with a timeout.
pub(super) async fn open(login: MySqlConnectOptions) -> sqlx::Result<Connection> {
    // A server on a local socket is never unreachable, only slow, so it gets the longer timeout.
    let limit = if login.get_socket().is_some() {
        mainstay_drivers::engine::PROBE_TIMEOUT
    } else {
        CONNECT_TIMEOUT
    };
    let conn = timeout(limit, login.connect())
        .await
        .unwrap_or_else(|_| Err(timeout_error("no answer to the login")))?;
    Ok(Connection { conn: Some(conn), runtime: Handle::current() })
}

fn timeout_error(message: &'static str) -> sqlx::Error {
    sqlx::Error::Io(std::io::Error::new(std::io::ErrorKind::TimedOut, message))
}

impl Session {
    /// Allows [`LONG_TIMEOUT`] for each statement.
    pub fn with_long_timeout(mut self) -> Session {
        self.reply_timeout = LONG_TIMEOUT;
        self
    }

    /// Runs a statement. Here and below, `action` describes the work in an error, such as "stopping
    /// replication".
    pub async fn run(&mut self, action: &str, statement: &str) -> Result<()> {
        self.rows(action, statement).await.map(drop)
    }

    pub async fn run_all(&mut self, action: &str, statements: &[String]) -> Result<()> {
        for statement in statements {
            self.run(action, statement).await?;
        }
        Ok(())
    }

    pub async fn rows(&mut self, action: &str, statement: &str) -> Result<Rows> {
        let rows =
            self.try_rows(statement).await.map_err(|e| sql_error(&self.server_name, action, &e))?;
        Ok(rows.iter().map(cells).collect())
    }

    /// Returns the first row by column name, or `None` if there is no row.
    pub async fn named_row(&mut self, action: &str, statement: &str) -> Result<Option<NamedRow>> {
        let rows =
            self.try_rows(statement).await.map_err(|e| sql_error(&self.server_name, action, &e))?;
        Ok(rows.first().map(to_named_row))
    }

    /// Returns the first value of the first row. It is empty for NULL or if there is no row.
    pub async fn scalar(&mut self, action: &str, statement: &str) -> Result<String> {
        let rows = self.rows(action, statement).await?;
        Ok(rows
            .into_iter()
            .next()
            .and_then(|row| row.into_iter().next())
            .flatten()
            .unwrap_or_default())
    }

    /// Kills the sessions of all clients, and returns their number.
    pub async fn kill_clients(&mut self) -> Result<usize> {
        self.kill_sessions(CLIENT_IDS).await
    }

    /// Kills the sessions whose IDs `listing` selects, and returns their number.
    pub async fn kill_sessions(&mut self, listing: &str) -> Result<usize> {
        let clients: Vec<String> = self
            .rows("looking for clients", listing)
            .await?
            .into_iter()
            .flatten()
            .flatten()
            .collect();
        for client in &clients {
            // The session may have ended by now.
            let _ = self.run("ending a session", &format!("KILL {client}")).await;
        }
        Ok(clients.len())
    }

    /// Returns the rows as they arrive, for results of any size.
    pub fn stream(
        &mut self,
        statement: String,
    ) -> sqlx::Result<BoxStream<'_, sqlx::Result<MySqlRow>>> {
        Ok(raw_sql(AssertSqlSafe(statement)).fetch(self.conn.get()?))
    }

    /// Returns the number of rows that the statement has matched, and discards those it returns.
    pub async fn try_execute(&mut self, statement: &str) -> sqlx::Result<u64> {
        let query = raw_sql(AssertSqlSafe(statement.to_string()));
        let reply = sqlx::Executor::execute(self.conn.get()?, query);
        let result = timeout(self.reply_timeout, reply)
            .await
            .unwrap_or_else(|_| Err(timeout_error("no answer")))?;
        Ok(result.rows_affected())
    }

    /// Runs a statement with the session's timeout. Unlike [`Session::rows`], it returns the
    /// original rows and error, so that the caller can read the server's error code.
    pub async fn try_rows(&mut self, statement: &str) -> sqlx::Result<Vec<MySqlRow>> {
        let reply = raw_sql(AssertSqlSafe(statement.to_string())).fetch_all(self.conn.get()?);
        timeout(self.reply_timeout, reply).await.unwrap_or_else(|_| Err(timeout_error("no answer")))
    }
}

pub(super) fn to_named_row(row: &MySqlRow) -> NamedRow {
    let names = row.columns().iter().map(|c| c.name().to_string());
    names.zip(cells(row)).filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns a row's values. In the text protocol, all values are text.
pub(super) fn cells(row: &MySqlRow) -> Vec<Option<String>> {
    let text = |index: usize| {
        row.try_get_unchecked::<Option<&[u8]>, _>(index)
            .ok()
            .flatten()
            .map(|b| String::from_utf8_lossy(b).into_owned())
    };
    (0..row.len()).map(text).collect()
}

pub(super) const TOO_MANY_CONNECTIONS: u16 = 1040;
const ACCESS_DENIED: u16 = 1045;
const SHUTTING_DOWN: u16 = 1053;
pub(super) const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// MariaDB and MySQL report their time limit with these numbers.
pub(super) const STATEMENT_TIMEOUTS: [u16; 2] = [1969, 3024];

/// Converts an SQL error into one that names the server and the action.
pub(super) fn sql_error(server_name: &str, action: &str, e: &sqlx::Error) -> Error {
    if server_name == SOURCE {
        let message =
            format!("{server_name}, {action}: {}", sanitize_server_message(&error_message(e)));
        return match server_error(e) {
            Some((LOCK_WAIT_TIMEOUT, _)) => Error::unavailable(ErrorCode::SourceLocked, message),
            Some((TOO_MANY_CONNECTIONS | SHUTTING_DOWN, _)) | None => {
                Error::unavailable(ErrorCode::SourceUnreachable, message)
            }
            Some(_) => Error::failed(ErrorCode::SourceRefused, message),
        };
    }
    let message = format!("node {server_name}, {action}: {}", error_message(e));
    match server_error(e) {
        Some((TOO_MANY_CONNECTIONS, _)) => {
            let advice = "clients use all connections; close connections in the application, or raise max_connections";
            Error::unavailable(ErrorCode::ConnectionsFull, format!("node {server_name}: {advice}"))
        }
        Some((ACCESS_DENIED, _)) => Error::failed(
            ErrorCode::EngineLogin,
            format!("{message}; restart the node to repair its accounts"),
        ),
        Some((LOCK_WAIT_TIMEOUT, _)) => Error::unavailable(ErrorCode::Locked, message),
        Some(_) => Error::failed(ErrorCode::EngineRefused, message),
        None if is_timeout(e) => Error::timed_out(message),
        None => Error::unavailable(ErrorCode::EngineUnreachable, message),
    }
}

pub(super) fn is_timeout(e: &sqlx::Error) -> bool {
    matches!(e, sqlx::Error::Io(e) if e.kind() == std::io::ErrorKind::TimedOut)
}

/// Returns the error number and message, if the error came from the server.
pub(super) fn server_error(e: &sqlx::Error) -> Option<(u16, &str)> {
    let error = e.as_database_error()?.try_downcast_ref::<MySqlDatabaseError>()?;
    Some((error.number(), error.message()))
}

/// Returns the error's message without the text that the library adds. The server's message is
/// sensitive, unless its number says that it is about a login, a lock, a time limit or a full disk.
pub(super) fn error_message(e: &sqlx::Error) -> String {
    const WITHOUT_VALUES: [u16; 10] = [1021, 1040, 1045, 1053, 1114, 1205, 1213, 1317, 1969, 3024];
    match (server_error(e), e) {
        (Some((number, message)), _) if WITHOUT_VALUES.contains(&number) => message.into(),
        (Some((_, message)), _) => Sensitive(message).to_string(),
        (None, sqlx::Error::Io(e)) => e.to_string(),
        (None, other) => other.to_string(),
    }
}

/// Quotes a string for a session in which backslashes escape, as in all of Mainstay's sessions and
/// SQL files.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// Quotes an identifier.
pub(super) fn ident(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_quoted_stays_one_word() {
        assert_eq!(literal(r#"a'b\c"d"#), r#"'a''b\\c"d'"#);
        assert_eq!(ident("a`b"), "`a``b`");
    }

    #[tokio::test]
    async fn a_refused_client_reads_why() {
        use crate::MariaDb;
        use mainstay_drivers::engine::Engine;
        use tokio::{io::AsyncWriteExt, net::TcpListener};
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = login_options("app", &Secret::new("x"))
            .host("127.0.0.1")
            .port(listener.local_addr().unwrap().port());
        let refuse = async {
            let (mut client, _) = listener.accept().await.unwrap();
            client.write_all(&(MariaDb.info().wire.refusal)("not allowed")).await.unwrap();
        };
        let (opened, ()) = tokio::join!(open(client), refuse);
        assert_eq!(
            server_error(&opened.err().expect("it is refused")),
            Some((1130, "not allowed"))
        );
    }
}

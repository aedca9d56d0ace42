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
    migrating::{SOURCE, said},
    unless_stopped,
};
use mainstay_model::{Error, ErrorCode, Secret};
use sqlx::{AssertSqlSafe, Column, ConnectOptions, Connection as _, Row, raw_sql};
use sqlx_mysql::{
    MySqlConnectOptions, MySqlConnection, MySqlDatabaseError, MySqlRow, MySqlSslMode,
};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};
use tokio::{runtime::Handle, time::timeout};

const CONNECT: Duration = Duration::from_secs(5);
const ANSWER: Duration = Duration::from_secs(15);
/// What moves a lot of data is waited for, however long it takes.
pub(super) const LONG: Duration = Duration::from_secs(24 * 3600);

/// Whatever is set for everybody: sessions of ours read statements as they are written here, leave
/// no password in a log, and may be idle for as long as a backup takes. A statement that waits for
/// locks (two, at most) gives up before we do, or it would take effect when nobody expects it any
/// more. What begins with `/*M!` is for MariaDB alone, what begins with `/*!80000` for MySQL.
const OWN: &str = "SET SESSION sql_mode = '', time_zone = 'SYSTEM', autocommit = 1, lock_wait_timeout = 7, wait_timeout = 31536000 \
                   /*M! , max_statement_time = 0, slow_query_log = 0 */ /*!80000 , max_execution_time = 0, long_query_time = 31536000 */";

pub(super) const CLIENTS: &str = "SELECT ID FROM information_schema.PROCESSLIST
 WHERE USER NOT IN ('mainstay', 'mainstay_replication', 'system user', 'event_scheduler', 'unauthenticated user')";

/// The answer to a statement: rows of texts, nothing for what is null.
pub(super) type Rows = Vec<Vec<Option<String>>>;
pub(super) type Named = BTreeMap<String, String>;

/// Ends with a goodbye wherever it is dropped, or the server's log would note it as broken off.
pub(super) struct Connection {
    /// There until it is dropped.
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
            // Its clock has to be made where there is one: this may be a thread of a storage.
            self.runtime.spawn(async { timeout(CONNECT, conn.close()).await });
        }
    }
}

/// A session that says, where something fails, on which node and at what.
pub(super) struct Session {
    conn: Connection,
    whom: String,
    answer: Duration,
}

pub(super) fn login(user: &str, password: &Secret) -> MySqlConnectOptions {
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

/// MySQL wants passwords over TLS alone, on its socket too.
pub(super) fn login_at(node: &Node, user: &str, password: &Secret) -> MySqlConnectOptions {
    login(user, password).ssl_mode(if dialect(node).needs_tls {
        MySqlSslMode::Required
    } else {
        MySqlSslMode::Disabled
    })
}

pub(super) async fn admin(node: &Node) -> Result<Session> {
    try_admin(node).await.map_err(|e| reading(&node.plan.name, "logging in", &e))
}

/// The administrator of a node that may rightly be stopped: `None` where there is no process.
pub(super) async fn admin_if_running(node: &Node) -> Result<Option<Session>> {
    unless_stopped(node, admin(node).await).await
}

pub(super) async fn try_admin(node: &Node) -> sqlx::Result<Session> {
    let mut session = own(
        &node.plan.name,
        login_at(node, ADMIN, &node.plan.accounts.admin).socket(socket(node)),
        OWN,
    )
    .await?;
    if node.plan.peers.is_some() && dialect(node).has_galera {
        // Else a node without the others answers no question at all.
        session.try_rows("SET SESSION wsrep_dirty_reads = ON").await?;
    }
    Ok(session)
}

/// The cluster's user, for work that is to have no more rights than its clients, in a session that
/// these statements set up.
pub(super) async fn user(node: &Node, settings: &str) -> Result<Session> {
    let user = &node.plan.accounts.user;
    let login = login_at(node, &user.user, &user.password).socket(socket(node));
    own(&node.plan.name, login, settings)
        .await
        .map_err(|e| reading(&node.plan.name, "logging in as the cluster's user", &e))
}

/// The replication user on another node of the cluster.
pub(super) async fn peer(node: &Node, upstream: &ClusterPeer) -> Result<Session> {
    peer_at(node, &upstream.name, upstream.address, upstream.port).await
}

pub(super) async fn peer_at(
    node: &Node,
    name: &str,
    address: IpAddr,
    port: u16,
) -> Result<Session> {
    let login = login_at(node, REPLICATION, &node.plan.accounts.replication)
        .host(&address.to_string())
        .port(port);
    own(name, login, OWN).await.map_err(|e| reading(name, "logging in for replication", &e))
}

/// A user of the server that a database is migrated from.
pub(super) async fn source(login: MySqlConnectOptions) -> Result<Session> {
    let settings = "SET SESSION sql_mode = '', autocommit = 1, lock_wait_timeout = 5";
    own(SOURCE, login, settings).await.map_err(|e| reading(SOURCE, "logging in", &e))
}

async fn own(whom: &str, login: MySqlConnectOptions, settings: &str) -> sqlx::Result<Session> {
    let mut session = Session { conn: open(login).await?, whom: whom.into(), answer: ANSWER };
    session.try_rows(settings).await?;
    Ok(session)
}

pub(super) async fn open(login: MySqlConnectOptions) -> sqlx::Result<Connection> {
    // A server on this machine is reachable, so it can only be slow.
    let limit = if login.get_socket().is_some() {
        mainstay_drivers::engine::PROBE_TIMEOUT
    } else {
        CONNECT
    };
    let conn = timeout(limit, login.connect())
        .await
        .unwrap_or_else(|_| Err(late("no answer to the login")))?;
    Ok(Connection { conn: Some(conn), runtime: Handle::current() })
}

fn late(what: &'static str) -> sqlx::Error {
    sqlx::Error::Io(std::io::Error::new(std::io::ErrorKind::TimedOut, what))
}

impl Session {
    /// For statements that take as long as the data is large.
    pub fn patient(mut self) -> Session {
        self.answer = LONG;
        self
    }

    pub async fn run(&mut self, doing: &str, statement: &str) -> Result<()> {
        self.rows(doing, statement).await.map(drop)
    }

    pub async fn run_all(&mut self, doing: &str, statements: &[String]) -> Result<()> {
        for statement in statements {
            self.run(doing, statement).await?;
        }
        Ok(())
    }

    pub async fn rows(&mut self, doing: &str, statement: &str) -> Result<Rows> {
        let rows = self.try_rows(statement).await.map_err(|e| reading(&self.whom, doing, &e))?;
        Ok(rows.iter().map(cells).collect())
    }

    /// The first row by the names of its columns; `None` where there is no row.
    pub async fn named(&mut self, doing: &str, statement: &str) -> Result<Option<Named>> {
        let rows = self.try_rows(statement).await.map_err(|e| reading(&self.whom, doing, &e))?;
        Ok(rows.first().map(by_name))
    }

    /// The first value of the first row.
    pub async fn one(&mut self, doing: &str, statement: &str) -> Result<String> {
        let rows = self.rows(doing, statement).await?;
        Ok(rows
            .into_iter()
            .next()
            .and_then(|row| row.into_iter().next())
            .flatten()
            .unwrap_or_default())
    }

    /// Ends the sessions of all clients, and says how many there were.
    pub async fn end_clients(&mut self) -> Result<usize> {
        self.end_sessions(CLIENTS).await
    }

    /// The same for the sessions whose numbers `listing` selects.
    pub async fn end_sessions(&mut self, listing: &str) -> Result<usize> {
        let clients: Vec<String> = self
            .rows("looking for clients", listing)
            .await?
            .into_iter()
            .flatten()
            .flatten()
            .collect();
        for client in &clients {
            // It may have gone by itself.
            let _ = self.run("ending a session", &format!("KILL {client}")).await;
        }
        Ok(clients.len())
    }

    /// The rows as they come, for answers of any size.
    pub fn stream(
        &mut self,
        statement: String,
    ) -> sqlx::Result<BoxStream<'_, sqlx::Result<MySqlRow>>> {
        Ok(raw_sql(AssertSqlSafe(statement)).fetch(self.conn.get()?))
    }

    /// Returns the number of rows that the statement has matched, and discards those it returns.
    pub async fn try_execute(&mut self, statement: &str) -> sqlx::Result<u64> {
        let query = raw_sql(AssertSqlSafe(statement.to_string()));
        let asked = sqlx::Executor::execute(self.conn.get()?, query);
        let done = timeout(self.answer, asked).await.unwrap_or_else(|_| Err(late("no answer")))?;
        Ok(done.rows_affected())
    }

    pub async fn try_rows(&mut self, statement: &str) -> sqlx::Result<Vec<MySqlRow>> {
        let asked = raw_sql(AssertSqlSafe(statement.to_string())).fetch_all(self.conn.get()?);
        timeout(self.answer, asked).await.unwrap_or_else(|_| Err(late("no answer")))
    }
}

pub(super) fn by_name(row: &MySqlRow) -> Named {
    let names = row.columns().iter().map(|c| c.name().to_string());
    names.zip(cells(row)).filter_map(|(name, value)| Some((name, value?))).collect()
}

/// In answers to plain statements all values are texts.
pub(super) fn cells(row: &MySqlRow) -> Vec<Option<String>> {
    let text = |at: usize| {
        row.try_get_unchecked::<Option<&[u8]>, _>(at)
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
pub(super) const TIME_IS_UP: [u16; 2] = [1969, 3024];

/// What a failure means to a caller. Statements of ours hold no passwords, only what is computed
/// from them.
pub(super) fn reading(whom: &str, doing: &str, e: &sqlx::Error) -> Error {
    if whom == SOURCE {
        let sentence = format!("{whom}, {doing}: {}", said(&words(e)));
        return match server_error(e) {
            Some((LOCK_WAIT_TIMEOUT, _)) => Error::unavailable(ErrorCode::SourceLocked, sentence),
            Some((TOO_MANY_CONNECTIONS | SHUTTING_DOWN, _)) | None => {
                Error::unavailable(ErrorCode::SourceUnreachable, sentence)
            }
            Some(_) => Error::failed(ErrorCode::SourceRefused, sentence),
        };
    }
    let sentence = format!("node {whom}, {doing}: {}", words(e));
    match server_error(e) {
        Some((TOO_MANY_CONNECTIONS, _)) => {
            let way_out = "clients use all connections; close connections in the application, or raise max_connections";
            Error::unavailable(ErrorCode::ConnectionsFull, format!("node {whom}: {way_out}"))
        }
        Some((ACCESS_DENIED, _)) => Error::failed(
            ErrorCode::EngineLogin,
            format!("{sentence}; restart the node to repair its accounts"),
        ),
        Some((LOCK_WAIT_TIMEOUT, _)) => Error::unavailable(ErrorCode::Locked, sentence),
        Some(_) => Error::failed(ErrorCode::EngineRefused, sentence),
        None if is_timeout(e) => Error::timed_out(sentence),
        None => Error::unavailable(ErrorCode::EngineUnreachable, sentence),
    }
}

pub(super) fn is_timeout(e: &sqlx::Error) -> bool {
    matches!(e, sqlx::Error::Io(e) if e.kind() == std::io::ErrorKind::TimedOut)
}

/// What the server itself says: a number and a sentence.
pub(super) fn server_error(e: &sqlx::Error) -> Option<(u16, &str)> {
    let said = e.as_database_error()?.try_downcast_ref::<MySqlDatabaseError>()?;
    Some((said.number(), said.message()))
}

/// The server's own words, without those of the library around them.
pub(super) fn words(e: &sqlx::Error) -> String {
    match (server_error(e), e) {
        (Some((_, message)), _) => message.into(),
        (None, sqlx::Error::Io(e)) => e.to_string(),
        (None, other) => other.to_string(),
    }
}

/// A text in a statement, where backslashes escape, as in all sessions of ours and in files of
/// statements.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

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
        let client = login("app", &Secret::new("x"))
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

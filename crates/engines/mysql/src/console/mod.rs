//! The SQL console. It connects over the network like any client, as the cluster's user to the
//! cluster's database. A user's statements never run on the administrator's private socket.

mod guard;

use crate::{
    MariaDb,
    connect::{self, Connection, admin_session, cells, error_message, server_error},
    dialect::dialect,
    split::Splitter,
};
use async_trait::async_trait;
use futures::TryStreamExt;
use mainstay_drivers::{
    Result,
    console::{Console, ConsoleSession, ConsoleSink, Interrupter, no_free_connection},
    engine::Node,
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind,
    console::{
        ConsoleColumn, ConsoleDone, ConsoleError, ConsoleLanguage, ConsoleOpened, ConsoleOutput,
        ConsolePrompt, MAX_STATEMENT_BYTES, MAX_VALUE_CHARS,
    },
};
use sqlx::{
    AssertSqlSafe, Column, Either, Executor, Row, SqlSafeStr, Statement, TypeInfo, raw_sql,
};
use sqlx_mysql::{MySqlColumn, MySqlConnection, MySqlRow};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::sleep;

/// Rows are sent in batches of at most about this many rows and [`BATCH_BYTES`].
const BATCH_ROWS: usize = 100;
const BATCH_BYTES: usize = 64 << 10;
/// A larger row is skipped.
const MAX_ROW_BYTES: usize = 2 << 20;
/// How often an idle console checks that its session still exists.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[async_trait]
impl Console for MariaDb {
    fn language(&self) -> ConsoleLanguage {
        ConsoleLanguage::Sql
    }

    async fn open(&self, node: &Node) -> Result<Box<dyn ConsoleSession>> {
        let user = &node.plan.accounts.user;
        let database = user.database.as_deref().unwrap_or_default();
        let login = connect::node_login_options(node, &user.user, &user.password)
            .database(database)
            .host(&node.plan.address.to_string());
        let login_error = |e| match server_error(&e) {
            Some((connect::TOO_MANY_CONNECTIONS, _)) => no_free_connection(node),
            _ => Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("node {}: {}", node.plan.name, error_message(&e)),
            ),
        };
        let mut conn = connect::open(login.port(node.plan.port)).await.map_err(login_error)?;
        let server_info = raw_sql("SELECT VERSION(), @@read_only, CONNECTION_ID()")
            .fetch_one(conn.get().map_err(connection_lost)?)
            .await
            .map_err(connection_lost)?;
        let [version, read_only, id] = <[Option<String>; 3]>::try_from(cells(&server_info))
            .unwrap_or_default()
            .map(Option::unwrap_or_default);
        let opened = ConsoleOpened {
            node: node.plan.name.clone(),
            engine: node.plan.engine.clone(),
            version: version.split('-').next().unwrap_or_default().into(),
            user: user.user.clone(),
            database: user.database.clone(),
            language: ConsoleLanguage::Sql.into(),
            writable: read_only == "0",
        };
        let handle = Arc::new(SessionHandle { node: node.clone(), id });
        let cluster = node.plan.cluster_name.to_string();
        Ok(Box::new(MySqlConsole {
            conn,
            opened,
            cluster,
            handle,
            splitter: Splitter::default(),
            in_transaction: false,
        }))
    }
}

fn connection_lost(e: sqlx::Error) -> Error {
    Error::unavailable(
        ErrorCode::EngineLost,
        format!("the server closed the connection: {}", error_message(&e)),
    )
}

struct MySqlConsole {
    conn: Connection,
    opened: ConsoleOpened,
    cluster: String,
    handle: Arc<SessionHandle>,
    splitter: Splitter,
    in_transaction: bool,
}

#[async_trait]
impl ConsoleSession for MySqlConsole {
    fn greeting(&self) -> ConsoleOpened {
        self.opened.clone()
    }

    fn prompt(&self) -> ConsolePrompt {
        let more = self.splitter.is_unfinished();
        let in_transaction = self.in_transaction;
        let continuation = if more { "-" } else { "=" };
        let transaction_mark = if in_transaction { "*" } else { "" };
        let database = self.opened.database.as_deref().unwrap_or_default();
        ConsolePrompt {
            text: format!("{database}{continuation}{transaction_mark}> "),
            more,
            in_transaction,
            confirm: None,
        }
    }

    fn push_line(&mut self, line: &str) -> Result<Vec<String>> {
        if !self.splitter.is_unfinished() && guard::is_command(line) {
            return Ok(vec![line.trim().to_string()]);
        }
        if self.splitter.len() + line.len() > MAX_STATEMENT_BYTES {
            let message = format!(
                "a statement can have at most {} KiB; load data from your own client",
                MAX_STATEMENT_BYTES >> 10
            );
            return Err(Error::new(ErrorKind::TooLarge, ErrorCode::TooLarge, message));
        }
        Ok(self.splitter.push_console_line(line))
    }

    fn clear_input(&mut self) {
        self.splitter.clear();
    }

    /// A `DELETE` that can still be rolled back needs no confirmation.
    fn is_destructive(&self, statement: &str) -> bool {
        guard::is_destructive(statement, self.in_transaction)
    }

    async fn run(&mut self, statement: &str, sink: &mut dyn ConsoleSink) -> Result<()> {
        let expanded = guard::expand_shortcut(statement);
        let statement = expanded.as_deref().unwrap_or(statement);
        if guard::is_command(statement) {
            return guard::run_command(statement, sink).await;
        }
        if let Some(reason) = guard::refusal_reason(&self.cluster, statement) {
            return sink.send(ConsoleOutput::refused(reason)).await;
        }
        let started = Instant::now();
        let conn = self.conn.get().map_err(connection_lost)?;
        let end = match stream_results(conn, statement, sink).await {
            Ok(done) => ConsoleOutput::Done(ConsoleDone {
                seconds: started.elapsed().as_secs_f64(),
                ..done
            }),
            Err(StatementFailure::Sink(e)) => return Err(e),
            Err(StatementFailure::Server(e)) => match server_error(&e) {
                Some((code, message)) => {
                    let message = message.to_string();
                    let code = Some(code.to_string());
                    ConsoleOutput::Error(ConsoleError { message, code, ..ConsoleError::default() })
                }
                None => return Err(connection_lost(e)),
            },
        };
        self.in_transaction = self.handle.is_in_transaction(conn).await?;
        if guard::changes_database(statement) {
            self.opened.database = cells(
                &raw_sql("SELECT DATABASE()").fetch_one(conn).await.map_err(connection_lost)?,
            )
            .pop()
            .flatten();
        }
        sink.send(end).await
    }

    /// Polls whether the session still exists, because the server sends nothing between statements,
    /// not even when it disconnects.
    async fn wait_for_message(&mut self) -> Result<ConsoleOutput> {
        loop {
            sleep(POLL_INTERVAL).await;
            let count_query = format!(
                "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID = {}",
                self.handle.id
            );
            if admin_session(&self.handle.node)
                .await?
                .scalar("looking for a terminal's session", &count_query)
                .await?
                == "0"
            {
                return Err(Error::unavailable(
                    ErrorCode::EngineLost,
                    "the server closed the connection",
                ));
            }
        }
    }

    fn interrupter(&self) -> Arc<dyn Interrupter> {
        self.handle.clone()
    }
}

/// Reads `@@in_transaction`, which only MariaDB has.
async fn read_in_transaction(conn: &mut MySqlConnection) -> Result<bool> {
    const INTERRUPTED: u16 = 1317;
    loop {
        match raw_sql("SELECT @@in_transaction").fetch_one(&mut *conn).await {
            Ok(state) => return Ok(cells(&state).first().and_then(Option::as_deref) == Some("1")),
            // A cancel request came too late for the previous statement, and hit this query.
            Err(e) if server_error(&e).is_some_and(|(code, _)| code == INTERRUPTED) => {}
            Err(e) => return Err(connection_lost(e)),
        }
    }
}

/// Where running a statement failed: on the connection to the server, or while its output was sent
/// to the user.
enum StatementFailure {
    Server(sqlx::Error),
    Sink(Error),
}

impl From<sqlx::Error> for StatementFailure {
    fn from(e: sqlx::Error) -> Self {
        StatementFailure::Server(e)
    }
}

impl From<Error> for StatementFailure {
    fn from(e: Error) -> Self {
        StatementFailure::Sink(e)
    }
}

/// Runs a statement and sends its results as they arrive. A procedure may return several result
/// sets.
async fn stream_results(
    conn: &mut MySqlConnection,
    statement: &str,
    sink: &mut dyn ConsoleSink,
) -> std::result::Result<ConsoleDone, StatementFailure> {
    let statement = AssertSqlSafe(statement.to_string()).into_sql_str();
    // This stays `None` unless the statement returns a result set.
    let mut row_count = None;
    let mut affected = 0;
    let mut is_new_result = true;
    let mut rows = vec![];
    let mut bytes = 0;
    let mut largest_skipped = 0;
    let mut parts = raw_sql(statement.clone()).fetch_many(&mut *conn);
    while let Some(part) = parts.try_next().await? {
        // A part is either a row (`Right`) or the end of one result (`Left`).
        match part {
            Either::Right(row) => {
                if std::mem::take(&mut is_new_result) {
                    sink.send(ConsoleOutput::Columns {
                        columns: row.columns().iter().map(console_column).collect(),
                    })
                    .await?;
                }
                *row_count.get_or_insert(0) += 1;
                let row = display_values(&row, sink.wants_full_output());
                let size = row.iter().flatten().map(String::len).sum::<usize>();
                if size > MAX_ROW_BYTES {
                    largest_skipped = size.max(largest_skipped);
                } else {
                    bytes += size;
                    rows.push(row);
                }
            }
            Either::Left(done) => {
                affected += done.rows_affected();
                is_new_result = true;
            }
        }
        if !rows.is_empty() && (is_new_result || rows.len() >= BATCH_ROWS || bytes >= BATCH_BYTES) {
            bytes = 0;
            sink.send(ConsoleOutput::Rows { rows: std::mem::take(&mut rows) }).await?;
        }
    }
    drop(parts);
    if row_count.is_none() && affected == 0 {
        // An empty result set shows no columns, so they are taken from the prepared statement if
        // possible.
        let prepared = conn.prepare(statement).await.ok().filter(|s| !s.columns().is_empty());
        if let Some(prepared) = prepared {
            sink.send(ConsoleOutput::Columns {
                columns: prepared.columns().iter().map(console_column).collect(),
            })
            .await?;
            row_count = Some(0);
        }
    }
    let tag = row_count.is_none().then(|| {
        format!("Query OK, {affected} row{} affected", if affected == 1 { "" } else { "s" })
    });
    let too_large = || {
        format!(
            "truncated: a row of {} MiB is too large to show; select fewer columns or part of a value",
            largest_skipped >> 20
        )
    };
    let cut = (largest_skipped > 0).then(too_large);
    Ok(ConsoleDone { tag, rows: row_count, cut, ..ConsoleDone::default() })
}

fn console_column(column: &MySqlColumn) -> ConsoleColumn {
    let type_name = column.type_info().name().to_ascii_lowercase();
    let numeric = ["int", "decimal", "float", "double"].iter().any(|kind| type_name.contains(kind));
    ConsoleColumn { name: column.name().into(), r#type: Some(type_name), numeric }
}

/// Returns a row's values. Unless `is_full`, a long value is shortened and shows its full size.
fn display_values(row: &MySqlRow, is_full: bool) -> Vec<Option<String>> {
    let shorten = |value: String| match value.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) if !is_full => {
            format!("{}… ({} bytes in total)", &value[..end], value.len())
        }
        _ => value,
    };
    cells(row).into_iter().map(|value| value.map(shorten)).collect()
}

/// Identifies the console's connection, so that an administrator session can inspect it or cancel
/// its statement.
struct SessionHandle {
    node: Node,
    id: String,
}

impl SessionHandle {
    /// Whether the session has an open transaction. MySQL shows that only to its administrator.
    async fn is_in_transaction(&self, conn: &mut MySqlConnection) -> Result<bool> {
        if dialect(&self.node).has_in_transaction {
            return read_in_transaction(conn).await;
        }
        let count_query = format!(
            "SELECT COUNT(*) FROM performance_schema.events_transactions_current JOIN performance_schema.threads USING (THREAD_ID) \
             WHERE PROCESSLIST_ID = {} AND STATE = 'ACTIVE' AND AUTOCOMMIT = 'NO'",
            self.id
        );
        Ok(admin_session(&self.node)
            .await?
            .scalar("looking for an open transaction", &count_query)
            .await?
            != "0")
    }
}

#[async_trait]
impl Interrupter for SessionHandle {
    async fn interrupt(&self) -> Result<()> {
        admin_session(&self.node)
            .await?
            .run("cancelling a statement", &format!("KILL QUERY {}", self.id))
            .await
    }
}

//! The SQL console. It connects over the network like any client, as the cluster's user to the
//! cluster's database, and never uses the administrator's private socket.
//!
//! It speaks the wire protocol itself instead of using `tokio_postgres`: a result may have any
//! number of rows of any size, and a row that is too large to show must be skipped as it arrives,
//! without being buffered.

mod connection;
mod describe;
mod guard;
mod listings;
mod meta;
mod split;

pub(super) use split::Splitter;

use crate::{Postgres, access::port, connect::cluster_database};
use async_trait::async_trait;
use connection::{CancelKey, WireConnection, WireEvent};
use describe::{columns, format_notice, parse_error, values};
use mainstay_drivers::{
    Result,
    console::{Console, ConsoleSession, ConsoleSink, Interrupter},
    engine::Node,
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind,
    console::{
        ConsoleDone, ConsoleLanguage, ConsoleOpened, ConsoleOutput, ConsolePrompt,
        MAX_STATEMENT_BYTES,
    },
};
use postgres_protocol::message::{backend::Message, frontend};
use std::{sync::Arc, time::Instant};
use tokio::sync::Mutex;

/// The transaction statuses in a ReadyForQuery message.
const STATUS_IDLE: u8 = b'I';
const STATUS_IN_TRANSACTION: u8 = b'T';
const STATUS_FAILED: u8 = b'E';

/// The most rows and bytes that are sent to the terminal in one batch.
const BATCH_ROWS: usize = 100;
const BATCH_BYTES: usize = 64 << 10;

#[async_trait]
impl Console for Postgres {
    fn language(&self) -> ConsoleLanguage {
        ConsoleLanguage::Sql
    }

    async fn open(&self, node: &Node) -> Result<Box<dyn ConsoleSession>> {
        let user = &node.plan.accounts.user;
        let database = cluster_database(node).to_string();
        let (wire, cancel) = log_in(node, &database).await?;
        let writable = wire.setting("in_hot_standby").is_none_or(|v| v == "off");
        let opened = ConsoleOpened {
            node: node.plan.name.clone(),
            engine: node.plan.engine.clone(),
            version: wire.setting("server_version").unwrap_or_default().into(),
            user: user.user.clone(),
            database: Some(database),
            language: ConsoleLanguage::Sql.into(),
            writable,
        };
        let guard_context = guard::SqlGuardContext {
            cluster: node.plan.cluster_name.to_string(),
            user: user.user.clone(),
        };
        Ok(Box::new(PostgresConsole {
            node: node.clone(),
            wire,
            opened,
            guard_context,
            cancel: Arc::new(CancelSlot(Mutex::new(Arc::new(cancel)))),
            splitter: Splitter::default(),
        }))
    }
}

async fn log_in(node: &Node, database: &str) -> Result<(WireConnection, CancelKey)> {
    let user = &node.plan.accounts.user;
    let address = (node.plan.address, port(node)).into();
    connection::connect(&connection::Login {
        address,
        user: &user.user,
        database,
        password: &user.password,
        node,
    })
    .await
}

/// The cancel key of the terminal's current connection. `\c` replaces the key, so that an
/// interrupter that was handed out earlier cancels on the new connection.
struct CancelSlot(Mutex<Arc<CancelKey>>);

#[async_trait]
impl Interrupter for CancelSlot {
    async fn interrupt(&self) -> Result<()> {
        let cancel = self.0.lock().await.clone();
        cancel.interrupt().await
    }
}

impl PostgresConsole {
    /// Connects to another database. If that fails, the terminal keeps its connection.
    async fn change_database(&mut self, database: String) -> ConsoleOutput {
        if self.wire.status() != STATUS_IDLE {
            return ConsoleOutput::refused("end the transaction with COMMIT or ROLLBACK first");
        }
        match log_in(&self.node, &database).await {
            Ok((wire, cancel)) => {
                self.wire = wire;
                self.opened.database = Some(database);
                *self.cancel.0.lock().await = Arc::new(cancel);
                ConsoleOutput::Done(ConsoleDone::default())
            }
            Err(e) => ConsoleOutput::refused(e.message),
        }
    }
}

/// One open terminal, with its connection and the statement that is being typed.
struct PostgresConsole {
    node: Node,
    wire: WireConnection,
    opened: ConsoleOpened,
    guard_context: guard::SqlGuardContext,
    cancel: Arc<CancelSlot>,
    splitter: Splitter,
}

#[async_trait]
impl ConsoleSession for PostgresConsole {
    fn greeting(&self) -> ConsoleOpened {
        self.opened.clone()
    }

    fn prompt(&self) -> ConsolePrompt {
        let more = self.splitter.is_unfinished();
        let transaction_mark = match self.wire.status() {
            STATUS_IN_TRANSACTION => "*",
            STATUS_FAILED => "!",
            _ => "",
        };
        let continuation = if more { "-" } else { "=" };
        let database = self.opened.database.as_deref().unwrap_or_default();
        ConsolePrompt {
            text: format!("{database}{continuation}{transaction_mark}> "),
            more,
            in_transaction: self.wire.status() != STATUS_IDLE,
            confirm: None,
        }
    }

    fn push_line(&mut self, line: &str) -> Result<Vec<String>> {
        if !self.splitter.is_unfinished() && meta::is_command(line) {
            return Ok(vec![line.trim().to_string()]);
        }
        if self.splitter.len() + line.len() > MAX_STATEMENT_BYTES {
            let reason = format!(
                "a statement can have at most {} KiB; load data with COPY from your own client",
                MAX_STATEMENT_BYTES >> 10
            );
            return Err(Error::new(ErrorKind::TooLarge, ErrorCode::TooLarge, reason));
        }
        Ok(self.splitter.push_line(line))
    }

    fn clear_input(&mut self) {
        self.splitter = Splitter::default();
    }

    /// A statement in a transaction needs no confirmation, as it can be rolled back.
    fn is_destructive(&self, statement: &str) -> bool {
        self.wire.status() == STATUS_IDLE && guard::is_destructive(statement)
    }

    /// Runs a console command, or sends SQL to the server and forwards its output. A refused or
    /// failed statement is output too, and not an `Err`.
    async fn run(&mut self, statement: &str, sink: &mut dyn ConsoleSink) -> Result<()> {
        if let Some(database) = meta::connect_target(statement) {
            return sink.send(self.change_database(database).await).await;
        }
        let listing = listings::query(statement);
        if listing.is_none() && meta::is_command(statement) {
            return meta::run_command(statement, &self.guard_context.cluster, sink).await;
        }
        if let Some(reason) = guard::refusal_reason(&self.guard_context, statement) {
            return sink.send(ConsoleOutput::refused(reason)).await;
        }
        if statement.contains('\0') {
            return sink
                .send(ConsoleOutput::refused("a statement cannot contain zero bytes"))
                .await;
        }
        let started = Instant::now();
        self.wire.copies_in_parts = sink.wants_full_output();
        self.wire.send(|out| frontend::query(listing.as_deref().unwrap_or(statement), out)).await?;
        let mut output = StatementOutput::new(statement, sink, started);
        loop {
            let event = match self.wire.next().await {
                Ok(event) => event,
                Err(e) => return Err(output.connection_error(e).await),
            };
            match event {
                WireEvent::Message(Message::ReadyForQuery(_)) => break,
                WireEvent::Message(Message::CopyInResponse(_)) => {
                    self.wire
                        .send(|out| frontend::copy_fail("a terminal cannot send data", out))
                        .await?;
                }
                WireEvent::Message(message) => output.handle_message(message).await?,
                WireEvent::Copied(part) => output.sink.send_raw(&part).await?,
                WireEvent::TooLong(length) => output.record_skipped(length),
            }
        }
        output.finish().await
    }

    /// Waits for what the server sends while no statement runs: a notification, a notice, or the
    /// error that ends the session.
    async fn wait_for_message(&mut self) -> Result<ConsoleOutput> {
        loop {
            match self.wire.next().await? {
                WireEvent::Message(Message::NotificationResponse(body)) => {
                    let channel = body.channel().unwrap_or_default();
                    return Ok(ConsoleOutput::notice(format!(
                        "notification on \"{channel}\": {}",
                        body.message().unwrap_or_default()
                    )));
                }
                WireEvent::Message(Message::NoticeResponse(body)) => {
                    return Ok(ConsoleOutput::notice(format_notice(body.fields())));
                }
                // A server sends this error when it shuts down, or when the session is terminated.
                WireEvent::Message(Message::ErrorResponse(e)) => {
                    return Err(Error::unavailable(
                        ErrorCode::EngineLost,
                        parse_error(e.fields(), "").message,
                    ));
                }
                WireEvent::Message(_) | WireEvent::Copied(_) | WireEvent::TooLong(_) => {}
            }
        }
    }

    fn interrupter(&self) -> Arc<dyn Interrupter> {
        self.cancel.clone()
    }
}

/// Forwards the output of one statement as it arrives. It ends with one result, although the server
/// may send several.
struct StatementOutput<'a> {
    statement: &'a str,
    sink: &'a mut dyn ConsoleSink,
    started: Instant,
    /// The rows that have not been sent yet.
    rows: Vec<Vec<Option<String>>>,
    /// The size of the values in `rows`.
    bytes: usize,
    row_count: u64,
    /// Whether the server has described columns, even if no row follows.
    has_rows: bool,
    /// The size of the largest row that was too large to buffer.
    largest_skipped: Option<usize>,
    /// The server's last completion or error, which [`Self::finish`] sends.
    result: Option<ConsoleOutput>,
}

impl<'a> StatementOutput<'a> {
    fn new(statement: &'a str, sink: &'a mut dyn ConsoleSink, started: Instant) -> Self {
        StatementOutput {
            statement,
            sink,
            started,
            rows: vec![],
            bytes: 0,
            row_count: 0,
            has_rows: false,
            largest_skipped: None,
            result: None,
        }
    }

    async fn handle_message(&mut self, message: Message) -> Result<()> {
        match message {
            Message::RowDescription(body) => {
                self.has_rows = true;
                let columns = columns(&body)?;
                self.sink.send(ConsoleOutput::Columns { columns }).await
            }
            Message::DataRow(body) => {
                self.row_count += 1;
                let row = values(&body, self.sink.wants_full_output())?;
                self.bytes += row.iter().flatten().map(String::len).sum::<usize>();
                self.rows.push(row);
                if self.rows.len() >= BATCH_ROWS || self.bytes >= BATCH_BYTES {
                    self.flush().await
                } else {
                    Ok(())
                }
            }
            Message::CopyData(body) => self.sink.send_raw(body.data()).await,
            Message::CommandComplete(body) => {
                self.flush().await?;
                let tag = body.tag()?.to_string();
                self.result = Some(ConsoleOutput::Done(ConsoleDone {
                    tag: Some(tag),
                    ..ConsoleDone::default()
                }));
                Ok(())
            }
            Message::EmptyQueryResponse => {
                self.result = Some(ConsoleOutput::Done(ConsoleDone::default()));
                Ok(())
            }
            Message::ErrorResponse(body) => {
                self.flush().await?;
                self.result =
                    Some(ConsoleOutput::Error(parse_error(body.fields(), self.statement)));
                Ok(())
            }
            Message::NoticeResponse(body) => {
                self.sink.send(ConsoleOutput::notice(format_notice(body.fields()))).await
            }
            _ => Ok(()),
        }
    }

    /// Returns the error for a lost connection. The server's last error, if there is one, explains
    /// more.
    async fn connection_error(mut self, e: Error) -> Error {
        match self.result.take() {
            Some(ConsoleOutput::Error(error)) => {
                let reason = error.message.clone();
                let _ = self.sink.send(ConsoleOutput::Error(error)).await;
                Error::unavailable(ErrorCode::EngineLost, reason)
            }
            _ => e,
        }
    }

    /// Records a row that was too large to buffer. It still counts as a row.
    fn record_skipped(&mut self, length: usize) {
        self.row_count += u64::from(self.has_rows);
        self.largest_skipped = Some(self.largest_skipped.unwrap_or(0).max(length));
    }

    async fn flush(&mut self) -> Result<()> {
        if self.rows.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        self.sink.send(ConsoleOutput::Rows { rows: std::mem::take(&mut self.rows) }).await
    }

    async fn finish(mut self) -> Result<()> {
        self.flush().await?;
        let result = match self.result.take() {
            Some(ConsoleOutput::Done(done)) => ConsoleOutput::Done(ConsoleDone {
                rows: self.has_rows.then_some(self.row_count),
                cut: self.largest_skipped.map(|bytes| {
                    format!(
                        "truncated: a row of {} MiB is too large to show; select fewer columns or part of a value, or use COPY in a script",
                        bytes >> 20
                    )
                }),
                seconds: self.started.elapsed().as_secs_f64(),
                ..done
            }),
            Some(error) => error,
            None => ConsoleOutput::Done(ConsoleDone {
                seconds: self.started.elapsed().as_secs_f64(),
                ..ConsoleDone::default()
            }),
        };
        self.sink.send(result).await
    }
}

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
use connection::{Cancel, Wire, WireEvent};
use describe::{columns, failure, notice, values};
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

/// Rows and bytes that are passed on together.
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
            language: ConsoleLanguage::Sql,
            writable,
        };
        let about = guard::SqlGuardContext {
            cluster: node.plan.cluster_name.to_string(),
            user: user.user.clone(),
        };
        Ok(Box::new(PostgresConsole {
            node: node.clone(),
            wire,
            opened,
            about,
            cancel: Arc::new(CancelSlot(Mutex::new(Arc::new(cancel)))),
            splitter: Splitter::default(),
        }))
    }
}

async fn log_in(node: &Node, database: &str) -> Result<(Wire, Cancel)> {
    let user = &node.plan.accounts.user;
    let address = (node.plan.address, port(node)).into();
    connection::connect(&connection::Login {
        address,
        user: &user.user,
        database,
        password: &user.password,
        whom: &node.plan.name,
    })
    .await
}

/// Cancels in the connection that the terminal has now.
struct CancelSlot(Mutex<Arc<Cancel>>);

#[async_trait]
impl Interrupter for CancelSlot {
    async fn interrupt(&self) -> Result<()> {
        let cancel = self.0.lock().await.clone();
        cancel.interrupt().await
    }
}

impl PostgresConsole {
    /// If that fails, the terminal stays where it is.
    async fn change_database(&mut self, database: String) -> ConsoleOutput {
        if self.wire.status() != b'I' {
            return ConsoleOutput::refused("end the transaction with COMMIT or ROLLBACK first");
        }
        match log_in(&self.node, &database).await {
            Ok((wire, cancel)) => {
                (self.wire, self.opened.database) = (wire, Some(database));
                *self.cancel.0.lock().await = Arc::new(cancel);
                ConsoleOutput::Done(ConsoleDone::default())
            }
            Err(e) => ConsoleOutput::refused(e.message),
        }
    }
}

struct PostgresConsole {
    node: Node,
    wire: Wire,
    opened: ConsoleOpened,
    about: guard::SqlGuardContext,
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
        let mark = match self.wire.status() {
            b'T' => "*",
            b'E' => "!",
            _ => "",
        };
        let turn = if more { "-" } else { "=" };
        let database = self.opened.database.as_deref().unwrap_or_default();
        ConsolePrompt {
            text: format!("{database}{turn}{mark}> "),
            more,
            in_transaction: self.wire.status() != b'I',
            confirm: None,
        }
    }

    fn push_line(&mut self, line: &str) -> Result<Vec<String>> {
        if !self.splitter.is_unfinished() && meta::is_one(line) {
            return Ok(vec![line.trim().to_string()]);
        }
        if self.splitter.len() + line.len() > MAX_STATEMENT_BYTES {
            let why = format!(
                "a statement can have at most {} KiB; load data with COPY from your own client",
                MAX_STATEMENT_BYTES >> 10
            );
            return Err(Error::new(ErrorKind::TooLarge, ErrorCode::TooLarge, why));
        }
        Ok(self.splitter.line(line))
    }

    fn clear_input(&mut self) {
        self.splitter = Splitter::default();
    }

    /// What can still be rolled back is not asked about.
    fn is_destructive(&self, statement: &str) -> bool {
        self.wire.status() == b'I' && guard::deletes(statement)
    }

    async fn run(&mut self, statement: &str, to: &mut dyn ConsoleSink) -> Result<()> {
        if let Some(database) = meta::database(statement) {
            return to.send(self.change_database(database).await).await;
        }
        let listing = listings::query(statement);
        if listing.is_none() && meta::is_one(statement) {
            return meta::answer(statement, &self.about.cluster, to).await;
        }
        if let Some(why) = guard::refuses(&self.about, statement) {
            return to.send(ConsoleOutput::refused(why)).await;
        }
        if statement.contains('\0') {
            return to.send(ConsoleOutput::refused("a statement cannot contain zero bytes")).await;
        }
        let begun = Instant::now();
        self.wire.copies_in_parts = to.wants_full_output();
        self.wire.send(|out| frontend::query(listing.as_deref().unwrap_or(statement), out)).await?;
        let mut answer = StatementOutput::new(statement, to, begun);
        loop {
            let came = match self.wire.next().await {
                Ok(came) => came,
                Err(e) => return Err(answer.broken(e).await),
            };
            match came {
                WireEvent::Message(Message::ReadyForQuery(_)) => break,
                WireEvent::Message(Message::CopyInResponse(_)) => {
                    self.wire
                        .send(|out| frontend::copy_fail("a terminal cannot send data", out))
                        .await?;
                }
                WireEvent::Message(message) => answer.heard(message).await?,
                WireEvent::Copied(part) => answer.to.send_raw(&part).await?,
                WireEvent::TooLong(length) => answer.too_long(length),
            }
        }
        answer.end().await
    }

    async fn wait_for_message(&mut self) -> Result<ConsoleOutput> {
        loop {
            match self.wire.next().await? {
                WireEvent::Message(Message::NotificationResponse(n)) => {
                    let channel = n.channel().unwrap_or_default();
                    return Ok(ConsoleOutput::notice(format!(
                        "notification on \"{channel}\": {}",
                        n.message().unwrap_or_default()
                    )));
                }
                WireEvent::Message(Message::NoticeResponse(n)) => {
                    return Ok(ConsoleOutput::notice(notice(n.fields())));
                }
                // The last word of a server that stops, or that was told to end this session.
                WireEvent::Message(Message::ErrorResponse(e)) => {
                    return Err(Error::unavailable(
                        ErrorCode::EngineLost,
                        failure(e.fields(), "").message,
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

/// What one statement says, as it comes. It ends with one word, although the server may say
/// several.
struct StatementOutput<'a> {
    statement: &'a str,
    to: &'a mut dyn ConsoleSink,
    begun: Instant,
    rows: Vec<Vec<Option<String>>>,
    bytes: usize,
    counted: u64,
    has_rows: bool,
    /// Rows or lines that were too large to be held.
    passed_over: Option<usize>,
    end: Option<ConsoleOutput>,
}

impl<'a> StatementOutput<'a> {
    fn new(statement: &'a str, to: &'a mut dyn ConsoleSink, begun: Instant) -> Self {
        StatementOutput {
            statement,
            to,
            begun,
            rows: vec![],
            bytes: 0,
            counted: 0,
            has_rows: false,
            passed_over: None,
            end: None,
        }
    }

    async fn heard(&mut self, message: Message) -> Result<()> {
        match message {
            Message::RowDescription(body) => {
                self.has_rows = true;
                let columns = columns(&body)?;
                self.to.send(ConsoleOutput::Columns { columns }).await
            }
            Message::DataRow(body) => {
                self.counted += 1;
                let row = values(&body, self.to.wants_full_output())?;
                self.bytes += row.iter().flatten().map(String::len).sum::<usize>();
                self.rows.push(row);
                if self.rows.len() >= BATCH_ROWS || self.bytes >= BATCH_BYTES {
                    self.flush().await
                } else {
                    Ok(())
                }
            }
            Message::CopyData(body) => self.to.send_raw(body.data()).await,
            Message::CommandComplete(body) => {
                self.flush().await?;
                let tag = body.tag()?.to_string();
                self.end = Some(ConsoleOutput::Done(ConsoleDone {
                    tag: Some(tag),
                    ..ConsoleDone::default()
                }));
                Ok(())
            }
            Message::EmptyQueryResponse => {
                self.end = Some(ConsoleOutput::Done(ConsoleDone::default()));
                Ok(())
            }
            Message::ErrorResponse(body) => {
                self.flush().await?;
                self.end = Some(ConsoleOutput::Error(failure(body.fields(), self.statement)));
                Ok(())
            }
            Message::NoticeResponse(body) => {
                self.to.send(ConsoleOutput::notice(notice(body.fields()))).await
            }
            _ => Ok(()),
        }
    }

    /// The connection went. What the server said last tells more than that.
    async fn broken(mut self, e: Error) -> Error {
        match self.end.take() {
            Some(ConsoleOutput::Error(said)) => {
                let why = said.message.clone();
                let _ = self.to.send(ConsoleOutput::Error(said)).await;
                Error::unavailable(ErrorCode::EngineLost, why)
            }
            _ => e,
        }
    }

    /// A row is counted although it is not held.
    fn too_long(&mut self, length: usize) {
        self.counted += u64::from(self.has_rows);
        self.passed_over = Some(self.passed_over.unwrap_or(0).max(length));
    }

    async fn flush(&mut self) -> Result<()> {
        if self.rows.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        self.to.send(ConsoleOutput::Rows { rows: std::mem::take(&mut self.rows) }).await
    }

    async fn end(mut self) -> Result<()> {
        self.flush().await?;
        let end = match self.end.take() {
            Some(ConsoleOutput::Done(done)) => ConsoleOutput::Done(ConsoleDone {
                rows: self.has_rows.then_some(self.counted),
                cut: self.passed_over.map(|n| {
                    format!(
                        "truncated: a row of {} MiB is too large to show; select fewer columns or part of a value, or use COPY in a script",
                        n >> 20
                    )
                }),
                seconds: self.begun.elapsed().as_secs_f64(),
                ..done
            }),
            Some(error) => error,
            None => ConsoleOutput::Done(ConsoleDone { seconds: self.begun.elapsed().as_secs_f64(), ..ConsoleDone::default() }),
        };
        self.to.send(end).await
    }
}

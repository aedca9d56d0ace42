//! The console of the fake engine. Statements end with a semicolon and work on the rows of its
//! database.
//!
//! The statements are `rows`, `many N`, `write ROW`, `fail`, `sleep` (until it is interrupted),
//! `begin`, `commit` and `quit`. Rows of an uncommitted transaction are never written.

use super::FakeEngine;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    console::{Console, ConsoleSession, ConsoleSink, Interrupter},
    engine::Node,
};
use mainstay_model::{
    Error, ErrorCode,
    console::{
        ConsoleColumn, ConsoleDone, ConsoleError, ConsoleLanguage, ConsoleOpened, ConsoleOutput,
        ConsolePrompt, ErrorPosition,
    },
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Notify;

#[async_trait]
impl Console for FakeEngine {
    fn language(&self) -> ConsoleLanguage {
        ConsoleLanguage::Sql
    }

    async fn open(&self, node: &Node) -> Result<Box<dyn ConsoleSession>> {
        self.faults.before("engine.console").await?;
        self.server_of(&node.plan.id)?;
        Ok(Box::new(FakeSession {
            engine: self.clone(),
            node: node.clone(),
            text: String::new(),
            transaction: None,
            interrupts: Arc::default(),
        }))
    }
}

struct FakeSession {
    engine: FakeEngine,
    node: Node,
    /// The input that no semicolon has ended yet.
    text: String,
    /// The rows of the open transaction.
    transaction: Option<Vec<String>>,
    interrupts: Arc<Interrupts>,
}

#[derive(Default)]
struct Interrupts(Notify);

#[async_trait]
impl Interrupter for Interrupts {
    async fn interrupt(&self) -> Result<()> {
        self.0.notify_waiters();
        Ok(())
    }
}

fn failed(message: &str, statement: &str) -> ConsoleOutput {
    let place = Some(ErrorPosition { line: 1, column: 1, text: statement.into() });
    ConsoleOutput::Error(ConsoleError {
        message: message.into(),
        code: Some("42601".into()),
        place,
        ..ConsoleError::default()
    })
}

impl FakeSession {
    fn done(&self, tag: String, rows: Option<u64>) -> ConsoleOutput {
        ConsoleOutput::Done(ConsoleDone { tag: Some(tag), rows, ..ConsoleDone::default() })
    }

    async fn rows(&self, rows: Vec<String>, sink: &mut dyn ConsoleSink) -> Result<ConsoleOutput> {
        let columns =
            vec![ConsoleColumn { name: "row".into(), r#type: Some("text".into()), numeric: false }];
        sink.send(ConsoleOutput::Columns { columns }).await?;
        let count = rows.len() as u64;
        for part in rows.chunks(100) {
            sink.send(ConsoleOutput::Rows {
                rows: part.iter().map(|r| vec![Some(r.clone())]).collect(),
            })
            .await?;
        }
        Ok(self.done(format!("ROWS {count}"), Some(count)))
    }

    fn write(&mut self, row: &str, statement: &str) -> ConsoleOutput {
        if let Some(transaction) = &mut self.transaction {
            transaction.push(row.into());
            return self.done("WRITE 1".into(), None);
        }
        match self.engine.write(&self.node.plan.id, row) {
            Ok(()) => self.done("WRITE 1".into(), None),
            Err(e) => failed(&e.message, statement),
        }
    }

    fn commit(&mut self, statement: &str) -> ConsoleOutput {
        for row in self.transaction.take().unwrap_or_default() {
            if let Err(e) = self.engine.write(&self.node.plan.id, &row) {
                return failed(&e.message, statement);
            }
        }
        self.done("COMMIT".into(), None)
    }
}

#[async_trait]
impl ConsoleSession for FakeSession {
    fn greeting(&self) -> ConsoleOpened {
        let user = &self.node.plan.accounts.user;
        let writable = crate::fake_engine::read_db(&self.node.paths.data)
            .is_ok_and(|db| db.upstream.is_none());
        ConsoleOpened {
            node: self.node.plan.name.clone(),
            engine: self.node.plan.engine.clone(),
            version: self.node.plan.version.clone(),
            user: user.user.clone(),
            database: user.database.clone(),
            language: ConsoleLanguage::Sql.into(),
            writable,
        }
    }

    fn prompt(&self) -> ConsolePrompt {
        let more = !self.text.trim().is_empty();
        let text = format!("{}{}> ", self.node.plan.name, if more { "-" } else { "=" });
        ConsolePrompt { text, more, in_transaction: self.transaction.is_some(), confirm: None }
    }

    fn push_line(&mut self, line: &str) -> Result<Vec<String>> {
        self.text.push_str(line);
        self.text.push('\n');
        let Some((complete, rest)) = self.text.rsplit_once(';') else { return Ok(vec![]) };
        let statements =
            complete.split(';').map(|s| s.trim().to_string()).filter(|s| !s.is_empty()).collect();
        self.text = rest.trim().into();
        Ok(statements)
    }

    fn clear_input(&mut self) {
        self.text.clear();
    }

    async fn run(&mut self, statement: &str, sink: &mut dyn ConsoleSink) -> Result<()> {
        self.engine.server_of(&self.node.plan.id)?;
        let (word, rest) = statement.split_once(' ').unwrap_or((statement, ""));
        let output = match word {
            "rows" => self.rows(self.engine.read(&self.node.plan.id)?, sink).await?,
            "many" => {
                self.rows((0..rest.parse().unwrap_or(0)).map(|n| format!("{n}")).collect(), sink)
                    .await?
            }
            "write" => self.write(rest, statement),
            "begin" => {
                self.transaction = Some(vec![]);
                self.done("BEGIN".into(), None)
            }
            "commit" => self.commit(statement),
            "sleep" => {
                let started = Instant::now();
                self.interrupts.0.notified().await;
                sink.send(ConsoleOutput::notice(format!("slept {:?}", started.elapsed()))).await?;
                failed("it was interrupted", statement)
            }
            "quit" => return Err(Error::conflict(ErrorCode::ConsoleQuit, "ended")),
            _ => failed("nobody knows that word", statement),
        };
        sink.send(output).await
    }

    async fn wait_for_message(&mut self) -> Result<ConsoleOutput> {
        loop {
            self.engine.server_of(&self.node.plan.id)?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn interrupter(&self) -> Arc<dyn Interrupter> {
        self.interrupts.clone()
    }
}

//! Tests the consoles against real servers: their output, the cancelling of statements, and what
//! they must refuse.

mod mysql_family;
mod postgres;
mod redis_family;

use crate::support::fixture::{Fixture, FixtureOptions, engine_dirs};
use async_trait::async_trait;
use mainstay_drivers::{
    console::{ConsoleSession, ConsoleSink},
    engine::Node,
};
use mainstay_model::{
    ErrorKind, Result,
    console::{ConsoleDone, ConsoleError, ConsoleOutput, ConsoleValue},
};
use std::time::Duration;

const OPTIONS: FixtureOptions = FixtureOptions {
    user_password: "pä'ss:w\\ord",
    replication_password: "repl-secret",
    prepares_start: true,
    waits_for_link: true,
};

/// Returns fixtures for the two newest versions of the engine, and reports it if there is none.
async fn fixtures(engine: &str) -> Vec<Fixture> {
    let dirs = engine_dirs(&["valkey", "mariadb", "mysql"]);
    let mut versions = Fixture::discover(engine, &dirs, OPTIONS).await;
    if versions.is_empty() {
        mainstay_testkit::missing(&format!("consoles of {engine}: not on this machine"));
    }
    versions.truncate(2);
    versions
}

/// Returns the [`fixtures`] of several engines whose consoles behave alike.
async fn fixtures_of_all(engines: &[&str]) -> Vec<Fixture> {
    let mut combined = vec![];
    for engine in engines {
        combined.extend(fixtures(engine).await);
    }
    combined
}

impl Fixture {
    async fn open_terminal(&self, node: &Node) -> Terminal {
        let console = self.engine.capabilities().console.unwrap();
        Terminal { session: console.open(node).await.unwrap() }
    }
}

/// Collects the output of a statement as an interactive terminal gets it.
#[derive(Default)]
struct TerminalSink {
    outputs: Vec<ConsoleOutput>,
}

#[async_trait]
impl ConsoleSink for TerminalSink {
    async fn send(&mut self, output: ConsoleOutput) -> Result<()> {
        self.outputs.push(output);
        Ok(())
    }
}

/// Collects the output of a statement as a script gets it: in full, and with raw bytes.
#[derive(Default)]
struct ScriptSink {
    outputs: Vec<ConsoleOutput>,
    raw: Vec<u8>,
}

#[async_trait]
impl ConsoleSink for ScriptSink {
    async fn send(&mut self, output: ConsoleOutput) -> Result<()> {
        self.outputs.push(output);
        Ok(())
    }

    async fn send_raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.raw.extend(bytes);
        Ok(())
    }

    fn wants_full_output(&self) -> bool {
        true
    }
}

/// The result of one statement. Its accessors panic if the result is of another kind.
#[derive(Debug)]
struct StatementResult {
    outputs: Vec<ConsoleOutput>,
}

impl StatementResult {
    fn rows(&self) -> Vec<Vec<Option<String>>> {
        let rows_of = |output: &ConsoleOutput| {
            if let ConsoleOutput::Rows { rows } = output { rows.clone() } else { vec![] }
        };
        self.outputs.iter().flat_map(rows_of).collect()
    }

    /// Returns the first value of the first row.
    fn first_value(&self) -> String {
        self.rows()
            .first()
            .and_then(|row| row[0].clone())
            .unwrap_or_else(|| panic!("no value: {:?}", self.outputs))
    }

    fn error(&self) -> &ConsoleError {
        match self.outputs.last() {
            Some(ConsoleOutput::Error(e)) => e,
            other => panic!("no error: {other:?}"),
        }
    }

    fn done(&self) -> &ConsoleDone {
        match self.outputs.last() {
            Some(ConsoleOutput::Done(done)) => done,
            other => panic!("not done: {other:?}"),
        }
    }

    /// Returns the reply to a command of Redis.
    fn value(&self) -> &ConsoleValue {
        self.done();
        match self.outputs.first() {
            Some(ConsoleOutput::Reply { value }) => value,
            other => panic!("no reply: {other:?}"),
        }
    }
}

/// An open console session.
struct Terminal {
    session: Box<dyn ConsoleSession>,
}

impl Terminal {
    /// Runs a statement, and checks that exactly one of its outputs ends it.
    async fn run(&mut self, statement: &str) -> StatementResult {
        let mut sink = TerminalSink::default();
        self.session.run(statement, &mut sink).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
        let ends = sink.outputs.iter().filter(|output| output.ends_statement()).count();
        assert_eq!(ends, 1, "{statement}: {:?}", sink.outputs);
        StatementResult { outputs: sink.outputs }
    }

    /// Runs a statement as a script does, and also returns the raw output.
    async fn run_in_full(&mut self, statement: &str) -> (StatementResult, Vec<u8>) {
        let mut sink = ScriptSink::default();
        self.session.run(statement, &mut sink).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
        (StatementResult { outputs: sink.outputs }, sink.raw)
    }

    /// Runs a statement, and interrupts it repeatedly until it has ended.
    async fn run_and_interrupt(&mut self, statement: &str) -> StatementResult {
        let interrupter = self.session.interrupter();
        let mut sink = TerminalSink::default();
        {
            let running = self.session.run(statement, &mut sink);
            tokio::pin!(running);
            let mut ticks = tokio::time::interval(Duration::from_millis(200));
            ticks.tick().await;
            loop {
                tokio::select! {
                    result = &mut running => break result.unwrap(),
                    _ = ticks.tick() => interrupter.interrupt().await.unwrap(),
                }
            }
        }
        StatementResult { outputs: sink.outputs }
    }
}

/// Stops the server, and checks that an idle terminal notices that and that no new one opens.
async fn assert_ends_with_server(fixture: &Fixture, node: &Node, mut terminal: Terminal) {
    fixture.stop(node).await;
    let end = tokio::time::timeout(Duration::from_secs(10), async {
        loop {
            if let Err(e) = terminal.session.wait_for_message().await {
                return e;
            }
        }
    });
    assert_eq!(end.await.expect("it is noticed").kind, ErrorKind::Unavailable);
    let opened = fixture.engine.capabilities().console.unwrap().open(node).await;
    assert_eq!(opened.err().expect("nobody is there").kind, ErrorKind::Unavailable);
}

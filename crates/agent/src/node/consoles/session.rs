//! Runs one terminal session: reads lines, runs their statements, and sends the results.
//!
//! A session ends with its client, its node or its agent. However it ends, the running statement is
//! cancelled in the engine first; then the connection closes, which rolls back an open transaction.

use super::{
    Interrupts,
    output::{Output, send},
};
use crate::text::clean;
use mainstay_drivers::console::ConsoleSession;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    console::{
        ConsoleEnded, ConsoleOutput, ConsolePrompt, IDLE_TIMEOUT_SECONDS, MAX_STATEMENT_BYTES,
        STATEMENT_TIMEOUT_SECONDS,
    },
};
use mainstay_rpc::CallStreams;
use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::sync::mpsc;

pub(crate) struct Session<'a> {
    /// The node's name.
    pub(crate) node: &'a str,
    pub(crate) cluster: &'a str,
    /// Whether statements that delete data need a confirmation.
    pub(crate) confirm_deletions: bool,
    /// Whether results are sent in full.
    pub(crate) wants_full_output: bool,
    pub(crate) connection: Box<dyn ConsoleSession>,
    pub(crate) lines: mpsc::Receiver<String>,
    pub(crate) interrupts: Arc<Interrupts>,
    pub(crate) streams: CallStreams,
    pub(crate) limits: Limits,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// How long the user may type nothing.
    pub(super) idle: Duration,
    /// How long a statement may run.
    pub(super) statement: Duration,
    /// How long a cancelled statement may take to end before the connection is closed.
    pub(super) cancel: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            idle: Duration::from_secs(IDLE_TIMEOUT_SECONDS),
            statement: Duration::from_secs(STATEMENT_TIMEOUT_SECONDS),
            cancel: Duration::from_secs(15),
        }
    }
}

/// An event that arrives while no statement runs.
enum Event {
    /// A line of input, or `None` if no more lines can come.
    Line(Option<String>),
    Interrupted,
    /// The engine sent a message by itself, or closed the connection.
    Engine(Result<ConsoleOutput>),
    Idle,
    ClientGone,
}

/// Why a statement was cancelled by Mainstay.
#[derive(Clone, Copy)]
enum Cancelled {
    ClientGone,
    TooLong,
}

impl Session<'_> {
    pub(crate) async fn send(&mut self, output: ConsoleOutput) -> Result<()> {
        send(&self.streams, &output).await
    }

    /// Runs until the session ends, and returns the reason.
    pub(crate) async fn serve(&mut self) -> ConsoleEnded {
        loop {
            if self.send(ConsoleOutput::Prompt(self.connection.prompt())).await.is_err() {
                return ended_normally();
            }
            let ended = match self.next_line().await {
                Ok(Some(line)) => self.run_line(&line).await,
                Ok(None) => {
                    self.connection.clear_input();
                    None
                }
                Err(ended) => Some(ended),
            };
            if let Some(ended) = ended {
                return ended;
            }
        }
    }

    /// Waits for the next line from the user. Returns `None` after an interrupt.
    async fn next_line(&mut self) -> Result<Option<String>, ConsoleEnded> {
        let since = Instant::now();
        loop {
            match self.next_event(self.limits.idle.saturating_sub(since.elapsed())).await {
                Event::Line(Some(line)) => return Ok(Some(line)),
                Event::Line(None) | Event::ClientGone => return Err(ended_normally()),
                Event::Interrupted => return Ok(None),
                Event::Idle => {
                    return Err(ConsoleEnded::new(
                        ErrorCode::Idle,
                        format!("closed after {} min without input", IDLE_TIMEOUT_SECONDS / 60),
                    ));
                }
                Event::Engine(Ok(output)) => drop(self.send(output).await),
                Event::Engine(Err(e)) => return Err(self.connection_ended(&e)),
            }
        }
    }

    async fn next_event(&mut self, timeout: Duration) -> Event {
        tokio::select! {
            biased;
            () = self.streams.closed() => Event::ClientGone,
            () = self.interrupts.arrived.notified() => Event::Interrupted,
            line = self.lines.recv() => Event::Line(line),
            output = self.connection.wait_for_message() => Event::Engine(output),
            () = tokio::time::sleep(timeout) => Event::Idle,
        }
    }

    /// Asks the user to type the cluster's name, as for every deletion.
    async fn confirm_deletion(&mut self) -> Result<bool, ConsoleEnded> {
        let cluster = self.cluster.to_string();
        let warning = ConsoleOutput::notice(format!(
            "This deletes data of {cluster}. You can only get it back from a backup."
        ));
        let text = format!("Type {cluster} to confirm: ");
        let prompt =
            ConsolePrompt { text, confirm: Some(cluster.clone()), ..self.connection.prompt() };
        for output in [warning, ConsoleOutput::Prompt(prompt)] {
            self.send(output).await.map_err(|_| ended_normally())?;
        }
        Ok(self.next_line().await?.is_some_and(|typed| typed.trim() == cluster))
    }

    /// Runs all statements of a line. Returns `None` if the session continues.
    async fn run_line(&mut self, line: &str) -> Option<ConsoleEnded> {
        let ended = self.run_statements(line).await;
        // An interrupt that came too late must not stop the next line.
        while futures::FutureExt::now_or_never(self.interrupts.arrived.notified()).is_some() {}
        ended
    }

    /// Adds the line to the input, and runs the statements that it completes. After a failure or an
    /// interrupt, the remaining ones are skipped. Returns `None` if the session continues.
    async fn run_statements(&mut self, line: &str) -> Option<ConsoleEnded> {
        let parsed = if line.len() > MAX_STATEMENT_BYTES {
            Err(line_too_long())
        } else {
            self.connection.push_line(line)
        };
        let statements = match parsed {
            Ok(statements) => statements,
            Err(e) => {
                self.connection.clear_input();
                return self
                    .send(ConsoleOutput::refused(e.message))
                    .await
                    .err()
                    .map(|_| ended_normally());
            }
        };
        let interrupts_before = self.interrupts.count.load(Ordering::Acquire);
        let count = statements.len();
        for (index, statement) in statements.iter().enumerate() {
            let result = self.run(statement).await;
            let was_interrupted =
                self.interrupts.count.load(Ordering::Acquire) != interrupts_before;
            let rest = count - index - 1;
            match result {
                Err(ended) => return Some(ended),
                Ok(has_succeeded) if rest > 0 && (!has_succeeded || was_interrupted) => {
                    let text = format!(
                        "{rest} more of this line {} not run",
                        if rest == 1 { "was" } else { "were" }
                    );
                    return self
                        .send(ConsoleOutput::notice(text))
                        .await
                        .err()
                        .map(|_| ended_normally());
                }
                Ok(_) => {}
            }
        }
        None
    }

    /// Runs a statement and returns whether it succeeded. An error ends the session.
    async fn run(&mut self, statement: &str) -> Result<bool, ConsoleEnded> {
        if self.confirm_deletions
            && self.connection.is_destructive(statement)
            && !self.confirm_deletion().await?
        {
            let reason = format!("not run: the name {} was not confirmed", self.cluster);
            return self
                .send(ConsoleOutput::refused(reason))
                .await
                .map(|()| false)
                .map_err(|_| ended_normally());
        }
        let mut output = Output::new(self.streams.clone(), self.wants_full_output);
        let (result, cancelled) = self.run_with_timeout(statement, &mut output).await;
        match (result, cancelled) {
            (_, Some(Cancelled::ClientGone)) => Err(ended_normally()),
            (Err(e), _) => Err(self.connection_ended(&e)),
            (Ok(()), Some(Cancelled::TooLong)) => {
                let text = format!(
                    "statements are cancelled after {} min",
                    STATEMENT_TIMEOUT_SECONDS / 60
                );
                self.send(ConsoleOutput::notice(text)).await.map_err(|_| ended_normally())?;
                Ok(false)
            }
            (Ok(()), None) => Ok(output.succeeded),
        }
    }

    /// Runs a statement. Cancels it when it takes too long or the client is gone. Returns its
    /// result, and why it was cancelled, if it was.
    async fn run_with_timeout(
        &mut self,
        statement: &str,
        output: &mut Output,
    ) -> (Result<()>, Option<Cancelled>) {
        let interrupter = self.connection.interrupter();
        let client = self.streams.clone();
        let running = self.connection.run(statement, output);
        let limit = tokio::time::sleep(self.limits.statement);
        tokio::pin!(running, limit);
        let mut cancelled = None;
        loop {
            let reason = tokio::select! {
                result = &mut running => return (result, cancelled),
                () = client.closed(), if cancelled.is_none() => Cancelled::ClientGone,
                () = &mut limit => Cancelled::TooLong,
            };
            // The timer has expired for the second time: the statement has ignored its
            // cancellation.
            if cancelled.is_some() {
                return (Err(Error::timed_out("the statement could not be cancelled")), cancelled);
            }
            cancelled = Some(reason);
            limit.as_mut().reset(tokio::time::Instant::now() + self.limits.cancel);
            let _ = interrupter.interrupt().await;
        }
    }

    /// Returns why the session ends after an error of its connection. A client that is gone or has
    /// quit is a normal end.
    fn connection_ended(&self, e: &Error) -> ConsoleEnded {
        match e.code {
            ErrorCode::ReaderGone | ErrorCode::ConsoleQuit => ended_normally(),
            _ => ConsoleEnded::new(
                ErrorCode::NodeGone,
                format!("{} is no longer reachable: {}", self.node, clean(&e.message)),
            ),
        }
    }
}

fn ended_normally() -> ConsoleEnded {
    ConsoleEnded::new(ErrorCode::Closed, "ended")
}

fn line_too_long() -> Error {
    Error::new(
        ErrorKind::TooLarge,
        ErrorCode::TooLarge,
        format!("a line can have at most {} KiB", MAX_STATEMENT_BYTES >> 10),
    )
}

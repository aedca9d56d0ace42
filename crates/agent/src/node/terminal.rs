//! Opens a terminal on a node and passes input to it.

use crate::{
    agent::{Agent, CallContext},
    node::consoles::{
        Interrupts, MAX_WAITING_LINES, OPEN_TIMEOUT, OpenTerminal,
        session::{Limits, Session},
    },
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, console::ConsoleOutput};
use mainstay_rpc::verbs::{Done, InterruptConsole, OpenConsole, SendConsoleLine};
use std::sync::{Arc, atomic::Ordering};
use tokio::sync::mpsc;

impl Agent {
    /// Connects to the node, and serves a terminal until it is closed. Meanwhile the other two
    /// verbs reach it by the ID `verb.console`.
    pub(crate) async fn open_console(
        &self,
        verb: OpenConsole,
        context: &CallContext,
    ) -> Result<Done> {
        let plan = &verb.plan;
        let engine = self.engine(&verb.plan.engine)?;
        let node = self.running_node(plan).await?;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NoTerminal,
                format!("{} does not support terminals", engine.info().title),
            )
        };
        let console = engine.capabilities().console.ok_or_else(unsupported)?;
        let timed_out = |_| {
            Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("{} does not answer", plan.name),
            )
        };
        let connection =
            tokio::time::timeout(OPEN_TIMEOUT, console.open(&node)).await.map_err(timed_out)??;
        let (lines, inbox) = mpsc::channel(MAX_WAITING_LINES);
        let interrupts = Arc::new(Interrupts::default());
        let terminal = OpenTerminal {
            node: plan.id.clone(),
            lines,
            interrupts: interrupts.clone(),
            interrupter: connection.interrupter(),
        };
        let guard = self.consoles.insert(&verb.console, terminal)?;
        let mut session = Session {
            node: &plan.name,
            cluster: plan.cluster_name.as_str(),
            confirm_deletions: verb.asks,
            wants_full_output: verb.full,
            connection,
            lines: inbox,
            interrupts,
            streams: context.streams.clone(),
            limits: Limits::default(),
        };
        session.send(ConsoleOutput::Opened(session.connection.greeting())).await?;
        let ended = session.serve().await;
        drop(guard);
        // This fails if the client is gone.
        let _ = session.send(ConsoleOutput::Ended(ended)).await;
        Ok(Done {})
    }

    /// Queues a line of input, and does not wait until it has run.
    pub(crate) async fn send_console_line(
        &self,
        verb: SendConsoleLine,
        _: &CallContext,
    ) -> Result<Done> {
        let terminal = self.consoles.get(&verb.console)?;
        terminal.lines.try_send(verb.line).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => {
                Error::new(ErrorKind::TooMany, ErrorCode::TooFast, "too many lines are waiting")
            }
            mpsc::error::TrySendError::Closed(_) => {
                Error::new(ErrorKind::NotFound, ErrorCode::ConsoleEnded, "the terminal was closed")
            }
        })?;
        Ok(Done {})
    }

    /// Cancels the running statement in the server, and makes the session skip the rest of its
    /// line.
    pub(crate) async fn interrupt_console(
        &self,
        verb: InterruptConsole,
        _: &CallContext,
    ) -> Result<Done> {
        let terminal = self.consoles.get(&verb.console)?;
        terminal.interrupts.count.fetch_add(1, Ordering::AcqRel);
        terminal.interrupts.arrived.notify_one();
        terminal
            .interrupter
            .interrupt()
            .await
            .map_err(|e| e.context(format!("interrupting on {}", terminal.node)))?;
        Ok(Done {})
    }
}

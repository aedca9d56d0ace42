//! The interactive console: runs a user's statements on a running node, as the cluster's user.
//!
//! Statements go only over the engine's wire protocol: no program is started, and nothing runs with
//! rights that the user's own clients lack. The console allows whatever the server allows that
//! user, except statements that would take the node out of Mainstay's control; for those it names
//! the Mainstay command to use. That is a convenience: the security boundary is the user's rights.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::{
    ActionKind, Error, ErrorCode,
    console::{ConsoleLanguage, ConsoleOpened, ConsoleOutput, ConsolePrompt},
};
use std::sync::Arc;

/// The error for a server whose clients use all connections. Its reserved connections are only for
/// the administrator, whose rights a console must not have. The list of sessions uses them.
pub fn no_free_connection(node: &Node) -> Error {
    let sessions = ActionKind::ShowActivity.on(&node.plan.cluster_name).with_args("--idle");
    let message = format!(
        "node {} has no free connection for a terminal; end an idle session with {sessions}, and try again",
        node.plan.name
    );
    Error::unavailable(ErrorCode::EngineBusy, message).with_action(sessions)
}

/// An engine's interactive console, which runs a user's statements on a running node.
#[async_trait]
pub trait Console: Send + Sync {
    /// Whether the console takes SQL statements or one command per line.
    fn language(&self) -> ConsoleLanguage;

    /// Opens a session as the cluster's user. It keeps one connection, so a transaction can span
    /// statements. Dropping the session aborts its open transaction.
    async fn open(&self, node: &Node) -> Result<Box<dyn ConsoleSession>>;
}

/// One console session.
#[async_trait]
pub trait ConsoleSession: Send {
    /// The details shown when the console opens: node, engine version, user and database.
    fn greeting(&self) -> ConsoleOpened;

    /// The current prompt, with whether a statement is unfinished or a transaction is open.
    fn prompt(&self) -> ConsolePrompt;

    /// Adds a line of input, and returns the statements that are now complete, in order. An error
    /// concerns only this line, and discards the unfinished statement; the session stays usable.
    fn push_line(&mut self, line: &str) -> Result<Vec<String>>;

    /// Discards the unfinished statement.
    fn clear_input(&mut self);

    /// Whether the statement deletes data immediately and permanently, so that the user must
    /// confirm it.
    fn is_destructive(&self, _statement: &str) -> bool {
        false
    }

    /// Runs one statement and sends its output to `output`, ending with one `Done` or `Error`. The
    /// sink limits the total output; this method limits each message, and reports what it omitted
    /// in `cut`. An `Err` means that the session is over.
    async fn run(&mut self, statement: &str, output: &mut dyn ConsoleSink) -> Result<()>;

    /// Waits for a message that the server sends unasked between statements, possibly forever. An
    /// error means that the connection has ended. The future may be dropped at any time.
    async fn wait_for_message(&mut self) -> Result<ConsoleOutput>;

    /// Returns a handle with which another task can cancel this session's running statement.
    fn interrupter(&self) -> Arc<dyn Interrupter>;
}

/// Receives the output of a console statement.
#[async_trait]
pub trait ConsoleSink: Send {
    /// Delivers one message. Fails if the reader is gone.
    async fn send(&mut self, message: ConsoleOutput) -> Result<()>;

    /// Delivers raw output, such as that of `COPY … TO STDOUT`: one row, or a part of a very large
    /// one.
    async fn send_raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.send(ConsoleOutput::text(bytes)).await
    }

    /// Whether the output is wanted in full, as by a script, and not shortened for a screen.
    fn wants_full_output(&self) -> bool {
        false
    }
}

/// Cancels the running statement, through a separate connection to the server.
#[async_trait]
pub trait Interrupter: Send + Sync {
    /// Only requests the cancellation: the statement's own result says how it ended. Succeeds if
    /// nothing is running.
    async fn interrupt(&self) -> Result<()>;
}

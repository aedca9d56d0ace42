//! Opens terminals, in which a user types statements for a node, and relays their input and output
//! to and from the node's agent. The agent calls a terminal a console.
//!
//! Input and output are neither stored nor logged. Dropping a terminal ends it: the agent notices,
//! cancels the statement and closes the connection.

use crate::{
    Actor, App,
    app::terminals::TerminalSlot,
    requests::nodes,
    services::{
        clusters::{
            self,
            topology::{self, Topology},
        },
        hosts::engines,
    },
};
use futures::StreamExt;
use mainstay_model::{
    Error, ErrorCode, Result,
    cluster::Cluster,
    console::{ConsoleOpened, ConsoleOutput},
    node::Node,
};
use mainstay_rpc::{
    ChunkStream,
    verbs::{InterruptConsole, OpenConsole, SendConsoleLine},
};

/// An open terminal.
pub struct Terminal {
    /// The first message of the agent, which describes the connection.
    pub opened: ConsoleOpened,
    output: ChunkStream,
    pub line: TerminalInput,
    /// Counts against the limit of open terminals until the terminal is dropped.
    _slot: TerminalSlot,
}

/// Sends input to a terminal.
#[derive(Clone)]
pub struct TerminalInput {
    agent: mainstay_rpc::AgentClient,
    console: String,
}

/// The node to open a terminal on, or why that is not possible.
pub async fn resolve_node(app: &App, cluster: &Cluster, node: &str) -> Result<(Topology, Node)> {
    let topology = topology::load(app, &cluster.id).await?;
    let node = nodes::find(&topology, node)?.clone();
    clusters::require_running(cluster)?;
    let engine = engines::get(app, &cluster.engine).await?;
    if !engine.capabilities.iter().any(|c| c == "terminal") {
        return Err(Error::conflict(
            ErrorCode::NoTerminal,
            format!("{} does not support terminals", engine.title),
        ));
    }
    Ok((topology, node))
}

/// How a client uses its terminal.
#[derive(Debug, Clone, Copy, Default)]
pub struct TerminalOptions {
    /// Statements that delete a table or more need a confirmation.
    pub asks: bool,
    /// Results are sent in full.
    pub full: bool,
}

/// Opens a terminal on the node, in `database` or else in the cluster's own database. Returns when
/// the engine has accepted the login.
pub async fn open(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    node: &str,
    database: Option<&str>,
    TerminalOptions { asks, full }: TerminalOptions,
) -> Result<Terminal> {
    let (topology, node) = resolve_node(app, cluster, node).await?;
    let slot = app.terminals.register(&by.name, &node)?;
    let mut plan = topology.plan(&node)?;
    if let Some(database) = database {
        mainstay_model::db_user::check_name("database", database)?;
        let unnamed = || {
            Error::invalid(
                "database",
                "this engine has no named databases; use SELECT in the terminal",
            )
        };
        *plan.accounts.user.database.as_mut().ok_or_else(unnamed)? = database.into();
    }
    let mut output = app
        .agent
        .call_streaming(&OpenConsole { plan, console: slot.id.clone(), asks, full })
        .await?;
    let ConsoleOutput::Opened(opened) = read_output(&mut output).await?.ok_or_else(closed_early)?
    else {
        return Err(closed_early());
    };
    let line =
        TerminalInput { agent: app.agent.client(node.host.as_ref())?, console: slot.id.clone() };
    Ok(Terminal { opened, output, line, _slot: slot })
}

fn closed_early() -> Error {
    Error::unavailable(ErrorCode::EngineUnreachable, "the console closed before it was ready")
}

async fn read_output(output: &mut ChunkStream) -> Result<Option<ConsoleOutput>> {
    let Some(chunk) = output.next().await else { return Ok(None) };
    serde_json::from_slice(&chunk?)
        .map(Some)
        .map_err(|e| Error::internal(format!("the console's answer is not readable: {e}")))
}

impl Terminal {
    /// The next output; `None` when the terminal has ended.
    pub async fn next(&mut self) -> Result<Option<ConsoleOutput>> {
        read_output(&mut self.output).await
    }
}

impl TerminalInput {
    pub async fn send_line(&self, line: String) -> Result<()> {
        self.agent.call(&SendConsoleLine { console: self.console.clone(), line }).await.map(drop)
    }

    /// Cancels the statement that is running. The terminal stays open.
    pub async fn interrupt(&self) -> Result<()> {
        self.agent.call(&InterruptConsole { console: self.console.clone() }).await.map(drop)
    }
}

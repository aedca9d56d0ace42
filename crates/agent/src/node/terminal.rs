//! Opens a terminal on a node and passes input to it.

use crate::{
    agent::{Act, Agent},
    node::consoles::{
        Interrupts, OPEN_WITHIN, Open, WAITING_LINES,
        session::{Limits, Session},
    },
};
use mainstay_model::{Error, ErrorCode, Kind, Result, console::ConsoleSaid};
use mainstay_rpc::verbs::{Done, InterruptConsole, OpenConsole, TellConsole};
use std::sync::{Arc, atomic::Ordering};
use tokio::sync::mpsc;

impl Agent {
    pub(crate) async fn open_console(&self, verb: OpenConsole, act: &Act) -> Result<Done> {
        let plan = &verb.plan;
        let engine = self.engine(&verb.plan.engine)?;
        let node = self.running_node(plan).await?;
        let none = || {
            Error::conflict(
                ErrorCode::NoTerminal,
                format!("{} does not support terminals", engine.info().title),
            )
        };
        let console = engine.abilities().console.ok_or_else(none)?;
        let late = |_| {
            Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("{} does not answer", plan.name),
            )
        };
        let conversation =
            tokio::time::timeout(OPEN_WITHIN, console.open(&node)).await.map_err(late)??;
        let (lines, inbox) = mpsc::channel(WAITING_LINES);
        let interrupts = Arc::new(Interrupts::default());
        let open = Open {
            node: plan.id.clone(),
            lines,
            interrupts: interrupts.clone(),
            interrupter: conversation.interrupter(),
        };
        let listed = self.consoles.insert(&verb.console, open)?;
        let mut session = Session {
            node: &plan.name,
            cluster: plan.cluster_name.as_str(),
            confirm_deletions: verb.asks,
            full: verb.full,
            conversation,
            lines: inbox,
            interrupts,
            out: act.out.clone(),
            limits: Limits::default(),
        };
        session.say(ConsoleSaid::Opened(session.conversation.opened())).await?;
        let ended = session.serve().await;
        drop(listed);
        // Fails if the client is gone.
        let _ = session.say(ConsoleSaid::Ended(ended)).await;
        Ok(Done {})
    }

    pub(crate) async fn tell_console(&self, verb: TellConsole, _: &Act) -> Result<Done> {
        let open = self.consoles.get(&verb.console)?;
        open.lines.try_send(verb.line).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => {
                Error::new(Kind::TooMany, ErrorCode::TooFast, "too many lines are waiting")
            }
            mpsc::error::TrySendError::Closed(_) => {
                Error::new(Kind::NotFound, ErrorCode::ConsoleEnded, "the terminal was closed")
            }
        })?;
        Ok(Done {})
    }

    pub(crate) async fn interrupt_console(&self, verb: InterruptConsole, _: &Act) -> Result<Done> {
        let open = self.consoles.get(&verb.console)?;
        open.interrupts.count.fetch_add(1, Ordering::AcqRel);
        open.interrupts.came.notify_one();
        open.interrupter
            .interrupt()
            .await
            .map_err(|e| e.context(format!("interrupting on {}", open.node)))?;
        Ok(Done {})
    }
}

//! Pauses writes for a group backup with `CLIENT PAUSE … WRITE`, which the server ends by itself
//! after the timeout. Meanwhile, write commands wait and keys do not expire.

use crate::{
    RedisFamily,
    capture::capture,
    connect::{Session, admin_session},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Node, WriteBarrier, WriteHold},
    gate::CaptureGate,
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_model::{Error, ErrorCode, node::NodeRole};
use redis::cmd;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

#[async_trait]
impl WriteBarrier for RedisFamily {
    fn waits_for_transactions(&self) -> bool {
        false
    }

    async fn hold_writes(&self, node: &Node, at_most: Duration) -> Result<Box<dyn WriteHold>> {
        let mut session = admin_session(node).await?;
        if session.info().await?.role() != Some(NodeRole::Primary) {
            let message = format!(
                "{} is not a primary, so its writes cannot be paused; check the current state of the cluster",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::NotAPrimary, message));
        }
        // The server starts its timeout later, so the pause lasts at least until this time.
        let deadline = Instant::now() + at_most;
        let mut pause = cmd("CLIENT");
        pause.arg("PAUSE").arg(at_most.as_millis() as u64).arg("WRITE");
        session.query::<()>("pausing writes", &pause).await?;
        Ok(Box::new(WritePause { node: node.plan.name.clone(), session, deadline }))
    }

    async fn capture_at_gate(
        &self,
        node: &Node,
        gate: Arc<dyn CaptureGate>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        capture(self.flavour, node, Some(gate), progress).await
    }
}

struct WritePause {
    node: String,
    session: Session,
    deadline: Instant,
}

#[async_trait]
impl WriteHold for WritePause {
    /// Checks the session too: a server that has restarted meanwhile has lost both the pause and
    /// the session.
    async fn confirm(&mut self) -> Result<()> {
        let alive = self.session.query::<()>("checking the pause of writes", &cmd("PING")).await;
        if alive.is_ok() && Instant::now() < self.deadline {
            return Ok(());
        }
        Err(Error::unavailable(
            ErrorCode::HoldLost,
            format!("the pause of writes to {} ended too early", self.node),
        ))
    }

    async fn release(mut self: Box<Self>) -> Result<()> {
        let mut unpause = cmd("CLIENT");
        unpause.arg("UNPAUSE");
        self.session.query("resuming writes", &unpause).await
    }
}

//! Pauses writes for a group backup with a global read lock. Reads continue; writes and the commits
//! of open transactions wait. The server releases the lock when its session ends, or has been idle
//! for the maximum duration of the pause.

use crate::{
    MariaDb,
    capture::capture,
    connect::{Session, admin_session},
    role,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Node, WriteBarrier, WriteHold},
    gate::CaptureGate,
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_model::{Error, ErrorCode};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// How long the lock waits for running write statements.
const LOCK_TIMEOUT_SECONDS: u64 = 2;

#[async_trait]
impl WriteBarrier for MariaDb {
    fn waits_for_transactions(&self) -> bool {
        false
    }

    async fn hold_writes(&self, node: &Node, at_most: Duration) -> Result<Box<dyn WriteHold>> {
        if role::is_replica(&node.paths.data) != Some(false) {
            let message = format!(
                "{} is not a primary, so its writes cannot be paused; check the current state of the cluster",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::NotAPrimary, message));
        }
        let mut session = admin_session(node).await?;
        // The server's `wait_timeout` starts after this line, so the lock lasts at least to
        // `until`.
        let until = Instant::now() + at_most;
        let limits = format!(
            "SET SESSION wait_timeout = {}, lock_wait_timeout = {LOCK_TIMEOUT_SECONDS}",
            at_most.as_secs().max(1)
        );
        session.run("pausing writes", &limits).await?;
        let locked = session.run("pausing writes", "FLUSH TABLES WITH READ LOCK").await;
        match locked {
            Ok(()) => Ok(Box::new(GlobalReadLock { node: node.plan.name.clone(), session, until })),
            Err(e) if e.code == ErrorCode::Locked => {
                let message = format!(
                    "a statement of a client has been writing for more than {LOCK_TIMEOUT_SECONDS} s"
                );
                Err(Error::unavailable(
                    ErrorCode::WritersBusy,
                    format!("writes to {} could not be paused: {message}", node.plan.name),
                ))
            }
            Err(e) => Err(e),
        }
    }

    async fn capture_at_gate(
        &self,
        node: &Node,
        gate: Arc<dyn CaptureGate>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        capture(node, Some(gate), progress).await
    }
}

struct GlobalReadLock {
    node: String,
    session: Session,
    /// The earliest time at which the server may end the idle session, and the lock with it.
    until: Instant,
}

#[async_trait]
impl WriteHold for GlobalReadLock {
    /// Checks that the session is alive, because the lock ends with it.
    async fn confirm(&mut self) -> Result<()> {
        if Instant::now() < self.until
            && self.session.run("checking the pause of writes", "DO 1").await.is_ok()
        {
            return Ok(());
        }
        Err(Error::unavailable(
            ErrorCode::HoldLost,
            format!("the pause of writes to {} ended too early", self.node),
        ))
    }

    async fn release(mut self: Box<Self>) -> Result<()> {
        self.session.run("resuming writes", "UNLOCK TABLES").await
    }
}

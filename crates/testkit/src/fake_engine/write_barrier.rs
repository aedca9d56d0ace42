//! Write barriers for consistent backups. A barrier ends with the session that requested it.

use super::FakeEngine;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Backups as _, Node, WriteBarrier, WriteHold},
    gate::CaptureGate,
    progress::Progress,
    runtime::InstanceId,
    storage::{SnapshotSource, SourceEntry},
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use std::{sync::Arc, time::Duration};

/// In a process's memory while its writes are held.
pub(crate) const HELD: &str = "held";

#[async_trait]
impl WriteBarrier for FakeEngine {
    fn waits_for_transactions(&self) -> bool {
        self.style == super::Style::Halting
    }

    async fn hold_writes(&self, node: &Node, _: Duration) -> Result<Box<dyn WriteHold>> {
        self.faults.before("engine.hold").await?;
        let server = self
            .server_on(&node.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        if server.paused {
            return Err(Error::conflict(
                "read_only".into(),
                format!("{} takes no writes", node.plan.name),
            ));
        }
        let held = Session { engine: self.clone(), instance: server.id };
        self.runtime.remember(&held.instance, HELD, Some("yes"));
        self.faults.after("engine.hold")?;
        Ok(Box::new(held))
    }

    async fn capture_at_gate(
        &self,
        node: &Node,
        gate: Arc<dyn CaptureGate>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        // What fails at the beginning of any capture fails here too.
        let expected = self.capture(node, progress).await?.expected_bytes();
        Ok(Box::new(AtGate {
            engine: self.clone(),
            node: node.clone(),
            gate,
            expected,
            taken: None,
        }))
    }
}

struct Session {
    engine: FakeEngine,
    instance: InstanceId,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.engine.runtime.remember(&self.instance, HELD, None);
    }
}

#[async_trait]
impl WriteHold for Session {
    async fn confirm(&mut self) -> Result<()> {
        self.engine.faults.before("engine.confirm").await?;
        let holds = self
            .engine
            .runtime
            .processes()
            .get(&self.instance)
            .is_some_and(|p| p.runs() && p.memory.contains_key(HELD));
        if holds {
            Ok(())
        } else {
            Err(Error::unavailable(ErrorCode::HoldLost, "the hold on writes ended before its time"))
        }
    }

    async fn release(self: Box<Self>) -> Result<()> {
        self.engine.faults.before("engine.release").await
    }
}

/// Reads nothing before it was let through.
struct AtGate {
    engine: FakeEngine,
    node: Node,
    gate: Arc<dyn CaptureGate>,
    expected: Option<u64>,
    taken: Option<Box<dyn SnapshotSource>>,
}

impl AtGate {
    fn take(&mut self) -> Result<&mut Box<dyn SnapshotSource>> {
        if self.taken.is_none() {
            self.gate.wait_until_open()?;
            self.taken = Some(Box::new(self.engine.take(&self.node)?));
            self.gate.report_point_fixed();
        }
        self.taken.as_mut().ok_or_else(|| Error::internal("taken a line above"))
    }
}

impl SnapshotSource for AtGate {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        match self.take() {
            Ok(source) => source.next(),
            Err(e) => Some(Err(e)),
        }
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.take()?.finish()
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.expected
    }
}

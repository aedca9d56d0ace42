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

/// The key in a process's memory while its writes are held.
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
        // A normal capture runs first, so that its injected faults apply here too.
        let expected = self.capture(node, progress).await?.expected_bytes();
        Ok(Box::new(GatedSource {
            engine: self.clone(),
            node: node.clone(),
            gate,
            expected,
            captured: None,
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

/// A snapshot source that captures the data only once its gate has opened.
struct GatedSource {
    engine: FakeEngine,
    node: Node,
    gate: Arc<dyn CaptureGate>,
    expected: Option<u64>,
    captured: Option<Box<dyn SnapshotSource>>,
}

impl GatedSource {
    fn source(&mut self) -> Result<&mut Box<dyn SnapshotSource>> {
        if self.captured.is_none() {
            self.gate.wait_until_open()?;
            self.captured = Some(Box::new(self.engine.capture_now(&self.node)?));
            self.gate.report_point_fixed();
        }
        self.captured.as_mut().ok_or_else(|| Error::internal("taken a line above"))
    }
}

impl SnapshotSource for GatedSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        match self.source() {
            Ok(source) => source.next(),
            Err(e) => Some(Err(e)),
        }
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.source()?.finish()
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.expected
    }
}

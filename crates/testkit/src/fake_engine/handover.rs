//! Promotion in the fake engine, for both styles of stopping writes.

use super::{
    FakeEngine, Style,
    database::{log_length, position_of, read_db, read_log, write_log},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, FailoverControl, Node, SalvagedWal, WritesStopped},
    runtime::{InstanceId, StopMode},
};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::{path::Path, time::Duration};

#[async_trait]
impl FailoverControl for FakeEngine {
    async fn position(&self, node: &Node) -> Result<WalPosition> {
        self.faults.before("engine.position").await?;
        let _guard = self.files_lock.lock();
        self.replicate()?;
        Ok(position_of(&read_db(&node.paths.data)?, log_length(&node.paths.data)))
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        self.faults.before("engine.stop_writes").await?;
        let instance = InstanceId(node.plan.id.to_string());
        match self.style {
            Style::Pausing => self.runtime.remember(&instance, "paused", Some("yes")),
            Style::Halting => {
                {
                    // A fast shutdown first sends the replicas all remaining rows.
                    let _guard = self.files_lock.lock();
                    self.replicate()?;
                }
                node.runtime.stop(&instance, StopMode::Graceful).await?;
            }
        }
        let position = self.position(node).await?;
        self.faults.after("engine.stop_writes")?;
        Ok(WritesStopped { position, stopped: self.style == Style::Halting })
    }

    async fn resume_writes(&self, node: &Node) -> Result<()> {
        self.faults.before("engine.resume_writes").await?;
        self.runtime.remember(&InstanceId(node.plan.id.to_string()), "paused", None);
        self.faults.after("engine.resume_writes")
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        wanted: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        self.faults.before("engine.wait_for").await?;
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            let current = self.position(node).await?;
            let missing = current.bytes_behind(wanted).ok_or_else(|| {
                Error::conflict(ErrorCode::OtherHistory, "the node has another history")
            })?;
            if missing == 0 {
                return self.faults.after("engine.wait_for");
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(Error::timed_out(format!(
                    "{} is still missing {missing} bytes",
                    node.plan.name
                ))
                .with_code(ErrorCode::ReplicaBehind));
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    async fn promote(&self, node: &Node, replicas: &[ClusterPeer]) -> Result<()> {
        self.faults.before("engine.promote").await?;
        if self.server_on(&node.paths.data).is_none() {
            return Err(Error::unavailable(
                "connect".into(),
                format!("{}: connection refused", node.plan.name),
            ));
        }
        self.change(&node.paths.data, |db| {
            if db.upstream.take().is_some() {
                db.timeline += 1;
            }
            db.slots = replicas.iter().map(|r| r.name.clone()).collect();
        })?;
        self.faults.after("engine.promote")
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        self.faults.before("engine.follow").await?;
        if self.server_at(upstream).is_some()
            && self.replica_lag(&node.paths.data, upstream).is_none()
        {
            let message = format!("{} has rows that {} never had", node.plan.name, upstream.name);
            return Err(Error::conflict(ErrorCode::Diverged, message));
        }
        self.change_upstream(upstream, |db| {
            db.slots.insert(node.plan.name.clone());
        })?;
        self.runtime.remember(&InstanceId(node.plan.id.to_string()), "paused", None);
        self.change(&node.paths.data, |db| {
            db.upstream = Some(upstream.clone());
            db.slots.clear();
        })?;
        self.faults.after("engine.follow")
    }

    async fn salvage_wal(&self, node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
        self.faults.before("engine.take_log").await?;
        let _guard = self.files_lock.lock();
        let rows = read_log(&node.paths.data);
        let lost_rows = read_log(lost);
        if self.style == Style::Pausing || !lost_rows.starts_with(&rows) {
            return Ok(None);
        }
        write_log(&node.paths.data, &lost_rows)?;
        self.faults.after("engine.take_log")?;
        Ok(Some(SalvagedWal { unreadable: 0 }))
    }
}

//! Replicas that join with a copy, and leave.

use super::{
    FakeEngine, accounts_of,
    database::{Database, read_db, read_log, write_db, write_log},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node, Replicas},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode};
use std::collections::BTreeSet;

#[async_trait]
impl Replicas for FakeEngine {
    async fn join(&self, node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
        self.faults.before("engine.join").await?;
        let filled = std::fs::read_dir(&node.paths.data).is_ok_and(|mut d| d.next().is_some());
        if filled {
            return Err(Error::internal("join was given a directory that is not empty"));
        }
        std::fs::create_dir_all(&node.paths.data)?;
        self.change_upstream(upstream, |db| {
            db.slots.insert(node.plan.name.clone());
        })?;
        let source = self
            .server_at(upstream)
            .ok_or_else(|| Error::unavailable(ErrorCode::Upstream, "it went away"))?;
        write_log(&node.paths.data, &read_log(&source.data))?;
        self.faults.before("engine.join.half").await?;
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "the copy was cancelled"));
        }
        let mut db = Database {
            upstream: Some(upstream.clone()),
            slots: BTreeSet::new(),
            ..read_db(&source.data)?
        };
        db.accounts = accounts_of(node);
        write_db(&node.paths.data, &db)?;
        self.faults.after("engine.join")
    }

    async fn remove_replica(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        self.faults.before("engine.leave").await?;
        self.change(&node.paths.data, |db| {
            db.slots.remove(&leaving.name);
        })?;
        self.faults.after("engine.leave")
    }
}

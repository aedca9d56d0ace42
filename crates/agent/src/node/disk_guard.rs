//! Protects this host's disk while the control plane is away. WAL then piles up, as nothing archives
//! it and nothing asks for a cleanup.

use crate::agent::Agent;
use mainstay_drivers::disk_limits::{CleanupLevel, DiskSpace, WalConsumer};
use mainstay_model::{NodeId, Result};
use mainstay_rpc::verbs::{LimitDiskUse, NodeWalConsumers};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The control plane counts as away after this long without a call. It usually calls far sooner.
const AWAY_AFTER_SECONDS: u32 = 15;

impl Agent {
    /// Frees space whenever a disk is almost full, unless the control plane can decide that. Never
    /// returns.
    pub(crate) async fn guard_disks(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(e) = self.free_space_alone().await {
                tracing::warn!("space could not be freed on a disk that is almost full: {e}");
            }
        }
    }

    async fn free_space_alone(&self) -> Result<()> {
        if self.last_contact.get().silent_seconds < AWAY_AFTER_SECONDS {
            return Ok(());
        }
        let mut short_of_space = vec![];
        for record in self.registry.all() {
            if self.disk_space(&record.plan.id).await.is_ok_and(DiskSpace::is_almost_full) {
                short_of_space.push(record.plan.id);
            }
        }
        for goal in [CleanupLevel::Routine, CleanupLevel::Emergency] {
            if short_of_space.is_empty() {
                break;
            }
            let nodes = short_of_space.into_iter().map(with_unknown_readers).collect();
            let report = self.clean_up_disk(LimitDiskUse { nodes, goal }).await?;
            // The control plane gets these in the reply to its next `LimitDiskUse`.
            let mut unreported = self.unreported_cleanups.lock();
            for cleanup in report.forced_cleanups {
                tracing::warn!("the disk is almost full: {}", cleanup.sentence);
                unreported.retain(|old| (&old.node, old.kind) != (&cleanup.node, cleanup.kind));
                unreported.push(cleanup);
            }
            short_of_space = report.short_of_space;
        }
        Ok(())
    }
}

/// Only the control plane knows what the readers have, so all WAL counts as needed.
fn with_unknown_readers(node: NodeId) -> NodeWalConsumers {
    let name = "a replica or the WAL archive".into();
    NodeWalConsumers { node, readers: vec![WalConsumer { name, reached: 0, is_archive: false }] }
}

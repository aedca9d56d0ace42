//! Measures what nodes keep on their disks besides their databases, and holds it within limits that
//! follow the disk.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    host::tree::tree_bytes,
    node::registry::{Record, instance_id},
    wal::{archive::trim_segments, spool},
};
use mainstay_drivers::{
    disk_limits::{
        CleanupLevel, DiskLimits, DiskSpace, LimitRequest, WalConsumer, size_of_entries,
    },
    engine::NodePlan,
};
use mainstay_model::{Error, NodeId, Result, disk::DiskUseKind};
use mainstay_rpc::verbs::{
    DiskCleanupReport, ForcedCleanup, LimitDiskUse, MeasureDiskUse, NodeDiskUse, NodeWalConsumers,
};
use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    time::Duration,
};

/// How many nodes are limited at the same time.
const AT_ONCE: usize = 16;
/// A server that hangs must not keep the others from freeing space.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A user waits for a checkpoint.
const TIMEOUT_FOR_USERS: Duration = Duration::from_secs(300);

impl Agent {
    pub(crate) async fn measure_disk_use(
        &self,
        verb: MeasureDiskUse,
        _: &CallContext,
    ) -> Result<Vec<NodeDiskUse>> {
        let mut all = vec![];
        for node in &verb.nodes {
            if let Some(record) = self.registry.find(node)? {
                let sizes = self.sizes(&record).await?.into_iter().filter(|(_, bytes)| *bytes > 0);
                all.extend(sizes.map(|(kind, bytes)| NodeDiskUse {
                    node: node.clone(),
                    kind,
                    bytes,
                }));
            }
        }
        Ok(all)
    }

    async fn sizes(&self, record: &Record) -> Result<[(DiskUseKind, u64); 4]> {
        let plan = &record.plan;
        let root = self.volumes.root_path(&plan.id);
        let asides: Vec<PathBuf> = record.asides.keys().map(|label| root.join(label)).collect();
        let replaced =
            blocking(move || Ok(asides.iter().map(|dir| tree_bytes(dir)).sum::<u64>())).await?;
        let temporary = self.temporary_bytes(plan).await?;
        Ok([
            (DiskUseKind::Log, self.log_bytes(plan)),
            (DiskUseKind::WalBuffer, self.spool_bytes(plan)),
            (DiskUseKind::TemporaryFiles, temporary),
            (DiskUseKind::ReplacedData, replaced),
        ])
    }

    pub(crate) async fn limit_disk_use(
        &self,
        verb: LimitDiskUse,
        _: &CallContext,
    ) -> Result<DiskCleanupReport> {
        self.make_room_to_delete(verb.goal == CleanupLevel::DeleteSpare).await?;
        let mut nodes: Vec<(NodePlan, Vec<WalConsumer>)> = vec![];
        for NodeWalConsumers { node, readers } in verb.nodes {
            nodes.extend(
                self.registry
                    .find(&node)?
                    .filter(|record| record.initialised)
                    .map(|record| (record.plan, readers)),
            );
        }
        nodes.retain(|(plan, _)| !self.is_attached(plan));
        let mut outcomes = vec![];
        if verb.goal == CleanupLevel::Emergency {
            // One after the other and the largest first, so that no more is lost than is necessary.
            nodes.sort_by_cached_key(|(plan, _)| {
                Reverse(self.log_bytes(plan) + self.spool_bytes(plan))
            });
            for (plan, readers) in &nodes {
                outcomes.push(self.trim_spool(plan).await);
                outcomes.push(self.limit_in_time(plan, readers, verb.goal).await);
            }
        } else {
            for some in nodes.chunks(AT_ONCE) {
                let limiting: Vec<_> = some
                    .iter()
                    .map(|(plan, readers)| self.limit_in_time(plan, readers, verb.goal))
                    .collect();
                outcomes.extend(futures::future::join_all(limiting).await);
            }
        }
        let mut limited = DiskCleanupReport::default();
        for outcome in outcomes {
            match outcome {
                Ok(reclaimed) => limited.forced_cleanups.extend(reclaimed),
                Err(e) => limited.failures.push(e),
            }
        }
        // The files of a cancelled query are deleted in a moment, and nothing else has to give way
        // for them.
        if limited
            .forced_cleanups
            .iter()
            .any(|reclaimed| reclaimed.kind == DiskUseKind::TemporaryFiles)
        {
            return Ok(limited);
        }
        for (plan, _) in nodes {
            if self.space_of(&plan.id).await.is_ok_and(DiskSpace::is_almost_full) {
                limited.short_of_space.push(plan.id);
            }
        }
        Ok(limited)
    }

    async fn limit_in_time(
        &self,
        plan: &NodePlan,
        readers: &[WalConsumer],
        goal: CleanupLevel,
    ) -> Result<Option<ForcedCleanup>> {
        let most = if goal == CleanupLevel::DeleteSpare { TIMEOUT_FOR_USERS } else { TIMEOUT };
        let late = || {
            Error::timed_out(format!(
                "{} did not free disk space within {} s",
                plan.name,
                most.as_secs()
            ))
        };
        tokio::time::timeout(most, self.limit_server(plan, readers, goal))
            .await
            .unwrap_or_else(|_| Err(late()))
    }

    async fn limit_server(
        &self,
        plan: &NodePlan,
        readers: &[WalConsumer],
        goal: CleanupLevel,
    ) -> Result<Option<ForcedCleanup>> {
        let Some(limits) = self.disk_limits(plan) else { return Ok(None) };
        let space = self.space_of(&plan.id).await?;
        let is_needless =
            space.total_bytes == 0 || goal == CleanupLevel::Emergency && !space.is_almost_full();
        if is_needless || !self.is_running(&plan.id).await? {
            return Ok(None);
        }
        let node = self.node(plan).await?;
        let temporary_bytes = self.temporary_bytes(plan).await?;
        let should_cancel = goal == CleanupLevel::Routine
            && space.is_almost_full()
            && temporary_bytes > space.min_limit();
        if should_cancel && limits.cancel_spilling_query(&node).await? {
            let message =
                format!("a query on {} that wrote temporary files was cancelled", plan.name);
            return Ok(Some(ForcedCleanup {
                node: plan.id.clone(),
                kind: DiskUseKind::TemporaryFiles,
                sentence: message,
            }));
        }
        let spool = self.spool_of(plan)?;
        let request =
            LimitRequest { space, goal, readers, spool: spool.as_deref(), temporary_bytes };
        let loss = limits.apply_limits(&node, &request).await?;
        Ok(loss.map(|message| ForcedCleanup {
            node: plan.id.clone(),
            kind: DiskUseKind::Log,
            sentence: message,
        }))
    }

    /// The lock of the archive is not taken, as its holder may be waiting for a server that waits
    /// for space.
    async fn trim_spool(&self, plan: &NodePlan) -> Result<Option<ForcedCleanup>> {
        let Some(spool) = self.spool_of(plan)? else { return Ok(None) };
        let space = DiskSpace::from(&self.config.runtime.host_resources(&spool).await?);
        if !space.is_almost_full() {
            return Ok(None);
        }
        let archive = self.wal_archiver(&plan.engine)?;
        let oldest = || {
            Ok::<_, Error>(
                archive
                    .list_segments(&spool, 0, u64::MAX)?
                    .into_iter()
                    .find_map(|piece| piece.range.map(|(from, _)| from)),
            )
        };
        let before = oldest()?;
        trim_segments(archive, &spool, u64::MAX, 0, space.max_size(size_of_entries(&spool, "")))?;
        let message = format!(
            "the oldest WAL in the buffer of point-in-time recovery was deleted. A backup storage that had not received it has a gap; \
             see `mainstay cluster pitr {}`",
            plan.cluster_name
        );
        Ok((oldest()? != before).then(|| ForcedCleanup {
            node: plan.id.clone(),
            kind: DiskUseKind::WalBuffer,
            sentence: message,
        }))
    }

    fn disk_limits(&self, plan: &NodePlan) -> Option<&dyn DiskLimits> {
        self.engine(&plan.engine).ok()?.capabilities().disk_limits
    }

    async fn space_of(&self, node: &NodeId) -> Result<DiskSpace> {
        Ok(DiskSpace::from(
            &self.config.runtime.host_resources(&self.volumes.root_path(node)).await?,
        ))
    }

    /// The cluster's spool, if it is filled from this node.
    fn spool_of(&self, plan: &NodePlan) -> Result<Option<PathBuf>> {
        match self.spools.get(&plan.cluster)?.is_some_and(|spooled| spooled.node == plan.id) {
            true => spool::path(&self.volumes.spools()?, &plan.cluster),
            false => Ok(None),
        }
    }

    fn spool_bytes(&self, plan: &NodePlan) -> u64 {
        self.spool_of(plan).ok().flatten().map_or(0, |spool| size_of_entries(&spool, ""))
    }

    fn log_bytes(&self, plan: &NodePlan) -> u64 {
        self.disk_limits(plan).map_or(0, |limits| limits.wal_bytes(&self.volumes.served(&plan.id)))
    }

    async fn temporary_bytes(&self, plan: &NodePlan) -> Result<u64> {
        let Some(limits) = self.disk_limits(plan) else { return Ok(0) };
        let paths = self.volumes.served(&plan.id);
        let named = limits.temporary_bytes(&paths);
        let Some(pid) = self.config.runtime.inspect(&instance_id(&plan.id)).await?.pid else {
            return Ok(named);
        };
        blocking(move || Ok(named + unnamed_bytes(pid, &paths.run))).await
    }
}

/// The size of the files in `dir` that are deleted, but that the process still has open.
fn unnamed_bytes(pid: i32, dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(dir) = dir.canonicalize() else { return 0 };
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let in_dir = descriptors
        .filter(|descriptor| descriptor.read_link().is_ok_and(|file| file.starts_with(&dir)));
    in_dir
        .filter_map(|descriptor| descriptor.metadata().ok())
        .filter(|file| file.nlink() == 0)
        .map(|file| file.len())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_file_without_a_name_is_measured() {
        let dir = tempfile::tempdir().unwrap();
        let file = tempfile::tempfile_in(dir.path()).unwrap();
        file.set_len(4096).unwrap();
        let pid = i32::try_from(std::process::id()).unwrap();
        assert_eq!(unnamed_bytes(pid, dir.path()), 4096);
        drop(file);
        assert_eq!(unnamed_bytes(pid, dir.path()), 0);
    }
}

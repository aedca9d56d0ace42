//! Measures what nodes store, and keeps their WAL and temporary files within limits that depend on
//! the disk's size.
//!
//! The request's `goal` decides how much is deleted:
//!
//! - `Routine` limits the WAL that no reader needs. On an almost full disk it may cancel a query
//!   that writes temporary files.
//! - `DeleteSpare` is a user's request. It deletes all WAL that no reader needs, and gets more
//!   time.
//! - `Emergency` acts only on an almost full disk. It also deletes WAL that a replica or the
//!   archive still needs, one node after the other.
//!
//! The spool is the directory with a cluster's WAL that is not archived yet. Users know it as the
//! buffer of point-in-time recovery, hence `DiskUseKind::WalBuffer`.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    host::tree::tree_bytes,
    node::registry::{Record, instance_id},
    wal::{
        archive::{TrimLimits, WAL_END, WAL_START, trim_segments},
        spool,
    },
};
use mainstay_drivers::{
    disk_limits::{
        CleanupLevel, DiskLimits, DiskSpace, LimitRequest, WalConsumer, size_of_entries,
    },
    engine::NodePlan,
    files,
};
use mainstay_model::{ActionKind, Error, NodeId, Result, disk::DiskUseKind};
use mainstay_rpc::verbs::{
    DiskCleanupReport, ForcedCleanup, LimitDiskUse, MeasureDiskUse, NodeDiskUse, NodeWalConsumers,
};
use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    time::Duration,
};

/// How many nodes are limited at the same time.
const CONCURRENT_NODES: usize = 16;
/// The time limit for one node, so that a server that hangs does not keep the others from freeing
/// space.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit if a user has requested the cleanup, which may need a checkpoint.
const USER_REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// What a cleanup with this goal may do.
#[derive(Clone, Copy)]
struct CleanupPolicy {
    goal: CleanupLevel,
    may_cancel_queries: bool,
    is_user_request: bool,
    deletes_needed_wal: bool,
}

impl CleanupPolicy {
    fn for_goal(goal: CleanupLevel) -> CleanupPolicy {
        CleanupPolicy {
            goal,
            may_cancel_queries: goal == CleanupLevel::Routine,
            is_user_request: goal == CleanupLevel::DeleteSpare,
            deletes_needed_wal: goal == CleanupLevel::Emergency,
        }
    }
}

impl Agent {
    pub(crate) async fn measure_disk_use(
        &self,
        verb: MeasureDiskUse,
        _: &CallContext,
    ) -> Result<Vec<NodeDiskUse>> {
        let mut uses = vec![];
        for node in &verb.nodes {
            if let Some(record) = self.registry.find(node)? {
                let mut sizes = self.sizes_by_kind(&record).await?.to_vec();
                if verb.with_data {
                    sizes.extend(self.remaining_sizes(&record).await?);
                }
                let sizes = sizes.into_iter().filter(|(_, bytes)| *bytes > 0);
                uses.extend(sizes.map(|(kind, bytes)| NodeDiskUse {
                    node: node.clone(),
                    kind,
                    bytes,
                }));
            }
        }
        Ok(uses)
    }

    async fn sizes_by_kind(&self, record: &Record) -> Result<[(DiskUseKind, u64); 4]> {
        let plan = &record.plan;
        let root = self.volumes.root_path(&plan.id);
        let inactive_dirs: Vec<PathBuf> =
            record.inactive_dirs.keys().map(|label| root.join(label)).collect();
        let replaced =
            blocking(move || Ok(inactive_dirs.iter().map(|dir| tree_bytes(dir)).sum::<u64>()))
                .await?;
        let temporary = self.temporary_bytes(plan).await?;
        Ok([
            (DiskUseKind::Log, self.wal_bytes(plan)),
            (DiskUseKind::WalBuffer, self.spool_bytes(plan)),
            (DiskUseKind::TemporaryFiles, temporary),
            (DiskUseKind::ReplacedData, replaced),
        ])
    }

    /// Measures all of the node's files that [`Self::sizes_by_kind`] leaves out.
    async fn remaining_sizes(&self, record: &Record) -> Result<Vec<(DiskUseKind, u64)>> {
        let paths = self.volumes.node_paths(&record.plan.id);
        let limits = self.disk_limits(&record.plan);
        let mut sizes = limits.map_or(vec![], |limits| limits.internal_bytes(&paths));
        // These files are in the directories `data` and `run`, but have kinds of their own.
        let listed_bytes = sizes.iter().map(|(_, bytes)| bytes).sum::<u64>()
            + limits.map_or(0, |limits| limits.wal_bytes(&paths) + limits.temporary_bytes(&paths));
        let mut known_dirs = vec![paths.data.clone(), paths.run.clone(), paths.log.clone()];
        known_dirs.extend(record.inactive_dirs.keys().map(|label| paths.root.join(label)));
        blocking(move || {
            let data_bytes = tree_bytes(&paths.data) + tree_bytes(&paths.run);
            let entries = files::read_dir(&paths.root).into_iter().flatten().flatten();
            let other_dirs =
                entries.map(|entry| entry.path()).filter(|dir| !known_dirs.contains(dir));
            sizes.extend([
                (DiskUseKind::Data, data_bytes.saturating_sub(listed_bytes)),
                (DiskUseKind::ServerLogs, tree_bytes(&paths.log)),
                (DiskUseKind::WorkingFiles, other_dirs.map(|dir| tree_bytes(&dir)).sum()),
            ]);
            Ok(sizes)
        })
        .await
    }

    /// Frees disk space on the nodes as far as `verb.goal` allows. The report has what was lost,
    /// the nodes that failed, and those whose disk is still almost full.
    pub(crate) async fn limit_disk_use(
        &self,
        verb: LimitDiskUse,
        _: &CallContext,
    ) -> Result<DiskCleanupReport> {
        let mut report = self.clean_up_disk(verb).await?;
        report.forced_cleanups.append(&mut self.unreported_cleanups.lock());
        Ok(report)
    }

    pub(super) async fn clean_up_disk(&self, verb: LimitDiskUse) -> Result<DiskCleanupReport> {
        let policy = CleanupPolicy::for_goal(verb.goal);
        self.make_room_to_delete(policy.is_user_request).await?;
        let mut nodes: Vec<(NodePlan, Vec<WalConsumer>)> = vec![];
        for NodeWalConsumers { node, readers } in verb.nodes {
            let Some(record) = self.registry.find(&node)? else { continue };
            if record.initialised && !self.is_external_cluster(&record.plan) {
                nodes.push((record.plan, readers));
            }
        }
        let mut outcomes = vec![];
        if policy.deletes_needed_wal {
            // The nodes are cleaned one after the other and the largest first, so that no more is
            // lost than is necessary.
            nodes.sort_by_cached_key(|(plan, _)| {
                Reverse(self.wal_bytes(plan) + self.spool_bytes(plan))
            });
            for (plan, readers) in &nodes {
                outcomes.push(self.trim_spool(plan).await);
                outcomes.push(self.limit_with_timeout(plan, readers, policy).await);
            }
        } else {
            for batch in nodes.chunks(CONCURRENT_NODES) {
                let limiting: Vec<_> = batch
                    .iter()
                    .map(|(plan, readers)| self.limit_with_timeout(plan, readers, policy))
                    .collect();
                outcomes.extend(futures::future::join_all(limiting).await);
            }
        }
        let mut report = DiskCleanupReport::default();
        for outcome in outcomes {
            match outcome {
                Ok(cleanup) => report.forced_cleanups.extend(cleanup),
                Err(e) => report.failures.push(e),
            }
        }
        // The files of a cancelled query are deleted in a moment, so nothing else has to be deleted
        // yet.
        if report.forced_cleanups.iter().any(|cleanup| cleanup.kind == DiskUseKind::TemporaryFiles)
        {
            return Ok(report);
        }
        for (plan, _) in nodes {
            if self.disk_space(&plan.id).await.is_ok_and(DiskSpace::is_almost_full) {
                report.short_of_space.push(plan.id);
            }
        }
        Ok(report)
    }

    async fn limit_with_timeout(
        &self,
        plan: &NodePlan,
        readers: &[WalConsumer],
        policy: CleanupPolicy,
    ) -> Result<Option<ForcedCleanup>> {
        let timeout = if policy.is_user_request { USER_REQUEST_TIMEOUT } else { NODE_TIMEOUT };
        let timed_out = || {
            Error::timed_out(format!(
                "{} did not free disk space within {} s",
                plan.name,
                timeout.as_secs()
            ))
        };
        tokio::time::timeout(timeout, self.limit_server(plan, readers, policy))
            .await
            .unwrap_or_else(|_| Err(timed_out()))
    }

    /// Lets a running server cancel a query or delete WAL. Returns what was lost although it was
    /// still needed, or `None` if nothing was.
    async fn limit_server(
        &self,
        plan: &NodePlan,
        readers: &[WalConsumer],
        policy: CleanupPolicy,
    ) -> Result<Option<ForcedCleanup>> {
        let Some(limits) = self.disk_limits(plan) else { return Ok(None) };
        let space = self.disk_space(&plan.id).await?;
        let is_size_unknown = space.total_bytes == 0;
        let is_needless = is_size_unknown || (policy.deletes_needed_wal && !space.is_almost_full());
        if is_needless || !self.is_running(&plan.id).await? {
            return Ok(None);
        }
        let node = self.node(plan).await?;
        let temporary_bytes = self.temporary_bytes(plan).await?;
        let should_cancel = policy.may_cancel_queries
            && space.is_almost_full()
            && temporary_bytes > space.min_limit();
        if should_cancel && limits.cancel_spilling_query(&node).await? {
            let sentence =
                format!("a query on {} that wrote temporary files was cancelled", plan.name);
            return Ok(Some(ForcedCleanup {
                node: plan.id.clone(),
                kind: DiskUseKind::TemporaryFiles,
                sentence,
            }));
        }
        let spool = self.spool_filled_by(plan)?;
        let request = LimitRequest {
            space,
            goal: policy.goal,
            readers,
            spool: spool.as_deref(),
            temporary_bytes,
        };
        let loss = limits.apply_limits(&node, &request).await?;
        Ok(loss.map(|sentence| ForcedCleanup {
            node: plan.id.clone(),
            kind: DiskUseKind::Log,
            sentence,
        }))
    }

    /// Deletes the oldest WAL of the spool if the disk is almost full. The archive's lock is not
    /// taken, as its holder may be waiting for a server that waits for space.
    async fn trim_spool(&self, plan: &NodePlan) -> Result<Option<ForcedCleanup>> {
        let Some(spool) = self.spool_filled_by(plan)? else { return Ok(None) };
        let space = DiskSpace::from(&self.config.runtime.host_resources(&spool).await?);
        if !space.is_almost_full() {
            return Ok(None);
        }
        let archiver = self.wal_archiver(&plan.engine)?;
        let oldest_position = || {
            Ok::<_, Error>(
                archiver
                    .list_segments(&spool, WAL_START, WAL_END)?
                    .into_iter()
                    .find_map(|segment| segment.range.map(|(from, _)| from)),
            )
        };
        let before = oldest_position()?;
        // What the storages have is unknown here, so only the size decides.
        let limits = TrimLimits {
            spool_end: WAL_END,
            archived_until: WAL_START,
            max_bytes: space.max_size(directory_bytes(&spool)),
        };
        trim_segments(archiver, &spool, limits)?;
        let sentence = format!(
            "the oldest WAL in the buffer of point-in-time recovery was deleted. A backup storage that had not received it has a gap; \
             see {}",
            ActionKind::ShowPitr.on(&plan.cluster_name)
        );
        Ok((oldest_position()? != before).then(|| ForcedCleanup {
            node: plan.id.clone(),
            kind: DiskUseKind::WalBuffer,
            sentence,
        }))
    }

    fn disk_limits(&self, plan: &NodePlan) -> Option<&dyn DiskLimits> {
        self.engine(&plan.engine).ok()?.capabilities().disk_limits
    }

    pub(super) async fn disk_space(&self, node: &NodeId) -> Result<DiskSpace> {
        Ok(DiskSpace::from(
            &self.config.runtime.host_resources(&self.volumes.root_path(node)).await?,
        ))
    }

    /// Returns the cluster's spool, if it is filled from this node.
    fn spool_filled_by(&self, plan: &NodePlan) -> Result<Option<PathBuf>> {
        match self
            .spools
            .get(&plan.cluster)?
            .is_some_and(|spooled| spooled.node.as_ref() == Some(&plan.id))
        {
            true => spool::path(&self.volumes.spools()?, &plan.cluster),
            false => Ok(None),
        }
    }

    fn spool_bytes(&self, plan: &NodePlan) -> u64 {
        self.spool_filled_by(plan).ok().flatten().map_or(0, |spool| directory_bytes(&spool))
    }

    fn wal_bytes(&self, plan: &NodePlan) -> u64 {
        self.disk_limits(plan)
            .map_or(0, |limits| limits.wal_bytes(&self.volumes.node_paths(&plan.id)))
    }

    /// Returns the size of the node's temporary files, including those that the server has deleted
    /// but keeps open.
    async fn temporary_bytes(&self, plan: &NodePlan) -> Result<u64> {
        let Some(limits) = self.disk_limits(plan) else { return Ok(0) };
        let paths = self.volumes.node_paths(&plan.id);
        let named = limits.temporary_bytes(&paths);
        let Some(pid) = self.config.runtime.inspect(&instance_id(&plan.id)).await?.pid else {
            return Ok(named);
        };
        blocking(move || Ok(named + deleted_open_bytes(pid, &paths.run))).await
    }
}

fn directory_bytes(dir: &Path) -> u64 {
    let any_name = "";
    size_of_entries(dir, any_name)
}

/// Returns the size of the files in `dir` that are deleted, but that the process still has open.
fn deleted_open_bytes(pid: i32, dir: &Path) -> u64 {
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
        assert_eq!(deleted_open_bytes(pid, dir.path()), 4096);
        drop(file);
        assert_eq!(deleted_open_bytes(pid, dir.path()), 0);
    }
}

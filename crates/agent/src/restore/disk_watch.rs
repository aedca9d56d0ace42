//! Keeps restores from filling the disk. How much a replay or a script writes is not known
//! beforehand, so the free space is checked before a download, and watched until the work ends.

use crate::{agent::Agent, node::registry::DesiredRunState};
use mainstay_drivers::{disk_limits::DiskSpace, files, progress::Progress};
use mainstay_model::{Error, ErrorCode, ErrorKind, NodeId, Result};
use mainstay_rpc::verbs::{OVERWRITE_LABEL, StageRestore};
use std::{path::PathBuf, time::Duration};
use tokio::time::{sleep, timeout};

/// The space that Mainstay needs to record a failure. The plan of a delta restore leaves twice as
/// much.
const MIN_FREE_BYTES: u64 = 32 << 20;
/// The disk is checked again before a writer of this speed could reach the limit.
const FASTEST_BYTES_PER_MS: u64 = 4 << 20;
const MIN_PAUSE_MS: u64 = 20;
const MAX_PAUSE_MS: u64 = 500;
/// How long cancelled work may take to end. Some tools of engines end only when they are dropped.
const CANCEL_TIMEOUT: Duration = Duration::from_millis(300);
/// The control plane gives this port to a node that exists only to read a backup.
const TEMPORARY_NODE_PORT: u16 = 1;
/// The size of a new server without data, with some room for definitions.
const SCRATCH_BYTES: u64 = 256 << 20;

/// The purpose of the restored data, which decides how much of the disk it may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RestorePurpose {
    /// A restore test or a rehearsal. The agent of a rehearsal does not know the nodes that share
    /// its disk, so the margin is always kept.
    Test,
    /// A new cluster, a copy, an extract or an opened backup.
    Additional,
    /// The data replaces that of its own cluster, and may be the only way to get the cluster back.
    Replacement,
    /// The old data is overwritten, so a stopped restore leaves the node without any data.
    Overwrite,
}

impl RestorePurpose {
    pub(super) fn of_restore(verb: &StageRestore) -> RestorePurpose {
        if verb.restore_test.is_some() {
            RestorePurpose::Test
        } else if verb.label == OVERWRITE_LABEL {
            RestorePurpose::Overwrite
        } else if verb.repository.cluster == verb.plan.cluster
            && verb.plan.port != TEMPORARY_NODE_PORT
        {
            RestorePurpose::Replacement
        } else {
            RestorePurpose::Additional
        }
    }

    /// Returns the bytes that must stay free, for work that begins with this `space`.
    fn min_free_bytes(self, space: DiskSpace, has_running_nodes: bool) -> u64 {
        // The margin is the free space that running databases need. The limit is above it, as the
        // work continues for a moment after the limit is reached.
        let above_margin = space.margin() + space.margin() / 4;
        // A disk that is almost full already must not rule out a recovery.
        let quarter_of_free = space.free_bytes / 4;
        match self {
            RestorePurpose::Test => above_margin,
            RestorePurpose::Additional if has_running_nodes => above_margin,
            RestorePurpose::Replacement if has_running_nodes => {
                quarter_of_free.min(space.margin() / 2)
            }
            _ => quarter_of_free.min(MIN_FREE_BYTES),
        }
    }
}

/// The limit for one piece of work.
struct DiskLimit {
    purpose: RestorePurpose,
    dir: PathBuf,
    min_free_bytes: u64,
}

impl DiskLimit {
    fn error(&self, free: u64) -> Error {
        let result = match self.purpose {
            RestorePurpose::Test => {
                "the data could not be checked, as there is no space for the test"
            }
            _ => "the work was stopped, as there is no space for it",
        };
        let message = format!(
            "{result}: {} had only {} ({free} bytes) free, and {} must stay free; free space there or enlarge the disk, and try again",
            self.dir.display(),
            mib(free),
            mib(self.min_free_bytes)
        );
        Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, message)
    }
}

impl Agent {
    /// Fails unless the files and the WAL fit. A tenth of the files' size or the space that must
    /// stay free has to remain, whichever is more.
    pub(super) async fn require_space(
        &self,
        verb: &StageRestore,
        bytes: u64,
        wal_bytes: u64,
    ) -> Result<()> {
        let (limit, free) =
            self.disk_limit(&verb.plan.id, RestorePurpose::of_restore(verb)).await?;
        let spare = limit.min_free_bytes.max(bytes / 10);
        let needed = bytes.saturating_add(wal_bytes).saturating_add(spare);
        if free >= needed {
            return Ok(());
        }
        let message = format!(
            "restoring next to the current data needs {} ({needed} bytes), of which {} stay free, but {} has only {} ({free} bytes) free; free {} there",
            mib(needed),
            mib(spare),
            limit.dir.display(),
            mib(free),
            mib(needed - free)
        );
        Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, message))
    }

    /// Fails unless a scratch server fits next to the node's data.
    pub(super) async fn require_space_for_scratch(&self, node: &NodeId) -> Result<()> {
        let (limit, free) = self.disk_limit(node, RestorePurpose::Additional).await?;
        let needed = limit.min_free_bytes.saturating_add(SCRATCH_BYTES);
        if free >= needed {
            return Ok(());
        }
        let message = format!(
            "a scratch server needs {} of free space, but {} has only {}",
            mib(needed),
            limit.dir.display(),
            mib(free)
        );
        Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, message))
    }

    /// Runs `work`, and stops it and the node's isolated instances when too little space is left.
    /// The caller deletes the files.
    pub(super) async fn watch_disk<T>(
        &self,
        node: &NodeId,
        purpose: RestorePurpose,
        progress: &Progress,
        mut work: impl Future<Output = Result<T>> + Unpin,
    ) -> Result<T> {
        let (limit, free) = self.disk_limit(node, purpose).await?;
        let free = tokio::select! {
            biased;
            result = &mut work => return self.attribute_to_disk(&limit, result).await,
            free = self.wait_until_low(&limit, free) => free,
        };
        progress.cancel();
        // The work may hold a lock that the stop needs, so both are awaited together.
        let _ =
            tokio::join!(timeout(CANCEL_TIMEOUT, work), self.end_isolated_instances(Some(node)));
        // The work may have started an instance meanwhile.
        if let Err(e) = self.end_isolated_instances(Some(node)).await {
            tracing::warn!(%node, "an instance that fills the disk could not be stopped: {e}");
        }
        Err(limit.error(free))
    }

    /// Returns the limit, and the bytes that are free now.
    async fn disk_limit(&self, node: &NodeId, purpose: RestorePurpose) -> Result<(DiskLimit, u64)> {
        let root = self.volumes.root_path(node);
        let dir = if files::is_dir(&root) { root } else { self.config.data_dir.clone() };
        let space = DiskSpace::from(&self.config.runtime.host_resources(&dir).await?);
        let has_running_nodes = self
            .registry
            .all()
            .iter()
            .any(|record| record.initialised && record.wanted == DesiredRunState::Running);
        let min_free_bytes = purpose.min_free_bytes(space, has_running_nodes);
        Ok((DiskLimit { purpose, dir, min_free_bytes }, space.free_bytes))
    }

    /// Waits until the free bytes are below the limit, and returns them.
    async fn wait_until_low(&self, limit: &DiskLimit, mut free: u64) -> u64 {
        loop {
            let pause_ms = free.saturating_sub(limit.min_free_bytes) / FASTEST_BYTES_PER_MS;
            sleep(Duration::from_millis(pause_ms.clamp(MIN_PAUSE_MS, MAX_PAUSE_MS))).await;
            let Ok(host) = self.config.runtime.host_resources(&limit.dir).await else { continue };
            free = host.disk_free_bytes;
            if free < limit.min_free_bytes {
                return free;
            }
        }
    }

    /// Replaces an error by a lack of space if the disk is below the limit. An engine that ran out
    /// of space between two checks fails just as it does with damaged data.
    async fn attribute_to_disk<T>(&self, limit: &DiskLimit, result: Result<T>) -> Result<T> {
        let failure = match result {
            Err(e) if e.kind != ErrorKind::NoSpace && e.code != ErrorCode::Cancelled => e,
            result => return result,
        };
        match self.config.runtime.host_resources(&limit.dir).await {
            Ok(host) if host.disk_free_bytes < limit.min_free_bytes => {
                Err(limit.error(host.disk_free_bytes).with_internal_detail(failure))
            }
            _ => Err(failure),
        }
    }
}

pub(super) fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / (1 << 20) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recovery_or_an_idle_host_may_use_the_margin() {
        // The margin of this disk is 2048 MiB.
        for (purpose, has_running_nodes, free, kept) in [
            (RestorePurpose::Test, false, 9000, 2560),
            (RestorePurpose::Test, true, 10, 2560),
            (RestorePurpose::Additional, true, 9000, 2560),
            (RestorePurpose::Additional, false, 9000, 32),
            (RestorePurpose::Replacement, true, 9000, 1024),
            (RestorePurpose::Replacement, true, 100, 25),
            (RestorePurpose::Replacement, false, 9000, 32),
            (RestorePurpose::Overwrite, true, 9000, 32),
            (RestorePurpose::Overwrite, true, 0, 0),
        ] {
            let space = DiskSpace { total_bytes: 100 << 30, free_bytes: free << 20 };
            assert_eq!(
                purpose.min_free_bytes(space, has_running_nodes) >> 20,
                kept,
                "{purpose:?} {has_running_nodes} {free}"
            );
        }
    }
}

//! Lowers `max_slot_wal_keep_size` and `temp_file_limit` to what the disk has room for. The server
//! enforces them itself, also while Mainstay is stopped. A value that a user has chosen stays in
//! force.

use crate::{
    Postgres,
    cells::first_column,
    config::{disk_limits_file, with_disk_limits},
    configure::{differs_on_disk, reload},
    connect::{Session, connect_admin, sql},
    parameters::DISK_DEFAULTS,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_limits::{CleanupLevel, DiskLimits, LimitRequest, round_down_to_step, size_of_entries},
    engine::{Node, NodePaths},
    files,
};
use mainstay_engine_support::private_file;
use mainstay_model::{
    ActionKind, Error, ErrorCode,
    amount::{format_size, parse_size},
};
use std::path::PathBuf;

const SLOT_LIMIT: &str = "max_slot_wal_keep_size";
const SEGMENT_BYTES: u64 = 16 << 20;
/// The lowest `max_slot_wal_keep_size`. With less, a slot could be lost although its consumer keeps
/// up.
const MIN_SLOT_LIMIT: u64 = 4 * SEGMENT_BYTES;
/// The name of the directory of temporary files. Each file's name begins with it too, followed by
/// the process ID.
const TEMP_PREFIX: &str = "pgsql_tmp";

#[async_trait]
impl DiskLimits for Postgres {
    fn wal_bytes(&self, paths: &NodePaths) -> u64 {
        size_of_entries(&paths.data.join("pg_wal"), "")
    }

    fn temporary_bytes(&self, paths: &NodePaths) -> u64 {
        size_of_entries(&temporary_dir(paths), TEMP_PREFIX)
    }

    /// Writes and reloads the limits that fit the free space. If the goal is to free space, it also
    /// makes a checkpoint. Returns a message that names the slots beyond a lowered limit.
    async fn apply_limits(
        &self,
        node: &Node,
        request: &LimitRequest<'_>,
    ) -> Result<Option<String>> {
        const SLOTS_BEYOND_LIMIT: &str = "SELECT slot_name::text FROM pg_replication_slots WHERE wal_status = 'lost' OR safe_wal_size < 0 ORDER BY 1";
        let slot_limit = round_down_to_step(request.space.max_size(self.wal_bytes(&node.paths)))
            .max(MIN_SLOT_LIMIT);
        let lowered = lowered_limits(
            slot_limit,
            request.space.temporary_files_limit(request.temporary_bytes),
        );
        let content = lowered.iter().fold(String::new(), |lines, (name, bytes)| {
            format!("{lines}{name} = '{}'\n", format_size(*bytes))
        });
        let mut changed = Vec::from_iter(with_disk_limits(node).await?);
        changed.extend(Some(private_file(disk_limits_file(node), content)).filter(differs_on_disk));
        let session = connect_admin(node).await?;
        if !changed.is_empty() {
            node.put_files(changed).await?;
            reload(&session).await?;
        }
        // Slots are reported only if this limit is in force, and not one that the user has chosen.
        let mut slots: Vec<String> = vec![];
        if lowered.iter().any(|(name, _)| *name == SLOT_LIMIT)
            && !node.plan.settings.contains_key(SLOT_LIMIT)
        {
            let rows = session
                .query(SLOTS_BEYOND_LIMIT, &[])
                .await
                .map_err(sql("reading the replication slots"))?;
            slots = first_column(&rows)?;
        }
        if request.goal == CleanupLevel::DeleteSpare {
            require_no_slots_at_risk(&session, node).await?;
        }
        // Only a checkpoint deletes WAL. Without space for its own WAL it would stop the server.
        let needs_checkpoint = request.goal == CleanupLevel::DeleteSpare
            || request.goal == CleanupLevel::Emergency && !slots.is_empty();
        if needs_checkpoint && request.space.free_bytes >= SEGMENT_BYTES {
            session.batch_execute("CHECKPOINT").await.map_err(sql("making a checkpoint"))?;
        }
        Ok((!slots.is_empty()).then(|| {
            let resync = ActionKind::Resync.on(&node.plan.cluster_name);
            format!(
                "these replication slots of {} need more WAL than the disk has room for, and lose \
                 it at a checkpoint: {}. A replica then needs {resync}, the WAL archive has a \
                 gap, and a consumer of changes needs a new snapshot",
                node.plan.name,
                slots.join(", ")
            )
        }))
    }

    /// Cancels the query of the process that has the most bytes in temporary files.
    async fn cancel_spilling_query(&self, node: &Node) -> Result<bool> {
        // A parallel worker is cancelled through its leader.
        const CANCEL: &str = "SELECT pg_cancel_backend(coalesce(leader_pid, pid)) FROM pg_stat_activity WHERE pid = $1 AND state = 'active'";
        let dir = temporary_dir(&node.paths);
        let mut writers: Vec<i32> = files::read_dir(&dir)?
            .flatten()
            .filter_map(|file| writer_pid(file.file_name().to_str()?))
            .collect();
        writers.sort_unstable();
        writers.dedup();
        let Some(pid) = writers
            .into_iter()
            .max_by_key(|pid| size_of_entries(&dir, &format!("{TEMP_PREFIX}{pid}.")))
        else {
            return Ok(false);
        };
        let session = connect_admin(node).await?;
        Ok(session.query_opt(CANCEL, &[&pid]).await.map_err(sql("cancelling a query"))?.is_some())
    }
}

/// Fails if a checkpoint would invalidate a slot. Until the next checkpoint, a slot beyond its
/// limit can still be saved.
async fn require_no_slots_at_risk(session: &Session, node: &Node) -> Result<()> {
    // Version 17 can still call such a slot `reserved`.
    const AT_RISK: &str = "SELECT slot_name::text FROM pg_replication_slots WHERE wal_status = 'unreserved' OR safe_wal_size < 0 ORDER BY 1";
    let rows = session.query(AT_RISK, &[]).await.map_err(sql("reading the replication slots"))?;
    let slots: Vec<String> = first_column(&rows)?;
    if slots.is_empty() {
        return Ok(());
    }
    let message = format!(
        "freeing the WAL of {} would lose these replication slots, which hold back more than {SLOT_LIMIT}: {}. Start their consumers, \
         raise that setting, or delete them",
        node.plan.name,
        slots.join(", ")
    );
    Err(Error::conflict(ErrorCode::TooMuchRetained, message))
}

fn temporary_dir(paths: &NodePaths) -> PathBuf {
    paths.data.join("base").join(TEMP_PREFIX)
}

/// Returns the ID of the process that created the temporary file with this name.
fn writer_pid(name: &str) -> Option<i32> {
    name.strip_prefix(TEMP_PREFIX)?.split('.').next()?.parse().ok()
}

/// Returns the limits that are below their defaults, in bytes.
fn lowered_limits(slot_limit: u64, temp_file_limit: u64) -> Vec<(&'static str, u64)> {
    let lowered = |(name, default): (&'static str, &str)| {
        let bytes = if name == SLOT_LIMIT { slot_limit } else { temp_file_limit };
        (bytes < parse_size(default)?).then_some((name, bytes))
    };
    DISK_DEFAULTS.into_iter().filter_map(lowered).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_only_lowered() {
        assert_eq!(
            lowered_limits(1 << 30, 1 << 29),
            [(SLOT_LIMIT, 1 << 30), ("temp_file_limit", 1 << 29)]
        );
        assert_eq!(lowered_limits(1 << 36, 1 << 35), [("temp_file_limit", 1 << 35)]);
        assert!(lowered_limits(1 << 43, 1 << 42).is_empty());
    }

    #[test]
    fn a_temporary_file_names_its_process() {
        assert_eq!(
            ["pgsql_tmp2261.0", "pgsql_tmp77.3.fileset", "other"].map(writer_pid),
            [Some(2261), Some(77), None]
        );
    }
}

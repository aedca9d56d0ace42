//! Implements `Backups` for MariaDB: restores a `mariadb-backup` stream into a data directory, and
//! checks the restored server. The module `capture` makes the stream.

use crate::{
    MariaDb,
    capture::{LAST_FILE_NAMES, STREAM_FILE, capture},
    config::isolated_files,
    connect::{Session, admin_session},
    counts, defaults, events,
    names::{ADMIN, USER},
    parameters::lower_case,
    replicate::{BACKUP_INFO_FILES, prepare_copy},
    restore_checks::{check_all_tables, reports_damage},
    role::{self, Role},
    unpack::UnpackProcess,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    delta::DeltaMethod,
    engine::{
        AccountManager, Backups, FailoverControl, Node, NodePlan, ReplicaSeeding, RestoreHooks,
        TargetCluster,
    },
    files,
    progress::Progress,
    storage::{FileSink, SnapshotSource},
};
use mainstay_engine_support::{chown_to_node_user, remove_file, version_key};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    node::WalPosition,
    text::pluralize,
};
use parking_lot::Mutex;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::runtime::Handle;

#[async_trait]
impl Backups for MariaDb {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(node, None, progress).await
    }

    /// Shortens nothing. A replica does not know which events were disabled on purpose, so the
    /// primary lists them in a table, and the replica must have that list before its backup.
    async fn shorten_replica_backup(&self, primary: &Node) -> Result<Option<WalPosition>> {
        events::record_disabled(primary).await?;
        self.position(primary).await.map(Some)
    }

    fn check_restore_target(
        &self,
        metadata: &BackupMetadata,
        target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        lower_case::require_same(metadata, target.settings).map(|()| vec![])
    }

    async fn check_compatible(&self, node: &Node, metadata: &BackupMetadata) -> Result<()> {
        require_same_series(node, metadata)
    }

    fn delta_method(&self) -> Option<DeltaMethod> {
        Some(DeltaMethod::Replace)
    }

    fn begin_restore(&self, node: &Node) -> Option<Arc<dyn RestoreHooks>> {
        Some(Arc::new(StreamedRestore::new(node)))
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        StreamedRestore::new(node).prepare_restore(metadata).await
    }

    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        self.ensure(node).await?;
        defaults::apply_or_warn(node).await;
        let mut session = admin_session(node).await?.with_long_timeout();
        // The data may have the replication position of an earlier primary.
        session.run("forgetting replication", "DELETE FROM mysql.gtid_slave_pos").await?;
        events::enable_replicated(&mut session).await?;
        let mut checks = vec![
            check_started(&mut session).await?,
            check_table_counts(&mut session, metadata).await?,
        ];
        checks.extend(crate::event_owners::check_restored(node, &mut session).await?);
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        check_all_tables(node).await
    }

    /// Galera seeds new nodes by its own state transfer.
    fn replica_seeding(&self, plan: &NodePlan) -> Option<&dyn ReplicaSeeding> {
        plan.peers.is_none().then_some(self)
    }

    fn is_damage_report(&self, line: &str) -> bool {
        reports_damage(line)
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        let data = &node.paths.data;
        for file in BACKUP_INFO_FILES.iter().map(|name| data.join(name)).chain(isolated_files(node))
        {
            remove_file(&file).await?;
        }
        role::write(node, data, &Role::Primary).await.map(drop)
    }

    fn download_file(&self) -> Option<&'static str> {
        Some(STREAM_FILE)
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        (captured == Path::new(STREAM_FILE)).then(|| STREAM_FILE.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!("# MariaDB {version} or a later {}; DIR is the folder to which {STREAM_FILE} was restored", series(version)),
            format!("mbstream -x -C DIR < DIR/{STREAM_FILE}"),
            "mariadb-backup --prepare --target-dir=DIR".into(),
            "chown -R mysql: DIR".into(),
            "# mysql must be able to enter DIR and every folder above it.".into(),
            "runuser -u mysql -- mariadbd --no-defaults --datadir=DIR --socket=DIR/restored.sock --bind-address=127.0.0.1".into(),
            lower_case::MANUAL_STEP.into(),
            format!("# Accounts keep their old passwords; {ADMIN} is Mainstay's own. Add --skip-grant-tables to log in without one."),
            format!("# The final backup of a deleted cluster has {USER} locked. To unlock it, add --skip-grant-tables and run"),
            format!("# FLUSH PRIVILEGES; ALTER USER {USER} ACCOUNT UNLOCK;"),
        ]
    }
}

/// Turns `11.8.9` into `11.8`. The tools of one release series cannot read the backups of another.
pub(super) fn series(version: &str) -> String {
    version.split('.').take(2).collect::<Vec<_>>().join(".")
}

/// Fails unless the node runs the backup's release series, in the same or a later version.
pub(super) fn require_same_series(node: &Node, metadata: &BackupMetadata) -> Result<()> {
    let backup_version = &metadata.engine_version;
    let node_version = &node.installed.version;
    if series(backup_version) == series(node_version)
        && version_key(backup_version) <= version_key(node_version)
    {
        return Ok(());
    }
    let message = format!(
        "the backup was made by version {backup_version}, but this node runs {node_version}"
    );
    Err(Error::conflict(
        ErrorCode::VersionMismatch,
        format!("{message}; install {backup_version} or a later {}", series(backup_version)),
    ))
}

/// Unpacks the stream as it comes, without writing it to the disk first.
struct StreamedRestore {
    node: Node,
    handle: Handle,
    /// The `mbstream` process that `wrap_file` has started. If there is none, `prepare_restore`
    /// unpacks the stream from its file.
    unpacking: Mutex<Option<UnpackProcess>>,
}

impl StreamedRestore {
    fn new(node: &Node) -> StreamedRestore {
        StreamedRestore {
            node: node.clone(),
            handle: Handle::current(),
            unpacking: Mutex::default(),
        }
    }
}

#[async_trait]
impl RestoreHooks for StreamedRestore {
    /// Sends the stream, which is the backup's only file, to `mbstream`.
    fn wrap_file(&self, _: &Path, out: Box<dyn FileSink>) -> io::Result<Box<dyn FileSink>> {
        // If `mbstream` does not start, the stream is written to its file. `prepare_restore` then
        // tries again, and reports the error.
        let Ok((unpacking, writer)) = UnpackProcess::start(&self.node, &self.handle) else {
            return Ok(out);
        };
        *self.unpacking.lock() = Some(unpacking);
        Ok(Box::new(writer))
    }

    async fn prepare_restore(&self, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let node = &self.node;
        let data = &self.node.paths.data;
        require_same_series(node, metadata)?;
        let started = self.unpacking.lock().take();
        let unpacking = match started {
            Some(unpacking) => unpacking,
            None => {
                chown_to_node_user(node, data).await?;
                UnpackProcess::start_from_file(node).await?
            }
        };
        unpacking.finish(node).await?;
        if !LAST_FILE_NAMES.iter().any(|name| files::is_file(data.join(name))) {
            return Err(Error::integrity(format!(
                "the backup in {} has no end, so it is not complete",
                data.display()
            )));
        }
        prepare_copy(node, data).await?;
        lower_case::mark_restored(node, metadata).await?;
        Ok(vec![Check::new("stream", true, "all checksums fit, and the log was applied")])
    }

    async fn finish_restore(&self) -> Result<()> {
        MariaDb.finish_restore(&self.node).await
    }
}

async fn check_started(session: &mut Session) -> Result<Check> {
    let version = session.scalar("reading its version", "SELECT VERSION()").await?;
    Ok(Check::new(
        "started",
        true,
        format!("MariaDB {version} started and its accounts are set up"),
    ))
}

/// Compares the number of tables in each database with that in the backup's metadata.
pub(super) async fn check_table_counts(
    session: &mut Session,
    metadata: &BackupMetadata,
) -> Result<Check> {
    let counted = counts::count_tables(session).await?;
    let differs = |(name, wanted): (&String, &u64)| {
        let found = counted.get(name).copied().unwrap_or(0);
        (found != *wanted).then(|| format!("{name}: {wanted} in the backup, {found} now"))
    };
    let differences: Vec<_> = metadata.exact.iter().filter_map(differs).collect();
    let detail = if differences.is_empty() {
        pluralize(counted.values().sum::<u64>(), "table")
    } else {
        differences.join("; ")
    };
    Ok(Check::new("table_counts", differences.is_empty(), detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_two_numbers() {
        assert_eq!((series("11.8.9"), series("10.11.18")), ("11.8".into(), "10.11".into()));
    }
}

//! Restores the files of a clone into a data directory. The server recovers the clone on its first
//! start.

use super::{
    MySql,
    accounts::admin_statements,
    binary_log::{BINLOG_DIR, replay},
    capture::{capture, restored_path},
    checksums::{CHECKSUM_LIST, verify_files},
    failover::DISABLED_ON_REPLICA,
    role,
};
use crate::{
    config::isolated_files,
    connect::admin_session,
    defaults, events,
    names::{ADMIN, USER},
    parameters::lower_case,
    restore::{check_table_counts, require_same_series, series},
    restore_checks::{check_all_tables, reports_damage},
    role::Role,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    delta::DeltaMethod,
    engine::{
        AccountManager, Backups, FailoverControl, Node, NodePlan, ReplicaSeeding, RestoreHooks,
        TargetCluster,
    },
    progress::Progress,
    storage::{FileSink, SnapshotSource},
};
use mainstay_engine_support::{
    chown_to_node_user, remove_dir, remove_file, restore_checksums::WrittenFiles,
};
use mainstay_model::{
    backup::{BackupMetadata, Check},
    node::WalPosition,
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

#[async_trait]
impl Backups for MySql {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(node, None, progress).await
    }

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
        Some(DeltaMethod::Compare)
    }

    fn begin_restore(&self, node: &Node) -> Option<Arc<dyn RestoreHooks>> {
        Some(Arc::new(ChecksummedRestore::new(node)))
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        ChecksummedRestore::new(node).prepare_restore(metadata).await
    }

    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let mut session = admin_session(node).await?;
        defaults::apply_or_warn(node).await;
        replay(node).await?;
        // The log may have changed the password of this session.
        session.run_all("setting up its accounts", &admin_statements(node)).await?;
        // The data may have the replication settings of an earlier primary.
        session.run("forgetting replication", "RESET REPLICA ALL").await?;
        self.ensure(node).await?;
        events::enable_selected(&mut session, DISABLED_ON_REPLICA).await?;
        let version = session.scalar("reading its version", "SELECT VERSION()").await?;
        let started = Check::new(
            "started",
            true,
            format!("MySQL {version} started and its accounts are set up"),
        );
        let mut checks = vec![started, check_table_counts(&mut session, metadata).await?];
        checks.extend(crate::event_owners::check_restored(node, &mut session).await?);
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        check_all_tables(node).await
    }

    fn replica_seeding(&self, _plan: &NodePlan) -> Option<&dyn ReplicaSeeding> {
        Some(self)
    }

    fn is_damage_report(&self, line: &str) -> bool {
        reports_damage(line)
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        let data = &node.paths.data;
        remove_dir(&data.join(BINLOG_DIR)).await?;
        for file in std::iter::once(data.join(CHECKSUM_LIST)).chain(isolated_files(node)) {
            remove_file(&file).await?;
        }
        role::write_role(node, data, &Role::Primary).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        restored_path(captured).map(Path::to_owned)
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!("# MySQL {version} or a later {}; DIR is the folder to which the backup was restored", series(version)),
            "chown -R mysql: DIR".into(),
            "# mysql must be able to enter DIR and every folder above it.".into(),
            "runuser -u mysql -- mysqld --no-defaults --datadir=DIR/data --socket=DIR/data/restored.sock --bind-address=127.0.0.1 \
             --mysqlx=OFF --secure-file-priv=NULL"
                .into(),
            format!("# In a group backup, DIR/late/{BINLOG_DIR} has the last changes. Apply them with mysqlbinlog FILES | mysql, after"),
            "# starting the server with --gtid-mode=ON --enforce-gtid-consistency=ON as well.".into(),
            lower_case::MANUAL_STEP.into(),
            format!("# Accounts keep their old passwords; {ADMIN} is Mainstay's own. Add --skip-grant-tables to log in without one."),
            format!("# The final backup of a deleted cluster has {USER} locked. To unlock it, add --skip-grant-tables and run"),
            format!("# FLUSH PRIVILEGES; ALTER USER {USER} ACCOUNT UNLOCK;"),
        ]
    }
}

/// Takes the checksums of the files while they are written.
struct ChecksummedRestore {
    node: Node,
    files: WrittenFiles,
}

impl ChecksummedRestore {
    fn new(node: &Node) -> ChecksummedRestore {
        ChecksummedRestore { node: node.clone(), files: WrittenFiles::default() }
    }
}

#[async_trait]
impl RestoreHooks for ChecksummedRestore {
    fn wrap_file(&self, path: &Path, out: Box<dyn FileSink>) -> io::Result<Box<dyn FileSink>> {
        Ok(self.files.watch(path, out))
    }

    async fn prepare_restore(&self, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_same_series(&self.node, metadata)?;
        let data = self.node.paths.data.clone();
        let files = self.files.clone();
        chown_to_node_user(&self.node, &data).await?;
        let compared = tokio::task::spawn_blocking(move || verify_files(&data, &files)).await;
        let check = compared.map_err(mainstay_model::Error::internal)??;
        lower_case::mark_restored(&self.node, metadata).await?;
        Ok(vec![check])
    }

    async fn finish_restore(&self) -> Result<()> {
        MySql.finish_restore(&self.node).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn captured_files_come_back_to_one_directory() {
        for (captured, expected) in [
            ("data/shop/a.ibd", Some("shop/a.ibd")),
            ("late/mainstay-files", Some(CHECKSUM_LIST)),
            ("late/binary-log", Some(BINLOG_DIR)),
            ("data", None),
            ("late", None),
            ("mainstay.json", None),
        ] {
            assert_eq!(
                MySql.restored_path(Path::new(captured)),
                expected.map(PathBuf::from),
                "{captured}"
            );
        }
    }
}

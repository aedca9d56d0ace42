//! Restores the files of a clone into a data directory. The server recovers the clone on its first
//! start.

use super::{
    MySql,
    accounts::administrator,
    binary_log::{DIRECTORY, replay},
    capture::{capture, restored},
    failover::ASLEEP,
    role,
    sums::{LIST, compare},
};
use crate::{
    config::isolated_files,
    connect::admin,
    defaults, events,
    names::{ADMIN, USER},
    restore::{same_series, series, table_counts},
    restore_checks::{is_alarm, read_all},
    role::Role,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    delta::DeltaMethod,
    engine::{AccountManager, Backups, Node, NodePlan, ReplicaSeeding, RestoreHooks},
    progress::Progress,
    storage::{FileSink, SnapshotSource},
};
use mainstay_engine_support::{give_to, remove_dir, remove_file, restore_checksums::WrittenFiles};
use mainstay_model::backup::{BackupMetadata, Check};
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

    async fn check_compatible(&self, node: &Node, facts: &BackupMetadata) -> Result<()> {
        same_series(node, facts)
    }

    fn delta_method(&self) -> Option<DeltaMethod> {
        Some(DeltaMethod::Compare)
    }

    fn begin_restore(&self, node: &Node) -> Option<Arc<dyn RestoreHooks>> {
        Some(Arc::new(SummedRestore::new(node)))
    }

    async fn prepare_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        SummedRestore::new(node).prepare_restore(facts).await
    }

    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        let mut session = admin(node).await?;
        defaults::try_to_ensure(node).await;
        replay(node).await?;
        // The log may have changed the password of this session.
        session.run_all("setting up its accounts", &administrator(node)).await?;
        // The data may have the replication settings of an earlier primary.
        session.run("forgetting replication", "RESET REPLICA ALL").await?;
        self.ensure(node).await?;
        events::wake_all(&mut session, ASLEEP).await?;
        let version = session.one("reading its version", "SELECT VERSION()").await?;
        let started = Check::new(
            "started",
            true,
            format!("MySQL {version} started and its accounts are set up"),
        );
        Ok(vec![started, table_counts(&mut session, facts).await?])
    }

    async fn run_test_checks(&self, node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        read_all(node).await
    }

    fn replica_seeding(&self, _plan: &NodePlan) -> Option<&dyn ReplicaSeeding> {
        Some(self)
    }

    fn is_damage_report(&self, line: &str) -> bool {
        is_alarm(line)
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        let data = &node.paths.data;
        remove_dir(&data.join(DIRECTORY)).await?;
        for file in std::iter::once(data.join(LIST)).chain(isolated_files(node)) {
            remove_file(&file).await?;
        }
        role::settle(node, data, &Role::Primary).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        restored(captured).map(Path::to_owned)
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!("# MySQL {version} or a later {}; DIR is the folder to which the backup was restored", series(version)),
            "chown -R mysql: DIR".into(),
            "# mysql must be able to enter DIR and every folder above it.".into(),
            "runuser -u mysql -- mysqld --no-defaults --datadir=DIR/data --socket=DIR/data/restored.sock --bind-address=127.0.0.1 \
             --mysqlx=OFF --secure-file-priv=NULL"
                .into(),
            format!("# In a group backup, DIR/late/{DIRECTORY} has the last changes. Apply them with mysqlbinlog FILES | mysql, after"),
            "# starting the server with --gtid-mode=ON --enforce-gtid-consistency=ON as well.".into(),
            format!("# Accounts keep their old passwords; {ADMIN} is Mainstay's own. Add --skip-grant-tables to log in without one."),
            format!("# The final backup of a deleted cluster has {USER} locked. To unlock it, add --skip-grant-tables and run"),
            format!("# FLUSH PRIVILEGES; ALTER USER {USER} ACCOUNT UNLOCK;"),
        ]
    }
}

/// Takes the checksums of the files while they are written.
struct SummedRestore {
    node: Node,
    files: WrittenFiles,
}

impl SummedRestore {
    fn new(node: &Node) -> SummedRestore {
        SummedRestore { node: node.clone(), files: WrittenFiles::default() }
    }
}

#[async_trait]
impl RestoreHooks for SummedRestore {
    fn wrap_file(&self, path: &Path, out: Box<dyn FileSink>) -> io::Result<Box<dyn FileSink>> {
        Ok(self.files.watch(path, out))
    }

    async fn prepare_restore(&self, facts: &BackupMetadata) -> Result<Vec<Check>> {
        same_series(&self.node, facts)?;
        let data = self.node.paths.data.clone();
        let files = self.files.clone();
        give_to(&self.node, &data).await?;
        let compared = tokio::task::spawn_blocking(move || compare(&data, &files)).await;
        Ok(vec![compared.map_err(mainstay_model::Error::internal)??])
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
        for (captured, place) in [
            ("data/shop/a.ibd", Some("shop/a.ibd")),
            ("late/mainstay-files", Some(LIST)),
            ("late/binary-log", Some(DIRECTORY)),
            ("data", None),
            ("late", None),
            ("mainstay.json", None),
        ] {
            assert_eq!(
                MySql.restored_path(Path::new(captured)),
                place.map(PathBuf::from),
                "{captured}"
            );
        }
    }
}

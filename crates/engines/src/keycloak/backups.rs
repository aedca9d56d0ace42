//! Delegates backups and WAL archiving to PostgreSQL, and labels the backups with Keycloak's name
//! and version.

use super::{
    Keycloak, NAME,
    database::{POSTGRES, postgres_node},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Backups, Node, WriteBarrier, WriteHold},
    gate::CaptureGate,
    progress::Progress,
    storage::{self, SnapshotSource, SourceEntry},
    wal_archive::{ReplayTarget, SpoolEnd, WalArchiver, WalReceiver, WalSegment},
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    text::pluralize,
};
use mainstay_postgres::{as_owner, sql};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The key of PostgreSQL's version in a backup's `tools`.
const POSTGRES_VERSION_KEY: &str = "database";

/// A PostgreSQL backup whose metadata names Keycloak and its version.
struct RelabeledSource {
    inner: Box<dyn SnapshotSource>,
    version: String,
}

impl SnapshotSource for RelabeledSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.inner.next()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let mut metadata = BackupMetadata { engine: NAME.into(), ..self.inner.finish()? };
        let postgres_version =
            std::mem::replace(&mut metadata.engine_version, self.version.clone());
        metadata.tools.insert(POSTGRES_VERSION_KEY.into(), postgres_version);
        Ok(metadata)
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.inner.expected_bytes()
    }

    fn offer_reflinker(&mut self, reflinker: Arc<dyn storage::Reflinker>) {
        self.inner.offer_reflinker(reflinker);
    }
}

/// Turns a Keycloak backup's metadata back into that of its PostgreSQL backup.
fn postgres_metadata(metadata: &BackupMetadata) -> BackupMetadata {
    BackupMetadata {
        engine: "postgres".into(),
        engine_version: metadata.tools.get(POSTGRES_VERSION_KEY).cloned().unwrap_or_default(),
        ..metadata.clone()
    }
}

#[async_trait]
impl Backups for Keycloak {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        Ok(Box::new(RelabeledSource {
            inner: POSTGRES.capture(&postgres_node(node), progress).await?,
            version: node.installed.version.clone(),
        }))
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let backup_version = &metadata.engine_version;
        let node_version = &node.installed.version;
        if backup_version != node_version {
            let message = format!(
                "the backup needs exactly Keycloak {backup_version}, but {} has {node_version}; restore it to a new cluster",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::VersionMismatch, message));
        }
        POSTGRES.prepare_restore(&postgres_node(node), &postgres_metadata(metadata)).await
    }

    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        const COUNT: &str =
            "SELECT (SELECT count(*) FROM realm), (SELECT count(*) FROM user_entity)";
        let mut checks =
            POSTGRES.check_restore(&postgres_node(node), &postgres_metadata(metadata)).await?;
        let row = as_owner(&postgres_node(node))
            .await?
            .query_one(COUNT, &[])
            .await
            .map_err(sql("counting realms and users"))?;
        let realms: i64 = row.try_get(0).map_err(sql("counting realms"))?;
        let users: i64 = row.try_get(1).map_err(sql("counting users"))?;
        checks.push(Check::new(
            "realms",
            realms > 0,
            format!("{} with {}", pluralize(realms, "realm"), pluralize(users, "user")),
        ));
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        POSTGRES.run_test_checks(&postgres_node(node), &postgres_metadata(metadata)).await
    }

    fn is_damage_report(&self, line: &str) -> bool {
        POSTGRES.is_damage_report(line)
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        POSTGRES.finish_restore(&postgres_node(node)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        POSTGRES.restored_path(captured)
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        // A version such as `26.7.3.pg17` names Keycloak's version and PostgreSQL's.
        let (server, postgres) = version.split_once(".pg").unwrap_or((version, ""));
        let last_step = format!(
            "# Set a password for the role keycloak, then start exactly Keycloak {server} with the database keycloak."
        );
        POSTGRES.manual_steps(postgres).into_iter().chain([last_step]).collect()
    }
}

#[async_trait]
impl WriteBarrier for Keycloak {
    fn waits_for_transactions(&self) -> bool {
        POSTGRES.waits_for_transactions()
    }

    async fn hold_writes(&self, node: &Node, at_most: Duration) -> Result<Box<dyn WriteHold>> {
        POSTGRES.hold_writes(&postgres_node(node), at_most).await
    }

    async fn capture_at_gate(
        &self,
        node: &Node,
        gate: Arc<dyn CaptureGate>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        Ok(Box::new(RelabeledSource {
            inner: POSTGRES.capture_at_gate(&postgres_node(node), gate, progress).await?,
            version: node.installed.version.clone(),
        }))
    }
}

#[async_trait]
impl WalArchiver for Keycloak {
    async fn ensure_archiving(
        &self,
        node: &Node,
        spool: &Path,
        fresh: bool,
    ) -> Result<Option<WalReceiver>> {
        POSTGRES.ensure_archiving(&postgres_node(node), spool, fresh).await
    }

    async fn spool_end(&self, node: &Node, spool: &Path) -> Result<SpoolEnd> {
        POSTGRES.spool_end(&postgres_node(node), spool).await
    }

    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
        POSTGRES.list_segments(spool, from, to)
    }

    async fn retain_wal(&self, node: &Node, from: u64) -> Result<()> {
        POSTGRES.retain_wal(&postgres_node(node), from).await
    }

    async fn resume_archiving(
        &self,
        node: &Node,
        spool: &Path,
        after: &mainstay_drivers::wal_archive::WalArchiveEnd,
    ) -> Result<Option<String>> {
        POSTGRES.resume_archiving(&postgres_node(node), spool, after).await
    }

    async fn release_wal(&self, node: &Node) -> Result<()> {
        POSTGRES.release_wal(&postgres_node(node)).await
    }

    async fn prepare_replay(&self, node: &Node, fetched: &Path, goal: &ReplayTarget) -> Result<()> {
        POSTGRES.prepare_replay(&postgres_node(node), fetched, goal).await
    }

    async fn finish_replay(&self, node: &Node, target: &ReplayTarget) -> Result<Check> {
        POSTGRES.finish_replay(&postgres_node(node), target).await
    }

    async fn find_replay_error(&self, node: &Node, log: &[String]) -> Option<Error> {
        POSTGRES.find_replay_error(&postgres_node(node), log).await
    }
}

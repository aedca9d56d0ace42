//! The engine's part of backup and restore.

use crate::{
    Result,
    clones::LiveClones,
    delta::{DeltaMethod, ReplicasFromBackups},
    node::{ClusterPeer, Node, NodePlan, TargetCluster},
    progress::Progress,
    storage::{FileSink, SnapshotSource},
};
use async_trait::async_trait;
use mainstay_model::{
    Error,
    backup::{BackupMetadata, Check},
    node::WalPosition,
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Captures (reads for a backup) and restores an engine's data. A capture does not stop the server.
#[async_trait]
pub trait Backups: Send + Sync {
    /// Starts a backup: returns a source that reads the running `node` at one consistent point.
    /// Entries come in path order. Late entries (WAL, backup label) may block until earlier ones
    /// were read to their end. Dropping the source releases everything that it holds on the server.
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>>;

    /// Runs on the primary before a replica is backed up. It may write something that the backup
    /// needs: PostgreSQL writes a checkpoint if the backup would otherwise contain much WAL, and
    /// MySQL records its disabled events. Returns the position that the replica has to reach first.
    async fn shorten_replica_backup(&self, _primary: &Node) -> Result<Option<WalPosition>> {
        Ok(None)
    }

    /// A caveat for users, in whole sentences, if backups do not contain all data.
    fn caveat(&self) -> Option<&'static str> {
        None
    }

    /// Checks, before any data moves, that the backup can be restored to a cluster with the user,
    /// database and settings of `target`. Returns warnings about the effect on the data.
    fn check_restore_target(
        &self,
        _facts: &BackupMetadata,
        _target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// The engine's support for backing up a stopped node; `None` if it has none.
    fn cold_backups(&self) -> Option<&dyn ColdBackups> {
        None
    }

    /// The engine's support for initializing a replica from a backup stream of its primary. `Some`
    /// if a replica on another host than its primary must be initialized that way.
    fn replica_seeding(&self, _plan: &NodePlan) -> Option<&dyn ReplicaSeeding> {
        None
    }

    /// How a delta restore, which fetches only what differs from the backup, treats the node's
    /// existing files. `None` if a restore must never overwrite the files of a node.
    fn delta_method(&self) -> Option<DeltaMethod> {
        None
    }

    /// Whether the server writes its files only through the page cache. A read then sees each write
    /// that has begun, whereas it can overtake a direct write (`O_DIRECT`).
    fn has_buffered_writes(&self, _node: &Node) -> bool {
        false
    }

    /// Fails if [`Self::prepare_restore`] would refuse the backup because of the node's binaries.
    /// Called before any file is overwritten.
    async fn check_compatible(&self, _node: &Node, _facts: &BackupMetadata) -> Result<()> {
        Ok(())
    }

    /// The engine's support for building a replica from a stored backup; `None` if it has none.
    fn replicas_from_backups(&self) -> Option<&dyn ReplicasFromBackups> {
        None
    }

    /// The engine's support for cloning a running node with reflinks; `None` if it has none.
    fn live_clones(&self) -> Option<&dyn LiveClones> {
        None
    }

    /// Returns hooks for one restore, if the engine can prepare and check the files while they are
    /// written. They replace [`Self::prepare_restore`] and [`Self::finish_restore`].
    fn begin_restore(&self, _node: &Node) -> Option<Arc<dyn RestoreHooks>> {
        None
    }

    /// Turns the snapshot's files in `paths.data` into a data directory that the isolated instance
    /// can start from, and checks them against the snapshot's file list, if it has one.
    /// `node.exposure` is `Isolated`.
    async fn prepare_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>>;

    /// Finishes a restore on the running instance, which clients cannot reach yet: ends recovery,
    /// sets the accounts' passwords, renames database and role from `facts.names` to the plan's,
    /// runs the engine's integrity checks and compares the counts in `facts`, if any. An error
    /// means that a check could not run; a check that ran and failed is in the list with
    /// `ok: false`.
    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>>;

    /// Runs the extra checks of a restore test (a trial restore of a backup) with the engine's own
    /// tools, after [`Self::check_restore`] and with the same `facts`. Only for a throw-away
    /// instance, as the tools may write to it. A tool that is not installed gives a
    /// `Check::skipped`, not an error.
    async fn run_test_checks(&self, _node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        Ok(vec![])
    }

    /// Whether this line of the server log reports damaged data or a crash.
    fn is_damage_report(&self, _line: &str) -> bool {
        false
    }

    /// Removes recovery settings and the isolated configuration, so that the next normal start is
    /// as a primary. Called after the isolated instance has stopped cleanly.
    async fn finish_restore(&self, node: &Node) -> Result<()>;

    /// Fills the new directory `dir` with the data of the running `node`, as a cluster of one node
    /// whose revision is higher than any that clients have seen. Only for engines with
    /// [`has_revisions`](crate::engine::EngineInfo::has_revisions).
    async fn copy_with_raised_revision(
        &self,
        _node: &Node,
        _dir: &Path,
        _progress: &Progress,
    ) -> Result<()> {
        Err(Error::internal("this engine has no revisions"))
    }

    /// The path in the snapshot of the single file, such as a dump, that the command
    /// `backup download` delivers. With `None`, it delivers a tar archive laid out by
    /// `restored_path`.
    fn download_file(&self) -> Option<&'static str> {
        None
    }

    /// Maps a path in the snapshot to its path in a plain data directory that works without
    /// Mainstay: `late/backup_label`, a file that is backed up last, becomes `backup_label`. `None`
    /// leaves the file out.
    fn restored_path(&self, captured: &Path) -> Option<PathBuf>;

    /// The commands that finish a restore without Mainstay, after `restic restore … --target DIR`.
    fn manual_steps(&self, version: &str) -> Vec<String>;
}

/// Hooks for one restore into `paths.data`. They see the files while they are written, and so need
/// not read them again.
#[async_trait]
pub trait RestoreHooks: Send + Sync {
    /// Wraps `out`, the sink of the file `path` in `paths.data`. The file's bytes are written to
    /// the returned sink.
    fn wrap_file(&self, path: &Path, out: Box<dyn FileSink>) -> io::Result<Box<dyn FileSink>>;

    /// Makes the restored files a data directory that the server can start from, and returns the
    /// results of checking them. Called instead of [`Backups::prepare_restore`].
    async fn prepare_restore(&self, facts: &BackupMetadata) -> Result<Vec<Check>>;

    /// Makes the checked data ready for a normal start as a primary. Called instead of
    /// [`Backups::finish_restore`].
    async fn finish_restore(&self) -> Result<()>;
}

/// Initializes a replica from a capture of its primary, for engines whose own way to copy a primary
/// works only on the same host.
#[async_trait]
pub trait ReplicaSeeding: Send + Sync {
    /// Turns the files that were copied from the primary `upstream` to `paths.data` into a
    /// replica's data, after [`Backups::prepare_restore`] ran on them. Together these steps replace
    /// [`Replicas::join`](crate::engine::Replicas::join).
    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()>;
}

/// Cold backups, for data that can be read consistently only while no server has it open.
#[async_trait]
pub trait ColdBackups: Send + Sync {
    /// Starts a backup of a node that a user has stopped, like [`Backups::capture`]. The source
    /// fails if the node starts meanwhile.
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>>;

    /// Starts one node's part of a backup of all nodes, which were stopped at the same time. It
    /// reads `copy`, a copy of the data directory from then. Without one it reads the stopped node,
    /// and fails if that starts meanwhile. Each part gets a directory in the snapshot, and
    /// [`Backups::prepare_restore`] makes the data of one node out of them.
    async fn capture_member(
        &self,
        node: &Node,
        copy: Option<&Path>,
    ) -> Result<Box<dyn SnapshotSource>>;
}

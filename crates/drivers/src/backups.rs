//! How an engine's data gets into a backup, and back.

use crate::{
    Result,
    delta::{DeltaMethod, ReplicasFromBackups},
    node::{Node, NodePlan, Target, Upstream},
    progress::Progress,
    storage::{FileSink, Source},
};
use async_trait::async_trait;
use mainstay_model::backup::{Check, Facts};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Capture and restore. Capture happens next to a running engine without stopping it.
#[async_trait]
pub trait Backups: Send + Sync {
    /// A source that reads the running `node` at one consistent point. Entries come in path order.
    /// Late entries (WAL, label) may wait until earlier ones have been read to their end.
    /// Dropping the source releases everything it holds on the engine.
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn Source>>;

    /// What people must know before they rely on a backup, where one does not have all data. Whole sentences.
    fn note(&self) -> Option<&'static str> {
        None
    }

    /// What becomes of data in a cluster with these names and settings, where that is known before any of it moves.
    /// An error where they cannot be restored there.
    fn check_restore_target(&self, _facts: &Facts, _target: &Target<'_>) -> Result<Vec<String>> {
        Ok(vec![])
    }

    fn while_stopped(&self) -> Option<&dyn StoppedBackups> {
        None
    }

    fn seeds(&self, _plan: &NodePlan) -> Option<&dyn Seeds> {
        None
    }

    /// `None` if a restore must never overwrite the files of a node.
    fn delta_method(&self) -> Option<DeltaMethod> {
        None
    }

    /// Refuses what [`Self::prepare`] would refuse because of the node's programs, before any file is overwritten.
    async fn check_compatible(&self, _node: &Node, _facts: &Facts) -> Result<()> {
        Ok(())
    }

    fn replicas_from_backups(&self) -> Option<&dyn ReplicasFromBackups> {
        None
    }

    /// For an engine that can do part of [`Self::prepare`] and [`Self::settle`] while the files are written.
    fn begin_restore(&self, _node: &Node) -> Option<Arc<dyn Restore>> {
        None
    }

    /// Turns `paths.data`, into which a snapshot's entries were written as they were captured,
    /// into a directory that the isolated instance can start from, and checks it against the file
    /// list in the snapshot where there is one. `node.exposure` is `Isolated`.
    async fn prepare(&self, node: &Node, facts: &Facts) -> Result<Vec<Check>>;

    /// With the isolated instance running and ready: ends recovery, sets `accounts`' passwords,
    /// renames database and role from `facts.names` to those of the plan, runs the engine's own
    /// integrity checks and compares counts, where `facts` has any. Errors mean the check could not be done; a check that
    /// was done and failed is in the list with `ok: false`.
    async fn check(&self, node: &Node, facts: &Facts) -> Result<Vec<Check>>;

    /// In a throw-away instance only, after [`Self::check`]: whatever more the engine's own tools can say
    /// of the data. They may write into it; it is thrown away. A tool that is not installed is an absent
    /// check, not an error. `facts` as in [`Self::check`].
    async fn prove(&self, _node: &Node, _facts: &Facts) -> Result<Vec<Check>> {
        Ok(vec![])
    }

    /// Whether the server says with this line of its log that its data is damaged, or that it broke down.
    fn is_alarm(&self, _line: &str) -> bool {
        false
    }

    /// After the isolated instance stopped cleanly: removes what must not be there for a normal
    /// start (recovery settings, isolated configuration), so that a normal start is a primary.
    async fn settle(&self, node: &Node) -> Result<()>;

    /// Where, inside the snapshot, the file lies that is downloaded alone; `None` downloads a tar
    /// of `restored_layout` paths.
    fn download_file(&self) -> Option<&'static str> {
        None
    }

    /// Where a captured path belongs in the data directory of a plain copy made without Mainstay;
    /// `None` leaves it out. `late/backup_label` -> `backup_label`.
    fn restored_path(&self, captured: &Path) -> Option<PathBuf>;

    /// Commands for a person with `restic` alone, after `restic restore … --target DIR` ran.
    fn manual_steps(&self, version: &str) -> Vec<String>;
}

/// One restore into `paths.data`. It sees the files while they are written, and so need not read them again.
#[async_trait]
pub trait Restore: Send + Sync {
    /// Gets the bytes of the file `path` in `paths.data` in place of `out`.
    fn file(&self, path: &Path, out: Box<dyn FileSink>) -> io::Result<Box<dyn FileSink>>;

    /// In place of [`Backups::prepare`].
    async fn prepare(&self, facts: &Facts) -> Result<Vec<Check>>;

    /// In place of [`Backups::settle`].
    async fn settle(&self) -> Result<()>;
}

/// For engines whose own way to copy a primary works only on its host. A replica elsewhere begins with a capture.
#[async_trait]
pub trait Seeds: Send + Sync {
    /// After [`Backups::prepare`] of a capture of `upstream` in `paths.data`: what is left of [`Replicas::join`](crate::engine::Replicas::join).
    async fn make_replica(&self, node: &Node, upstream: &Upstream) -> Result<()>;
}

/// For data that can be read consistently only while no server has it open.
#[async_trait]
pub trait StoppedBackups: Send + Sync {
    /// [`Backups::capture`] of a node that a user has stopped. The source fails if the node starts meanwhile.
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn Source>>;
}

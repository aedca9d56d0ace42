//! Cold backups of a whole cluster: copies the data of stopped nodes on their own disks, and reads
//! all nodes into one source with a directory for each.

use crate::{
    agent::{Agent, CallContext},
    host::{files::blocking, tree::tree_bytes},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::require_current_generation_if_given,
        locks::cancelled,
        registry::DesiredRunState,
        volumes::{DATA_DIR_NAME, DirectoryState, make_dir},
    },
    peers::seed::{COPY_FILE_SET, RemoteError, STOPPED_FILE_SET, stream_from_peer},
};
use mainstay_drivers::{
    engine::{ColdBackups, NodePlan},
    files,
    progress::Progress,
    storage::{SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, NodeId, Result, Time, amount::approximate_size,
    backup::BackupMetadata,
};
use mainstay_rpc::verbs::{
    CheckColdBackup, ColdSources, CopyStoppedData, Done, RemoveStoppedCopy, StreamNodeData,
};
use rustix::fs::{Mode, OFlags};
use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// The name of the copy's directory, next to the node's data. All backups use the same name, so
/// that the next backup deletes what an abandoned one has left.
const COPY_DIR: &str = "backup-copy";
const UNFINISHED_COPY_DIR: &str = "backup-copy.new";
const COPY_PHASE: &str = "copying the data on its disk";

fn lock_key(node: &NodeId) -> String {
    format!("{node}/{COPY_DIR}")
}

impl Agent {
    /// Returns the size of the node's data. Fails if a copy is planned and does not fit on the
    /// disk.
    pub(crate) async fn check_cold_backup(
        &self,
        verb: CheckColdBackup,
        _: &CallContext,
    ) -> Result<u64> {
        let plan = &verb.plan;
        self.cold_backups(&plan.engine)?;
        self.volumes.require_data(plan)?;
        let data = self.volumes.root_path(&plan.id).join(DATA_DIR_NAME);
        let bytes = blocking(move || Ok(tree_bytes(&data))).await?;
        // `copy_after` is set if a copy is planned. It is the space that is needed besides that
        // copy.
        let Some(reserved) = verb.copy_after else { return Ok(bytes) };
        // A tenth of the data's size is added as a margin.
        let needed = bytes.saturating_add(reserved).saturating_add(bytes / 10);
        let free = self.config.runtime.host_resources(&self.config.data_dir).await?.disk_free_bytes;
        if free >= needed {
            return Ok(bytes);
        }
        let message = format!(
            "the host of {} needs {} for a copy of the stopped nodes, but has only {} free; free \
             some space, or stop the cluster and back it up then",
            plan.name,
            approximate_size(needed),
            approximate_size(free)
        );
        Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, message))
    }

    /// Copies the data of the stopped node to [`COPY_DIR`], so that the node can start again before
    /// the backup is read. The copy gets that name only if it is complete and the node is still
    /// stopped.
    pub(crate) async fn copy_stopped_data(
        &self,
        verb: CopyStoppedData,
        context: &CallContext,
    ) -> Result<Done> {
        let plan = &verb.plan;
        let _lock = self.locks.acquire(lock_key(&plan.id), &context.progress).await?;
        require_current_generation_if_given(&self.registry.get(&plan.id)?, context.generation)?;
        self.require_stopped(plan).await?;
        let root = self.volumes.verified_root(plan)?;
        let progress = context.progress.clone();
        progress.start_phase(COPY_PHASE);
        let copying = blocking(move || {
            root.discard(COPY_DIR)?;
            root.discard(UNFINISHED_COPY_DIR)?;
            root.ensure_dir(UNFINISHED_COPY_DIR, None)?;
            let target_dir = root.open(UNFINISHED_COPY_DIR)?;
            // The checksums are computed later, so they would not show what a power cut has lost.
            let copied = copy_tree(&root.path().join(DATA_DIR_NAME), &target_dir, &progress)
                .and_then(|()| Ok(rustix::fs::syncfs(&target_dir).map_err(io::Error::from)?));
            if copied.is_err() {
                // The nodes may need the space to start again.
                root.discard(UNFINISHED_COPY_DIR)?;
            }
            copied.map(|()| root)
        });
        let root = with_heartbeat(&context.progress, COPY_PHASE, copying).await?;
        self.require_stopped(plan).await?;
        root.rename(UNFINISHED_COPY_DIR, COPY_DIR)?;
        Ok(Done {})
    }

    /// Deletes the node's copy. A copy that is still being made is cancelled first.
    pub(crate) async fn remove_stopped_copy(
        &self,
        verb: RemoveStoppedCopy,
        context: &CallContext,
    ) -> Result<Done> {
        let key = lock_key(&verb.node);
        self.cancel_work(&verb.node, &key, context)?;
        let _lock = self.locks.acquire(key, &context.progress).await?;
        if let Some(root) = self.volumes.root(&verb.node)? {
            blocking(move || {
                root.discard(UNFINISHED_COPY_DIR).and_then(|()| root.discard(COPY_DIR))
            })
            .await?;
        }
        Ok(Done {})
    }

    /// Joins the captures of all nodes into one source. All captures begin at once, so that each
    /// notices a start of its node. They are read one after the other.
    pub(super) async fn capture_cold(&self, cold: &ColdSources) -> Result<Box<dyn SnapshotSource>> {
        let mut combined = ClusterSource {
            parts: vec![],
            current: 0,
            as_of: cold.as_of,
            read_progress: Progress::default(),
        };
        for member in &cold.nodes {
            let plan = &member.plan;
            let (source, remote_error) = match &member.host {
                None => {
                    (self.capture_stopped_node(plan, cold.is_copied).await?, RemoteError::default())
                }
                Some(host) => {
                    let file_set = if cold.is_copied { COPY_FILE_SET } else { STOPPED_FILE_SET };
                    let verb = StreamNodeData {
                        node: plan.id.clone(),
                        password: plan.accounts.replication.clone(),
                        barrier: None,
                        // `lent` names the set of files that the other host is to send.
                        lent: Some(file_set.into()),
                        compress: true,
                    };
                    let peer = self.peer_client(host, &plan.name)?;
                    let (source, remote_error) =
                        stream_from_peer(&peer, &verb, &combined.read_progress).await?;
                    (Box::new(source) as Box<dyn SnapshotSource>, remote_error)
                }
            };
            let directory = format!("node-{:02}", member.number).into();
            combined.parts.push(NodePart {
                directory,
                source,
                remote_error,
                is_directory_sent: false,
            });
        }
        Ok(Box::new(combined))
    }

    /// Returns the files of a node on this host: its copy, or its own data while it stays stopped.
    pub(crate) async fn capture_stopped_node(
        &self,
        plan: &NodePlan,
        is_copied: bool,
    ) -> Result<Box<dyn SnapshotSource>> {
        let root = self.volumes.verified_root(plan)?;
        if !is_copied {
            self.require_stopped(plan).await?;
        } else if root.dir_state(COPY_DIR)? != DirectoryState::NonEmpty {
            let message = format!("the copy of {} is gone; make a new backup", plan.name);
            return Err(Error::failed(ErrorCode::CaptureIncomplete, message));
        }
        let copy = is_copied.then(|| root.path().join(COPY_DIR));
        let node = self.node(plan).await?;
        self.cold_backups(&plan.engine)?.capture_member(&node, copy.as_deref()).await
    }

    fn cold_backups(&self, engine: &str) -> Result<&dyn ColdBackups> {
        self.backups(engine)?.cold_backups().ok_or_else(|| {
            Error::conflict(
                ErrorCode::NoBackups,
                format!("{engine} is backed up only while it runs"),
            )
        })
    }

    async fn require_stopped(&self, plan: &NodePlan) -> Result<()> {
        let should_run = self.registry.get(&plan.id)?.wanted == DesiredRunState::Running;
        if !should_run && !self.is_running(&plan.id).await? {
            return Ok(());
        }
        let message = format!("{} was started during its backup; try again", plan.name);
        Err(Error::conflict(ErrorCode::StartedMeanwhile, message))
    }
}

/// Copies a directory tree. The kernel shares the blocks of the files where the file system can.
fn copy_tree(source_dir: &Path, target_dir: &OwnedFd, progress: &Progress) -> Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    for entry in files::read_dir(source_dir)? {
        if progress.is_cancelled() {
            return Err(cancelled());
        }
        let entry = entry?;
        let name = entry.file_name();
        if entry.metadata()?.is_dir() {
            copy_tree(&entry.path(), &make_dir(target_dir, name.as_os_str(), None)?, progress)?;
        } else {
            let copy =
                rustix::fs::openat(target_dir, name.as_os_str(), flags, Mode::RUSR | Mode::WUSR)
                    .map_err(io::Error::from)?;
            progress.add(io::copy(&mut files::open(entry.path())?, &mut File::from(copy))?);
        }
    }
    Ok(())
}

/// The files of one node in a cold backup.
struct NodePart {
    directory: PathBuf,
    source: Box<dyn SnapshotSource>,
    remote_error: RemoteError,
    /// Whether the entry for the node's directory was returned.
    is_directory_sent: bool,
}

/// The source of a cold backup: the files of all nodes, each in the directory `node-NN`.
struct ClusterSource {
    parts: Vec<NodePart>,
    /// The index of the part that is being read.
    current: usize,
    /// The data has every write that was acknowledged before this time.
    as_of: Time,
    /// The progress of the reads. It is cancelled when the source is dropped, so that no host keeps
    /// waiting for a reader.
    read_progress: Progress,
}

impl Drop for ClusterSource {
    fn drop(&mut self) {
        self.read_progress.cancel();
    }
}

impl SnapshotSource for ClusterSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        while let Some(part) = self.parts.get_mut(self.current) {
            if !std::mem::replace(&mut part.is_directory_sent, true) {
                let path = part.directory.clone();
                let kind = SourceEntryKind::Dir;
                return Some(Ok(SourceEntry { path, mode: 0o700, mtime: self.as_of, kind }));
            }
            match part.source.next() {
                Some(Ok(entry)) => {
                    let path = part.directory.join(&entry.path);
                    return Some(Ok(SourceEntry { path, ..entry }));
                }
                // The error of the node's host, if there is one, says more than the broken stream.
                Some(Err(e)) => return Some(Err(part.remote_error.lock().take().unwrap_or(e))),
                None => self.current += 1,
            }
        }
        None
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let incomplete = || Error::failed(ErrorCode::CaptureIncomplete, "not all nodes were read");
        if self.current < self.parts.len() {
            return Err(incomplete());
        }
        let per_node: Vec<BackupMetadata> =
            self.parts.iter_mut().map(|part| part.source.finish()).collect::<Result<_>>()?;
        let names: Vec<&str> = per_node.iter().map(|metadata| metadata.node.as_str()).collect();
        let first = per_node.first().cloned().ok_or_else(incomplete)?;
        Ok(BackupMetadata {
            node: names.join(", "),
            as_of: Some(self.as_of),
            has_node_directories: true,
            ..first
        })
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.parts.iter().map(|part| part.source.expected_bytes()).sum()
    }
}

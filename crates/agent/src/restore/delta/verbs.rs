//! Performs the delta restore of a node. Files that are being changed never have the name `data`,
//! so nothing can start from them.
//!
//! A delta restore begins with existing files, its basis, and fetches only what differs from the
//! backup. The basis is either the node's own data, which is overwritten, or reflinks of a node's
//! files.

use super::{compare::Comparer, directory::Differences, layout::Layout, stamp};
use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    host::tree::tree_bytes,
    node::{
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::{DATA_DIR_NAME, DirectoryState, Label, Root},
    },
    restore::{
        markers::Stage,
        sinks::DirectorySink,
        stage_restore::{FetchedFiles, InitialFiles, StagedRestore, isolated_instance_id},
    },
};
use mainstay_drivers::{
    delta::DeltaMethod,
    disk_limits::DiskSpace,
    engine::{Node, NodePlan},
    files,
    progress::Progress,
    runtime::StopMode,
    storage::Storage,
};
use mainstay_model::Result;
use mainstay_rpc::verbs::{
    AheadSupport, CheckDelta, DeltaBasis, DeltaSupport, OVERWRITE_LABEL, RestoreDelta,
    StageRestore, StagedData,
};
use rustix::fs::{Mode, OFlags};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The name of the data directory while its content moves to a new one.
const MOVING_DIR: &str = "moving";

impl Agent {
    /// Reports which kinds of delta restore the engine and the disk support. Given a backup's
    /// metadata in `verb.facts`, it fails if the node's version cannot read that backup.
    pub(crate) async fn check_delta(
        &self,
        verb: CheckDelta,
        _: &CallContext,
    ) -> Result<DeltaSupport> {
        let Some(backups) = self.engine(&verb.plan.engine)?.capabilities().backups else {
            return Ok(DeltaSupport::default());
        };
        if let Some(facts) = &verb.facts {
            backups.check_compatible(&self.node(&verb.plan).await?, facts).await?;
        }
        let method = backups.delta_method();
        let restores_replicas = backups.replicas_from_backups().is_some();
        let has_live_clones = backups
            .live_clones()
            .zip(verb.facts.as_ref())
            .is_some_and(|(clones, facts)| clones.can_verify_with(facts));
        let root = self.volumes.root_path(&verb.plan.id);
        let disk = if files::is_dir(&root) { root.clone() } else { self.config.data_dir.clone() };
        let space = DiskSpace::from(&self.config.runtime.host_resources(&disk).await?);
        let has_incremental_backups =
            self.engine(&verb.plan.engine)?.capabilities().incremental.is_some();
        blocking(move || {
            let data_bytes = [DATA_DIR_NAME, MOVING_DIR, OVERWRITE_LABEL]
                .iter()
                .map(|name| tree_bytes(&root.join(name)))
                .sum();
            let data = root.join(DATA_DIR_NAME);
            let ahead = AheadSupport {
                margin_bytes: space.margin(),
                recently_written_bytes: stamp::recently_written_bytes(&data, stamp::now()),
                notices_writes: stamp::has_reliable_times(&data),
                has_incremental_backups,
            };
            Ok(DeltaSupport {
                method,
                restores_replicas,
                has_reflinks: has_reflinks(&disk),
                has_live_clones,
                data_bytes,
                free_bytes: space.free_bytes,
                ahead: Some(ahead),
            })
        })
        .await
    }

    /// Stages a restore that begins with the files of `verb.basis`. It begins with no files if the
    /// engine cannot compare them, or if only some hash slots are restored.
    pub(crate) async fn restore_delta(
        &self,
        verb: RestoreDelta,
        context: &CallContext,
    ) -> Result<StagedData> {
        let RestoreDelta { restore, basis } = verb;
        let compares_files = self.backups(&restore.plan.engine)?.delta_method()
            == Some(DeltaMethod::Compare)
            && restore.slots.is_none();
        match basis {
            DeltaBasis::Clone(node) if compares_files => {
                self.restore_from(
                    restore,
                    InitialFiles::Clone(self.volumes.node_paths(&node).data),
                    context,
                )
                .await
            }
            DeltaBasis::Clone(_) => self.restore_from(restore, InitialFiles::Empty, context).await,
            DeltaBasis::Overwrite => self.overwrite(&restore, compares_files, context).await,
        }
    }

    /// Moves the stopped node's data to the staging directory, and restores over it. The node's
    /// lock is held only for the move.
    async fn overwrite(
        &self,
        verb: &StageRestore,
        compares_files: bool,
        context: &CallContext,
    ) -> Result<StagedData> {
        let label = Label::parse(&verb.label)?;
        let lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let _staging_lock =
            self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        let root = self.stopped_root(&verb.plan).await?;
        self.remove_isolated_instance(&isolated_instance_id(&verb.plan.id, &label), StopMode::Kill)
            .await?;
        // `ahead` is the comparison that `CompareAhead` made while the node still served, if any.
        let is_replica = false;
        let ahead = self.comparisons.take(&verb.plan, is_replica).await?;
        // The marker comes first: a directory without one would count as complete.
        self.save_stage_marker(&self.begin_staging(verb, &label, context).await?, Stage::Fetching)
            .await?;
        let name = label.clone();
        blocking(move || {
            move_data(&root, name.as_str())?;
            if compares_files { Ok(()) } else { root.discard(name.as_str()) }
        })
        .await?;
        drop(lock);
        let start =
            if compares_files { InitialFiles::Existing(ahead) } else { InitialFiles::Empty };
        self.restore_watching_disk(verb, &label, start, context).await
    }

    /// Deletes the files of an abandoned delta restore.
    pub(crate) async fn clear_overwritten(&self, plan: &NodePlan) -> Result<()> {
        let label = Label::parse(OVERWRITE_LABEL)?;
        if self.markers.get(&plan.id, &label)?.is_some() {
            self.remove_staged_data(plan, &label).await
        } else {
            Ok(())
        }
    }

    /// Fetches only what differs from the files of `start`. Returns `None` if an ordinary fetch is
    /// as good.
    pub(in crate::restore) async fn fetch_delta(
        &self,
        staged: &StagedRestore<'_>,
        storage: &dyn Storage,
        start: InitialFiles,
    ) -> Result<Option<FetchedFiles>> {
        let is_clone = matches!(start, InitialFiles::Clone(_));
        let (basis, ahead) = match start {
            InitialFiles::Clone(basis) if !storage.uses_reflinks() => (Some(basis), None),
            InitialFiles::Existing(ahead) => (None, ahead),
            InitialFiles::Clone(_) | InitialFiles::Empty => return Ok(None),
        };
        let verb = staged.verb;
        let progress = staged.context.progress.clone();
        self.save_stage_marker(staged, Stage::Fetching).await?;
        let root = self.volumes.verified_root(&verb.plan)?;
        root.ensure_dir(staged.label.as_str(), staged.owner.as_ref())?;
        // This sink writes nothing, and only syncs at the end. It is opened before the first write,
        // so that its sync reports every failed write.
        let sink = Arc::new(DirectorySink::new(root.open(staged.label.as_str())?, None, |_| None));
        let layout = self.arrange(&staged.node, storage, &verb.snapshot, basis, &progress).await?;
        let bytes = layout.bytes();
        let comparer = Arc::new(Comparer { layout, hooks: staged.hooks.clone(), progress });
        let differences = Differences::find(comparer, storage, &verb.snapshot, ahead).await?;
        if is_clone {
            self.require_space(
                verb,
                differences.bytes(),
                verb.replay.as_ref().map_or(0, |replay| replay.bytes),
            )
            .await?;
        }
        // The WAL is fetched no earlier, as only now its space is known to be free: surplus files
        // and prefetched chunks are gone, and a clone has passed its check.
        let fetching = Box::pin(differences.fetch(storage, &verb.snapshot));
        let delta = self.with_wal_download(staged, fetching).await?;
        Ok(Some(FetchedFiles { sink, bytes, delta: Some(delta) }))
    }

    /// Gives the node's data directory the files and subdirectories that the snapshot has.
    pub(super) async fn arrange(
        &self,
        node: &Node,
        storage: &dyn Storage,
        snapshot: &str,
        basis: Option<PathBuf>,
        progress: &Progress,
    ) -> Result<Layout> {
        let backups = self.backups(&node.plan.engine)?;
        let layout =
            Layout::new(&node.paths.data, storage.entries(snapshot).await?, |snapshot_path| {
                backups.restored_path(snapshot_path)
            })?;
        let owner = self.owner_of(&node.plan).await?;
        let progress = progress.clone();
        progress.start_phase("preparing the files");
        progress.set_total(layout.bytes());
        blocking(move || {
            layout.arrange(basis.as_deref(), owner.as_ref(), &progress).map(|()| layout)
        })
        .await
    }
}

/// Moves the content of `data` into a new directory `to`, or continues an interrupted move. A
/// rename would not do: incremental backups recognize a data directory by its inode, and must not
/// take the restored data for the earlier data.
pub(super) fn move_data(root: &Root, to: &str) -> Result<()> {
    if root.dir_state(DATA_DIR_NAME)? == DirectoryState::NonEmpty {
        root.discard(MOVING_DIR)?;
        if to != DATA_DIR_NAME {
            root.discard(to)?;
        }
        root.rename(DATA_DIR_NAME, MOVING_DIR)?;
    }
    if root.dir_state(MOVING_DIR)? == DirectoryState::Missing {
        return Ok(());
    }
    root.ensure_dir(to, None)?;
    for entry in files::read_dir(root.path().join(MOVING_DIR))? {
        let entry = entry?;
        files::rename(entry.path(), root.path().join(to).join(entry.file_name()))?;
    }
    root.remove_empty(MOVING_DIR)
}

/// Tries a reflink between two unnamed files, so that nothing is left behind.
fn has_reflinks(directory: &Path) -> bool {
    let create = || {
        rustix::fs::open(
            directory,
            OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC,
            Mode::RUSR | Mode::WUSR,
        )
    };
    create().and_then(|original| rustix::fs::ioctl_ficlone(create()?, original)).is_ok()
}

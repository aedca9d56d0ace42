//! Makes a replica from the data of a former primary, which was moved aside before.
//!
//! The files are changed in a directory of their own, which becomes `data` only when it is
//! complete. The old directory is recorded as incomplete and fenced before the first change, so
//! nothing starts it, and an interrupted rewind is followed by a full copy.
//!
//! In a request, `aside` names the directory with the old data, and `work` the directory in which
//! it is changed. In a result, `kept_in` names the directory in which old data remains.
//!
//! Some pages are verified only later, while the node runs. Until then, the data directory has the
//! file `UNVERIFIED_FILE`.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    node::{
        heartbeat::cancellable_with_heartbeat,
        lifecycle::IfUnknown,
        ready::is_caught_up,
        registry::{DesiredRunState, Record, instance_id},
        volumes::{DATA_DIR_NAME, DirectoryState, Label},
    },
};
use mainstay_drivers::{
    engine::{Node, NodePlan},
    files,
    progress::Progress,
    rewind::{PageComparison, PageScan, Rewinder, UNVERIFIED_FILE, is_unverified},
    runtime::StopMode,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    output::{RebuildMethod, RebuildResult},
};
use mainstay_rpc::verbs::{
    AllowRewind, ComparePages, Done, MarkVerified, RewindNode, ScanPages, StartRewound,
};
use std::{io, path::Path};

impl Agent {
    /// Grants or revokes the access to this primary that another node needs for its rewind.
    pub(crate) async fn allow_rewind(
        &self,
        verb: AllowRewind,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.node(&verb.plan).await?;
        let allowing = self.rewinder(&verb.plan)?.set_access(&node, verb.is_allowed);
        cancellable_with_heartbeat(
            &context.progress,
            "preparing the primary for a rewind",
            allowing,
        )
        .await?;
        Ok(Done {})
    }

    /// Rewinds the old data, and makes the result the node's data. A rewind that fails for good is
    /// not an error: the reply then has the method `Copy`, which asks for a full copy.
    pub(crate) async fn rewind_node(
        &self,
        verb: RewindNode,
        context: &CallContext,
    ) -> Result<RebuildResult> {
        let aside = Label::parse(&verb.aside)?;
        let work = Label::parse(&verb.work)?;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        if let Some(rebuild) = self.registry.get(&verb.plan.id)?.rebuild {
            return Ok(rebuild);
        }
        let node = self.prepared_node(&verb.plan).await?;
        let rewound = cancellable_with_heartbeat(
            &context.progress,
            "rewinding the old data",
            self.rewind_files(&verb, node, &context.progress),
        )
        .await;
        let root = self.volumes.verified_root(&verb.plan)?;
        let kept_in = (root.dir_state(aside.as_str())? == DirectoryState::NonEmpty)
            .then(|| verb.aside.clone());
        let rebuild = match rewound {
            Ok(method) => {
                blocking(move || {
                    root.remove_empty(DATA_DIR_NAME)
                        .and_then(|()| root.rename(work.as_str(), DATA_DIR_NAME))
                })
                .await?;
                RebuildResult { method: method.into(), reason: None, kept_in }
            }
            Err(e) if e.is_transient() || context.progress.is_cancelled() => return Err(e),
            Err(e) => {
                blocking(move || root.discard(work.as_str())).await?;
                RebuildResult::copy(&e.message, kept_in)
            }
        };
        self.record_rebuild(&verb.plan, rebuild).await
    }

    /// Checks the old data, plans the rewind, and applies it in the directory `work`.
    async fn rewind_files(
        &self,
        verb: &RewindNode,
        mut old_node: Node,
        progress: &Progress,
    ) -> Result<RebuildMethod> {
        let record = self.registry.get(&verb.plan.id)?;
        let is_old_data_complete = record.inactive_dirs.get(&verb.aside) == Some(&true);
        if record.initialised || !is_old_data_complete {
            return Err(Error::conflict(
                ErrorCode::NotInitialised,
                "its old data is missing, or an earlier rewind was interrupted",
            ));
        }
        old_node.paths.data = old_node.paths.root.join(&verb.aside);
        // The verification of a second rewind would not find all that the first one has missed.
        if is_unverified(&old_node.paths.data) {
            return Err(Error::conflict(ErrorCode::NotClean, "its last rewind was not verified"));
        }
        let data = old_node.paths.data.clone();
        let skipped = self.rewinder(&verb.plan)?.scanned_later().map(|name| data.join(name));
        blocking(move || Ok(drop_cache(&data, skipped.as_deref())?)).await?;
        // The settings at the time of a crash decide what it can have lost.
        let crashed = Node {
            plan: old_node
                .plan
                .with_tuning(&record.runs_with.unwrap_or_else(|| old_node.plan.tuning())),
            ..old_node.clone()
        };
        let plan = self.rewinder(&verb.plan)?.plan(&crashed, &verb.upstream, progress).await?;
        let mark_incomplete = |record: &mut Record| {
            record.inactive_dirs.insert(verb.aside.clone(), false);
            record.fenced_inactive_dirs.insert(verb.aside.clone());
        };
        self.registry.change(&verb.plan.id, mark_incomplete).await?;
        plan.apply(&old_node, &old_node.paths.root.join(&verb.work), &verb.upstream, progress).await
    }

    /// Starts the rewound node and checks its data. If that fails, the node is stopped and the
    /// reply asks for a full copy.
    pub(crate) async fn start_rewound(
        &self,
        verb: StartRewound,
        context: &CallContext,
    ) -> Result<RebuildResult> {
        let aside = Label::parse(&verb.aside)?;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let rebuild = self
            .registry
            .get(&verb.plan.id)?
            .rebuild
            .ok_or_else(|| Error::internal("the node was not rewound"))?;
        if rebuild.method == RebuildMethod::Copy {
            return Ok(rebuild);
        }
        let failure = match self.start_and_verify(&verb.plan, context).await {
            Ok(()) => return Ok(rebuild),
            Err(e) if e.code == ErrorCode::NoLease || context.progress.is_cancelled() => {
                return Err(e);
            }
            Err(e) => e,
        };
        // A node may hang because the primary is lost. With `kept_in`, the directory `aside` is in
        // use and may have only a part of the tables, so the rewound data cannot be moved there
        // below. A full copy would then delete the last complete data.
        if failure.code == ErrorCode::EngineHangs && rebuild.kept_in.is_some() {
            return Err(failure);
        }
        self.config.runtime.stop(&instance_id(&verb.plan.id), StopMode::Kill).await?;
        let root = self.volumes.verified_root(&verb.plan)?;
        if root.dir_state(aside.as_str())? == DirectoryState::Missing {
            blocking(move || root.rename(DATA_DIR_NAME, aside.as_str())).await?;
        }
        // Data that was not rewound may have writes that its WAL did not show.
        let kept_in = if rebuild.method == RebuildMethod::Follow {
            Some(verb.aside)
        } else {
            rebuild.kept_in
        };
        self.record_rebuild(&verb.plan, RebuildResult::copy(&failure.message, kept_in)).await
    }

    async fn start_and_verify(&self, plan: &NodePlan, context: &CallContext) -> Result<()> {
        let node = self.initialised_node(plan).await?;
        context.progress.start_phase(&format!("waiting until {} has caught up", plan.name));
        self.start_until(&node, context, is_caught_up).await?;
        cancellable_with_heartbeat(
            &context.progress,
            "checking the data",
            self.rewinder(plan)?.verify(&node),
        )
        .await
    }

    /// Reads the next pages of a rewound node. Returns `None` if its data is verified already.
    pub(crate) async fn scan_pages(
        &self,
        verb: ScanPages,
        _: &CallContext,
    ) -> Result<Option<PageScan>> {
        let node = self.running_node(&verb.plan).await?;
        if !is_unverified(&node.paths.data) {
            return Ok(None);
        }
        self.rewinder(&verb.plan)?.scan_pages(&node, verb.from).await.map(Some)
    }

    /// Compares the doubtful pages that `scan_pages` found on a rewound node with those of this
    /// node.
    pub(crate) async fn compare_pages(
        &self,
        verb: ComparePages,
        _: &CallContext,
    ) -> Result<PageComparison> {
        let node = self.running_node(&verb.plan).await?;
        self.rewinder(&verb.plan)?.compare_pages(&node, verb.doubts, verb.may_flush).await
    }

    pub(crate) async fn mark_verified(&self, verb: MarkVerified, _: &CallContext) -> Result<Done> {
        let node = self.running_node(&verb.plan).await?;
        match files::unblocked::remove_file(node.paths.data.join(UNVERIFIED_FILE)).await {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e.into()),
            _ => Ok(Done {}),
        }
    }

    /// Whether the node's data was rewound and is not verified yet. Its server need not run.
    pub(crate) async fn has_unverified_data(&self, plan: &NodePlan) -> Result<bool> {
        if !self.engine(&plan.engine).is_ok_and(|engine| engine.capabilities().rewind.is_some()) {
            return Ok(false);
        }
        let mark = self.volumes.root_path(&plan.id).join(DATA_DIR_NAME).join(UNVERIFIED_FILE);
        blocking(move || Ok(files::exists(mark))).await
    }

    /// Saves the result, and returns it. With the method `Copy`, the node counts as having no data.
    async fn record_rebuild(
        &self,
        plan: &NodePlan,
        rebuild: RebuildResult,
    ) -> Result<RebuildResult> {
        let update = |record: &mut Record| {
            record.initialised = rebuild.method != RebuildMethod::Copy;
            record.wanted = DesiredRunState::Stopped;
            record.rebuild = Some(rebuild.clone());
        };
        self.registry.change(&plan.id, update).await?;
        Ok(rebuild)
    }

    fn rewinder(&self, plan: &NodePlan) -> Result<&dyn Rewinder> {
        let engine = self.engine(&plan.engine)?;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NoHandOver,
                format!("{} does not support a rewind", engine.info().title),
            )
        };
        engine.capabilities().rewind.ok_or_else(unsupported)
    }
}

/// Drops the files from the page cache, so that the checks read the disk. The cache can have good
/// content of a damaged block.
fn drop_cache(dir: &Path, skipped: Option<&Path>) -> io::Result<()> {
    if skipped == Some(dir) {
        return Ok(());
    }
    for entry in files::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            drop_cache(&entry.path(), skipped)?;
        } else if metadata.is_file() {
            rustix::fs::fadvise(files::open(entry.path())?, 0, None, rustix::fs::Advice::DontNeed)?;
        }
    }
    Ok(())
}

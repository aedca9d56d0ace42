//! Tries the definitions of a migration's source in a scratch server: a new, empty, isolated
//! instance next to the node's data, which exists only for one call.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    node::{
        heartbeat::cancellable_with_heartbeat,
        lifecycle::staging_lock_key,
        migration::with_options,
        volumes::{DATA_DIR_NAME, DirectoryState, Label},
    },
    restore::{disk_watch::RestorePurpose, stage_restore::isolated_instance_id},
};
use mainstay_drivers::{
    engine::{Exposure, Node, NodePaths, NodePlan},
    migration::{DefinitionTrial, MigrationInput},
    progress::Progress,
    runtime::StopMode,
};
use mainstay_model::{ErrorCode, ErrorKind, Result, migration::MigrationCheck};
use mainstay_rpc::verbs::{Done, RemoveScratchServer, TryDefinitions};
use std::time::Duration;

/// The directory of the scratch server. Its data directory is inside, so that the temporary
/// directories that an engine creates beside that are deleted with it.
const SCRATCH_LABEL: &str = "scratch-server";
/// A trial goes on if its caller has left, so it needs a limit of its own.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3600);
const RISK: &str = "otherwise the copy may fail, and is then undone";

impl Agent {
    /// Returns the checks of the engine's trial. If there is no scratch server for it, the result
    /// is a warning that says why.
    pub(crate) async fn try_definitions(
        &self,
        verb: TryDefinitions,
        context: &CallContext,
    ) -> Result<Vec<MigrationCheck>> {
        let Some(trial) = self.migrator(&verb.plan.engine)?.trial() else { return Ok(vec![]) };
        let id = &verb.plan.id;
        self.registry.get(id)?;
        let _lock = self.locks.acquire(staging_lock_key(id), &context.progress).await?;
        self.remove_scratch(&verb.plan).await?;
        let work = Box::pin(self.run_trial(trial, &verb, &context.progress));
        let watched = self.watch_disk(id, RestorePurpose::Additional, &context.progress, work);
        let outcome = tokio::time::timeout(TRIAL_TIMEOUT, watched).await;
        // The scratch server always ends here.
        self.remove_scratch(&verb.plan).await?;
        let not_tried = match outcome {
            Ok(Err(e)) if e.kind == ErrorKind::NoSpace => {
                MigrationCheck::not_tried(&e.message, &format!("free disk space; {RISK}"))
            }
            Ok(checks) => return checks,
            Err(_) => MigrationCheck::not_tried(
                "the trial took more than an hour",
                &format!("check whether a lock at the source blocks it; {RISK}"),
            ),
        };
        Ok(vec![not_tried])
    }

    async fn run_trial(
        &self,
        trial: &dyn DefinitionTrial,
        verb: &TryDefinitions,
        progress: &Progress,
    ) -> Result<Vec<MigrationCheck>> {
        let node = with_options(self.node(&verb.plan).await?, &verb.options);
        self.require_space_for_scratch(&verb.plan.id).await?;
        progress.start_phase("starting a scratch server");
        let scratch = match Box::pin(self.start_scratch(&node, progress)).await {
            Ok(scratch) => scratch,
            Err(e) if e.code == ErrorCode::Cancelled => return Err(e),
            Err(e) => {
                let reason = format!("the scratch server did not start: {}", e.message);
                let fix = format!("remove the cause, and check again; {RISK}");
                return Ok(vec![MigrationCheck::not_tried(&reason, &fix)]);
            }
        };
        let dump = self.dump_file(&verb.plan.cluster);
        let input = match &verb.source {
            Some(source) => MigrationInput::Source(source),
            None => MigrationInput::Dump(&dump),
        };
        let action = "trying the definitions in a scratch server";
        progress.start_phase(action);
        let trying = trial.try_definitions(&node, &scratch, input, progress);
        cancellable_with_heartbeat(progress, action, trying).await
    }

    /// Creates and starts a single server with the version, settings and accounts of `node`.
    async fn start_scratch(&self, node: &Node, progress: &Progress) -> Result<Node> {
        let label = Label::parse(SCRATCH_LABEL)?;
        let owner = self.owner_of(&node.plan).await?;
        let paths = self.volumes.prepare_staging(&node.plan, &label, owner.as_ref())?;
        self.volumes.verified_root(&node.plan)?.ensure_dir(SCRATCH_LABEL, owner.as_ref())?;
        let scratch = Node {
            plan: NodePlan { archives_wal: false, peers: None, shard: None, ..node.plan.clone() },
            paths: NodePaths { data: paths.data.join(DATA_DIR_NAME), ..paths },
            exposure: Exposure::Isolated,
            ..node.clone()
        };
        scratch.put_dir(&scratch.paths.data).await?;
        let engine = self.engine(&node.plan.engine)?;
        engine.server()?.bootstrap(&scratch).await?;
        let mut service = engine.service_for(&scratch).await?;
        service.spec.restarts = 0;
        let instance = isolated_instance_id(&node.plan.id, &label);
        self.start_isolated(&scratch, &instance, &service, progress).await?;
        if let Some(accounts) = engine.capabilities().accounts {
            accounts.ensure(&scratch).await?;
        }
        Ok(scratch)
    }

    pub(crate) async fn remove_scratch_server(
        &self,
        verb: RemoveScratchServer,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        self.remove_scratch(&verb.plan).await?;
        Ok(Done {})
    }

    /// Deletes the files of the scratch servers that an earlier run of the agent has left.
    pub(crate) async fn remove_scratch_servers(&self) {
        for record in self.registry.all() {
            let root = self.volumes.root(&record.plan.id).ok().flatten();
            let state = root.and_then(|root| root.dir_state(SCRATCH_LABEL).ok());
            if state.is_some_and(|state| state != DirectoryState::Missing)
                && let Err(e) = self.remove_scratch(&record.plan).await
            {
                tracing::warn!("the scratch server of {} was not removed: {e}", record.plan.name);
            }
        }
    }

    /// Ends the scratch server and deletes its files. Its directory goes last, as it shows that
    /// something is left.
    async fn remove_scratch(&self, plan: &NodePlan) -> Result<()> {
        let label = Label::parse(SCRATCH_LABEL)?;
        let instance = isolated_instance_id(&plan.id, &label);
        self.remove_isolated_instance(&instance, StopMode::Kill).await?;
        self.clear_isolated_files(&plan.id, &label).await?;
        let root = self.volumes.verified_root(plan)?;
        blocking(move || root.discard(SCRATCH_LABEL)).await
    }
}

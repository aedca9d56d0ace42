//! Creates, starts, stops, fences and deletes nodes. Each verb locks the node, refuses calls that
//! are older than the last one, saves the call's generation and plan, and only then acts.
//!
//! A generation is a number that the control plane sends with each call, and that grows with each
//! operation. A plan is the node's whole configuration. A fenced node is a former primary, which is
//! never started again with its data. A plan has `peers` only in a multi-primary cluster, and
//! `shard` only in a sharded one.

use crate::{
    agent::{Agent, CallContext},
    host::{files, owner::Owner, users::UserKind},
    node::{
        attached::write_attached_marker,
        heartbeat::{cancellable_with_heartbeat, with_heartbeat},
        locks::KeyedLockGuard,
        membership::StartMode,
        ready::{AwaitedInstance, is_caught_up, is_ready},
        registry::{self, DesiredRunState, Record, Stop},
        volumes::{DATA_DIR_NAME, DirectoryState},
    },
};
use futures::FutureExt;
use mainstay_drivers::{
    engine::{Exposure, InstalledEngine, Node, NodePlan, ServiceSpec},
    runtime::{InstanceId, InstanceState, InstanceStatus, StopMode},
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result, build,
    node::{EngineState, NodeObservation, NodeRole},
};
use mainstay_rpc::verbs::{
    BootstrapNode, Done, FenceNode, JoinNode, PrepareNode, ReclaimNode, ReleaseFence, RemoveMember,
    RemoveNode, ResumeNode, StartNode, StopNode, SwitchOsUser,
};
use std::{sync::Arc, time::Duration};

/// The generation of a call that belongs to no operation.
const NO_GENERATION: i64 = 0;
/// How long a node may prepare for its stop while clients still work. The stop itself does the
/// rest.
const PREPARE_STOP_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// What a verb does if the agent has no record of the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfUnknown {
    /// Creates a record for the node.
    Register,
    /// Fails, unless the node's directory exists.
    Refuse,
}

impl Agent {
    pub(crate) async fn prepare_node(
        &self,
        verb: PrepareNode,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Register).await?;
        self.prepared_node(&verb.plan).await?;
        self.refresh_firewall(&verb.plan.cluster).await;
        Ok(Done {})
    }

    /// Accepts a node whose data may be lost, after a user has confirmed that. A process that still
    /// runs is killed, as it uses files that were deleted.
    pub(crate) async fn reclaim_node(
        &self,
        verb: ReclaimNode,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Register).await?;
        let id = &verb.plan.id;
        if self.volumes.root(id)?.is_none() {
            self.config.runtime.stop(&registry::instance_id(id), StopMode::Kill).await?;
            let forget = |record: &mut Record| {
                record.initialised = false;
                record.inactive_dirs.clear();
                record.fenced = false;
                record.fenced_inactive_dirs.clear();
            };
            self.registry.change(id, forget).await?;
            self.prepared_node(&verb.plan).await?;
        }
        Ok(Done {})
    }

    /// Creates and starts the first node of a new cluster, with its accounts.
    pub(crate) async fn bootstrap_node(
        &self,
        verb: BootstrapNode,
        context: &CallContext,
    ) -> Result<Done> {
        let old_address = self.registry.find(&verb.plan.id)?.map(|r| (r.plan.address, r.plan.port));
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Register).await?;
        if old_address.is_some_and(|address| address != (verb.plan.address, verb.plan.port)) {
            // The caller has forgotten that it had already set up the node, at another address.
            self.config
                .runtime
                .stop(&registry::instance_id(&verb.plan.id), StopMode::Graceful)
                .await?;
        }
        let node = self.prepared_node(&verb.plan).await?;
        let engine = self.engine(&verb.plan.engine)?;
        if !self.registry.get(&verb.plan.id)?.initialised {
            match self.is_external_cluster(&node.plan) {
                true => write_attached_marker(&node).await?,
                false => engine.server()?.bootstrap(&node).await?,
            }
        }
        self.start_as(&node, context, StartMode::for_first_node(&verb.plan), is_ready).await?;
        if let Some(accounts) = engine.capabilities().accounts {
            accounts.ensure(&node).await?;
        }
        self.registry.change(&verb.plan.id, |r| r.initialised = true).await?;
        Ok(Done {})
    }

    /// Copies the data of `upstream` unless the node has data, and starts the node. For a replica
    /// it waits until that has caught up.
    pub(crate) async fn join_node(&self, verb: JoinNode, context: &CallContext) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Register).await?;
        let id = &verb.plan.id;
        if !self.registry.get(id)?.initialised {
            self.clear_partial_copy(id).await?;
            let node = self.prepared_node(&verb.plan).await?;
            let seeding = self
                .engine(&verb.plan.engine)?
                .capabilities()
                .backups
                .and_then(|backups| backups.replica_seeding(&verb.plan));
            match verb.from.as_ref().zip(seeding) {
                Some((host, seeding)) => {
                    self.seed_from(host, seeding, &node, &verb.upstream, &context.progress).await?
                }
                None => self.seed_locally(&node, &verb.upstream, &context.progress).await?,
            }
            self.registry.change(id, |r| r.initialised = true).await?;
        }
        let node = self.prepared_node(&verb.plan).await?;
        if verb.plan.shard.is_some() {
            return self.join_shard(&node, &verb.upstream, context).await;
        }
        if verb.plan.peers.is_some() {
            return self.start_until(&node, context, is_ready).await.map(|_| Done {});
        }
        let observation = self
            .start_until(&node, context, |observation| {
                is_caught_up(observation) || is_primary(observation)
            })
            .await?;
        if is_primary(&observation) {
            let message = format!(
                "{} has its own data and is not a replica of {}; move its data away first",
                verb.plan.name, verb.upstream.name
            );
            return Err(Error::conflict(ErrorCode::NotAReplica, message));
        }
        Ok(Done {})
    }

    /// Deletes the files of an interrupted copy.
    async fn clear_partial_copy(&self, id: &NodeId) -> Result<()> {
        let Some(root) = self.volumes.root(id)? else { return Ok(()) };
        if root.dir_state(DATA_DIR_NAME)? == DirectoryState::NonEmpty {
            self.config.runtime.stop(&registry::instance_id(id), StopMode::Kill).await?;
            files::blocking(move || root.discard(DATA_DIR_NAME)).await?;
        }
        Ok(())
    }

    /// Starts a node. It also allows writes on a running primary again, after a planned promotion
    /// that was interrupted.
    pub(crate) async fn start_node(&self, verb: StartNode, context: &CallContext) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        let observation = self.start_until(&node, context, is_ready).await?;
        // In a cluster with several primaries, each accepts writes as soon as the others let it,
        // and no earlier.
        let may_resume =
            verb.plan.peers.is_none() && verb.plan.shard.is_none() && is_primary(&observation);
        if let Some(failover) = self.engine(&verb.plan.engine)?.capabilities().failover
            && may_resume
        {
            failover.resume_writes(&node).await?;
        }
        Ok(Done {})
    }

    /// Starts the node only if the agent's own record says that it should run. An operation that
    /// needs the node stopped has recorded that. If the node runs with a problem, the steps after a
    /// start are repeated, and a replica that lacks a raised limit is restarted.
    pub(crate) async fn resume_node(
        &self,
        verb: ResumeNode,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.locks.acquire(verb.node.as_str(), &context.progress).await?;
        let Some(record) = self.registry.find(&verb.node)? else { return Ok(Done {}) };
        let should_run = record.wanted == DesiredRunState::Running
            && record.initialised
            && !record.fenced
            && self.failover.may_run(&verb.node);
        if !should_run {
            return Ok(Done {});
        }
        if self.is_running(&verb.node).await? {
            let observation = self.probe_node(&record.plan).await;
            if observation.post_start_problem.is_none() {
                return Ok(Done {});
            }
            // A replica cannot follow a primary that already runs with a raised limit.
            let lacks_limit =
                observation.pending_settings.iter().any(|setting| setting.replicas_first);
            if observation.role == Some(NodeRole::Replica) && lacks_limit {
                self.stop_cleanly(&registry::instance_id(&verb.node), context).await?;
            }
        }
        self.ensure_builds(&record.plan.version, &context.progress).await?;
        let node = self.initialised_node(&record.plan).await?;
        self.start_until(&node, context, is_ready).await?;
        Ok(Done {})
    }

    /// Cancels the node's running work, records that it must stay stopped, and stops it.
    pub(crate) async fn stop_node(&self, verb: StopNode, context: &CallContext) -> Result<Done> {
        self.cancel_work(&verb.node, verb.node.as_str(), context)?;
        let _lock = self.lock_node_by_id(&verb.node, context).await?;
        if let Some(record) = self.registry.find(&verb.node)? {
            cancellable_with_heartbeat(
                &context.progress,
                "writing a checkpoint before stopping",
                self.prepare_to_stop(&record.plan).map(Ok),
            )
            .await?;
            let stop = match record.wanted {
                DesiredRunState::Running => Some(Stop {
                    generation: record.generation,
                    was_running: self.is_running(&verb.node).await?,
                }),
                DesiredRunState::Stopped => record.stop,
            };
            // A server that waits for other members ignores a request to stop, so it is killed.
            let is_waiting = Box::pin(self.waits_for_members(&record.plan)).await;
            self.registry.put(Record { wanted: DesiredRunState::Stopped, stop, ..record }).await?;
            if is_waiting {
                self.config
                    .runtime
                    .stop(&registry::instance_id(&verb.node), StopMode::Kill)
                    .await?;
            }
        }
        self.stop_cleanly(&registry::instance_id(&verb.node), context).await?;
        Ok(Done {})
    }

    /// Changes the owner of the node's root directory, which decides the node's OS user. The next
    /// start changes the owner of the content.
    pub(crate) async fn switch_os_user(
        &self,
        verb: SwitchOsUser,
        context: &CallContext,
    ) -> Result<Done> {
        let plan = &verb.plan;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let installed =
            self.installed_engine(self.engine(&plan.engine)?.as_ref(), &plan.version).await?;
        let Some(package_user) = self.replaceable_package_user(installed.user.as_deref()) else {
            return Ok(Done {});
        };
        if !self.keeps_package_user(plan, &package_user) {
            return Ok(Done {});
        }
        let owner = self.create_users(plan).await?;
        if !self.is_running(&plan.id).await? {
            let root = self.volumes.verified_root(plan)?;
            files::blocking(move || root.set_owner(&owner)).await?;
        }
        Ok(Done {})
    }

    /// Stops an instance after it has written its data to disk, which may take long.
    pub(crate) async fn stop_cleanly(
        &self,
        instance: &InstanceId,
        context: &CallContext,
    ) -> Result<()> {
        let stop = self.config.runtime.stop(instance, StopMode::Graceful);
        with_heartbeat(
            &context.progress,
            "waiting until the database has written all data to disk and stopped",
            stop,
        )
        .await
    }

    /// Lets the engine prepare for a stop. The node is stopped even if this fails or takes too
    /// long. A node that hangs is skipped.
    pub(super) async fn prepare_to_stop(&self, plan: &NodePlan) {
        let preparing = async {
            let responds = |observation: NodeObservation| {
                observation.state != EngineState::Unknown || observation.slow
            };
            match self.is_running(&plan.id).await?
                && responds(Box::pin(self.probe_node(plan)).await)
            {
                true => {
                    self.engine(&plan.engine)?.server()?.before_stop(&self.node(plan).await?).await
                }
                false => Ok(()),
            }
        };
        match tokio::time::timeout(PREPARE_STOP_TIMEOUT, preparing).await {
            Ok(Ok(())) => {}
            Ok(Err(e)) => tracing::info!(
                node = plan.name,
                "{} is stopped without being prepared for it: {e}",
                plan.name
            ),
            Err(_) => tracing::info!(
                node = plan.name,
                "{} is stopped before it was prepared for it",
                plan.name
            ),
        }
    }

    /// Kills the node, and keeps it from starting with its data. The fence is recorded first, so
    /// that it holds even if this call is interrupted.
    pub(crate) async fn fence_node(&self, verb: FenceNode, context: &CallContext) -> Result<Done> {
        self.cancel_work(&verb.node, verb.node.as_str(), context)?;
        let _lock = self.lock_node_by_id(&verb.node, context).await?;
        // A node whose host was removed has no record anywhere.
        if self.registry.find(&verb.node)?.is_some() {
            let fence = |record: &mut Record| {
                record.fenced = true;
                record.wanted = DesiredRunState::Stopped;
            };
            self.registry.change(&verb.node, fence).await?;
        }
        self.config.runtime.stop(&registry::instance_id(&verb.node), StopMode::Kill).await?;
        self.failover.mark_fenced(&verb.node, &*self.config.endpoint).await?;
        Ok(Done {})
    }

    pub(crate) async fn release_fence(
        &self,
        verb: ReleaseFence,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node_by_id(&verb.node, context).await?;
        if self.registry.find(&verb.node)?.is_some() {
            self.registry.change(&verb.node, |r| r.fenced = false).await?;
        }
        Ok(Done {})
    }

    /// Stops the node and deletes everything of it. Its record is deleted after its files, so that
    /// an interrupted call can be repeated.
    pub(crate) async fn remove_node(
        &self,
        verb: RemoveNode,
        context: &CallContext,
    ) -> Result<Done> {
        let id = verb.node;
        self.cancel_work(&id, id.as_str(), context)?;
        self.cancel_work(&id, &staging_lock_key(&id), context)?;
        let _lock = self.lock_node_by_id(&id, context).await?;
        let _staging_lock = self.locks.acquire(staging_lock_key(&id), &context.progress).await?;
        self.end_isolated_instances(Some(&id)).await?;
        if let Some(record) = self.registry.find(&id)? {
            self.remove_spool_of_node(&id, &record.plan.cluster).await?;
            self.remove_dump_if_last_node(&record).await?;
            if self.is_external_cluster(&record.plan) {
                self.release_attached(&record.plan).await;
            } else if self.may_wait_for_majority(&record.plan).await {
                // The node's data is deleted next, so a clean stop would save nothing.
                self.config.runtime.stop(&registry::instance_id(&id), StopMode::Kill).await?;
            }
        }
        self.config.runtime.stop(&registry::instance_id(&id), StopMode::Graceful).await?;
        self.config.runtime.remove(&registry::instance_id(&id)).await?;
        for label in self.markers.labels(&id)? {
            self.clear_isolated_files(&id, &label).await?;
            self.markers.remove(&id, &label).await?;
        }
        let volumes = self.volumes.clone();
        let record = self.registry.find(&id)?;
        let node = id.clone();
        let cluster = record.as_ref().map(|record| record.plan.cluster.clone());
        files::blocking(move || volumes.remove(&node, record.as_ref().map(|r| &r.plan))).await?;
        self.samplers.forget(&id).await?;
        self.comparisons.discard(&id);
        self.health.forget(&id);
        self.response_tracker.forget(&id);
        self.maintenance.forget(&id);
        self.registry.remove(&id).await?;
        if let Some(cluster) = cluster {
            self.refresh_firewall(&cluster).await;
            self.delete_users(&cluster, &[UserKind::Nodes, UserKind::Companion]).await?;
        }
        Ok(Done {})
    }

    /// Makes the primary forget the node `verb.leaving`.
    pub(crate) async fn remove_member(
        &self,
        verb: RemoveMember,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.primary, context, IfUnknown::Refuse).await?;
        let node = self.node(&verb.primary).await?;
        match verb.primary.peers {
            Some(_) => self.multi_primary(&node)?.remove_member(&node, &verb.leaving).await?,
            None => {
                self.engine(&verb.primary.engine)?
                    .replicas()?
                    .remove_replica(&node, &verb.leaving)
                    .await?
            }
        }
        Ok(Done {})
    }

    /// Locks the node, checks that the call is not older than the last one, saves the plan, and
    /// installs the node's builds if this host lacks them.
    pub(crate) async fn lock_node(
        &self,
        plan: &NodePlan,
        context: &CallContext,
        if_unknown: IfUnknown,
    ) -> Result<KeyedLockGuard<'_>> {
        let lock = self.locks.acquire(plan.id.as_str(), &context.progress).await?;
        let mut record = match self.registry.find(&plan.id)? {
            Some(record) => record,
            None => self.first_record(plan, if_unknown)?,
        };
        require_current_generation(&record, context.generation)?;
        if (&record.plan.cluster, &record.plan.engine) != (&plan.cluster, &plan.engine) {
            let message = format!(
                "node {} already belongs to cluster {} ({}) on this host",
                plan.id, record.plan.cluster_name, record.plan.engine
            );
            return Err(Error::conflict(ErrorCode::OtherCluster, message));
        }
        if record.runs_with.is_none() && record.initialised {
            // Records of earlier versions do not have this.
            record.runs_with = Some(record.plan.tuning());
        }
        record.plan = plan.clone();
        record.generation = context.generation;
        self.registry.put(record).await?;
        Box::pin(self.ensure_builds(&plan.version, &context.progress)).await?;
        Ok(lock)
    }

    /// Cancels the work under `key`, unless the call is older than the last one.
    pub(crate) fn cancel_work(
        &self,
        node: &NodeId,
        key: &str,
        context: &CallContext,
    ) -> Result<()> {
        if let Some(record) = self.registry.find(node)? {
            require_current_generation(&record, context.generation)?;
        }
        self.locks.cancel(key);
        Ok(())
    }

    /// Like [`Agent::lock_node`], for a call without a plan. The node need not exist.
    pub(crate) async fn lock_node_by_id(
        &self,
        node: &NodeId,
        context: &CallContext,
    ) -> Result<KeyedLockGuard<'_>> {
        let lock = self.locks.acquire(node.as_str(), &context.progress).await?;
        if let Some(record) = self.registry.find(node)? {
            require_current_generation(&record, context.generation)?;
            self.registry.put(Record { generation: context.generation, ..record }).await?;
        }
        Ok(lock)
    }

    /// Creates the first record of a node. If the agent's records were lost, an existing directory
    /// with this node's identity is used with its data.
    fn first_record(&self, plan: &NodePlan, if_unknown: IfUnknown) -> Result<Record> {
        // `None` means that the node has no directory.
        let has_data = match self.volumes.root(&plan.id)? {
            Some(_) => Some(
                self.volumes.verified_root(plan)?.dir_state(DATA_DIR_NAME)?
                    == DirectoryState::NonEmpty,
            ),
            None => None,
        };
        if if_unknown == IfUnknown::Refuse && has_data.is_none() {
            return Err(Error::not_found("node", plan.id.as_str()));
        }
        Ok(Record {
            plan: plan.clone(),
            generation: 0,
            initialised: has_data.unwrap_or(false),
            wanted: DesiredRunState::Stopped,
            role: None,
            inactive_dirs: Default::default(),
            fenced: false,
            fenced_inactive_dirs: Default::default(),
            runs_with: None,
            refused: None,
            held_back: None,
            rebuild: None,
            inactive_dir_holds: Default::default(),
            stop: None,
            history: None,
            service_revision: None,
        })
    }

    /// Returns the node as its engine needs it.
    pub(crate) async fn node(&self, plan: &NodePlan) -> Result<Node> {
        let installed =
            self.installed_engine(self.engine(&plan.engine)?.as_ref(), &plan.version).await?;
        let (user, isolation) = self.isolation(plan, installed.user);
        // No start, promotion or restore may admit a user that the control plane has yet to disable.
        let mut current_plan = plan.clone();
        current_plan.accounts.disable_expired((self.config.clock)());
        Ok(Node {
            plan: current_plan,
            paths: self.volumes.node_paths(&plan.id),
            installed: InstalledEngine {
                user,
                version: build::plain_version(&installed.version).into(),
                ..installed
            },
            isolation,
            remote_files: self.remote_files(plan),
            exposure: Exposure::Served,
            migration: Default::default(),
            extension_faults: self.extension_faults(&plan.version),
            runtime: Arc::clone(&self.config.runtime),
        })
    }

    /// Creates the node's missing OS users and directories, and returns the node.
    pub(crate) async fn prepared_node(&self, plan: &NodePlan) -> Result<Node> {
        self.ensure_users(plan).await?;
        let node = self.node(plan).await?;
        let owner = Owner::for_user(node.installed.user.as_deref())?;
        let initialised = self.registry.get(&plan.id)?.initialised;
        let volumes = self.volumes.clone();
        let plan = plan.clone();
        files::blocking(move || volumes.prepare(&plan, owner.as_ref(), initialised)).await?;
        Ok(node)
    }

    /// Returns the prepared node. Fails if it is fenced or its data is incomplete.
    pub(crate) async fn initialised_node(&self, plan: &NodePlan) -> Result<Node> {
        let record = self.registry.get(&plan.id)?;
        require_not_fenced(&record)?;
        if !record.initialised {
            let message =
                format!("the database of {} is not complete: its setup did not finish", plan.name);
            return Err(Error::conflict(ErrorCode::NotInitialised, message));
        }
        self.prepared_node(plan).await
    }

    /// Starts the node, lets the engine apply what it needs after a start, and waits until
    /// `is_done` is true.
    pub(crate) async fn start_until(
        &self,
        node: &Node,
        context: &CallContext,
        is_done: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        self.start_as(node, context, StartMode::Normal, is_done).await
    }

    /// Like [`Agent::start_until`], with a start mode. Refuses a node that is fenced or held back,
    /// or that another primary may have replaced. Records the role that the node starts in.
    pub(crate) async fn start_as(
        &self,
        node: &Node,
        context: &CallContext,
        start: StartMode,
        is_done: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        let engine = self.engine(&node.plan.engine)?;
        require_not_fenced(&self.registry.get(&node.plan.id)?)?;
        // A retired host starts a node only so that its data can be saved.
        if !self.failover.may_run(&node.plan.id) && !self.claims.is_retired() {
            let message = format!(
                "{} is not started until its host knows that no other node has become the primary",
                node.plan.name
            );
            return Err(Error::unavailable(ErrorCode::NoLease, message));
        }
        Box::pin(self.require_not_held_back(&node.plan.id, context)).await?;
        let mark_running = |record: &mut Record| {
            record.wanted = DesiredRunState::Running;
            record.stop = None;
        };
        self.registry.change(&node.plan.id, mark_running).await?;
        if self.is_external_cluster(&node.plan) {
            engine.after_start(node).await?;
            return Ok(self.probe_engine(engine.as_ref(), node).await);
        }
        let service = self.start_with_fallback(engine.as_ref(), node, context, start).await?;
        with_heartbeat(
            &context.progress,
            &format!("waiting until {} is ready", node.plan.name),
            engine.after_start(node),
        )
        .await?;
        let awaited = AwaitedInstance::for_node(node, &service, &context.progress);
        let observation = self.wait_until(&awaited, is_done).await?;
        let history = observation
            .position
            .as_ref()
            .filter(|_| is_primary(&observation))
            .map(|position| position.history.clone());
        let record_role = |record: &mut Record| {
            record.role = observation.role;
            record.history = history;
        };
        self.registry.change(&node.plan.id, record_role).await?;
        Ok(observation)
    }

    /// Writes the configuration, then starts the process. A running process is not changed.
    pub(crate) async fn ensure_instance(
        &self,
        node: &Node,
        id: &InstanceId,
        service: &ServiceSpec,
    ) -> Result<InstanceStatus> {
        let instance = self.config.runtime.inspect(id).await?;
        if instance.state == InstanceState::Running {
            return Ok(instance);
        }
        node.put_files(service.files.clone()).await?;
        self.config.runtime.ensure_running(id, &service.spec).await
    }

    pub(crate) async fn is_running(&self, node: &NodeId) -> Result<bool> {
        Ok(self.config.runtime.inspect(&registry::instance_id(node)).await?.state
            == InstanceState::Running)
    }
}

/// Fails if the node is fenced, as its data must not be served again.
fn require_not_fenced(record: &Record) -> Result<()> {
    if !record.fenced {
        return Ok(());
    }
    let message = format!(
        "{} is no longer the primary and may have writes that no other node has",
        record.plan.name
    );
    Err(Error::conflict(ErrorCode::Fenced, message))
}

/// Returns the key of the lock for work next to a node's live data, such as a restore.
pub(crate) fn staging_lock_key(node: &NodeId) -> String {
    format!("{node}/beside")
}

fn is_primary(observation: &NodeObservation) -> bool {
    is_ready(observation) && observation.role == Some(NodeRole::Primary)
}

/// Fails if the call is outdated. It is for calls that change nothing, which may lack a generation.
pub(crate) fn require_current_generation_if_given(record: &Record, generation: i64) -> Result<()> {
    if generation == NO_GENERATION {
        Ok(())
    } else {
        require_current_generation(record, generation)
    }
}

fn require_current_generation(record: &Record, generation: i64) -> Result<()> {
    if generation >= record.generation {
        return Ok(());
    }
    let name = &record.plan.name;
    let message = format!(
        "a newer command for {name} was already run (generation {}); this one is outdated (generation {generation})",
        record.generation
    );
    Err(Error::conflict(ErrorCode::StaleGeneration, message))
}

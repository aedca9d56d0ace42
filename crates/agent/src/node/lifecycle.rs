//! Creates, starts, stops, configures and deletes nodes. Each verb locks the node, refuses calls
//! that are older than the last one, saves the call's generation and plan, and only then acts.

use crate::{
    agent::{Agent, CallContext},
    host::{files, owner::Owner, users::Runs},
    node::{
        attached::prepare_notes,
        heartbeat::{cancellable, going_on},
        locks::NodeLockGuard,
        membership::Start,
        ready::{AwaitedInstance, is_in_step, is_ready},
        registry::{self, DesiredRunState, Record, Stop},
        volumes::{DATA, DirectoryState},
    },
};
use futures::FutureExt;
use mainstay_drivers::{
    engine::{ConfigureOutcome, Exposure, InstalledEngine, Node, NodePlan, ServiceSpec},
    runtime::{InstanceId, InstanceState, InstanceStatus, StopMode},
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result, build,
    node::{EngineState, NodeObservation, NodeRole},
};
use mainstay_rpc::verbs::{
    BootstrapNode, ConfigureNode, Done, EnsureAccounts, FenceNode, JoinNode, PrepareNode,
    ReclaimNode, RefuseClients, ReleaseFence, RemoveMember, RemoveNode, ResumeNode, StartNode,
    StopNode, SwitchOsUser,
};
use std::{sync::Arc, time::Duration};

/// How long a node may prepare its stop while clients still work. The stop itself does the rest.
const BEFORE_STOP: Duration = Duration::from_secs(10 * 60);

/// Whether a verb may be the first one for a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entry {
    New,
    Known,
}

impl Agent {
    pub(crate) async fn prepare_node(&self, verb: PrepareNode, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::New).await?;
        self.prepared(&verb.plan).await?;
        self.guard_again(&verb.plan.cluster).await;
        Ok(Done {})
    }

    /// Accepts a node whose data may be lost. Called only after a user has confirmed that. A
    /// process that still runs uses files that were deleted.
    pub(crate) async fn reclaim_node(&self, verb: ReclaimNode, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::New).await?;
        let id = &verb.plan.id;
        if self.volumes.root(id)?.is_none() {
            self.parts.runtime.stop(&registry::served(id), StopMode::Kill).await?;
            let forget = |r: &mut Record| {
                (r.initialised, r.asides, r.fenced, r.fenced_asides) =
                    (false, Default::default(), false, Default::default());
            };
            self.registry.change(id, forget).await?;
            self.prepared(&verb.plan).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn bootstrap_node(
        &self,
        verb: BootstrapNode,
        act: &CallContext,
    ) -> Result<Done> {
        let before = self.registry.find(&verb.plan.id)?.map(|r| (r.plan.address, r.plan.port));
        let _held = self.enter(&verb.plan, act, Entry::New).await?;
        if before.is_some_and(|at| at != (verb.plan.address, verb.plan.port)) {
            // The caller has forgotten that it had already set up the node, at another address.
            self.parts.runtime.stop(&registry::served(&verb.plan.id), StopMode::Graceful).await?;
        }
        let node = self.prepared(&verb.plan).await?;
        let engine = self.engine(&verb.plan.engine)?;
        if !self.registry.get(&verb.plan.id)?.initialised {
            match self.is_attached(&node.plan) {
                true => prepare_notes(&node).await?,
                false => engine.server()?.bootstrap(&node).await?,
            }
        }
        self.run_as(&node, act, Start::first_of(&verb.plan), is_ready).await?;
        if let Some(accounts) = engine.capabilities().accounts {
            accounts.ensure(&node).await?;
        }
        self.registry.change(&verb.plan.id, |r| r.initialised = true).await?;
        Ok(Done {})
    }

    pub(crate) async fn join_node(&self, verb: JoinNode, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::New).await?;
        let id = &verb.plan.id;
        if !self.registry.get(id)?.initialised {
            self.clear_half_copy(id).await?;
            let node = self.prepared(&verb.plan).await?;
            let seeds = self
                .engine(&verb.plan.engine)?
                .capabilities()
                .backups
                .and_then(|backups| backups.replica_seeding(&verb.plan));
            match verb.from.as_ref().zip(seeds) {
                Some((host, seeds)) => {
                    self.seed_from(host, seeds, &node, &verb.upstream, &act.progress).await?
                }
                None => self.join(&node, &verb.upstream, &act.progress).await?,
            }
            self.registry.change(id, |r| r.initialised = true).await?;
        }
        let node = self.prepared(&verb.plan).await?;
        if verb.plan.shard.is_some() {
            return self.join_shard(&node, &verb.upstream, act).await;
        }
        if verb.plan.peers.is_some() {
            return self.run(&node, act, is_ready).await.map(|_| Done {});
        }
        let seen = self.run(&node, act, |seen| is_in_step(seen) || is_primary(seen)).await?;
        if is_primary(&seen) {
            let sentence = format!(
                "{} has its own data and is not a replica of {}; move its data away first",
                verb.plan.name, verb.upstream.name
            );
            return Err(Error::conflict(ErrorCode::NotAReplica, sentence));
        }
        Ok(Done {})
    }

    /// Deletes what an interrupted copy left.
    async fn clear_half_copy(&self, id: &NodeId) -> Result<()> {
        let Some(root) = self.volumes.root(id)? else { return Ok(()) };
        if root.stands(DATA)? == DirectoryState::NonEmpty {
            self.parts.runtime.stop(&registry::served(id), StopMode::Kill).await?;
            files::blocking(move || root.discard(DATA)).await?;
        }
        Ok(())
    }

    /// Also allows writes on a running primary again, after a planned promotion that was
    /// interrupted.
    pub(crate) async fn start_node(&self, verb: StartNode, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let node = self.complete(&verb.plan).await?;
        let seen = self.run(&node, act, is_ready).await?;
        // Of several primaries, each accepts writes as soon as the others let it, and no earlier.
        let may_resume =
            verb.plan.peers.is_none() && verb.plan.shard.is_none() && is_primary(&seen);
        if let Some(failover) =
            self.engine(&verb.plan.engine)?.capabilities().failover.filter(|_| may_resume)
        {
            failover.resume_writes(&node).await?;
        }
        Ok(Done {})
    }

    /// Starts the node only if it was running before, by the agent's own record. An operation that
    /// needs the node stopped has recorded that. For one that runs with a problem, the steps after
    /// a start are repeated, and a replica that lacks a raised limit is restarted.
    pub(crate) async fn resume_node(&self, verb: ResumeNode, act: &CallContext) -> Result<Done> {
        let _held = self.locks.hold(verb.node.as_str(), &act.progress).await?;
        let Some(record) = self.registry.find(&verb.node)? else { return Ok(Done {}) };
        let wanted = record.wanted == DesiredRunState::Running
            && record.initialised
            && !record.fenced
            && self.leads.may_run(&verb.node);
        if !wanted {
            return Ok(Done {});
        }
        if self.runs(&verb.node).await? {
            let seen = self.probe_one(&record.plan).await;
            if seen.post_start_problem.is_none() {
                return Ok(Done {});
            }
            // A replica cannot follow a primary that already runs with a raised limit.
            let lacks_limit = seen.pending_settings.iter().any(|setting| setting.replicas_first);
            if seen.role == Some(NodeRole::Replica) && lacks_limit {
                self.stop_cleanly(&registry::served(&verb.node), act).await?;
            }
        }
        self.ensure_builds(&record.plan.version, &act.progress).await?;
        let node = self.complete(&record.plan).await?;
        self.run(&node, act, is_ready).await?;
        Ok(Done {})
    }

    pub(crate) async fn stop_node(&self, verb: StopNode, act: &CallContext) -> Result<Done> {
        self.cancel(&verb.node, verb.node.as_str(), act)?;
        let _held = self.enter_by_id(&verb.node, act).await?;
        if let Some(record) = self.registry.find(&verb.node)? {
            cancellable(
                &act.progress,
                "writing a checkpoint before stopping",
                self.before_stop(&record.plan).map(Ok),
            )
            .await?;
            let stop = match record.wanted {
                DesiredRunState::Running => Some(Stop {
                    generation: record.generation,
                    was_running: self.runs(&verb.node).await?,
                }),
                DesiredRunState::Stopped => record.stop,
            };
            let is_waiting = Box::pin(self.waits_for_members(&record.plan)).await;
            self.registry.put(Record { wanted: DesiredRunState::Stopped, stop, ..record }).await?;
            if is_waiting {
                self.parts.runtime.stop(&registry::served(&verb.node), StopMode::Kill).await?;
            }
        }
        self.stop_cleanly(&registry::served(&verb.node), act).await?;
        Ok(Done {})
    }

    /// Only the node's directory changes here, which decides; the next start changes what is in it.
    pub(crate) async fn switch_os_user(
        &self,
        verb: SwitchOsUser,
        act: &CallContext,
    ) -> Result<Done> {
        let plan = &verb.plan;
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let installed = self.installed(self.engine(&plan.engine)?.as_ref(), &plan.version).await?;
        let Some(shared) = self.replaceable(installed.user.as_deref()) else { return Ok(Done {}) };
        if !self.stays_shared(plan, &shared) {
            return Ok(Done {});
        }
        let owner = self.create_users(plan).await?;
        if !self.runs(&plan.id).await? {
            let root = self.volumes.own_root(plan)?;
            files::blocking(move || root.give_to(&owner)).await?;
        }
        Ok(Done {})
    }

    /// Lets the database write its data to disk first, which may take long.
    pub(crate) async fn stop_cleanly(
        &self,
        instance: &InstanceId,
        act: &CallContext,
    ) -> Result<()> {
        let stop = self.parts.runtime.stop(instance, StopMode::Graceful);
        going_on(
            &act.progress,
            "waiting until the database has written all data to disk and stopped",
            stop,
        )
        .await
    }

    /// The node is stopped even if this fails or takes too long. A node that hangs is not asked.
    async fn before_stop(&self, plan: &NodePlan) {
        let stopping = async {
            let answers = |seen: NodeObservation| seen.state != EngineState::Unknown || seen.slow;
            match self.runs(&plan.id).await? && answers(Box::pin(self.probe_one(plan)).await) {
                true => {
                    self.engine(&plan.engine)?.server()?.before_stop(&self.node(plan).await?).await
                }
                false => Ok(()),
            }
        };
        match tokio::time::timeout(BEFORE_STOP, stopping).await {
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

    /// The fence is recorded first, so that nothing starts the node again even if this call is
    /// interrupted.
    pub(crate) async fn fence_node(&self, verb: FenceNode, act: &CallContext) -> Result<Done> {
        self.cancel(&verb.node, verb.node.as_str(), act)?;
        let _held = self.enter_by_id(&verb.node, act).await?;
        // A node whose host was removed is known nowhere.
        if self.registry.find(&verb.node)?.is_some() {
            self.registry
                .change(&verb.node, |r| (r.fenced, r.wanted) = (true, DesiredRunState::Stopped))
                .await?;
        }
        self.parts.runtime.stop(&registry::served(&verb.node), StopMode::Kill).await?;
        self.leads.end_lead(&verb.node, &*self.parts.endpoint).await.map(|()| Done {})
    }

    pub(crate) async fn release_fence(
        &self,
        verb: ReleaseFence,
        act: &CallContext,
    ) -> Result<Done> {
        let _held = self.enter_by_id(&verb.node, act).await?;
        if self.registry.find(&verb.node)?.is_some() {
            self.registry.change(&verb.node, |r| r.fenced = false).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn remove_node(&self, verb: RemoveNode, act: &CallContext) -> Result<Done> {
        let id = verb.node;
        self.cancel(&id, id.as_str(), act)?;
        self.cancel(&id, &beside_key(&id), act)?;
        let _held = self.enter_by_id(&id, act).await?;
        let _beside = self.locks.hold(beside_key(&id), &act.progress).await?;
        self.end_isolated_of(Some(&id)).await?;
        if let Some(record) = self.registry.find(&id)? {
            self.end_keeper_of(&id, &record.plan.cluster).await?;
            self.remove_dump_with(&record).await?;
            if self.is_attached(&record.plan) {
                self.leave_attached(&record.plan).await;
            } else if self.may_wait_for_majority(&record.plan).await {
                // Its data is deleted next, so a clean stop would save nothing.
                self.parts.runtime.stop(&registry::served(&id), StopMode::Kill).await?;
            }
        }
        self.parts.runtime.stop(&registry::served(&id), StopMode::Graceful).await?;
        self.parts.runtime.remove(&registry::served(&id)).await?;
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
        self.answers.forget(&id);
        self.findings.forget(&id);
        self.registry.remove(&id).await?;
        if let Some(cluster) = cluster {
            self.guard_again(&cluster).await;
            self.delete_users(&cluster, &[Runs::Nodes, Runs::Companion]).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn remove_member(
        &self,
        verb: RemoveMember,
        act: &CallContext,
    ) -> Result<Done> {
        let _held = self.enter(&verb.primary, act, Entry::Known).await?;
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

    /// A stopped node gets its settings at the next start.
    pub(crate) async fn configure_node(
        &self,
        verb: ConfigureNode,
        act: &CallContext,
    ) -> Result<ConfigureOutcome> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        if !self.runs(&verb.plan.id).await? {
            return Ok(ConfigureOutcome::Unchanged);
        }
        let node = self.complete(&verb.plan).await?;
        self.configure(self.engine(&verb.plan.engine)?.as_ref(), &node).await
    }

    pub(crate) async fn ensure_accounts(
        &self,
        verb: EnsureAccounts,
        act: &CallContext,
    ) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let node = self.complete(&verb.plan).await?;
        if let Some(accounts) = self.engine(&verb.plan.engine)?.capabilities().accounts {
            accounts.ensure(&node).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn refuse_clients(
        &self,
        verb: RefuseClients,
        act: &CallContext,
    ) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let node = self.complete(&verb.plan).await?;
        if let Some(accounts) = self.engine(&verb.plan.engine)?.capabilities().accounts {
            accounts.refuse_clients(&node).await?;
        }
        Ok(Done {})
    }

    /// Locks the node, checks that the call is not older than the last one, and installs the node's
    /// builds if this host lacks them.
    pub(crate) async fn enter(
        &self,
        plan: &NodePlan,
        act: &CallContext,
        entry: Entry,
    ) -> Result<NodeLockGuard<'_>> {
        let held = self.locks.hold(plan.id.as_str(), &act.progress).await?;
        let mut record = match self.registry.find(&plan.id)? {
            Some(record) => record,
            None => self.meet(plan, entry)?,
        };
        refuse_stale(&record, act.generation)?;
        if (&record.plan.cluster, &record.plan.engine) != (&plan.cluster, &plan.engine) {
            let sentence = format!(
                "node {} already belongs to cluster {} ({}) on this host",
                plan.id, record.plan.cluster_name, record.plan.engine
            );
            return Err(Error::conflict(ErrorCode::OtherCluster, sentence));
        }
        if record.runs_with.is_none() && record.initialised {
            // Records of earlier versions do not have this.
            record.runs_with = Some(record.plan.tuning());
        }
        record.plan = plan.clone();
        record.generation = act.generation;
        self.registry.put(record).await?;
        Box::pin(self.ensure_builds(&plan.version, &act.progress)).await?;
        Ok(held)
    }

    /// Cancels the work under `key`, unless the call is older than the last one.
    pub(crate) fn cancel(&self, node: &NodeId, key: &str, act: &CallContext) -> Result<()> {
        if let Some(record) = self.registry.find(node)? {
            refuse_stale(&record, act.generation)?;
        }
        self.locks.cancel(key);
        Ok(())
    }

    pub(crate) async fn enter_by_id(
        &self,
        node: &NodeId,
        act: &CallContext,
    ) -> Result<NodeLockGuard<'_>> {
        let held = self.locks.hold(node.as_str(), &act.progress).await?;
        if let Some(record) = self.registry.find(node)? {
            refuse_stale(&record, act.generation)?;
            self.registry.put(Record { generation: act.generation, ..record }).await?;
        }
        Ok(held)
    }

    /// The first record of a node. If the agent's records were lost, an existing directory with
    /// this node's identity is used with its data.
    fn meet(&self, plan: &NodePlan, entry: Entry) -> Result<Record> {
        let found = match self.volumes.root(&plan.id)? {
            Some(_) => Some(self.volumes.own_root(plan)?.stands(DATA)? == DirectoryState::NonEmpty),
            None => None,
        };
        if entry == Entry::Known && found.is_none() {
            return Err(Error::not_found("node", plan.id.as_str()));
        }
        Ok(Record {
            plan: plan.clone(),
            generation: 0,
            initialised: found.unwrap_or(false),
            wanted: DesiredRunState::Stopped,
            role: None,
            asides: Default::default(),
            fenced: false,
            fenced_asides: Default::default(),
            runs_with: None,
            refused: None,
            held_back: None,
            rebuild: None,
            held_asides: Default::default(),
            stop: None,
            history: None,
            service_revision: None,
        })
    }

    /// The node as its engine needs it.
    pub(crate) async fn node(&self, plan: &NodePlan) -> Result<Node> {
        let installed = self.installed(self.engine(&plan.engine)?.as_ref(), &plan.version).await?;
        let (user, isolation) = self.isolation(plan, installed.user);
        Ok(Node {
            plan: plan.clone(),
            paths: self.volumes.served(&plan.id),
            installed: InstalledEngine {
                user,
                version: build::plain_version(&installed.version).into(),
                ..installed
            },
            isolation,
            remote_files: self.far_files(plan),
            exposure: Exposure::Served,
            runtime: Arc::clone(&self.parts.runtime),
        })
    }

    /// The node, after its missing directories were created.
    pub(crate) async fn prepared(&self, plan: &NodePlan) -> Result<Node> {
        self.ensure_users(plan).await?;
        let node = self.node(plan).await?;
        let owner = Owner::of(node.installed.user.as_deref())?;
        let initialised = self.registry.get(&plan.id)?.initialised;
        let volumes = self.volumes.clone();
        let plan = plan.clone();
        files::blocking(move || volumes.prepare(&plan, owner.as_ref(), initialised)).await?;
        Ok(node)
    }

    /// The node; an error if its data is missing.
    pub(crate) async fn complete(&self, plan: &NodePlan) -> Result<Node> {
        let record = self.registry.get(&plan.id)?;
        refuse_fenced(&record)?;
        if !record.initialised {
            let sentence =
                format!("the database of {} is not complete: its setup did not finish", plan.name);
            return Err(Error::conflict(ErrorCode::NotInitialised, sentence));
        }
        self.prepared(plan).await
    }

    /// Starts the node, waits until `good` is true, and lets the engine apply what it needs after a
    /// start.
    pub(crate) async fn run(
        &self,
        node: &Node,
        act: &CallContext,
        good: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        self.run_as(node, act, Start::Usual, good).await
    }

    pub(crate) async fn run_as(
        &self,
        node: &Node,
        act: &CallContext,
        start: Start,
        good: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        let engine = self.engine(&node.plan.engine)?;
        refuse_fenced(&self.registry.get(&node.plan.id)?)?;
        // A retired host starts a node only so that its data can be saved.
        if !self.leads.may_run(&node.plan.id) && !self.claims.is_retired() {
            let sentence = format!(
                "{} is not started until its host knows that no other node has become the primary",
                node.plan.name
            );
            return Err(Error::unavailable(ErrorCode::NoLease, sentence));
        }
        Box::pin(self.hold_back(&node.plan.id, act)).await?;
        let want = |record: &mut Record| {
            record.wanted = DesiredRunState::Running;
            record.stop = None;
        };
        self.registry.change(&node.plan.id, want).await?;
        if self.is_attached(&node.plan) {
            engine.after_start(node).await?;
            return Ok(self.look(engine.as_ref(), node).await);
        }
        let service = self.come_up(engine.as_ref(), node, act, start).await?;
        going_on(
            &act.progress,
            &format!("waiting until {} is ready", node.plan.name),
            engine.after_start(node),
        )
        .await?;
        let awaited = AwaitedInstance::served(node, &service, &act.progress);
        let seen = self.wait_until(&awaited, good).await?;
        let history = seen
            .position
            .as_ref()
            .filter(|_| is_primary(&seen))
            .map(|position| position.history.clone());
        self.registry.change(&node.plan.id, |r| (r.role, r.history) = (seen.role, history)).await?;
        Ok(seen)
    }

    /// Writes the configuration, then starts the process. A running process is not changed.
    pub(crate) async fn ensure_instance(
        &self,
        node: &Node,
        id: &InstanceId,
        service: &ServiceSpec,
    ) -> Result<InstanceStatus> {
        let instance = self.parts.runtime.inspect(id).await?;
        if instance.state == InstanceState::Running {
            return Ok(instance);
        }
        node.put_files(service.files.clone()).await?;
        self.parts.runtime.ensure_running(id, &service.spec).await
    }

    pub(crate) async fn runs(&self, node: &NodeId) -> Result<bool> {
        Ok(self.parts.runtime.inspect(&registry::served(node)).await?.state
            == InstanceState::Running)
    }
}

/// The data of a fenced node must not be served again.
fn refuse_fenced(record: &Record) -> Result<()> {
    if !record.fenced {
        return Ok(());
    }
    let sentence = format!(
        "{} is no longer the primary and may have writes that no other node has",
        record.plan.name
    );
    Err(Error::conflict(ErrorCode::Fenced, sentence))
}

/// The lock for work next to a node's live data, while the node runs.
pub(crate) fn beside_key(node: &NodeId) -> String {
    format!("{node}/beside")
}

fn is_primary(seen: &NodeObservation) -> bool {
    is_ready(seen) && seen.role == Some(NodeRole::Primary)
}

/// For calls that change nothing: a call without a generation is accepted too.
pub(crate) fn refuse_past(record: &Record, generation: i64) -> Result<()> {
    if generation == 0 { Ok(()) } else { refuse_stale(record, generation) }
}

fn refuse_stale(record: &Record, generation: i64) -> Result<()> {
    if generation >= record.generation {
        return Ok(());
    }
    let name = &record.plan.name;
    let sentence = format!(
        "a newer command for {name} was already run (generation {}); this one is outdated (generation {generation})",
        record.generation
    );
    Err(Error::conflict(ErrorCode::StaleGeneration, sentence))
}

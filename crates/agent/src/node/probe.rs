//! Reads the state, the resource usage and the logs of nodes. These calls change no node, so they
//! take no lock and are never refused as outdated.

use crate::{
    agent::{Agent, CallContext},
    host::{files::blocking, tree::tree_bytes},
    node::{
        membership,
        ready::ENGINE_PROBE_TIMEOUT,
        registry::{Record, instance_id},
        slow_probes::ProbeTimeout,
        volumes::DATA_DIR_NAME,
    },
    text::clean,
};
use mainstay_drivers::{
    engine::{Engine, Node, NodePlan},
    runtime::{InstanceState, InstanceStatus},
};
use mainstay_model::{
    Error, ErrorCode, Message, NodeId, Result,
    backup::UnloggedTable,
    node::{EngineState, NodeObservation},
};
use mainstay_rpc::verbs::{
    FindVolatileData, GetNodeLogs, GetNodeUsage, HostMeasurement, ListUnloggedTables, MeasureNodes,
    NodeMeasurement, NodeUsageReply, PollNodes, ProbeNodes,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The time limit of a probe, even if the runtime hangs.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(4);
/// The most log lines that fit into one message.
const MAX_LOG_LINES: u64 = 2_000;

impl Agent {
    pub(crate) async fn probe_nodes(
        &self,
        verb: ProbeNodes,
        _: &CallContext,
    ) -> Result<BTreeMap<String, NodeObservation>> {
        let probes = verb
            .plans
            .iter()
            .map(|plan| async { (plan.id.to_string(), self.probe_node(plan).await) });
        Ok(futures::future::join_all(probes).await.into_iter().collect())
    }

    /// Probes the nodes with their cached plans. Returns `None` if the cache lacks a plan, so that
    /// the caller sends all plans.
    pub(crate) async fn poll_nodes(
        &self,
        verb: PollNodes,
        _: &CallContext,
    ) -> Result<Option<Vec<NodeObservation>>> {
        let Some(plans) = self.plan_cache.resolve(verb) else { return Ok(None) };
        Ok(Some(futures::future::join_all(plans.iter().map(|plan| self.probe_node(plan))).await))
    }

    /// Observes a node, with a time limit. An error becomes an unknown state.
    pub(crate) async fn probe_node(&self, plan: &NodePlan) -> NodeObservation {
        let now = (self.config.clock)();
        match tokio::time::timeout(OBSERVE_TIMEOUT, self.observe(plan)).await {
            Ok(Ok(observation)) => observation,
            Ok(Err(e)) => NodeObservation::unknown(now, Message::new(clean(&e.message), e.actions)),
            Err(_) => NodeObservation::unknown(
                now,
                format!(
                    "the status check of {} took longer than {} s",
                    plan.name,
                    OBSERVE_TIMEOUT.as_secs()
                ),
            ),
        }
    }

    /// Builds the observation of a node from its record and its process, and from a probe of the
    /// engine if the process runs.
    async fn observe(&self, plan: &NodePlan) -> Result<NodeObservation> {
        let now = (self.config.clock)();
        let Some(record) = self.registry.find(&plan.id)? else {
            return Ok(NodeObservation {
                missing: true,
                ..NodeObservation::unknown(now, "its host no longer has it")
            });
        };
        if self.is_external_cluster(plan) {
            return Ok(self
                .probe_engine(self.engine(&plan.engine)?.as_ref(), &self.node(plan).await?)
                .await);
        }
        let no_process =
            |state, detail| NodeObservation { state, ..NodeObservation::unknown(now, detail) };
        let instance = self.config.runtime.inspect(&instance_id(&plan.id)).await?;
        let loss = if instance.state == InstanceState::Running {
            None
        } else {
            self.detect_data_loss(&record).await
        };
        let is_data_lost = loss.is_some();
        let is_unverified = self.has_unverified_data(plan).await?;
        // The order matters. If no process runs, the best explanation is a held-back start (see
        // `hold_back`), and the next best is a loss of data.
        let observation = match instance.state {
            InstanceState::Stopped | InstanceState::Crashed { .. }
                if let Some(hold) = record.held_back.clone() =>
            {
                NodeObservation {
                    replicas_ahead: hold.replicas,
                    ..no_process(EngineState::Crashed, hold.reason)
                }
            }
            InstanceState::Crashed { .. } if let Some(loss) = &loss => {
                no_process(EngineState::Crashed, clean(&loss.message))
            }
            InstanceState::Stopped if !record.initialised => {
                let is_data_set_aside =
                    record.inactive_dirs.values().any(|is_complete| *is_complete);
                NodeObservation {
                    is_blank: !is_data_set_aside,
                    is_data_set_aside,
                    ..no_process(EngineState::Stopped, "stopped".into())
                }
            }
            InstanceState::Stopped => no_process(EngineState::Stopped, "stopped".into()),
            InstanceState::Crashed { detail } => no_process(EngineState::Crashed, clean(&detail)),
            InstanceState::Running => {
                let node = self.node(plan).await?;
                let engine = self.engine(&plan.engine)?;
                let mut observation = self.probe_served(engine, &node).await;
                if observation.state == EngineState::Ready {
                    observation.changed_collations =
                        self.maintenance.changed_collations(engine, &node, instance.pid).await;
                    let catalogue = &self.config.catalogue;
                    self.health.add_to(&mut observation, engine, &node, instance.pid, catalogue);
                    observation.health.replaced_files =
                        self.health.replaced_files(&node, instance.pid).await;
                    observation.health.is_start_outdated |=
                        self.is_start_outdated(engine.as_ref(), &node, &record, &instance);
                }
                NodeObservation { refused: record.refused, ..observation }
            }
        };
        let kill = self.failover.kills.lock().get(&plan.id).cloned();
        let kernel = self.kernel_reports.lock().get(&plan.id).cloned().map(Box::new);
        Ok(NodeObservation {
            crashes: Some(instance.crashes),
            crash: instance.crash,
            kill,
            cut: self.failover.cuts.lock().get(&plan.id).cloned().map(Box::new),
            kernel,
            is_data_lost,
            is_unverified,
            ..observation
        })
    }

    /// Whether the running node lacks something that this version gives a node when it starts.
    fn is_start_outdated(
        &self,
        engine: &dyn Engine,
        node: &Node,
        record: &Record,
        instance: &InstanceStatus,
    ) -> bool {
        let revision = engine.capabilities().server.map_or(0, |server| server.service_revision());
        // An engine raises its revision when it starts servers differently. Early versions did not
        // record it, and also used no sandbox.
        let is_outdated = match record.service_revision {
            Some(started_with) => started_with < revision,
            None => revision > 0 || (node.isolation.sandbox.is_some() && !instance.is_sandboxed),
        };
        is_outdated || self.needs_user_switch(node)
    }

    /// Returns why a stopped node must not start with what is left of its data. `None` if the data
    /// is there, or cannot be checked.
    pub(crate) async fn detect_data_loss(&self, record: &Record) -> Option<Error> {
        if !record.initialised || self.is_external_cluster(&record.plan) {
            return None;
        }
        let volumes = self.volumes.clone();
        let plan = record.plan.clone();
        let check = async {
            blocking(move || volumes.require_data(&plan)).await?;
            self.engine(&record.plan.engine)?
                .server()?
                .check_data(&self.node(&record.plan).await?)
                .await
        };
        check.await.err().filter(|e| matches!(e.code, ErrorCode::DataMissing | ErrorCode::DataLost))
    }

    /// Probes a node that clients use.
    pub(crate) async fn probe_served(
        &self,
        engine: &Arc<dyn Engine>,
        node: &Node,
    ) -> NodeObservation {
        let now = (self.config.clock)();
        let engine = engine.clone();
        let probed = node.clone();
        let probe = async move { membership::probe(engine.as_ref(), &probed, now).await };
        match self.response_tracker.probe_within(&node.plan.id, ENGINE_PROBE_TIMEOUT, probe).await {
            Ok(observation) => {
                NodeObservation { detail: observation.detail.as_deref().map(clean), ..observation }
            }
            Err(ProbeTimeout::Slow(took)) => NodeObservation {
                slow: true,
                ..NodeObservation::unknown(
                    now,
                    format!("responds slowly: a status check took {} s", took.as_secs()),
                )
            },
            Err(ProbeTimeout::Silent) => NodeObservation::unknown(
                now,
                format!("did not answer within {} s", ENGINE_PROBE_TIMEOUT.as_secs()),
            ),
        }
    }

    pub(crate) async fn list_unlogged_tables(
        &self,
        verb: ListUnloggedTables,
        _: &CallContext,
    ) -> Result<Vec<UnloggedTable>> {
        self.registry.get(&verb.plan.id)?;
        let Some(failover) = self.engine(&verb.plan.engine)?.capabilities().failover else {
            return Ok(vec![]);
        };
        failover.unlogged_tables(&self.node(&verb.plan).await?).await
    }

    pub(crate) async fn find_volatile_data(
        &self,
        verb: FindVolatileData,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        self.registry.get(&verb.plan.id)?;
        let Some(volatile) = self.engine(&verb.plan.engine)?.capabilities().volatile else {
            return Ok(vec![]);
        };
        let node = self.node(&verb.plan).await?;
        volatile.find_volatile(&node, verb.disruption, verb.database.as_deref()).await
    }

    pub(crate) async fn get_node_usage(
        &self,
        verb: GetNodeUsage,
        _: &CallContext,
    ) -> Result<NodeUsageReply> {
        self.registry.get(&verb.node)?;
        let usage = self.config.runtime.usage(&instance_id(&verb.node)).await.unwrap_or_default();
        let host = self.config.runtime.host_resources(&self.volumes.root_path(&verb.node)).await?;
        let data = self.volumes.root_path(&verb.node).join(DATA_DIR_NAME);
        let data_bytes = blocking(move || Ok(tree_bytes(&data))).await?;
        Ok(NodeUsageReply {
            usage,
            data_bytes,
            disk_free_bytes: host.disk_free_bytes,
            disk_total_bytes: host.disk_total_bytes,
        })
    }

    /// Measures the resource usage of the nodes and the host. This is fast enough to be called
    /// every few seconds, as it searches no directory.
    pub(crate) async fn measure_nodes(
        &self,
        verb: MeasureNodes,
        _: &CallContext,
    ) -> Result<HostMeasurement> {
        let mut nodes = BTreeMap::new();
        for node in &verb.nodes {
            // Nodes that cannot be measured are left out.
            if let Ok(measured) = self.measure_node(node).await {
                nodes.insert(node.to_string(), measured);
            }
        }
        let routes = if verb.with_traffic {
            self.config.endpoint.route_statuses().await.unwrap_or_default()
        } else {
            Default::default()
        };
        let traffic = routes.into_values().flat_map(|route| route.traffic).collect();
        Ok(HostMeasurement {
            nodes,
            protocol: mainstay_rpc::PROTOCOL_VERSION,
            host: self.config.runtime.host_resources(&self.config.data_dir).await.ok(),
            traffic,
        })
    }

    /// Measures one node. The rates are those of the last sample; the next sample is started in the
    /// background if it is due.
    async fn measure_node(&self, node: &NodeId) -> Result<NodeMeasurement> {
        let record = self.registry.get(node)?;
        let usage = self.config.runtime.usage(&instance_id(node)).await?;
        let engine = self.engine(&record.plan.engine)?;
        let (rates, should_sample) = self.samplers.rates(node, (self.config.clock)());
        if should_sample && record.initialised && engine.capabilities().workload.is_some() {
            self.samplers.sample(engine.clone(), self.node(&record.plan).await?, self.config.clock);
        }
        Ok(NodeMeasurement {
            usage,
            host: self.config.runtime.host_resources(&self.volumes.root_path(node)).await?,
            rates,
        })
    }

    /// Returns a node of this host. Fails unless its server runs.
    pub(crate) async fn running_node(&self, plan: &NodePlan) -> Result<Node> {
        self.require_known(&plan.id)?;
        match self.is_running(&plan.id).await? {
            true => self.node(plan).await,
            false => Err(Error::unavailable(
                ErrorCode::NodeNotRunning,
                format!("{} is not running", plan.name),
            )),
        }
    }

    pub(crate) async fn get_node_logs(
        &self,
        verb: GetNodeLogs,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        self.require_known(&verb.node)?;
        let lines = self
            .config
            .runtime
            .logs(&instance_id(&verb.node), verb.lines.min(MAX_LOG_LINES) as usize)
            .await?;
        Ok(lines.iter().map(|line| clean(line)).collect())
    }

    fn require_known(&self, node: &NodeId) -> Result<()> {
        self.registry.get(node).map(drop)
    }
}

//! Waits until an engine is ready. The wait ends if the process ends, or if there is no sign of
//! progress for a long time. Recovery of a large database may take hours, so [`StartupCounters`]
//! measure its progress.

use crate::{
    agent::Agent,
    host::files::blocking,
    host::tree::tree_bytes,
    node::{
        counters::StartupCounters, heartbeat::with_heartbeat, locks::cancelled, membership,
        registry::instance_id,
    },
    text::clean,
};
use mainstay_drivers::{
    engine::{Engine, Exposure, Node, ServiceSpec},
    progress::Progress,
    runtime::{InstanceId, InstanceState},
};
use mainstay_model::{
    Error, ErrorCode, Result, Sensitive,
    node::{EngineState, NodeObservation, NodeRole},
};
use std::{net::SocketAddr, path::Path, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Each probe is a login, so a long wait gets longer pauses. They delay its end by at most a
/// twentieth.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// The interval at which progress is measured, which reads all processes of the machine.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// The time limit for one probe of a running engine.
pub(crate) const ENGINE_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How far behind a replica may be and still count as up to date.
const CAUGHT_UP_BYTES: u64 = 64 * 1024;
const LOG_LINES: usize = 10;
/// The error code if an engine ended before it was ready.
pub(crate) const START_FAILED: ErrorCode = ErrorCode::StartFailed;

/// An instance to wait for.
pub(crate) struct AwaitedInstance<'a> {
    pub node: &'a Node,
    pub instance: InstanceId,
    pub log_file: &'a Path,
    /// How long the engine may show no progress, if that is longer than the agent's own limit.
    pub ready_within: Duration,
    pub progress: &'a Progress,
    /// Whether this is a first attempt with new settings. Then the wait fails as soon as the
    /// runtime has had to restart the process.
    pub is_trial: bool,
}

impl<'a> AwaitedInstance<'a> {
    /// Describes the instance that serves the node.
    pub fn for_node(
        node: &'a Node,
        service: &'a ServiceSpec,
        progress: &'a Progress,
    ) -> AwaitedInstance<'a> {
        AwaitedInstance {
            node,
            instance: instance_id(&node.plan.id),
            log_file: &service.spec.log_file,
            ready_within: service.ready_within,
            progress,
            is_trial: false,
        }
    }
}

pub(crate) fn is_ready(observation: &NodeObservation) -> bool {
    observation.state == EngineState::Ready
}

/// Whether the replica replicates and is up to date.
pub(crate) fn is_caught_up(observation: &NodeObservation) -> bool {
    is_replicating(observation) && observation.lag_bytes.is_none_or(|b| b <= CAUGHT_UP_BYTES)
}

/// Whether the replica replicates.
pub(crate) fn is_replicating(observation: &NodeObservation) -> bool {
    is_ready(observation)
        && observation.role == Some(NodeRole::Replica)
        && observation.link_up == Some(true)
}

impl Agent {
    /// Starts an instance other than the one that serves the node, and waits until it is ready.
    pub(crate) async fn start_isolated(
        &self,
        node: &Node,
        id: &InstanceId,
        service: &ServiceSpec,
        progress: &Progress,
    ) -> Result<()> {
        self.ensure_instance(node, id, service).await?;
        let awaited = AwaitedInstance {
            instance: id.clone(),
            ..AwaitedInstance::for_node(node, service, progress)
        };
        self.wait_until(&awaited, is_ready).await.map(drop)
    }

    /// Probes the instance until `is_done` is true, and returns that observation.
    pub(crate) async fn wait_until(
        &self,
        awaited: &AwaitedInstance<'_>,
        is_done: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        let action = format!("waiting until {} is ready", awaited.node.plan.name);
        with_heartbeat(awaited.progress, &action, self.poll_until(awaited, is_done)).await
    }

    /// The loop of [`Agent::wait_until`]. Fails if the process ends, the call is cancelled, or no
    /// counter has risen for too long.
    async fn poll_until(
        &self,
        awaited: &AwaitedInstance<'_>,
        is_done: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        let engine = self.engine(&awaited.node.plan.engine)?;
        let is_member =
            awaited.node.plan.peers.is_some() && awaited.node.exposure == Exposure::Served;
        let multi_primary = if is_member { engine.capabilities().multi_primary } else { None };
        let stall_timeout = self.config.stall.max(awaited.ready_within);
        let started_at = Instant::now();
        let mut highest = StartupCounters::default();
        let mut measured_at = started_at;
        let mut progressed_at = started_at;
        let mut pause = FIRST_PAUSE;
        loop {
            self.require_running(awaited).await?;
            let observation = self.probe_engine(engine.as_ref(), awaited.node).await;
            if is_done(&observation) {
                self.require_own_listener(awaited).await?;
                return Ok(observation);
            }
            if awaited.progress.is_cancelled() {
                return Err(cancelled());
            }
            if measured_at.elapsed() >= MEASURE_INTERVAL.min(stall_timeout / 8) {
                // The costly measurement is made only once the other counters have stood still.
                let is_thorough = progressed_at.elapsed() > stall_timeout / 2;
                let counters = self.measure_progress(awaited, &observation, is_thorough).await;
                measured_at = Instant::now();
                if highest.advance(&counters) {
                    progressed_at = measured_at;
                } else if progressed_at.elapsed() > stall_timeout {
                    return Err(self.hang_error(awaited, &observation).await);
                }
            }
            if let Some(multi_primary) = multi_primary {
                multi_primary.admit_member(awaited.node).await?;
            }
            sleep(pause).await;
            let longest_pause = (started_at.elapsed() / 20).clamp(2 * FIRST_PAUSE, MAX_PAUSE);
            pause = (pause * 3 / 2).min(longest_pause);
        }
    }

    /// Probes the node, with a time limit.
    pub(crate) async fn probe_engine(&self, engine: &dyn Engine, node: &Node) -> NodeObservation {
        let now = (self.config.clock)();
        let mut observation =
            match timeout(ENGINE_PROBE_TIMEOUT, membership::probe(engine, node, now)).await {
                Ok(observation) => observation,
                Err(_) => NodeObservation::unknown(
                    now,
                    format!(
                        "{} did not answer within {} s",
                        node.plan.name,
                        ENGINE_PROBE_TIMEOUT.as_secs()
                    ),
                ),
            };
        observation.detail = observation.detail.as_deref().map(clean);
        observation
    }

    /// Fails if the instance has stopped or crashed. For a trial, a restart counts as a crash.
    async fn require_running(&self, awaited: &AwaitedInstance<'_>) -> Result<()> {
        let name = &awaited.node.plan.name;
        let instance = self.config.runtime.inspect(&awaited.instance).await?;
        match instance.state {
            InstanceState::Running if awaited.is_trial && instance.restarted > 0 => {
                let log_tail = self.log_tail(&awaited.instance).await;
                Err(Error::failed(
                    START_FAILED,
                    format!("{name} stopped while it was starting{log_tail}"),
                ))
            }
            InstanceState::Running => Ok(()),
            InstanceState::Stopped => Err(Error::conflict(
                ErrorCode::StoppedMeanwhile,
                format!("{name} was stopped by another operation while it was starting"),
            )),
            InstanceState::Crashed { detail } => {
                let log_tail = self.log_tail(&awaited.instance).await;
                Err(Error::failed(
                    START_FAILED,
                    format!("{name} stopped while it was starting ({}){log_tail}", clean(&detail)),
                ))
            }
        }
    }

    /// Fails if another process listens at the node's address, as that process has then answered
    /// the probe.
    async fn require_own_listener(&self, awaited: &AwaitedInstance<'_>) -> Result<()> {
        let plan = &awaited.node.plan;
        // An isolated instance does not use the node's address.
        if awaited.instance != instance_id(&plan.id) {
            return Ok(());
        }
        let address = SocketAddr::new(plan.address, plan.port);
        let own_pid = self.config.runtime.inspect(&awaited.instance).await?.pid;
        match self.config.endpoint.foreign_listener(address, own_pid).await? {
            None => Ok(()),
            // The listener may be the node's own second server process, its companion.
            Some((pid, _))
                if self.config.runtime.inspect(&awaited.instance.companion()).await?.pid
                    == Some(pid) =>
            {
                Ok(())
            }
            Some((pid, name)) => {
                let name = clean(&name);
                let message = format!(
                    "{} cannot use its address {address}: process {pid} ({name}) has it; stop that process",
                    plan.name
                );
                Err(Error::conflict(ErrorCode::AddressInUse, message))
            }
        }
    }

    async fn hang_error(
        &self,
        awaited: &AwaitedInstance<'_>,
        observation: &NodeObservation,
    ) -> Error {
        let name = &awaited.node.plan.name;
        let reason = observation
            .detail
            .clone()
            .unwrap_or_else(|| format!("{:?}", observation.state).to_lowercase());
        let cluster = &awaited.node.plan.cluster_name;
        let log_tail = self.log_tail(&awaited.instance).await;
        let message = match awaited.node.exposure {
            Exposure::Served => {
                format!("{name} is running, but makes no progress and is not ready: {reason}")
            }
            Exposure::Isolated => format!(
                "the temporary instance for {cluster} did not become ready: {reason}; the cluster is not affected, so check the load of the \
                 host and try again"
            ),
        };
        // The error is not transient, as a retry would only wait again for the same process.
        Error::failed(ErrorCode::EngineHangs, message + &log_tail)
    }

    /// Returns the last lines of an instance's log, for an error message.
    pub(crate) async fn log_tail(&self, instance: &InstanceId) -> String {
        let lines = self.config.runtime.logs(instance, LOG_LINES).await.unwrap_or_default();
        let lines: Vec<_> =
            lines.iter().map(|line| clean(line)).filter(|line| !line.trim().is_empty()).collect();
        if lines.is_empty() {
            "; its log is empty".into()
        } else {
            format!("; the end of its log: {}", Sensitive(lines.join(" | ")))
        }
    }

    /// Reads the counters. The size of the data is measured only if `is_thorough`, as that reads
    /// all of its directories.
    async fn measure_progress(
        &self,
        awaited: &AwaitedInstance<'_>,
        observation: &NodeObservation,
        is_thorough: bool,
    ) -> StartupCounters {
        let position = observation.position.as_ref().map(|position| position.bytes);
        // Clients and attempts to connect keep a ready server busy, which is not progress.
        if is_ready(observation) && observation.link_up == Some(false) {
            return StartupCounters { position, ..StartupCounters::default() };
        }
        let log_bytes = tokio::fs::metadata(awaited.log_file).await.map_or(0, |m| m.len());
        let usage = self.config.runtime.usage(&awaited.instance).await.unwrap_or_default();
        let disk_bytes = usage
            .disk_read_bytes
            .zip(usage.disk_written_bytes)
            .map(|(read, written)| read + written.saturating_sub(log_bytes));
        let data = awaited.node.paths.data.clone();
        let data_bytes =
            if is_thorough { blocking(move || Ok(tree_bytes(&data))).await.ok() } else { None };
        let is_alone = !self.may_wait_for_others(awaited.node, observation);
        StartupCounters {
            position,
            memory_bytes: Some(usage.memory_bytes),
            disk_bytes,
            data_bytes,
            // A recovery reads or writes data. A server that only logs may be refusing the probes.
            log_bytes: (is_alone && disk_bytes.is_none()).then_some(log_bytes),
            cpu_seconds: is_alone.then_some(usage.cpu_seconds as u64),
        }
    }

    /// Whether the start may depend on other nodes, as for a replica or a member with peers.
    fn may_wait_for_others(&self, node: &Node, observation: &NodeObservation) -> bool {
        let has_peers = node.plan.peers.as_ref().is_some_and(|peers| !peers.is_empty());
        let was_replica = self
            .registry
            .get(&node.plan.id)
            .is_ok_and(|record| record.role == Some(NodeRole::Replica));
        node.exposure == Exposure::Served
            && (has_peers || was_replica || observation.role == Some(NodeRole::Replica))
    }
}

//! Waits until an engine is ready. The wait ends if the process ends, or if there is no sign of
//! progress for a long time. Recovery of a large database may take hours; [`Counters`] show whether
//! it gets anywhere.

use crate::{
    agent::Agent,
    host::files::blocking,
    host::tree::tree_bytes,
    node::{
        counters::Counters, heartbeat::with_heartbeat, locks::cancelled, membership,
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
    Error, ErrorCode, Result,
    node::{EngineState, NodeObservation, NodeRole},
};
use std::{net::SocketAddr, path::Path, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Each look is a login. A long wait gets longer pauses, and ends at most a twentieth later for it.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// Measuring an engine reads all processes of the machine.
const SIGN_EVERY: Duration = Duration::from_secs(2);
/// The time limit for one probe of a running engine.
pub(crate) const LOOK: Duration = Duration::from_secs(3);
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
    pub ready_within: Duration,
    pub progress: &'a Progress,
    /// Whether it is a first attempt with new settings: if the process ends, it is not restarted.
    pub is_trial: bool,
}

impl<'a> AwaitedInstance<'a> {
    /// The instance that serves the node.
    pub fn served(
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

pub(crate) fn is_ready(seen: &NodeObservation) -> bool {
    seen.state == EngineState::Ready
}

/// Whether the replica replicates and is up to date.
pub(crate) fn is_in_step(seen: &NodeObservation) -> bool {
    follows(seen) && seen.lag_bytes.is_none_or(|b| b <= CAUGHT_UP_BYTES)
}

/// Whether the replica replicates.
pub(crate) fn follows(seen: &NodeObservation) -> bool {
    is_ready(seen) && seen.role == Some(NodeRole::Replica) && seen.link_up == Some(true)
}

impl Agent {
    /// Returns the state of the instance when `good` is true for it.
    pub(crate) async fn wait_until(
        &self,
        awaited: &AwaitedInstance<'_>,
        good: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        let doing = format!("waiting until {} is ready", awaited.node.plan.name);
        with_heartbeat(awaited.progress, &doing, self.until(awaited, good)).await
    }

    async fn until(
        &self,
        awaited: &AwaitedInstance<'_>,
        good: impl Fn(&NodeObservation) -> bool,
    ) -> Result<NodeObservation> {
        let engine = self.engine(&awaited.node.plan.engine)?;
        let members = engine.capabilities().multi_primary.filter(|_| {
            awaited.node.plan.peers.is_some() && awaited.node.exposure == Exposure::Served
        });
        let stall = self.config.stall.max(awaited.ready_within);
        let started_at = Instant::now();
        let mut highest = Counters::default();
        let mut measured = started_at;
        let mut moved = started_at;
        let mut pause = FIRST_PAUSE;
        loop {
            self.still_runs(awaited).await?;
            let seen = self.look(engine.as_ref(), awaited.node).await;
            if good(&seen) {
                self.refuse_stranger(awaited).await?;
                return Ok(seen);
            }
            if awaited.progress.is_cancelled() {
                return Err(cancelled());
            }
            if measured.elapsed() >= SIGN_EVERY.min(stall / 8) {
                let now = self.counters(awaited, &seen, moved.elapsed() > stall / 2).await;
                measured = Instant::now();
                if highest.advance(&now) {
                    moved = measured;
                } else if moved.elapsed() > stall {
                    return Err(self.hangs(awaited, &seen).await);
                }
            }
            if let Some(members) = members {
                members.admit_member(awaited.node).await?;
            }
            sleep(pause).await;
            pause = (pause * 3 / 2)
                .min((started_at.elapsed() / 20).clamp(2 * FIRST_PAUSE, LONGEST_PAUSE));
        }
    }

    /// Probes the node, with a time limit.
    pub(crate) async fn look(&self, engine: &dyn Engine, node: &Node) -> NodeObservation {
        let now = (self.config.clock)();
        let mut seen = match timeout(LOOK, membership::probe(engine, node, now)).await {
            Ok(seen) => seen,
            Err(_) => NodeObservation::unknown(
                now,
                format!("{} did not answer within {} s", node.plan.name, LOOK.as_secs()),
            ),
        };
        seen.detail = seen.detail.as_deref().map(clean);
        seen
    }

    async fn still_runs(&self, awaited: &AwaitedInstance<'_>) -> Result<()> {
        let name = &awaited.node.plan.name;
        let instance = self.config.runtime.inspect(&awaited.instance).await?;
        match instance.state {
            InstanceState::Running if awaited.is_trial && instance.restarted > 0 => {
                let said = self.last_words(&awaited.instance).await;
                Err(Error::failed(
                    START_FAILED,
                    format!("{name} stopped while it was starting{said}"),
                ))
            }
            InstanceState::Running => Ok(()),
            InstanceState::Stopped => Err(Error::conflict(
                ErrorCode::StoppedMeanwhile,
                format!("{name} was stopped by another operation while it was starting"),
            )),
            InstanceState::Crashed { detail } => {
                let said = self.last_words(&awaited.instance).await;
                Err(Error::failed(
                    START_FAILED,
                    format!("{name} stopped while it was starting ({}){said}", clean(&detail)),
                ))
            }
        }
    }

    /// An error if another process has the node's address: then it was the one that answered.
    async fn refuse_stranger(&self, awaited: &AwaitedInstance<'_>) -> Result<()> {
        let plan = &awaited.node.plan;
        if awaited.instance != instance_id(&plan.id) {
            return Ok(());
        }
        let address = SocketAddr::new(plan.address, plan.port);
        let started = self.config.runtime.inspect(&awaited.instance).await?.pid;
        match self.config.endpoint.foreign_listener(address, started).await? {
            None => Ok(()),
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

    async fn hangs(&self, awaited: &AwaitedInstance<'_>, seen: &NodeObservation) -> Error {
        let name = &awaited.node.plan.name;
        let reason =
            seen.detail.clone().unwrap_or_else(|| format!("{:?}", seen.state).to_lowercase());
        let cluster = &awaited.node.plan.cluster_name;
        let said = self.last_words(&awaited.instance).await;
        let message = match awaited.node.exposure {
            Exposure::Served => {
                format!("{name} is running, but makes no progress and is not ready: {reason}")
            }
            Exposure::Isolated => format!(
                "the temporary instance for {cluster} did not become ready: {reason}; the cluster is not affected, so check the load of the \
                 host and try again"
            ),
        };
        // Not a transient error, as a retry would only wait again for the same process.
        Error::failed(ErrorCode::EngineHangs, message + &said)
    }

    /// The last lines of an instance's log, for an error message.
    pub(crate) async fn last_words(&self, instance: &InstanceId) -> String {
        let lines = self.config.runtime.logs(instance, LOG_LINES).await.unwrap_or_default();
        let lines: Vec<_> =
            lines.iter().map(|l| clean(l)).filter(|l| !l.trim().is_empty()).collect();
        if lines.is_empty() {
            "; its log is empty".into()
        } else {
            format!("; the end of its log: {}", lines.join(" | "))
        }
    }

    /// The size of the data is measured only if `is_thorough`, as that reads all of its
    /// directories.
    async fn counters(
        &self,
        awaited: &AwaitedInstance<'_>,
        seen: &NodeObservation,
        is_thorough: bool,
    ) -> Counters {
        let position = seen.position.as_ref().map(|position| position.bytes);
        // Clients and attempts to connect keep a ready server busy, and bring it no further.
        if is_ready(seen) && seen.link_up == Some(false) {
            return Counters { position, ..Counters::default() };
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
        let is_alone = !self.may_wait_for_others(awaited.node, seen);
        Counters {
            position,
            memory_bytes: Some(usage.memory_bytes),
            disk_bytes,
            data_bytes,
            // A recovery reads or writes data. A server that only logs may be refusing the probes.
            log_bytes: (is_alone && disk_bytes.is_none()).then_some(log_bytes),
            cpu_seconds: is_alone.then_some(usage.cpu_seconds as u64),
        }
    }

    fn may_wait_for_others(&self, node: &Node, seen: &NodeObservation) -> bool {
        let has_peers = node.plan.peers.as_ref().is_some_and(|peers| !peers.is_empty());
        let was_replica = self
            .registry
            .get(&node.plan.id)
            .is_ok_and(|record| record.role == Some(NodeRole::Replica));
        node.exposure == Exposure::Served
            && (has_peers || was_replica || seen.role == Some(NodeRole::Replica))
    }
}

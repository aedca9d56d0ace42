//! Lists, starts and stops nodes that no control plane manages: those of a replaced control plane,
//! and those that a recovered one does not know.

use crate::{
    agent::{Agent, CallContext},
    node::{
        ready::is_ready,
        registry::{DesiredRunState, Record, instance_id},
    },
};
use mainstay_drivers::wait::Wait;
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_rpc::verbs::{
    DetachNodeLocally, Done, HostedNode, ListHostedNodes, OpenedNode, StartNodeLocally,
    StopNodeLocally,
};
use std::time::Duration;

const DETACH_TIMEOUT: Duration = Duration::from_secs(30);
const DETACH_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Agent {
    /// Lists this host's nodes that are members of a cluster. Temporary nodes, such as those of
    /// restore tests, are not.
    pub(crate) async fn list_hosted_nodes(
        &self,
        _: ListHostedNodes,
        _: &CallContext,
    ) -> Result<Vec<HostedNode>> {
        let hosted = |Record { plan, .. }| {
            if !self.failover.leadership(&plan.cluster)?.members.nodes.contains_key(&plan.id) {
                return None;
            }
            let has_own_failover = plan.peers.is_some() || plan.shard.is_some();
            let address = (plan.address, plan.port).into();
            Some(HostedNode {
                id: plan.id,
                cluster: plan.cluster,
                engine: plan.engine,
                address,
                has_own_failover,
            })
        };
        Ok(self.registry.all().into_iter().filter_map(hosted).collect())
    }

    /// Starts a node for this host's command line, unless it runs, and returns its address and
    /// login.
    pub(crate) async fn start_node_locally(
        &self,
        verb: StartNodeLocally,
        context: &CallContext,
    ) -> Result<OpenedNode> {
        let plan = self.find_by_name(&verb.name)?.plan;
        if !self.is_running(&plan.id).await? {
            let _lock = self.locks.acquire(plan.id.as_str(), &context.progress).await?;
            self.start_unmanaged(&self.registry.get(&plan.id)?, context).await?;
        }
        let role = self.probe_node(&plan).await.role;
        let url_scheme = self.engine(&plan.engine)?.info().url_scheme.into();
        let login = plan.accounts.user;
        Ok(OpenedNode {
            name: plan.name,
            engine: plan.engine,
            role,
            url_scheme,
            address: (plan.address, plan.port).into(),
            user: login.user,
            password: login.password,
            database: login.database,
        })
    }

    /// Ends the failover of the cluster's node here, which may be a primary without a lease. It
    /// then starts that node, and returns its address and login. The cluster's endpoints on this
    /// host are closed.
    pub(crate) async fn detach_node_locally(
        &self,
        verb: DetachNodeLocally,
        context: &CallContext,
    ) -> Result<OpenedNode> {
        let has_data = |record: &Record| {
            record.plan.cluster == verb.cluster && record.initialised && !record.fenced
        };
        let record = self.registry.all().into_iter().find(has_data).ok_or_else(|| {
            Error::conflict(ErrorCode::NoData, "this host has no current copy of it")
        })?;
        let node = record.plan.id;
        self.forget_leadership(&verb.cluster).await?;
        self.config.endpoint.remove_route(&verb.cluster).await?;
        // The state machine ends by itself, and then removes the node's gate.
        let mut wait = Wait::new(DETACH_TIMEOUT, DETACH_POLL_INTERVAL);
        while self.failover.node(&node).is_some() && wait.tick().await {}
        self.start_node_locally(StartNodeLocally { name: node.to_string() }, context).await
    }

    /// Starts a node that has complete data and is not fenced. On a retired host, whose control
    /// plane was replaced, the endpoint is closed first. On any other host, the node must be one
    /// that should run and that no other primary may have replaced.
    async fn start_unmanaged(&self, record: &Record, context: &CallContext) -> Result<()> {
        let plan = &record.plan;
        let refuse = |code, reason: &str| {
            Err(Error::conflict(code, format!("{} cannot be started: {reason}", plan.name)))
        };
        if record.fenced {
            return refuse(
                ErrorCode::Fenced,
                "it is a fenced former primary; open the node that took over from it",
            );
        }
        if !record.initialised {
            return refuse(
                ErrorCode::NoData,
                "it has no complete data; open another node of its cluster",
            );
        }
        if self.claims.is_retired() {
            // Clients that still have this machine's address must not write to the old data.
            self.config.endpoint.remove_route(&plan.cluster).await?;
            self.config.endpoint.set_gates(&plan.id, &[]).await?;
        } else if record.wanted == DesiredRunState::Stopped {
            return refuse(
                ErrorCode::ClusterStopped,
                "Mainstay has stopped it; use `mainstay cluster start`, or restore a backup",
            );
        } else if !self.failover.may_run(&plan.id) {
            return refuse(
                ErrorCode::NoLease,
                "another node may have become the primary; `mainstay status` shows which one",
            );
        }
        // The command line has no generation, so the node's own is used.
        let context = CallContext {
            generation: record.generation,
            progress: context.progress.clone(),
            streams: context.streams.clone(),
        };
        self.start_until(&self.initialised_node(plan).await?, &context, is_ready).await.map(drop)
    }

    pub(crate) async fn stop_node_locally(
        &self,
        verb: StopNodeLocally,
        context: &CallContext,
    ) -> Result<Done> {
        let plan = self.find_by_name(&verb.name)?.plan;
        let _lock = self.locks.acquire(plan.id.as_str(), &context.progress).await?;
        self.stop_cleanly(&instance_id(&plan.id), context).await.map(|_| Done {})
    }

    /// Finds a node by its name or ID. A name can be ambiguous, as a cluster that was created after
    /// a recovery may have the name of an unknown one.
    fn find_by_name(&self, name: &str) -> Result<Record> {
        let records = self.registry.all();
        let describe = |listed: &[&Record]| {
            listed
                .iter()
                .map(|r| format!("{} ({})", r.plan.name, r.plan.id))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let matches: Vec<&Record> = records
            .iter()
            .filter(|record| record.plan.name == name || record.plan.id.as_str() == name)
            .collect();
        match matches[..] {
            [record] => Ok(record.clone()),
            [] if records.is_empty() => Err(Error::not_found("node", name)
                .with_hint("this host has no nodes; run the command on the node's host")),
            [] => Err(Error::not_found("node", name)
                .with_hint(format!("this host has {}", describe(&Vec::from_iter(&records))))),
            _ => Err(Error::conflict(
                ErrorCode::AmbiguousName,
                format!("several nodes have this name; use an ID: {}", describe(&matches)),
            )),
        }
    }
}

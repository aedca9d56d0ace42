//! Lets the archive go on without a gap when the primary's host is lost with its spool: replicas
//! hold the WAL that is not archived yet, and the one that becomes the primary supplies it.

use crate::{
    agent::{Agent, CallContext},
    host::owner::Owner,
    wal::{
        archive::key,
        spool::{self, SpooledChain},
    },
};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::{Done, ResumeWalArchiving, RetainWal};
use std::time::Duration;

/// Other work on the cluster's WAL waits meanwhile.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);

impl Agent {
    pub(crate) async fn retain_wal(&self, verb: RetainWal, act: &CallContext) -> Result<Done> {
        let _held = self.locks.hold(key(&verb.cluster), &act.progress).await?;
        if self.spools.get(&verb.cluster)?.is_some() {
            // It was left here when this host was lost.
            self.end_spool(&verb.cluster).await?;
        }
        let hold = async {
            for plan in &verb.replicas {
                if self.registry.find(&plan.id)?.is_some_and(|record| record.initialised)
                    && self.runs(&plan.id).await?
                {
                    self.wal_archive(&plan.engine)?
                        .retain_wal(&self.node(plan).await?, verb.from)
                        .await?;
                }
            }
            Ok(Done {})
        };
        tokio::time::timeout(HOLD_TIMEOUT, hold)
            .await
            .unwrap_or_else(|_| Err(Error::timed_out("a replica did not answer in time")))
    }

    /// The record is written last: without it, what is in the directory is no spool.
    pub(crate) async fn resume_wal_archiving(
        &self,
        verb: ResumeWalArchiving,
        act: &CallContext,
    ) -> Result<Option<String>> {
        let cluster = &verb.plan.cluster;
        let _held = self.locks.hold(key(cluster), &act.progress).await?;
        let node = self.running(&verb.plan, act).await?;
        self.end_spool(cluster).await?;
        let spool = spool::ensure(
            self.volumes.spools()?,
            cluster,
            Owner::of(node.installed.user.as_deref())?,
        )
        .await?;
        let refusal = self
            .wal_archive(&verb.plan.engine)?
            .resume_archiving(&node, &spool, &verb.after)
            .await?;
        if refusal.is_none() {
            self.spools
                .put(cluster, SpooledChain { line: verb.chain, node: verb.plan.id.clone() })
                .await?;
        }
        Ok(refusal)
    }
}

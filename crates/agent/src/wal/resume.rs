//! Continues the WAL archive without a gap when the primary's host is lost with its spool. Replicas
//! retain the WAL that is not archived yet, and the replica that becomes the primary supplies it.
//!
//! A spool is the local directory with a cluster's WAL that is not archived yet.

use crate::{
    agent::{Agent, CallContext},
    host::owner::Owner,
    wal::{
        archive::wal_lock_key,
        spool::{self, SpooledChain},
    },
};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::{Done, ResumeWalArchiving, RetainWal};
use std::time::Duration;

/// The time limit for retaining WAL on the replicas. It is short, as other work on the cluster's
/// WAL waits meanwhile.
const RETAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Agent {
    /// Makes the running replicas on this host keep their WAL from `verb.from` on. The primary is
    /// on another host, so a spool that is left here is deleted.
    pub(crate) async fn retain_wal(&self, verb: RetainWal, context: &CallContext) -> Result<Done> {
        let _lock = self.locks.acquire(wal_lock_key(&verb.cluster), &context.progress).await?;
        if self.spools.get(&verb.cluster)?.is_some() {
            // This spool dates from before this host was lost.
            self.remove_spool(&verb.cluster).await?;
        }
        let retain = async {
            for plan in &verb.replicas {
                if self.registry.find(&plan.id)?.is_some_and(|record| record.initialised)
                    && self.is_running(&plan.id).await?
                {
                    self.wal_archiver(&plan.engine)?
                        .retain_wal(&self.node(plan).await?, verb.from)
                        .await?;
                }
            }
            Ok(Done {})
        };
        tokio::time::timeout(RETAIN_TIMEOUT, retain)
            .await
            .unwrap_or_else(|_| Err(Error::timed_out("a replica did not answer in time")))
    }

    /// Starts a new spool where the archive ends, or returns why the node cannot supply that WAL.
    /// The record is written last, as a directory without a record does not count as a spool.
    pub(crate) async fn resume_wal_archiving(
        &self,
        verb: ResumeWalArchiving,
        context: &CallContext,
    ) -> Result<Option<String>> {
        let cluster = &verb.plan.cluster;
        let _lock = self.locks.acquire(wal_lock_key(cluster), &context.progress).await?;
        let node = self.running_wal_source(&verb.plan, context).await?;
        self.remove_spool(cluster).await?;
        let spool = spool::ensure(
            self.volumes.spools()?,
            cluster,
            Owner::for_user(node.installed.user.as_deref())?,
        )
        .await?;
        let refusal = self
            .wal_archiver(&verb.plan.engine)?
            .resume_archiving(&node, &spool, &verb.after)
            .await?;
        if refusal.is_none() {
            self.spools
                .put(cluster, SpooledChain { chain: verb.chain, node: Some(verb.plan.id.clone()) })
                .await?;
        }
        Ok(refusal)
    }
}

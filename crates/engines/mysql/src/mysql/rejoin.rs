//! Rejoins a former primary as a replica if its binary log ends exactly where the new primary took
//! over, as `crate::rejoin` does for MariaDB. Its full GTID set is compared again after it starts.

use super::{MySql, gtid, role};
use crate::{
    connect::peer_session,
    rejoin::{require_same_end, verify_tables},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, FailoverControl, Node},
    progress::Progress,
    rewind::{RewindPlan, Rewinder, primary_wal_end},
};
use mainstay_engine_support::publish;
use mainstay_model::{Error, ErrorCode, output::RebuildMethod};
use std::path::Path;

const FLUSH_SETTING: &str = "innodb_flush_log_at_trx_commit";

#[async_trait]
impl Rewinder for MySql {
    /// Fails unless the former primary can follow `upstream` with its data as it is. No files need
    /// to be rewound, so the plan has no state.
    async fn plan(
        &self,
        old: &Node,
        upstream: &ClusterPeer,
        _: &Progress,
    ) -> Result<Box<dyn RewindPlan>> {
        if old.plan.settings.get(FLUSH_SETTING).is_some_and(|value| value != "1") {
            let message = format!(
                "{FLUSH_SETTING} is not 1, so its tables may lack transactions of its binary log"
            );
            return Err(Error::conflict(ErrorCode::NotClean, message));
        }
        let end = primary_wal_end(self.read_disk_state(old).await?)?.position;
        let executed = peer_session(old, upstream)
            .await?
            .scalar("comparing histories", "SELECT @@GLOBAL.gtid_executed")
            .await?;
        require_same_end(
            gtid::highest_number(&end.text, &end.history),
            gtid::highest_number(&executed, &end.history),
            upstream,
        )?;
        // Of each earlier primary, the node may have fewer transactions than `upstream`, as it then
        // replicates the rest. It must not have more. `min` leaves only that case unequal.
        for (server, _) in end.text.split(',').filter_map(|member| member.trim().split_once(':')) {
            let highest = gtid::highest_number(&end.text, server);
            require_same_end(
                highest,
                gtid::highest_number(&executed, server).min(highest),
                upstream,
            )?;
        }
        Ok(Box::new(MySql))
    }

    async fn verify(&self, node: &Node) -> Result<()> {
        verify_tables(node).await
    }
}

#[async_trait]
impl RewindPlan for MySql {
    async fn apply(
        &self,
        old: &Node,
        into: &Path,
        upstream: &ClusterPeer,
        _: &Progress,
    ) -> Result<RebuildMethod> {
        role::write_pending_replica_role(
            old,
            &old.paths.data,
            &role::replica_of(old, upstream.address, upstream.port),
        )
        .await?;
        publish(&old.paths.data, into).await.map(|()| RebuildMethod::Follow)
    }
}

//! Rejoins a former primary as a replica, under the same condition as for MariaDB. Its full GTID
//! set is compared again after it starts.

use super::{MySql, gtid, role};
use crate::{
    connect::peer,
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

const FLUSH: &str = "innodb_flush_log_at_trx_commit";

#[async_trait]
impl Rewinder for MySql {
    async fn plan(
        &self,
        old: &Node,
        upstream: &ClusterPeer,
        _: &Progress,
    ) -> Result<Box<dyn RewindPlan>> {
        if old.plan.settings.get(FLUSH).is_some_and(|value| value != "1") {
            let sentence =
                format!("{FLUSH} is not 1, so its tables may lack transactions of its binary log");
            return Err(Error::conflict(ErrorCode::NotClean, sentence));
        }
        let end = primary_wal_end(self.read_disk_state(old).await?)?.position;
        let held = peer(old, upstream)
            .await?
            .one("comparing histories", "SELECT @@GLOBAL.gtid_executed")
            .await?;
        require_same_end(
            gtid::highest(&end.text, &end.history),
            gtid::highest(&held, &end.history),
            upstream,
        )?;
        // The node may also have more transactions of an earlier primary than the current primary
        // has.
        for (server, _) in end.text.split(',').filter_map(|member| member.trim().split_once(':')) {
            let own = gtid::highest(&end.text, server);
            require_same_end(own, gtid::highest(&held, server).min(own), upstream)?;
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
        role::follow_later(
            old,
            &old.paths.data,
            &role::replica_of(old, upstream.address, upstream.port),
        )
        .await?;
        publish(&old.paths.data, into).await.map(|()| RebuildMethod::Follow)
    }
}

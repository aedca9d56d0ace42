//! Rejoins a former primary as a replica, if its binary log ends exactly where the new primary took
//! over. Neither MariaDB nor MySQL can undo the extra transactions of a longer log. A shorter log
//! is damaged, and the tables may have changes that it lacks.

use crate::{
    MariaDb,
    connect::{admin_session, ident, peer_session},
    damage, gtid, restore_checks,
    role::{self, Role},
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
use std::{cmp::Ordering, path::Path};

const USER_TABLES: &str = "
SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE
FROM information_schema.TABLES
WHERE TABLE_TYPE NOT IN ('VIEW', 'SEQUENCE')
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

#[async_trait]
impl Rewinder for MariaDb {
    /// Fails unless the former primary can follow `upstream` with its data as it is. No files need
    /// to be rewound, so the plan has no state.
    async fn plan(
        &self,
        old: &Node,
        upstream: &ClusterPeer,
        _: &Progress,
    ) -> Result<Box<dyn RewindPlan>> {
        let end = primary_wal_end(self.read_disk_state(old).await?)?.position;
        let executed = peer_session(old, upstream)
            .await?
            .scalar("comparing histories", gtid::SELECT_EXECUTED)
            .await?;
        let positions = gtid::parse(&executed).into_iter().map(gtid::Gtid::position);
        let replicated = positions
            .filter(|position| position.history == end.history)
            .map(|position| position.bytes)
            .max();
        require_same_end(end.bytes, replicated.unwrap_or(0), upstream)?;
        Ok(Box::new(MariaDb))
    }

    async fn verify(&self, node: &Node) -> Result<()> {
        verify_tables(node).await
    }
}

#[async_trait]
impl RewindPlan for MariaDb {
    async fn apply(
        &self,
        old: &Node,
        into: &Path,
        upstream: &ClusterPeer,
        _: &Progress,
    ) -> Result<RebuildMethod> {
        let role = Role::ReplicaOf {
            address: upstream.address,
            port: upstream.port,
            password: &old.plan.accounts.replication,
        };
        role::write(old, &old.paths.data, &role).await?;
        publish(&old.paths.data, into).await.map(|()| RebuildMethod::Follow)
    }
}

/// Fails unless the former primary has exactly those of its transactions that the new primary has
/// replicated. Both numbers measure the former primary's transactions.
pub(crate) fn require_same_end(
    written: u64,
    replicated: u64,
    upstream: &ClusterPeer,
) -> Result<()> {
    let message = match written.cmp(&replicated) {
        Ordering::Equal => return Ok(()),
        Ordering::Greater => format!("it has transactions that {} lacks", upstream.name),
        Ordering::Less => {
            format!("its binary log has lost transactions that it sent to {}", upstream.name)
        }
    };
    Err(Error::conflict(ErrorCode::Diverged, message))
}

/// Makes the server read all tables and indexes, and fails if one is damaged or is not InnoDB.
pub(crate) async fn verify_tables(node: &Node) -> Result<()> {
    const ACTION: &str = "checking its tables";
    let mut session = admin_session(node).await?.with_long_timeout();
    for row in session.rows(ACTION, USER_TABLES).await? {
        let [Some(database), Some(name), engine] = row.as_slice() else { continue };
        let table = format!("{}.{}", ident(database), ident(name));
        if engine.as_deref().is_some_and(|engine| engine != "InnoDB") {
            return Err(Error::conflict(
                ErrorCode::NotClean,
                format!("{table} is not an InnoDB table, so it may differ after a crash"),
            ));
        }
        // `CHECK TABLE`, which runs below, does not read long values, as they have pages of their
        // own. This statement reads them, and returns NULL for a table that it cannot read.
        let checksums = session.rows(ACTION, &format!("CHECKSUM TABLE {table} EXTENDED")).await?;
        if checksums.iter().flatten().any(Option::is_none) {
            return Err(Error::integrity(format!("its table {table} cannot be read")));
        }
    }
    let failed = restore_checks::check_all_tables(node)
        .await?
        .into_iter()
        .find(|check| check.failed())
        .map(|check| check.detail);
    let logged = damage::find_recent_corruption(node, jiff::Timestamp::now().into()).await?;
    failed.or(logged).map_or(Ok(()), |location| {
        Err(Error::integrity(format!("its data is damaged: {location}")))
    })
}

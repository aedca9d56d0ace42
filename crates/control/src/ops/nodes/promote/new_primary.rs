//! The steps after a node was promoted, shared by the planned and the forced promotion.

use crate::{
    App,
    app::call_agent,
    ops::backups::child_backup,
    plan::nodes::leader::spans_hosts,
    services::{
        backups::{self, wal_archiver},
        clusters::{
            routes::{self, RoutingMode},
            topology::{self, Topology},
        },
        nodes::leaders,
    },
};
use mainstay_model::{
    BackupId, ClusterId, ErrorCode, NodeId, Result, Time,
    backup::{BackupKind, ReadPreference},
    leader::ReplicationMode,
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::FollowPrimary;
use std::time::Duration;

/// How many times the WAL archive is asked whether it has caught up. Each request also waits
/// briefly in the engine.
const ARCHIVE_POLLS: usize = 10;
/// The time limit of [`follow_early`]. A replica that hangs must not keep the old primary from
/// following, which may then be the only node that confirms writes.
const FOLLOW_EARLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends clients to the new primary. `not_following` are the nodes that do not replicate from it
/// yet: they get no read-only traffic. `opened_at` is set the first time.
pub(super) async fn open(
    cx: &StepContext<App>,
    topology: &Topology,
    not_following: Vec<NodeId>,
    opened_at: &mut Option<Time>,
) -> Result<()> {
    routes::set_mode(cx, topology, &RoutingMode::ByRole { without: not_following }).await?;
    opened_at.get_or_insert(cx.app.now());
    Ok(())
}

/// Connects the replicas except `old` to a new primary with synchronous replication, while the
/// endpoint opens. Such a primary acknowledges no write before a replica follows it. Failures are
/// ignored here: [`follow`] repeats the requests, and reports them.
pub(super) async fn follow_early(
    cx: &StepContext<App>,
    topology: &Topology,
    old: &NodeId,
) -> Result<()> {
    if !spans_hosts(&topology.nodes)
        || leaders::replication_mode(&cx.app, &topology.cluster).await? == ReplicationMode::Async
    {
        return Ok(());
    }
    let calls = follow_requests(topology)?
        .into_iter()
        .filter(|verb| verb.plan.id != *old)
        .map(|verb| call_agent(cx, verb));
    let _ = tokio::time::timeout(FOLLOW_EARLY_TIMEOUT, futures::future::join_all(calls)).await;
    Ok(())
}

fn follow_requests(topology: &Topology) -> Result<Vec<FollowPrimary>> {
    let upstream = topology.peer(topology.primary()?)?;
    topology
        .replicas()
        .map(|node| Ok(FollowPrimary { plan: topology.plan(node)?, upstream: upstream.clone() }))
        .collect()
}

/// Makes the other nodes replicate from the new primary, and sends read-only traffic to them again.
/// A node without data, as after the removal of its host, is left to a later resync.
pub(super) async fn follow(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    let mut requests = follow_requests(&topology)?;
    requests.retain(|request| !cx.app.observed(&request.plan.id).missing);
    // One that fails must not keep the others from following.
    let followed = futures::future::join_all(requests.into_iter().map(|f| call_agent(cx, f))).await;
    followed.into_iter().try_for_each(|followed| followed.map(drop))?;
    routes::route_by_role(cx, cluster).await
}

/// Points WAL archiving at the new primary, and waits briefly until it has caught up. The archive
/// must read from the new primary before the next promotion: a primary keeps WAL for it only from
/// its own promotion on. An archive that does not catch up is no reason to fail; its task reports
/// that.
async fn follow_with_archive(app: &App, cluster: &ClusterId) -> Result<()> {
    let cluster = topology::load(app, cluster).await?.cluster;
    if cluster.pitr.is_none() {
        return Ok(());
    }
    for _ in 0..ARCHIVE_POLLS {
        match wal_archiver::ensure_archiving(app, &cluster).await {
            Ok((_, status)) if status.at.is_none() && status.broken.is_none() => {
                tokio::time::sleep(Duration::from_millis(100)).await
            }
            _ => break,
        }
    }
    Ok(())
}

/// Backs up the new primary. If it has tables that cannot be backed up (not InnoDB), the reason is
/// put into `warning` and the result is `None`. An error would leave the operation stuck, holding
/// the cluster's lock.
pub(super) async fn back_up(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    description: &str,
    warning: &mut Option<String>,
) -> Result<Option<BackupId>> {
    follow_with_archive(&cx.app, cluster).await?;
    let days = Some(backups::DEFAULT_RETENTION_DAYS);
    let result = child_backup::child(
        cx,
        cluster,
        "backup",
        BackupKind::Promotion,
        description.into(),
        days,
        ReadPreference::Primary,
    )
    .await;
    match result.map_err(|e| {
        e.context(
            "the promotion has succeeded and clients are served, but the new primary has no backup",
        )
    }) {
        Err(e) if e.code == ErrorCode::NotInnodb => {
            *warning = Some(e.message);
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Queues the backup. WAL archiving switches over now, while the old primary's host still runs.
pub(super) async fn back_up_later(app: &App, cluster: &ClusterId) -> Result<()> {
    follow_with_archive(app, cluster).await?;
    leaders::back_up_later(app, cluster).await
}

/// How long clients could not write.
pub(super) fn gap_seconds(held_at: Option<Time>, opened_at: Option<Time>) -> Option<f64> {
    Some(opened_at?.seconds_since(held_at?))
}

//! Has the first host collect the WAL of all shards in one spool.

use crate::{
    App,
    plan::nodes::shards::archived_shards,
    services::{clusters::topology::Topology, nodes::shards},
};
use mainstay_model::{NodeId, Result, shard::HashSlots, wal::WalChain};
use mainstay_rpc::verbs::{ReleaseShardWal, ShardSource, SpoolShardWal, SpoolStatus};
use mainstay_store as store;
use std::collections::BTreeSet;

/// Collects the new WAL. `trim_before` and `limit_bytes` are as in `SpoolWal`.
pub(super) async fn collect(
    app: &App,
    topology: &Topology,
    chain: &WalChain,
    trim_before: u64,
    limit_bytes: u64,
) -> Result<SpoolStatus> {
    let shards = match sources(app, topology) {
        Ok(shards) => shards,
        // The latest probes may be from before a start or an election.
        Err(_) => sources(app, &shards::load(app, &topology.cluster.id).await?)?,
    };
    let primaries = shards.iter().map(|(source, _)| source.plan.id.clone()).collect();
    release_former_primaries(app, topology, primaries).await?;
    let verb = SpoolShardWal {
        cluster: topology.cluster.id.clone(),
        shards,
        chain: chain.id.clone(),
        trim_before,
        limit_bytes,
        shard_limit_bytes: app.options.wal_spool_bytes,
    };
    app.agent.call(&verb).await
}

/// The primary and the slots of each shard, as the latest probes found them.
fn sources(app: &App, topology: &Topology) -> Result<Vec<(ShardSource, HashSlots)>> {
    let cluster = shards::with_probed_primaries(app, topology.cluster.clone());
    let mut sources = vec![];
    for (shard, slots) in archived_shards(&cluster, &shards::latest_probes(app, &topology.nodes))? {
        let primary = topology.node(&shard.primary)?;
        let plan = topology.plan(primary)?;
        sources
            .push((ShardSource { number: shard.number, plan, host: primary.host.clone() }, slots));
    }
    Ok(sources)
}

/// Records the nodes that keep WAL from now on. The others delete theirs, as soon as their hosts
/// answer.
async fn release_former_primaries(
    app: &App,
    topology: &Topology,
    mut keeping: BTreeSet<NodeId>,
) -> Result<()> {
    let cluster = &topology.cluster.id;
    let known = app.wal_archive_state(cluster).await?.unwrap_or_default().shard_nodes;
    for node in topology.nodes.iter().filter(|node| known.contains(&node.id)) {
        if !keeping.contains(&node.id)
            && app.agent.call(&ReleaseShardWal { plan: topology.plan(node)? }).await.is_err()
        {
            keeping.insert(node.id.clone());
        }
    }
    if keeping == known {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    if let Some(mut archive) = store::wal::archive_state(&mut tx, cluster).await? {
        archive.shard_nodes = keeping;
        store::wal::put_archive_state(&mut tx, cluster, &archive).await?;
    }
    store::commit(tx).await
}

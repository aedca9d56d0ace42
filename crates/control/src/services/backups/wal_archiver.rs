//! Tells the agent which WAL to archive, and where the next part of the archive begins. The *spool*
//! is the directory in which a host collects WAL for upload, and a *chain* is a sequence of parts
//! without a gap.

use crate::{
    App,
    services::{
        backups::{
            changes, shard_wal,
            wal_catalogue::{close_chain, new_chain},
        },
        clusters::topology::{self, Topology},
        hosts,
    },
};
use futures::StreamExt;
use mainstay_drivers::{
    changes::ListedChanges, engine::NodePlan, progress::Progress, wal_archive::WalArchiveEnd,
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, HostId, Result, StorageId, Time,
    cluster::Cluster,
    node::WalPosition,
    wal::{WalArchiveState, WalChain, WalPart},
};
use mainstay_rpc::verbs::{
    ReceiveSpool, ReleaseWal, ResumeWalArchiving, RetainWal, SendSpool, SpoolStatus, SpoolWal,
    StoredWalPart,
};
use mainstay_store as store;

/// The newest part is stored again with newer WAL added, and each time all of it is read. These
/// four limits bound that work; see [`is_final`]. The next part begins with the last segment of
/// this one, so the `MULTI_SEGMENT` limits do not end a part that has only one segment.
const MAX_SEGMENTS: u64 = 32;
const MAX_AGE_SECONDS: i64 = 3600;
const MULTI_SEGMENT_MAX_BYTES: u64 = 64 << 20;
const MULTI_SEGMENT_MAX_AGE_SECONDS: i64 = 600;
/// The `limit_bytes` with which the agent deletes no WAL because of the size of the spool.
pub(crate) const NO_SPOOL_LIMIT: u64 = u64::MAX;
/// A host that has just failed must not delay the archive.
const RETAIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// Starts or continues archiving the WAL of the cluster's primary, also after a change of the
/// primary. Returns the current chain and the status of its spool.
pub async fn ensure_archiving(app: &App, cluster: &Cluster) -> Result<(WalChain, SpoolStatus)> {
    let _lock = app.archive_locks.acquire(&cluster.id).await;
    let topology = topology::load(app, &cluster.id).await?;
    if topology.cluster.is_sharded() {
        return ensure_archiving_of_shards(app, cluster, &topology).await;
    }
    move_spool_to_primary(app, &topology).await?;
    resume_if_due(app, &topology).await?;
    let (spool, ()) = tokio::join!(
        ensure_receiver(app, cluster, &topology),
        retain_wal_on_replicas(app, &topology)
    );
    let (chain, spool) = spool?;
    let primary = &topology.primary()?.id;
    let previous_primary = load_state(app, &cluster.id).await?.node;
    if previous_primary.as_ref() == Some(primary) {
        return Ok((chain, spool));
    }
    // The primary has changed. The spool may have WAL of the old primary that the new one never
    // got, and that was not archived either. It is then refilled from the new primary.
    if let Some(why) = spool.broken.as_ref().filter(|_| previous_primary.is_some()) {
        update_state(app, &cluster.id, |archive| archive.resuming = Some(why.clone())).await?;
        resume_if_due(app, &topology).await?;
        return ensure_receiver(app, cluster, &topology).await;
    }
    // The new primary is recorded only when the spool has caught up with it.
    if spool.at.is_some() {
        update_state(app, &cluster.id, |archive| archive.node = Some(primary.clone())).await?;
    }
    Ok((chain, spool))
}

/// The spool of a cluster with shards is on the first host. Another host has one only from before
/// the conversion, or from when it was the first host.
async fn ensure_archiving_of_shards(
    app: &App,
    cluster: &Cluster,
    topology: &Topology,
) -> Result<(WalChain, SpoolStatus)> {
    if let Some(host) = load_state(app, &cluster.id).await?.host {
        let release = ReleaseWal { cluster: cluster.id.clone(), nodes: vec![] };
        if let Err(e) = app.agent.on(Some(&host)).call(&release).await {
            tracing::warn!("old WAL of {} stays on another host: {e}", cluster.name);
        }
        update_state(app, &cluster.id, |archive| {
            archive.host = None;
            if archive.received.is_some() {
                close_chain(archive, app.now(), "another host has become the first host");
            }
        })
        .await?;
    }
    let chain = ensure_chain(app, &cluster.id).await?;
    let trim_before = needed_from(app, cluster, &chain).await?;
    let spool = shard_wal::collect(app, topology, &chain, trim_before, NO_SPOOL_LIMIT).await?;
    Ok((chain, spool))
}

/// Returns the lowest position that any storage still needs from the spool.
async fn needed_from(app: &App, cluster: &Cluster, chain: &WalChain) -> Result<u64> {
    let parts = app.wal_parts(&cluster.id).await?;
    let storages = cluster.pitr.iter().flat_map(|pitr| &pitr.storages);
    Ok(storages
        .map(|storage| next_part(&parts, storage, chain, app.now()).0)
        .min()
        .unwrap_or(u64::MAX))
}

async fn load_state(app: &App, cluster: &ClusterId) -> Result<WalArchiveState> {
    Ok(app.wal_archive_state(cluster).await?.unwrap_or_default())
}

async fn update_state(
    app: &App,
    cluster: &ClusterId,
    change: impl FnOnce(&mut WalArchiveState),
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut archive = store::wal::archive_state(&mut tx, cluster).await?.unwrap_or_default();
    change(&mut archive);
    store::wal::put_archive_state(&mut tx, cluster, &archive).await?;
    store::commit(tx).await
}

/// Makes replicas on other hosts retain the WAL that is not archived yet. Failing storages are
/// ignored, as waiting for them could fill the replicas' disks.
async fn retain_wal_on_replicas(app: &App, topology: &Topology) {
    let cluster = &topology.cluster;
    let retain = async {
        let primary = topology.primary()?;
        let remote_replicas = hosts::group_by_host(
            topology.replicas().filter(|node| node.host != primary.host && node.phase.is_none()),
        );
        if remote_replicas.is_empty() {
            return Ok(());
        }
        let archive = load_state(app, &cluster.id).await?;
        let parts = app.wal_parts(&cluster.id).await?;
        let is_working = |storage: &&StorageId| {
            archive.storages.get(*storage).is_none_or(|state| state.last_error.is_none())
        };
        let archived_up_to = |storage: &StorageId| {
            parts_of_chain(&parts, archive.chain.as_ref())
                .filter(|p| p.storage == *storage)
                .map(|p| p.to)
                .max()
        };
        let oldest_needed = cluster
            .pitr
            .iter()
            .flat_map(|pitr| &pitr.storages)
            .filter(is_working)
            .map(|s| archived_up_to(s).unwrap_or(0))
            .min();
        // If all storages fail, the replicas retain only the WAL that the spool lacks.
        let from =
            oldest_needed.or(archive.received.as_ref().map(|reached| reached.bytes)).unwrap_or(0);
        let mut calls = vec![];
        for (host, nodes) in
            remote_replicas.into_iter().filter(|(host, _)| !app.agent.is_unreachable(host.as_ref()))
        {
            let verb = RetainWal {
                cluster: cluster.id.clone(),
                replicas: nodes.iter().map(|n| topology.plan(n)).collect::<Result<_>>()?,
                from,
            };
            calls.push(async move { app.agent.on(host.as_ref()).call(&verb).await.map(drop) });
        }
        futures::future::join_all(calls).await.into_iter().collect::<Result<()>>()
    };
    if let Ok(Err(e)) = tokio::time::timeout(RETAIN_TIMEOUT, retain).await {
        tracing::debug!(
            inside = e.internal_detail,
            "a replica of {} does not hold WAL for the archive: {e}",
            cluster.name
        );
    }
}

fn parts_of_chain<'a>(
    parts: &'a [WalPart],
    chain: Option<&'a WalChain>,
) -> impl Iterator<Item = &'a WalPart> {
    parts.iter().filter(move |part| chain.is_some_and(|chain| chain.id == part.chain_id))
}

/// Resumes archiving after a change of primary, and ends the chain if the new primary cannot
/// continue it. After an error the resumption stays due, as the spool may be half replaced.
async fn resume_if_due(app: &App, topology: &Topology) -> Result<()> {
    let WalArchiveState { chain: Some(chain), resuming: Some(cause), .. } =
        load_state(app, &topology.cluster.id).await?
    else {
        return Ok(());
    };
    let refusal = resume(app, topology, &chain).await?;
    let primary = topology.primary()?.id.clone();
    let record_resumption = |archive: &mut WalArchiveState| {
        archive.node = Some(primary);
        archive.resuming = None;
        // A part whose reply was lost may have WAL that the new primary lacks, so it is not asked
        // for again.
        archive.storages.values_mut().for_each(|state| state.pending = None);
        if let Some(why) = refusal {
            tracing::warn!(
                "the WAL archive of cluster {} has a gap: {cause}, and {why}",
                topology.cluster.name
            );
            close_chain(archive, app.now(), &format!("{cause}, and {why}"));
        }
    };
    update_state(app, &topology.cluster.id, record_resumption).await
}

/// Refills the spool with the new primary's WAL after the last archived part. Returns the reason if
/// that is not possible.
async fn resume(app: &App, topology: &Topology, chain: &WalChain) -> Result<Option<String>> {
    let cluster = &topology.cluster.id;
    if app.wal_uploads.is_uploading(cluster) {
        return Err(Error::unavailable(
            ErrorCode::StillStoring,
            "the last WAL of the previous primary is still being stored",
        ));
    }
    let parts = app.wal_parts(cluster).await?;
    let Some(last) = parts_of_chain(&parts, Some(chain)).max_by_key(|part| (part.to, &part.last))
    else {
        return Ok(Some("nothing was archived yet".into()));
    };
    let position = load_state(app, cluster).await?.stored.filter(|stored| stored.bytes == last.to);
    let position = position
        .unwrap_or_else(|| WalPosition::from_bytes(last.history.clone(), String::new(), last.to));
    let verb = ResumeWalArchiving {
        plan: topology.primary_plan()?,
        chain: chain.id.clone(),
        after: WalArchiveEnd { position, last: last.last.clone() },
    };
    app.agent.call(&verb).await
}

/// Makes the primary's host collect WAL in the spool and delete what all storages have. Returns the
/// current chain and the status of the spool.
async fn ensure_receiver(
    app: &App,
    cluster: &Cluster,
    topology: &Topology,
) -> Result<(WalChain, SpoolStatus)> {
    let primary = topology.primary()?.id.clone();
    let others = topology.replicas().map(|n| topology.plan(n)).collect::<Result<Vec<_>>>()?;
    let chain = ensure_chain(app, &cluster.id).await?;
    let trim_before = needed_from(app, cluster, &chain).await?;
    let plan = topology.plan_of(&primary)?;
    let verb = SpoolWal {
        plan,
        others,
        chain: chain.id.clone(),
        trim_before,
        // The limit applies only while a storage fails; see `spool_limit`.
        limit_bytes: NO_SPOOL_LIMIT,
    };
    Ok((chain, app.agent.call(&verb).await?))
}

/// Brings the spool to the host of the primary. If the host that has it does not answer, the new
/// primary supplies what was not stored.
async fn move_spool_to_primary(app: &App, topology: &Topology) -> Result<()> {
    let cluster = &topology.cluster.id;
    let to = &topology.primary()?.host;
    let before = load_state(app, cluster).await?;
    if before.host == *to {
        return Ok(());
    }
    // A chain that has received nothing has no spool worth moving.
    let moved = match before.chain.as_ref().filter(|_| before.received.is_some()) {
        Some(chain) => {
            move_spool(app, before.host.as_ref(), to.as_ref(), topology.primary_plan()?, chain)
                .await?
        }
        None => Ok(()),
    };
    let loss_reason = moved.err().map(|e| {
        format!("the primary is on another host now, the latest WAL could not be fetched ({e})")
    });
    update_state(app, cluster, |archive| {
        archive.host = to.clone();
        archive.resuming = loss_reason.or(archive.resuming.take());
    })
    .await?;
    let nodes = topology.replicas().map(|n| topology.plan(n)).collect::<Result<_>>()?;
    if let Err(e) = app
        .agent
        .on(before.host.as_ref())
        .call(&ReleaseWal { cluster: cluster.clone(), nodes })
        .await
    {
        tracing::warn!(
            inside = e.internal_detail,
            "the WAL of {} stays on the host of its previous primary: {e}",
            topology.cluster.name
        );
    }
    Ok(())
}

/// Moves the spool between hosts. The inner error comes from the host that has the spool. After the
/// outer error, the move can be retried.
async fn move_spool(
    app: &App,
    from: Option<&HostId>,
    to: Option<&HostId>,
    plan: NodePlan,
    chain: &WalChain,
) -> Result<Result<()>> {
    let send = SendSpool { cluster: plan.cluster.clone(), chain: chain.id.clone() };
    let (frames, input) = tokio::sync::mpsc::channel(4);
    let receive = ReceiveSpool { plan, chain: chain.id.clone() };
    let mut received =
        app.agent.client(to)?.call_with_input(&receive, Some(input), &Progress::default()).await?;
    let sent = async move {
        let mut chunks = app.agent.client(from)?.call_streaming(&send).await?;
        while let Some(chunk) = chunks.next().await {
            if frames.send(chunk?.into()).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    match tokio::join!(sent, received.next()) {
        (Ok(()), Some(Err(e))) => Err(e),
        (sent, _) => Ok(sent),
    }
}

/// Stops collecting the cluster's WAL on all reachable hosts. Fails without releasing anything if
/// the host with the spool is unreachable.
pub(crate) async fn stop_archiving(
    app: &App,
    cluster: &ClusterId,
    nodes: Vec<NodePlan>,
) -> Result<()> {
    let unreachable_spool_host = load_state(app, cluster).await?.host.filter(|host| {
        app.agent.joined_host(host).is_some() && app.agent.is_unreachable(Some(host))
    });
    let verb = ReleaseWal { cluster: cluster.clone(), nodes };
    for host in unreachable_spool_host.map(Some).into_iter().chain(app.agent.reachable_hosts()) {
        app.agent.on(host.as_ref()).call(&verb).await?;
    }
    app.archive_locks.remove(cluster);
    Ok(())
}

/// Returns the archive's current chain, and begins a new one if the previous one has ended.
async fn ensure_chain(app: &App, cluster: &ClusterId) -> Result<WalChain> {
    let mut tx = app.store.begin_write().await?;
    let mut archive = store::wal::archive_state(&mut tx, cluster).await?.unwrap_or_default();
    if let Some(chain) = archive.chain {
        return Ok(chain);
    }
    let chain = new_chain(app.now());
    archive.chain = Some(chain.clone());
    store::wal::put_archive_state(&mut tx, cluster, &archive).await?;
    store::commit(tx).await?;
    Ok(chain)
}

/// Returns the WAL position at which the next part begins, and the existing part that it replaces.
pub(crate) fn next_part<'a>(
    parts: &'a [WalPart],
    storage: &StorageId,
    chain: &WalChain,
    now: Time,
) -> (u64, Option<&'a WalPart>) {
    let is_in_chain = |p: &&WalPart| &p.storage == storage && p.chain_id == chain.id;
    let Some(last) = parts.iter().filter(is_in_chain).max_by_key(|p| (p.to, p.until)) else {
        return (0, None);
    };
    match is_final(last, now) {
        false => (last.from, Some(last)),
        true => (last.to, None),
    }
}

/// Whether the part is final and will not be replaced.
pub(crate) fn is_final(part: &WalPart, now: Time) -> bool {
    let is_older_than = |seconds| now >= part.stored_at.plus_seconds(seconds);
    let is_costly =
        part.bytes > MULTI_SEGMENT_MAX_BYTES || is_older_than(MULTI_SEGMENT_MAX_AGE_SECONDS);
    part.segments >= MAX_SEGMENTS
        || is_older_than(MAX_AGE_SECONDS)
        || part.segments > 1 && is_costly
}

/// Records the notable changes of a part that the agent has just stored, except those up to the WAL
/// position `known`. They come before the part, so that they are never missing from a listed period.
pub(crate) async fn record_changes(
    app: &App,
    cluster: &ClusterId,
    chain: &WalChain,
    stored: &StoredWalPart,
    known: u64,
) -> Result<()> {
    let mut notable = ListedChanges::read(&stored.stored.facts).notable;
    notable.retain(|change| change.position > known);
    if notable.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    changes::record(&mut tx, cluster, &chain.id, notable).await?;
    store::commit(tx).await
}

/// Builds the record of a part that the agent has just stored.
pub(crate) fn new_part(
    app: &App,
    cluster: &Cluster,
    chain: &WalChain,
    storage: &StorageId,
    id: &BackupId,
    stored: StoredWalPart,
) -> WalPart {
    WalPart {
        id: id.clone(),
        cluster: cluster.id.clone(),
        storage: storage.clone(),
        snapshot: stored.stored.snapshot,
        chain_id: chain.id.clone(),
        chain_started_at: chain.started_at,
        history: stored.to.history,
        from: stored.from,
        to: stored.to.bytes,
        until: stored.until,
        stored_at: app.now(),
        first: stored.first,
        last: stored.last,
        segments: stored.segments,
        bytes: stored.stored.data_bytes,
        lock: None,
        damage: None,
        has_changes: ListedChanges::read(&stored.stored.facts).is_complete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 16 << 20;

    /// Archives a day of WAL in files of this size. Returns the most that an upload read again, and
    /// the number of parts.
    fn archive_a_day(bytes_per_second: u64, file: u64) -> (u64, usize) {
        let chain = new_chain(Time(0));
        let storage = StorageId::new();
        let mut parts: Vec<WalPart> = vec![];
        let mut most = 0;
        for second in (10..86_400).step_by(10) {
            let now = Time(0).plus_seconds(second);
            let to = second.unsigned_abs() * bytes_per_second;
            let (from, replaced) =
                next_part(&parts[parts.len().saturating_sub(1)..], &storage, &chain, now);
            let from = from - from % file;
            let stored_at = replaced.map(|part| part.stored_at);
            parts.truncate(parts.len() - usize::from(stored_at.is_some()));
            most = most.max(to - from - 10 * bytes_per_second);
            let segments = (to - from).div_ceil(file);
            parts.push(WalPart {
                id: BackupId::new(),
                cluster: ClusterId::new(),
                storage: storage.clone(),
                snapshot: String::new(),
                chain_id: chain.id.clone(),
                chain_started_at: chain.started_at,
                history: String::new(),
                from,
                to,
                until: now,
                stored_at: stored_at.unwrap_or(now),
                first: String::new(),
                last: String::new(),
                segments,
                bytes: segments * file,
                lock: None,
                damage: None,
                has_changes: false,
            });
        }
        (most, parts.len())
    }

    #[test]
    fn an_upload_reads_little_again_and_parts_are_few() {
        for (bytes_per_second, most_segments, most_parts) in
            [(300, 2, 26), (20_000, 2, 144), (200_000, 4, 260), (1_000_000, 4, 1300)]
        {
            let (read_again, parts) = archive_a_day(bytes_per_second, SEGMENT);
            assert!(
                read_again <= most_segments * SEGMENT,
                "{read_again} bytes at {bytes_per_second} a second"
            );
            assert!(parts <= most_parts, "{parts} parts at {bytes_per_second} a second");
        }
    }

    #[test]
    fn one_large_file_does_not_make_a_part_of_every_upload() {
        assert_eq!(archive_a_day(300, 1 << 30).1, 24);
    }
}

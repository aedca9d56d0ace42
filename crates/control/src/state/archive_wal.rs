//! Tells the agent which WAL to archive, and where the next part of the archive begins.

use crate::{
    App,
    app::lock,
    state::{
        topology::Topology,
        wal_archive::{close, new_line},
    },
};
use futures::StreamExt;
use mainstay_drivers::{engine::NodePlan, progress::Progress};
use mainstay_model::{
    BackupId, ClusterId, HostId, Result, StorageId, Time,
    cluster::Cluster,
    log::{Line, Part},
};
use mainstay_rpc::verbs::{KeepLog, KeptLog, ReceiveSpool, ReleaseLog, SendSpool, StoredLog};
use mainstay_store as store;

/// A part is stored again with newer WAL added, until it has this many pieces or reaches a maximum age.
const PIECES: u64 = 32;
const GROW_SECONDS: i64 = 3600;

/// Starts or continues archiving the WAL of the cluster's primary.
pub(crate) async fn keep(app: &App, cluster: &Cluster) -> Result<(Line, KeptLog)> {
    let turn = lock(&app.archives).entry(cluster.id.clone()).or_default().clone();
    let _turn = turn.lock().await;
    let topology = Topology::load(app, &cluster.id).await?;
    follow_primary(app, &topology).await?;
    let primary = topology.primary()?.id.clone();
    let others = topology.replicas().map(|n| topology.plan(n)).collect::<Result<Vec<_>>>()?;
    let line = line(app, &cluster.id).await?;
    let mut trim_before = u64::MAX;
    let parts = store::log::parts(&mut *app.store.read().await?, &cluster.id).await?;
    for storage in cluster.log.iter().flat_map(|k| &k.storages) {
        trim_before = trim_before.min(next_part(&parts, storage, &line, app.now()).0);
    }
    let plan = topology.plan_of(&primary)?;
    let verb = KeepLog { plan, others, line: line.id.clone(), trim_before, limit_bytes: app.options.log_spool_bytes };
    Ok((line, app.agent.look(&verb).await?))
}

/// Brings the spool to the host of the primary. If the host that has it does not answer, the archive has a gap and goes on.
async fn follow_primary(app: &App, topology: &Topology) -> Result<()> {
    let (cluster, to) = (&topology.cluster.id, &topology.primary()?.host);
    let before = store::log::archive(&mut *app.store.read().await?, cluster).await?.unwrap_or_default();
    if before.host == *to {
        return Ok(());
    }
    let moved = match &before.line {
        Some(line) => move_spool(app, before.host.as_ref(), to.as_ref(), topology.primary_plan()?, line).await?,
        None => Ok(()),
    };
    let mut tx = app.store.begin_write().await?;
    let mut archive = store::log::archive(&mut tx, cluster).await?.unwrap_or_default();
    archive.host = to.clone();
    if let Err(e) = moved {
        close(&mut archive, app.now(), &format!("the primary is on another host now, and the latest WAL could not be fetched: {e}"));
    }
    store::log::put_archive(&mut tx, cluster, &archive).await?;
    store::commit(tx).await?;
    let nodes = topology.replicas().map(|n| topology.plan(n)).collect::<Result<_>>()?;
    if let Err(e) = app.agent.on(before.host.as_ref()).look(&ReleaseLog { cluster: cluster.clone(), nodes }).await {
        tracing::warn!(inside = e.inside, "the WAL of {} stays on the host of its previous primary: {e}", topology.cluster.name);
    }
    Ok(())
}

/// The inner error is that of the host that has the spool; after the outer one it can be tried again.
async fn move_spool(app: &App, from: Option<&HostId>, to: Option<&HostId>, plan: NodePlan, line: &Line) -> Result<Result<()>> {
    let (send, (frames, input)) = (SendSpool { cluster: plan.cluster.clone(), line: line.id.clone() }, tokio::sync::mpsc::channel(4));
    let receive = ReceiveSpool { plan, line: line.id.clone() };
    let mut received = app.agent.agent(to)?.exchange(&receive, Some(input), &Progress::default()).await?;
    let sent = async move {
        let mut chunks = app.agent.agent(from)?.chunks(&send).await?;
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

/// No host takes over the cluster's WAL any more. One that does not answer is an error if it has the spool.
pub(crate) async fn release(app: &App, cluster: &ClusterId, nodes: Vec<NodePlan>) -> Result<()> {
    let host = store::log::archive(&mut *app.store.read().await?, cluster).await?.and_then(|archive| archive.host);
    let silent = host.filter(|host| app.agent.known(host).is_some() && app.agent.is_silent(Some(host)));
    let verb = ReleaseLog { cluster: cluster.clone(), nodes };
    for host in app.agent.answering().into_iter().chain(silent.map(Some)) {
        app.agent.on(host.as_ref()).look(&verb).await?;
    }
    lock(&app.archives).remove(cluster);
    Ok(())
}

/// The current line of the archive; a new one if the previous one has ended.
async fn line(app: &App, cluster: &ClusterId) -> Result<Line> {
    let mut tx = app.store.begin_write().await?;
    let mut archive = store::log::archive(&mut tx, cluster).await?.unwrap_or_default();
    if let Some(line) = archive.line {
        return Ok(line);
    }
    let line = new_line(app.now());
    archive.line = Some(line.clone());
    store::log::put_archive(&mut tx, cluster, &archive).await?;
    store::commit(tx).await?;
    Ok(line)
}

/// Where the next part begins, and which existing part it replaces.
pub(crate) fn next_part<'a>(parts: &'a [Part], storage: &StorageId, line: &Line, now: Time) -> (u64, Option<&'a Part>) {
    let ours = |p: &&Part| &p.storage == storage && p.line == line.id;
    let Some(last) = parts.iter().filter(ours).max_by_key(|p| (p.to, p.until)) else { return (0, None) };
    match is_grown(last, now) {
        false => (last.from, Some(last)),
        true => (last.to, None),
    }
}

/// Whether the part is final and will not be replaced.
pub(crate) fn is_grown(part: &Part, now: Time) -> bool {
    part.pieces >= PIECES || now >= part.stored_at.plus_seconds(GROW_SECONDS)
}

pub(crate) fn part(app: &App, cluster: &Cluster, line: &Line, storage: &StorageId, id: &BackupId, stored: StoredLog) -> Part {
    Part {
        id: id.clone(),
        cluster: cluster.id.clone(),
        storage: storage.clone(),
        snapshot: stored.stored.snapshot,
        line: line.id.clone(),
        line_started_at: line.started_at,
        history: stored.to.history,
        from: stored.from,
        to: stored.to.bytes,
        until: stored.until,
        stored_at: app.now(),
        first: stored.first,
        last: stored.last,
        pieces: stored.pieces,
        bytes: stored.stored.data_bytes,
        lock: None,
    }
}

//! Keeps a *spool*, the directory in which a host collects WAL for upload, within `--log-spool`
//! while a storage fails.
//!
//! The limit applies only after an upload has failed. WAL that piled up for another reason, for
//! example while Mainstay was stopped, is deleted only if the disk is almost full.

use crate::{
    App,
    services::{
        backups::{shard_wal, wal_archiver},
        clusters::topology,
    },
};
use mainstay_model::{ClusterId, Result, StorageId, cluster::DesiredState};
use mainstay_rpc::verbs::SpoolWal;

/// A storage that fails for a shorter time, as after a boot, costs no WAL.
const GRACE_SECONDS: f64 = 20.0;

/// Deletes WAL from a spool that is too large, but none that a working storage lacks.
pub(crate) async fn enforce(app: &App, cluster: &ClusterId) -> Result<()> {
    let _lock = app.archive_locks.acquire(cluster).await;
    let topology = topology::load(app, cluster).await?;
    let Some(pitr) = &topology.cluster.pitr else { return Ok(()) };
    let archive = app.wal_archive_state(cluster).await?;
    let Some(archive) = archive else { return Ok(()) };
    let Some(chain) = &archive.chain else { return Ok(()) };
    let primary = topology.primary()?;
    let is_receiving = topology.cluster.desired_state == DesiredState::Running
        && topology.cluster.phase.is_none()
        && archive.resuming.is_none()
        && (topology.cluster.is_sharded() || archive.node.as_ref() == Some(&primary.id));
    if !is_receiving {
        return Ok(());
    }
    let parts = app.wal_parts(cluster).await?;
    let now = app.now();
    let is_working = |storage: &&StorageId| {
        let failure = archive.storages.get(*storage).and_then(|state| state.last_error.as_ref());
        failure.is_none_or(|failure| now.seconds_since(failure.since) < GRACE_SECONDS)
    };
    // While a storage works, the spool keeps exactly the WAL that working storages lack, whatever
    // its size. If none works, this is `None`, and the oldest WAL is deleted down to the limit.
    let needed_from = pitr
        .storages
        .iter()
        .filter(is_working)
        .map(|storage| wal_archiver::next_part(&parts, storage, chain, now).0)
        .min();
    let trim_before = needed_from.unwrap_or(0);
    let limit_bytes =
        needed_from.map_or(app.options.wal_spool_bytes, |_| wal_archiver::NO_SPOOL_LIMIT);
    if topology.cluster.is_sharded() {
        return shard_wal::collect(app, &topology, chain, trim_before, limit_bytes).await.map(drop);
    }
    let plan = topology.primary_plan()?;
    let verb = SpoolWal { plan, others: vec![], chain: chain.id.clone(), trim_before, limit_bytes };
    app.agent.call(&verb).await.map(drop)
}

//! Collects the WAL of all shards in one spool on the first host, so that the cluster has one WAL
//! archive. A [round](rounds) counts only if every shard has delivered. So the archive never has a
//! time that one shard lacks.
//!
//! A round ends at the highest position of any shard, and a backup has the lowest position of its
//! shards. So the rounds from a backup's position on have all that each shard needs.

use crate::{
    agent::{Agent, CallContext},
    host::files::{blocking, read_json, write_json},
    node::{heartbeat::with_heartbeat, volumes::Root},
    peers::seed::{copy_from_peer, write_source},
    restore::sinks::DirectorySink,
    wal::{
        archive::{WAL_END, WAL_START, spool_size, wal_lock_key},
        change_index,
        rounds::{self, RoundFileName},
        shard_source::ShardReport,
        spool::{self, SpooledChain},
    },
};
use futures::future::join_all;
use mainstay_drivers::files;
use mainstay_model::{
    Error, ErrorCode, Result, Time, change::Change, node::WalPosition, shard::HashSlots,
};
use mainstay_rpc::verbs::{ShardSource, SpoolShardWal, SpoolStatus, StreamShardWal};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

const STATE_FILE: &str = "shards.json";
/// The files of a round that has not ended are named `new.SHARD.NAME`.
const NEW_PREFIX: &str = "new.";
/// The times of this many changes are remembered.
const MAX_TIMES: usize = 1000;

/// The rounds that have ended. Saving it ends a round. The names of the fields are stored.
#[derive(Default, Serialize, Deserialize)]
struct State {
    history: String,
    /// The spool has the rounds between these two positions.
    start: u64,
    end: u64,
    /// The time up to which they have every write of all shards.
    at: Option<Time>,
    shards: BTreeMap<u32, ShardState>,
    /// The times of the latest changes.
    times: BTreeSet<Time>,
}

#[derive(Serialize, Deserialize)]
struct ShardState {
    slots: HashSlots,
    /// The shard's own position at the end of the last round.
    position: u64,
    reader: Option<Vec<u8>>,
}

impl Agent {
    pub(crate) async fn spool_shard_wal(
        &self,
        verb: SpoolShardWal,
        context: &CallContext,
    ) -> Result<SpoolStatus> {
        let cluster = &verb.cluster;
        let _lock = self.locks.acquire(wal_lock_key(cluster), &context.progress).await?;
        let wanted = SpooledChain { chain: verb.chain.clone(), node: None };
        if self.spools.get(cluster)?.as_ref() != Some(&wanted) {
            self.remove_spool(cluster).await?;
            self.spools.put(cluster, wanted).await?;
        }
        let spool = spool::ensure(self.volumes.spools()?, cluster, None).await?;
        let mut state: State = read_json(&spool.join(STATE_FILE))?.unwrap_or_default();
        state.remove_other_files(&spool)?;
        let has_slots = |(source, slots): &(ShardSource, HashSlots)| {
            state.shards.get(&source.number).is_some_and(|shard| shard.slots == *slots)
        };
        if !state.shards.is_empty() && !verb.shards.iter().all(has_slots) {
            return state.status(&spool, Some("slots were moved between shards".into()));
        }
        let spools = self.volumes.spools()?;
        let deliveries = Vec::from_iter(verb.shards.iter().map(|(source, _)| {
            Box::pin(self.receive_shard(
                &verb,
                source,
                state.shards.get(&source.number),
                &spools,
                context,
            ))
        }));
        let results =
            with_heartbeat(&context.progress, "receiving the WAL", join_all(deliveries)).await;
        let mut reports = vec![];
        for ((source, _), result) in verb.shards.iter().zip(results) {
            let name = format!("shard {}", source.number);
            let report = result.map_err(|e| e.context(&name))?;
            if let Some(why) = &report.broken {
                return state.status(&spool, Some(format!("{name}: {why}")));
            }
            reports.push(report);
        }
        blocking(move || {
            if !state.add_round(&spool, &verb, reports)? {
                return Ok(SpoolStatus { at: None, ..state.status(&spool, None)? });
            }
            state.trim(&spool, &verb)?;
            write_json(&spool.join(STATE_FILE), &state)?;
            state.remove_other_files(&spool)?;
            state.status(&spool, None)
        })
        .await
    }

    /// Writes the new segments of one shard to the spool.
    async fn receive_shard(
        &self,
        verb: &SpoolShardWal,
        source: &ShardSource,
        known: Option<&ShardState>,
        spools: &Root,
        context: &CallContext,
    ) -> Result<ShardReport> {
        let request = StreamShardWal {
            node: source.plan.id.clone(),
            password: source.plan.accounts.replication.clone(),
            after: known.map(|shard| shard.position),
            reader: known.and_then(|shard| shard.reader.clone()),
            limit_bytes: verb.shard_limit_bytes,
        };
        let number = source.number;
        let map_path = move |path: &Path| {
            Some(format!("{NEW_PREFIX}{number}.{}", path.file_name()?.to_str()?).into())
        };
        let sink = DirectorySink::new(spools.open(verb.cluster.as_str())?, None, map_path);
        let progress = context.progress.clone();
        let metadata = match &source.host {
            Some(host) => {
                let peer = self.peer_client(host, &source.plan.name)?;
                copy_from_peer(&peer, &request, sink, &progress).await?
            }
            None => {
                let wal = self.read_shard_wal(&request, context).await?;
                blocking(move || write_source(wal, &sink, &progress)).await?
            }
        };
        ShardReport::read(&metadata)
    }
}

impl State {
    fn status(&self, spool: &Path, broken: Option<String>) -> Result<SpoolStatus> {
        let position =
            WalPosition::from_bytes(self.history.clone(), self.end.to_string(), self.end);
        let spool_bytes = spool_size(spool)?;
        Ok(SpoolStatus { position, at: self.at, broken, replicas_differ: false, spool_bytes })
    }

    /// Deletes the files of rounds that were trimmed, or that have not ended.
    fn remove_other_files(&self, spool: &Path) -> Result<()> {
        for entry in files::read_dir(spool)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_outside =
                |file: RoundFileName| file.range.0 < self.start || file.range.1 > self.end;
            if name.starts_with(NEW_PREFIX) || RoundFileName::parse(&name).is_some_and(is_outside) {
                files::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Makes a round of the new files. Returns false, and changes nothing, if a shard is behind.
    fn add_round(
        &mut self,
        spool: &Path,
        verb: &SpoolShardWal,
        reports: Vec<ShardReport>,
    ) -> Result<bool> {
        let ends: Option<Vec<_>> = reports.iter().map(|report| report.end.clone()).collect();
        let Some(ends) = ends else { return Ok(false) };
        let highest =
            ends.iter().map(|(position, _)| position).max_by_key(|position| position.bytes);
        let highest =
            highest.ok_or_else(|| Error::conflict(ErrorCode::ShardDown, "no shard has slots"))?;
        if self.shards.is_empty() {
            self.history.clone_from(&highest.history);
            self.start = highest.bytes.saturating_sub(1);
            self.end = self.start;
        }
        self.at = ends.iter().map(|(_, at)| *at).min();
        let has_all_changes = reports.iter().all(|report| report.has_all_changes);
        let mut has_new_wal = false;
        let mut changes = vec![];
        for (((source, slots), report), (end, _)) in verb.shards.iter().zip(reports).zip(&ends) {
            for mut change in report.changes {
                change.effects.iter_mut().for_each(|effect| effect.shard = Some(source.number));
                changes.push(change);
            }
            let shard =
                ShardState { slots: slots.clone(), position: end.bytes, reader: report.reader };
            let earlier = self.shards.insert(source.number, shard);
            has_new_wal |= earlier.is_none_or(|earlier| earlier.position != end.bytes);
        }
        if !has_new_wal {
            return Ok(true);
        }
        let range = (self.end, highest.bytes.max(self.end + 1 + changes.len() as u64));
        self.make_unique(&mut changes);
        change_index::add_round(spool, range, &changes, has_all_changes, verb.trim_before)?;
        rename_new_files(spool, range)?;
        self.end = range.1;
        Ok(true)
    }

    /// Gives the changes of the next round positions in it, and times that no other change has.
    fn make_unique(&mut self, changes: &mut [Change]) {
        changes.sort_by_key(|change| change.at);
        for (position, change) in (self.end + 1..).zip(changes) {
            change.position = position;
            while !self.times.insert(change.at) {
                change.at = Time(change.at.micros() + 1);
            }
        }
        while self.times.len() > MAX_TIMES {
            self.times.pop_first();
        }
    }

    /// Drops the rounds that all storages have, and then the oldest ones while the spool is too
    /// large. The newest one stays.
    fn trim(&mut self, spool: &Path, verb: &SpoolShardWal) -> Result<()> {
        let segments = rounds::list(spool, WAL_START, WAL_END)?;
        let mut total: u64 = segments.iter().map(|segment| segment.size).sum();
        for round in segments.chunk_by(|segment, next| segment.range == next.range) {
            let (_, end) = round[0].range.unwrap_or_default();
            if end == self.end || end > verb.trim_before && total <= verb.limit_bytes {
                break;
            }
            self.start = end;
            total -= round.iter().map(|segment| segment.size).sum::<u64>();
        }
        Ok(())
    }
}

/// Gives the new files the names of the round with this range, durably.
fn rename_new_files(spool: &Path, range: (u64, u64)) -> Result<()> {
    for entry in files::read_dir(spool)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((shard, segment)) =
            name.strip_prefix(NEW_PREFIX).and_then(|rest| rest.split_once('.'))
        else {
            continue;
        };
        let file = RoundFileName { range, shard: shard.parse().map_err(Error::internal)?, segment };
        files::open(entry.path())?.sync_all()?;
        files::rename(entry.path(), spool.join(file.text()))?;
    }
    Ok(files::open(spool)?.sync_all()?)
}

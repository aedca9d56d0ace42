//! Captures a sharded cluster: reads all its primaries at one point in time, and joins them into
//! one source with a directory per shard.

use crate::{
    agent::{Agent, CallContext},
    peers::{
        relay::{RelayedSource, Sender, send_source},
        seed::{RemoteError, stream_from_peer},
    },
};
use mainstay_drivers::{
    progress::Progress,
    storage::{SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Result, Time,
    backup::BackupMetadata,
    node::WalPosition,
    shard::{HashSlots, ShardMetadata},
};
use mainstay_rpc::verbs::{CaptureBackup, GroupBarrier, ShardSource, StreamNodeData};
use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::{Arc, mpsc::sync_channel},
};

/// How long the first shard waits for the last one to begin.
const GATHER_TIMEOUT_MS: u64 = 60_000;
/// How long writes may be paused.
const MAX_WRITE_PAUSE_MS: u64 = 10_000;

impl Agent {
    /// Joins the captures of all shards into one source. All captures begin at once, as each waits
    /// for the others. They are read one after the other.
    pub(super) async fn capture_shards(
        &self,
        verb: &CaptureBackup,
        context: &CallContext,
    ) -> Result<Box<dyn SnapshotSource>> {
        let new_barrier = || GroupBarrier {
            id: format!("{}/{}", verb.label.backup, rand::random::<u64>()),
            members: verb.shards.len(),
            gather_ms: GATHER_TIMEOUT_MS,
            hold_ms: MAX_WRITE_PAUSE_MS,
        };
        let barrier = verb.barrier.clone().unwrap_or_else(new_barrier);
        let mut local_sources = vec![];
        let mut combined = ShardedSource {
            parts: VecDeque::new(),
            finished: vec![],
            mtime: Some((self.config.clock)()),
            read_progress: Progress::default(),
        };
        for shard in &verb.shards {
            let (source, remote_error) = match &shard.host {
                Some(host) => {
                    let ShardSource { plan, .. } = shard;
                    let node = plan.id.clone();
                    let password = plan.accounts.replication.clone();
                    let request = StreamNodeData {
                        node,
                        password,
                        barrier: Some(barrier.clone()),
                        lent: None,
                        compress: true,
                    };
                    stream_from_peer(
                        &self.peer_client(host, &plan.name)?,
                        &request,
                        &combined.read_progress,
                    )
                    .await?
                }
                // A local shard is relayed through a thread like a remote one, so that it can reach
                // the barrier while another shard is being read.
                None => {
                    let source = self
                        .capture_as_group_member(
                            &self.running_node(&shard.plan).await?,
                            &barrier,
                            None,
                            context,
                        )
                        .await?;
                    let (send, messages) = sync_channel(1);
                    let sender: Sender =
                        Arc::new(move |message| send.send(message).map_err(io::Error::other));
                    local_sources.push((source, sender));
                    let next_message = move || messages.recv().ok();
                    let relayed =
                        RelayedSource::new(next_message, None, None, &combined.read_progress);
                    (relayed, RemoteError::default())
                }
            };
            combined.parts.push_back(ShardCapture {
                number: shard.number,
                source,
                remote_error,
                prefetched: VecDeque::new(),
            });
        }
        for (source, send) in local_sources {
            std::thread::spawn(move || send_source(source, &send));
        }
        Ok(Box::new(combined))
    }
}

/// The capture of one shard's primary.
struct ShardCapture {
    number: u32,
    source: RelayedSource,
    remote_error: RemoteError,
    /// The entries that were taken from the source early.
    prefetched: VecDeque<SourceEntry>,
}

impl ShardCapture {
    /// Queues the shard's directory and its first entry, and opens that entry if it is a file.
    /// Opening waits until the shard has passed the barrier, so a failure there is reported here.
    fn begin(&mut self, mtime: Time) -> Result<()> {
        self.prefetched.push_back(SourceEntry {
            path: PathBuf::new(),
            mode: 0o700,
            mtime,
            kind: SourceEntryKind::Dir,
        });
        let Some(mut first) = self.source.next().transpose()? else { return Ok(()) };
        if let SourceEntryKind::File { size, may_vanish, open, reuse } = first.kind {
            let reader = open()?;
            first.kind =
                SourceEntryKind::File { size, may_vanish, reuse, open: Box::new(|| Ok(reader)) };
        }
        self.prefetched.push_back(first);
        Ok(())
    }
}

/// The source of a sharded cluster's backup. Each shard moves from `parts` to `finished` when all
/// of its entries were returned.
struct ShardedSource {
    parts: VecDeque<ShardCapture>,
    finished: Vec<ShardMetadata>,
    /// The time of the shards' directories. It is `None` once reading has begun.
    mtime: Option<Time>,
    /// The progress of the reads. It is cancelled when the source is dropped, so that no shard
    /// keeps waiting for a reader.
    read_progress: Progress,
}

impl Drop for ShardedSource {
    fn drop(&mut self) {
        self.read_progress.cancel();
    }
}

impl ShardedSource {
    /// Begins all captures. One shard that fails makes all fail, so their errors are joined: any of
    /// them may have the cause.
    fn begin(&mut self, mtime: Time) -> Result<()> {
        let failure = |part: &mut ShardCapture| {
            let e = part.begin(mtime).err()?;
            Some(
                part.remote_error
                    .lock()
                    .take()
                    .unwrap_or(e)
                    .context(format!("shard {}", part.number)),
            )
        };
        let failures = self.parts.iter_mut().filter_map(failure);
        match failures.reduce(|joined, next| joined.with_hint(next)) {
            Some(e) => Err(e),
            None => Ok(()),
        }
    }

    /// Returns the next entry, with its shard's directory in front of the path. The first call
    /// begins all captures.
    fn next_entry(&mut self) -> Result<Option<SourceEntry>> {
        if let Some(mtime) = self.mtime.take() {
            self.begin(mtime)?;
        }
        while let Some(part) = self.parts.front_mut() {
            let next = match part.prefetched.pop_front() {
                Some(entry) => Some(entry),
                None => part.source.next().transpose()?,
            };
            if let Some(entry) = next {
                let path = Path::new(&ShardMetadata::directory(part.number))
                    .components()
                    .chain(entry.path.components())
                    .collect();
                return Ok(Some(SourceEntry { path, ..entry }));
            }
            self.finished
                .push(ShardMetadata { number: part.number, metadata: part.source.finish()? });
            self.parts.pop_front();
        }
        Ok(None)
    }
}

impl SnapshotSource for ShardedSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let entry = self.next_entry();
        // The error of a shard's host, if there is one, says more than the broken stream.
        entry
            .map_err(|e| {
                self.parts.iter().find_map(|part| part.remote_error.lock().take()).unwrap_or(e)
            })
            .transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        if !self.parts.is_empty() {
            return Err(Error::failed(ErrorCode::CaptureIncomplete, "not all shards were read"));
        }
        merge_metadata(self.finished.clone())
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// Merges the metadata of the shards into that of the cluster. Fails unless every slot is in
/// exactly one shard.
fn merge_metadata(shards: Vec<ShardMetadata>) -> Result<BackupMetadata> {
    let slots: Vec<HashSlots> = shards.iter().map(ShardMetadata::slots).collect();
    let has_every_slot_once = HashSlots::is_partition(slots.iter());
    let (Some(first), true) = (shards.first(), has_every_slot_once) else {
        let show = ActionKind::ChangeShards.action();
        let message = format!(
            "the shards do not have every slot exactly once, so the backup would not have all keys; see {show}"
        );
        return Err(Error::unavailable(ErrorCode::ShardsMissing, message).with_action(show));
    };
    let BackupMetadata { engine, engine_version, tools, role, .. } = first.metadata.clone();
    let mut metadata =
        BackupMetadata { engine, engine_version, tools, role, ..BackupMetadata::default() };
    for shard in &shards {
        for (name, count) in &shard.metadata.exact {
            *metadata.exact.entry(name.clone()).or_default() += count;
        }
        for (name, count) in &shard.metadata.estimates {
            *metadata.estimates.entry(name.clone()).or_default() += count;
        }
    }
    // A total is exact only if no shard has just an estimate for it.
    metadata.exact.retain(|name, _| {
        shards.iter().all(|shard| {
            shard.metadata.exact.contains_key(name) || !shard.metadata.estimates.contains_key(name)
        })
    });
    metadata.node =
        shards.iter().map(|shard| shard.metadata.node.as_str()).collect::<Vec<_>>().join(", ");
    metadata.memory_bytes = shards.iter().map(|shard| shard.metadata.memory_bytes).sum();
    metadata.as_of = shards.iter().filter_map(|shard| shard.metadata.as_of).min();
    if let Some((position, consistent_at)) = archive_position(&shards) {
        metadata.history.clone_from(&position.history);
        metadata.start = Some(position.clone());
        metadata.stop = Some(position);
        metadata.stopped_at = Some(consistent_at);
    }
    Ok(BackupMetadata { shards, ..metadata })
}

/// Returns the position from which the cluster's WAL archive has all that each shard lacks, and the
/// first time to which all can be replayed. `None` unless every shard with slots has a place in it.
fn archive_position(shards: &[ShardMetadata]) -> Option<(WalPosition, Time)> {
    let with_slots = shards.iter().filter(|shard| !shard.slots().is_empty());
    let places =
        with_slots.map(|shard| shard.metadata.stop.as_ref().zip(shard.metadata.stopped_at));
    let places: Vec<_> = places.collect::<Option<_>>()?;
    let (lowest, _) = places.iter().min_by_key(|(position, _)| position.bytes)?;
    let position =
        WalPosition::from_bytes(lowest.history.clone(), lowest.bytes.to_string(), lowest.bytes);
    Some((position, places.iter().map(|(_, time)| *time).max()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(number: u32, slots: &str, keys: u64) -> ShardMetadata {
        ShardMetadata {
            number,
            metadata: BackupMetadata {
                slots: slots.parse().ok(),
                exact: [("keys".into(), keys)].into(),
                ..BackupMetadata::default()
            },
        }
    }

    #[test]
    fn a_backup_has_a_place_in_the_archive_only_if_every_shard_has_one() {
        let located = |mut shard: ShardMetadata, position: u64, time| {
            shard.metadata.stop = Some(WalPosition::from_bytes("cluster", "", position));
            shard.metadata.stopped_at = Some(Time(time));
            shard
        };
        let first = located(shard(1, "0-99", 2), 10, 15);
        let second = shard(2, "100-16383", 3);
        assert_eq!(archive_position(&[first.clone(), second.clone()]), None);
        let (position, time) =
            archive_position(&[first, located(second, 12, 19), shard(3, "", 0)]).unwrap();
        assert_eq!((position.bytes, time), (10, Time(19)));
    }

    #[test]
    fn a_backup_of_shards_has_every_slot_once() {
        assert_eq!(
            merge_metadata(vec![shard(1, "0-99", 2), shard(2, "100-16383", 3), shard(3, "", 0)])
                .unwrap()
                .exact["keys"],
            5
        );
        for second in ["101-16383", "99-16383"] {
            assert_eq!(
                merge_metadata(vec![shard(1, "0-99", 2), shard(2, second, 3)]).unwrap_err().code,
                ErrorCode::ShardsMissing
            );
        }
    }
}

//! Captures a sharded cluster: reads all its primaries at one point in time, and joins them into
//! one source with a directory per shard.

use crate::{
    agent::{Agent, CallContext},
    peers::{
        relay::{RelayedSource, Sender, send_source},
        seed::{Refusal, receive},
    },
};
use mainstay_drivers::{
    progress::Progress,
    storage::{SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    Error, ErrorCode, Result, Time,
    backup::BackupMetadata,
    shard::{HashSlots, ShardMetadata},
};
use mainstay_rpc::verbs::{CaptureBackup, GroupBarrier, ShardSource, StreamNodeData};
use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::{Arc, mpsc::sync_channel},
};

/// How long the first shard waits for the last to begin, and how long writes may be paused.
const GATHER_MS: u64 = 60_000;
const HOLD_MS: u64 = 10_000;

impl Agent {
    /// All captures begin at once, as each waits for the others. They are read one after the other.
    pub(super) async fn capture_shards(
        &self,
        verb: &CaptureBackup,
        context: &CallContext,
    ) -> Result<Box<dyn SnapshotSource>> {
        let own = || GroupBarrier {
            id: format!("{}/{}", verb.label.backup, rand::random::<u64>()),
            members: verb.shards.len(),
            gather_ms: GATHER_MS,
            hold_ms: HOLD_MS,
        };
        let barrier = verb.barrier.clone().unwrap_or_else(own);
        let mut local = vec![];
        let mut all = Shards {
            parts: VecDeque::new(),
            done: vec![],
            mtime: Some((self.config.clock)()),
            reading: Progress::default(),
        };
        for shard in &verb.shards {
            let (source, refusal) = match &shard.host {
                Some(host) => {
                    let ShardSource { plan, .. } = shard;
                    let node = plan.id.clone();
                    let password = plan.accounts.replication.clone();
                    let copy = StreamNodeData {
                        node,
                        password,
                        barrier: Some(barrier.clone()),
                        lent: None,
                        compress: true,
                    };
                    receive(&self.peer(host, &plan.name)?, &copy, &all.reading).await?
                }
                None => {
                    let source = self
                        .member_source(
                            &self.running_node(&shard.plan).await?,
                            &barrier,
                            None,
                            context,
                        )
                        .await?;
                    let (send, messages) = sync_channel(1);
                    local.push((
                        source,
                        Arc::new(move |message| send.send(message).map_err(io::Error::other))
                            as Sender,
                    ));
                    (
                        RelayedSource::new(move || messages.recv().ok(), None, None, &all.reading),
                        Refusal::default(),
                    )
                }
            };
            all.parts.push_back(ShardCapture {
                number: shard.number,
                source,
                refusal,
                ahead: VecDeque::new(),
            });
        }
        for (source, send) in local {
            std::thread::spawn(move || send_source(source, &send));
        }
        Ok(Box::new(all))
    }
}

struct ShardCapture {
    number: u32,
    source: RelayedSource,
    refusal: Refusal,
    /// Entries that were taken from the source early.
    ahead: VecDeque<SourceEntry>,
}

impl ShardCapture {
    /// Takes its directory and its first entry, and opens that.
    fn begin(&mut self, mtime: Time) -> Result<()> {
        self.ahead.push_back(SourceEntry {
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
        self.ahead.push_back(first);
        Ok(())
    }
}

struct Shards {
    parts: VecDeque<ShardCapture>,
    done: Vec<ShardMetadata>,
    /// Taken when reading begins.
    mtime: Option<Time>,
    /// Cancelled at the end, so that no shard waits for a reader.
    reading: Progress,
}

impl Drop for Shards {
    fn drop(&mut self) {
        self.reading.cancel();
    }
}

impl Shards {
    /// One shard that fails makes all fail, so only all of their errors together have the reason.
    fn begin(&mut self, mtime: Time) -> Result<()> {
        let failure = |part: &mut ShardCapture| {
            let e = part.begin(mtime).err()?;
            Some(part.refusal.lock().take().unwrap_or(e).context(format!("shard {}", part.number)))
        };
        let all = self.parts.iter_mut().filter_map(failure);
        all.reduce(|all, next| Error {
            message: format!("{}; {}", all.message, next.message),
            ..all
        })
        .map_or(Ok(()), Err)
    }

    fn next_entry(&mut self) -> Result<Option<SourceEntry>> {
        self.mtime.take().map_or(Ok(()), |mtime| self.begin(mtime))?;
        while let Some(part) = self.parts.front_mut() {
            if let Some(entry) =
                part.ahead.pop_front().map(Ok).or_else(|| part.source.next()).transpose()?
            {
                let path = Path::new(&ShardMetadata::directory(part.number))
                    .components()
                    .chain(entry.path.components())
                    .collect();
                return Ok(Some(SourceEntry { path, ..entry }));
            }
            self.done.push(ShardMetadata { number: part.number, metadata: part.source.finish()? });
            self.parts.pop_front();
        }
        Ok(None)
    }
}

impl SnapshotSource for Shards {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let entry = self.next_entry();
        entry
            .map_err(|e| self.parts.iter().find_map(|part| part.refusal.lock().take()).unwrap_or(e))
            .transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        if !self.parts.is_empty() {
            return Err(Error::failed(ErrorCode::CaptureIncomplete, "not all shards were read"));
        }
        whole(self.done.clone())
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// The facts of the cluster. An error unless every slot is in exactly one shard.
fn whole(shards: Vec<ShardMetadata>) -> Result<BackupMetadata> {
    let slots: Vec<HashSlots> = shards.iter().map(ShardMetadata::slots).collect();
    let Some(first) = shards.first().filter(|_| HashSlots::is_partition(slots.iter())) else {
        let message = "the shards do not have every slot exactly once, so the backup would not have all keys; see `mainstay cluster shards`";
        return Err(Error::unavailable(ErrorCode::ShardsMissing, message));
    };
    let BackupMetadata { engine, engine_version, tools, role, .. } = first.metadata.clone();
    let mut facts =
        BackupMetadata { engine, engine_version, tools, role, ..BackupMetadata::default() };
    for shard in &shards {
        shard
            .metadata
            .exact
            .iter()
            .for_each(|(name, count)| *facts.exact.entry(name.clone()).or_default() += count);
        shard
            .metadata
            .estimates
            .iter()
            .for_each(|(name, count)| *facts.estimates.entry(name.clone()).or_default() += count);
    }
    facts.exact.retain(|name, _| {
        shards.iter().all(|shard| {
            shard.metadata.exact.contains_key(name) || !shard.metadata.estimates.contains_key(name)
        })
    });
    facts.node =
        shards.iter().map(|shard| shard.metadata.node.as_str()).collect::<Vec<_>>().join(", ");
    facts.memory_bytes = shards.iter().map(|shard| shard.metadata.memory_bytes).sum();
    facts.as_of = shards.iter().filter_map(|shard| shard.metadata.as_of).min();
    Ok(BackupMetadata { shards, ..facts })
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
    fn a_backup_of_shards_has_every_slot_once() {
        assert_eq!(
            whole(vec![shard(1, "0-99", 2), shard(2, "100-16383", 3), shard(3, "", 0)])
                .unwrap()
                .exact["keys"],
            5
        );
        for second in ["101-16383", "99-16383"] {
            assert_eq!(
                whole(vec![shard(1, "0-99", 2), shard(2, second, 3)]).unwrap_err().code,
                ErrorCode::ShardsMissing
            );
        }
    }
}

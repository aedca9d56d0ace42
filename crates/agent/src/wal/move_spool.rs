//! Moves a spool to the host of a new primary, so that the WAL archive continues there without a
//! gap.
//!
//! A spool is the local directory with a cluster's WAL that is not archived yet. The receiver is
//! the process that writes it. The spool's record names its chain, a stretch of WAL without a gap.

use crate::{
    agent::{Agent, CallContext},
    backup::pipe::CHUNK_BYTES,
    host::{files::blocking, owner::Owner},
    peers::{
        relay::{self, Frame, RelaySink},
        storage_proxy::{blocking_input, blocking_sender},
    },
    restore::sinks::DirectorySink,
    wal::{
        archive::{receiver_id, wal_lock_key},
        spool::{self, SpooledChain},
    },
};
use mainstay_drivers::{
    files,
    runtime::StopMode,
    storage::{SnapshotEntry, SnapshotEntryKind, SnapshotSink},
};
use mainstay_model::{Error, ErrorCode, Result, Time};
use mainstay_rpc::verbs::{Done, ReceiveSpool, SendSpool};
use std::{io::Read, path::Path};

impl Agent {
    /// Stops the receiver, and streams the spool's files. Fails unless the spool holds
    /// `verb.chain`.
    pub(crate) async fn send_spool(&self, verb: SendSpool, context: &CallContext) -> Result<Done> {
        let _lock = self.locks.acquire(wal_lock_key(&verb.cluster), &context.progress).await?;
        let has_chain = self.spools.get(&verb.cluster)?.is_some_and(|s| s.chain == verb.chain);
        let spool = spool::path(&self.volumes.spools()?, &verb.cluster)?.filter(|_| has_chain);
        let spool = spool.ok_or_else(|| {
            Error::conflict(
                ErrorCode::LineEnded,
                "the host of the previous primary does not have the latest WAL",
            )
        })?;
        self.config.runtime.stop(&receiver_id(&verb.cluster), StopMode::Graceful).await?;
        let sink = RelaySink::new(blocking_sender(&context.streams));
        blocking(move || Ok(send_files(&spool, &sink)?)).await?;
        context.streams.send_chunk(Frame::SnapshotEnd.write()?).await?;
        Ok(Done {})
    }

    /// Writes the files that [`Agent::send_spool`] sends. The record is written last, as a
    /// directory without a record does not count as a spool.
    pub(crate) async fn receive_spool(
        &self,
        verb: ReceiveSpool,
        context: &CallContext,
    ) -> Result<Done> {
        let cluster = &verb.plan.cluster;
        let _lock = self.locks.acquire(wal_lock_key(cluster), &context.progress).await?;
        let owner = Owner::for_user(self.node(&verb.plan).await?.installed.user.as_deref())?;
        self.config.runtime.stop(&receiver_id(cluster), StopMode::Graceful).await?;
        self.spools.remove(cluster).await?;
        spool::clear(self.volumes.spools()?, cluster).await?;
        spool::ensure(self.volumes.spools()?, cluster, owner.clone()).await?;
        let sink =
            DirectorySink::new(self.volumes.spools()?.open(cluster.as_str())?, owner, |path| {
                Some(path.into())
            });
        let mut next_message = blocking_input(&context.streams);
        blocking(move || {
            relay::write_all(|| Ok(next_message()), &sink).and_then(|()| Ok(sink.sync()?))
        })
        .await?;
        self.spools
            .put(cluster, SpooledChain { chain: verb.chain, node: Some(verb.plan.id) })
            .await?;
        Ok(Done {})
    }
}

/// Sends the files of a spool, which has no subdirectories.
fn send_files(spool: &Path, sink: &dyn SnapshotSink) -> std::io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    for entry in files::read_dir(spool)? {
        let entry = entry?;
        if !entry.metadata()?.is_file() {
            continue;
        }
        let mut file = files::open(entry.path())?;
        let kind = SnapshotEntryKind::File { size: file.metadata()?.len() };
        let mut writer = sink.create_file(&SnapshotEntry {
            path: entry.file_name().into(),
            mode: 0o600,
            mtime: Time(0),
            kind,
        })?;
        while let read @ 1.. = file.read(&mut chunk)? {
            writer.write(&chunk[..read])?;
        }
        writer.finish()?;
    }
    Ok(())
}

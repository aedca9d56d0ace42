//! Moves a spool to the host of a new primary, so that the archive goes on there without a gap.

use crate::{
    agent::{Agent, CallContext},
    backup::pipe::CHUNK,
    host::{files::blocking, owner::Owner},
    peers::{
        relay::{self, Frame, RelaySink},
        storage_proxy::{input, sender},
    },
    restore::sinks::DirectorySink,
    wal::{
        archive::{keeper, key},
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
    pub(crate) async fn send_spool(&self, verb: SendSpool, act: &CallContext) -> Result<Done> {
        let _held = self.locks.hold(key(&verb.cluster), &act.progress).await?;
        let ours = self.spools.get(&verb.cluster)?.is_some_and(|s| s.line == verb.chain);
        let spool = spool::path(&self.volumes.spools()?, &verb.cluster)?.filter(|_| ours);
        let spool = spool.ok_or_else(|| {
            Error::conflict(
                ErrorCode::LineEnded,
                "the host of the previous primary does not have the latest WAL",
            )
        })?;
        self.parts.runtime.stop(&keeper(&verb.cluster), StopMode::Graceful).await?;
        let sink = RelaySink::new(sender(&act.out));
        blocking(move || Ok(send_files(&spool, &sink)?)).await?;
        act.out.send_chunk(Frame::Whole.write()?).await.map(|()| Done {})
    }

    /// The record is written last: without it, what is in the directory is no spool.
    pub(crate) async fn receive_spool(
        &self,
        verb: ReceiveSpool,
        act: &CallContext,
    ) -> Result<Done> {
        let cluster = &verb.plan.cluster;
        let _held = self.locks.hold(key(cluster), &act.progress).await?;
        let owner = Owner::of(self.node(&verb.plan).await?.installed.user.as_deref())?;
        self.parts.runtime.stop(&keeper(cluster), StopMode::Graceful).await?;
        self.spools.remove(cluster).await?;
        spool::clear(self.volumes.spools()?, cluster).await?;
        spool::ensure(self.volumes.spools()?, cluster, owner.clone()).await?;
        let sink =
            DirectorySink::new(self.volumes.spools()?.open(cluster.as_str())?, owner, |path| {
                Some(path.into())
            });
        let mut next = input(&act.out);
        blocking(move || relay::write_all(|| Ok(next()), &sink).and_then(|()| Ok(sink.sync()?)))
            .await?;
        self.spools
            .put(cluster, SpooledChain { line: verb.chain, node: verb.plan.id })
            .await
            .map(|()| Done {})
    }
}

/// A spool has only plain files.
fn send_files(spool: &Path, sink: &dyn SnapshotSink) -> std::io::Result<()> {
    let mut chunk = vec![0; CHUNK];
    for found in files::read_dir(spool)? {
        let found = found?;
        if !found.metadata()?.is_file() {
            continue;
        }
        let mut file = files::open(found.path())?;
        let kind = SnapshotEntryKind::File { size: file.metadata()?.len() };
        let mut to = sink.create_file(&SnapshotEntry {
            path: found.file_name().into(),
            mode: 0o600,
            mtime: Time(0),
            kind,
        })?;
        while let read @ 1.. = file.read(&mut chunk)? {
            to.write(&chunk[..read])?;
        }
        to.finish()?;
    }
    Ok(())
}

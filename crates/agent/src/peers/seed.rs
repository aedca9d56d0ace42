//! The first data of a replica, for engines whose tools copy only on one machine: the primary's host captures it as for a backup.

use crate::{
    agent::{Act, Agent},
    backup::pipe::{CHUNK, lock},
    host::{files::blocking, owner::Owner},
    node::volumes::DATA,
    peers::{
        borrowed::next,
        lent::sender,
        relay::{Received, send_source},
    },
    restore::sinks::DirectorySink,
};
use mainstay_drivers::{
    engine::{Node, Seeds, Upstream},
    progress::Progress,
    storage::{Entry, EntryKind, Sink, SnapshotEntry, SnapshotEntryKind, Source},
};
use mainstay_model::{Error, ErrorCode, HostId, Result, Secret, backup::Facts};
use mainstay_rpc::verbs::{CopyNode, Done};
use sha2::{Digest, Sha256};
use std::{
    path::Path,
    sync::{Arc, Mutex},
};

impl Agent {
    /// For a host that knows the password of the cluster's replicas.
    pub(crate) async fn copy_node(&self, verb: CopyNode, act: &Act) -> Result<Done> {
        // The time that sums take to compare says nothing of the password.
        let sum = |secret: &Secret| Sha256::digest(secret.reveal());
        let plan = self.registry.find(&verb.node)?.map(|record| record.plan);
        let plan = plan.filter(|plan| sum(&plan.accounts.replication) == sum(&verb.password));
        let plan = plan.ok_or_else(|| Error::forbidden("this host has no such node, or the password of its replicas is another"))?;
        // Servers make one copy at a time.
        let _held = self.locks.hold(format!("copy/{}", plan.id), &act.progress).await?;
        let work = async {
            let source = self.backups(&plan.engine)?.capture(&self.node(&plan).await?, &act.progress).await?;
            let send = sender(&act.out);
            blocking(move || Ok(send_source(source, &send)?)).await
        };
        let abandoned = async {
            act.out.gone().await;
            act.progress.cancel();
            std::future::pending().await
        };
        tokio::select! { done = work => done.map(|()| Done {}), never = abandoned => never }
    }

    /// Fills the empty data directory of `node` from `upstream`, which runs on `host`.
    pub(crate) async fn seed_from(
        &self,
        host: &HostId,
        seeds: &dyn Seeds,
        node: &Node,
        upstream: &Upstream,
        progress: &Progress,
    ) -> Result<()> {
        let unknown =
            || Error::unavailable(ErrorCode::AgentUnreachable, format!("this host does not know the host of {} yet", upstream.name));
        let peer = self.dial_peer(host).ok_or_else(unknown)?;
        progress.say(&format!("copying the data of {}", upstream.name));
        let verb = CopyNode { node: upstream.node.clone(), password: node.plan.accounts.replication.clone() };
        // The other host says why it ends only in its reply.
        let (mut chunks, refusal) = (peer.exchange(&verb, None, progress).await?, Arc::new(Mutex::new(None)));
        let (runtime, waiting, told) = (tokio::runtime::Handle::current(), progress.clone(), refusal.clone());
        let messages = move || runtime.block_on(next(&mut chunks, &waiting)).map_err(|e| *lock(&told) = Some(e)).ok().flatten();
        let (engine, owner) = (Arc::clone(self.engine(&node.plan.engine)?), Owner::of(node.installed.user.as_deref())?);
        let place = move |captured: &Path| engine.abilities().backups?.restored_path(captured);
        let sink = DirectorySink::new(self.volumes.own_root(&node.plan)?.open(DATA)?, owner, place);
        let (source, counted) = (Received::new(messages, None, None, progress), progress.clone());
        let facts = blocking(move || write(source, &sink, &counted)).await.map_err(|e| lock(&refusal).take().unwrap_or(e))?;
        let checks = self.backups(&node.plan.engine)?.prepare(node, &facts).await?;
        if let Some(failed) = checks.iter().find(|check| check.failed()) {
            return Err(Error::integrity(format!("the copy of {} is damaged: {}", upstream.name, failed.detail)));
        }
        seeds.make_replica(node, upstream).await
    }
}

fn write(mut source: impl Source, sink: &dyn Sink, progress: &Progress) -> Result<Facts> {
    let mut buffer = vec![0; CHUNK];
    while let Some(Entry { path, mode, mtime, kind }) = source.next().transpose()? {
        let entry = |kind| Some(SnapshotEntry { path, mode, mtime, kind }).filter(|entry| sink.wants(entry));
        match kind {
            EntryKind::Dir => entry(SnapshotEntryKind::Dir).map_or(Ok(()), |entry| sink.dir(&entry))?,
            EntryKind::Symlink { .. } => return Err(Error::failed(ErrorCode::UnexpectedFile, "a copy for a replica has a symbolic link")),
            EntryKind::File { size, open, .. } => {
                let mut file = entry(SnapshotEntryKind::File { size: size.unwrap_or(0) }).map(|entry| sink.file(&entry)).transpose()?;
                let mut reader = open()?;
                while let read @ 1.. = reader.read(&mut buffer)? {
                    file.iter_mut().try_for_each(|file| file.write(&buffer[..read]))?;
                    progress.add(read as u64);
                }
                file.map_or(Ok(()), |file| file.finish())?;
            }
        }
    }
    source.finish()
}

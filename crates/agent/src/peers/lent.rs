//! Runs the repository requests of another host on the first host, as far as that host's ticket
//! allows.

use crate::{
    agent::{Act, Agent},
    backup::{
        copies::{PATIENCE, within},
        pipe::CHUNK,
    },
    peers::{
        dedup::receive::ReceivedChunks,
        relay::{self, Frame, Received, Sender, Sending, bytes_frame, compressing},
    },
};
use mainstay_drivers::storage::{SnapshotLabel, Source, Storage, Stored};
use mainstay_model::{Error, ErrorCode, HostId, Result, Secret};
use mainstay_rpc::{
    Out,
    verbs::{
        Done,
        peers::{Opened, RepositoryWork, Rights, Ticket, UseRepository},
    },
};
use serde::Serialize;
use std::{sync::Arc, time::Duration};

impl Agent {
    pub(crate) async fn use_repository(
        &self,
        host: &HostId,
        verb: UseRepository,
        act: &Act,
    ) -> Result<Done> {
        let Ticket { repository, rights, .. } = self.ticket(host, &verb.ticket)?;
        let create = rights.store.is_some()
            && matches!(
                verb.work,
                RepositoryWork::Open { create: true, .. } | RepositoryWork::Put { .. }
            );
        let storages = &self.parts.storages;
        let is_first = matches!(verb.work, RepositoryWork::Open { .. });
        let storage = within(
            PATIENCE,
            if is_first {
                storages.open(&repository, create)
            } else {
                storages.reopen(&repository, create)
            },
        )
        .await?;
        let replies = Replies { out: &act.out, compress: verb.compress_reply };
        let work = async {
            match verb.work {
                RepositoryWork::Open { can_compress, .. } => {
                    let has_bases = storage.bases().is_some();
                    let chunk_rule = storage.chunk_rule();
                    replies
                        .send(&if can_compress {
                            Opened::Compressed { has_bases, chunk_rule }
                        } else {
                            Opened::Plain(has_bases)
                        })
                        .await
                }
                RepositoryWork::List => replies.send(&storage.list().await?).await,
                RepositoryWork::Free => replies.send(&storage.free().await?).await,
                RepositoryWork::Facts { snapshot } => {
                    replies.send(&storage.facts(&snapshot).await?).await
                }
                RepositoryWork::Entries { snapshot } => {
                    replies.send(&storage.entries(&snapshot).await?).await
                }
                RepositoryWork::Base { snapshot, lists } => {
                    let lists: Vec<&str> = lists.iter().map(String::as_str).collect();
                    replies
                        .send(&storage.bases().ok_or_else(refused)?.base(&snapshot, &lists).await?)
                        .await
                }
                RepositoryWork::Get { snapshot, compress, skipped } => {
                    let sending =
                        Sending::new(compressing(sender(&act.out), compress)).except(skipped);
                    storage.get(&snapshot, Arc::new(sending), &act.progress).await?;
                    act.out.chunk(Frame::Whole.write()?).await
                }
                RepositoryWork::GetSelection { snapshot } => {
                    get_selection(&*storage, &snapshot, act).await
                }
                RepositoryWork::Put { label, base, expected_bytes, deduplicate } => {
                    if rights.store.as_ref() != Some(&label.backup)
                        || label.cluster != repository.cluster
                    {
                        return Err(refused());
                    }
                    // An earlier call, whose connection was lost, may not have ended yet.
                    let _held = self
                        .locks
                        .hold(
                            format!("lent/{}/{}", label.backup, repository.storage.id),
                            &act.progress,
                        )
                        .await?;
                    let source = receive(base, expected_bytes, deduplicate, act);
                    replies.send(&put(&*storage, &label, source, act).await?).await
                }
                RepositoryWork::Delete { snapshots } => {
                    replies.send(&delete(&*storage, &snapshots, &rights).await?).await
                }
            }
        };
        let abandoned = async {
            act.out.gone().await;
            act.progress.cancel();
            std::future::pending().await
        };
        let done = tokio::select! { done = work => done, never = abandoned => never };
        // Ends the thread that takes the input.
        act.progress.cancel();
        done.map(|()| Done {})
    }

    fn ticket(&self, host: &HostId, sealed: &Secret) -> Result<Ticket> {
        let opened = self
            .parts
            .sealer
            .open(host.as_str(), Ticket::KIND, sealed.reveal())
            .map_err(|_| refused())?;
        let ticket: Ticket = serde_json::from_slice(&opened).map_err(Error::internal)?;
        if (self.parts.clock)() < ticket.until { Ok(ticket) } else { Err(refused()) }
    }
}

fn refused() -> Error {
    Error::conflict(
        ErrorCode::NoTicket,
        "this host was not given this work in the backup storage, or too long ago; start it again",
    )
}

/// For threads that may block.
pub(crate) fn sender(out: &Out) -> Sender {
    let out = out.clone();
    Arc::new(move |message| {
        out.blocking_chunk(message).map_err(|e| std::io::Error::other(e.message))
    })
}

/// For threads that may block.
pub(crate) fn input(out: &Out) -> impl FnMut() -> Option<Vec<u8>> + Send + use<> {
    let out = out.clone();
    let runtime = tokio::runtime::Handle::current();
    move || runtime.block_on(out.input())
}

struct Replies<'a> {
    out: &'a Out,
    compress: bool,
}

impl Replies<'_> {
    /// Sends it in parts, since the list of a snapshot's files may be longer than one message.
    async fn send(&self, value: &(impl Serialize + Sync)) -> Result<()> {
        for part in serde_json::to_vec(value).map_err(Error::internal)?.chunks(CHUNK) {
            let frame = bytes_frame(0, part);
            self.out.chunk(if self.compress { relay::compress(frame)? } else { frame }).await?;
        }
        Ok(())
    }
}

fn receive(
    base: Option<String>,
    expected_bytes: Option<u64>,
    deduplicate: bool,
    act: &Act,
) -> Box<dyn Source> {
    let next = input(&act.out);
    match deduplicate {
        true => Box::new(ReceivedChunks::new(
            next,
            compressing(sender(&act.out), true),
            base,
            expected_bytes,
            &act.progress,
        )),
        false => Box::new(Received::new(next, base, expected_bytes, &act.progress)),
    }
}

async fn get_selection(storage: &dyn Storage, snapshot: &str, act: &Act) -> Result<()> {
    /// This is enough if every second chunk of several terabytes differs.
    const MOST_BYTES: usize = 1 << 30;
    let mut json = vec![];
    while let Some(part) = act.out.input().await {
        json.extend(part);
        if json.len() > MOST_BYTES {
            return Err(Error::malformed("the list of the wanted parts of the backup is too long"));
        }
    }
    let selection = serde_json::from_slice(&json).map_err(Error::internal)?;
    storage
        .get_selection(
            snapshot,
            selection,
            Arc::new(Sending::new(compressing(sender(&act.out), true))),
            &act.progress,
        )
        .await?;
    act.out.chunk(Frame::Whole.write()?).await
}

async fn put(
    storage: &dyn Storage,
    label: &SnapshotLabel,
    source: Box<dyn Source>,
    act: &Act,
) -> Result<Stored> {
    let put = storage.put(label, source, &act.progress);
    tokio::pin!(put);
    loop {
        tokio::select! {
            stored = &mut put => return stored,
            () = tokio::time::sleep(Duration::from_secs(1)) => drop(act.out.chunk(Frame::Moved(storage.moved()).write()?).await),
        }
    }
}

/// What the ticket names, and earlier attempts at the backup that it is for.
async fn delete(storage: &dyn Storage, snapshots: &[String], rights: &Rights) -> Result<()> {
    for snapshot in snapshots.iter().filter(|snapshot| !rights.delete.contains(snapshot)) {
        if rights.store.as_ref() != Some(&storage.facts(snapshot).await?.0.backup) {
            return Err(refused());
        }
    }
    storage.delete(snapshots).await
}

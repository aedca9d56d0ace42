//! Storage access on a joined host: requests are forwarded to the first host. So every kind of
//! storage works for every host, only one process writes to each repository, and credentials and
//! keys stay on one machine.

use crate::{
    backup::pipe::{CHUNK, TICK},
    host::files::blocking,
    node::locks::cancelled,
    peers::{
        dedup::{send::send_new_chunks, wire::WANTED},
        relay::{self, Frame, Sender},
    },
};
use async_trait::async_trait;
use futures::StreamExt;
use mainstay_checksums::chunker::Chunker;
use mainstay_drivers::{
    delta::Selection,
    progress::Progress,
    storage::{
        Base, Bases, Depth, RepositoryRef, Sink, Snapshot, SnapshotEntry, SnapshotLabel, Source,
        Storage, StorageReport, StorageSpec, StorageUsage, Storages, Stored,
    },
};
use mainstay_model::{Error, Result, Secret, backup::Facts};
use mainstay_rpc::{
    Agent, Chunks,
    verbs::peers::{Opened, RepositoryWork, UseRepository},
};
use serde::de::DeserializeOwned;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::sync::mpsc;

/// The first host.
pub struct BorrowedStorages(pub Agent);

fn elsewhere<T>() -> Result<T> {
    Err(Error::internal("only the first host does that in a storage"))
}

#[async_trait]
impl Storages for BorrowedStorages {
    fn kinds(&self) -> Vec<&'static str> {
        vec![]
    }

    async fn check(&self, _: &StorageSpec) -> Result<StorageReport> {
        elsewhere()
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        let first = self.0.clone();
        let ticket = repository.keys.own.clone();
        let borrowed = Borrowed {
            first,
            ticket,
            opened: Opened::Plain(false),
            moved: AtomicU64::new(0),
            sent: Arc::default(),
        };
        Ok(Arc::new(Borrowed {
            opened: borrowed.ask(RepositoryWork::Open { create, can_compress: true }).await?,
            ..borrowed
        }))
    }

    async fn remove(&self, _: &RepositoryRef) -> Result<()> {
        elsewhere()
    }
}

struct Borrowed {
    first: Agent,
    ticket: Secret,
    opened: Opened,
    moved: AtomicU64,
    /// The bytes that the link has taken. On a slow link they are the only sign of life while a
    /// batch of chunks is sent.
    sent: Arc<AtomicU64>,
}

impl Borrowed {
    async fn begin(
        &self,
        work: RepositoryWork,
        input: Option<mpsc::Receiver<Vec<u8>>>,
        progress: &Progress,
    ) -> Result<Chunks> {
        self.first
            .exchange(
                &UseRepository { ticket: self.ticket.clone(), work, compress_reply: true },
                input,
                progress,
            )
            .await
    }

    async fn ask<T: DeserializeOwned>(&self, work: RepositoryWork) -> Result<T> {
        let progress = Progress::default();
        self.reply(self.begin(work, None, &progress).await?, drop, &progress).await
    }

    fn chunker(&self) -> Option<Chunker> {
        let Opened::Compressed { chunk_rule: Some(rule), .. } = self.opened else { return None };
        Chunker::new(rule.min, rule.average, rule.max, rule.polynomial)
    }

    fn sender(&self, frames: mpsc::Sender<Vec<u8>>) -> Sender {
        let sent = self.sent.clone();
        let send: Sender = Arc::new(move |message| {
            sent.fetch_add(message.len() as u64, Ordering::Relaxed);
            frames.blocking_send(message).map_err(std::io::Error::other)
        });
        relay::compressing(send, matches!(self.opened, Opened::Compressed { .. }))
    }

    /// `on_wanted` gets the answers to offers of chunks.
    async fn reply<T: DeserializeOwned>(
        &self,
        mut chunks: Chunks,
        on_wanted: impl Fn(Vec<u8>),
        progress: &Progress,
    ) -> Result<T> {
        let mut json = vec![];
        while let Some(message) = next(&mut chunks, progress).await? {
            match Frame::read(&message)? {
                Frame::Moved(bytes) => self.moved.store(bytes, Ordering::Relaxed),
                Frame::Bytes(WANTED, wanted) => on_wanted(wanted),
                Frame::Bytes(_, bytes) => json.extend(bytes),
                other => return Err(Error::internal(format!("the first host answered {other:?}"))),
            }
        }
        serde_json::from_slice(&json).map_err(Error::internal)
    }
}

async fn write_all(mut chunks: Chunks, sink: Arc<dyn Sink>, progress: Progress) -> Result<()> {
    let runtime = tokio::runtime::Handle::current();
    blocking(move || relay::write_all(|| runtime.block_on(next(&mut chunks, &progress)), &*sink))
        .await
}

pub(crate) async fn next(chunks: &mut Chunks, progress: &Progress) -> Result<Option<Vec<u8>>> {
    while !progress.is_cancelled() {
        if let Ok(chunk) = tokio::time::timeout(TICK, chunks.next()).await {
            return Ok(chunk.transpose()?.map(Vec::from));
        }
    }
    Err(cancelled())
}

#[async_trait]
impl Storage for Borrowed {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn Source>,
        progress: &Progress,
    ) -> Result<Stored> {
        let chunker = self.chunker();
        let work = RepositoryWork::Put {
            label: label.clone(),
            base: source.base().map(Into::into),
            expected_bytes: source.expected_bytes(),
            deduplicate: chunker.is_some(),
        };
        let (frames, input) = mpsc::channel(4);
        let chunks = self.begin(work, Some(input), progress).await?;
        let send = self.sender(frames);
        let (answered, answers) = std::sync::mpsc::channel();
        // It ends at its next message once the call is over; what went wrong is in the reply.
        std::thread::spawn(move || match chunker {
            Some(chunker) => send_new_chunks(source, chunker, &send, &answers),
            None => relay::send_source(source, &send),
        });
        self.reply(chunks, move |wanted| drop(answered.send(wanted)), progress).await
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        self.ask(RepositoryWork::Entries { snapshot: snapshot.into() }).await
    }

    async fn get(&self, snapshot: &str, sink: Arc<dyn Sink>, progress: &Progress) -> Result<()> {
        self.get_except(snapshot, vec![], sink, progress).await
    }

    async fn get_except(
        &self,
        snapshot: &str,
        skipped: Vec<std::path::PathBuf>,
        sink: Arc<dyn Sink>,
        progress: &Progress,
    ) -> Result<()> {
        let chunks = self
            .begin(
                RepositoryWork::Get { snapshot: snapshot.into(), compress: true, skipped },
                None,
                progress,
            )
            .await?;
        write_all(chunks, sink, progress.clone()).await
    }

    async fn get_selection(
        &self,
        snapshot: &str,
        selection: Selection,
        sink: Arc<dyn Sink>,
        progress: &Progress,
    ) -> Result<()> {
        let json = serde_json::to_vec(&selection).map_err(Error::internal)?;
        let (parts, input) = mpsc::channel(json.len().div_ceil(CHUNK));
        json.chunks(CHUNK)
            .try_for_each(|part| parts.try_send(part.to_vec()))
            .map_err(Error::internal)?;
        drop(parts);
        let chunks = self
            .begin(
                RepositoryWork::GetSelection { snapshot: snapshot.into() },
                Some(input),
                progress,
            )
            .await?;
        write_all(chunks, sink, progress.clone()).await
    }

    async fn facts(&self, snapshot: &str) -> Result<(SnapshotLabel, Facts)> {
        self.ask(RepositoryWork::Facts { snapshot: snapshot.into() }).await
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        self.ask(RepositoryWork::List).await
    }

    async fn verify(&self, _: &str, _: Depth, _: &Progress) -> Result<u64> {
        elsewhere()
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        self.ask(RepositoryWork::Delete { snapshots: snapshots.to_vec() }).await
    }

    async fn prune(&self) -> Result<u64> {
        elsewhere()
    }

    async fn usage(&self) -> Result<StorageUsage> {
        elsewhere()
    }

    async fn free(&self) -> Result<Option<u64>> {
        self.ask(RepositoryWork::Free).await
    }

    fn moved(&self) -> u64 {
        self.moved.load(Ordering::Relaxed) + self.sent.load(Ordering::Relaxed)
    }

    fn manual_commands(&self, _: &str, _: &str, _: &str) -> Vec<String> {
        vec![]
    }

    fn bases(&self) -> Option<&dyn Bases> {
        let (Opened::Plain(has_bases) | Opened::Compressed { has_bases, .. }) = self.opened;
        has_bases.then_some(self)
    }
}

#[async_trait]
impl Bases for Borrowed {
    async fn base(&self, snapshot: &str, lists: &[&str]) -> Result<Base> {
        self.ask(RepositoryWork::Base {
            snapshot: snapshot.into(),
            lists: lists.iter().map(ToString::to_string).collect(),
        })
        .await
    }
}

//! Gives a joined host access to storages by forwarding its requests to the first host. So every
//! kind of storage works for every host, only one process writes to each repository, and
//! credentials and keys stay on one machine.

use crate::{
    backup::pipe::{CANCEL_POLL_INTERVAL, CHUNK_BYTES},
    host::files::blocking,
    node::locks::cancelled,
    peers::{
        dedup::{send::send_new_chunks, wire::WANTED_FRAME},
        relay::{self, Frame, Sender},
    },
};
use async_trait::async_trait;
use futures::StreamExt;
use mainstay_checksums::chunker::Chunker;
use mainstay_drivers::{
    delta::ContentSelection,
    progress::Progress,
    storage::{
        BaseSnapshot, BaseSnapshots, RepositoryRef, ScrubDepth, Snapshot, SnapshotEntry,
        SnapshotLabel, SnapshotSink, SnapshotSource, Storage, StorageReport, StorageSpec,
        StorageUsage, Storages, StoredSnapshot,
    },
};
use mainstay_model::{Error, Result, Secret, backup::BackupMetadata};
use mainstay_rpc::{
    AgentClient, ChunkStream,
    verbs::peers::{OpenReply, RepositoryCall, UseRepository},
};
use serde::de::DeserializeOwned;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::sync::mpsc;

/// The storages of the first host, reached through this client.
pub struct RemoteStorages(pub AgentClient);

/// Returns the error for work that is never forwarded to the first host.
fn first_host_only<T>() -> Result<T> {
    Err(Error::internal("only the first host does that in a storage"))
}

#[async_trait]
impl Storages for RemoteStorages {
    /// Returns none, as a joined host opens no storage itself.
    fn kinds(&self) -> Vec<&'static str> {
        vec![]
    }

    async fn check(&self, _: &StorageSpec) -> Result<StorageReport> {
        first_host_only()
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        let first_host = self.0.clone();
        // In a request for a joined host, the control plane has replaced the key by a ticket.
        let ticket = repository.keys.own.clone();
        // `opened` is a placeholder here, as this value only makes the call that gets the real one.
        let unopened = RemoteStorage {
            first_host,
            ticket,
            opened: OpenReply::Plain(false),
            storage_bytes: AtomicU64::new(0),
            sent_bytes: Arc::default(),
        };
        Ok(Arc::new(RemoteStorage {
            opened: unopened.call(RepositoryCall::Open { create, can_compress: true }).await?,
            ..unopened
        }))
    }

    async fn remove(&self, _: &RepositoryRef) -> Result<()> {
        first_host_only()
    }
}

/// A repository that the first host has opened for this host.
struct RemoteStorage {
    first_host: AgentClient,
    /// The encrypted permit for the repository, which only the first host can read.
    ticket: Secret,
    /// What the storage and the first host support.
    opened: OpenReply,
    /// The bytes that the first host has transferred to or from the storage.
    storage_bytes: AtomicU64,
    /// The bytes that the link has taken. On a slow link they are the only sign of life while a
    /// batch of chunks is sent.
    sent_bytes: Arc<AtomicU64>,
}

impl RemoteStorage {
    async fn start_call(
        &self,
        request: RepositoryCall,
        input: Option<mpsc::Receiver<Vec<u8>>>,
        progress: &Progress,
    ) -> Result<ChunkStream> {
        self.first_host
            .call_with_input(
                &UseRepository { ticket: self.ticket.clone(), work: request, compress_reply: true },
                input,
                progress,
            )
            .await
    }

    async fn call<T: DeserializeOwned>(&self, request: RepositoryCall) -> Result<T> {
        let progress = Progress::default();
        self.read_reply(self.start_call(request, None, &progress).await?, drop, &progress).await
    }

    /// Returns the chunker with which the storage cuts files, or `None` if this host cannot
    /// deduplicate for it and has to send all bytes.
    fn chunker(&self) -> Option<Chunker> {
        let OpenReply::Compressed { chunk_rule: Some(rule), .. } = self.opened else { return None };
        Chunker::new(rule.min, rule.average, rule.max, rule.polynomial)
    }

    /// Returns a sender for the call's input. It counts the bytes, and compresses them if the first
    /// host supports that.
    fn sender(&self, frames: mpsc::Sender<Vec<u8>>) -> Sender {
        let sent_bytes = self.sent_bytes.clone();
        let send: Sender = Arc::new(move |message| {
            sent_bytes.fetch_add(message.len() as u64, Ordering::Relaxed);
            frames.blocking_send(message).map_err(std::io::Error::other)
        });
        relay::compressing(send, matches!(self.opened, OpenReply::Compressed { .. }))
    }

    /// Reads the JSON reply of a call. `on_wanted` gets the answers to offers of chunks.
    async fn read_reply<T: DeserializeOwned>(
        &self,
        mut chunks: ChunkStream,
        on_wanted: impl Fn(Vec<u8>),
        progress: &Progress,
    ) -> Result<T> {
        let mut json = vec![];
        while let Some(message) = next_chunk(&mut chunks, progress).await? {
            match Frame::read(&message)? {
                Frame::TransferredBytes(bytes) => {
                    self.storage_bytes.store(bytes, Ordering::Relaxed)
                }
                Frame::Bytes(WANTED_FRAME, wanted) => on_wanted(wanted),
                Frame::Bytes(_, bytes) => json.extend(bytes),
                other => return Err(Error::internal(format!("the first host answered {other:?}"))),
            }
        }
        serde_json::from_slice(&json).map_err(Error::internal)
    }
}

/// Writes the files that the first host streams to `sink`.
async fn write_all(
    mut chunks: ChunkStream,
    sink: Arc<dyn SnapshotSink>,
    progress: Progress,
) -> Result<()> {
    let runtime = tokio::runtime::Handle::current();
    blocking(move || {
        relay::write_all(|| runtime.block_on(next_chunk(&mut chunks, &progress)), &*sink)
    })
    .await
}

/// Waits for the next chunk of a reply. Returns `None` at its end, and fails if the work is
/// cancelled.
pub(crate) async fn next_chunk(
    chunks: &mut ChunkStream,
    progress: &Progress,
) -> Result<Option<Vec<u8>>> {
    while !progress.is_cancelled() {
        if let Ok(chunk) = tokio::time::timeout(CANCEL_POLL_INTERVAL, chunks.next()).await {
            return Ok(chunk.transpose()?.map(Vec::from));
        }
    }
    Err(cancelled())
}

#[async_trait]
impl Storage for RemoteStorage {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        let chunker = self.chunker();
        let request = RepositoryCall::Put {
            label: label.clone(),
            base: source.base_snapshot().map(Into::into),
            expected_bytes: source.expected_bytes(),
            deduplicate: chunker.is_some(),
        };
        let (frames, input) = mpsc::channel(4);
        let chunks = self.start_call(request, Some(input), progress).await?;
        let send = self.sender(frames);
        let (answer_sender, answers) = std::sync::mpsc::channel();
        // The thread ends at its next message once the call is over. Any error is in the call's
        // reply.
        std::thread::spawn(move || match chunker {
            Some(chunker) => send_new_chunks(source, chunker, &send, &answers),
            None => relay::send_source(source, &send),
        });
        self.read_reply(chunks, move |wanted| drop(answer_sender.send(wanted)), progress).await
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        self.call(RepositoryCall::Entries { snapshot: snapshot.into() }).await
    }

    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        self.get_except(snapshot, vec![], sink, progress).await
    }

    async fn get_except(
        &self,
        snapshot: &str,
        skipped: Vec<std::path::PathBuf>,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        let chunks = self
            .start_call(
                RepositoryCall::Get { snapshot: snapshot.into(), compress: true, skipped },
                None,
                progress,
            )
            .await?;
        write_all(chunks, sink, progress.clone()).await
    }

    async fn get_selection(
        &self,
        snapshot: &str,
        selection: ContentSelection,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        let json = serde_json::to_vec(&selection).map_err(Error::internal)?;
        // The channel has room for the whole selection, so it is filled before the call starts.
        let (parts, input) = mpsc::channel(json.len().div_ceil(CHUNK_BYTES));
        json.chunks(CHUNK_BYTES)
            .try_for_each(|part| parts.try_send(part.to_vec()))
            .map_err(Error::internal)?;
        drop(parts);
        let chunks = self
            .start_call(
                RepositoryCall::GetSelection { snapshot: snapshot.into() },
                Some(input),
                progress,
            )
            .await?;
        write_all(chunks, sink, progress.clone()).await
    }

    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)> {
        self.call(RepositoryCall::Metadata { snapshot: snapshot.into() }).await
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        self.call(RepositoryCall::List).await
    }

    async fn verify(&self, _: &str, _: ScrubDepth, _: &Progress) -> Result<u64> {
        first_host_only()
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        self.call(RepositoryCall::Delete { snapshots: snapshots.to_vec() }).await
    }

    async fn prune(&self) -> Result<u64> {
        first_host_only()
    }

    async fn usage(&self) -> Result<StorageUsage> {
        first_host_only()
    }

    async fn free_bytes(&self) -> Result<Option<u64>> {
        self.call(RepositoryCall::FreeBytes).await
    }

    fn transferred_bytes(&self) -> u64 {
        self.storage_bytes.load(Ordering::Relaxed) + self.sent_bytes.load(Ordering::Relaxed)
    }

    /// Returns none, as only the first host knows where the storage is.
    fn manual_commands(&self, _: &str, _: &str, _: &str) -> Vec<String> {
        vec![]
    }

    fn bases(&self) -> Option<&dyn BaseSnapshots> {
        let (OpenReply::Plain(has_bases) | OpenReply::Compressed { has_bases, .. }) = self.opened;
        has_bases.then_some(self)
    }
}

#[async_trait]
impl BaseSnapshots for RemoteStorage {
    async fn load_base(&self, snapshot: &str, manifest_paths: &[&str]) -> Result<BaseSnapshot> {
        self.call(RepositoryCall::LoadBase {
            snapshot: snapshot.into(),
            lists: manifest_paths.iter().map(ToString::to_string).collect(),
        })
        .await
    }
}

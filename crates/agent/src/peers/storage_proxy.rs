//! Runs the repository requests of another host on the first host, as far as that host's ticket
//! allows. A ticket is an encrypted permit that names one repository, the rights in it, and an
//! expiry time.

use crate::{
    agent::{Agent, CallContext},
    backup::{
        copies::{STORAGE_TIMEOUT, with_storage_timeout},
        pipe::CHUNK_BYTES,
    },
    peers::{
        dedup::receive::ReceivedChunks,
        relay::{
            self, Frame, ONLY_FILE, RelaySink, RelayedSource, Sender, bytes_frame, compressing,
        },
    },
};
use mainstay_drivers::storage::{SnapshotLabel, SnapshotSource, Storage, StoredSnapshot};
use mainstay_model::{Error, ErrorCode, HostId, Result, Secret};
use mainstay_rpc::{
    CallStreams,
    verbs::{
        Done,
        peers::{OpenReply, RepositoryCall, RepositoryRights, RepositoryTicket, UseRepository},
    },
};
use serde::Serialize;
use std::{sync::Arc, time::Duration};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

impl Agent {
    /// Performs one storage call for `host`, and streams its result. A valid ticket allows all
    /// reads; storing and deleting need the ticket's rights.
    pub(crate) async fn use_repository(
        &self,
        host: &HostId,
        verb: UseRepository,
        context: &CallContext,
    ) -> Result<Done> {
        let RepositoryTicket { repository, rights, .. } =
            self.decrypt_ticket(host, &verb.ticket)?;
        let create = rights.store.is_some()
            && matches!(
                verb.work,
                RepositoryCall::Open { create: true, .. } | RepositoryCall::Put { .. }
            );
        let storages = &self.config.storages;
        let is_open_call = matches!(verb.work, RepositoryCall::Open { .. });
        let storage = with_storage_timeout(
            STORAGE_TIMEOUT,
            if is_open_call {
                storages.open(&repository, create)
            } else {
                storages.reopen(&repository, create)
            },
        )
        .await?;
        let replies = Replies { streams: &context.streams, compress: verb.compress_reply };
        let work = async {
            match verb.work {
                RepositoryCall::Open { can_compress, .. } => {
                    let has_bases = storage.bases().is_some();
                    let chunk_rule = storage.chunker_params();
                    let reply = if can_compress {
                        OpenReply::Compressed { has_bases, chunk_rule }
                    } else {
                        OpenReply::Plain(has_bases)
                    };
                    replies.send(&reply).await
                }
                RepositoryCall::List => replies.send(&storage.list().await?).await,
                RepositoryCall::FreeBytes => replies.send(&storage.free_bytes().await?).await,
                RepositoryCall::Metadata { snapshot } => {
                    replies.send(&storage.metadata(&snapshot).await?).await
                }
                RepositoryCall::Entries { snapshot } => {
                    replies.send(&storage.entries(&snapshot).await?).await
                }
                RepositoryCall::LoadBase { snapshot, lists: manifest_paths } => {
                    let manifest_paths: Vec<&str> =
                        manifest_paths.iter().map(String::as_str).collect();
                    let bases = storage.bases().ok_or_else(not_allowed)?;
                    let base = bases.load_base(&snapshot, &manifest_paths).await?;
                    replies.send(&base).await
                }
                RepositoryCall::Get { snapshot, compress, skipped } => {
                    let sink =
                        RelaySink::new(compressing(blocking_sender(&context.streams), compress))
                            .except(skipped);
                    storage.get(&snapshot, Arc::new(sink), &context.progress).await?;
                    context.streams.send_chunk(Frame::SnapshotEnd.write()?).await
                }
                RepositoryCall::GetSelection { snapshot } => {
                    get_selection(&*storage, &snapshot, context).await
                }
                RepositoryCall::Put { label, base, expected_bytes, deduplicate } => {
                    if rights.store.as_ref() != Some(&label.backup)
                        || label.cluster != repository.cluster
                    {
                        return Err(not_allowed());
                    }
                    // An earlier call, whose connection was lost, may not have ended yet.
                    let lock_name = format!("lent/{}/{}", label.backup, repository.storage.id);
                    let _lock = self.locks.acquire(lock_name, &context.progress).await?;
                    let source = receive_source(base, expected_bytes, deduplicate, context);
                    let stored = put_with_heartbeat(&*storage, &label, source, context).await?;
                    replies.send(&stored).await
                }
                RepositoryCall::Delete { snapshots } => {
                    replies.send(&delete_permitted(&*storage, &snapshots, &rights).await?).await
                }
            }
        };
        // This never ends. It only cancels the work when the caller is gone.
        let cancel_on_disconnect = async {
            context.streams.closed().await;
            context.progress.cancel();
            std::future::pending().await
        };
        let result =
            tokio::select! { result = work => result, never = cancel_on_disconnect => never };
        // This ends the thread that reads the input.
        context.progress.cancel();
        result.map(|()| Done {})
    }

    /// Returns the ticket's content. Fails if it was made for another host or has expired.
    fn decrypt_ticket(&self, host: &HostId, sealed: &Secret) -> Result<RepositoryTicket> {
        let decrypted = self
            .config
            .sealer
            .decrypt(host.as_str(), RepositoryTicket::KIND, sealed.reveal())
            .map_err(|_| not_allowed())?;
        let ticket: RepositoryTicket =
            serde_json::from_slice(&decrypted).map_err(Error::internal)?;
        if (self.config.clock)() < ticket.until { Ok(ticket) } else { Err(not_allowed()) }
    }
}

fn not_allowed() -> Error {
    Error::conflict(
        ErrorCode::NoTicket,
        "this host was not given this work in the backup storage, or too long ago; start it again",
    )
}

/// Returns a sender of the reply's chunks, for threads that may block.
pub(crate) fn blocking_sender(streams: &CallStreams) -> Sender {
    let streams = streams.clone();
    Arc::new(move |message| {
        streams.blocking_send_chunk(message).map_err(|e| std::io::Error::other(e.message))
    })
}

/// Returns a reader of the call's input, for threads that may block.
pub(crate) fn blocking_input(
    streams: &CallStreams,
) -> impl FnMut() -> Option<Vec<u8>> + Send + use<> {
    let streams = streams.clone();
    let runtime = tokio::runtime::Handle::current();
    move || runtime.block_on(streams.read_input())
}

struct Replies<'a> {
    streams: &'a CallStreams,
    compress: bool,
}

impl Replies<'_> {
    /// Sends a value in parts, since the list of a snapshot's files may be longer than one message.
    async fn send(&self, value: &(impl Serialize + Sync)) -> Result<()> {
        for part in serde_json::to_vec(value).map_err(Error::internal)?.chunks(CHUNK_BYTES) {
            let frame = bytes_frame(ONLY_FILE, part);
            self.streams
                .send_chunk(if self.compress { relay::compress(frame)? } else { frame })
                .await?;
        }
        Ok(())
    }
}

/// Returns the backup that the other host sends in the call's input, as a source for the storage.
fn receive_source(
    base: Option<String>,
    expected_bytes: Option<u64>,
    deduplicate: bool,
    context: &CallContext,
) -> Box<dyn SnapshotSource> {
    let next_message = blocking_input(&context.streams);
    match deduplicate {
        true => Box::new(ReceivedChunks::new(
            next_message,
            compressing(blocking_sender(&context.streams), true),
            base,
            expected_bytes,
            &context.progress,
        )),
        false => {
            Box::new(RelayedSource::new(next_message, base, expected_bytes, &context.progress))
        }
    }
}

/// Reads from the call's input which parts of a snapshot are wanted, and sends those.
async fn get_selection(storage: &dyn Storage, snapshot: &str, context: &CallContext) -> Result<()> {
    /// This is enough if every second chunk of several terabytes differs.
    const MAX_SELECTION_BYTES: usize = 1 << 30;
    let mut json = vec![];
    while let Some(part) = context.streams.read_input().await {
        json.extend(part);
        if json.len() > MAX_SELECTION_BYTES {
            return Err(Error::malformed("the list of the wanted parts of the backup is too long"));
        }
    }
    let selection = serde_json::from_slice(&json).map_err(Error::internal)?;
    let sink = RelaySink::new(compressing(blocking_sender(&context.streams), true));
    storage.get_selection(snapshot, selection, Arc::new(sink), &context.progress).await?;
    context.streams.send_chunk(Frame::SnapshotEnd.write()?).await
}

/// Stores the source, and meanwhile tells the other host how many bytes the storage has taken.
async fn put_with_heartbeat(
    storage: &dyn Storage,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    context: &CallContext,
) -> Result<StoredSnapshot> {
    let put = storage.put(label, source, &context.progress);
    tokio::pin!(put);
    loop {
        tokio::select! {
            stored = &mut put => return stored,
            () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {
                let heartbeat = Frame::TransferredBytes(storage.transferred_bytes()).write()?;
                let _ = context.streams.send_chunk(heartbeat).await;
            }
        }
    }
}

/// Deletes snapshots, if the ticket names them or they are earlier attempts at the ticket's backup.
async fn delete_permitted(
    storage: &dyn Storage,
    snapshots: &[String],
    rights: &RepositoryRights,
) -> Result<()> {
    for snapshot in snapshots.iter().filter(|snapshot| !rights.delete.contains(snapshot)) {
        let (label, _) = storage.metadata(snapshot).await?;
        if rights.store.as_ref() != Some(&label.backup) {
            return Err(not_allowed());
        }
    }
    storage.delete(snapshots).await
}

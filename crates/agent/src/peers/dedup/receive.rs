//! Receives a deduplicated source on the first host. It answers offers from the index of the
//! running backup, and passes the chunks on to the storage.
//!
//! An offer lists the hashes of a batch of chunks, and its answer says which of them the storage
//! lacks. The sender then sends the batch as records, with the content of only those chunks. The
//! module `wire` defines these messages.

use super::wire::{NEXT_CHUNK, OFFER_FRAME, RECORDS_FRAME, WANTED_FRAME, read_record};
use crate::peers::relay::{Frame, ONLY_FILE, RelayedSource, Sender, bytes_frame};
use mainstay_drivers::{
    chunks::{ChunkHeader, ChunkId, ChunkIndex},
    progress::Progress,
    storage::{SnapshotSource, SourceEntry},
};
use mainstay_model::{Result, backup::BackupMetadata};
use std::{
    collections::{HashSet, VecDeque},
    io::{self, Read},
    sync::{Arc, mpsc},
};

/// The limit of offered chunks that have not arrived. A correct sender never reaches it.
const MAX_OFFERED: usize = 1 << 16;
/// How many IDs of new chunks are remembered, which takes 9 MB. A chunk that repeats a forgotten
/// one is sent twice, and still stored once.
const MAX_REMEMBERED: usize = 200_000;

/// The source that `send_new_chunks` reads on another host.
pub(crate) struct ReceivedChunks {
    received: RelayedSource,
    /// Passes the storage's chunk index to the receiving thread, which waits for it. It is `None`
    /// once it was used, or once reading has begun.
    index_sender: Option<mpsc::Sender<Arc<dyn ChunkIndex>>>,
}

impl ReceivedChunks {
    /// `next_message` blocks for the sender's next message, and `answer` sends a message back.
    pub fn new(
        next_message: impl FnMut() -> Option<Vec<u8>> + Send + 'static,
        answer: Sender,
        base: Option<String>,
        expected_bytes: Option<u64>,
        progress: &Progress,
    ) -> ReceivedChunks {
        let (index_sender, index_receiver) = mpsc::channel();
        let mut records = Records {
            next_message,
            answer,
            index: None,
            offered: VecDeque::new(),
            wanted: HashSet::new(),
            unread: VecDeque::new(),
        };
        let frames = move || {
            if records.index.is_none() {
                records.index = Some(index_receiver.recv().ok()?);
            }
            records
                .next_frame()
                .inspect_err(|e| tracing::info!("a backup from another host ended early: {e}"))
                .ok()
        };
        ReceivedChunks {
            received: RelayedSource::new(frames, base, expected_bytes, progress),
            index_sender: Some(index_sender),
        }
    }
}

impl SnapshotSource for ReceivedChunks {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        // A storage that has offered no index would store the chunk headers as content, so it gets
        // an error.
        self.index_sender = None;
        self.received.next()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        self.received.finish()
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.received.expected_bytes()
    }

    fn base_snapshot(&self) -> Option<&str> {
        self.received.base_snapshot()
    }

    fn offer_chunk_index(&mut self, index: Arc<dyn ChunkIndex>) -> bool {
        self.index_sender.take().is_some_and(|waiting| waiting.send(index).is_ok())
    }
}

/// The stream of records. Reading it answers the offers between its parts.
struct Records<F> {
    next_message: F,
    answer: Sender,
    index: Option<Arc<dyn ChunkIndex>>,
    /// The chunks whose records have not arrived yet.
    offered: VecDeque<ChunkHeader>,
    /// The chunks that were requested. The storage gets the content of each before any later
    /// mention of it.
    wanted: HashSet<ChunkId>,
    /// The received bytes of records that were not read yet.
    unread: VecDeque<u8>,
}

impl<F: FnMut() -> Option<Vec<u8>>> Records<F> {
    /// Returns the next frame for the relay. The record [`NEXT_CHUNK`] becomes a frame with the
    /// header of the next offered chunk.
    fn next_frame(&mut self) -> io::Result<Vec<u8>> {
        let record = read_record(self)?;
        if record != NEXT_CHUNK {
            return Ok(record);
        }
        let header =
            self.offered.pop_front().ok_or_else(|| io::Error::other("a chunk was not offered"))?;
        Ok(bytes_frame(ONLY_FILE, &header.to_bytes()))
    }

    /// Asks for each chunk of the offer that is neither stored nor requested already.
    fn answer_offer(&mut self, mut offer: &[u8]) -> io::Result<()> {
        let mut answer = vec![];
        while let Some(header) = ChunkHeader::read(&mut offer)? {
            if self.wanted.len() == MAX_REMEMBERED {
                self.wanted.clear();
            }
            let is_stored = self.index.as_ref().is_some_and(|index| index.contains(&header.id));
            let has_content = !is_stored && self.wanted.insert(header.id);
            self.offered.push_back(ChunkHeader { has_content, ..header });
            answer.push(u8::from(has_content));
        }
        if self.offered.len() > MAX_OFFERED {
            return Err(io::Error::other("too many chunks were offered"));
        }
        (self.answer)(bytes_frame(WANTED_FRAME, &answer))
    }
}

impl<F: FnMut() -> Option<Vec<u8>>> Read for Records<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let message =
                (self.next_message)().ok_or_else(|| io::Error::other("the connection was lost"))?;
            match Frame::read(&message)? {
                Frame::Bytes(OFFER_FRAME, offer) => self.answer_offer(&offer)?,
                Frame::Bytes(RECORDS_FRAME, part) => self.unread = part.into(),
                _ => return Err(io::Error::other("a message is neither an offer nor records")),
            }
        }
        self.unread.read(buffer)
    }
}

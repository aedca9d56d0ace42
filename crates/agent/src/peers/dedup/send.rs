//! Sends a deduplicated source from the node's host. One thread reads the source, one cuts and
//! offers its chunks, and one sends the chunks that are wanted.
//!
//! An offer lists the hashes of a batch of chunks. The first host answers with one byte for each
//! chunk, which is zero if it has that chunk already.

use super::wire::{NEXT_CHUNK, OFFER_FRAME, RECORDS_FRAME, write_record};
use crate::{
    backup::pipe::CHUNK_BYTES,
    peers::relay::{Frame, ONLY_FILE, Sender, bytes_frame, send_source},
};
use aws_lc_rs::digest::{SHA256, digest};
use mainstay_checksums::chunker::Chunker;
use mainstay_drivers::{background::exclude_one_cpu, chunks::ChunkHeader, storage::SnapshotSource};
use std::{
    io,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

const FRAMES_AHEAD: usize = 8;
/// How many batches may wait for their answers, which hides the time of a round trip.
const BATCHES_AHEAD: usize = 3;
const BATCH_BYTES: usize = 4 << 20;
const BATCH_ITEMS: usize = 4096;
/// A batch is sent after this long even if it is small, so that a slow source shows progress on the
/// first host.
const MAX_BATCH_AGE: Duration = Duration::from_secs(1);

/// A frame of the relay that has no file content, or a chunk of a file.
enum OutgoingItem {
    Frame(Vec<u8>),
    Chunk(Vec<u8>),
}

/// The items that are offered and sent together.
#[derive(Default)]
struct Batch {
    items: Vec<OutgoingItem>,
    /// The encoded headers of the batch's chunks.
    offer: Vec<u8>,
    bytes: usize,
}

/// Reads all of the source, errors included, and sends it. All threads end early when `send` fails
/// or `answers` is closed.
pub(crate) fn send_new_chunks(
    source: Box<dyn SnapshotSource>,
    chunker: Chunker,
    send: &Sender,
    answers: &Receiver<Vec<u8>>,
) -> io::Result<()> {
    exclude_one_cpu();
    let (frame_sender, frames) = sync_channel(FRAMES_AHEAD);
    let frame_sender: Sender =
        Arc::new(move |frame| frame_sender.send(frame).map_err(|_| ended_error()));
    thread::Builder::new()
        .name("backup source".into())
        .spawn(move || send_source(source, &frame_sender))?;
    let (offered, batches) = sync_channel(BATCHES_AHEAD);
    let cutter = Cutter {
        chunker,
        uncut: vec![],
        batch: Batch::default(),
        batch_started_at: Instant::now(),
        send: send.clone(),
        offered,
    };
    thread::Builder::new().name("backup chunks".into()).spawn(move || cutter.run(&frames))?;
    for batch in batches {
        let wanted = if batch.offer.is_empty() {
            vec![]
        } else {
            answers.recv().map_err(|_| ended_error())?
        };
        encode_records(batch, wanted)?
            .chunks(CHUNK_BYTES)
            .try_for_each(|part| send(bytes_frame(RECORDS_FRAME, part)))?;
    }
    Ok(())
}

fn ended_error() -> io::Error {
    io::Error::other("the backup has ended")
}

/// Encodes a batch as records. `wanted` is the answer to its offer, and decides which chunks are
/// sent with their content.
fn encode_records(batch: Batch, wanted: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut wanted = wanted.into_iter();
    let mut records = vec![];
    for item in batch.items {
        match item {
            OutgoingItem::Frame(frame) => write_record(&mut records, &frame),
            OutgoingItem::Chunk(content) => {
                write_record(&mut records, NEXT_CHUNK);
                let answer = wanted
                    .next()
                    .ok_or_else(|| io::Error::other("the answer to an offer is too short"))?;
                let is_wanted = answer != 0;
                if is_wanted {
                    content
                        .chunks(CHUNK_BYTES)
                        .for_each(|part| write_record(&mut records, &bytes_frame(ONLY_FILE, part)));
                }
            }
        }
    }
    Ok(records)
}

/// Cuts files into chunks, and offers them in batches.
struct Cutter {
    chunker: Chunker,
    /// The bytes of the current file that are in no chunk yet.
    uncut: Vec<u8>,
    batch: Batch,
    batch_started_at: Instant,
    send: Sender,
    offered: SyncSender<Batch>,
}

impl Cutter {
    fn run(mut self, frames: &Receiver<Vec<u8>>) -> io::Result<()> {
        loop {
            match frames.recv_timeout(MAX_BATCH_AGE.saturating_sub(self.batch_started_at.elapsed()))
            {
                Ok(frame) => self.add_frame(frame)?,
                Err(RecvTimeoutError::Timeout) => self.offer()?,
                Err(RecvTimeoutError::Disconnected) => return self.offer(),
            }
        }
    }

    fn add_frame(&mut self, frame: Vec<u8>) -> io::Result<()> {
        if let Frame::Bytes(_, bytes) = Frame::read(&frame)? {
            return self.cut(&bytes);
        }
        // Any other frame after bytes ends their file.
        let last = std::mem::take(&mut self.uncut);
        if !last.is_empty() {
            self.add(OutgoingItem::Chunk(last))?;
        }
        self.add(OutgoingItem::Frame(frame))
    }

    /// Adds bytes of the current file, and moves each complete chunk into the batch.
    fn cut(&mut self, bytes: &[u8]) -> io::Result<()> {
        // The earlier bytes are known to have no boundary. That helps only the search for the first
        // chunk, so `take` resets the count.
        let mut searched = self.uncut.len();
        self.uncut.extend_from_slice(bytes);
        let mut start = 0;
        while let Some(length) =
            self.chunker.cut(&self.uncut[start..], std::mem::take(&mut searched))
        {
            self.add(OutgoingItem::Chunk(self.uncut[start..start + length].to_vec()))?;
            start += length;
        }
        self.uncut.drain(..start);
        Ok(())
    }

    /// Adds an item to the batch, and offers the batch if it is full.
    fn add(&mut self, item: OutgoingItem) -> io::Result<()> {
        if let OutgoingItem::Chunk(content) = &item {
            let id = digest(&SHA256, content).as_ref().try_into().map_err(io::Error::other)?;
            self.batch.offer.extend(
                ChunkHeader { id, size: content.len() as u32, has_content: false }.to_bytes(),
            );
            self.batch.bytes += content.len();
        }
        self.batch.items.push(item);
        if self.batch.bytes >= BATCH_BYTES || self.batch.items.len() >= BATCH_ITEMS {
            self.offer()
        } else {
            Ok(())
        }
    }

    /// Sends the batch's offer, and passes the batch on to the thread that waits for the answer.
    fn offer(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        if !batch.offer.is_empty() {
            (self.send)(bytes_frame(OFFER_FRAME, &batch.offer))?;
        }
        self.offered.send(batch).map_err(|_| ended_error())?;
        self.batch_started_at = Instant::now();
        Ok(())
    }
}

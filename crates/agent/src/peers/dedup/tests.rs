//! Tests the sender and the receiver of a deduplicated source together.

use super::{
    receive::ReceivedChunks,
    send::send_new_chunks,
    wire::{OFFER_FRAME, RECORDS_FRAME, WANTED_FRAME},
};
use crate::peers::relay::{Frame, Sender, bytes_frame, compressing};
use mainstay_checksums::chunker::Chunker;
use mainstay_drivers::{
    chunks::{ChunkHeader, ChunkId, ChunkIndex},
    progress::Progress,
    storage::{BaseReuse, FileOpener, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{Result, Time, backup::BackupMetadata};
use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::{
    collections::HashMap,
    io::{self, Read},
    sync::{Arc, mpsc},
    thread,
};

const CHUNK_SIZE: usize = 64 << 10;

struct Files(std::vec::IntoIter<Vec<u8>>);

impl SnapshotSource for Files {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let content = self.0.next()?;
        let open: FileOpener = Box::new(move || Ok(Box::new(io::Cursor::new(content))));
        let kind = SourceEntryKind::File {
            size: None,
            may_vanish: false,
            open,
            reuse: BaseReuse::Nothing,
        };
        Some(Ok(SourceEntry {
            path: format!("file-{}", self.0.len()).into(),
            mode: 0o600,
            mtime: Time(1),
            kind,
        }))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(BackupMetadata::default())
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

#[derive(Default, Clone)]
struct Repository(HashMap<ChunkId, Vec<u8>>);

impl ChunkIndex for Repository {
    fn contains(&self, id: &ChunkId) -> bool {
        self.0.contains_key(id)
    }
}

impl Repository {
    fn store(&mut self, mut source: ReceivedChunks) -> Result<Vec<Vec<u8>>> {
        assert!(source.offer_chunk_index(Arc::new(self.clone())));
        let mut files = vec![];
        while let Some(entry) = source.next() {
            let SourceEntryKind::File { open, .. } = entry?.kind else { continue };
            let mut reader = open()?;
            let mut file = vec![];
            while let Some(header) = ChunkHeader::read(&mut reader)? {
                if header.has_content {
                    let mut content = vec![0; header.size as usize];
                    reader.read_exact(&mut content)?;
                    assert!(self.0.insert(header.id, content).is_none(), "a chunk was sent twice");
                }
                file.extend_from_slice(&self.0[&header.id]);
            }
            files.push(file);
        }
        source.finish().map(|_| files)
    }

    /// Backs up `files`, and returns the messages that the node's host sent.
    fn back_up(&mut self, files: Vec<Vec<u8>>, chunker: Chunker) -> Vec<Vec<u8>> {
        let (link, messages) = mpsc::sync_channel(1);
        let send = compressing(
            Arc::new(move |message| link.send(message).map_err(io::Error::other)),
            true,
        );
        let (answered, answers) = mpsc::channel();
        let answer: Sender = Arc::new(move |message| {
            let Frame::Bytes(WANTED_FRAME, wanted) = Frame::read(&message)? else {
                panic!("this is no answer")
            };
            answered.send(wanted).map_err(io::Error::other)
        });
        let source = Box::new(Files(files.clone().into_iter()));
        thread::spawn(move || send_new_chunks(source, chunker, &send, &answers));
        let sent_messages = Arc::<Mutex<Vec<Vec<u8>>>>::default();
        let recorder = sent_messages.clone();
        let next =
            move || messages.recv().ok().inspect(|message| recorder.lock().push(message.clone()));
        assert!(
            self.store(ReceivedChunks::new(next, answer, None, None, &Progress::default()))
                .unwrap()
                == files
        );
        sent_messages.lock().clone()
    }
}

fn replay(messages: Vec<Vec<u8>>) -> ReceivedChunks {
    let mut messages = messages.into_iter();
    ReceivedChunks::new(
        move || messages.next(),
        Arc::new(|_| Ok(())),
        None,
        None,
        &Progress::default(),
    )
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
    bytes
}

fn fixed_chunker() -> Chunker {
    Chunker::new(CHUNK_SIZE, CHUNK_SIZE, CHUNK_SIZE, None).unwrap()
}

#[test]
fn a_chunk_crosses_the_link_once() {
    let mut repository = Repository::default();
    let mut file = noise(200 * CHUNK_SIZE + 7);
    let first = repository
        .back_up(vec![file.clone(), vec![], file.clone()], fixed_chunker())
        .concat()
        .len();
    assert!((200 * CHUNK_SIZE..201 * CHUNK_SIZE).contains(&first), "{first}");
    file[70 * CHUNK_SIZE] ^= 1;
    let next = repository.back_up(vec![file], fixed_chunker()).concat().len();
    assert!((CHUNK_SIZE..CHUNK_SIZE * 12 / 10).contains(&next), "{next}");
}

#[test]
fn an_insertion_costs_its_chunk_if_the_content_decides_the_cuts() {
    let by_content = || {
        Chunker::new(4 * CHUNK_SIZE, 4 * CHUNK_SIZE, 16 * CHUNK_SIZE, Some(0x003D_A335_8B4D_C173))
            .unwrap()
    };
    let mut repository = Repository::default();
    let mut file = noise(100 * CHUNK_SIZE);
    repository.back_up(vec![file.clone()], by_content());
    file.insert(5, 0);
    let next = repository.back_up(vec![file], by_content()).concat().len();
    assert!(next < 33 * CHUNK_SIZE, "{next}");
}

#[test]
fn the_entries_of_many_files_are_compressed_together() {
    let sent = Repository::default().back_up(vec![vec![1]; 5000], fixed_chunker()).concat().len();
    assert!(sent < 5000 * 10, "{sent}");
}

#[test]
fn a_lost_link_never_looks_like_the_end() {
    let messages =
        Repository::default().back_up(vec![noise(9 * CHUNK_SIZE), vec![1]], fixed_chunker());
    for cut in 0..=messages.len() {
        assert_eq!(
            Repository::default().store(replay(messages[..cut].to_vec())).is_ok(),
            cut == messages.len(),
            "after {cut} messages"
        );
    }
}

#[test]
fn a_sender_without_answers_ends() {
    let send: Sender = Arc::new(|_| Ok(()));
    let (_, answers) = mpsc::channel();
    assert!(
        send_new_chunks(
            Box::new(Files(vec![vec![1]].into_iter())),
            fixed_chunker(),
            &send,
            &answers
        )
        .is_err()
    );
}

#[test]
fn malformed_messages_are_refused() {
    let good = Repository::default().back_up(vec![vec![]], fixed_chunker());
    let header = ChunkHeader { id: [1; 32], size: 1, has_content: false }.to_bytes();
    let cases = [
        ("half a head", bytes_frame(OFFER_FRAME, &header[..20])),
        ("too many offers", bytes_frame(OFFER_FRAME, &header.repeat(70_000))),
        ("a chunk without an offer", bytes_frame(RECORDS_FRAME, &[0; 4])),
        ("a record of 4 GB", bytes_frame(RECORDS_FRAME, &[0xff; 4])),
        ("plain bytes", bytes_frame(0, &[1])),
    ];
    for (name, bad) in cases {
        assert!(
            Repository::default().store(replay([vec![bad], good.clone()].concat())).is_err(),
            "{name}"
        );
    }
}

#[test]
fn a_storage_that_takes_no_chunks_gets_no_file() {
    let messages = Repository::default().back_up(vec![vec![1]], fixed_chunker());
    assert!(replay(messages).next().is_some_and(|entry| entry.is_err()));
}

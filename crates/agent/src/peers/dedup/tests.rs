use super::{
    receive::ReceivedChunks,
    send::send_new_chunks,
    wire::{OFFER, RECORDS, WANTED},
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

const PIECE: usize = 64 << 10;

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
            while let Some(head) = ChunkHeader::read(&mut reader)? {
                if head.has_content {
                    let mut content = vec![0; head.size as usize];
                    reader.read_exact(&mut content)?;
                    assert!(self.0.insert(head.id, content).is_none(), "a chunk was sent twice");
                }
                file.extend_from_slice(&self.0[&head.id]);
            }
            files.push(file);
        }
        source.finish().map(|_| files)
    }

    /// Returns the messages of the node's host.
    fn back_up(&mut self, files: Vec<Vec<u8>>, chunker: Chunker) -> Vec<Vec<u8>> {
        let (link, messages) = mpsc::sync_channel(1);
        let send = compressing(
            Arc::new(move |message| link.send(message).map_err(io::Error::other)),
            true,
        );
        let (answered, answers) = mpsc::channel();
        let answer: Sender = Arc::new(move |message| {
            let Frame::Bytes(WANTED, wanted) = Frame::read(&message)? else {
                panic!("this is no answer")
            };
            answered.send(wanted).map_err(io::Error::other)
        });
        let source = Box::new(Files(files.clone().into_iter()));
        thread::spawn(move || send_new_chunks(source, chunker, &send, &answers));
        let seen = Arc::<Mutex<Vec<Vec<u8>>>>::default();
        let shared = seen.clone();
        let next =
            move || messages.recv().ok().inspect(|message| shared.lock().push(message.clone()));
        assert!(
            self.store(ReceivedChunks::new(next, answer, None, None, &Progress::default()))
                .unwrap()
                == files
        );
        seen.lock().clone()
    }
}

fn replayed(messages: Vec<Vec<u8>>) -> ReceivedChunks {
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

fn fixed() -> Chunker {
    Chunker::new(PIECE, PIECE, PIECE, None).unwrap()
}

#[test]
fn a_chunk_crosses_the_link_once() {
    let mut repository = Repository::default();
    let mut file = noise(200 * PIECE + 7);
    let first =
        repository.back_up(vec![file.clone(), vec![], file.clone()], fixed()).concat().len();
    assert!((200 * PIECE..201 * PIECE).contains(&first), "{first}");
    file[70 * PIECE] ^= 1;
    let next = repository.back_up(vec![file], fixed()).concat().len();
    assert!((PIECE..PIECE * 12 / 10).contains(&next), "{next}");
}

#[test]
fn an_insertion_costs_its_chunk_if_the_content_decides_the_cuts() {
    let by_content =
        || Chunker::new(4 * PIECE, 4 * PIECE, 16 * PIECE, Some(0x003D_A335_8B4D_C173)).unwrap();
    let mut repository = Repository::default();
    let mut file = noise(100 * PIECE);
    repository.back_up(vec![file.clone()], by_content());
    file.insert(5, 0);
    let next = repository.back_up(vec![file], by_content()).concat().len();
    assert!(next < 33 * PIECE, "{next}");
}

#[test]
fn the_entries_of_many_files_are_compressed_together() {
    let sent = Repository::default().back_up(vec![vec![1]; 5000], fixed()).concat().len();
    assert!(sent < 5000 * 10, "{sent}");
}

#[test]
fn a_lost_link_never_looks_like_the_end() {
    let all = Repository::default().back_up(vec![noise(9 * PIECE), vec![1]], fixed());
    for cut in 0..=all.len() {
        assert_eq!(
            Repository::default().store(replayed(all[..cut].to_vec())).is_ok(),
            cut == all.len(),
            "after {cut} messages"
        );
    }
}

#[test]
fn a_sender_without_answers_ends() {
    let send: Sender = Arc::new(|_| Ok(()));
    let (_, answers) = mpsc::channel();
    assert!(
        send_new_chunks(Box::new(Files(vec![vec![1]].into_iter())), fixed(), &send, &answers)
            .is_err()
    );
}

#[test]
fn malformed_messages_are_refused() {
    let good = Repository::default().back_up(vec![vec![]], fixed());
    let head = ChunkHeader { id: [1; 32], size: 1, has_content: false }.to_bytes();
    let cases = [
        ("half a head", bytes_frame(OFFER, &head[..20])),
        ("too many offers", bytes_frame(OFFER, &head.repeat(70_000))),
        ("a chunk without an offer", bytes_frame(RECORDS, &[0; 4])),
        ("a record of 4 GB", bytes_frame(RECORDS, &[0xff; 4])),
        ("plain bytes", bytes_frame(0, &[1])),
    ];
    for (name, bad) in cases {
        assert!(
            Repository::default().store(replayed([vec![bad], good.clone()].concat())).is_err(),
            "{name}"
        );
    }
}

#[test]
fn a_storage_that_takes_no_chunks_gets_no_file() {
    let all = Repository::default().back_up(vec![vec![1]], fixed());
    assert!(replayed(all).next().is_some_and(|entry| entry.is_err()));
}

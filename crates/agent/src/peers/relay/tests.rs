//! Tests that the relay delivers a snapshot completely or fails.

use super::*;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// A source of the given entries, the last one first.
struct Files(Vec<SourceEntry>);

fn content() -> Vec<u8> {
    (0..2 * CHUNK_BYTES + 7).map(|n| n as u8).collect()
}

fn file(name: &str, open: FileOpener) -> SourceEntry {
    let kind =
        SourceEntryKind::File { size: None, may_vanish: true, open, reuse: BaseReuse::Nothing };
    SourceEntry { path: name.into(), mode: 0o600, mtime: Time(1), kind }
}

impl SnapshotSource for Files {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.0.pop().map(Ok)
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(BackupMetadata { node: "shop-2".into(), ..BackupMetadata::default() })
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

fn record_messages(write: impl FnOnce(&Sender)) -> Vec<Vec<u8>> {
    let messages = Arc::new(Mutex::new(vec![]));
    let recorder = messages.clone();
    let send: Sender = Arc::new(move |message| {
        recorder.lock().push(message);
        Ok(())
    });
    write(&send);
    messages.lock().clone()
}

/// Returns the messages for a file that is gone, and for one of more than two chunks.
fn source_messages(is_compressed: bool) -> Vec<Vec<u8>> {
    let whole = file("whole", Box::new(|| Ok(Box::new(io::Cursor::new(content())))));
    let gone = file("gone", Box::new(|| Err(io::ErrorKind::NotFound.into())));
    record_messages(|send| {
        send_source(Box::new(Files(vec![whole, gone])), &compressing(send.clone(), is_compressed))
            .unwrap()
    })
}

/// Reads these messages as a storage would.
fn receive_source(messages: Vec<Vec<u8>>) -> Result<(Vec<u8>, BackupMetadata)> {
    let mut messages = messages.into_iter();
    let mut source = RelayedSource::new(move || messages.next(), None, None, &Progress::default());
    let mut bytes = vec![];
    while let Some(entry) = source.next() {
        let SourceEntryKind::File { open, .. } = entry?.kind else { continue };
        match open() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            opened => drop(opened?.read_to_end(&mut bytes)?),
        }
    }
    Ok((bytes, source.finish()?))
}

#[test]
fn a_source_arrives_whole_or_fails() {
    for all in [source_messages(false), source_messages(true)] {
        let (bytes, facts) = receive_source(all.clone()).unwrap();
        assert!(bytes == content());
        assert!(facts.node == "shop-2");
        for cut in 0..all.len() {
            assert!(receive_source(all[..cut].to_vec()).is_err(), "after {cut} messages");
        }
    }
}

#[test]
fn bytes_are_compressed_only_if_that_is_agreed_and_shorter() {
    assert!(source_messages(false).concat().len() > content().len());
    assert!(source_messages(true).concat().len() < content().len() / 100);
    let mut random = StdRng::seed_from_u64(1);
    let noise = bytes_frame(0, &(0..CHUNK_BYTES).map(|_| random.random()).collect::<Vec<u8>>());
    assert!(
        record_messages(|send| compressing(send.clone(), true)(noise.clone()).unwrap()) == [noise]
    );
}

#[test]
fn a_compressed_frame_that_is_cut_or_too_long_is_refused() {
    let compressed = |length| {
        record_messages(|send| {
            compressing(send.clone(), true)(bytes_frame(7, &vec![9; length])).unwrap()
        })
        .concat()
    };
    let whole = compressed(CHUNK_BYTES);
    assert!(
        matches!(Frame::read(&whole), Ok(Frame::Bytes(7, bytes)) if bytes == vec![9; CHUNK_BYTES])
    );
    assert!((0..whole.len()).all(|cut| Frame::read(&whole[..cut]).is_err()));
    assert!(Frame::read(&compressed(CHUNK_BYTES + 1)).is_err());
}

#[test]
fn what_is_written_arrives_whole_or_fails() {
    let entry = SnapshotEntry {
        path: "a".into(),
        mode: 0o600,
        mtime: Time(1),
        kind: SnapshotEntryKind::File { size: 1 },
    };
    let messages = record_messages(|send| {
        let mut file = RelaySink::new(send.clone()).create_file(&entry).unwrap();
        file.write(&content()).unwrap();
        file.finish().unwrap();
        send(Frame::SnapshotEnd.write().unwrap()).unwrap();
    });
    for cut in 0..=messages.len() {
        let mut prefix = messages[..cut].iter().cloned();
        let forwarded = record_messages(|send| {
            assert_eq!(
                write_all(|| Ok(prefix.next()), &RelaySink::new(send.clone())).is_ok(),
                cut == messages.len()
            )
        });
        assert!(forwarded == messages[..cut.min(messages.len() - 1)]);
    }
}

#[test]
fn messages_in_any_order_end_without_bytes_that_were_not_sent() {
    let all = source_messages(false);
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut messages: Vec<_> =
            (0..8).map(|_| all[random.random_range(0..all.len())].clone()).collect();
        messages[random.random_range(0..8)].truncate(random.random_range(0..12));
        let sent_bytes = messages.iter().map(Vec::len).sum::<usize>();
        assert!(
            receive_source(messages).map_or(0, |(bytes, _)| bytes.len()) <= sent_bytes,
            "seed {seed}"
        );
    }
}

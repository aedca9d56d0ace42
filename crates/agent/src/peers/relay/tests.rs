use super::*;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::sync::Mutex;

/// A file that is gone, and one of more than two chunks.
struct Files(Vec<Entry>);

fn content() -> Vec<u8> {
    (0..2 * CHUNK + 7).map(|n| n as u8).collect()
}

fn file(name: &str, open: Opener) -> Entry {
    let kind = EntryKind::File { size: None, may_vanish: true, open, keep: Keep::Nothing };
    Entry { path: name.into(), mode: 0o600, mtime: Time(1), kind }
}

impl Source for Files {
    fn next(&mut self) -> Option<Result<Entry>> {
        self.0.pop().map(Ok)
    }
    fn finish(&mut self) -> Result<Facts> {
        Ok(Facts { node: "shop-2".into(), ..Facts::default() })
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

fn recorded(write: impl FnOnce(&Sender)) -> Vec<Vec<u8>> {
    let messages = Arc::new(Mutex::new(vec![]));
    let kept = messages.clone();
    let send: Sender = Arc::new(move |message| {
        kept.lock().unwrap().push(message);
        Ok(())
    });
    write(&send);
    messages.lock().unwrap().clone()
}

fn sent() -> Vec<Vec<u8>> {
    let whole = file("whole", Box::new(|| Ok(Box::new(io::Cursor::new(content())))));
    let gone = file("gone", Box::new(|| Err(io::ErrorKind::NotFound.into())));
    recorded(|send| send_source(Box::new(Files(vec![whole, gone])), send).unwrap())
}

/// What a storage makes of these messages.
fn stored(messages: Vec<Vec<u8>>) -> Result<(Vec<u8>, Facts)> {
    let mut messages = messages.into_iter();
    let (mut source, mut bytes) = (Received::new(move || messages.next(), None, None, &Progress::default()), vec![]);
    while let Some(entry) = source.next() {
        let EntryKind::File { open, .. } = entry?.kind else { continue };
        match open() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            opened => drop(opened?.read_to_end(&mut bytes)?),
        }
    }
    Ok((bytes, source.finish()?))
}

#[test]
fn a_source_arrives_whole_or_fails() {
    let (bytes, facts) = stored(sent()).unwrap();
    assert!(bytes == content() && facts.node == "shop-2");
    for cut in 0..sent().len() {
        assert!(stored(sent()[..cut].to_vec()).is_err(), "after {cut} messages");
    }
}

#[test]
fn what_is_written_arrives_whole_or_fails() {
    let entry = SnapshotEntry { path: "a".into(), mode: 0o600, mtime: Time(1), kind: SnapshotEntryKind::File { size: 1 } };
    let messages = recorded(|send| {
        let mut file = Sending::new(send.clone()).file(&entry).unwrap();
        file.write(&content()).unwrap();
        file.finish().unwrap();
        send(Frame::Whole.write().unwrap()).unwrap();
    });
    for cut in 0..=messages.len() {
        let mut some = messages[..cut].iter().cloned();
        let again = recorded(|send| assert_eq!(write_all(|| Ok(some.next()), &Sending::new(send.clone())).is_ok(), cut == messages.len()));
        assert!(again == messages[..cut.min(messages.len() - 1)]);
    }
}

#[test]
fn messages_in_any_order_end_without_bytes_that_were_not_sent() {
    let all = sent();
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut messages: Vec<_> = (0..8).map(|_| all[random.random_range(0..all.len())].clone()).collect();
        messages[random.random_range(0..8)].truncate(random.random_range(0..12));
        let most = messages.iter().map(Vec::len).sum::<usize>();
        assert!(stored(messages).map_or(0, |(bytes, _)| bytes.len()) <= most, "seed {seed}");
    }
}

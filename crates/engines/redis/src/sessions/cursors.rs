//! The cursors of `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`. Another process takes any number for a
//! cursor, and then leaves out keys. A pool continues a scan on any of its connections, so the
//! cursors that a process has issued are remembered for the whole cluster.

use super::frames::{Frames, words};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{HashMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

/// At this number, only those are kept that are still to be continued, and of them at most the
/// newest 50,000.
const MOST_CURSORS: usize = 100_000;
/// The beginning of a reply that has its cursor.
const REPLY_HEAD_BYTES: usize = 40;

/// A hash of a command's name and key.
pub(super) type Scan = u64;

/// The scan of a command, its cursor, and where that ends, as soon as the last digit is there.
pub(super) fn find(head: &[u8], place: usize) -> Option<(Scan, u64, usize)> {
    let command = [head, if head.starts_with(b"*") { &b"\r\n"[..] } else { &[] }].concat();
    let mut words = words(&command);
    let mut scan = DefaultHasher::new();
    words.next()?.to_ascii_lowercase().hash(&mut scan);
    words.by_ref().take(place - 1).for_each(|key| key.hash(&mut scan));
    let cursor = words.next()?;
    Some((
        scan.finish(),
        number(cursor)?,
        cursor.as_ptr_range().end.addr() - command.as_ptr().addr(),
    ))
}

fn number(word: &[u8]) -> Option<u64> {
    str::from_utf8(word).ok()?.parse().ok()
}

#[derive(Default)]
struct Cursor {
    /// When it was issued last.
    epoch: u64,
    serial: u64,
    /// How many scans of that epoch are to continue with it.
    waiting: u32,
    /// A scan of an earlier epoch stopped here.
    was_interrupted: bool,
}

#[derive(Default)]
struct CursorTable {
    epoch: u64,
    serial: u64,
    cursors: HashMap<(Scan, u64), Cursor>,
}

/// Of all sessions of a cluster.
#[derive(Default, Clone)]
pub(super) struct IssuedCursors(Arc<Mutex<CursorTable>>);

impl IssuedCursors {
    fn lock(&self) -> MutexGuard<'_, CursorTable> {
        self.0.lock()
    }

    fn add(&self, scan: Scan, number: u64) {
        let CursorTable { epoch, serial, cursors } = &mut *self.lock();
        if cursors.len() >= MOST_CURSORS {
            cursors.retain(|_, cursor| cursor.waiting > 0 || cursor.was_interrupted);
            let mut serials: Vec<_> = cursors.values().map(|cursor| cursor.serial).collect();
            if let Some(excess) = serials.len().checked_sub(MOST_CURSORS / 2) {
                let oldest = *serials.select_nth_unstable(excess).1;
                cursors.retain(|_, cursor| cursor.serial >= oldest);
            }
        }
        *serial += 1;
        let cursor = cursors.entry((scan, number)).or_default();
        if cursor.epoch != *epoch {
            cursor.was_interrupted |= std::mem::take(&mut cursor.waiting) > 0;
        }
        (cursor.epoch, cursor.serial, cursor.waiting) =
            (*epoch, *serial, cursor.waiting.saturating_add(1));
    }
}

/// A reply with cursors in it.
struct AwaitedScanReply {
    command: u64,
    /// By their place in the reply of `EXEC`, or else 0.
    scans: VecDeque<(u64, Scan)>,
    /// The first line of the reply of `EXEC` is still to come.
    has_header: bool,
}

/// Of one session.
#[derive(Default)]
pub(super) struct Cursors {
    issued: IssuedCursors,
    awaited: VecDeque<AwaitedScanReply>,
    /// How many commands `MULTI` has queued, and the scans among them.
    queue: (u64, VecDeque<(u64, Scan)>),
    /// Of the awaited reply under way: its values, how many have ended, and the beginning of the
    /// present one.
    reply: (Frames, u64, Vec<u8>),
}

impl Cursors {
    pub(super) fn new(issued: &IssuedCursors) -> Cursors {
        Cursors { issued: issued.clone(), ..Cursors::default() }
    }

    pub(super) fn connected(&self, epoch: u64) {
        let mut known = self.issued.lock();
        known.epoch = known.epoch.max(epoch);
    }

    /// Two processes issue the same numbers: one at which an old scan stopped passes only while a
    /// new scan stands there.
    pub(super) fn admit(&self, scan: Scan, number: u64) -> bool {
        let CursorTable { epoch, cursors, .. } = &mut *self.issued.lock();
        let Some(cursor) = cursors.get_mut(&(scan, number)) else { return true };
        if cursor.epoch != *epoch || (cursor.was_interrupted && cursor.waiting == 0) {
            return false;
        }
        cursor.waiting = cursor.waiting.saturating_sub(1);
        true
    }

    /// A command outside `MULTI`, by its number.
    pub(super) fn sent(&mut self, command: u64, scan: Option<Scan>) {
        self.await_reply(AwaitedScanReply {
            command,
            scans: scan.map(|scan| (0, scan)).into_iter().collect(),
            has_header: false,
        });
    }

    pub(super) fn queued(&mut self, scan: Option<Scan>) {
        let (count, scans) = &mut self.queue;
        if let Some(scan) = scan.filter(|_| scans.len() < MOST_CURSORS) {
            scans.push_back((*count, scan));
        }
        *count += 1;
    }

    /// The command that ends `MULTI`.
    pub(super) fn executed(&mut self, command: u64) {
        let (_, scans) = std::mem::take(&mut self.queue);
        self.await_reply(AwaitedScanReply { command, scans, has_header: true });
    }

    fn await_reply(&mut self, awaited: AwaitedScanReply) {
        if !awaited.scans.is_empty() && self.awaited.len() < MOST_CURSORS {
            self.awaited.push_back(awaited);
        }
    }

    /// A piece of the reply to this command.
    pub(super) fn hear(&mut self, command: u64, mut bytes: &[u8]) {
        let Some(awaited) = self.awaited.front_mut().filter(|awaited| awaited.command == command)
        else {
            return;
        };
        if awaited.has_header {
            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else { return };
            (bytes, awaited.has_header) = (&bytes[end + 1..], false);
        }
        let (values, place, head) = &mut self.reply;
        while !bytes.is_empty() {
            let Ok(taken) = values.take(bytes) else { return };
            head.extend_from_slice(&bytes[..taken.min(REPLY_HEAD_BYTES - head.len())]);
            bytes = &bytes[taken..];
            if values.is_between() {
                if let Some((_, scan)) = awaited.scans.pop_front_if(|(at, _)| at == place)
                    && let Some(cursor @ 1..) =
                        words(head).next().and_then(number).filter(|_| head.starts_with(b"*"))
                {
                    self.issued.add(scan, cursor);
                }
                *place += 1;
                head.clear();
            }
        }
    }

    pub(super) fn answered(&mut self, command: u64) {
        if self.awaited.pop_front_if(|awaited| awaited.command == command).is_some() {
            self.reply = Default::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_that_waits_is_remembered_while_others_go_on() {
        let cursors = Cursors::default();
        cursors.issued.add(1, 7);
        for number in 1..3 * MOST_CURSORS as u64 {
            cursors.issued.add(2, number);
            assert!(cursors.admit(2, number));
        }
        cursors.connected(1);
        assert!(!cursors.admit(1, 7));
        (1..3 * MOST_CURSORS as u64).for_each(|number| cursors.issued.add(3, number));
        assert!(cursors.issued.lock().cursors.len() <= MOST_CURSORS);
    }
}

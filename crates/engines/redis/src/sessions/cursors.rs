//! Tracks the cursors of `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`. A new server process accepts any
//! number as a cursor, and then skips keys. A connection pool continues a scan on any of its
//! connections, so the cursors that a process has issued are recorded for the whole cluster.
//!
//! The *epoch* increases whenever the sessions get a new server process, so a cursor of an earlier
//! epoch is stale.

use super::frames::{Frames, words};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{HashMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

/// When the table reaches this size, it keeps only the cursors of unfinished scans, and of those at
/// most the newest half.
const MAX_CURSORS: usize = 100_000;
/// The cursor is within this many bytes from the start of a reply.
const REPLY_HEAD_BYTES: usize = 40;

/// A hash of a command's name and key.
pub(super) type ScanId = u64;

/// Returns the scan of a command, its cursor, and the offset at which the cursor ends, as soon as
/// `head` has the last digit. `index` is the cursor's position among the arguments.
pub(super) fn parse_scan_command(head: &[u8], index: usize) -> Option<(ScanId, u64, usize)> {
    // `words` needs the line end after a word, which may not have arrived yet.
    let command = [head, if head.starts_with(b"*") { &b"\r\n"[..] } else { &[] }].concat();
    let mut words = words(&command);
    let mut scan = DefaultHasher::new();
    words.next()?.to_ascii_lowercase().hash(&mut scan);
    words.by_ref().take(index - 1).for_each(|key| key.hash(&mut scan));
    let cursor = words.next()?;
    Some((
        scan.finish(),
        parse_number(cursor)?,
        cursor.as_ptr_range().end.addr() - command.as_ptr().addr(),
    ))
}

fn parse_number(word: &[u8]) -> Option<u64> {
    str::from_utf8(word).ok()?.parse().ok()
}

#[derive(Default)]
struct Cursor {
    /// The epoch in which the cursor was last issued.
    epoch: u64,
    /// The order in which the cursors were issued, to drop the oldest first.
    serial: u64,
    /// How many scans of that epoch are to continue with it.
    waiting_scans: u32,
    /// Whether a scan of an earlier epoch stopped at this cursor.
    was_interrupted: bool,
}

#[derive(Default)]
struct CursorTable {
    epoch: u64,
    serial: u64,
    cursors: HashMap<(ScanId, u64), Cursor>,
}

/// The cursors that were issued to all sessions of a cluster.
#[derive(Default, Clone)]
pub(super) struct IssuedCursors(Arc<Mutex<CursorTable>>);

impl IssuedCursors {
    fn lock(&self) -> MutexGuard<'_, CursorTable> {
        self.0.lock()
    }

    /// Records that the current process has issued the cursor `number`, with which one more scan
    /// will continue. Scans of an earlier epoch that still wait at it count as interrupted.
    fn add(&self, scan: ScanId, number: u64) {
        let CursorTable { epoch, serial, cursors } = &mut *self.lock();
        if cursors.len() >= MAX_CURSORS {
            cursors.retain(|_, cursor| cursor.waiting_scans > 0 || cursor.was_interrupted);
            let mut serials: Vec<_> = cursors.values().map(|cursor| cursor.serial).collect();
            if let Some(excess) = serials.len().checked_sub(MAX_CURSORS / 2) {
                let oldest = *serials.select_nth_unstable(excess).1;
                cursors.retain(|_, cursor| cursor.serial >= oldest);
            }
        }
        *serial += 1;
        let cursor = cursors.entry((scan, number)).or_default();
        if cursor.epoch != *epoch {
            cursor.was_interrupted |= std::mem::take(&mut cursor.waiting_scans) > 0;
        }
        cursor.epoch = *epoch;
        cursor.serial = *serial;
        cursor.waiting_scans = cursor.waiting_scans.saturating_add(1);
    }
}

/// An expected reply that contains cursors.
struct AwaitedScanReply {
    /// The sequence number of the command.
    command: u64,
    /// The scans, each with its index in the reply of `EXEC`, or else with 0.
    scans: VecDeque<(u64, ScanId)>,
    /// Whether the first line of the reply of `EXEC` is still to come.
    has_header: bool,
}

/// Finds the cursors in the replies to one session.
#[derive(Default)]
pub(super) struct Cursors {
    issued: IssuedCursors,
    awaited: VecDeque<AwaitedScanReply>,
    /// How many commands `MULTI` has queued.
    queued_commands: u64,
    /// The scans among the queued commands, with their indexes.
    queued_scans: VecDeque<(u64, ScanId)>,
    reply: PartialReply,
}

/// The progress of reading the first awaited reply.
#[derive(Default)]
struct PartialReply {
    values: Frames,
    /// The index of the current value.
    index: u64,
    /// The beginning of the current value.
    head: Vec<u8>,
}

impl Cursors {
    pub(super) fn new(issued: &IssuedCursors) -> Cursors {
        Cursors { issued: issued.clone(), ..Cursors::default() }
    }

    pub(super) fn advance_epoch(&self, epoch: u64) {
        let mut table = self.issued.lock();
        table.epoch = table.epoch.max(epoch);
    }

    /// Whether a command may use this cursor. Two processes issue the same numbers, so a cursor at
    /// which an old scan stopped is accepted only while a new scan is at it. An unknown cursor is
    /// accepted. Accepting a known one takes one scan off those that wait at it.
    pub(super) fn try_use(&self, scan: ScanId, number: u64) -> bool {
        let CursorTable { epoch, cursors, .. } = &mut *self.issued.lock();
        let Some(cursor) = cursors.get_mut(&(scan, number)) else { return true };
        if cursor.epoch != *epoch || (cursor.was_interrupted && cursor.waiting_scans == 0) {
            return false;
        }
        cursor.waiting_scans = cursor.waiting_scans.saturating_sub(1);
        true
    }

    /// Records a command outside `MULTI`, by its sequence number.
    pub(super) fn record_command(&mut self, command: u64, scan: Option<ScanId>) {
        self.await_reply(AwaitedScanReply {
            command,
            scans: scan.map(|scan| (0, scan)).into_iter().collect(),
            has_header: false,
        });
    }

    /// Records a command inside `MULTI`.
    pub(super) fn record_queued(&mut self, scan: Option<ScanId>) {
        if let Some(scan) = scan.filter(|_| self.queued_scans.len() < MAX_CURSORS) {
            self.queued_scans.push_back((self.queued_commands, scan));
        }
        self.queued_commands += 1;
    }

    /// Records the command that ends `MULTI`.
    pub(super) fn record_exec(&mut self, command: u64) {
        self.queued_commands = 0;
        let scans = std::mem::take(&mut self.queued_scans);
        self.await_reply(AwaitedScanReply { command, scans, has_header: true });
    }

    fn await_reply(&mut self, awaited: AwaitedScanReply) {
        if !awaited.scans.is_empty() && self.awaited.len() < MAX_CURSORS {
            self.awaited.push_back(awaited);
        }
    }

    /// Reads a piece of the reply to this command, and records the cursors in it.
    pub(super) fn read_reply(&mut self, command: u64, mut bytes: &[u8]) {
        let Some(awaited) = self.awaited.front_mut().filter(|awaited| awaited.command == command)
        else {
            return;
        };
        if awaited.has_header {
            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else { return };
            bytes = &bytes[end + 1..];
            awaited.has_header = false;
        }
        let PartialReply { values, index, head } = &mut self.reply;
        while !bytes.is_empty() {
            let Ok(taken) = values.take(bytes) else { return };
            head.extend_from_slice(&bytes[..taken.min(REPLY_HEAD_BYTES - head.len())]);
            bytes = &bytes[taken..];
            if values.is_between_values() {
                // A scan's reply is an array that begins with the cursor, which is 0 at the end.
                if let Some((_, scan)) =
                    awaited.scans.pop_front_if(|(scan_index, _)| scan_index == index)
                    && let Some(cursor @ 1..) =
                        words(head).next().and_then(parse_number).filter(|_| head.starts_with(b"*"))
                {
                    self.issued.add(scan, cursor);
                }
                *index += 1;
                head.clear();
            }
        }
    }

    /// Stops waiting for the reply to this command, which is complete.
    pub(super) fn finish_reply(&mut self, command: u64) {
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
        for number in 1..3 * MAX_CURSORS as u64 {
            cursors.issued.add(2, number);
            assert!(cursors.try_use(2, number));
        }
        cursors.advance_epoch(1);
        assert!(!cursors.try_use(1, 7));
        (1..3 * MAX_CURSORS as u64).for_each(|number| cursors.issued.add(3, number));
        assert!(cursors.issued.lock().cursors.len() <= MAX_CURSORS);
    }
}

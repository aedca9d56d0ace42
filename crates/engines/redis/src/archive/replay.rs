//! Builds an append-only file from a backup and the archived commands after it, which the server
//! replays when it starts. No key expires while it does so, as in any restart.

use super::{
    backup_position::{BackupPosition, Writes},
    entries::{EntryCopier, encode},
    mark,
    segments::{self, Located, Segment, SegmentReader},
    stop::Commands,
};
use crate::{aof_manifest, names::DUMP_FILE, role::AOF_DIR};
use mainstay_drivers::{
    Result, files,
    wal_archive::{ReplayTarget, SEGMENTS_DIR, replay_error},
};
use mainstay_model::{Error, Time, text::pluralize};
use std::{
    collections::BTreeMap,
    io::{self, BufWriter, Write},
    ops::ControlFlow,
    path::Path,
};

const BASE_FILE: &str = "appendonly.aof.1.base.rdb";
const COMMANDS_FILE: &str = "appendonly.aof.1.incr.aof";

/// Turns the snapshot in `data` into an append-only file that ends at the target. Returns a sentence
/// that says what it has.
pub(super) fn build(data: &Path, fetched: &Path, target: &ReplayTarget) -> Result<String> {
    let backup = BackupPosition::load(data).ok_or_else(|| {
        replay_error("the backup has no position in the WAL archive".into(), None)
    })?;
    let segments = chain(fetched)?;
    let dir = data.join(AOF_DIR);
    let mut output = BufWriter::new(files::create(dir.join(COMMANDS_FILE))?);
    let written = write_commands(&segments, &backup, target, &mut output)?;
    output.flush()?;
    files::rename(data.join(DUMP_FILE), dir.join(BASE_FILE))?;
    let manifest = format!("file {BASE_FILE} seq 1 type b\nfile {COMMANDS_FILE} seq 1 type i\n");
    files::write(aof_manifest::path(data), manifest)?;
    Ok(format!("replayed {} up to {target}", pluralize(written, "command")))
}

/// Returns the fetched segments in order. If two begin at the same mark, the primary has changed
/// there, and the one of the later part goes on.
fn chain(fetched: &Path) -> Result<Vec<Segment>> {
    let mut by_start = BTreeMap::new();
    let parts = (0u32..).map(|part| fetched.join(part.to_string()).join(SEGMENTS_DIR));
    for dir in parts.take_while(|dir| files::is_dir(dir)) {
        by_start.extend(segments::list(&dir)?.into_iter().map(|segment| (segment.from, segment)));
    }
    let mut chain: Vec<Segment> = vec![];
    for segment in by_start.into_values() {
        match chain.last() {
            Some(last) if segment.from < last.to => {}
            Some(last) if segment.from > last.to => {
                let end = Time::from_micros(last.to.cast_signed());
                let reason = format!("the WAL archive lacks the writes after {end}");
                return Err(replay_error(reason, Some(end)));
            }
            _ => chain.push(segment),
        }
    }
    Ok(chain)
}

/// Calls `visit` for each entry until it breaks. Returns whether it did.
fn visit_all<W: Write>(
    segments: &[Segment],
    output: &mut W,
    mut visit: impl FnMut(&Located, &mut EntryCopier<W>) -> Result<ControlFlow<()>>,
) -> Result<bool> {
    for segment in segments {
        let read_error = |e: io::Error| {
            if e.kind() != io::ErrorKind::InvalidData {
                return Error::from(e);
            }
            let start = Time::from_micros(segment.from.cast_signed());
            replay_error(format!("the WAL archive is damaged after {start}: {e}"), Some(start))
        };
        let file = files::open(&segment.path)?;
        let mut reader = SegmentReader::new(segment, &file).map_err(read_error)?;
        let mut copier = EntryCopier::new(&file, output);
        while let Some(located) = reader.read().map_err(read_error)? {
            if visit(&located, &mut copier)?.is_break() {
                copier.flush()?;
                return Ok(true);
            }
        }
        reader.require_complete().map_err(read_error)?;
        copier.flush()?;
    }
    Ok(false)
}

fn mismatch_error() -> Error {
    replay_error("the WAL archive does not continue the backup".into(), None)
}

/// Returns the writes at the beginning of the segments that the backup has.
fn writes_in_backup(segments: &[Segment], backup: &BackupPosition) -> Result<Writes> {
    let mut writes = Writes::default();
    let is_found = visit_all(segments, &mut io::sink(), |located, _| {
        if mark::begins(located.entry, backup.mark) {
            return Ok(ControlFlow::Break(()));
        }
        writes.add(located.entry);
        Ok(ControlFlow::Continue(()))
    })?;
    writes.without(backup.missing).filter(|_| is_found).ok_or_else(mismatch_error)
}

/// Writes the commands between the backup and the target, and returns their number.
fn write_commands(
    segments: &[Segment],
    backup: &BackupPosition,
    target: &ReplayTarget,
    output: &mut impl Write,
) -> Result<u64> {
    let not_found =
        || Error::integrity("the WAL archive after the backup does not have the change");
    let change = target.stop.as_ref().map(|stop| Commands::parse(&stop.transaction));
    let change = change.map(|commands| commands.ok_or_else(not_found)).transpose()?;
    let is_inclusive = target.stop.as_ref().is_some_and(|stop| stop.is_inclusive);
    let deleted_prefix =
        change.as_ref().filter(|_| is_inclusive).and_then(Commands::deleted_prefix);
    let is_timed = change.is_none() && !target.is_end;
    let in_backup = writes_in_backup(segments, backup)?;
    let mut skipped = Some(Writes::default());
    let mut is_in_change = false;
    let mut written = 0;
    let select = |database: u32| encode(&["SELECT", &database.to_string()]);
    let has_stopped = visit_all(segments, output, |Located { entry, address, time }, copier| {
        if let Some(writes) = &mut skipped {
            if writes.count < in_backup.count || entry.is_in_transaction {
                writes.add(entry);
                return Ok(ControlFlow::Continue(()));
            } else if *writes != in_backup {
                return Err(mismatch_error());
            }
            skipped = None;
            copier.insert(&select(entry.database))?;
        }
        if is_timed && time.cast_signed() > target.until.micros() && !entry.is_in_transaction {
            return Ok(ControlFlow::Break(()));
        }
        let Some(change) = change.as_ref().filter(|change| *address >= change.first) else {
            if entry.is_command() {
                copier.copy(entry)?;
            }
            written += u64::from(entry.is_write());
            return Ok(ControlFlow::Continue(()));
        };
        // The transaction before the change ends at the address at which the change begins.
        if !is_in_change && entry.is_in_transaction {
            copier.copy(entry)?;
            return Ok(ControlFlow::Continue(()));
        }
        if !is_in_change && *address != change.first || *address > change.last {
            return Err(not_found());
        }
        let is_first = !std::mem::replace(&mut is_in_change, true);
        // Clients write during a burst, so each key is kept as it is just before its deletion.
        if let Some(prefix) = &deleted_prefix {
            if change.includes(entry) {
                copier.insert_copies(entry, prefix)?;
            }
            if entry.is_command() {
                copier.copy(entry)?;
            }
            written += u64::from(entry.is_write());
            let is_last = change.includes(entry) && *address == change.last;
            if is_last && entry.is_in_transaction {
                copier.insert(&encode(&["EXEC"]))?;
            }
            return Ok(if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) });
        }
        if is_first {
            copier.insert(&select(change.database))?;
        }
        if !change.includes(entry) {
            return Ok(ControlFlow::Continue(()));
        }
        if is_inclusive {
            copier.copy(entry)?;
            written += 1;
        }
        let is_last = !is_inclusive || *address == change.last;
        Ok(if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    if change.is_some() && !has_stopped { Err(not_found()) } else { Ok(written) }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{entries::Entries, segments::NewSegment},
        *,
    };
    use mainstay_drivers::changes::ReplayStop;

    /// Encodes commands that are separated by commas. A number is a time.
    fn log(text: &str) -> String {
        let entry = |text: &str| match text.parse() {
            Ok(time) => segments::time_annotation(time),
            Err(_) => encode(&Vec::from_iter(text.split(' '))),
        };
        text.split(", ").map(entry).collect()
    }

    /// Replays two segments onto a backup that lacks the writes `missing` before the mark 15.
    /// Returns the keys of the writes, each with its database.
    fn replay(missing: &str, until: i64, stop: Option<(&str, bool)>) -> Result<String> {
        let dir = tempfile::tempdir().unwrap();
        let first = "11, SELECT 2, MULTI, SET a 1, SET b 1, EXEC, SET c 1, 15, SELECT 0, MULTI, \
                     SET mainstay_mark 15, DEL mainstay_mark, EXEC";
        let second = "21, SELECT 1, MULTI, SET d 1, EXEC, 22, MULTI, SET e 1, del f, EXEC, 23, \
                      SET g 1, DEL h, del i, del j";
        for (from, text) in [(10, first), (20, second)] {
            let mut segment = NewSegment::create(dir.path(), &Default::default())?;
            segment.file.write_all(log(text).as_bytes())?;
            segment.finish(from, from + 10)?;
        }
        let mut backup = BackupPosition { mark: 15, missing: Writes::default() };
        let missing = log(missing);
        let mut entries = Entries::new(missing.as_bytes());
        while let Some(entry) = entries.read()? {
            backup.missing.add(entry);
        }
        let stop = stop.map(|(transaction, is_inclusive)| ReplayStop {
            position: 0,
            transaction: transaction.into(),
            is_inclusive,
        });
        let target = ReplayTarget { until: Time(until), is_end: false, stop };
        let mut output = vec![];
        write_commands(&segments::list(dir.path())?, &backup, &target, &mut output)?;
        let mut entries = Entries::new(&output[..]);
        let mut keys = vec![];
        while let Some(entry) = entries.read()? {
            if entry.is_write() && entry.key().len() == 1 {
                let copy = if entry.is("COPY") { "+" } else { "" };
                keys.push(format!("{copy}{}{}", char::from(entry.key()[0]), entry.database));
            }
        }
        entries.require_complete()?;
        Ok(keys.join(" "))
    }

    #[test]
    fn the_replay_begins_after_the_backup_and_ends_at_the_time() {
        assert_eq!(replay("SET c 1", 20, None).unwrap(), "c2");
        assert_eq!(replay("PING", 22, None).unwrap(), "d1 e1 f1");
        assert_eq!(replay("SET a 1, SET b 1, SET c 1", 21, None).unwrap(), "a2 b2 c2 d1");
    }

    #[test]
    fn a_backup_with_other_writes_is_refused() {
        for missing in ["SET x 1", "SET b 1, SET c 1", "SET z 1, SET a 1, SET b 1, SET c 1"] {
            assert_eq!(replay(missing, 30, None), Err(mismatch_error()), "{missing}");
        }
    }

    #[test]
    fn a_burst_is_replayed_with_a_copy_before_each_of_its_deletions() {
        assert_eq!(replay("PING", 0, Some(("del:1:20:1:20:5", false))).unwrap(), "d1");
        let whole = replay("PING", 0, Some(("del:1:20:1:20:5", true))).unwrap();
        assert_eq!(whole, "d1 e1 +f1 f1 g1 h1 +i1 i1");
        assert_eq!(replay("PING", 0, Some(("del:1:20:1:20:2", true))).unwrap(), "d1 e1 +f1 f1");
    }

    #[test]
    fn a_change_that_is_not_after_the_backup_is_an_error() {
        for change in
            ["SET:2:10:2:10:2", "del:1:20:3:20:3", "del:1:30:0:30:0", "del:1:19:0:20:5", ""]
        {
            for is_inclusive in [false, true] {
                assert!(replay("PING", 0, Some((change, is_inclusive))).is_err(), "{change}");
            }
        }
        assert!(replay("PING", 0, Some(("del:1:20:1:30:0", true))).is_err());
    }
}

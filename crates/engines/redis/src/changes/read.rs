//! Reads the changes in the spool's segments: `FLUSHALL`, `FLUSHDB` and bursts of deletions.
//!
//! For a key that has expired or is evicted, the server writes `DEL` or `UNLINK` in capitals with
//! that one key. A client's command may look the same, so the server's counters say how many of
//! those in a segment have come from clients.

use super::bursts::{Detector, Run};
use crate::archive::{
    entries::Entry,
    segments::{self, Address, Located, Segment, SegmentReader},
    stop::{Commands, is_deletion},
};
use mainstay_drivers::{Result, files};
use mainstay_model::{
    Time,
    change::{Change, Effect, EffectKind},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fs::File, path::Path};

/// Where reading continues. The names of the fields are stored.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Reader {
    position: u64,
    /// The last time that was given to a command. No two get the same one.
    last_time: u64,
    /// The number of keys in each database at `position`.
    keys: BTreeMap<u32, u64>,
    /// The number of all ambiguous deletions that have come from clients.
    from_clients: u64,
    /// That number per second in the last two segments.
    recent_rates: [f64; 2],
    /// By database, and by the command's name as typed: a tool often spells it differently from the
    /// application.
    detectors: BTreeMap<u32, BTreeMap<String, Detector>>,
}

fn is_ambiguous(deletion: &Entry) -> bool {
    deletion.arguments == 1 && !deletion.name().iter().any(u8::is_ascii_lowercase)
}

fn change(at: u64, position: u64, commands: &Commands, effect: Effect) -> Change {
    let at = Time::from_micros(at.cast_signed());
    Change {
        at,
        position,
        transaction: commands.text(),
        effects: vec![effect],
        is_incomplete: false,
    }
}

impl Reader {
    pub fn starting_at(position: u64) -> Reader {
        Reader { position, last_time: position, ..Reader::default() }
    }

    /// Returns the changes that have ended up to `to`, in the order of their positions.
    pub fn read(&mut self, spool: &Path, to: u64) -> Result<Vec<Change>> {
        let mut changes = vec![];
        for segment in segments::list(spool)?.iter().filter(|segment| segment.to <= to) {
            if segment.to > self.position {
                self.read_segment(segment, &mut changes)?;
            }
        }
        changes.sort_by_key(|change| change.position);
        Ok(changes)
    }

    fn read_segment(&mut self, segment: &Segment, changes: &mut Vec<Change>) -> Result<()> {
        if segment.from != self.position {
            // A new primary has replaced the last segments, or they were deleted unread.
            *self = Reader::starting_at(segment.from);
        }
        let file = files::open(&segment.path)?;
        let from_clients =
            (self.from_clients, self.from_clients + self.count_from_clients(segment, &file)?);
        let mut reader = SegmentReader::new(segment, &file)?;
        let mut transaction = Address { segment: segment.from, index: 0 };
        while let Some(located) = reader.read()? {
            let Located { entry, address, time } = located;
            if !entry.is_in_transaction {
                transaction = address;
            }
            if is_deletion(entry) {
                let ambiguous = u64::from(is_ambiguous(entry));
                let certain = entry.arguments - ambiguous;
                let at = self.unique_time(time);
                let name = String::from_utf8_lossy(entry.name()).into();
                let detector =
                    self.detectors.entry(entry.database).or_default().entry(name).or_default();
                if certain == 0 && from_clients.0 == from_clients.1 && !detector.is_active(at) {
                    detector.learn(ambiguous, time);
                } else {
                    detector.add(Run {
                        first: transaction,
                        last: address,
                        at,
                        until: at,
                        certain,
                        ambiguous,
                        from_clients,
                    });
                }
            } else if entry.is("FLUSHALL") || entry.is("FLUSHDB") {
                changes.push(self.flush(&located, transaction));
            } else if entry.is("SWAPDB") {
                self.interrupt(None);
            }
        }
        let keys = std::mem::take(&mut reader.summary.keys);
        for (database, detectors) in &mut self.detectors {
            let count = |keys: &BTreeMap<u32, u64>| keys.get(database).copied().unwrap_or(0);
            for detector in detectors.values_mut() {
                detector.advance(segment.to);
                detector.compare_keys(count(&self.keys), count(&keys));
            }
        }
        self.keys = keys;
        self.from_clients = from_clients.1;
        self.position = segment.to;
        self.take_bursts(changes);
        Ok(())
    }

    /// Adds the bursts that have ended. They get the last positions of the segment that shows it,
    /// as the earlier ones may be archived already.
    fn take_bursts(&mut self, changes: &mut Vec<Change>) {
        let mut position = self.position;
        for (database, detectors) in &mut self.detectors {
            for (name, detector) in detectors {
                for run in detector.found.drain(..) {
                    let Run { first, last, .. } = run;
                    let commands =
                        Commands { name: name.clone(), database: *database, first, last };
                    let effect = Effect::new(EffectKind::Deleted, Some(database.to_string()), None);
                    let effect = Effect { rows: Some(run.keys()), ..effect };
                    changes.push(change(run.at, position, &commands, effect));
                    position -= 1;
                }
            }
        }
    }

    /// Returns how many ambiguous deletions have come from clients, or 0 if that is as many as
    /// usual. Otherwise every wave of expiry in a busy cache would be a burst.
    fn count_from_clients(&mut self, segment: &Segment, file: &File) -> Result<u64> {
        let mut reader = SegmentReader::new(segment, file)?;
        let mut ambiguous = 0u64;
        while let Some(Located { entry, .. }) = reader.read()? {
            ambiguous += u64::from(is_deletion(entry) && is_ambiguous(entry));
        }
        let count = ambiguous.saturating_sub(reader.summary.removed_by_server);
        let rate = count as f64 * 1e6 / (segment.to - segment.from) as f64;
        let [older, newer] = self.recent_rates;
        self.recent_rates = [newer, rate];
        let is_in_burst =
            self.detectors.values().flat_map(BTreeMap::values).any(Detector::is_in_burst);
        Ok(if is_in_burst || rate > 1.25 * older.min(newer) { count } else { 0 })
    }

    fn unique_time(&mut self, time: u64) -> u64 {
        self.last_time = time.max(self.last_time + 1);
        self.last_time
    }

    fn flush(&mut self, located: &Located, first: Address) -> Change {
        let entry = located.entry;
        let database = entry.is("FLUSHDB").then_some(entry.database);
        self.interrupt(database);
        let name = String::from_utf8_lossy(entry.name()).into();
        let commands = Commands { name, database: entry.database, first, last: located.address };
        let effect = Effect::new(EffectKind::Emptied, database.map(|db| db.to_string()), None);
        let at = self.unique_time(located.time);
        // This is within the segment, as a write takes more than a microsecond on average.
        let position = located.address.segment + 1 + located.address.index;
        change(at, position, &commands, effect)
    }

    /// Ends the bursts in a database, or in all.
    fn interrupt(&mut self, only: Option<u32>) {
        for (database, detectors) in &mut self.detectors {
            if only.is_none_or(|only| only == *database) {
                detectors.values_mut().for_each(Detector::interrupt);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::{
        entries::encode,
        segments::{NewSegment, Summary, time_annotation},
    };
    use std::io::Write;

    const TEN_SECONDS: u64 = 10_000_000;

    /// Reads one segment after the other, with a stored state in between. Each has a number of
    /// expired keys, and commands that are repeated.
    fn describe(segments: &[(u64, &[(&str, usize)])]) -> Vec<String> {
        let spool = tempfile::tempdir().unwrap();
        let mut state = serde_json::to_vec(&Reader::starting_at(0)).unwrap();
        let mut changes = vec![];
        for (from, (removed_by_server, commands)) in
            (0..).step_by(TEN_SECONDS as usize).zip(segments)
        {
            let summary = Summary { removed_by_server: *removed_by_server, ..Summary::default() };
            let mut segment = NewSegment::create(spool.path(), &summary).unwrap();
            segment.file.write_all(time_annotation(from + 1).as_bytes()).unwrap();
            for (command, times) in *commands {
                let command = encode(&Vec::from_iter(command.split(' ')));
                segment.file.write_all(command.repeat(*times).as_bytes()).unwrap();
            }
            segment.finish(from, from + TEN_SECONDS).unwrap();
            let mut reader: Reader = serde_json::from_slice(&state).unwrap();
            changes.extend(reader.read(spool.path(), from + TEN_SECONDS).unwrap());
            state = serde_json::to_vec(&reader).unwrap();
        }
        changes.sort_by_key(|change| change.at);
        assert!(changes.is_sorted_by(|earlier, later| earlier.at < later.at));
        Vec::from_iter(changes.iter().map(|change| change.describe(None)))
    }

    #[test]
    fn flushes_and_bursts_are_changes() {
        let commands = [("SELECT 3", 1), ("del a b", 60), ("flushdb", 1), ("FLUSHALL ASYNC", 1)];
        assert_eq!(
            describe(&[(0, &commands)]),
            ["deleted 120 keys of database 3", "emptied database 3", "emptied all databases"]
        );
    }

    #[test]
    fn expiry_and_own_keys_are_no_changes() {
        let own = format!("UNLINK mainstay_{0}:1 mainstay_{0}:2", mainstay_model::NodeId::new());
        let own = [(own.as_str(), 500)];
        let changes =
            describe(&[(5000, &[("UNLINK a", 5000)]), (0, &own), (30, &[("DEL a", 230)])]);
        assert_eq!(changes, ["deleted 200 keys of database 0"]);
    }
}

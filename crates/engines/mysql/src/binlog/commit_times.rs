//! Gives each archived transaction of MariaDB the second in which it was committed.
//!
//! The server logs the time at which the committing statement began, or whatever its session has
//! set as `timestamp`. A replay by that time would include a slow statement that ended after the
//! target. So the size of the log is sampled at each full second, which shows when a transaction
//! was written, and a time that contradicts the samples is corrected in the spool's copy.
//!
//! Only the GTID event is changed. Statements take their time from their own events.

use super::{
    events::GTID,
    walk::{FIRST_EVENT_OFFSET, HEADER_BYTES, read_u32, walk},
};
use mainstay_drivers::{Result, engine::Node, files};
use mainstay_model::NodeId;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    io,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

/// Sampling goes on for this long after the logs were last copied, and keeps as many samples.
const KEPT_SECONDS: usize = 3600;
/// The modification time of a file comes from a clock that may be this far behind.
const FILE_CLOCK_LAG_NANOS: i64 = 20_000_000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

static SAMPLERS: Mutex<BTreeMap<NodeId, Sampler>> = Mutex::new(BTreeMap::new());

/// The number of a log, and an offset in it.
type Position = (u64, u64);

/// A size that the log had for some time.
#[derive(Debug, Clone, Copy)]
struct Sample {
    end: Position,
    /// All before `end` was written in this second or earlier.
    written_by: i64,
    /// All after `end` was written in this second or later.
    last_seen: i64,
}

#[derive(Default)]
struct Sampler {
    /// The samples, oldest first.
    samples: VecDeque<Sample>,
    seconds_left: usize,
}

impl Sampler {
    fn add(&mut self, sample: Sample) {
        match self.samples.back_mut() {
            Some(last) if last.end == sample.end => last.last_seen = sample.last_seen,
            // A restore or a crash has set the log back.
            Some(last) if last.end > sample.end => self.samples = [sample].into(),
            _ => self.samples.push_back(sample),
        }
        if self.samples.len() > KEPT_SECONDS {
            self.samples.pop_front();
        }
    }
}

/// Takes a sample now, and sees to it that one follows at each full second.
pub(super) fn keep_sampling(node: &Node) {
    let mut samplers = SAMPLERS.lock();
    let Some(sample) = take_sample(&node.paths.data) else { return };
    let sampler = samplers.entry(node.plan.id.clone()).or_insert_with(|| {
        tokio::spawn(sample_each_second(node.plan.id.clone(), node.paths.data.clone()));
        Sampler::default()
    });
    sampler.seconds_left = KEPT_SECONDS;
    sampler.add(sample);
}

async fn sample_each_second(node: NodeId, data: PathBuf) {
    loop {
        let nanos = NANOS_PER_SECOND - i64::from(jiff::Timestamp::now().subsec_nanosecond());
        tokio::time::sleep(Duration::from_nanos(nanos.unsigned_abs())).await;
        let mut samplers = SAMPLERS.lock();
        let Some(sampler) = samplers.get_mut(&node).filter(|sampler| sampler.seconds_left > 0)
        else {
            samplers.remove(&node);
            return;
        };
        sampler.seconds_left -= 1;
        if let Some(sample) = take_sample(&data) {
            sampler.add(sample);
        }
    }
}

/// Returns `None` while there is no log, as during a restore.
fn take_sample(data: &Path) -> Option<Sample> {
    let last_seen = jiff::Timestamp::now().as_second();
    let index = files::read_to_string(data.join("binlog.index")).ok()?;
    let name = index.lines().last()?.rsplit('/').next()?;
    let file = files::metadata(data.join(name)).ok()?;
    let written_by = file.mtime() + (file.mtime_nsec() + FILE_CLOCK_LAG_NANOS) / NANOS_PER_SECOND;
    Some(Sample { end: (log_number(name)?, file.len()), written_by, last_seen })
}

fn log_number(name: &str) -> Option<u64> {
    name.rsplit('.').next()?.parse().ok()
}

/// Corrects the times in the bytes `range` of `copy`, which is of the node's log `name`.
pub(super) fn correct(node: &NodeId, name: &str, copy: &Path, range: Range<u64>) -> Result<()> {
    let samples = SAMPLERS.lock().get(node).map(|sampler| Vec::from(sampler.samples.clone()));
    let Some((samples, number)) = samples.zip(log_number(name)) else { return Ok(()) };
    let file = files::open_rw(copy)?;
    let mut is_changed = false;
    walk(copy, (range.start.max(FIRST_EVENT_OFFSET), range.end), &[GTID], |event| {
        let logged = i64::from(event.second);
        let second = commit_second(&samples, (number, event.offset), logged);
        if event.kind == GTID && second != logged {
            set_time(&file, event.offset, HEADER_BYTES + event.body.len(), second as u32)?;
            is_changed = true;
        }
        Ok(true)
    })?;
    if is_changed {
        file.sync_data()?;
    }
    Ok(())
}

/// Returns the second in which the transaction at an offset of the node's log `name` was committed.
pub(super) fn corrected_second(node: &NodeId, name: &str, offset: u64, logged: i64) -> i64 {
    let samples = SAMPLERS.lock().get(node).map(|sampler| Vec::from(sampler.samples.clone()));
    let Some((samples, number)) = samples.zip(log_number(name)) else { return logged };
    commit_second(&samples, (number, offset), logged)
}

/// Returns the second nearest to `logged` in which the log can have grown beyond `position`.
fn commit_second(samples: &[Sample], position: Position, logged: i64) -> i64 {
    let (before, after) = samples.split_at(samples.partition_point(|s| s.end <= position));
    let latest = after.first().map_or(i64::MAX, |sample| sample.written_by);
    let earliest = before.last().map_or(0, |sample| sample.last_seen);
    logged.min(latest).max(earliest)
}

/// Sets the time of an event, and renews its checksum if it has a right one.
fn set_time(log: &File, offset: u64, size: usize, second: u32) -> io::Result<()> {
    let mut event = vec![0; size];
    log.read_exact_at(&mut event, offset)?;
    let (content, checksum) = event.split_at_mut(size - 4);
    let has_checksum = crc32fast::hash(content) == read_u32(checksum);
    content[..4].copy_from_slice(&second.to_le_bytes());
    if has_checksum {
        checksum.copy_from_slice(&crc32fast::hash(content).to_le_bytes());
    }
    log.write_all_at(&event, offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_that_contradicts_the_samples_is_changed() {
        let mut sampler = Sampler::default();
        for (end, written_by, last_seen) in
            [((1, 100), 5, 10), ((1, 100), 5, 11), ((1, 300), 11, 12), ((2, 50), 14, 15)]
        {
            sampler.add(Sample { end, written_by, last_seen });
        }
        let samples = Vec::from(sampler.samples.clone());
        for (position, logged, committed) in [
            ((1, 50), 3, 3),
            ((1, 100), 3, 11),
            ((1, 200), 99, 11),
            ((1, 300), 13, 13),
            ((2, 50), 99, 99),
        ] {
            assert_eq!(commit_second(&samples, position, logged), committed, "{position:?}");
        }
        sampler.add(Sample { end: (1, 4), written_by: 16, last_seen: 16 });
        assert_eq!(sampler.samples.len(), 1);
    }
}

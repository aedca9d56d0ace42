//! Reads the segments of the spool, along the timelines that lead to the primary's.

use super::{PAGE_BYTES, pages::Assembler, record::Record};
use crate::wal_names::{PARTIAL_SUFFIX, segment_name};
use mainstay_drivers::{Result, files};
use mainstay_model::{Error, ErrorCode};
use std::{fs::File, io::ErrorKind, os::unix::fs::FileExt, path::PathBuf};

const READ_BYTES: u64 = 1 << 20;

pub struct Spool {
    pub dir: PathBuf,
    /// Each timeline with the LSN at which it ends, oldest first.
    pub timelines: Vec<(u32, u64)>,
}

impl Spool {
    /// Passes on the records that end by the LSN `to`.
    pub fn read(
        &self,
        assembler: &mut Assembler,
        to: u64,
        mut take: impl FnMut(&Record) -> Result<()>,
    ) -> Result<()> {
        let segment_bytes = assembler.segment_bytes;
        let mut buffer = vec![];
        while assembler.position < to {
            let position = assembler.position;
            let start = assembler.page_start();
            let end = (start + 1).next_multiple_of(READ_BYTES.min(segment_bytes)).min(to);
            buffer.resize((end - start) as usize, 0);
            self.open(end - 1, segment_bytes)?.read_exact_at(&mut buffer, start % segment_bytes)?;
            for (address, page) in (start..).step_by(PAGE_BYTES).zip(buffer.chunks(PAGE_BYTES)) {
                if address == assembler.page_start() {
                    assembler.read_page(page, &mut take)?;
                }
            }
            if assembler.position == position {
                break;
            }
        }
        Ok(())
    }

    /// Opens a segment that has the WAL up to this LSN. The first segment of a timeline begins with
    /// a copy of the earlier timeline's WAL.
    fn open(&self, lsn: u64, segment_bytes: u64) -> Result<File> {
        let name = |timeline: u32| segment_name(timeline, lsn / segment_bytes, segment_bytes);
        for (timeline, _) in self.timelines.iter().filter(|(_, end)| lsn < *end) {
            // A partial segment may be completed while it is read.
            for suffix in ["", PARTIAL_SUFFIX, ""] {
                match files::open(self.dir.join(name(*timeline) + suffix)) {
                    Err(e) if e.kind() == ErrorKind::NotFound => {}
                    file => return Ok(file?),
                }
            }
        }
        let name = name(self.timelines.last().map_or(0, |(timeline, _)| *timeline));
        Err(Error::integrity(format!("the received WAL lacks the segment {name}"))
            .with_code(ErrorCode::LogMissing))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::synthetic::{SEGMENT_BYTES, Wal, record},
        *,
    };
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    /// Reads up to each of these LSNs with a state that was serialized, and returns the XIDs.
    fn read(spool: &Spool, from: u64, stops: &[u64]) -> Result<Vec<u32>> {
        let mut state = serde_json::to_vec(&Assembler::new(from, SEGMENT_BYTES)).unwrap();
        let mut xids = vec![];
        for to in stops {
            let mut assembler = serde_json::from_slice(&state).unwrap();
            spool.read(&mut assembler, *to, |record| {
                xids.push(record.xid);
                Ok(())
            })?;
            state = serde_json::to_vec(&assembler).unwrap();
        }
        Ok(xids)
    }

    fn commit(xid: u32, bytes: usize) -> Vec<u8> {
        record(xid, (1, 0), None, &vec![7; bytes])
    }

    fn spool(dir: &tempfile::TempDir, timelines: &[(u32, u64)]) -> Spool {
        Spool { dir: dir.path().into(), timelines: timelines.into() }
    }

    #[test]
    fn each_record_is_read_once_wherever_the_calls_end() {
        for seed in 0..8 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut wal = Wal::default();
            let mut ends = vec![];
            for xid in 0..400 {
                let bytes = random.random_range(0..if xid % 4 == 0 { 30_000 } else { 100 });
                match random.random_range(0..100) {
                    0 => wal.switch(),
                    1 | 2 => wal.push_abandoned(&commit(9999, 20_000)),
                    3..30 => wal.push(&record(9999, (11, 0), None, &vec![7; bytes])),
                    _ => {}
                }
                wal.push(&commit(xid, bytes));
                ends.push(wal.end());
            }
            let dir = tempfile::tempdir().unwrap();
            wal.write(dir.path(), 1);
            let mut stops = Vec::from_iter((0..50).map(|_| random.random_range(0..wal.end())));
            stops.extend((0..wal.end()).step_by(SEGMENT_BYTES as usize / 4).chain([wal.end()]));
            stops.sort();
            let first = random.random_range(0..100);
            let xids = read(&spool(&dir, &[(1, u64::MAX)]), ends[first], &stops).unwrap();
            assert_eq!(xids, Vec::from_iter(first as u32 + 1..400), "seed {seed}");
        }
    }

    #[test]
    fn the_wal_after_a_switch_point_is_that_of_the_next_timeline() {
        let dir = tempfile::tempdir().unwrap();
        let mut old = Wal::default();
        old.push(&commit(1, 10));
        let switch_point = old.end();
        let mut new = old.clone();
        old.push(&commit(2, 10));
        old.write(dir.path(), 1);
        new.push(&commit(3, 10));
        let spool = spool(&dir, &[(1, switch_point), (2, u64::MAX)]);
        assert_eq!(read(&spool, SEGMENT_BYTES, &[switch_point]).unwrap(), [1]);
        let error = read(&spool, SEGMENT_BYTES, &[new.end()]).unwrap_err();
        assert_eq!(error.code, ErrorCode::LogMissing);
        new.write(dir.path(), 2);
        assert_eq!(read(&spool, SEGMENT_BYTES, &[new.end()]).unwrap(), [1, 3]);
    }

    #[test]
    fn damage_never_yields_another_record() {
        let mut random = StdRng::seed_from_u64(1);
        let dir = tempfile::tempdir().unwrap();
        let mut sound = Wal::default();
        (0..200).for_each(|xid| sound.push(&commit(xid, 90)));
        let mut errors = 0;
        for _ in 0..300 {
            let mut wal = sound.clone();
            let index = random.random_range(0..wal.bytes.len());
            wal.bytes[index] ^= 1 << random.random_range(0..8);
            wal.write(dir.path(), 1);
            match read(&spool(&dir, &[(1, u64::MAX)]), SEGMENT_BYTES, &[wal.end()]) {
                Ok(xids) => assert!(xids.is_sorted() && xids.iter().all(|xid| *xid < 200)),
                Err(_) => errors += 1,
            }
        }
        assert!(errors > 250, "{errors}");
    }
}

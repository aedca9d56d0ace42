//! The expected contents of the cluster at each point in time. The fake engine has rows, which are
//! also in its log, and a file of tables, which is only in backups.

use mainstay_model::Time;
use mainstay_testkit::now;
use rand::{Rng, SeedableRng, rngs::StdRng};

/// The size of the fake engine's chunks.
const CHUNK: usize = 64 << 10;
/// These never change, so all backups share their pack. It is large enough that prune does not join
/// it with others.
const COLD_CHUNKS: usize = 17;
/// One of these changes each day, so packs become partly unused.
const WARM_CHUNKS: usize = 4;

pub struct Data {
    noise: Vec<u8>,
    rows: String,
    /// When each row was written, and where it ends.
    written: Vec<(Time, usize)>,
    /// When the tables were changed.
    changed: Vec<Time>,
}

impl Data {
    pub fn new() -> Data {
        let mut noise = vec![0; 2 * CHUNK];
        StdRng::seed_from_u64(0).fill_bytes(&mut noise);
        Data { noise, rows: String::new(), written: vec![], changed: vec![] }
    }

    pub fn next_row(&mut self) -> String {
        let row = self.written.len().to_string();
        self.rows += &format!("{row}\n");
        self.written.push((now(), self.rows.len()));
        row
    }

    pub fn next_tables(&mut self) -> Vec<u8> {
        self.changed.push(now());
        self.tables_at(now())
    }

    pub fn rows_at(&self, moment: Time) -> &[u8] {
        let last = self.written.iter().rfind(|(at, _)| *at <= moment);
        &self.rows.as_bytes()[..last.map_or(0, |(_, end)| *end)]
    }

    pub fn tables_at(&self, moment: Time) -> Vec<u8> {
        let version = self.changed.partition_point(|at| *at <= moment);
        if version == 0 {
            return vec![];
        }
        let mut warm: Vec<usize> =
            (version..version + WARM_CHUNKS).map(|n| COLD_CHUNKS + n).collect();
        // The first backup has only the cold chunks, which so get a pack of their own.
        warm.retain(|_| version > 1);
        warm.sort_by_key(|n| n % WARM_CHUNKS);
        (0..COLD_CHUNKS).chain(warm).map(|n| &self.noise[n..n + CHUNK]).collect::<Vec<_>>().concat()
    }
}

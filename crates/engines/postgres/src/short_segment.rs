//! `pg_receivewal` fills a new segment with zeros before it writes to it. If it dies meanwhile, it
//! refuses that file for ever. An empty file it accepts.

use crate::{
    connect::{Session, sql},
    wal_names::PARTIAL,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, DirEntry},
    runtime::FileSpec,
};
use std::{path::Path, time::Duration};

/// The size of a segment, unless the log is being received.
const SIZE: &str = "SELECT setting::int8 FROM pg_settings WHERE name = 'wal_segment_size'
 AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = 'mainstay_log')";

/// A file that was written to since may still be growing.
const STILL: Duration = Duration::from_secs(5);

/// Before `pg_receivewal` connects.
pub(super) async fn empty(node: &Node, session: &Session, spool: &Path) -> Result<()> {
    let size: Option<i64> = session
        .query_opt_scalar(SIZE, &[])
        .await
        .map_err(sql("reading the size of a WAL segment"))?;
    let Some(size) = size.and_then(|size| u64::try_from(size).ok()) else { return Ok(()) };
    let is_short = |entry: &DirEntry| {
        let is_still = |meta: &std::fs::Metadata| {
            meta.modified().is_ok_and(|at| at.elapsed().is_ok_and(|age| age > STILL))
        };
        entry.file_name().to_string_lossy().ends_with(PARTIAL)
            && entry.metadata().is_ok_and(|meta| (1..size).contains(&meta.len()) && is_still(&meta))
            && files::read(entry.path()).is_ok_and(|bytes| bytes.iter().all(|byte| *byte == 0))
    };
    let short = files::read_dir(spool)?.flatten().filter(is_short);
    let files: Vec<FileSpec> =
        short.map(|entry| FileSpec { path: entry.path(), content: vec![], mode: 0o600 }).collect();
    if files.is_empty() { Ok(()) } else { node.put_files(files).await }
}

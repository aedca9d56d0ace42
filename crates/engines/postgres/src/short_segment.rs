//! Repairs a segment that `pg_receivewal` left too short. The tool fills a new segment with zeros
//! before it writes WAL to it. If it dies meanwhile, it refuses that file from then on, but it
//! accepts an empty one.
//!
//! The *spool* is the directory to which `pg_receivewal` writes.

use crate::{
    connect::{Session, sql},
    wal_names::PARTIAL_SUFFIX,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, DirEntry},
    runtime::FileSpec,
};
use std::{path::Path, time::Duration};

/// Selects the size of a WAL segment, unless `pg_receivewal` is connected.
const SEGMENT_SIZE: &str = "SELECT setting::int8 FROM pg_settings WHERE name = 'wal_segment_size'
 AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = 'mainstay_log')";

/// A file that was modified more recently than this may still be growing.
const MIN_AGE: Duration = Duration::from_secs(5);

/// Truncates each partial segment that is too short and has only zeros. This must run before
/// `pg_receivewal` connects.
pub(super) async fn truncate_abandoned(node: &Node, session: &Session, spool: &Path) -> Result<()> {
    let size: Option<i64> = session
        .query_opt_scalar(SEGMENT_SIZE, &[])
        .await
        .map_err(sql("reading the size of a WAL segment"))?;
    let Some(size) = size.and_then(|size| u64::try_from(size).ok()) else { return Ok(()) };
    let is_short = |entry: &DirEntry| {
        let is_abandoned = |meta: &std::fs::Metadata| {
            meta.modified().is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age > MIN_AGE))
        };
        entry.file_name().to_string_lossy().ends_with(PARTIAL_SUFFIX)
            && entry
                .metadata()
                .is_ok_and(|meta| (1..size).contains(&meta.len()) && is_abandoned(&meta))
            && files::read(entry.path()).is_ok_and(|bytes| bytes.iter().all(|byte| *byte == 0))
    };
    let short = files::read_dir(spool)?.flatten().filter(is_short);
    let files: Vec<FileSpec> =
        short.map(|entry| FileSpec { path: entry.path(), content: vec![], mode: 0o600 }).collect();
    if files.is_empty() { Ok(()) } else { node.put_files(files).await }
}

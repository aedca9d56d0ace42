//! The files of the fake engine's spool and WAL archive.

use std::path::{Path, PathBuf};

pub(super) fn segment_path(dir: &Path, first: usize) -> PathBuf {
    dir.join(format!("{first:010}"))
}

/// Returns the number of the first row of each segment in `dir`, in order.
pub(super) fn segment_starts(dir: &Path) -> Vec<usize> {
    let names = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut starts: Vec<usize> =
        names.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    starts.sort();
    starts
}

/// Returns the time and the row of each line of a segment. A line is `<microseconds> <row>`.
pub(super) fn read_segment(file: &Path) -> Vec<(i64, String)> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let row = |line: &str| {
        Some((line.split_once(' ')?.0.parse().ok()?, line.split_once(' ')?.1.to_string()))
    };
    text.lines().filter_map(row).collect()
}

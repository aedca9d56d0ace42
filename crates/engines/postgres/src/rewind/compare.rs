//! Judges the doubtful pages of a rewound node by the headers of the same pages on a verified node.
//!
//! The WAL has a full image of each page that has changed since the replay's start. So a page that
//! the verified node has changed since then is intact on the rewound node, or will be. Every other
//! page must still have the content that it had at that start.
//!
//! The verified node is the *reference*. A page is *doubtful* if the scan after the rewind found it
//! empty, invalid, or changed after the replay's start.

use super::scan::{control_value, unless_missing};
use crate::{
    capture::pages::{is_new, page_lsn, segment_number},
    connect::{connect_admin, sql},
    tools::{parse_lsn, read_control_data},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    rewind::{Doubt, PageComparison, PageDoubts, ScanPosition},
};
use mainstay_model::Error;
use std::{io, os::unix::fs::FileExt, path::Path};
use tokio::task::spawn_blocking;

/// How far the verified node has written its changes to its files.
#[derive(Clone, Copy)]
struct Flushed {
    /// The files have every change up to this LSN.
    up_to: u64,
    /// Whether a checkpoint was requested after the scan.
    is_after_scan: bool,
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Intact,
    Damaged,
    Undecided,
}

/// Judges the pages by the files of `reference`. If some stay undecided and `may_flush` is set, the
/// reference writes a checkpoint, and those pages are judged again.
pub(super) async fn compare(
    reference: &Node,
    doubts: PageDoubts,
    may_flush: bool,
) -> Result<PageComparison> {
    let replayed_from = doubts.replayed_from;
    let flushed = Flushed { up_to: checkpoint_start(reference).await?, is_after_scan: false };
    let first = judge_all(reference, doubts, flushed).await?;
    if !may_flush || first.wrong.is_some() || first.undecided.is_empty() {
        return Ok(first);
    }
    let session = connect_admin(reference).await?;
    session.batch_execute("CHECKPOINT").await.map_err(sql("writing a checkpoint"))?;
    // A replica's restartpoint gets only as far as the last checkpoint of its primary.
    let is_replica = files::is_file(reference.paths.data.join("standby.signal"));
    let up_to = if is_replica { checkpoint_start(reference).await? } else { u64::MAX };
    let undecided = PageDoubts { replayed_from, pages: first.undecided };
    judge_all(reference, undecided, Flushed { up_to, is_after_scan: true }).await
}

/// Returns the redo LSN of the last checkpoint. The node's files have every change before it.
async fn checkpoint_start(node: &Node) -> Result<u64> {
    let control = read_control_data(node).await?;
    let start = control_value(&control, "Latest checkpoint's REDO location").and_then(parse_lsn);
    start.ok_or_else(|| {
        Error::integrity(format!("the control file of {} is not readable", node.plan.name))
    })
}

/// Judges the pages in order, and stops at the first damaged one.
async fn judge_all(
    reference: &Node,
    doubts: PageDoubts,
    flushed: Flushed,
) -> Result<PageComparison> {
    let data = reference.paths.data.clone();
    let judging = move || -> Result<PageComparison> {
        let mut found = PageComparison::default();
        for page in doubts.pages {
            let reference_lsn = read_page_lsn(&data, &page.at)?;
            match judge(page.doubt, reference_lsn, doubts.replayed_from, flushed) {
                Verdict::Intact => {}
                Verdict::Undecided => found.undecided.push(page),
                Verdict::Damaged => {
                    found.wrong = Some(page);
                    break;
                }
            }
        }
        Ok(found)
    };
    spawn_blocking(judging).await.map_err(Error::internal)?
}

/// Returns the LSN in the header of a page: 0 if the page is empty, and `None` if it no longer
/// exists.
fn read_page_lsn(data: &Path, location: &ScanPosition) -> Result<Option<u64>> {
    // The name comes from another host.
    if segment_number(Path::new(&location.file)).is_none() {
        return Err(Error::invalid("file", "it is not a file of a table or an index"));
    }
    let Some(file) = unless_missing(files::open(data.join(&location.file)))? else {
        return Ok(None);
    };
    let mut header = [0; 16];
    match file.read_exact_at(&mut header, location.offset) {
        Ok(()) if is_new(&header) => Ok(Some(0)),
        Ok(()) => Ok(Some(page_lsn(&header))),
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(e) => Err(Error::from(e).context(format!("reading {}", location.file))),
    }
}

/// Judges a page by the LSN of the same page on the verified node. A page that no longer exists
/// there was dropped or truncated, which the replay does too.
fn judge(
    doubt: Doubt,
    reference_lsn: Option<u64>,
    replayed_from: u64,
    flushed: Flushed,
) -> Verdict {
    let Some(reference_lsn) = reference_lsn.filter(|lsn| *lsn <= replayed_from) else {
        return Verdict::Intact;
    };
    match doubt {
        // A page that was initialised but never used is not in the WAL, and has no LSN.
        Doubt::Empty if reference_lsn == 0 => Verdict::Intact,
        Doubt::Empty => Verdict::Damaged,
        // The reference would have this change in its file if the change had come from the WAL.
        Doubt::Changed(lsn) if lsn <= flushed.up_to => Verdict::Damaged,
        Doubt::Invalid if flushed.is_after_scan => Verdict::Damaged,
        // The reference may have a newer version of the page in its memory only.
        Doubt::Changed(_) | Doubt::Invalid => Verdict::Undecided,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use {
        Doubt::{Changed, Empty, Invalid},
        Verdict::{Damaged, Intact, Undecided},
    };

    #[test]
    fn a_page_is_wrong_only_if_the_replay_does_not_replace_it() {
        for (doubt, reference_lsn, is_after_scan, expected) in [
            (Invalid, Some(101), true, Intact),
            (Invalid, None, true, Intact),
            (Invalid, Some(100), false, Undecided),
            (Invalid, Some(100), true, Damaged),
            (Empty, Some(0), true, Intact),
            (Empty, Some(101), true, Intact),
            (Empty, Some(100), false, Damaged),
            (Changed(150), Some(120), true, Intact),
            (Changed(150), Some(100), false, Damaged),
            (Changed(150), Some(0), false, Damaged),
            (Changed(201), Some(100), true, Undecided),
        ] {
            let verdict = judge(doubt, reference_lsn, 100, Flushed { up_to: 200, is_after_scan });
            assert_eq!(verdict, expected, "{doubt:?} {reference_lsn:?} {is_after_scan}");
        }
    }
}

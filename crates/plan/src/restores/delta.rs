//! The space needed by a restore that overwrites a cluster's files, and the warnings in its plan.

use super::outage::Preparation;
use mainstay_model::{ActionKind, Error, ErrorCode, ErrorKind, Message, Result};

/// The database needs this much for its log when it starts.
const MARGIN_BYTES: u64 = 64 << 20;

/// What to do if no safety backup can be made.
pub fn without_safety_backup() -> Message {
    let delta = ActionKind::OptionDelta.action();
    let skip = ActionKind::OptionSkipSafetyBackup.action();
    let advice = format!(
        "restore without {}, which keeps the current files, or give up the undo with {}",
        delta.command, skip.command
    );
    Message::new(advice, [delta, skip])
}

/// The space that is needed in addition to that of the current files. It is an error if less is
/// free.
pub fn space_needed(restored_bytes: u64, current_bytes: u64, free_bytes: u64) -> Result<u64> {
    let needed = restored_bytes.saturating_add(MARGIN_BYTES).saturating_sub(current_bytes);
    if needed <= free_bytes {
        return Ok(needed);
    }
    let missing = (needed - free_bytes).div_ceil(1 << 20);
    let why = format!(
        "the restored data does not fit on the disk, even in place of the current data; free {missing} MiB first"
    );
    Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, why))
}

/// The note in the plan on what is done before the outage.
pub fn describe(preparation: Preparation) -> &'static str {
    match preparation {
        Preparation::Nothing => "the whole backup will be restored while clients wait",
        Preparation::Compare { .. } => {
            "the files will be compared while the cluster serves, and what differs will be fetched ahead as far as the disk has room"
        }
        Preparation::Stage => {
            "the disk has room, so the backup will be restored next to the current data while the cluster serves"
        }
    }
}

/// The warnings in the plan. `compares` says whether the engine's backups can be compared with
/// existing files, so that only the differences are fetched.
pub fn warnings(compares: bool) -> Vec<String> {
    let files = match compares {
        true => "the files of the cluster will be overwritten where they differ from the backup",
        false => {
            "the whole backup will be fetched and the files of the cluster will be deleted, as this engine's backups cannot be compared with them"
        }
    };
    let outage = "the outage is longer than in an ordinary restore: clients cannot connect until the restored data is complete and checked";
    let no_way_back = "once files are changed, the restore cannot be cancelled; if it fails then, the cluster stays down until a restore succeeds";
    [files, outage, no_way_back].map(String::from).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_needs_space() {
        for (restored, current, free, needed) in [
            (700, 700, 300, Some(64)),
            (700, 1000, 0, Some(0)),
            (700, 100, 664, Some(664)),
            (700, 100, 663, None),
            (700, 700, 10, None),
        ] {
            let found = space_needed(restored << 20, current << 20, free << 20).ok();
            assert_eq!(
                found.map(|bytes| bytes >> 20),
                needed,
                "{restored} MiB over {current} MiB with {free} MiB free"
            );
        }
    }
}

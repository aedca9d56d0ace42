//! Checks before a backup: how much space it will need, and whether the clock is correct.

use mainstay_model::{Error, ErrorCode, Result, StorageId, Time, backup::Backup};

/// How much earlier than the end of the latest backup the clock may be. Hosts with NTP differ by
/// less.
const MAX_CLOCK_SKEW_SECONDS: f64 = 300.0;

/// This much space is left for the repository's own files, and for other writers.
const SPARE_BYTES: u64 = 64 << 20;

/// The bytes that the next backup will add to the storage: one and a half times what the last one
/// added, or a tenth of the first one, which added everything. `None` without a previous backup.
pub fn expected_added_bytes(newest_first: &[Backup], storage: &StorageId) -> Option<u64> {
    let copies = newest_first
        .iter()
        .flat_map(|b| &b.copies)
        .filter(|c| c.storage == *storage && c.is_good());
    let mut added = copies.filter_map(|c| c.added_bytes);
    let last = added.next()?;
    Some(match added.next() {
        Some(_) => last.saturating_add(last / 2),
        None => last / 10,
    })
}

/// The free space that a later copy of a backup of `data_bytes` bytes needs. If the storage has no
/// earlier backup to go by, the copy is estimated at half of the data.
pub fn bytes_needed_for_copy(newest_first: &[Backup], storage: &StorageId, data_bytes: u64) -> u64 {
    expected_added_bytes(newest_first, storage)
        .unwrap_or(data_bytes / 2)
        .saturating_add(SPARE_BYTES)
}

/// Whether `finished` is in the future, by more than the clocks of two hosts may differ.
pub fn is_in_future(finished: Time, now: Time) -> bool {
    finished.seconds_since(now) > MAX_CLOCK_SKEW_SECONDS
}

/// An error if the clock is earlier than the end of the latest good backup. A backup with too early
/// a date would expire first, would not be chosen as the latest, and would hide overdue backups.
pub fn require_sane_clock(now: Time, newest: Option<&Backup>) -> Result<()> {
    let Some((newest, finished)) = newest.and_then(|b| Some((b, b.finished_at?))) else {
        return Ok(());
    };
    if !is_in_future(finished, now) {
        return Ok(());
    }
    let sentence = format!(
        "this host's clock says {now}, but backup {} of this cluster was finished at {finished}, which is in the future. Set the clock \
         with NTP and start the backup again; if the time of that backup is wrong, delete it",
        newest.id
    );
    Err(Error::failed(ErrorCode::ClockBehind, sentence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_testkit::backups::{backup, good_copy};
    use {
        mainstay_model::backup::BackupMetadata, mainstay_model::backup::BackupStatus,
        mainstay_model::backup::StoredCopy,
    };

    fn stored(copies: &[(&StorageId, Option<u64>, BackupStatus)]) -> Backup {
        let mut made = backup(1, BackupMetadata::default());
        let copy = |(storage, added_bytes, status): &(&StorageId, Option<u64>, BackupStatus)| {
            StoredCopy { status: *status, added_bytes: *added_bytes, ..good_copy(storage) }
        };
        made.copies = copies.iter().map(copy).collect();
        made
    }

    #[test]
    fn by_what_earlier_ones_added() {
        use BackupStatus::{Completed, Failed};
        let a = StorageId::new();
        let b = StorageId::new();
        let first = stored(&[(&a, Some(1000), Completed), (&b, Some(900), Completed)]);
        let second = stored(&[(&a, Some(40), Completed), (&b, None, Failed)]);
        let all = [second.clone(), first.clone()];
        assert_eq!(
            (expected_added_bytes(&[], &a), expected_added_bytes(&all, &StorageId::new())),
            (None, None)
        );
        assert_eq!(
            expected_added_bytes(std::slice::from_ref(&first), &a),
            Some(100),
            "the first brought everything"
        );
        assert_eq!(expected_added_bytes(&all, &a), Some(60));
        assert_eq!(expected_added_bytes(&all, &b), Some(90), "what failed there says nothing");
        let huge = stored(&[(&a, Some(u64::MAX), Completed)]);
        assert_eq!(bytes_needed_for_copy(&[], &a, 1000), 500 + SPARE_BYTES);
        assert_eq!(
            bytes_needed_for_copy(std::slice::from_ref(&first), &a, 1000),
            100 + SPARE_BYTES
        );
        assert_eq!(expected_added_bytes(&[huge, second], &a), Some(u64::MAX));
    }

    #[test]
    fn a_clock_behind_the_newest_backup_is_not_believed() {
        let mut newest = backup(1, BackupMetadata::default());
        let finished = Time::parse("2026-11-30T12:00:00Z").unwrap();
        newest.finished_at = Some(finished);
        for (seconds, sane) in
            [(3600, true), (0, true), (-299, true), (-300, true), (-301, false), (-86_400, false)]
        {
            let now = finished.plus_seconds(seconds);
            let verdict = require_sane_clock(now, Some(&newest));
            assert_eq!(verdict.is_ok(), sane, "{seconds}");
            if let Err(e) = verdict {
                let told = [now.to_string(), finished.to_string(), newest.id.to_string()]
                    .iter()
                    .all(|word| e.message.contains(word));
                assert!(told, "{e:?}");
                assert!(!e.is_transient(), "{e:?}");
            }
        }
        newest.finished_at = None;
        assert!(require_sane_clock(Time(0), Some(&newest)).is_ok());
        assert!(require_sane_clock(Time(0), None).is_ok());
    }
}

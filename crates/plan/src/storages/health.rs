//! Decides a storage's health from its last check and the uploads that have failed, and when it is
//! checked again.

use mainstay_model::{
    Time,
    backup::{Check, LastHealthCheck},
};

/// The name of the row that reports failed uploads.
const UPLOADS_ROW: &str = "uploads";
/// The rows of a health check that fail if the storage takes no data. The names must match those
/// that the storages' checks use. They fail before the check has uploaded much, so the check is
/// cheap to repeat.
const OUTAGE_ROWS: [&str; 9] = [
    "reach",
    "reachable",
    "borg",
    "backups",
    "directory",
    "write",
    "writable",
    "multipart",
    "space",
];
/// The rows that fail if the storage cannot be read either: it does not answer, or it rejects the
/// login.
const REACH_ROWS: [&str; 3] = ["reach", "reachable", "directory"];
const CHECK_PERIOD_SECONDS: f64 = 86_400.0;
const OUTAGE_CHECK_PERIOD_SECONDS: f64 = 120.0;

#[derive(Debug, Clone, PartialEq)]
pub struct FailedUpload {
    pub at: Time,
    /// Whether it is tried again every few seconds. Then it still fails, whatever a check has found
    /// since.
    pub is_ongoing: bool,
    pub sentence: String,
}

fn is_outage(check: &LastHealthCheck) -> bool {
    check.rows.iter().any(|row| row.failed() && OUTAGE_ROWS.contains(&row.name.as_str()))
}

/// Whether the check could not reach the storage or find its backups, as in a directory that is not
/// mounted. A recovery may then find nothing there.
pub fn is_content_unknown(rows: &[Check]) -> bool {
    is_unreachable(rows) || rows.iter().any(|row| row.failed() && row.name == "backups")
}

pub fn is_unreachable(rows: &[Check]) -> bool {
    rows.iter().any(|row| row.failed() && REACH_ROWS.contains(&row.name.as_str()))
}

/// The last check, with a failed row for the uploads that have failed since the storage last took
/// data in a check.
pub fn with_uploads(
    last: Option<&LastHealthCheck>,
    failures: &[FailedUpload],
) -> Option<LastHealthCheck> {
    let worked_at = last.filter(|check| !is_outage(check)).map(|check| check.at);
    let current: Vec<&FailedUpload> =
        failures.iter().filter(|f| f.is_ongoing || worked_at.is_none_or(|at| at <= f.at)).collect();
    let Some(newest) = current.iter().max_by_key(|failure| failure.at) else {
        return last.cloned();
    };
    let detail = match current.len() {
        1 => newest.sentence.clone(),
        count => format!("{count} uploads failed, the latest: {}", newest.sentence),
    };
    let mut rows = last.map(|check| check.rows.clone()).unwrap_or_default();
    rows.push(Check::new(UPLOADS_ROW, false, detail));
    Some(LastHealthCheck {
        at: last.map_or(newest.at, |check| check.at.max(newest.at)),
        ok: false,
        rows,
    })
}

/// A check is due daily, every two minutes during an outage, after a backup to the storage has
/// failed, and if the clock was set back.
pub fn is_check_due(
    last: Option<&LastHealthCheck>,
    backup_failed_at: Option<Time>,
    now: Time,
) -> bool {
    let Some(last) = last else { return true };
    let period = if is_outage(last) { OUTAGE_CHECK_PERIOD_SECONDS } else { CHECK_PERIOD_SECONDS };
    !(0.0..period).contains(&now.seconds_since(last.at))
        || backup_failed_at.is_some_and(|at| last.at < at && at <= now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Time {
        Time(0).plus_seconds(seconds)
    }

    fn check(seconds: i64, failed: Option<&str>) -> LastHealthCheck {
        LastHealthCheck {
            at: at(seconds),
            ok: failed.is_none(),
            rows: failed.map(|name| Check::new(name, false, "no")).into_iter().collect(),
        }
    }

    #[test]
    fn a_later_check_clears_a_failed_upload_unless_it_still_fails() {
        let failure =
            |is_ongoing| [FailedUpload { at: at(10), is_ongoing, sentence: "no space".into() }];
        let is_healthy = |last: Option<LastHealthCheck>, is_ongoing| {
            with_uploads(last.as_ref(), &failure(is_ongoing)).unwrap().ok
        };
        assert!(!is_healthy(None, false));
        assert!(!is_healthy(Some(check(5, None)), false));
        assert!(is_healthy(Some(check(15, None)), false));
        assert!(!is_healthy(Some(check(15, None)), true));
        assert_eq!(with_uploads(None, &[]), None);
    }

    #[test]
    fn checks_are_daily_but_follow_a_failure_and_an_outage() {
        let is_due = |last: LastHealthCheck, failed_at: Option<i64>, now| {
            is_check_due(Some(&last), failed_at.map(at), at(now))
        };
        assert!(is_check_due(None, None, at(0)));
        assert!(!is_due(check(0, None), None, 86_399));
        assert!(is_due(check(0, None), None, 86_400));
        assert!(is_due(check(9, None), None, 0), "a check in the future says nothing");
        assert!(is_due(check(0, None), Some(5), 9));
        assert!(!is_due(check(6, None), Some(5), 9));
        assert!(!is_due(check(0, None), Some(50), 9));
        assert!(is_due(check(0, Some("reach")), None, 120));
        assert!(!is_due(check(0, Some("lifecycle")), None, 120));
    }
}

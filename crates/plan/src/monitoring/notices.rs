//! The texts of notifications about operations.
//!
//! A title is one line. The text names the object, its state now, and what the user can do. Reasons
//! are the public messages of errors, which may contain text of users and tools.

use crate::backups::damage::is_damaged;
use mainstay_model::{
    Error, ErrorCode,
    backup::{Backup, BackupStatus, Verification},
    group::{GroupBackup, GroupBackupStatus},
    notification::NotificationKind,
    restore::Restore,
    text::pluralize,
};
use mainstay_operations::OperationOutcome;

/// A notification without its ID, time and project.
#[derive(Debug, Clone, PartialEq)]
pub struct Draft {
    pub kind: NotificationKind,
    pub cluster: Option<String>,
    pub object_kind: &'static str,
    pub object: String,
    pub good: bool,
    pub title: String,
    pub text: String,
}

/// Returns the outcome to report, with a verb and the error for a failure. Cancelled and abandoned
/// operations need no notification.
fn notified_outcome<'a>(
    end: OperationOutcome<'a>,
) -> Option<Result<(), (&'static str, &'a Error)>> {
    match end {
        OperationOutcome::Succeeded => Some(Ok(())),
        OperationOutcome::Failed(e) => Some(Err(("failed", e))),
        OperationOutcome::Stuck(e) => Some(Err(("is stuck", e))),
        OperationOutcome::Cancelled | OperationOutcome::Abandoned => None,
    }
}

/// The notification for a backup, in its state after the operation.
pub fn backup_draft(backup: &Backup, end: OperationOutcome<'_>) -> Option<Draft> {
    let outcome = notified_outcome(end)?;
    let name = &backup.cluster_name;
    let good_copies = backup.copies.iter().filter(|c| c.is_good()).count();
    let copies = format!(
        "{good_copies} of {} stored and verified",
        pluralize(backup.copies.iter().filter(|c| !c.is_discarded()).count(), "copy")
    );
    let missing = || {
        backup.copies.iter().filter(|c| !c.is_good() && !c.is_discarded()).map(|c| {
            format!("\n{}: {}", c.storage_name, c.error.as_deref().unwrap_or("not stored"))
        })
    };
    let (kind, is_good, title, text) = match (outcome, backup.status) {
        (Ok(()), BackupStatus::Completed) if backup.verification == Verification::Suspicious => {
            let why = backup
                .checks
                .iter()
                .rev()
                .find(|c| !c.ok)
                .map(|c| c.detail.clone())
                .unwrap_or_default();
            let (title, until) = match is_damaged(backup) {
                true => ("the backup contains damaged data", ""),
                false if backup.is_incomplete() => ("the backup is incomplete", ""),
                false => ("the backup looks suspicious", " until a restore test passes"),
            };
            let text = format!(
                "Backup {} of {name}: {copies}, but it is not considered good{until}: {why}.",
                backup.id
            );
            (NotificationKind::BackupSucceeded, false, format!("{name}: {title}"), text)
        }
        (Ok(()), BackupStatus::Completed) => (
            NotificationKind::BackupSucceeded,
            true,
            format!("{name}: the backup is complete"),
            format!("Backup {} of {name}: {copies}.", backup.id),
        ),
        (Ok(()), BackupStatus::Partial) => {
            let text = format!(
                "Backup {} of {name}: {copies}. Missing copies:{}",
                backup.id,
                missing().collect::<String>()
            );
            (NotificationKind::BackupPartial, false, format!("{name}: the backup is partial"), text)
        }
        (outcome, _) => {
            let why = outcome
                .err()
                .map(|(_, e)| e.message.clone())
                .or(backup.error.clone())
                .unwrap_or_else(|| "no copy was stored".into());
            let text = format!("Backup {} of {name} failed: {why}", backup.id);
            (NotificationKind::BackupFailed, false, format!("{name}: the backup failed"), text)
        }
    };
    Some(about_backup(backup, kind, is_good, title, text))
}

/// Whether the backup of a group's member failed only because of the other members.
pub fn failed_because_of_group(end: OperationOutcome<'_>) -> bool {
    match end {
        OperationOutcome::Failed(e) | OperationOutcome::Stuck(e) => {
            matches!(
                e.code,
                ErrorCode::GroupIncomplete | ErrorCode::GroupBroken | ErrorCode::HoldLost
            )
        }
        _ => false,
    }
}

/// The notification for the backup of a group.
pub fn group_backup_draft(
    group: &str,
    id: &str,
    record: &GroupBackup,
    end: OperationOutcome<'_>,
) -> Option<Draft> {
    let outcome = notified_outcome(end)?;
    let missing_copies = record
        .error
        .as_deref()
        .filter(|_| outcome.is_ok() && record.status != GroupBackupStatus::Completed);
    let (kind, title, text) = match &outcome {
        Ok(()) if let Some(why) = missing_copies => {
            let text = format!(
                "The backup of group {group} can be restored, but some copies are missing: {why}"
            );
            (NotificationKind::BackupPartial, format!("{group}: the group backup is partial"), text)
        }
        Ok(()) => {
            let text = format!(
                "The backup of group {group} is complete: all members at the same point in time."
            );
            (
                NotificationKind::BackupSucceeded,
                format!("{group}: the group backup is complete"),
                text,
            )
        }
        Err((how, e)) => {
            let text =
                format!("The backup of group {group} {how} and cannot be used: {}", e.message);
            (NotificationKind::BackupFailed, format!("{group}: the group backup {how}"), text)
        }
    };
    Some(Draft {
        kind,
        cluster: None,
        object_kind: "group",
        object: id.into(),
        good: outcome.is_ok() && missing_copies.is_none(),
        title,
        text,
    })
}

fn about_backup(
    backup: &Backup,
    kind: NotificationKind,
    good: bool,
    title: String,
    text: String,
) -> Draft {
    Draft {
        kind,
        cluster: Some(backup.cluster_name.to_string()),
        object_kind: "backup",
        object: backup.id.to_string(),
        good,
        title,
        text,
    }
}

/// The notification for a verification that found damage.
pub fn verification_draft(backup: &Backup, end: OperationOutcome<'_>) -> Option<Draft> {
    let Err((_, e)) = notified_outcome(end)? else { return None };
    if e.kind != mainstay_model::ErrorKind::Integrity {
        return None;
    }
    let title = format!("{}: damaged backup found", backup.cluster_name);
    let text = format!(
        "Verifying backup {} of {} found damage: {}\nDamaged copies are no longer used; make a new backup.",
        backup.id, backup.cluster_name, e.message
    );
    Some(about_backup(backup, NotificationKind::BackupFailed, false, title, text))
}

/// The notification for a restore test that failed or could not run. A passed test has none.
pub fn restore_test_draft(backup: &Backup, end: OperationOutcome<'_>) -> Option<Draft> {
    let Err((_, e)) = notified_outcome(end)? else { return None };
    let name = &backup.cluster_name;
    let (title, consequence) = match e.kind {
        mainstay_model::ErrorKind::Integrity => (
            format!("{name}: the restore test failed"),
            "The backup cannot be restored and is no longer considered good. Mainstay is making a new backup now. No backup of this \
             cluster is deleted until a restore test passes.",
        ),
        _ => (
            format!("{name}: the restore test could not run"),
            "It is unknown whether the backup can be restored.",
        ),
    };
    Some(about_backup(
        backup,
        NotificationKind::DrillFailed,
        false,
        title,
        format!("Restore test of backup {} of {name}: {}\n{consequence}", backup.id, e.message),
    ))
}

/// The notification for a restore, or with `undo` for its undo.
pub fn restore(restore: &Restore, undo: bool, end: OperationOutcome<'_>) -> Option<Draft> {
    let name = &restore.target_name;
    let subject = match (undo, restore.in_place) {
        (true, _) => {
            format!(
                "Undoing the restore of {name} that started at {}",
                restore.started_at.format_utc()
            )
        }
        (false, true) => format!("The restore of backup {} into {name}", restore.backup),
        (false, false) => {
            format!("The restore of backup {} as the new cluster {name}", restore.backup)
        }
    };
    let short = if undo { "undoing the restore" } else { "the restore" };
    restore_draft(restore, short, &subject, end)
}

/// The notification for the creation of a cluster's copy. `until` is set if the copy was made from
/// reflinks of the source's present data, so that no backup was restored.
pub fn cluster_copy_draft(restore: &Restore, end: OperationOutcome<'_>) -> Option<Draft> {
    let origin = match restore.until {
        Some(_) => "the present data".into(),
        None => format!("backup {}", restore.backup),
    };
    let subject = format!("Creating the copy {} from {origin}", restore.target_name);
    restore_draft(restore, "creating the copy", &subject, end)
}

/// `short` names the operation in the title, and `subject` begins the text.
fn restore_draft(
    restore: &Restore,
    short: &str,
    subject: &str,
    end: OperationOutcome<'_>,
) -> Option<Draft> {
    let outcome = notified_outcome(end)?;
    let name = &restore.target_name;
    let (title, text) = match &outcome {
        Ok(()) => (
            format!("{name}: {short} succeeded"),
            format!("{subject} succeeded; {name} accepts clients."),
        ),
        Err((how, e)) => (
            format!("{name}: {short} {how}"),
            format!("{subject} {how}: {}{}", e.message, advice_after_failure(end)),
        ),
    };
    let cluster = Some(name.clone());
    let object = restore.id.to_string();
    Some(Draft {
        kind: NotificationKind::RestoreDone,
        cluster,
        object_kind: "restore",
        object,
        good: outcome.is_ok(),
        title,
        text,
    })
}

/// What to do after an operation that did not succeed.
fn advice_after_failure(end: OperationOutcome<'_>) -> &'static str {
    match end {
        OperationOutcome::Failed(_) => {
            "\nAll changes were rolled back; the data is as it was before."
        }
        OperationOutcome::Stuck(_) => {
            "\nIt needs attention: see `mainstay operation show`, then retry, skip or abandon it."
        }
        _ => "",
    }
}

/// The notification for other operations on a cluster, for example `promotion of shop-2` or
/// `resync`.
pub fn operation_draft(
    kind: NotificationKind,
    cluster: &str,
    id: &str,
    subject: &str,
    end: OperationOutcome<'_>,
) -> Option<Draft> {
    let outcome = notified_outcome(end)?;
    let (title, text) = match &outcome {
        Ok(()) => (
            format!("{cluster}: the {subject} succeeded"),
            format!("The {subject} of cluster {cluster} succeeded."),
        ),
        Err((how, e)) => (
            format!("{cluster}: the {subject} {how}"),
            format!(
                "The {subject} of cluster {cluster} {how}: {}{}",
                e.message,
                advice_after_failure(end)
            ),
        ),
    };
    Some(Draft {
        kind,
        cluster: Some(cluster.into()),
        object_kind: "cluster",
        object: id.into(),
        good: outcome.is_ok(),
        title,
        text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use {
        mainstay_model::BackupId, mainstay_model::StorageId, mainstay_model::Time,
        mainstay_model::backup::StoredCopy,
    };

    fn made(statuses: &[BackupStatus]) -> Backup {
        let copy = |s: &BackupStatus| StoredCopy {
            storage: StorageId::new(),
            storage_name: "far".into(),
            kind: "s3".into(),
            status: *s,
            snapshot: Some("s".into()),
            added_bytes: None,
            verified_at: Some(Time::default()),
            error: (*s == BackupStatus::Failed).then(|| "far\r\nis away".into()),
            tries: 0,
            tried_at: None,
            lock: None,
            expires_at: None,
            deleting_until: None,
            error_actions: vec![],
        };
        let text = serde_json::json!({
            "id": BackupId::new(), "project": mainstay_model::ProjectId::new(), "cluster": mainstay_model::ClusterId::new(),
            "cluster_name": "shop", "kind": "manual", "status": "running", "proof": "verified", "description": "", "engine": "memo",
            "engine_version": "1", "created_at": Time::default(), "finished_at": null, "expires_at": null, "pinned": false,
            "data_bytes": null, "facts": null, "checks": [], "drill": null, "error": null, "copies": [],
        });
        let mut b: Backup = serde_json::from_value(text).unwrap();
        b.copies = statuses.iter().map(copy).collect();
        let good = b.copies.iter().filter(|c| c.is_good()).count();
        b.status =
            if good == b.copies.len() { BackupStatus::Completed } else { BackupStatus::Partial };
        b
    }

    #[test]
    fn every_end_of_a_backup_has_its_kind() {
        use BackupStatus::{Completed, Failed};
        let e = Error::failed("x".into(), "no space");
        let of = |b: &Backup, end| backup_draft(b, end).map(|d| (d.kind, d.good));
        assert_eq!(
            of(&made(&[Completed]), OperationOutcome::Succeeded),
            Some((NotificationKind::BackupSucceeded, true))
        );
        assert_eq!(
            of(&made(&[Completed, Failed]), OperationOutcome::Succeeded),
            Some((NotificationKind::BackupPartial, false))
        );
        let doubtful = Backup { verification: Verification::Suspicious, ..made(&[Completed]) };
        assert_eq!(
            of(&doubtful, OperationOutcome::Succeeded),
            Some((NotificationKind::BackupSucceeded, false))
        );
        let none = Backup { status: Failed, ..made(&[Failed]) };
        for end in
            [OperationOutcome::Failed(&e), OperationOutcome::Stuck(&e), OperationOutcome::Succeeded]
        {
            assert_eq!(of(&none, end), Some((NotificationKind::BackupFailed, false)), "{end:?}");
        }
        assert_eq!(
            (of(&none, OperationOutcome::Cancelled), of(&none, OperationOutcome::Abandoned)),
            (None, None)
        );
        assert!(
            backup_draft(&made(&[Completed, Failed]), OperationOutcome::Succeeded)
                .unwrap()
                .text
                .contains("far: far\r\nis away")
        );
    }

    #[test]
    fn a_drill_that_could_not_be_done_is_not_one_that_failed() {
        let b = made(&[BackupStatus::Completed]);
        let bad = Error::integrity("rows differ");
        let away = Error::unavailable("x".into(), "no room");
        assert!(
            restore_test_draft(&b, OperationOutcome::Failed(&bad))
                .unwrap()
                .title
                .contains("failed")
        );
        assert!(
            restore_test_draft(&b, OperationOutcome::Failed(&away))
                .unwrap()
                .text
                .contains("unknown")
        );
        assert_eq!(restore_test_draft(&b, OperationOutcome::Succeeded), None);
        assert_eq!(verification_draft(&b, OperationOutcome::Failed(&away)), None);
        assert_eq!(
            verification_draft(&b, OperationOutcome::Failed(&bad)).unwrap().kind,
            NotificationKind::BackupFailed
        );
    }

    #[test]
    fn a_group_is_told_of_as_a_whole() {
        let e = Error::failed(ErrorCode::GroupIncomplete, "billing did not come");
        assert!(failed_because_of_group(OperationOutcome::Failed(&e)));
        assert!(!failed_because_of_group(OperationOutcome::Failed(&Error::failed(
            "x".into(),
            "y"
        ))));
        assert!(!failed_because_of_group(OperationOutcome::Succeeded));
        let whole = |status, error: Option<&str>| GroupBackup {
            id: mainstay_model::GroupBackupId::new(),
            project: mainstay_model::ProjectId::new(),
            group: mainstay_model::GroupId::new(),
            group_name: mainstay_model::Name::parse("suite").unwrap(),
            status,
            description: String::new(),
            created_at: mainstay_model::Time(0),
            finished_at: None,
            parts: vec![],
            round: 0,
            retention_days: None,
            retention: None,
            schedule: None,
            storages: vec![],
            copy_retention: Default::default(),
            is_consistent: true,
            error: error.map(Into::into),
        };
        let done = whole(GroupBackupStatus::Completed, None);
        let partial = whole(GroupBackupStatus::Partial, Some("shop: far: full"));
        let of = |end| group_backup_draft("suite", "gr_1", &done, end).map(|d| (d.kind, d.good));
        let lacking =
            group_backup_draft("suite", "gr_1", &partial, OperationOutcome::Succeeded).unwrap();
        assert!(lacking.kind == NotificationKind::BackupPartial);
        assert!(!lacking.good);
        assert!(lacking.text.contains("shop: far: full"));
        assert_eq!(
            of(OperationOutcome::Succeeded),
            Some((NotificationKind::BackupSucceeded, true))
        );
        assert_eq!(of(OperationOutcome::Failed(&e)), Some((NotificationKind::BackupFailed, false)));
        assert_eq!(of(OperationOutcome::Cancelled), None);
    }

    #[test]
    fn a_verb_says_what_stands() {
        let e = Error::failed("x".into(), "it broke");
        let of = |end| {
            operation_draft(
                NotificationKind::PromotionDone,
                "shop",
                "cl_1",
                "promotion of shop-2",
                end,
            )
            .map(|d| (d.good, d.text))
        };
        assert_eq!(
            of(OperationOutcome::Succeeded).unwrap(),
            (true, "The promotion of shop-2 of cluster shop succeeded.".into())
        );
        assert!(of(OperationOutcome::Failed(&e)).unwrap().1.contains("rolled back"));
        assert!(of(OperationOutcome::Stuck(&e)).unwrap().1.contains("needs attention"));
        assert_eq!(of(OperationOutcome::Cancelled), None);
    }
}

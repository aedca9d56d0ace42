//! A backup as the API shows it.

use crate::{
    plan::backups::damage,
    requests::{backups::retention::RetentionExplanation, text_fields::stored_text},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Action, ActionKind, Message, StorageId,
    assertion::with_marked_results,
    backup::{Backup, BackupKind},
    build::{plain_version, split_version},
};
use mainstay_operations::operation::CANCELLED;
use std::collections::BTreeMap;

pub fn backup(stored: Backup, retention: RetentionExplanation) -> dto::Backup {
    let data_as_of = stored.metadata.is_some().then(|| stored.data_as_of());
    let (error, error_actions, error_times) =
        stored_text(stored.error.as_deref(), &stored.error_actions);
    let undelete = [ActionKind::UndeleteBackup.target(&stored.id).short()];
    let keep_reason = Message::quoting(retention.keep_reason, &undelete).with_times();
    dto::Backup {
        shards: stored.shard_count(),
        id: stored.id.to_string(),
        cluster: stored.cluster_name.to_string(),
        cluster_id: stored.cluster.to_string(),
        kind: stored.kind.into(),
        method: method(stored.kind, &stored.copies),
        schedule: stored.schedule.as_ref().map(ToString::to_string),
        status: stored.status.into(),
        cancelled: stored.error.as_deref() == Some(CANCELLED),
        proof: stored.verification.into(),
        keep_reason: keep_reason.text,
        keep_reason_actions: keep_reason.actions,
        keep_reason_times: keep_reason.times,
        keep_rule: retention.keep_rule,
        deleting_until: retention.deleting_until,
        description: stored.description,
        created_at: stored.created_at,
        data_as_of,
        finished_at: stored.finished_at,
        expires_at: retention.expires_at,
        engine: stored.engine,
        engine_version: plain_version(&stored.engine_version).into(),
        engine_build: split_version(&stored.engine_version).1.map(Into::into),
        contents: stored.metadata.as_ref().and_then(|f| f.contents.clone()),
        left_out: stored.metadata.as_ref().and_then(damage::describe_missing_rows),
        position: stored.metadata.and_then(|f| f.stop).map(|p| p.text),
        data_bytes: stored.data_bytes,
        checks: with_marked_results(stored.checks),
        drill: stored.restore_test,
        pinned: stored.pinned,
        group_backup: stored.part_of.map(|g| g.to_string()),
        error,
        error_actions,
        error_times,
        copies: stored.copies.into_iter().map(|c| copy(c, &retention.copies, &undelete)).collect(),
    }
}

/// Converts a backup's copy in one storage. `undelete` is the action that a keep reason may quote.
fn copy(
    stored: mainstay_model::backup::StoredCopy,
    keep_reasons: &BTreeMap<StorageId, String>,
    undelete: &[Action],
) -> dto::BackupCopy {
    let (error, error_actions, error_times) =
        stored_text(stored.error.as_deref(), &stored.error_actions);
    let (keep_reason, keep_reason_actions, keep_reason_times) =
        stored_text(keep_reasons.get(&stored.storage).map(String::as_str), undelete);
    dto::BackupCopy {
        expires_at: stored.expires_at,
        deleting_until: stored.deleting_until,
        keep_reason,
        keep_reason_actions,
        keep_reason_times,
        storage: stored.storage_name,
        status: stored.status.into(),
        added_bytes: stored.added_bytes,
        verified_at: stored.verified_at,
        error,
        error_actions,
        error_times,
        snapshot: stored.snapshot,
        locked_until: stored.lock.as_ref().and_then(|l| l.until),
        lock_error: stored.lock.and_then(|l| l.error),
    }
}

/// Label with the trigger and the storage kinds. Everything that no user started is automated.
fn method(kind: BackupKind, copies: &[mainstay_model::backup::StoredCopy]) -> String {
    let trigger = match kind {
        BackupKind::Manual => "Manual",
        BackupKind::Scheduled
        | BackupKind::Promotion
        | BackupKind::Final
        | BackupKind::PreRestore => "Automated",
    };
    let storage_label = |kind: &str| match kind {
        "snapshot" => "snapshot",
        "borg" => "remote (Borg)",
        "sftp" => "remote (SFTP)",
        "s3" => "external (S3)",
        _ => "local",
    };
    let mut places: Vec<&str> = vec![];
    for place in copies.iter().map(|c| storage_label(&c.kind)) {
        if !places.contains(&place) {
            places.push(place);
        }
    }
    format!("{trigger} {}", places.join(", "))
}

//! Converts objects to their format in responses.
//!
//! A message becomes three fields: its text `x`, the commands that it suggests in `x_actions`, and
//! the times that it mentions in `x_times`.

mod message;

use mainstay_api_types as dto;
use mainstay_control::{
    plan::{
        backups::{damage, suspicious},
        storages::location,
    },
    requests::{
        backups::{groups::GroupView, retention::RetentionExplanation},
        restores::PlannedRestore,
    },
    services::backups::group_backups::GroupBackupView,
};
use mainstay_drivers::storage::{DiscoveredBackup, DiscoveredRepository, StorageLocation};
use mainstay_model::{
    Action, ActionKind, AuditEntry, BackupId, Error, Message, StorageId,
    assertion::with_marked_results,
    backup::{Backup, BackupKind},
    build::{plain_version, split_version},
    group::MemberBackup,
    project::Project,
    restore::Restore,
};
use mainstay_operations::{ExecutionStatus, OperationView, operation::CANCELLED};
use mainstay_store::storages::StorageRow;
pub use message::*;
use std::collections::BTreeMap;

pub fn group(view: GroupView) -> dto::Group {
    dto::Group {
        id: view.group.id.to_string(),
        name: view.group.name.to_string(),
        members: view.members.iter().map(|m| m.name.to_string()).collect(),
        size: view.group.members.len() as u64,
        created_at: view.group.created_at,
        last_backup: view.newest.map(group_backup),
    }
}

pub fn group_backup(view: GroupBackupView) -> dto::GroupBackup {
    let restorable = view.is_restorable();
    let part = |(part, found): (MemberBackup, Option<Backup>)| dto::GroupPart {
        cluster: part.cluster_name,
        backup_id: part.backup.to_string(),
        backup: found.map(|b| {
            let retention = RetentionExplanation::of_backup_alone(&b);
            backup(b, retention)
        }),
    };
    dto::GroupBackup {
        id: view.whole.id.to_string(),
        group: view.whole.group_name.to_string(),
        status: view.whole.status.into(),
        cancelled: view.whole.error.as_deref() == Some(CANCELLED),
        restorable,
        description: view.whole.description,
        schedule: view.whole.schedule.map(|s| s.to_string()),
        pinned: view.parts.iter().all(|(_, b)| b.as_ref().is_some_and(|b| b.pinned)),
        created_at: view.whole.created_at,
        finished_at: view.whole.finished_at,
        parts: view.parts.into_iter().map(part).collect(),
        error: view.whole.error,
    }
}

pub fn restore(record: Restore) -> dto::Restore {
    let (error, error_actions, error_times) =
        stored_text(record.error.as_deref(), &record.error_actions);
    dto::Restore {
        id: record.id.to_string(),
        backup: record.backup.to_string(),
        target_cluster: record.target_name,
        status: record.status.into(),
        cancelled: record.error.as_deref() == Some(CANCELLED),
        started_at: record.started_at,
        finished_at: record.finished_at,
        previous_data_until: record.previous_until,
        safety_backup: record.safety_backup.map(|b| b.to_string()),
        until: record.until,
        error,
        error_actions,
        error_times,
        differences: record.differences,
        undoes: record.undoes.map(|id| id.to_string()),
    }
}

pub fn plan(planned: PlannedRestore) -> dto::RestorePlan {
    let plan = planned.plan;
    let action = serde_json::to_value(plan.action)
        .ok()
        .and_then(|v| v.as_str().map(String::from))
        .unwrap_or_default();
    let (warnings, warning_messages) = text_list(plan.warnings);
    let (notes, note_messages) = text_list(plan.notes);
    dto::RestorePlan {
        hash: planned.hash,
        backup: plan.backup.to_string(),
        storage: plan.storage_name,
        target: plan.target,
        action,
        engine: plan.engine,
        engine_version: plain_version(&plan.engine_version).into(),
        loses: plan.loses,
        steps: plan.steps,
        recovery_point: plan.recovery_point,
        position: plan.position.map(|p| p.text),
        until: plan.until,
        earliest: plan.window.map(|w| w.from),
        latest: plan.window.map(|w| w.to),
        gaps: plan.gaps.into_iter().map(gap).collect(),
        space_needed_bytes: plan.space_needed_bytes,
        expected_outage_seconds: plan.expected_outage_seconds,
        warnings,
        warning_messages,
        notes,
        note_messages,
    }
}

/// The answer to a dry run, without steps and numbers.
pub fn dry_run_plan(kind: &str, summary: Vec<Message>, warnings: Vec<Message>) -> dto::Plan {
    let (summary, summary_messages) = text_list(summary);
    let (warnings, warning_messages) = text_list(warnings);
    dto::Plan {
        kind: kind.into(),
        summary,
        summary_messages,
        steps: vec![],
        warnings,
        warning_messages,
        numbers: BTreeMap::new(),
        new_cluster: None,
    }
}

pub fn storage(row: &StorageRow) -> dto::Storage {
    // A location written by a newer version may be unreadable.
    let location = location::location_of(row).map_or_else(|_| "unknown".into(), |p| location(&p));
    dto::Storage {
        covered_clusters: None,
        id: row.id.to_string(),
        name: row.name.to_string(),
        kind: row.kind.clone(),
        region: row.region.clone(),
        location,
        offsite: location::is_offsite(row),
        created_at: row.created_at,
        edition: row.edition,
        rekeyed: row.followed_by.is_some(),
        bandwidth: row.limits.bandwidth,
        parallel: row.limits.parallel,
        read_budget: row.limits.read_budget,
        last_check: row.last_check.clone(),
        as_of: location::as_of(row),
        traffic: None,
        reads: None,
    }
}

/// Location of the storage in the notation of restic and borg, without secrets.
fn location(place: &StorageLocation) -> String {
    match place {
        StorageLocation::Local { path } | StorageLocation::Reflink { path } => {
            path.display().to_string()
        }
        StorageLocation::S3(p) if p.prefix.is_empty() => format!("s3:{}/{}", p.endpoint, p.bucket),
        StorageLocation::S3(p) => format!("s3:{}/{}/{}", p.endpoint, p.bucket, p.prefix),
        StorageLocation::Sftp(p) => format!("sftp://{}@{}:{}/{}", p.user, p.host, p.port, p.path),
        StorageLocation::Borg(p) => p.repository.clone(),
    }
}

/// Converts a repository that a search of a storage has found. Its backups are listed newest first,
/// and the engine is that of the newest readable one.
pub fn found(repository: DiscoveredRepository) -> dto::FoundRepositoryView {
    let newest = repository.backups.iter().rev().find(|b| b.error.is_none());
    let mut doubts = suspicious::find_suspicious(&repository.backups);
    let word =
        serde_json::to_value(repository.holds).ok().and_then(|v| v.as_str().map(String::from));
    dto::FoundRepositoryView {
        holds: word.unwrap_or_default(),
        cluster: Some(repository.name).filter(|n| !n.is_empty()),
        cluster_id: repository.cluster.to_string(),
        project_id: repository.project.to_string(),
        edition: repository.edition,
        engine: newest.map(|b| b.facts.engine.clone()),
        engine_version: newest.map(|b| b.facts.engine_version.clone()),
        opens: repository.opens,
        unchecked: repository.unchecked,
        error: repository.error,
        wal_until: repository.wal_parts.iter().map(|part| part.until).max(),
        backups: repository
            .backups
            .into_iter()
            .rev()
            .map(|b| found_backup(b, &mut doubts))
            .collect(),
        storage: None,
    }
}

/// Converts a backup, and takes the reason why it is suspicious, if any, out of `doubts`.
fn found_backup(
    discovered: DiscoveredBackup,
    doubts: &mut BTreeMap<BackupId, String>,
) -> dto::FoundBackup {
    dto::FoundBackup {
        doubt: doubts.remove(&discovered.backup),
        id: discovered.backup.to_string(),
        kind: discovered.kind,
        description: discovered.description,
        created_at: discovered.created_at,
        engine_version: discovered.facts.engine_version,
        data_bytes: discovered.data_bytes,
        snapshot: discovered.snapshot,
        error: discovered.error,
        unchecked: discovered.unchecked,
    }
}

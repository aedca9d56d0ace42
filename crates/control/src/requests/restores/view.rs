//! Converts restores, their plans and the repositories that a search has found to replies.

use crate::{
    plan::backups::suspicious,
    requests::{
        backups::pitr::gap,
        restores::planning::PlannedRestore,
        text_fields::{stored_text, text_list},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::storage::{DiscoveredBackup, DiscoveredRepository};
use mainstay_model::{BackupId, build::plain_version, restore::Restore};
use mainstay_operations::operation::CANCELLED;
use std::collections::BTreeMap;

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

//! Converts objects to their format in responses.

mod cluster;
mod message;

pub use cluster::*;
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
    backup::{Backup, BackupKind},
    build::{plain_version, split_version},
    group::MemberBackup,
    project::Project,
    restore::Restore,
};
use mainstay_operations::{ExecutionStatus, OperationView, operation::CANCELLED};
use mainstay_store::{storages::StorageRow, tokens::TokenRow};
pub use message::*;
use std::collections::BTreeMap;

pub fn backup(b: Backup, why: RetentionExplanation) -> dto::Backup {
    let data_as_of = b.metadata.is_some().then(|| b.data_as_of());
    let (error, error_actions, error_times) = stored_text(b.error.as_deref(), &b.error_actions);
    let undelete = [ActionKind::UndeleteBackup.target(&b.id).short()];
    let keep_reason = Message::quoting(why.keep_reason, &undelete).with_times();
    dto::Backup {
        shards: b.shard_count(),
        id: b.id.to_string(),
        cluster: b.cluster_name.to_string(),
        cluster_id: b.cluster.to_string(),
        kind: b.kind.into(),
        method: method(b.kind, &b.copies),
        schedule: b.schedule.as_ref().map(ToString::to_string),
        status: b.status.into(),
        cancelled: b.error.as_deref() == Some(CANCELLED),
        proof: b.verification.into(),
        keep_reason: keep_reason.text,
        keep_reason_actions: keep_reason.actions,
        keep_reason_times: keep_reason.times,
        keep_rule: why.keep_rule,
        deleting_until: why.deleting_until,
        description: b.description,
        created_at: b.created_at,
        data_as_of,
        finished_at: b.finished_at,
        expires_at: why.expires_at,
        engine: b.engine,
        engine_version: plain_version(&b.engine_version).into(),
        engine_build: split_version(&b.engine_version).1.map(Into::into),
        contents: b.metadata.as_ref().and_then(|f| f.contents.clone()),
        left_out: b.metadata.as_ref().and_then(damage::left_out),
        position: b.metadata.and_then(|f| f.stop).map(|p| p.text),
        data_bytes: b.data_bytes,
        checks: b.checks,
        drill: b.restore_test,
        pinned: b.pinned,
        group_backup: b.part_of.map(|g| g.to_string()),
        error,
        error_actions,
        error_times,
        copies: b.copies.into_iter().map(|c| copy(c, &why.copies, &undelete)).collect(),
    }
}

fn copy(
    c: mainstay_model::backup::StoredCopy,
    why: &BTreeMap<StorageId, String>,
    undelete: &[Action],
) -> dto::BackupCopy {
    let (error, error_actions, error_times) = stored_text(c.error.as_deref(), &c.error_actions);
    let (keep_reason, keep_reason_actions, keep_reason_times) =
        stored_text(why.get(&c.storage).map(String::as_str), undelete);
    dto::BackupCopy {
        expires_at: c.expires_at,
        deleting_until: c.deleting_until,
        keep_reason,
        keep_reason_actions,
        keep_reason_times,
        storage: c.storage_name,
        status: c.status.into(),
        added_bytes: c.added_bytes,
        verified_at: c.verified_at,
        error,
        error_actions,
        error_times,
        snapshot: c.snapshot,
        locked_until: c.lock.as_ref().and_then(|l| l.until),
        lock_error: c.lock.and_then(|l| l.error),
    }
}

/// Label with the trigger and the storage kinds. Everything that no user started is automated.
fn method(kind: BackupKind, copies: &[mainstay_model::backup::StoredCopy]) -> String {
    let by = match kind {
        BackupKind::Manual => "Manual",
        BackupKind::Scheduled
        | BackupKind::Promotion
        | BackupKind::Final
        | BackupKind::PreRestore => "Automated",
    };
    let into = |kind: &str| match kind {
        "snapshot" => "snapshot",
        "borg" => "remote (Borg)",
        "sftp" => "remote (SFTP)",
        "s3" => "external (S3)",
        _ => "local",
    };
    let mut places: Vec<&str> = vec![];
    for place in copies.iter().map(|c| into(&c.kind)) {
        if !places.contains(&place) {
            places.push(place);
        }
    }
    format!("{by} {}", places.join(", "))
}

pub fn group(g: GroupView) -> dto::Group {
    dto::Group {
        id: g.group.id.to_string(),
        name: g.group.name.to_string(),
        members: g.members.iter().map(|m| m.name.to_string()).collect(),
        size: g.group.members.len() as u64,
        created_at: g.group.created_at,
        last_backup: g.newest.map(group_backup),
    }
}

pub fn group_backup(v: GroupBackupView) -> dto::GroupBackup {
    let restorable = v.is_restorable();
    let part = |(part, found): (MemberBackup, Option<Backup>)| dto::GroupPart {
        cluster: part.cluster_name,
        backup_id: part.backup.to_string(),
        backup: found.map(|b| {
            let why = RetentionExplanation::alone(&b);
            backup(b, why)
        }),
    };
    dto::GroupBackup {
        id: v.whole.id.to_string(),
        group: v.whole.group_name.to_string(),
        status: v.whole.status.into(),
        cancelled: v.whole.error.as_deref() == Some(CANCELLED),
        restorable,
        description: v.whole.description,
        schedule: v.whole.schedule.map(|s| s.to_string()),
        pinned: v.parts.iter().all(|(_, b)| b.as_ref().is_some_and(|b| b.pinned)),
        created_at: v.whole.created_at,
        finished_at: v.whole.finished_at,
        parts: v.parts.into_iter().map(part).collect(),
        error: v.whole.error,
    }
}

pub fn restore(r: Restore) -> dto::Restore {
    let (error, error_actions, error_times) = stored_text(r.error.as_deref(), &r.error_actions);
    dto::Restore {
        id: r.id.to_string(),
        backup: r.backup.to_string(),
        target_cluster: r.target_name,
        status: r.status.into(),
        cancelled: r.error.as_deref() == Some(CANCELLED),
        started_at: r.started_at,
        finished_at: r.finished_at,
        previous_data_until: r.previous_until,
        safety_backup: r.safety_backup.map(|b| b.to_string()),
        until: r.until,
        error,
        error_actions,
        error_times,
        differences: r.differences,
        undoes: r.undoes.map(|id| id.to_string()),
    }
}

pub fn plan(p: PlannedRestore) -> dto::RestorePlan {
    let action = serde_json::to_value(p.plan.action)
        .ok()
        .and_then(|v| v.as_str().map(String::from))
        .unwrap_or_default();
    let (warnings, warning_messages) = text_list(p.plan.warnings);
    let (notes, note_messages) = text_list(p.plan.notes);
    dto::RestorePlan {
        hash: p.hash,
        backup: p.plan.backup.to_string(),
        storage: p.plan.storage_name,
        target: p.plan.target,
        action,
        engine: p.plan.engine,
        engine_version: plain_version(&p.plan.engine_version).into(),
        loses: p.plan.loses,
        steps: p.plan.steps,
        recovery_point: p.plan.recovery_point,
        position: p.plan.position.map(|p| p.text),
        until: p.plan.until,
        earliest: p.plan.window.map(|w| w.from),
        latest: p.plan.window.map(|w| w.to),
        gaps: p.plan.gaps.into_iter().map(gap).collect(),
        space_needed_bytes: p.plan.space_needed_bytes,
        expected_outage_seconds: p.plan.expected_outage_seconds,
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
    }
}

pub fn operation(v: OperationView) -> dto::Operation {
    let (failure, failure_actions, failure_times) = optional_text(v.failure_message());
    // A migration's progress advises its cutover.
    let mut advised = v.actions();
    advised.extend(v.cluster.iter().map(|cluster| ActionKind::CutOver.on(cluster)));
    let Message { text: sentence, actions, times } =
        Message::quoting(v.sentence, &advised).with_times();
    dto::Operation {
        failure,
        failure_actions,
        failure_times,
        id: v.id.to_string(),
        kind: v.kind,
        cluster: v.cluster,
        status: status(v.status).into(),
        step: v.step,
        percent: v.percent,
        sentence,
        actions,
        times,
        cutover: serde_json::from_value(v.facts).ok(),
        requested_by: v.requested_by,
        created_at: v.created_at,
        finished_at: v.finished_at,
        error: v.error.map(operation_error),
        steps: v.steps.into_iter().map(step).collect(),
        parent: v.parent.map(|p| p.to_string()),
        output: v.output,
        point_of_no_return_passed: v.point_of_no_return_passed,
        object: None,
        remedies: vec![],
    }
}

fn operation_error(e: Error) -> dto::OperationError {
    let Message { text: message, actions, times } = Message::from(&e).with_times();
    dto::OperationError { code: e.code.to_string(), message, actions, times, kind: e.kind.into() }
}

fn step(s: mainstay_operations::StepView) -> dto::Step {
    let status = serde_json::to_value(s.status)
        .ok()
        .and_then(|v| v.as_str().map(String::from))
        .unwrap_or_default();
    let (error, error_actions, error_times) = optional_text(s.error);
    dto::Step {
        name: s.name,
        title: s.title,
        status,
        started_at: s.started_at,
        finished_at: s.finished_at,
        error,
        error_actions,
        error_times,
    }
}

fn status(s: ExecutionStatus) -> dto::OperationStatus {
    match s {
        ExecutionStatus::Queued => dto::OperationStatus::Queued,
        ExecutionStatus::Running => dto::OperationStatus::Running,
        ExecutionStatus::RollingBack => dto::OperationStatus::Unwinding,
        ExecutionStatus::Succeeded => dto::OperationStatus::Succeeded,
        ExecutionStatus::Failed => dto::OperationStatus::Failed,
        ExecutionStatus::Stuck => dto::OperationStatus::Stuck,
        ExecutionStatus::Cancelled => dto::OperationStatus::Cancelled,
    }
}

pub fn storage(row: &StorageRow) -> dto::Storage {
    // A location written by a newer version may be unreadable.
    let location = location::place_of(row).map_or_else(|_| "unknown".into(), |p| location(&p));
    dto::Storage {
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

pub fn token(row: TokenRow, projects: &[Project]) -> dto::Token {
    dto::Token {
        id: row.id.to_string(),
        name: row.name,
        role: row.role.into(),
        copies: row.copies.map(|scope| dto::CopyLimits {
            cluster: scope.source_name,
            script: scope.script,
            allow_no_changes: scope.allow_no_changes,
            prefix: Some(scope.prefix),
            plan: scope.plan,
            latest: scope.latest,
            max_expires: Some(mainstay_model::amount::format_duration(
                scope.lifetime_seconds.unsigned_abs() * 1000,
            )),
            max_copies: Some(scope.max_copies),
        }),
        project_name: projects
            .iter()
            .find(|p| Some(&p.id) == row.project.as_ref())
            .map(|p| p.name.to_string()),
        project: row.project.map(|p| p.to_string()),
        administrator: row.is_administrator,
        created_at: row.created_at,
        expires_at: row.expires_at,
        last_used_at: row.last_used_at,
        revoked_at: row.revoked_at,
    }
}

pub fn project(p: Project, recovery_key_exported: bool) -> dto::Project {
    dto::Project {
        id: p.id.to_string(),
        name: p.name.to_string(),
        created_at: p.created_at,
        recovery_key_exported,
    }
}

pub fn audit(e: AuditEntry) -> dto::AuditEntry {
    dto::AuditEntry {
        id: e.id.to_string(),
        at: e.at,
        actor: e.actor,
        action: e.action,
        project: e.project.map(|p| p.to_string()),
        object_kind: e.object_kind,
        object_id: e.object_id,
        object_name: e.object_name,
        result: e.result.as_str().into(),
        from: e.from,
        detail: in_words(&e.detail),
        detail_parts: detail_parts(&e.detail),
        changes: e.detail["asked"]
            .as_object()
            .map(|asked| asked.clone().into_iter().collect())
            .unwrap_or_default(),
    }
}

/// The details of an audit log entry as text, such as `operation op_…; asked {"replicas":1}`.
fn in_words(detail: &serde_json::Value) -> String {
    let Some(parts) = detail.as_object() else { return String::new() };
    let part = |(name, value): (&String, &serde_json::Value)| match (name.as_str(), value.as_str())
    {
        // The name of the object already says this.
        ("code" | "cluster", _) => None,
        ("message", Some(text)) => Some(text.to_string()),
        (_, Some(text)) => Some(format!("{name} {text}")),
        (_, None) => Some(format!("{name} {value}")),
    };
    // The error message comes first, as it is most important.
    let (messages, others): (Vec<_>, Vec<_>) =
        parts.iter().partition(|(name, _)| *name == "message");
    messages.into_iter().chain(others).filter_map(part).collect::<Vec<_>>().join("; ")
}

/// The parts that [`in_words`] joins, by name.
fn detail_parts(detail: &serde_json::Value) -> BTreeMap<String, serde_json::Value> {
    let parts = detail.as_object().into_iter().flatten();
    let shown = parts.filter(|(name, _)| !matches!(name.as_str(), "code" | "cluster"));
    shown.map(|(name, value)| (name.clone(), value.clone())).collect()
}

pub fn found(r: DiscoveredRepository) -> dto::FoundRepositoryView {
    let newest = r.backups.iter().rev().find(|b| b.error.is_none());
    let mut doubts = suspicious::doubts(&r.backups);
    let word = serde_json::to_value(r.holds).ok().and_then(|v| v.as_str().map(String::from));
    dto::FoundRepositoryView {
        holds: word.unwrap_or_default(),
        cluster: Some(r.name).filter(|n| !n.is_empty()),
        cluster_id: r.cluster.to_string(),
        project_id: r.project.to_string(),
        edition: r.edition,
        engine: newest.map(|b| b.facts.engine.clone()),
        engine_version: newest.map(|b| b.facts.engine_version.clone()),
        opens: r.opens,
        unchecked: r.unchecked,
        error: r.error,
        wal_until: r.wal_parts.iter().map(|part| part.until).max(),
        backups: r.backups.into_iter().rev().map(|b| found_backup(b, &mut doubts)).collect(),
        storage: None,
    }
}

fn found_backup(b: DiscoveredBackup, doubts: &mut BTreeMap<BackupId, String>) -> dto::FoundBackup {
    dto::FoundBackup {
        doubt: doubts.remove(&b.backup),
        id: b.backup.to_string(),
        kind: b.kind,
        description: b.description,
        created_at: b.created_at,
        engine_version: b.facts.engine_version,
        data_bytes: b.data_bytes,
        snapshot: b.snapshot,
        error: b.error,
        unchecked: b.unchecked,
    }
}

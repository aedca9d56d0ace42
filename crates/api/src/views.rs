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

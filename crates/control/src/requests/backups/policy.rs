//! The backup policy of a cluster, and what a change of it deletes.

use crate::{
    app::require_confirmation,
    requests::{
        backups::retention,
        call::{Call, Plan, Preview, Reply, etag},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, Message, Result, cluster::Cluster, retention::BackupPolicy, text::pluralize,
};

pub async fn show_backup_policy(call: Call, id: String) -> Result<Reply> {
    let cluster = call.cluster(&id).await?;
    reply(&cluster, &retention::policy(&call.app, &cluster.id).await?)
}

/// Replaces the backup policy. It needs a confirmation only if the new policy deletes something.
pub async fn set_backup_policy(
    call: Call,
    id: String,
    request: dto::SetBackupPolicy,
) -> Result<Plan> {
    let cluster = call.cluster(&id).await?;
    let current = retention::policy(&call.app, &cluster.id).await?;
    call.require_unchanged(&[&policy_etag(&current)])?;
    let policy = BackupPolicy {
        manual_keep_last: request.manual_keep_last,
        manual_limit: request.manual_limit,
        min_keep: request.min_keep.unwrap_or(BackupPolicy::default().min_keep),
        from: request.from,
    };
    validate_policy(&policy)?;
    let deletions = retention::preview(&call.app, &cluster.id, &policy).await?;
    let preview = preview_deletions(&format!("with this policy for {}", cluster.name), &deletions);
    Ok(Plan::new(preview, async move {
        if !deletions.is_empty() {
            require_confirmation(request.confirm.as_deref(), cluster.name.as_str())?;
        }
        retention::set_policy(&call.app, &cluster, &policy).await?;
        reply(&cluster, &policy)
    }))
}

/// Marks everything for deletion that the policy no longer keeps, even above the deletion limit.
pub async fn apply_backup_policy(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let cluster = call.cluster(&id).await?;
    let preview = call.preview(async {
        let deletions = retention::preview_current_policy(&call.app, &cluster.id).await?;
        Ok(preview_deletions(&format!("in cluster {}", cluster.name), &deletions))
    });
    let preview = preview.await?;
    Ok(Plan::new(preview, async move {
        require_confirmation(request.confirm.as_deref(), cluster.name.as_str())?;
        let marked = retention::apply(&call.app, &cluster).await?;
        Ok(dto::AnnouncedDeletions {
            cluster: cluster.name.to_string(),
            backups: marked.backups as u64,
            copies: marked.copies as u64,
        })
    }))
}

fn validate_policy(policy: &BackupPolicy) -> Result<()> {
    let range = 1..=1000;
    if policy.manual_keep_last.is_some_and(|n| !range.contains(&n)) {
        return Err(Error::invalid(
            "manual_keep_last",
            "the number of manual backups to keep must be 1 to 1000, or empty",
        ));
    }
    if !range.contains(&policy.min_keep) {
        return Err(Error::invalid(
            "min_keep",
            "the number of backups that are always kept must be 1 to 1000",
        ));
    }
    Ok(())
}

fn reply(cluster: &Cluster, policy: &BackupPolicy) -> Result<Reply> {
    let view = dto::BackupPolicy {
        cluster: cluster.name.to_string(),
        manual_keep_last: policy.manual_keep_last,
        manual_limit: policy.manual_limit,
        min_keep: policy.min_keep,
        from: policy.from.into(),
    };
    Reply::tagged(policy_etag(policy), view)
}

fn policy_etag(policy: &BackupPolicy) -> String {
    etag(&(policy.manual_keep_last, policy.manual_limit, policy.min_keep, policy.from))
}

/// Lists the backups and copies that would be deleted. `opening` begins the first sentence.
fn preview_deletions(opening: &str, deletions: &retention::Preview) -> Preview {
    let good = deletions.deletes.iter().filter(|(backup, _)| backup.is_good()).count();
    let of_others = match deletions.copies.len() {
        0 => String::new(),
        n => format!(", and {} of other backups", pluralize(n, "copy")),
    };
    let summary = format!(
        "{opening}, {} will be deleted, including {good} of {} good ones{of_others}",
        pluralize(deletions.deletes.len(), "backup"),
        deletions.of
    );
    let backups = deletions.deletes.iter().map(|(backup, why)| {
        format!("backup {} of {} will be deleted: {why}", backup.id, backup.created_at)
    });
    let copies = deletions.copies.iter().map(|(backup, copy)| {
        let expiry = copy.expires_at.map(|t| format!(" {t}")).unwrap_or_default();
        format!(
            "the copy of backup {} in storage {} will be deleted: its retention there \
             ended{expiry}; other copies are kept",
            backup.id, copy.storage_name
        )
    });
    let undelete = ActionKind::UndeleteBackup.action().short();
    let undo_hint = (!deletions.is_empty()).then(|| {
        Message::new(
            format!("you can cancel a deletion within 72 hours with {undelete}"),
            [undelete],
        )
    });
    Preview::new(summary)
        .kind("backup_policy")
        .also_all(backups)
        .also_all(copies)
        .also_all(undo_hint)
}

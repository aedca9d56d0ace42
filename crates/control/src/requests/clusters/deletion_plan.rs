//! The route that deletes a cluster, with its preview and its warnings.

use crate::{
    App,
    ops::{
        clusters::delete::cluster::DeleteCluster,
        hosts::with_machines::{Machines, WithMachines},
    },
    requests::{
        call::{Call, Plan, Preview, Reply},
        clusters::{
            copy_tokens,
            deletion::{self, Deletion},
            impact,
        },
        hosts::destruction,
        restores::recycle_bin,
    },
    services::hosts::engines,
};
use mainstay_api_types as dto;
use mainstay_model::{ActionKind, Error, Message, Result, cluster::Cluster, text::pluralize};

/// Deletes a cluster. With `request.now`, it instead purges a cluster that is in the recycle bin.
pub async fn delete_cluster(call: Call, id: String, request: dto::DeleteCluster) -> Result<Plan> {
    if call.actor.copy_scope.is_some() {
        return copy_tokens::delete_own(call, id, request).await;
    }
    if request.now && request.destroy {
        let list = ActionKind::ShowMachines.action();
        let message = format!("a cluster in the recycle bin has no machines; see {list}");
        return Err(Error::invalid("destroy", message).with_action(list));
    }
    if request.now {
        return recycle_bin::purge_cluster(call, id, request).await;
    }
    let cluster = call.unchanged_cluster(&id).await?;
    let machines = match request.destroy {
        true => Some(destruction::plan_with_cluster(&call.app, &call.actor, &cluster).await?),
        false => None,
    };
    let dto::DeleteCluster { skip_final_backup, delete_backups, keep_backups, confirm, .. } =
        request;
    let deletion = Deletion { skip_final_backup, delete_backups, keep_backups, machines, confirm };
    let warnings = deletion_warnings(&call.app, &cluster, &deletion).await?;
    let preview = call.preview(preview_deletion(&call.app, &cluster, &deletion, &warnings)).await?;
    Ok(Plan::new(preview, async move {
        let operation = deletion::delete(&call.app, &call.actor, &cluster, deletion).await?;
        Ok(Reply::started(operation).warn(warnings))
    }))
}

/// Warns about the final backup, the groups that lose a member, and the rented machines that stay.
async fn deletion_warnings(
    app: &App,
    cluster: &Cluster,
    deletion: &Deletion,
) -> Result<Vec<Message>> {
    let note =
        engines::backup_note(app, &cluster.engine).await?.filter(|_| !deletion.skip_final_backup);
    let backup_warning =
        note.map(|note| format!("the final backup will be made of the running cluster. {note}"));
    let groups = impact::broken_group_warnings(app, cluster).await?;
    let machine_warnings = match &deletion.machines {
        Some(Machines { destroyed, kept }) if destroyed.is_empty() && kept.is_empty() => {
            vec![Message::from(format!(
                "no machine will be destroyed, as no node of {} is on one that Mainstay rents",
                cluster.name
            ))]
        }
        Some(machines) => machines.kept.iter().map(Message::from).collect(),
        None => deletion::idle_machine_warnings(app, cluster).await?,
    };
    Ok(backup_warning
        .into_iter()
        .chain(groups)
        .map(Message::from)
        .chain(machine_warnings)
        .collect())
}

/// An attached cluster, which Mainstay only backs up, gets a shorter preview.
async fn preview_deletion(
    app: &App,
    cluster: &Cluster,
    deletion: &Deletion,
    warnings: &[Message],
) -> Result<Preview> {
    let restorable = impact::count_restorable_backups(app, &cluster.id).await?;
    let final_backups = u64::from(!deletion.skip_final_backup);
    let (remaining, removed) = if deletion.delete_backups {
        (final_backups, restorable)
    } else {
        (restorable + final_backups, 0)
    };
    let mut skipped_steps = vec![];
    skipped_steps.extend(deletion.skip_final_backup.then_some("final_backup"));
    skipped_steps.extend((!deletion.delete_backups).then_some("remove_backups"));
    let outcome = if cluster.setup.attached {
        "will no longer be backed up; it will keep running"
    } else {
        "and all its nodes will be deleted"
    };
    let summary = format!("cluster {} {outcome}", cluster.name);
    let destroyed = deletion.machines.as_ref().map(destruction::summary).unwrap_or_default();
    let preview = match destroyed.is_empty() {
        true => Preview::of::<DeleteCluster>(summary),
        false => Preview::of::<WithMachines<DeleteCluster>>(summary),
    };
    let preview = preview
        .also_all(destroyed)
        .without(&skipped_steps)
        .number("backups_left", Some(remaining))
        .number("backups_removed", Some(removed))
        .locking(cluster.id.as_str());
    if cluster.setup.attached {
        return Ok(preview.warn(impact::broken_group_warnings(app, cluster).await?));
    }
    let closed_count = impact::count_endpoint_sessions(app, &cluster.id, false).await;
    Ok(preview
        .warn(warnings.to_vec())
        .also(describe_final_backup(deletion))
        .also(describe_remaining_backups(app, deletion, remaining, removed))
        .number("connections_cut", closed_count))
}

fn describe_final_backup(deletion: &Deletion) -> &'static str {
    if deletion.skip_final_backup {
        "no final backup will be made"
    } else {
        "clients will be disconnected, and a final backup will be made and verified; if that \
         fails, nothing is deleted and clients can connect again"
    }
}

fn describe_remaining_backups(
    app: &App,
    deletion: &Deletion,
    remaining: u64,
    removed: u64,
) -> Message {
    let days = app.options.final_backup_days;
    let deleted_clause = if removed > 0 {
        format!("{} will be deleted; ", pluralize(removed, "backup"))
    } else {
        String::new()
    };
    let undelete = ActionKind::UndeleteCluster.action().short();
    let sentence = match remaining {
        0 => format!("{deleted_clause}no backup will be left to restore the cluster from"),
        _ if deletion.skip_final_backup && deletion.keep_backups => {
            format!(
                "{} will be kept until a user deletes them; {undelete} restores the cluster",
                pluralize(remaining, "backup")
            )
        }
        _ => {
            format!(
                "{deleted_clause}{} will be kept for {}; until then {undelete} restores the cluster",
                pluralize(remaining, "backup"),
                pluralize(days, "day")
            )
        }
    };
    Message::quoting(sentence, &[undelete])
}

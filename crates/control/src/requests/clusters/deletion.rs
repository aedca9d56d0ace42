//! Requests to delete a cluster: whether a final backup is made, and which backups are kept.

use crate::{
    Actor, App, app,
    ops::{
        clusters::delete::{cluster, final_backup},
        hosts::with_machines::{self, Machines, WithMachines},
    },
    requests::{hosts::machines, submit::submit},
    services::{
        backups,
        clusters::{require_not_deleted, require_unprotected},
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, OperationId, Result,
    cluster::{Cluster, DesiredState},
};
use mainstay_operations::Operation;

#[derive(Debug, Clone, Default)]
pub struct Deletion {
    pub skip_final_backup: bool,
    /// Whether the earlier backups are deleted too. A final backup stays.
    pub delete_backups: bool,
    /// Without a final backup: whether the earlier backups stay indefinitely, instead of only while
    /// the cluster is in the recycle bin.
    pub keep_backups: bool,
    /// The rented machines that are destroyed afterwards, as planned. `None`: all stay.
    pub machines: Option<Machines>,
    /// The cluster's name as the user typed it.
    pub confirm: Option<String>,
}

/// Fails if the cluster cannot be deleted now, or not in this way.
async fn require_deletable(app: &App, cluster: &Cluster, deletion: &Deletion) -> Result<()> {
    require_not_deleted(cluster)?;
    require_unprotected(cluster, "deleted")?;
    if deletion.delete_backups && deletion.keep_backups {
        return Err(Error::invalid(
            "delete_backups",
            "choose to either delete or keep the backups, not both",
        ));
    }
    if deletion.delete_backups {
        backups::require_none_in_use(&mut *app.store.read().await?, &cluster.id).await?;
    }
    if deletion.skip_final_backup {
        return Ok(());
    }
    if cluster.desired_state == DesiredState::Stopped {
        let skip = ActionKind::OptionSkipFinalBackup.on(&cluster.name);
        let remedy = match crate::requests::backups::require_can_back_up(app, cluster).await {
            Ok(()) => {
                let back_up = ActionKind::BackUp.on(&cluster.name).without_names();
                let advice =
                    format!("back it up as it is with {back_up}, then delete it with {skip}");
                Message::new(advice, [back_up, skip])
            }
            Err(_) => Message::new(
                format!("start it, or delete it without a final backup ({skip})"),
                [skip],
            ),
        };
        let why = format!(
            "cluster {} is stopped, so no final backup can be made; {remedy}",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::ClusterStopped, why).with_actions(remedy.actions));
    }
    match app.runner.blocker(cluster.id.as_str(), cluster::DeleteCluster::LOCK).await? {
        // The submission gives the better error: that the cluster is locked, and by what.
        Some(holder) if !app.runner.can_preempt(&holder.id).await? => Ok(()),
        _ => final_backup::check(app, &cluster.id).await,
    }
}

/// Starts the deletion. If rented machines are to be destroyed, the same operation does that after
/// the cluster is deleted.
pub async fn delete(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    deletion: Deletion,
) -> Result<OperationId> {
    require_deletable(app, cluster, &deletion).await?;
    app::require_confirmation(deletion.confirm.as_deref(), cluster.name.as_str())?;
    if !deletion.skip_final_backup {
        final_backup::guard_data(app, cluster, by.allows_data_loss).await?;
    }
    let state = cluster::State {
        cluster: cluster.id.clone(),
        final_backup: !deletion.skip_final_backup,
        keep_backups: !deletion.delete_backups,
        // `None`: without a final backup, the backups that the user keeps have no time limit.
        bin_days: (!deletion.skip_final_backup || !deletion.keep_backups)
            .then_some(app.options.final_backup_days),
        wanted_before: None,
        nodes: vec![],
        backup: None,
        stays: Default::default(),
        kept_machines: vec![],
        allows_data_loss: by.allows_data_loss,
    };
    // The operation reports a sentence for each rented machine that stays.
    let kept_machines = match deletion.machines {
        Some(machines) if machines.destroyed.is_empty() => machines.kept,
        Some(machines) => {
            let state = with_machines::State { first: state, machines };
            return submit::<WithMachines<cluster::DeleteCluster>>(app, by, cluster, &state).await;
        }
        None => {
            idle_machine_warnings(app, cluster).await?.into_iter().map(|idle| idle.text).collect()
        }
    };
    submit::<cluster::DeleteCluster>(app, by, cluster, &cluster::State { kept_machines, ..state })
        .await
}

/// A sentence for each rented machine that has no node without the cluster.
pub async fn idle_machine_warnings(app: &App, cluster: &Cluster) -> Result<Vec<Message>> {
    let nodes = app.cluster_nodes(&cluster.id).await?;
    let leaving: Vec<_> = nodes.into_iter().map(|node| node.id).collect();
    machines::idle_warnings(app, &leaving).await
}

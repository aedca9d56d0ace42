//! `mainstay cluster undelete`, `cluster delete --now` and `cluster backup-policy`

use super::cluster::get;
use crate::{
    args::cluster::{BackupPolicy, Switch, Undelete},
    exit::{Failure, Outcome},
    output::{Row, Show, card, local_time, note, or_dash, variant_name, yes_no},
    session::Session,
};
use mainstay_api_types::{
    AnnouncedDeletions, BackupPolicy as Policy, Cluster, Confirm, DeleteCluster, SetBackupPolicy,
    UndeleteCluster, routes,
};
use mainstay_model::text::pluralize;
use serde::Serialize;

/// A row of `mainstay cluster list --deleted`.
#[derive(Serialize)]
#[serde(transparent)]
pub struct DeletedClusterRow(pub Cluster);

impl Row for DeletedClusterRow {
    const EMPTY_MESSAGE: &'static str = "the recycle bin is empty";
    const HEADER: &'static [&'static str] =
        &["name", "id", "engine", "version", "deleted", "undelete until", "last good backup"];
    fn cells(&self) -> Vec<String> {
        let cluster = &self.0;
        let until = cluster.deleted_until.map_or_else(|| "no time limit".into(), local_time);
        vec![
            cluster.name.clone(),
            cluster.id.clone(),
            cluster.engine.clone(),
            cluster.version.clone(),
            or_dash(cluster.deleted_at, local_time),
            until,
            or_dash(cluster.recoverability.to, local_time),
        ]
    }
}

pub(crate) async fn undelete(session: &Session, args: Undelete) -> Outcome<()> {
    let request =
        routes::undelete_cluster(&args.name, &UndeleteCluster { r#as: args.as_name.clone() });
    let result = session.perform_for_result(request).await?;
    let cluster = get(session, result.cluster.as_str()).await?;
    session.show(&cluster)?;
    super::backup_selector::note_backup_of_restore(session, result.restore.as_str()).await;
    let address = result.address.unwrap_or_default();
    if address != result.address_before {
        note(format!(
            "the old address {} is in use, so the cluster has the new address {address}; clients need the new connection string",
            result.address_before
        ));
    }
    note(format!("next: mainstay cluster credentials {}", cluster.name));
    Ok(())
}

/// Permanently deletes a cluster in the recycle bin. Looking up a name finds only live clusters, so
/// the cluster is taken from the list of deleted ones.
pub(crate) async fn purge(session: &Session, name: &str) -> Outcome<()> {
    let clusters = session.list(routes::list_clusters().with_query(&[("deleted", "true")])).await?;
    let mut matching = clusters.into_iter().filter(|cluster| {
        cluster.deleted_at.is_some() && (cluster.id == name || cluster.name == name)
    });
    let confirmation = matching.next().map_or_else(|| name.to_string(), |cluster| cluster.name);
    let body = DeleteCluster {
        now: true,
        confirm: Some(confirmation.clone()),
        ..DeleteCluster::default()
    };
    let request = routes::delete_cluster(name, &body);
    session.confirm(&request, &confirmation).await?;
    let result = session.perform_for_result(request).await?;
    session.show(&get(session, result.cluster.as_str()).await?)?;
    note(format!("cluster {confirmation} and its backups were permanently deleted"));
    Ok(())
}

/// Shows, changes or applies a cluster's backup policy. Options that are not given keep their
/// current values.
pub(crate) async fn policy(session: &Session, args: BackupPolicy) -> Outcome<()> {
    let current = session.get(routes::show_backup_policy(&args.name)).await?;
    if args.apply {
        return apply(session, &args.name, &current.cluster).await;
    }
    if args.changes_nothing() {
        return session.show(&current);
    }
    let from = args.from.or(current.from.known()).ok_or_else(|| {
        Failure::usage(format!(
            "this version does not know the backup source {}; use a newer command line, or choose a source with --from",
            variant_name(&current.from)
        ))
    })?;
    // `--manual-keep-last 0` removes that rule.
    let body = SetBackupPolicy {
        manual_keep_last: args
            .manual_keep_last
            .map_or(current.manual_keep_last, |n| Some(n).filter(|n| *n > 0)),
        manual_limit: args.manual_limit.map_or(current.manual_limit, |on| on == Switch::On),
        min_keep: Some(args.min_keep.unwrap_or(current.min_keep)),
        from,
        confirm: Some(current.cluster.clone()),
    };
    let request = routes::set_backup_policy(&args.name, &body);
    let plan = session.preview(&request).await?;
    // The lines after the first one name what the new policy deletes.
    if plan.summary.len() > 1 {
        note(plan.to_text());
        session.confirm_without_plan(&current.cluster).await?;
    }
    session.show(&session.send(&request).await?)
}

/// Applies the policy at once. `id` is the name or ID that the user gave, and `cluster` is the name
/// to confirm.
async fn apply(session: &Session, id: &str, cluster: &str) -> Outcome<()> {
    let request = routes::apply_backup_policy(id, &Confirm { confirm: Some(cluster.into()) });
    session.print_plan(&request).await?;
    session.confirm_without_plan(cluster).await?;
    session.show(&session.send(&request).await?)
}

impl Show for Policy {
    fn to_text(&self) -> String {
        let manual = self
            .manual_keep_last
            .map_or_else(|| "keep for 7 days".into(), |n| format!("keep the newest {n} completed"));
        let fields = [
            ("cluster", self.cluster.clone()),
            ("manual backups", manual),
            ("one manual backup per hour", yes_no(self.manual_limit)),
            ("always kept", format!("the newest {}", pluralize(self.min_keep, "good backup"))),
            ("backup source", self.from.text(|from| from.as_str()).into()),
        ];
        card(&fields)
    }
}

impl Show for AnnouncedDeletions {
    fn to_text(&self) -> String {
        let copies = if self.copies > 0 {
            format!(" and {} of other backups", pluralize(self.copies, "copy"))
        } else {
            String::new()
        };
        format!(
            "{} of {}{copies} will be deleted in 72 hours; until then, `mainstay backup undelete` cancels a deletion",
            pluralize(self.backups, "backup"),
            self.cluster
        )
    }
}

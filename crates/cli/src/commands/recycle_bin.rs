//! The recycle bin, and how long backups are kept.

use super::cluster::get;
use crate::{
    args::cluster::{BackupPolicy, Switch, Undelete},
    exit::{Exit, Outcome},
    output::{Row, Show, card, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    AnnouncedDeletions, BackupPolicy as Policy, Cluster, Confirm, DeleteCluster, SetBackupPolicy,
    UndeleteCluster, routes,
};
use mainstay_model::text::pluralize;
use serde::Serialize;

/// A cluster in the list of the deleted ones.
#[derive(Serialize)]
#[serde(transparent)]
pub struct DeletedClusterRow(pub Cluster);

impl Row for DeletedClusterRow {
    const NONE: &'static str = "the recycle bin is empty";
    const HEADER: &'static [&'static str] =
        &["name", "id", "engine", "version", "deleted", "undelete until", "last good backup"];
    fn cells(&self) -> Vec<String> {
        let c = &self.0;
        let until = c.deleted_until.map_or_else(|| "no time limit".into(), local);
        vec![
            c.name.clone(),
            c.id.clone(),
            c.engine.clone(),
            c.version.clone(),
            or_dash(c.deleted_at, local),
            until,
            or_dash(c.recoverability.to, local),
        ]
    }
}

pub(crate) async fn undelete(s: &Session, a: Undelete) -> Outcome {
    let ask = routes::undelete_cluster(&a.name, &UndeleteCluster { r#as: a.as_name.clone() });
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    let cluster = get(s, done.cluster.as_str()).await?;
    s.show(&cluster)?;
    super::backup_selector::tell_backup_of_restore(s, done.restore.as_str()).await;
    let address = done.address.unwrap_or_default();
    if address != done.address_before {
        note(format!(
            "the old address {} is in use, so the cluster has the new address {address}; clients need the new connection string",
            done.address_before
        ));
    }
    note(format!("next: mainstay cluster credentials {}", cluster.name));
    Ok(Exit::Done)
}

/// Names are the living's: a deleted one is shown by its id.
pub(crate) async fn purge(s: &Session, name: &str) -> Outcome {
    let all = s.list(routes::list_clusters().with_query(&[("deleted", "true")])).await?;
    let mut named =
        all.into_iter().filter(|c| c.deleted_at.is_some() && (c.id == name || c.name == name));
    let typed = named.next().map_or_else(|| name.to_string(), |c| c.name);
    let body =
        DeleteCluster { now: true, confirm: Some(typed.clone()), ..DeleteCluster::default() };
    let ask = routes::delete_cluster(name, &body);
    s.confirm(&ask, &typed).await?;
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    s.show(&get(s, done.cluster.as_str()).await?)?;
    note(format!("cluster {typed} and its backups were permanently deleted"));
    Ok(Exit::Done)
}

pub(crate) async fn policy(s: &Session, a: BackupPolicy) -> Outcome {
    let today = s.get(routes::show_backup_policy(&a.name)).await?;
    if a.apply {
        return apply(s, &a.name, &today.cluster).await;
    }
    if a.changes_nothing() {
        s.show(&today)?;
        return Ok(Exit::Done);
    }
    let wanted = SetBackupPolicy {
        manual_keep_last: a
            .manual_keep_last
            .map_or(today.manual_keep_last, |n| Some(n).filter(|n| *n > 0)),
        manual_limit: a.manual_limit.map_or(today.manual_limit, |on| on == Switch::On),
        min_keep: Some(a.min_keep.unwrap_or(today.min_keep)),
        from: a.from.unwrap_or(today.from),
        confirm: Some(today.cluster.clone()),
    };
    let ask = routes::set_backup_policy(&a.name, &wanted);
    let plan = s.plan(&ask).await?;
    if s.is_dry_run() {
        s.show(&plan)?;
        return Ok(Exit::Done);
    }
    if plan.summary.len() > 1 {
        note(plan.people());
        s.confirm_shown(&today.cluster).await?;
    }
    s.show(&s.send(&ask).await?)?;
    Ok(Exit::Done)
}

async fn apply(s: &Session, id: &str, cluster: &str) -> Outcome {
    let ask = routes::apply_backup_policy(id, &Confirm { confirm: Some(cluster.into()) });
    let plan = s.plan(&ask).await?;
    if s.is_dry_run() {
        s.show(&plan)?;
        return Ok(Exit::Done);
    }
    note(plan.people());
    s.confirm_shown(cluster).await?;
    s.show(&s.send(&ask).await?)?;
    Ok(Exit::Done)
}

impl Show for Policy {
    fn people(&self) -> String {
        let by_hand = self
            .manual_keep_last
            .map_or_else(|| "keep for 7 days".into(), |n| format!("keep the newest {n} completed"));
        let fields = [
            ("cluster", self.cluster.clone()),
            ("manual backups", by_hand),
            ("one manual backup per hour", yes_no(self.manual_limit)),
            ("always kept", format!("the newest {} good backups", self.min_keep)),
            ("backup source", self.from.as_str().into()),
        ];
        card(&fields)
    }
}

impl Show for AnnouncedDeletions {
    fn people(&self) -> String {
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

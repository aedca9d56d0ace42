//! Upgrades of clusters to another version of their engine.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, still},
        backups::confirmed,
        on_cluster::{find, tag},
    },
    shared::ApiState,
};
use axum::{
    Extension,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::upgrade::{
        major::UpgradeCluster, minor::UpdateCluster, rehearse::RehearseUpgrade, undo::UndoUpgrade,
    },
    plan::backups::schedule,
    requests::{
        backups::schedules,
        clusters::upgrades::{self, CheckedUpgrade, UpgradeMethod},
    },
    services::clusters::slots,
};
use mainstay_model::{Result, cluster::Cluster, schedule::RecurringWindow};

pub(crate) async fn upgrade(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::UpgradeCluster>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    still(&headers, &[&tag(&cluster)])?;
    let planned = upgrades::plan(&s.app, &cluster, b.to.as_deref()).await?;
    let window = b
        .window
        .as_deref()
        .map(|window| read_window(window, b.time_zone.as_deref()))
        .transpose()?;
    if q.is_true("dry_run") {
        return would_upgrade(&s, &cluster, planned, b.rehearse_only, window).await;
    }
    if !b.rehearse_only && matches!(planned.how, UpgradeMethod::Copy { .. }) {
        confirmed(b.confirm.as_deref(), "name", cluster.name.as_str())?;
    }
    let operation = match b.rehearse_only || window.is_some() {
        true => {
            upgrades::rehearse(
                &s.app,
                &c.actor,
                &cluster,
                &planned,
                window.filter(|_| !b.rehearse_only),
            )
            .await?
        }
        false => upgrades::upgrade(&s.app, &c.actor, &cluster, planned, true).await?,
    };
    accepted(&s, &operation, None).await
}

pub(crate) fn read_window(window: &str, time_zone: Option<&str>) -> Result<RecurringWindow> {
    let zone = time_zone.map_or_else(|| schedules::default_timing().time_zone, Into::into);
    schedule::zone(&zone)?;
    RecurringWindow::parse(window, &zone)
}

async fn would_upgrade(
    s: &ApiState,
    cluster: &Cluster,
    planned: CheckedUpgrade,
    rehearse_only: bool,
    window: Option<RecurringWindow>,
) -> Answer {
    let name = &cluster.name;
    let from = &cluster.version;
    let to = &planned.to.version;
    // After a rehearsal, the upgrade waits until the cluster is free.
    let is_refused = matches!(planned.how, UpgradeMethod::Restart);
    let summary = format!("cluster {name} will be upgraded from {from} to {to}");
    let would = match planned.how {
        UpgradeMethod::Restart if rehearse_only || window.is_some() => return Err(upgrades::nothing_to_rehearse(&planned.to).into()),
        UpgradeMethod::Restart => DryRunPlan::of::<UpdateCluster>(summary).also("the nodes will restart one by one"),
        UpgradeMethod::Copy { backup, .. } if rehearse_only => DryRunPlan::of::<RehearseUpgrade>(format!(
            "a temporary copy of backup {} of {name} will be upgraded to version {to} and deleted again",
            backup.id
        )),
        UpgradeMethod::Copy { backup, .. } => DryRunPlan::of::<UpgradeCluster>(summary)
            .also(format!("the upgrade will be rehearsed with backup {} first; if that fails, nothing is changed", backup.id))
            .also("clients will wait while a copy of the data is upgraded; the rehearsal measures how long")
            .also(format!(
                "the old data will be kept for {} days; return to it with `cluster upgrade --undo`",
                s.app.options.replaced_data_days
            )),
    };
    let would = match window.filter(|_| !rehearse_only) {
        Some(window) => would.also(format!(
            "after the rehearsal, the upgrade will wait for {}, for {} minutes",
            window.begins, window.minutes
        )),
        None => would,
    };
    let would = if is_refused { would.locking(cluster.id.as_str()) } else { would };
    would.warning(planned.warnings).planned(s).await
}

pub(crate) async fn cancel(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    upgrades::cancel(&s.app, &find(&s, &c, &id).await?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn undo(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    still(&headers, &[&tag(&cluster)])?;
    let old = upgrades::undoable(&s.app, &cluster).await?;
    if q.is_true("dry_run") {
        let since = old.since;
        let summary = format!(
            "cluster {} will return to version {} with its data from {since}",
            cluster.name, old.release.version
        );
        let lost = format!(
            "the cluster will lose all data written since {since}; that data will be kept for {} days, and another undo returns to it",
            s.app.options.replaced_data_days
        );
        let lost_slots = slots::lost_with_data(&s.app, &cluster.id).await?;
        return DryRunPlan::of::<UndoUpgrade>(summary)
            .warning([lost].into_iter().chain(lost_slots).collect())
            .locking(cluster.id.as_str())
            .planned(&s)
            .await;
    }
    confirmed(b.confirm.as_deref(), "name", cluster.name.as_str())?;
    accepted(&s, &upgrades::undo(&s.app, &c.actor, &cluster).await?, None).await
}

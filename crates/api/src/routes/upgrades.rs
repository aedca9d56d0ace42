//! The handlers for upgrades of clusters to another version of their engine.
//!
//! An upgrade either restarts the nodes with the new version, or converts a copy of the data. A
//! rehearsal tries that conversion on a backup first.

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
        finalize::FinalizeUpgrade, major::UpgradeCluster, minor::UpdateCluster,
        rehearse::RehearseUpgrade, undo::UndoUpgrade,
    },
    plan::backups::schedule,
    requests::{
        backups::schedules,
        clusters::{
            minor_upgrades,
            upgrades::{self, CheckedUpgrade, UpgradeMethod},
        },
    },
    services::clusters::slots,
};
use mainstay_model::{
    ActionKind, Message, Result, build::plain_version, cluster::Cluster, schedule::RecurringWindow,
    text::pluralize,
};

pub(crate) async fn upgrade(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::UpgradeCluster>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&cluster)])?;
    let planned = upgrades::plan(&shared.app, &cluster, body.to.as_deref()).await?;
    let window = body
        .window
        .as_deref()
        .map(|window| read_window(window, body.time_zone.as_deref()))
        .transpose()?;
    if query.is_true("dry_run") {
        return plan_upgrade(&shared, &cluster, planned, body.rehearse_only, window).await;
    }
    let is_copy = matches!(planned.how, UpgradeMethod::Copy { .. });
    if !body.rehearse_only && (is_copy || planned.is_one_way()) {
        confirmed(body.confirm.as_deref(), "name", cluster.name.as_str())?;
    }
    // With a window, only the rehearsal starts now. If it succeeds, the upgrade follows in the
    // window. The last argument of `upgrades::upgrade` asks for a rehearsal before the upgrade.
    let operation = match body.rehearse_only || window.is_some() {
        true => {
            upgrades::rehearse(
                &shared.app,
                &caller.actor,
                &cluster,
                &planned,
                window.filter(|_| !body.rehearse_only),
            )
            .await?
        }
        false => upgrades::upgrade(&shared.app, &caller.actor, &cluster, planned, true).await?,
    };
    accepted(&shared, &operation, None).await
}

/// Parses a maintenance window. Without a time zone, that of the default backup schedule applies.
pub(crate) fn read_window(window: &str, time_zone: Option<&str>) -> Result<RecurringWindow> {
    let zone = time_zone.map_or_else(|| schedules::default_timing().time_zone, Into::into);
    schedule::find_time_zone(&zone)?;
    RecurringWindow::parse(window, &zone)
}

/// Answers the dry run of an upgrade or of its rehearsal.
async fn plan_upgrade(
    shared: &ApiState,
    cluster: &Cluster,
    planned: CheckedUpgrade,
    rehearse_only: bool,
    window: Option<RecurringWindow>,
) -> Answer {
    let name = &cluster.name;
    let from = &cluster.version;
    let to = &planned.to.version;
    // After a rehearsal, the upgrade waits until the cluster is free.
    let needs_lock = matches!(planned.how, UpgradeMethod::Restart);
    let summary = if from == to {
        format!("the upgrade of cluster {name} to {to} will continue")
    } else {
        format!("cluster {name} will be upgraded from {from} to {to}")
    };
    let (effects, risks) = minor_effects(cluster, &planned);
    let undo = ActionKind::UndoUpgrade.on(name).short();
    let days = shared.app.options.replaced_data_days;
    let undo_note = format!(
        "the old data will be kept for {}; return to it with {undo}",
        pluralize(days, "day")
    );
    let dry_run = match planned.how {
        UpgradeMethod::Restart if rehearse_only || window.is_some() => {
            return Err(upgrades::nothing_to_rehearse(&planned.to).into());
        }
        UpgradeMethod::Restart => {
            DryRunPlan::of::<UpdateCluster>(summary).also("the nodes will restart one by one")
        }
        UpgradeMethod::Copy { backup, .. } if rehearse_only => {
            DryRunPlan::of::<RehearseUpgrade>(format!(
                "a temporary copy of backup {} of {name} will be upgraded to version {to} and \
                 deleted again",
                backup.id
            ))
        }
        UpgradeMethod::Copy { backup, .. } => DryRunPlan::of::<UpgradeCluster>(summary)
            .also(format!(
                "the upgrade will be rehearsed with backup {} first; if that fails, nothing is \
                 changed",
                backup.id
            ))
            .also(
                "clients will wait while a copy of the data is upgraded; the rehearsal measures \
                 how long",
            )
            .also(Message::new(undo_note, [undo])),
    };
    let dry_run = match window.filter(|_| !rehearse_only) {
        Some(window) => dry_run.also(format!(
            "after the rehearsal, the upgrade will wait for {}, for {} minutes",
            window.begins, window.minutes
        )),
        None => dry_run,
    };
    let dry_run = dry_run.on_cluster(cluster.id.as_str());
    let dry_run = if needs_lock { dry_run.locking(cluster.id.as_str()) } else { dry_run };
    let dry_run = effects.into_iter().fold(dry_run, |dry_run, effect| dry_run.also(effect));
    dry_run.warning([risks, planned.warnings].concat()).planned(shared).await
}

/// Describes the effects and the risks of an upgrade to another minor version.
fn minor_effects(cluster: &Cluster, planned: &CheckedUpgrade) -> (Vec<Message>, Vec<String>) {
    let mut effects = vec![];
    let mut risks = vec![];
    let Some(minor) = &planned.minor else { return (effects, risks) };
    let old = plain_version(&cluster.version);
    if let Some(level) = &minor.level {
        let finalize = ActionKind::FinalizeUpgrade.on(&cluster.name).short();
        let effect = format!("the cluster will keep its {level} until you run {finalize}");
        effects.push(Message::new(effect, [finalize]));
    }
    if !minor.has_old_version {
        risks.push(format!(
            "version {old} is no longer installed, so a failed upgrade cannot be rolled back"
        ));
    } else if minor.can_downgrade {
        let undo = ActionKind::UndoUpgrade.on(&cluster.name).short();
        let effect =
            format!("until then, a failure or {undo} will return to version {old} with all data");
        effects.push(Message::new(effect, [undo]));
    }
    if !minor.can_downgrade {
        risks.push(
            "the upgrade cannot be undone once the first node runs the new version; after a later \
             failure, you can only continue it"
                .into(),
        );
    }
    (effects, risks)
}

pub(crate) async fn finalize(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&cluster)])?;
    let change = minor_upgrades::plan_finalize(&shared.app, &cluster).await?;
    if query.is_true("dry_run") {
        let version = plain_version(&cluster.version);
        let summary = format!("the upgrade of cluster {} to {version} will be final", cluster.name);
        let risk = "this cannot be undone: older minor versions will not run on the cluster's data";
        return DryRunPlan::of::<FinalizeUpgrade>(summary)
            .also(change)
            .warning(vec![risk])
            .locking(cluster.id.as_str())
            .planned(&shared)
            .await;
    }
    confirmed(body.confirm.as_deref(), "name", cluster.name.as_str())?;
    accepted(&shared, &minor_upgrades::finalize(&shared.app, &caller.actor, &cluster).await?, None)
        .await
}

pub(crate) async fn cancel(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    upgrades::cancel(&shared.app, &find(&shared, &caller, &id).await?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn undo(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&cluster)])?;
    // A pending minor upgrade is undone by restarts. Otherwise the old data has to return.
    if let Some(version) = minor_upgrades::plan_undo(&shared.app, &cluster).await? {
        if query.is_true("dry_run") {
            let old = plain_version(&version);
            let summary = format!("cluster {} will return to version {old}", cluster.name);
            let risk = format!(
                "version {old} cannot restore the backups that were made since the upgrade; make a new one afterwards"
            );
            return DryRunPlan::of::<UpdateCluster>(summary)
                .also("the nodes will restart one by one and keep all data")
                .warning(vec![risk])
                .locking(cluster.id.as_str())
                .planned(&shared)
                .await;
        }
        confirmed(body.confirm.as_deref(), "name", cluster.name.as_str())?;
        let operation = minor_upgrades::undo(&shared.app, &caller.actor, &cluster, version).await?;
        return accepted(&shared, &operation, None).await;
    }
    let old = upgrades::plan_undo(&shared.app, &cluster).await?;
    if query.is_true("dry_run") {
        let since = old.since;
        let summary = format!(
            "cluster {} will return to version {} with its data from {since}",
            cluster.name, old.release.version
        );
        let lost = format!(
            "the cluster will lose all data written since {since}; that data will be kept for {}, and another undo returns to it",
            pluralize(shared.app.options.replaced_data_days, "day")
        );
        let lost_slots = slots::data_replacement_warning(&shared.app, &cluster.id).await?;
        return DryRunPlan::of::<UndoUpgrade>(summary)
            .warning([lost].into_iter().chain(lost_slots).collect())
            .locking(cluster.id.as_str())
            .planned(&shared)
            .await;
    }
    confirmed(body.confirm.as_deref(), "name", cluster.name.as_str())?;
    accepted(&shared, &upgrades::undo(&shared.app, &caller.actor, &cluster).await?, None).await
}

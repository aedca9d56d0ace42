//! Sets a cluster's maintenance window, and what happens in it.

use crate::{
    App,
    plan::{backups::schedule, clusters::windows},
    requests::{
        backups::schedules,
        call::{Call, Plan, Preview, Reply},
        clusters::{current_state, lookup::cluster_etag, view},
    },
    services::{clusters, hosts::engines},
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, Result, amount::format_duration, cluster::Cluster,
    maintenance::MaintenanceWindow, timing::RecurringWindow,
};
use mainstay_store as store;

pub const DEFAULT_WINDOW: &str = "sun 03:00-05:00";
const SHORTEST_MINUTES: i64 = 30;
const OPEN_NOW: &str = "the window is open now, so its work would start at once; a cluster with one node is down while it restarts";

pub async fn set_maintenance_window(
    call: Call,
    id: String,
    request: dto::SetMaintenanceWindow,
) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let preview = call.preview(async { preview_change(&call.app, &cluster, &request) }).await?;
    Ok(Plan::new(preview, async move {
        let changed = set(&call.app, &cluster, &request).await?;
        let state = current_state::show(&call.app, &changed).await?;
        let hosts = view::all_hosts(&call.app).await;
        Reply::tagged(cluster_etag(&changed), view::cluster(state, &hosts))
    }))
}

fn preview_change(
    app: &App,
    cluster: &Cluster,
    change: &dto::SetMaintenanceWindow,
) -> Result<Preview> {
    let wanted = apply_change(app, cluster.setup.maintenance_window.as_deref(), change)?;
    let description =
        wanted.as_ref().map_or("the cluster has no maintenance window".into(), describe_window);
    let mut after = cluster.clone();
    after.setup.maintenance_window = wanted.map(Box::new);
    let now = app.now();
    let is_open = windows::upcoming(&after, now).is_some_and(|span| span.begins <= now);
    Ok(Preview::new(format!("the maintenance window of {} will change", cluster.name))
        .also(format!("after that, {description}"))
        .warn(is_open.then_some(OPEN_NOW)))
}

pub(crate) fn turns_off(change: &dto::SetMaintenanceWindow) -> bool {
    let typed = change.window.as_deref().unwrap_or_default().trim();
    ["off", "none"].iter().any(|word| typed.eq_ignore_ascii_case(word))
}

/// Saves the changed window, and returns the updated cluster.
pub async fn set(
    app: &App,
    cluster: &Cluster,
    change: &dto::SetMaintenanceWindow,
) -> Result<Cluster> {
    clusters::require_managed(cluster)?;
    require_auto_upgrade_support(app, &cluster.engine, change).await?;
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    clusters::require_not_deleted(&row)?;
    let wanted = apply_change(app, row.setup.maintenance_window.as_deref(), change)?;
    // Any change ends the alert about the last window. A build that failed to start is remembered
    // only while automatic upgrades stay on.
    if let Some(log) = &mut row.setup.maintenance_log {
        log.last.iter_mut().for_each(|last| last.alert_for = None);
        log.bad_build = log
            .bad_build
            .take()
            .filter(|_| wanted.as_ref().is_some_and(|wanted| wanted.auto_upgrade));
    }
    row.setup.maintenance_window = wanted.map(Box::new);
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await?;
    Ok(row)
}

/// The window of a cluster that has none yet.
pub(crate) async fn for_new_cluster(
    app: &App,
    engine: &str,
    change: &dto::SetMaintenanceWindow,
) -> Result<Option<MaintenanceWindow>> {
    require_auto_upgrade_support(app, engine, change).await?;
    apply_change(app, None, change)
}

async fn require_auto_upgrade_support(
    app: &App,
    engine: &str,
    change: &dto::SetMaintenanceWindow,
) -> Result<()> {
    if change.auto_upgrade != Some(true) || app.engine_supports(engine, "auto_upgrade").await? {
        return Ok(());
    }
    let title = engines::get(app, engine).await?.title;
    let upgrade = ActionKind::UpgradeCluster.action();
    let why = format!(
        "Mainstay does not update {title} by itself, as it could not go back after a failure; use \
         {upgrade}"
    );
    Err(Error::invalid("auto_upgrade", why).with_action(upgrade))
}

/// Returns the window after the change, or `None` if there is no window then. Turning on automatic
/// upgrades or weekly restarts without a window sets the default one. If anything changes, a window
/// that is open now counts as not handled.
fn apply_change(
    app: &App,
    before: Option<&MaintenanceWindow>,
    change: &dto::SetMaintenanceWindow,
) -> Result<Option<MaintenanceWindow>> {
    let turns_on = change.auto_upgrade == Some(true) || change.weekly_restart == Some(true);
    let is_off = match &change.window {
        Some(_) => turns_off(change),
        None => before.is_none() && !turns_on,
    };
    if is_off {
        let sentence = format!(
            "automatic upgrades, weekly restarts and a time zone need a window, such as {DEFAULT_WINDOW}"
        );
        return if turns_on || change.time_zone.is_some() {
            Err(Error::invalid("window", sentence))
        } else {
            Ok(None)
        };
    }
    let zone = change.time_zone.clone().or_else(|| Some(before?.window.begins.time_zone.clone()));
    let zone = zone.unwrap_or_else(|| schedules::default_timing().time_zone);
    schedule::find_time_zone(&zone)?;
    let typed = change.window.clone().or_else(|| Some(before?.window.to_string()));
    let window = RecurringWindow::parse(typed.as_deref().unwrap_or(DEFAULT_WINDOW), &zone)?;
    if window.minutes < SHORTEST_MINUTES {
        return Err(Error::invalid(
            "window",
            format!("a maintenance window must last at least {SHORTEST_MINUTES} minutes"),
        ));
    }
    let wanted = MaintenanceWindow {
        window,
        auto_upgrade: change
            .auto_upgrade
            .unwrap_or(before.is_some_and(|before| before.auto_upgrade)),
        weekly_restart: change
            .weekly_restart
            .unwrap_or(before.is_some_and(|before| before.weekly_restart)),
        done_until: before.map_or(app.now(), |before| before.done_until),
    };
    Ok(Some(if before == Some(&wanted) {
        wanted
    } else {
        MaintenanceWindow { done_until: app.now(), ..wanted }
    }))
}

/// Describes the window, for the summary of a plan.
pub fn describe_window(wanted: &MaintenanceWindow) -> String {
    let upgrades = if wanted.auto_upgrade {
        "patch releases are installed in it"
    } else {
        "no updates are installed in it"
    };
    let restart = if wanted.weekly_restart { ", and the nodes restart every week" } else { "" };
    let length = format_duration(wanted.window.minutes.unsigned_abs() * 60_000);
    format!(
        "the maintenance window is {} ({}), {length} long; {upgrades}{restart}",
        wanted.window, wanted.window.begins.time_zone
    )
}

/// Parses the window for which one restart, resize or upgrade waits.
pub(crate) fn read_window(window: &str, time_zone: Option<&str>) -> Result<RecurringWindow> {
    let zone = time_zone.map_or_else(|| schedules::default_timing().time_zone, Into::into);
    schedule::find_time_zone(&zone)?;
    RecurringWindow::parse(window, &zone)
}

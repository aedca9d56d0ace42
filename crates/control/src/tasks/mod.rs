//! Background tasks. Each compares the wanted state with the actual one and corrects the
//! difference, with an operation if that takes more than one step. All can safely run at any time.

pub mod backups;
pub mod clusters;
pub mod hosts;
pub mod interrupt;
pub mod monitoring;
pub mod nodes;
pub mod people;
pub mod restores;
pub mod resume_stuck;
pub mod storages;
pub mod supervisor;

use crate::{App, plan::monitoring::metrics, requests};
use futures::future::BoxFuture;
use mainstay_model::{Error, Result, sso};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

const OBSERVE: &str = "observe";

/// The changes that tests make to the tasks, by the names in `spawn_all`.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    pub disabled: BTreeSet<String>,
    pub periods: BTreeMap<String, Duration>,
}

/// Starts all tasks. They end with `shutdown`. They have threads of their own: going through
/// thousands of clusters takes long enough to delay requests, and the leases of this host's nodes.
pub fn start(app: &Arc<App>, overrides: Overrides, shutdown: &CancellationToken) -> Result<()> {
    let threads = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("tasks")
        .enable_all()
        .build()?;
    // The threads last as long as the process, as other code goes on using the connections that
    // were opened on them.
    let _entered = Box::leak(Box::new(threads)).enter();
    let mut tasks = Tasks { app, shutdown, overrides };
    spawn_all(&mut tasks);
    // Each task has removed its own overrides, so those that are left name no task.
    if let Some(name) = tasks.overrides.disabled.first() {
        return Err(Error::invalid(
            "disable_task",
            format!("there is no background task {name:?}"),
        ));
    }
    if let Some(name) = tasks.overrides.periods.keys().next() {
        return Err(Error::invalid("task_period", format!("there is no periodic task {name:?}")));
    }
    Ok(())
}

/// Starts the few tasks of a control plane that another one has replaced: it only shows its own
/// nodes and delivers its alert. It sends no heartbeat, which would hide a failure of the leading
/// one.
pub fn start_replaced(app: &Arc<App>, shutdown: &CancellationToken) {
    tokio::spawn(monitoring::deliver::run(app.clone(), shutdown.clone()));
    for task in periodic(app).into_iter().filter(|task| task.name == OBSERVE) {
        tokio::spawn(run_periodically(task, shutdown.clone(), app.clone()));
    }
}

/// Spawns every task that is not disabled. Those that are named here also run when they are woken,
/// so they have their own loops around [`supervisor::run_supervised`].
fn spawn_all(tasks: &mut Tasks<'_>) {
    let app = tasks.app;
    let shutdown = tasks.shutdown;
    tasks.spawn(
        clusters::keep_running::NAME,
        clusters::keep_running::run(app.clone(), shutdown.clone()),
    );
    tasks.spawn(backups::expire::NAME, backups::expire::run(app.clone(), shutdown.clone()));
    tasks.spawn(monitoring::deliver::NAME, monitoring::deliver::run(app.clone(), shutdown.clone()));
    // This task runs even if it is disabled, and then makes only the copies that are asked for.
    tokio::spawn(backups::self_backup::run(
        app.clone(),
        tasks.is_enabled(backups::self_backup::NAME),
        shutdown.clone(),
    ));
    tasks.spawn(backups::schedule::NAME, backups::schedule::run(app.clone(), shutdown.clone()));
    tasks.spawn(
        backups::restore_tests::NAME,
        backups::restore_tests::run(app.clone(), shutdown.clone()),
    );
    tasks.spawn(backups::overdue::NAME, backups::overdue::run(app.clone(), shutdown.clone()));
    for mut task in periodic(app) {
        task.period = tasks.overrides.periods.remove(task.name).unwrap_or(task.period);
        tasks.spawn(task.name, run_periodically(task, shutdown.clone(), app.clone()));
    }
}

/// Returns the tasks that run at a fixed interval. Each call gives them a new state.
#[expect(clippy::too_many_lines, reason = "one line for each task")]
pub fn periodic(app: &App) -> Vec<Periodic> {
    let mut tasks = PeriodicList::default();
    tasks.with_state(
        "fail_over",
        Duration::from_secs(1),
        |app, outages: &mut nodes::fail_over::Outages| {
            Box::pin(nodes::fail_over::all(app, outages))
        },
    );
    tasks.every("hosts", Duration::from_secs(1), |app| async move { hosts::all(&app).await });
    tasks.every("replaced", Duration::from_millis(500), |app| async move {
        hosts::claims::restart_if_replaced(&app).await
    });
    tasks.every("claims", Duration::from_secs(15), |app| async move {
        hosts::claims::check_storages(&app).await
    });
    tasks.every("clones", Duration::from_secs(5), |app| async move {
        hosts::host_alerts::check_clones(&app).await
    });
    tasks.every("leaders", Duration::from_secs(1), |app| async move {
        sync_etcd_and_leaders(&app).await
    });
    tasks.with_state("unreachable_hosts", Duration::from_secs(1), |app, pending| {
        Box::pin(hosts::lost_hosts::all(app, pending))
    });
    tasks.with_state("disk_use", Duration::from_secs(1), |app, rounds| {
        Box::pin(hosts::disk_use::all(app, rounds))
    });
    tasks.with_state("high_availability", Duration::from_secs(2), |app, state| {
        Box::pin(hosts::high_availability::all(app, state))
    });
    tasks.with_state("patches", Duration::from_secs(5), |app, state| {
        Box::pin(hosts::patches::all(app, state))
    });
    tasks.with_state("watchers", Duration::from_secs(2), |app, own_watch| {
        Box::pin(hosts::first_host::appoint_watchers(app, own_watch))
    });
    tasks.every("resume_stuck", Duration::from_secs(5), |app| async move {
        resume_stuck::all(&app).await
    });
    tasks.every("unknown_nodes", Duration::from_secs(30), |app| async move {
        hosts::host_alerts::check_unknown_nodes(&app).await
    });
    tasks.with_state("first_host_backups", Duration::from_secs(30), |app, used| {
        Box::pin(hosts::first_host::check_backups(app, used))
    });
    tasks.every("traffic", Duration::from_secs(60), |app| async move {
        crate::services::storages::traffic::save(&app).await
    });
    tasks.every("found_builds", Duration::from_secs(60), |app| async move {
        crate::services::hosts::found_builds::share(&app).await
    });
    tasks.every("store_builds", Duration::from_secs(10), |app| async move {
        backups::store_builds::all(&app).await
    });
    tasks.every("heartbeat", Duration::from_secs(60), |app| async move {
        monitoring::heartbeat::all(&app).await
    });
    tasks.every("bring_back", Duration::from_secs(2), |app| async move {
        nodes::rejoin::all(&app).await
    });
    tasks.with_state("verify_rewound", Duration::from_secs(1), |app, verifications| {
        Box::pin(nodes::verify_rewound::all(app, verifications))
    });
    tasks.every("kept_aside", Duration::from_secs(5), |app| async move {
        nodes::delete_old_data::all(&app).await
    });
    tasks.with_state("shards", Duration::from_secs(2), |app, unspread| {
        Box::pin(nodes::shards::all(app, unspread))
    });
    tasks.every("pooling", Duration::from_secs(3), |app| async move {
        clusters::pooling::all(&app).await
    });
    tasks.every("firewalls", Duration::from_secs(3), |app| async move {
        hosts::providers::sync_firewalls(&app).await
    });
    tasks.every(OBSERVE, Duration::from_secs(3), |app| async move {
        monitoring::observe::all(&app).await
    });
    tasks.every("read_only", Duration::from_secs(3), |app| async move {
        nodes::read_only::all(&app).await
    });
    tasks.every("settings", Duration::from_secs(3), |app| async move {
        clusters::settings::all(&app).await
    });
    tasks.with_state("health", Duration::from_secs(5), |app, memory| {
        Box::pin(monitoring::health::all(app, memory))
    });
    tasks.every(
        "damage",
        Duration::from_secs(5),
        |app| async move { backups::damage::all(&app).await },
    );
    tasks.every("limits", Duration::from_secs(10), |app| async move {
        clusters::plan_limits::all(&app).await
    });
    tasks.every(backups::archive_wal::NAME, Duration::from_secs(10), |app| async move {
        backups::archive_wal::all(&app).await
    });
    tasks.every("node_certificates", Duration::from_secs(10), |app| async move {
        clusters::certificates::all(&app).await
    });
    tasks.every(
        "slots",
        Duration::from_secs(10),
        |app| async move { clusters::slots::all(&app).await },
    );
    tasks.every("replication_rights", Duration::from_secs(60), |app| async move {
        clusters::replication_rights::all(&app).await
    });
    tasks.with_state("expire_logins", Duration::from_secs(3), |app, attempts| {
        Box::pin(clusters::expire_logins::all(app, attempts))
    });
    tasks.every("maintenance", Duration::from_secs(15), |app| async move {
        clusters::maintenance::all(&app).await
    });
    tasks.with_state("maintenance_window", Duration::from_secs(5), |app, memory| {
        Box::pin(clusters::maintenance_window::all(app, memory))
    });
    tasks.every("lock_newest", Duration::from_secs(15), |app| async move {
        backups::object_lock::lock_newest(&app).await
    });
    tasks.every("unused_machines", Duration::from_secs(60), |app| async move {
        hosts::providers::check_unused_machines(&app).await
    });
    tasks.with_state("task_alerts", Duration::from_secs(30), |app, pending| {
        Box::pin(supervisor::check_tasks(app, pending))
    });
    tasks.every("upgrade", Duration::from_secs(60), |app| async move {
        clusters::upgrade::all(&app).await
    });
    tasks.every("refresh", Duration::from_secs(60), |app| async move {
        clusters::refresh_copies::all(&app).await
    });
    tasks.every("expire_copies", Duration::from_secs(60), |app| async move {
        clusters::expire_copies::all(&app).await
    });
    tasks.with_state("verify_copies", Duration::from_secs(2), |app, retries| {
        Box::pin(clusters::verify_copies::all(app, retries))
    });
    tasks.every("expire_wal", Duration::from_secs(600), |app| async move {
        backups::archive_wal::expire_parts(&app).await
    });
    tasks.every("tidy", Duration::from_secs(600), |app| async move {
        restores::delete_replaced_data::after_restores(&app).await
    });
    tasks.every("disk_use_alerts", Duration::from_secs(600), |app| async move {
        hosts::disk_use::clear_alerts(&app).await
    });
    tasks.every("tidy_upgrades", Duration::from_secs(600), |app| async move {
        restores::delete_replaced_data::after_upgrades(&app).await
    });
    tasks.with_state("check_storages", Duration::from_secs(15), |app, examined| {
        Box::pin(storages::check_storages::all(app, examined))
    });
    tasks.every("compare_storages", Duration::from_secs(15), |app| async move {
        storages::compare_storages::all(&app).await
    });
    tasks.every("lock", Duration::from_secs(600), |app| async move {
        backups::object_lock::lock_all(&app).await
    });
    tasks.every("recovery_keys", Duration::from_secs(3600), |app| async move {
        restores::recovery_keys::all(&app).await
    });
    tasks.every("unknown_machines", Duration::from_secs(3600), |app| async move {
        hosts::providers::check_unknown_machines(&app).await
    });
    tasks.every("undeletable", Duration::from_secs(3600), |app| async move {
        storages::undeletable::all(&app).await
    });
    tasks.every("prune", Duration::from_secs(3600), |app| async move {
        storages::prune::all(&app).await
    });
    tasks.every("scrub", Duration::from_secs(3600), |app| async move {
        storages::scrub::all(&app).await
    });
    tasks.every("forget_deliveries", Duration::from_secs(3600), |app| async move {
        monitoring::deliver::prune_deliveries(&app).await
    });
    tasks.every("forget_people", Duration::from_secs(3600), |app| async move {
        requests::people::prune_sessions(&app).await
    });
    let sso_period = Duration::from_secs(sso::CHECK_SECONDS.unsigned_abs());
    tasks.every(
        "refresh_sso",
        sso_period,
        |app| async move { people::refresh_sso::all(&app).await },
    );
    tasks.every("prune_history", Duration::from_secs(3600), |app| async move {
        monitoring::history::prune(&app).await
    });
    tasks.with_state(
        "measure",
        Duration::from_secs(metrics::STEP_SECONDS.unsigned_abs()),
        |app, last| Box::pin(monitoring::measure::all(app, last)),
    );
    tasks.every("objects", Duration::from_secs(15), |app| async move {
        monitoring::objects::all(&app).await
    });
    tasks.every("retry_copies", backups::retry_copies::period(app), |app| async move {
        backups::retry_copies::all(&app).await
    });
    tasks.with_state("catch_up", Duration::from_secs(5), |app, behind| {
        Box::pin(backups::catch_up::all(app, behind))
    });
    tasks.every("first_backups", Duration::from_secs(2), |app| async move {
        backups::archive_wal::begin_new_chains(&app).await?;
        crate::requests::backups::first_backup::start_all(&app).await
    });
    tasks.every("offsite_copies", Duration::from_secs(5), |app| async move {
        backups::offsite::start_copies(&app).await
    });
    tasks.every("offsite_alerts", Duration::from_secs(30), |app| async move {
        backups::offsite::settle_alerts(&app).await
    });
    tasks.0
}

/// A task that runs at a fixed interval. `run` does one round.
pub struct Periodic {
    pub name: &'static str,
    pub period: Duration,
    pub run: Box<dyn Fn(Arc<App>) -> BoxFuture<'static, Result<()>> + Send + Sync>,
}

type RunWithState<S> = for<'a> fn(&'a App, &'a mut S) -> BoxFuture<'a, Result<()>>;

#[derive(Default)]
struct PeriodicList(Vec<Periodic>);

impl PeriodicList {
    fn every<R: Future<Output = Result<()>> + Send + 'static>(
        &mut self,
        name: &'static str,
        period: Duration,
        run: fn(Arc<App>) -> R,
    ) {
        self.0.push(Periodic { name, period, run: Box::new(move |app| Box::pin(run(app))) });
    }

    /// Adds a task that gets the same state in each run. The state outlives each run, also one that
    /// panics.
    fn with_state<S: Default + Send + 'static>(
        &mut self,
        name: &'static str,
        period: Duration,
        run: RunWithState<S>,
    ) {
        let state = Arc::new(tokio::sync::Mutex::new(S::default()));
        let run_once = move |app: Arc<App>| -> BoxFuture<'static, Result<()>> {
            let locking = state.clone().lock_owned();
            Box::pin(async move {
                let mut state = locking.await;
                run(&app, &mut state).await
            })
        };
        self.0.push(Periodic { name, period, run: Box::new(run_once) });
    }
}

struct Tasks<'a> {
    app: &'a Arc<App>,
    shutdown: &'a CancellationToken,
    /// The overrides that no task has taken yet.
    overrides: Overrides,
}

impl Tasks<'_> {
    /// Whether the task may run. It consumes the task's override, so call it once for each name.
    fn is_enabled(&mut self, name: &str) -> bool {
        let is_disabled = self.overrides.disabled.remove(name);
        if is_disabled {
            tracing::warn!("the background task {name} is disabled");
        }
        !is_disabled
    }

    fn spawn(&mut self, name: &str, task: impl Future<Output = ()> + Send + 'static) {
        if self.is_enabled(name) {
            tokio::spawn(task);
        }
    }
}

/// Runs the two one after the other, so that nothing that was read in one incarnation of etcd is
/// used in the next.
async fn sync_etcd_and_leaders(app: &App) -> Result<()> {
    let etcd = hosts::etcd::all(app).await;
    nodes::leaders::all(app).await.and(etcd)
}

async fn run_periodically(task: Periodic, shutdown: CancellationToken, app: Arc<App>) {
    let mut tick = tokio::time::interval(task.period);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while shutdown.run_until_cancelled(tick.tick()).await.is_some() {
        supervisor::run_supervised(&app, task.name, (task.run)(app.clone())).await;
    }
}

//! Runs restore tests, one at a time: regularly for the latest good backup of each cluster, and
//! soon for a suspicious one. When none of these is due, new WAL is replayed from a storage without
//! a read budget.
//!
//! A test without enough disk space is skipped with a sentence, and tried again the next day. After
//! a failed test, a new backup is started at once, as the cluster may have none that works.
//!
//! A test that a storage's read budget postpones leaves no record, so it stays due.
//!
//! Stored names call a restore test a *drill*.

use crate::{
    Actor, App,
    ops::backups::restore_test::{Drill, Scope},
    plan::{
        backups::{histories, replay, test_schedule},
        storages::{location, read_budget::Reader},
    },
    requests::{self, restores::recovery_keys},
    services::{
        backups::{restore_tests, wal_catalogue::WalCatalogue},
        storages::read_budget,
    },
    tasks::{backups::store_test_results, supervisor::repeat},
};
use mainstay_model::{
    ClusterId, ErrorKind, OperationId, OptionalExtension, Result, Time,
    backup::{Backup, StoredCopy, Verification},
    cluster::{Cluster, DesiredState},
    restore_test::{RestoreTestOutcome, RestoreTestRecord},
};
use mainstay_operations::{Operation, OperationFilter};
use mainstay_rpc::verbs::DescribeAgent;
use mainstay_store::{self as store, Paging};
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "drill";
/// The pause before a test that could not run is tried again.
const RETRY_SECONDS: i64 = 86_400;
const PERIOD: Duration = Duration::from_secs(600);
/// How many good backups of a cluster are searched for one that is old enough.
const BACKUPS_SEARCHED: i64 = 20;

pub async fn run(app: Arc<App>, shutdown: CancellationToken) {
    repeat(&app, NAME, PERIOD, &app.signals.restore_test_ended, shutdown, |app| Box::pin(all(app)))
        .await;
}

/// Runs the three jobs of this task. Each runs even if an earlier one has failed.
pub async fn all(app: &App) -> Result<()> {
    let backups_started = back_up_after_failed_tests(app).await;
    let test_started = start_next_test(app).await;
    let results_stored = store_test_results::all(app).await;
    backups_started.and(test_started).and(results_stored)
}

// ---- new backups after failed tests ----

/// Starts a backup of each cluster whose latest restore test failed and that has no good backup
/// since.
pub async fn back_up_after_failed_tests(app: &App) -> Result<()> {
    let clusters =
        store::restore_test_results::with_failures(&mut *app.store.read().await?).await?;
    for id in &clusters {
        if let Err(e) = back_up_after_failure(app, id).await {
            tracing::warn!(
                inside = e.internal_detail,
                "cluster {id} has no new backup yet after its restore test failed; retrying: {e}"
            );
        }
    }
    Ok(())
}

async fn back_up_after_failure(app: &App, id: &ClusterId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let Some(failed) = store::restore_test_results::failed_since(&mut tx, id).await? else {
        return Ok(());
    };
    let Some(cluster) = store::clusters::get(&mut tx, id).await.optional()? else { return Ok(()) };
    let newest = store::backups::newest(&mut tx, id, BACKUPS_SEARCHED).await?;
    if !is_running(&cluster) || !test_schedule::needs_new_backup(app.now(), &failed, &newest) {
        return Ok(());
    }
    let template = store::backups::get(&mut tx, &failed.backup).await.optional()?;
    let Some(template) = template.or(newest.into_iter().next()) else { return Ok(()) };
    let new_backup =
        requests::backups::begin_after_failed_test(app, &mut tx, &cluster, &template).await?;
    store::commit(tx).await?;
    tracing::warn!(
        "starting backup {new_backup} of {} because the restore test of {} failed",
        cluster.name,
        failed.backup
    );
    app.runner.wake();
    Ok(())
}

fn is_running(cluster: &Cluster) -> bool {
    cluster.desired_state == DesiredState::Running
        && cluster.phase.is_none()
        && cluster.deleted_at.is_none()
}

// ---- choosing the next test ----

/// A cluster that needs a restore test.
struct DueTest {
    backup: Backup,
    copy: StoredCopy,
    /// Whether the copy's storage has a read budget.
    has_budget: bool,
    history: Vec<RestoreTestRecord>,
    why: &'static str,
}

fn rules(app: &App) -> test_schedule::Rules {
    test_schedule::Rules {
        interval_days: app.options.restore_test_interval_days,
        min_backup_age_seconds: app.options.restore_test_delay_seconds,
        retry_seconds: RETRY_SECONDS,
    }
}

/// Starts at most one restore test: that of the cluster whose last one is the longest ago.
pub async fn start_next_test(app: &App) -> Result<()> {
    if app.options.restore_test_interval_days <= 0 || is_test_running(app).await? {
        return Ok(());
    }
    let mut free_bytes = None;
    let clusters = clusters_by_priority(app).await?;
    for cluster in &clusters {
        let Some(test) = due_test(app, cluster).await? else { continue };
        let free_bytes = match free_bytes {
            Some(free_bytes) => free_bytes,
            None => {
                *free_bytes.insert(app.agent.call(&DescribeAgent {}).await?.host.disk_free_bytes)
            }
        };
        match test_schedule::describe_space_shortage(
            app.now(),
            &test.backup,
            free_bytes,
            &test.history,
        ) {
            Some(why) => record_skipped(app, &test.backup, Scope::Separate, why).await?,
            None if start_test(app, cluster, &test).await? => return Ok(()),
            None => {}
        }
    }
    for cluster in clusters.iter().filter(|cluster| cluster.pitr.is_some()) {
        if start_replay(app, cluster).await? {
            break;
        }
    }
    Ok(())
}

async fn is_test_running(app: &App) -> Result<bool> {
    let filter = OperationFilter {
        kind: Some(Drill::KIND.into()),
        active_only: true,
        ..OperationFilter::default()
    };
    Ok(!app.runner.list(filter, None, 1).await?.items.is_empty())
}

/// Returns the running clusters: those with a suspicious backup first, then by the time of their
/// last restore test.
async fn clusters_by_priority(app: &App) -> Result<Vec<Cluster>> {
    let mut conn = app.store.read().await?;
    let last_tested: HashMap<ClusterId, Time> =
        store::restore_test_results::last_tries(&mut conn).await?.into_iter().collect();
    let mut clusters = store::clusters::all_alive(&mut conn).await?;
    let doubtful: HashSet<ClusterId> =
        store::backups::clusters_with_doubtful(&mut conn).await?.into_iter().collect();
    clusters.retain(|cluster| is_running(cluster) && !cluster.setup.attached);
    clusters.sort_by_key(|c| {
        (!doubtful.contains(&c.id), last_tested.get(&c.id).copied().unwrap_or(Time(0)))
    });
    Ok(clusters)
}

async fn due_test(app: &App, cluster: &Cluster) -> Result<Option<DueTest>> {
    let mut conn = app.store.read().await?;
    let mut newest = store::backups::newest_good(&mut conn, &cluster.id, BACKUPS_SEARCHED).await?;
    newest.extend(
        store::backups::newest(&mut conn, &cluster.id, BACKUPS_SEARCHED)
            .await?
            .into_iter()
            .filter(test_schedule::needs_clearing_test),
    );
    newest.sort_by(|a, b| (b.created_at, &b.id).cmp(&(a.created_at, &a.id)));
    // Replaced data is tested only to clear a suspicion, or if there is no other.
    let lineage = store::lineages::get(&mut conn, &cluster.id).await?.lineage;
    if newest.iter().any(|b| histories::is_current(&lineage, b)) {
        newest.retain(|b| {
            histories::is_current(&lineage, b)
                || test_schedule::needs_clearing_test(b) && !histories::precedes_restore(b)
        });
    }
    let Some(backup) = test_schedule::choose_backup(app.now(), &newest, rules(app)) else {
        return Ok(None);
    };
    let history =
        store::restore_test_results::list(&mut conn, &cluster.id, &Paging::default()).await?.items;
    let keys_changed = recovery_keys::changed_at(&mut conn, &cluster.project).await?;
    let why_due = |backup: &Backup| {
        // A test of the empty backup from the creation says nothing about a backup with data.
        let empty = cluster.setup.empty_backup.as_ref().filter(|empty| **empty != backup.id);
        let counted: Vec<_> =
            history.iter().filter(|test| Some(&test.backup) != empty).cloned().collect();
        test_schedule::due_reason(app.now(), backup, &counted, keys_changed, rules(app))
    };
    let Some(why) = why_due(backup) else { return Ok(None) };
    let budgets = read_budget::budgets(&mut conn, &cluster.project).await?;
    drop(conn);
    let due = |backup: &Backup, copy: StoredCopy, why| {
        let has_budget = budgets.contains_key(&copy.storage);
        DueTest { backup: backup.clone(), copy, has_budget, history: history.clone(), why }
    };
    if let Some(copy) = choose_copy(app, backup, &history).await? {
        return Ok(Some(due(backup, copy, why)));
    }
    // While the newest backup waits for a budget, an older one that is untested and costs nothing
    // is better than no test.
    let is_free = |copy: &StoredCopy| copy.is_good() && !budgets.contains_key(&copy.storage);
    newest.retain(|backup| backup.copies.iter().any(is_free));
    let older = test_schedule::choose_backup(app.now(), &newest, rules(app))
        .filter(|backup| backup.verification != Verification::Drilled);
    Ok(older.and_then(|backup| {
        Some(due(
            backup,
            test_schedule::choose_copy_among(backup, &history, is_free)?.clone(),
            why_due(backup)?,
        ))
    }))
}

/// Returns a copy in a storage without a read budget, or else in one whose budget allows a test
/// now.
async fn choose_copy(
    app: &App,
    backup: &Backup,
    history: &[RestoreTestRecord],
) -> Result<Option<StoredCopy>> {
    let mut conn = app.store.read().await?;
    let budgets = read_budget::budgets(&mut conn, &backup.project).await?;
    if let Some(free) = test_schedule::choose_copy_among(backup, history, |copy| {
        !budgets.contains_key(&copy.storage)
    }) {
        return Ok(Some(free.clone()));
    }
    let mut allowed = HashSet::new();
    for (storage, budget) in budgets {
        if read_budget::history(&mut conn, &storage, &backup.cluster).await?.allows(
            Reader::RestoreTest,
            Some(budget),
            app.now(),
        ) {
            allowed.insert(storage);
        }
    }
    Ok(test_schedule::choose_copy_among(backup, history, |copy| allowed.contains(&copy.storage))
        .cloned())
}

async fn record_skipped(app: &App, backup: &Backup, scope: Scope, why: String) -> Result<()> {
    tracing::warn!("no restore test of cluster {}: {why}", backup.cluster_name);
    let record =
        restore_tests::new_test_record(app, backup, RestoreTestOutcome::NotDone, None, Some(why));
    let record = RestoreTestRecord { is_about_wal: scope == Scope::Wal, ..record };
    let mut tx = app.store.begin_write().await?;
    store::restore_test_results::insert(&mut tx, &record).await?;
    store::commit(tx).await
}

/// Starts a replay of the WAL that no test has replayed yet, if one is due. Returns whether it did.
async fn start_replay(app: &App, cluster: &Cluster) -> Result<bool> {
    let now = app.now();
    let mut conn = app.store.read().await?;
    let history =
        store::restore_test_results::list(&mut conn, &cluster.id, &Paging::default()).await?.items;
    if !replay::is_due(now, &history) {
        return Ok(false);
    }
    let WalCatalogue { bases, mut parts, .. } = WalCatalogue::load(&mut conn, &cluster.id).await?;
    let mut storages = store::storages::list(&mut conn, &cluster.project).await?;
    drop(conn);
    storages.retain(|row| row.limits.read_budget.is_none());
    storages.sort_by_key(location::is_offsite);
    parts.retain(|part| storages.iter().any(|row| row.id == part.storage));
    let latest_end = now.plus_seconds(-rules(app).min_backup_age_seconds);
    let mut skipped = None;
    for (base, wal_bytes) in replay::untested_bases(now, &bases, &parts) {
        let copy = storages.iter().find_map(|row| {
            base.copies.iter().find(|copy| copy.storage == row.id && copy.is_good())
        });
        let Some(copy) = copy.filter(|_| base.finished_at <= Some(latest_end)) else { continue };
        let free_bytes = app.agent.call(&DescribeAgent {}).await?.host.disk_free_bytes;
        // The replayed data grows by up to the size of the WAL.
        let free_bytes = free_bytes.saturating_sub(wal_bytes.saturating_mul(2));
        match test_schedule::describe_space_shortage(now, base, free_bytes, &history) {
            Some(why) => skipped = Some((base, why)),
            None => return Ok(submit(app, base, copy, Scope::Wal).await?.is_some()),
        }
    }
    if let Some((base, why)) = skipped {
        record_skipped(app, base, Scope::Wal, format!("new WAL was not replayed: {why}")).await?;
    }
    Ok(false)
}

/// Returns `false` if the test did not start. A storage that is down keeps its budget for the next
/// day's attempt.
async fn start_test(app: &App, cluster: &Cluster, test: &DueTest) -> Result<bool> {
    if test.has_budget
        && let Err(e) = read_budget::measure(app, &test.copy.storage, cluster).await
    {
        let why = format!("storage {} could not be read: {}", test.copy.storage_name, e.message);
        return record_skipped(app, &test.backup, Scope::Combined, why).await.map(|()| false);
    }
    let scope = if test.has_budget { Scope::Combined } else { Scope::Separate };
    let Some(id) = submit(app, &test.backup, &test.copy, scope).await? else { return Ok(false) };
    tracing::info!(
        "testing the restore of backup {} of {}: {} ({id})",
        test.backup.id,
        test.backup.cluster_name,
        test.why
    );
    Ok(true)
}

/// Tests this backup out of turn, if the read budgets allow it and no other operation is using it.
pub(crate) async fn test_now(app: &App, backup: &Backup) -> Result<()> {
    let history = store::restore_test_results::list(
        &mut *app.store.read().await?,
        &backup.cluster,
        &Paging::default(),
    )
    .await?
    .items;
    let Some(copy) = choose_copy(app, backup, &history).await? else { return Ok(()) };
    submit(app, backup, &copy, Scope::Given).await.map(drop)
}

/// Returns `None` if another operation is using the backup, or a scrub has just used the budget.
async fn submit(
    app: &App,
    backup: &Backup,
    copy: &StoredCopy,
    scope: Scope,
) -> Result<Option<OperationId>> {
    if !read_budget::reserve(app, &copy.storage, &backup.cluster, Reader::RestoreTest).await? {
        return Ok(None);
    }
    let storage = Some((copy.storage.clone(), copy.storage_name.clone()));
    let submitted =
        requests::backups::start_restore_test_with(app, &Actor::mainstay(), backup, scope, storage)
            .await;
    if submitted.is_err() {
        read_budget::release(app, &copy.storage, &backup.cluster, Reader::RestoreTest).await?;
    }
    match submitted {
        Err(e) if e.kind == ErrorKind::Conflict => Ok(None),
        submitted => submitted.map(Some),
    }
}

//! Reports the downloads of scrubs and automatic restore tests from a storage: the forecast, the
//! last month, and postponed reads.
//!
//! A *scrub* reads a whole repository to find damage. A storage's *read budget* limits how many
//! such full reads it gets in a month.

use crate::{
    App,
    plan::storages::{
        read_budget::{FullRead, Reader, allowed_per_month, runs_per_month},
        scrub,
    },
    services::storages::read_budget,
};
use mainstay_model::{
    Result, StorageId, Time, backup::Backup, cluster::Cluster, restore_test::RestoreTestOutcome,
};
use mainstay_store::{self as store, Paging, storages::StorageRow};
use sqlx::AnyConnection;
use std::collections::HashMap;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ReadReport {
    /// In an average month, if the stored data keeps its size.
    pub expected_bytes: u64,
    pub last_month: Vec<FullRead>,
    pub postponed: Vec<DeferredRead>,
}

/// A read that is due and waits for the budget.
#[derive(Debug, Clone, PartialEq)]
pub struct DeferredRead {
    pub cluster_name: String,
    pub reader: Reader,
    /// `None` if the budget is 0.
    pub until: Option<Time>,
}

/// Estimates how many bytes scrubs and restore tests read from the storage in a month, and lists
/// last month's reads and the postponed ones. `None` for a storage whose reads are not counted.
pub async fn report(app: &App, row: &StorageRow) -> Result<Option<ReadReport>> {
    if !read_budget::is_counted(row) {
        return Ok(None);
    }
    let mut conn = app.store.read().await?;
    let budgets = read_budget::budgets(&mut conn, &row.project).await?;
    let with_wal = store::wal::clusters_in(&mut conn, &row.id).await?;
    let clusters =
        [store::clusters::all_alive(&mut conn).await?, store::clusters::in_bin(&mut conn).await?]
            .concat();
    let mut report = ReadReport {
        last_month: read_budget::last_month(&mut conn, &row.id, app.now()).await?,
        ..ReadReport::default()
    };
    for cluster in clusters.iter().filter(|cluster| cluster.project == row.project) {
        let newest = store::backups::last_good_in(&mut conn, &cluster.id, &row.id).await?;
        if newest.is_none() && !with_wal.contains(&cluster.id) {
            continue;
        }
        let tested = store::backups::last_good(&mut conn, &cluster.id).await?;
        let tested = tested.filter(|_| cluster.deleted_at.is_none() && !cluster.setup.attached);
        let share = tested.map_or(0.0, |backup| share_of_tests(&backup, &row.id, &budgets));
        let tests_per_month = share * runs_per_month(app.options.restore_test_interval_days);
        let (scrubs, allowed_tests) = allowed_per_month(
            runs_per_month(app.options.scrub_interval_days),
            tests_per_month,
            row.limits.read_budget,
        );
        for (reader, times) in [(Reader::Scrub, scrubs), (Reader::RestoreTest, allowed_tests)] {
            if times > 0.0 {
                report.expected_bytes += (times
                    * read_budget::estimate(&mut conn, row, &cluster.id, reader).await? as f64)
                    as u64;
            }
        }
        report
            .postponed
            .extend(find_deferred_read(app, &mut conn, row, cluster, Reader::Scrub).await?);
        if tests_per_month > 0.0 {
            report.postponed.extend(
                find_deferred_read(app, &mut conn, row, cluster, Reader::RestoreTest).await?,
            );
        }
    }
    Ok(Some(report))
}

/// Returns the fraction of the automatic restore tests of such a backup that read this storage.
/// Storages without a budget share the tests equally. One with a budget is read only if all have
/// one.
fn share_of_tests(backup: &Backup, storage: &StorageId, budgets: &HashMap<StorageId, u32>) -> f64 {
    let mut sources: Vec<&StorageId> =
        backup.copies.iter().filter(|copy| copy.is_good()).map(|copy| &copy.storage).collect();
    if sources.iter().any(|source| !budgets.contains_key(*source)) {
        sources.retain(|source| !budgets.contains_key(*source));
    }
    match sources.contains(&storage) {
        false => 0.0,
        // The other storages may have no budget left.
        true if budgets.contains_key(storage) => 1.0,
        true => 1.0 / sources.len() as f64,
    }
}

/// Returns the cluster's scrub or restore test if it is due, but the storage's budget does not
/// allow it yet.
async fn find_deferred_read(
    app: &App,
    conn: &mut AnyConnection,
    row: &StorageRow,
    cluster: &Cluster,
    reader: Reader,
) -> Result<Option<DeferredRead>> {
    let now = app.now();
    let until = read_budget::history(conn, &row.id, &cluster.id).await?.next_turn(
        reader,
        row.limits.read_budget,
        now,
    );
    if until.is_some_and(|turn| turn <= now) {
        return Ok(None);
    }
    let is_due = match reader {
        Reader::Scrub => {
            let last = store::scrubs::get(conn, &cluster.id, &row.id).await?;
            scrub::is_due(
                now,
                scrub::known_since(cluster, row),
                last.as_ref(),
                app.options.scrub_interval_days,
            )
        }
        Reader::RestoreTest => {
            let tests =
                store::restore_test_results::list(conn, &cluster.id, &Paging::new(Some(1), None)?)
                    .await?
                    .items;
            let next = tests
                .first()
                .filter(|t| t.result == RestoreTestOutcome::Passed)
                .map(|t| t.at.plus_days(app.options.restore_test_interval_days));
            next.is_none_or(|next| next <= now)
        }
    };
    Ok(is_due.then(|| DeferredRead { cluster_name: cluster.name.to_string(), reader, until }))
}

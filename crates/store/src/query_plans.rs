//! Tests that the bundled SQLite answers frequent queries without reading whole tables.

use crate::{Sealer, Store, alerts, backups, overviews, sqlite_url};
use sqlx::{AssertSqlSafe, Row};

/// The steps of a query's plan. The query may have one parameter.
async fn plan(sql: &str) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let store =
        Store::open(&sqlite_url(&dir.path().join("db")).unwrap(), Sealer::from_key([1; 32]))
            .await
            .unwrap();
    let rows = sqlx::query(AssertSqlSafe(format!("EXPLAIN QUERY PLAN {sql}")))
        .bind(0_i64)
        .fetch_all(store.pool())
        .await
        .unwrap();
    rows.iter().map(|row| row.try_get(3).unwrap()).collect()
}

#[tokio::test]
async fn retention_reads_only_lapsed_backups() {
    assert_eq!(
        plan(backups::SELECT_CLUSTERS_WITH_EXPIRED).await,
        ["SEARCH backups USING COVERING INDEX backups_lapses (lapses_at<?)"]
    );
}

#[tokio::test]
async fn backups_of_all_projects_are_found_by_status() {
    let sql = format!(
        "SELECT doc FROM backups WHERE status = $1 AND {} ORDER BY created_at DESC, id DESC",
        backups::IN_ANY_PROJECT
    );
    assert_eq!(
        plan(&sql).await[0],
        "SEARCH backups USING INDEX backups_status (project=? AND status=?)"
    );
}

#[tokio::test]
async fn open_alerts_come_from_a_partial_index() {
    let steps = plan(alerts::SELECT_OPEN).await;
    assert!(
        ["alerts_open", "alerts_cluster"].iter().any(|index| steps[0].ends_with(index)),
        "{steps:?}"
    );
}

#[tokio::test]
async fn overviews_scan_only_their_page() {
    let steps = plan(&overviews::sql(1..2)).await;
    let mut scans = steps.iter().filter_map(|step| step.strip_prefix("SCAN "));
    // `p` and `g` are the query's aliases for the requested clusters and their last good backups.
    assert!(scans.all(|table| ["p", "g", "CONSTANT ROW"].contains(&table)), "{steps:#?}");
}

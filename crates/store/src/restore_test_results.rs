//! The results of restore tests, which are also a history of how long restores take.
//!
//! The table is called `drills`, after the former name of restore tests.

use crate::{Page, Paging, doc, error::error, query::Query, select::Select};
use mainstay_model::{
    ClusterId, Result, Time,
    restore_test::{RestoreTestOutcome, RestoreTestRecord},
};
use sqlx::{AnyConnection, Row};

const LIST: &str = "drills";
/// How many results are kept for each cluster.
const MAX_PER_CLUSTER: i64 = 200;

/// Inserts the result, and deletes the cluster's oldest ones beyond the limit. A result that is
/// only about WAL gets a prefix in the column `result`, so that the searches for passed and failed
/// tests skip it.
pub async fn insert(conn: &mut AnyConnection, test: &RestoreTestRecord) -> Result<()> {
    let sql = "INSERT INTO drills (id, cluster, at, result, doc) VALUES ($1, $2, $3, $4, $5)";
    let prefix = if test.is_about_wal { "wal_" } else { "" };
    Query::new(sql)
        .bind(test.id.as_str())
        .bind(test.cluster.as_str())
        .bind(test.at.micros())
        .bind(format!("{prefix}{}", doc::variant_name(&test.result)?))
        .bind(doc::write(test)?)
        .execute(conn)
        .await?;
    let delete_oldest = "DELETE FROM drills WHERE cluster = $1 AND at < (SELECT at FROM drills \
        WHERE cluster = $1 ORDER BY at DESC LIMIT 1 OFFSET $2)";
    Query::new(delete_oldest)
        .bind(test.cluster.as_str())
        .bind(MAX_PER_CLUSTER - 1)
        .execute(conn)
        .await
}

/// Deletes the results from before `before` of deleted clusters without backups.
pub async fn prune(conn: &mut AnyConnection, before: Time) -> Result<()> {
    let sql = "DELETE FROM drills WHERE at < $1
        AND NOT EXISTS (SELECT 1 FROM clusters c WHERE c.id = drills.cluster AND c.deleted_at IS NULL)
        AND NOT EXISTS (SELECT 1 FROM backups b WHERE b.cluster = drills.cluster)";
    Query::new(sql).bind(before.micros()).execute(conn).await
}

/// Returns a page of the matching rows, newest first.
pub async fn list(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    paging: &Paging,
) -> Result<Page<RestoreTestRecord>> {
    let select = Select::new("SELECT doc FROM drills")
        .and_if("cluster = ?", Some(cluster.to_string()))?
        .after("(at, id) < (?, ?)", paging.after(LIST)?)?;
    let items = select.docs(conn, " ORDER BY at DESC, id DESC", paging.rows()?).await?;
    Ok(Page::from_rows(items, paging, LIST, |d: &RestoreTestRecord| {
        (d.at.micros(), d.id.to_string())
    }))
}

/// Returns the cluster's newest test that passed.
pub async fn last_passed(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
) -> Result<Option<RestoreTestRecord>> {
    newest(conn, cluster, RestoreTestOutcome::Passed).await
}

async fn newest(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    result: RestoreTestOutcome,
) -> Result<Option<RestoreTestRecord>> {
    let sql = "SELECT doc FROM drills WHERE result = $1 AND cluster = $2 \
        ORDER BY at DESC, id DESC LIMIT 1";
    let row = Query::new(sql)
        .bind(doc::variant_name(&result)?)
        .bind(cluster.as_str())
        .fetch_optional(conn)
        .await?;
    row.as_ref().map(doc::read).transpose()
}

/// Returns the cluster's newest failed test, unless a test has passed since. Tests that could not
/// run are ignored.
pub async fn failed_since(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
) -> Result<Option<RestoreTestRecord>> {
    let Some(failed) = newest(conn, cluster, RestoreTestOutcome::Failed).await? else {
        return Ok(None);
    };
    let passed = last_passed(conn, cluster).await?;
    Ok(passed.is_none_or(|p| (p.at, &p.id) < (failed.at, &failed.id)).then_some(failed))
}

/// Returns the clusters that have a failed test.
pub async fn with_failures(conn: &mut AnyConnection) -> Result<Vec<ClusterId>> {
    let sql = "SELECT DISTINCT cluster FROM drills WHERE result = $1 ORDER BY cluster";
    let rows = Query::new(sql)
        .bind(doc::variant_name(&RestoreTestOutcome::Failed)?)
        .fetch_all(conn)
        .await?;
    rows.iter()
        .map(|row| ClusterId::try_from(row.try_get::<String, _>(0).map_err(error)?))
        .collect()
}

/// Returns the time of each cluster's last attempt at a test, whatever its outcome.
pub async fn last_tries(conn: &mut AnyConnection) -> Result<Vec<(ClusterId, Time)>> {
    let rows =
        Query::new("SELECT cluster, MAX(at) FROM drills GROUP BY cluster").fetch_all(conn).await?;
    let read = |row: &sqlx::any::AnyRow| {
        let cluster = ClusterId::try_from(row.try_get::<String, _>(0).map_err(error)?)?;
        Ok((cluster, Time::from_micros(row.try_get(1).map_err(error)?)))
    };
    rows.iter().map(read).collect()
}

/// Returns the time of the newest test with this result, for each cluster that is not deleted.
pub async fn newest_of_all(
    conn: &mut AnyConnection,
    result: RestoreTestOutcome,
) -> Result<Vec<(ClusterId, Time)>> {
    let sql = "SELECT c.id, (SELECT MAX(d.at) FROM drills d \
        WHERE d.result = $1 AND d.cluster = c.id) FROM clusters c \
        WHERE c.deleted_at IS NULL";
    let rows = Query::new(sql).bind(doc::variant_name(&result)?).fetch_all(conn).await?;
    let read = |row: &sqlx::any::AnyRow| {
        let at: Option<i64> = row.try_get(1).map_err(error)?;
        let cluster = ClusterId::try_from(row.try_get::<String, _>(0).map_err(error)?)?;
        Ok(at.map(|at| (cluster, Time::from_micros(at))))
    };
    rows.iter().filter_map(|row| read(row).transpose()).collect()
}

impl doc::Document for RestoreTestRecord {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}

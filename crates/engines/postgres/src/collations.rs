//! The order of text comes from ICU or the C library of the host. If that changes, an index of text
//! misses rows, and a unique one accepts duplicates. PostgreSQL records the version of the rules
//! for each database and each named collation.

use crate::{
    cells::Cells,
    connect::{Session, admin, admin_in, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_model::{
    Error, ErrorCode,
    backup::{COLLATIONS_CHECK, Check},
    error::sanitize,
};
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

/// The collations of the session's database whose version has changed; 100 is the default one. Of
/// the many named ones only those that an index uses are asked about.
const CHANGED: &str = "
WITH used AS MATERIALIZED (
    SELECT c.oid, c.collname::text AS name, c.collversion AS recorded FROM pg_collation c WHERE c.collversion IS NOT NULL AND c.oid <> 100
       AND c.oid IN (SELECT unnest(indcollation) FROM pg_index
                     UNION SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass AND classid = 'pg_class'::regclass)
), changed AS (
    SELECT * FROM (SELECT oid, name, recorded, pg_collation_actual_version(oid) AS actual FROM used
                   UNION ALL SELECT 100, 'default', datcollversion, pg_database_collation_actual_version(oid)
                               FROM pg_database WHERE datname = current_database()) versions
     WHERE recorded <> actual
)";

/// Expressions and conditions may compare text although the keys are none. $1 includes all named
/// collations but those of bytes.
const AFFECTED: &str = "
SELECT c.oid, textsend(c.oid::regclass::text) FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
 WHERE c.relkind = 'i' AND c.relpersistence <> 't' AND i.indisready
   AND (EXISTS (SELECT FROM unnest(i.indcollation) o WHERE o IN (SELECT oid FROM changed) OR $1 AND o NOT IN (0, 100, 950, 951))
        OR (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL) AND EXISTS (SELECT FROM changed))
 ORDER BY i.indisunique DESC, c.oid";

const RECORD_VERSIONS: &str = "
DO $$ DECLARE name text; BEGIN
    FOR name IN SELECT oid::regcollation::text FROM pg_collation
                 WHERE oid <> 100 AND collencoding IN (-1, pg_char_to_encoding(getdatabaseencoding()))
                   AND CASE WHEN collversion IS NOT NULL THEN collversion <> pg_collation_actual_version(oid) END LOOP
        EXECUTE format('ALTER COLLATION %s REFRESH VERSION', name);
    END LOOP;
    IF (SELECT datcollversion <> pg_database_collation_actual_version(oid) FROM pg_database WHERE datname = current_database()) THEN
        EXECUTE format('ALTER DATABASE %I REFRESH COLLATION VERSION', current_database());
    END IF;
END $$";

/// Everybody who uses a table waits behind a `REINDEX` that waits for it. An isolated instance has
/// a limit of temporary files that is too low for large indexes.
const LIMITS: &str = "SET lock_timeout = '3s'; SET temp_file_limit = -1";
const LOCK_ATTEMPTS: u32 = 10;
/// How many indexes an error names.
const NAMED: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Changed,
    /// `pg_upgrade` does not keep the versions of PostgreSQL's own named collations, so all of them
    /// count as changed.
    AfterUpgrade,
}

/// Templates too: a database that is created takes its order from one.
pub(super) async fn databases(node: &Node) -> Result<Vec<Name>> {
    const ALL: &str = "SELECT textsend(datname::text) FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1";
    let rows = admin(node).await?.query(ALL, &[]).await.map_err(sql("listing the databases"))?;
    rows.iter().map(|row| Ok(Name::new(row.cell(0)?))).collect()
}

pub(super) async fn changed(node: &Node) -> Result<Vec<String>> {
    let mut all = BTreeSet::new();
    for database in databases(node).await? {
        let Some(session) = admin_in(node, &database).await? else { continue };
        let versions = format!("{CHANGED} SELECT textsend(name), recorded, actual FROM changed");
        for row in session
            .query(&versions, &[])
            .await
            .map_err(sql("comparing the versions of collations"))?
        {
            let name = sanitize(&Name::new(row.cell(0)?).to_string());
            let recorded: &str = row.cell(1)?;
            let actual: &str = row.cell(2)?;
            all.insert(format!(
                "collation {name} was version {} and is {}",
                sanitize(recorded),
                sanitize(actual)
            ));
        }
    }
    Ok(all.into_iter().collect())
}

/// A warning for restored data that was sorted by other rules.
pub(super) async fn check(node: &Node) -> Result<Option<Check>> {
    let changed = changed(node).await?;
    let warning = || {
        format!(
            "this host sorts text by other rules than the backup's indexes were built with ({}), so queries may miss rows; run \
             `mainstay cluster reindex {}` before clients write",
            changed.join("; "),
            node.plan.cluster_name
        )
    };
    Ok((!changed.is_empty()).then(|| Check::skipped(COLLATIONS_CHECK, warning())))
}

/// Returns how many indexes were rebuilt. One that fails does not stop the others, but its database
/// keeps the old version.
pub(super) async fn reindex(node: &Node, scope: Scope, progress: &Progress) -> Result<u64> {
    let mut rebuilt = 0;
    let mut failures = vec![];
    for database in databases(node).await? {
        let Some(session) = admin_in(node, &database).await? else { continue };
        session.batch_execute(LIMITS).await.map_err(sql("preparing to rebuild indexes"))?;
        let affected = format!("{CHANGED} {AFFECTED}");
        let failed_before = failures.len();
        for row in session
            .query(&affected, &[&(scope == Scope::AfterUpgrade)])
            .await
            .map_err(sql("listing the indexes of text"))?
        {
            if progress.is_cancelled() {
                return Err(Error::conflict(
                    ErrorCode::Cancelled,
                    "rebuilding the indexes was cancelled",
                ));
            }
            let name = format!(
                "index {} in database {}",
                sanitize(&Name::new(row.cell(1)?).to_string()),
                sanitize(&database.to_string())
            );
            progress.start_phase(&format!("rebuilding {name}"));
            match rebuild(&session, row.cell(0)?).await? {
                None => rebuilt += 1,
                Some(why) => failures.push(format!("{name}: {why}")),
            }
        }
        if failures.len() == failed_before {
            session
                .batch_execute(RECORD_VERSIONS)
                .await
                .map_err(sql("recording the versions of collations"))?;
        }
    }
    if failures.is_empty() {
        return Ok(rebuilt);
    }
    let count = failures.len();
    let named = failures[..failures.len().min(NAMED)].join(". ");
    Err(Error::failed(
        ErrorCode::ReindexFailed,
        format!("{count} of the indexes could not be rebuilt; correct that and try again. {named}"),
    ))
}

/// Why the index could not be rebuilt, if so.
async fn rebuild(session: &Session, index: u32) -> Result<Option<String>> {
    let statement = format!(
        "DO $$ BEGIN IF EXISTS (SELECT FROM pg_class WHERE oid = {index}) THEN EXECUTE format('REINDEX INDEX %s', {index}::regclass); \
         END IF; END $$"
    );
    for _ in 0..LOCK_ATTEMPTS {
        let Err(e) = session.batch_execute(&statement).await else { return Ok(None) };
        match e.as_db_error() {
            None => return Err(sql("rebuilding an index")(e)),
            Some(refused) => match *refused.code() {
                SqlState::LOCK_NOT_AVAILABLE | SqlState::T_R_DEADLOCK_DETECTED => {
                    tokio::time::sleep(std::time::Duration::from_secs(1)).await
                }
                SqlState::UNIQUE_VIOLATION => {
                    return Ok(Some(format!(
                        "{} Delete the duplicate rows; to find them without the index, SET enable_indexscan = off, enable_indexonlyscan \
                         = off and enable_bitmapscan = off",
                        refused
                            .detail()
                            .unwrap_or("It has duplicates.")
                            .chars()
                            .take(300)
                            .collect::<String>()
                    )));
                }
                _ => return Ok(Some(refused.message().into())),
            },
        }
    }
    Ok(Some("a long transaction uses its table".into()))
}

//! Detects changed collations, and rebuilds the indexes that use them.
//!
//! The sort order of text comes from ICU or the host's C library. If it changes, a text index
//! misses rows, and a unique one accepts duplicates. PostgreSQL records the collation version for
//! each database and each named collation.

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, server_message, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Sensitive,
    backup::{COLLATIONS_CHECK, Check},
    error::sanitize,
};
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

/// Defines `changed`: the collations of the session's database whose version has changed. OID 100
/// is the default collation. Of the many named ones, only those that an index uses are checked.
const WITH_CHANGED: &str = "
WITH used AS MATERIALIZED (
    SELECT c.oid, c.collname::text AS name, c.collversion AS recorded
    FROM pg_collation c
    WHERE c.collversion IS NOT NULL
        AND c.oid <> 100
        AND c.oid IN (
            SELECT unnest(indcollation) FROM pg_index
            UNION
            SELECT refobjid
            FROM pg_depend
            WHERE refclassid = 'pg_collation'::regclass AND classid = 'pg_class'::regclass
        )
),
changed AS (
    SELECT *
    FROM (
        SELECT oid, name, recorded, pg_collation_actual_version(oid) AS actual FROM used
        UNION ALL
        SELECT 100, 'default', datcollversion, pg_database_collation_actual_version(oid)
        FROM pg_database
        WHERE datname = current_database()
    ) versions
    WHERE recorded <> actual
)";

/// Lists the indexes to rebuild. Expressions and predicates may compare text even if no key is
/// text. If `$1` is true, all named collations but `C` and `POSIX` count as changed. Those two have
/// the OIDs 950 and 951, and 0 stands for no collation.
///
/// `$1` also adds the B-trees (403) of `char(n)` (1042) and `interval` (1186). Earlier minor
/// releases deduplicated them wrongly, and `amcheck` reports such an index as damaged.
const AFFECTED_INDEXES: &str = "
SELECT c.oid, textsend(c.oid::regclass::text)
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE c.relkind = 'i'
    AND c.relpersistence <> 't'
    AND i.indisready
    AND (
        EXISTS (
            SELECT
            FROM unnest(i.indcollation) o
            WHERE o IN (SELECT oid FROM changed) OR $1 AND o NOT IN (0, 100, 950, 951)
        )
        OR (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL) AND EXISTS (SELECT FROM changed)
        OR $1 AND c.relam = 403 AND EXISTS (
            SELECT
            FROM unnest(i.indclass) o JOIN pg_opclass k ON k.oid = o
            WHERE k.opcintype IN (1042, 1186)
        )
    )
ORDER BY i.indisunique DESC, c.oid";

/// Records the host's current versions for the named collations and for the database, after which
/// they no longer count as changed.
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

/// The lock timeout is short, because every user of a table queues behind a waiting `REINDEX`. The
/// `temp_file_limit` of an isolated instance is too low for large indexes.
const REINDEX_SETTINGS: &str = "SET lock_timeout = '3s'; SET temp_file_limit = -1";
const LOCK_ATTEMPTS: u32 = 10;
/// The maximum number of indexes that an error names.
const MAX_NAMED_INDEXES: usize = 5;

/// Selects the indexes that are rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReindexScope {
    /// Only the indexes whose collation has another version than the recorded one.
    Changed,
    /// `pg_upgrade` does not keep the versions of PostgreSQL's own named collations, so all of them
    /// count as changed. The indexes that an earlier release may have built wrongly are rebuilt too.
    AfterUpgrade,
}

/// Lists the databases including the templates, from which new databases take their collation.
pub(super) async fn databases_and_templates(node: &Node) -> Result<Vec<Name>> {
    // The connection limit -2 marks a database whose `DROP` was interrupted.
    const DATABASES: &str = "SELECT textsend(datname::text) FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1";
    let rows = connect_admin(node)
        .await?
        .query(DATABASES, &[])
        .await
        .map_err(sql("listing the databases"))?;
    rows.iter().map(|row| Ok(Name::new(row.cell(0)?))).collect()
}

/// Describes each collation whose version has changed, in all databases.
pub(super) async fn describe_changes(node: &Node) -> Result<Vec<String>> {
    let mut changes = BTreeSet::new();
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        let versions =
            format!("{WITH_CHANGED} SELECT textsend(name), recorded, actual FROM changed");
        for row in session
            .query(&versions, &[])
            .await
            .map_err(sql("comparing the versions of collations"))?
        {
            let name = sanitize(&Name::new(row.cell(0)?).to_string());
            let recorded: &str = row.cell(1)?;
            let actual: &str = row.cell(2)?;
            changes.insert(format!(
                "collation {name} was version {} and is {}",
                sanitize(recorded),
                sanitize(actual)
            ));
        }
    }
    Ok(changes.into_iter().collect())
}

/// Returns a warning if the restored data was sorted with other collation versions.
pub(super) async fn check_restored(node: &Node) -> Result<Option<Check>> {
    let changed = describe_changes(node).await?;
    if changed.is_empty() {
        return Ok(None);
    }
    let rebuild = ActionKind::RebuildIndexes.on(&node.plan.cluster_name);
    let warning = format!(
        "this host sorts text by other rules than the backup's indexes were built with ({}), so \
         queries may miss rows; run {rebuild} before clients write",
        changed.join("; ")
    );
    Ok(Some(Check::skipped(COLLATIONS_CHECK, Message::new(warning, [rebuild]))))
}

/// Rebuilds the affected indexes, and returns their number. An index that fails does not stop the
/// others, but its database keeps the old collation version.
pub(super) async fn reindex(node: &Node, scope: ReindexScope, progress: &Progress) -> Result<u64> {
    let mut rebuilt = 0;
    let mut failures = vec![];
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        session
            .batch_execute(REINDEX_SETTINGS)
            .await
            .map_err(sql("preparing to rebuild indexes"))?;
        let affected = format!("{WITH_CHANGED} {AFFECTED_INDEXES}");
        let failed_before = failures.len();
        for row in session
            .query(&affected, &[&(scope == ReindexScope::AfterUpgrade)])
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
            match rebuild_index(&session, row.cell(0)?).await? {
                None => rebuilt += 1,
                Some(reason) => failures.push(format!("{name}: {reason}")),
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
    let named = failures[..failures.len().min(MAX_NAMED_INDEXES)].join(". ");
    Err(Error::failed(
        ErrorCode::ReindexFailed,
        format!("{count} of the indexes could not be rebuilt; correct that and try again. {named}"),
    ))
}

/// Rebuilds one index. Returns the reason if the server refuses. `None` means success, or that the
/// index was dropped meanwhile. It retries while the table is locked.
async fn rebuild_index(session: &Session, index: u32) -> Result<Option<String>> {
    let statement = format!(
        "DO $$ BEGIN IF EXISTS (SELECT FROM pg_class WHERE oid = {index}) THEN EXECUTE format('REINDEX INDEX %s', {index}::regclass); \
         END IF; END $$"
    );
    for _ in 0..LOCK_ATTEMPTS {
        let Err(e) = session.batch_execute(&statement).await else { return Ok(None) };
        match e.as_db_error() {
            None => return Err(sql("rebuilding an index")(e)),
            Some(db_error) => match *db_error.code() {
                SqlState::LOCK_NOT_AVAILABLE | SqlState::T_R_DEADLOCK_DETECTED => {
                    tokio::time::sleep(std::time::Duration::from_secs(1)).await
                }
                SqlState::UNIQUE_VIOLATION => {
                    return Ok(Some(format!(
                        "{} Delete the duplicate rows; to find them without the index, SET enable_indexscan = off, enable_indexonlyscan \
                         = off and enable_bitmapscan = off",
                        Sensitive(
                            db_error
                                .detail()
                                .unwrap_or("It has duplicates.")
                                .chars()
                                .take(300)
                                .collect::<String>()
                        )
                    )));
                }
                _ => return Ok(Some(server_message(db_error))),
            },
        }
    }
    Ok(Some("a long transaction uses its table".into()))
}

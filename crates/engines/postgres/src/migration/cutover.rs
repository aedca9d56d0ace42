//! Ends a live migration. First all replicated tables are compared, in snapshots that both sides
//! take at the same position of the source's WAL. Then writes pause, and only what replication has
//! not carried since is copied and compared.
//!
//! `name` is the name of the migration's publication and subscription. `verified` is the text that
//! [`verify`] returned as its `mark`: the [`Table::stamp`] of each published table and then a hash
//! of the catalogues, separated by spaces. It shows what has changed since the comparison.

use super::{
    FROM_USER_TABLES,
    access::SourceAccess,
    as_notes, catalogue,
    check::{self, MAY_TERMINATE},
    content::{self, Comparison, display_name, is_among},
    copy::refresh_views,
    database, live,
    logical_readiness::{LARGE_OBJECT_BYTES, MAX_PAUSED_BYTES},
    login::{self, Login, do_block},
    psql_session::{PsqlSession, SessionPair},
    publication::{self, memberships_sql},
    qualified_name::{QualifiedName, quoted_name},
    settings,
    target::connect_target,
    unreplicated,
};
use crate::connect::{Session, ident, literal, sql};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{LiveVerification, SourceDatabase},
    progress::Progress,
    wait::Wait,
};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::{Error, ErrorCode};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

/// How long the cluster may take to catch up while writers are not blocked.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it may take while they are blocked.
const BLOCKED_CATCH_UP_TIMEOUT: Duration = Duration::from_millis(700);
const MAX_BLOCK_ATTEMPTS: u32 = 5;

/// A table of the source.
#[derive(Deserialize)]
struct Table {
    name: QualifiedName,
    is_published: bool,
    /// A hash that changes with every statement that could change rows without WAL, or keep changes
    /// out of the publication.
    stamp: String,
    bytes: u64,
}

/// Returns the source's tables, and the size of its large objects.
async fn read_tables(session: &mut PsqlSession, name: &str) -> Result<(Vec<Table>, u64)> {
    let memberships = memberships_sql(name);
    let query = format!(
        "SELECT json_build_array(
             coalesce(
                 json_agg(
                     json_build_object(
                         'name', json_build_array(n.nspname, c.relname),
                         'is_published', EXISTS (SELECT {memberships}),
                         'stamp', left(
                             md5(
                                 concat_ws(
                                     ' ', c.oid, c.xmin, c.relfilenode,
                                     (
                                         SELECT string_agg(
                                             concat(r.xmin, '/', p.xmin), ' '
                                         ) {memberships}
                                     ),
                                     (
                                         SELECT string_agg(a.xmin::text, ' ' ORDER BY attnum)
                                         FROM pg_attribute a
                                         WHERE attrelid = c.oid
                                     )
                                 )
                             ),
                             16
                         ),
                         'bytes', coalesce(pg_table_size(c.oid), 0)
                     )
                 ),
                 '[]'
             ),
             {LARGE_OBJECT_BYTES}
         )
         {FROM_USER_TABLES} AND c.relkind = 'r';"
    );
    session.query_json(&query).await
}

/// Returns the tables that are copied or compared while writes pause: those that are not published,
/// or whose stamp has changed since the verification. Fails if that would take too long.
async fn unverified_tables(
    session: &mut PsqlSession,
    name: &str,
    verified: &str,
) -> Result<Vec<Table>> {
    let verified: BTreeSet<&str> = verified.split(' ').collect();
    let (mut tables, large_objects) = read_tables(session, name).await?;
    tables.retain(|table| !table.is_published || !verified.contains(table.stamp.as_str()));
    tables.sort_by_key(|table| std::cmp::Reverse(table.bytes));
    let bytes = tables.iter().fold(large_objects, |sum, table| sum.saturating_add(table.bytes));
    if bytes <= MAX_PAUSED_BYTES {
        return Ok(tables);
    }
    let largest = tables
        .iter()
        .take(5)
        .filter(|table| table.bytes > large_objects)
        .map(|table| display_name(&table.name));
    let names: Vec<String> =
        largest.chain((large_objects > 0).then(|| "large objects".into())).collect();
    let message = format!(
        "{} MB are not replicated, or were altered since the comparison, which is too much for a short pause: {}; run the cutover \
         again, and if it fails again, cancel the migration and use --method once",
        bytes >> 20,
        names.join(", ")
    );
    Err(Error::conflict(ErrorCode::PauseTooLong, message))
}

/// Waits until the cluster has applied everything that the source has committed so far. Returns
/// `false` after `timeout`.
async fn wait_for_catch_up(
    source: &mut PsqlSession,
    cluster: &Session,
    name: &str,
    timeout: Duration,
) -> Result<bool> {
    // The worker records an LSN when it begins with a message, so it has applied everything before
    // that LSN.
    const HAS_PASSED: &str = "SELECT EXISTS (SELECT FROM pg_stat_subscription
        WHERE subname = $1::text AND relid IS NULL AND received_lsn > $2::text::pg_lsn)";
    let mut wait = Wait::new(timeout, Duration::from_millis(5));
    let target_lsn = source
        .query_text(&format!(
            "SELECT pg_current_wal_insert_lsn(); {}",
            publication::flush_wal_sql(name)
        ))
        .await?;
    while !cluster
        .query_one_scalar::<bool, _>(HAS_PASSED, &[&name, &target_lsn])
        .await
        .map_err(sql("looking at the subscription"))?
    {
        if !wait.tick().await {
            return Ok(false);
        }
    }
    Ok(true)
}

fn cluster_behind_error() -> Error {
    Error::unavailable(
        ErrorCode::ClusterBehind,
        "the cluster did not receive the last changes in time; try again when the source has fewer writes",
    )
}

/// Returns the statements that begin a transaction in which no other session writes to a published
/// table.
///
/// The first locks block no writer, and cancel autovacuum. The second locks block writers for at
/// most 300 ms, which is less than it takes to become the victim of a deadlock. A table that could
/// not be locked comes first in the next attempt, which converges on the order in which the
/// applications write.
fn block_writers_sql(name: &str) -> String {
    let body = format!(
        "DECLARE t regclass; until timestamptz; tables regclass[] := ARRAY(SELECT c.oid {FROM_USER_TABLES} AND c.relkind = 'r' AND EXISTS (SELECT {}));
BEGIN
    SET LOCAL lock_timeout = '3s';
    FOREACH t IN ARRAY tables LOOP EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', t); END LOOP;
    FOR try IN 1..30 LOOP
        BEGIN
            until := clock_timestamp() + interval '300ms';
            FOREACH t IN ARRAY tables LOOP
                PERFORM set_config('lock_timeout', greatest(1, 1000 * extract(epoch FROM until - clock_timestamp()))::int::text, true);
                EXECUTE format('LOCK TABLE ONLY %s IN SHARE MODE', t);
            END LOOP;
            SET LOCAL lock_timeout = '1s';
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            tables := t || array_remove(tables, t);
            PERFORM pg_sleep(0.3);
        END;
    END LOOP;
    RAISE 'a transaction that has written to % stays open at the source; end it, and run the cutover again', t;
END",
        memberships_sql(name)
    );
    format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '3s'; {}", do_block(&body))
}

/// Blocks the writers, and returns the blocking session once the cluster has all their changes.
/// They continue when that session ends, or is idle for 3 s. `source` is another session.
async fn block_writers(
    node: &Node,
    from: &Login,
    source: &mut PsqlSession,
    name: &str,
) -> Result<PsqlSession> {
    let mut blocker = PsqlSession::open(node, from.clone(), SOURCE).await?;
    let cluster = connect_target(node).await?;
    for _ in 0..MAX_BLOCK_ATTEMPTS {
        if !wait_for_catch_up(source, &cluster, name, CATCH_UP_TIMEOUT).await? {
            break;
        }
        blocker.query_text(&block_writers_sql(name)).await?;
        if wait_for_catch_up(source, &cluster, name, BLOCKED_CATCH_UP_TIMEOUT).await? {
            return Ok(blocker);
        }
        blocker.query_text("ROLLBACK;").await?;
        sleep(BLOCKED_CATCH_UP_TIMEOUT).await;
    }
    Err(cluster_behind_error())
}

/// Returns the statements that begin a transaction with a snapshot of the tables. It locks them
/// against `TRUNCATE`, which would empty them in the snapshot too.
fn begin_snapshot_sql() -> String {
    let lock = "EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', t);";
    let body = format!(
        "DECLARE t regclass; BEGIN FOR t IN SELECT c.oid {FROM_USER_TABLES} AND c.relkind = 'r' LOOP {lock} END LOOP; END"
    );
    format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL lock_timeout = '300ms'; {} SET LOCAL lock_timeout = '10s';",
        do_block(&body)
    )
}

/// Compares the published tables while applications keep writing. Writers are blocked only until
/// both sides have taken their snapshots. Returns the result, and the mark for [`cut_over`].
pub(super) async fn verify(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    progress: &Progress,
) -> Result<LiveVerification> {
    let from = login::source(node, source).await?;
    // The lag is not needed, but this call fails if replication is not working.
    live::lag(node, source, name).await?;
    live::follow_new_tables(node, source, name, progress).await?;
    database::admit_user(node, false).await?;
    unreplicated::copy_extension_rows(node, &from).await?;
    let mut comparison = Comparison::open(node, &from).await?;
    settings::copy(node, &mut comparison.sides.source).await?;
    let mut blocker = block_writers(node, &from, &mut comparison.sides.source, name).await?;
    comparison.sides.query_text(&begin_snapshot_sql()).await?;
    // This fails if the session has lost its locks meanwhile.
    blocker.query_text("COMMIT;").await?;
    drop(blocker);
    let (tables, _) = read_tables(&mut comparison.sides.source, name).await?;
    let (published, unpublished): (Vec<_>, Vec<_>) =
        tables.into_iter().partition(|table| table.is_published);
    let catalogue_fingerprint = catalogue::fingerprint(&mut comparison.sides.source).await?;
    let mark = published
        .iter()
        .map(|table| table.stamp.as_str())
        .chain([catalogue_fingerprint.as_str()])
        .collect::<Vec<_>>()
        .join(" ");
    // This fails early if too much would be left for the pause.
    unverified_tables(&mut comparison.sides.source, name, &mark).await?;
    comparison
        .compare_tables(&is_among(
            &published.into_iter().map(|table| table.name).collect::<Vec<_>>(),
        ))
        .await?;
    // These tables are copied and compared during the pause, so they are only counted here.
    for table in unpublished {
        let rows = comparison
            .sides
            .source
            .query_json(&format!("SELECT count(*) FROM ONLY {};", quoted_name(&table.name)))
            .await?;
        comparison.add_table(rows);
    }
    comparison.sides.query_text("COMMIT;").await?;
    // A changed definition is reported first, as it explains a difference and can be corrected.
    live::require_same_objects(node, &mut comparison.sides).await?;
    let hint =
        "replication does not carry changes such as ALTER TABLE … USING; start the migration again";
    let mut migrated = comparison.result().map_err(|e| e.with_hint(hint))?;
    // Replication carries no change of owners or privileges.
    let access = SourceAccess::read(node, &mut comparison.sides.source).await?;
    access.copy(node).await?;
    // Replication does not fill materialized views, which still have the rows of the copy.
    refresh_views(node, from).await?;
    migrated.notes.extend(as_notes(access.checks(node)));
    migrated.notes.extend(catalogue::notes(node, &mut comparison.sides, true).await?);
    Ok(LiveVerification { arrived: migrated, mark })
}

/// Stops the writes at the source, and copies what is left. The source becomes read-only in the
/// transaction that blocks the writers, so nothing has changed if that ends early. Sessions that
/// began meanwhile are terminated after it, and their changes are waited for.
pub(super) async fn cut_over(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    verified: &str,
) -> Result<CutoverMark> {
    let from = login::source(node, source).await?;
    let database = ident(&source.database);
    let check_writers = check_writers_sql();
    let terminate = format!("{TERMINATE_SESSIONS}{MAY_TERMINATE};");
    let (mut sides, admin) =
        tokio::try_join!(SessionPair::open(node, &from), connect_target(node))?;
    // The checks come first, so that a foreseeable failure terminates no session.
    sides.source.query_text(&check_writers).await?;
    let mut tables = unverified_tables(&mut sides.source, name, verified).await?;
    if !verified.ends_with(&catalogue::fingerprint(&mut sides.source).await?) {
        live::require_same_objects(node, &mut sides).await?;
    }
    // The blocking session replaces the source's, so the next statements run in its transaction.
    sides.source = block_writers(node, &from, &mut sides.source, name).await?;
    let read_only = format!("ALTER DATABASE {database} SET default_transaction_read_only = on;");
    sides.source.query_text(&format!("{check_writers} {read_only} {terminate} COMMIT; {terminate} SELECT pg_sleep(0.2); {terminate} SELECT pg_sleep({SETTLE_SECONDS});")).await?;
    // Writes are paused from here on. The final comparison detects any later one by this counter.
    let written = sides.source.query_text(WRITTEN_ROWS).await?;
    if !wait_for_catch_up(&mut sides.source, &admin, name, CATCH_UP_TIMEOUT).await? {
        return Err(cluster_behind_error());
    }
    publication::require_unchanged(&mut sides.source, name).await?;
    let is_as_verified = verified.ends_with(&catalogue::fingerprint(&mut sides.source).await?);
    if !is_as_verified {
        live::require_same_objects(node, &mut sides).await?;
        tables = unverified_tables(&mut sides.source, name, verified).await?;
    }
    settings::copy(node, &mut sides.source).await?;
    let unpublished: Vec<QualifiedName> =
        tables.iter().filter(|table| !table.is_published).map(|table| table.name.clone()).collect();
    let (has_large_objects, ()) = tokio::try_join!(
        unreplicated::copy(node, &from, &unpublished),
        copy_sequences(&mut sides)
    )?;
    if has_large_objects || !is_as_verified {
        SourceAccess::read(node, &mut sides.source).await?.copy(node).await?;
    }
    // The worker commits asynchronously, and this commit flushes all earlier ones.
    live::mark_complete(&admin, name).await?;
    Ok(CutoverMark {
        written,
        unverified: tables.into_iter().map(|table| table.name).collect(),
        is_as_verified,
    })
}

/// Copies the values of the sequences. Replication leaves them out, so the next row would get a
/// number that is taken.
async fn copy_sequences(sides: &mut SessionPair) -> Result<()> {
    let setval = |(name, (value, is_called)): (&QualifiedName, &(i64, bool))| {
        format!("SELECT setval({}, {value}, {is_called});\n", literal(&quoted_name(name)))
    };
    let statements: String =
        content::read_sequences(&mut sides.source).await?.iter().map(setval).collect();
    sides.cluster.query_text(&format!("BEGIN; {statements} COMMIT;")).await.map(drop)
}

/// Terminates the sessions that meet the appended condition, as they keep the setting that they
/// began with. WAL senders continue, as one sends the changes to the cluster.
pub(super) const TERMINATE_SESSIONS: &str =
    "SELECT pg_terminate_backend(a.pid) FROM pg_stat_activity a
 WHERE a.datname = current_database() AND a.pid <> pg_backend_pid() AND a.usesysid IS NOT NULL
   AND a.backend_type IS DISTINCT FROM 'walsender' AND ";

/// The seconds that sessions may take to end, and servers before version 15 to count their writes.
pub(super) const SETTLE_SECONDS: &str =
    "CASE WHEN current_setting('server_version_num')::int < 150000 THEN 1 ELSE 0.2 END";

/// Returns a statement that fails if writes cannot be stopped.
pub(super) fn check_writers_sql() -> String {
    format!(
        "DO $strangers$ DECLARE names text; BEGIN
    PERFORM pg_stat_clear_snapshot();
    SELECT string_agg(usename, ', ') INTO names FROM ({}) x;
    IF names IS NOT NULL THEN
        RAISE 'sessions of % could still write, and may not be ended; close them, or unless they are superusers run: \
               GRANT pg_signal_backend TO %', names, quote_ident(current_user);
    END IF;
END $strangers$;",
        check::unstoppable_writers_query()
    )
}

/// Selects a counter that grows with every written row. The own tables of TimescaleDB and `pg_cron`
/// are left out, as they keep recording their jobs.
pub(super) const WRITTEN_ROWS: &str =
    "SELECT coalesce(sum(n_tup_ins + n_tup_upd + n_tup_del), 0) FROM pg_stat_user_tables
 WHERE (schemaname !~ '^_timescaledb_' OR relname LIKE '%chunk')
   AND (schemaname, relname) <> ('cron', 'job_run_details');";

/// The state of the source when its writes stopped.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CutoverMark {
    /// The result of [`WRITTEN_ROWS`].
    pub written: String,
    /// At a cutover, the tables that have not been compared in their current state.
    pub unverified: Vec<QualifiedName>,
    /// At a cutover, whether all objects are unchanged since their differences were listed.
    pub is_as_verified: bool,
}

impl CutoverMark {
    /// Parses the JSON of a cutover's mark. A migration that is not live has no cutover: its mark
    /// comes from `stop_writes`, and is only the result of [`WRITTEN_ROWS`].
    pub(crate) fn read(text: &str) -> CutoverMark {
        serde_json::from_str(text).unwrap_or_else(|_| CutoverMark {
            written: text.into(),
            unverified: vec![],
            is_as_verified: false,
        })
    }
}

//! The end of a live migration. First all followed tables are compared, in snapshots that both
//! sides take at the same position of the source's log. Then writes pause, and only what the log
//! has not carried since is copied and compared.

use super::{
    OWN, catalogue,
    check::{self, MAY_END},
    content::{self, Comparison, Name, among, displayed, quoted},
    live,
    logical_readiness::{LARGE_OBJECT_BYTES, MOST_PAUSED_BYTES},
    login::{self, Login, block},
    psql_session::{PsqlSession, SessionPair},
    publication::{self, memberships},
    settings,
    target::target,
    unreplicated,
};
use crate::connect::{Session, ident, literal, sql};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{LiveVerification, SourceDatabase},
    progress::Progress,
};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::{Error, ErrorCode};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

/// For changes to arrive while nobody waits for them.
const CATCH_UP: Duration = Duration::from_secs(10);
/// The same while writers are held.
const CATCH_UP_HELD: Duration = Duration::from_millis(700);
const HOLD_TRIES: u32 = 5;

/// A table of the source.
#[derive(Deserialize)]
struct Table {
    name: Name,
    is_published: bool,
    /// Changes with every statement that could change rows without the log, or keep changes out of
    /// the publication.
    stamp: String,
    bytes: u64,
}

/// The tables, and the size of the large objects.
async fn tables(session: &mut PsqlSession, name: &str) -> Result<(Vec<Table>, u64)> {
    let memberships = memberships(name);
    let question = format!(
        "SELECT json_build_array(coalesce(json_agg(json_build_object(
    'name', json_build_array(n.nspname, c.relname),
    'is_published', EXISTS (SELECT {memberships}),
    'stamp', left(md5(concat_ws(' ', c.oid, c.xmin, c.relfilenode, (SELECT string_agg(concat(r.xmin, '/', p.xmin), ' ') {memberships}),
                                (SELECT string_agg(a.xmin::text, ' ' ORDER BY attnum) FROM pg_attribute a WHERE attrelid = c.oid))), 16),
    'bytes', coalesce(pg_table_size(c.oid), 0))), '[]'), {LARGE_OBJECT_BYTES}) {OWN} AND c.relkind = 'r';"
    );
    session.read(&question).await
}

/// The tables that are copied or compared while writes pause, as they are not published or have
/// another stamp than was verified. An error if that would take too long.
async fn unverified(session: &mut PsqlSession, name: &str, verified: &str) -> Result<Vec<Table>> {
    let verified: BTreeSet<&str> = verified.split(' ').collect();
    let (mut tables, large_objects) = tables(session, name).await?;
    tables.retain(|table| !table.is_published || !verified.contains(table.stamp.as_str()));
    tables.sort_by_key(|table| std::cmp::Reverse(table.bytes));
    let bytes = tables.iter().fold(large_objects, |sum, table| sum.saturating_add(table.bytes));
    if bytes <= MOST_PAUSED_BYTES {
        return Ok(tables);
    }
    let largest = tables
        .iter()
        .take(5)
        .filter(|table| table.bytes > large_objects)
        .map(|table| displayed(&table.name));
    let names: Vec<String> =
        largest.chain((large_objects > 0).then(|| "large objects".into())).collect();
    let sentence = format!(
        "{} MB are not replicated, or were altered since the comparison, which is too much for a short pause: {}; run the cutover \
         again, and if it fails again, cancel the migration and use --method once",
        bytes >> 20,
        names.join(", ")
    );
    Err(Error::conflict(ErrorCode::PauseTooLong, sentence))
}

/// Whether the cluster has applied all that the source has committed until now.
async fn caught_up(
    source: &mut PsqlSession,
    cluster: &Session,
    name: &str,
    within: Duration,
) -> Result<bool> {
    // The worker notes a position when it begins with a message, so it is done with all before.
    const PASSED: &str = "SELECT EXISTS (SELECT FROM pg_stat_subscription
        WHERE subname = $1::text AND relid IS NULL AND received_lsn > $2::text::pg_lsn)";
    let until = Instant::now() + within;
    let goal = source
        .ask(&format!("SELECT pg_current_wal_insert_lsn(); {}", publication::touch(name)))
        .await?;
    while !cluster
        .query_one_scalar::<bool, _>(PASSED, &[&name, &goal])
        .await
        .map_err(sql("looking at the subscription"))?
    {
        if Instant::now() > until {
            return Ok(false);
        }
        sleep(Duration::from_millis(5)).await;
    }
    Ok(true)
}

fn too_slow() -> Error {
    Error::unavailable(
        ErrorCode::ClusterBehind,
        "the cluster did not receive the last changes in time; try again when the source has fewer writes",
    )
}

/// Begins a transaction in which nobody else writes to a published table. The first locks hold no
/// writer up, and make autovacuum give way. Writers wait for 300 ms at most for the others, less
/// than it takes to become the victim of a deadlock. A table that could not be locked comes first
/// in the next try, which leads to the order in which the applications write.
fn hold_writers(name: &str) -> String {
    let body = format!(
        "DECLARE t regclass; until timestamptz; tables regclass[] := ARRAY(SELECT c.oid {OWN} AND c.relkind = 'r' AND EXISTS (SELECT {}));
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
        memberships(name)
    );
    format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '3s'; {}", block(&body))
}

/// Returns a session that holds the writers, when the cluster has all their changes. They go on
/// when it ends, or is silent for 3 s. `source` is another session.
async fn hold(
    node: &Node,
    from: &Login,
    source: &mut PsqlSession,
    name: &str,
) -> Result<PsqlSession> {
    let mut holder = PsqlSession::open(node, from.clone(), SOURCE).await?;
    let cluster = target(node).await?;
    for _ in 0..HOLD_TRIES {
        if !caught_up(source, &cluster, name, CATCH_UP).await? {
            break;
        }
        holder.ask(&hold_writers(name)).await?;
        if caught_up(source, &cluster, name, CATCH_UP_HELD).await? {
            return Ok(holder);
        }
        holder.ask("ROLLBACK;").await?;
        sleep(CATCH_UP_HELD).await;
    }
    Err(too_slow())
}

/// Begins a transaction that sees the tables as they are now. `TRUNCATE` would empty them for it
/// too, so it has to wait.
fn snapshot() -> String {
    let lock = "EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', t);";
    let body = format!(
        "DECLARE t regclass; BEGIN FOR t IN SELECT c.oid {OWN} AND c.relkind = 'r' LOOP {lock} END LOOP; END"
    );
    format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL lock_timeout = '300ms'; {} SET LOCAL lock_timeout = '10s';",
        block(&body)
    )
}

pub(super) async fn verify(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    progress: &Progress,
) -> Result<LiveVerification> {
    let from = login::source(node, source).await?;
    live::lag(node, source, name).await?;
    live::follow_new_tables(node, source, name, progress).await?;
    let mut both = Comparison::open(node, &from).await?;
    settings::copy(node, &mut both.sides.source).await?;
    let mut holder = hold(node, &from, &mut both.sides.source, name).await?;
    both.sides.ask(&snapshot()).await?;
    // Fails if the session has lost its locks meanwhile.
    holder.ask("COMMIT;").await?;
    drop(holder);
    let (published, others): (Vec<_>, Vec<_>) =
        tables(&mut both.sides.source, name).await?.0.into_iter().partition(|t| t.is_published);
    let of_catalogue = catalogue::stamp(&mut both.sides.source).await?;
    let mark = published
        .iter()
        .map(|table| table.stamp.as_str())
        .chain([of_catalogue.as_str()])
        .collect::<Vec<_>>()
        .join(" ");
    unverified(&mut both.sides.source, name, &mark).await?;
    both.tables(&among(&published.into_iter().map(|table| table.name).collect::<Vec<_>>())).await?;
    for table in others {
        let rows = both
            .sides
            .source
            .read(&format!("SELECT count(*) FROM ONLY {};", quoted(&table.name)))
            .await?;
        both.count(rows);
    }
    both.sides.ask("COMMIT;").await?;
    // A definition that has changed meanwhile explains a difference, and can be made up for.
    live::same_definitions(node, &mut both.sides).await?;
    let cause =
        "replication does not carry changes such as ALTER TABLE … USING; start the migration again";
    let mut arrived = both.result().map_err(|e| e.with_hint(cause))?;
    arrived.notes.extend(catalogue::notes(node, &mut both.sides, true).await?);
    Ok(LiveVerification { arrived, mark })
}

/// The source becomes read-only in the transaction that holds the writers: where that ends early,
/// nothing has changed. Sessions that began meanwhile are ended after it, and their changes waited
/// for.
pub(super) async fn hand_over(
    node: &Node,
    source: &SourceDatabase,
    name: &str,
    verified: &str,
) -> Result<CutoverMark> {
    let from = login::source(node, source).await?;
    let database = ident(&source.database);
    let refuse = refuse_strangers();
    let end = format!("{END_SESSIONS}{MAY_END};");
    let (mut sides, admin) = tokio::try_join!(SessionPair::open(node, &from), target(node))?;
    // What is known to fail ends no session.
    sides.source.ask(&refuse).await?;
    let mut tables = unverified(&mut sides.source, name, verified).await?;
    if !verified.ends_with(&catalogue::stamp(&mut sides.source).await?) {
        live::same_definitions(node, &mut sides).await?;
    }
    sides.source = hold(node, &from, &mut sides.source, name).await?;
    let read_only = format!("ALTER DATABASE {database} SET default_transaction_read_only = on;");
    sides.source.ask(&format!("{refuse} {read_only} {end} COMMIT; {end} SELECT pg_sleep(0.2); {end} SELECT pg_sleep({ENDED});")).await?;
    let written = sides.source.ask(WRITTEN).await?;
    if !caught_up(&mut sides.source, &admin, name, CATCH_UP).await? {
        return Err(too_slow());
    }
    publication::watch(&mut sides.source, name).await?;
    let is_as_verified = verified.ends_with(&catalogue::stamp(&mut sides.source).await?);
    if !is_as_verified {
        live::same_definitions(node, &mut sides).await?;
        tables = unverified(&mut sides.source, name, verified).await?;
    }
    settings::copy(node, &mut sides.source).await?;
    let unpublished: Vec<Name> =
        tables.iter().filter(|table| !table.is_published).map(|table| table.name.clone()).collect();
    tokio::try_join!(unreplicated::copy(node, &from, &unpublished), copy_sequences(&mut sides))?;
    // The worker commits without waiting for the disk, and this commit waits for all before it.
    live::mark_complete(&admin, name).await?;
    Ok(CutoverMark {
        written,
        unverified: tables.into_iter().map(|table| table.name).collect(),
        is_as_verified,
    })
}

/// Replication leaves them out, and the next row would get a number that is taken.
async fn copy_sequences(sides: &mut SessionPair) -> Result<()> {
    let one = |(name, (value, called)): (&Name, &(i64, bool))| {
        format!("SELECT setval({}, {value}, {called});\n", literal(&quoted(name)))
    };
    let set: String = content::sequences(&mut sides.source).await?.iter().map(one).collect();
    sides.cluster.ask(&format!("BEGIN; {set} COMMIT;")).await.map(drop)
}

/// Sessions keep the setting that they began with. The one that sends changes to the cluster goes
/// on.
pub(super) const END_SESSIONS: &str = "SELECT pg_terminate_backend(a.pid) FROM pg_stat_activity a
 WHERE a.datname = current_database() AND a.pid <> pg_backend_pid() AND a.usesysid IS NOT NULL
   AND a.backend_type IS DISTINCT FROM 'walsender' AND ";

/// How many seconds sessions may take to end, and servers before version 15 to count what those
/// wrote.
pub(super) const ENDED: &str =
    "CASE WHEN current_setting('server_version_num')::int < 150000 THEN 1 ELSE 0.2 END";

/// A statement that fails if writes cannot be stopped.
pub(super) fn refuse_strangers() -> String {
    format!(
        "DO $strangers$ DECLARE names text; BEGIN
    PERFORM pg_stat_clear_snapshot();
    SELECT string_agg(usename, ', ') INTO names FROM ({}) x;
    IF names IS NOT NULL THEN
        RAISE 'sessions of % could still write, and may not be ended; close them, or unless they are superusers run: \
               GRANT pg_signal_backend TO %', names, quote_ident(current_user);
    END IF;
END $strangers$;",
        check::strangers()
    )
}

/// Grows with every row that is written. TimescaleDB goes on keeping a record of its jobs.
pub(super) const WRITTEN: &str =
    "SELECT coalesce(sum(n_tup_ins + n_tup_upd + n_tup_del), 0) FROM pg_stat_user_tables
 WHERE schemaname !~ '^_timescaledb_' OR relname LIKE '%chunk';";

/// The source when its writes stopped.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CutoverMark {
    /// The answer to [`WRITTEN`].
    pub written: String,
    /// At a cutover, the tables that have not been compared as they are now.
    pub unverified: Vec<Name>,
    /// At a cutover, whether all objects are as they were when their differences were listed.
    pub is_as_verified: bool,
}

impl CutoverMark {
    /// Without a cutover, a mark is the bare number.
    pub(crate) fn read(text: &str) -> CutoverMark {
        serde_json::from_str(text).unwrap_or_else(|_| CutoverMark {
            written: text.into(),
            unverified: vec![],
            is_as_verified: false,
        })
    }
}

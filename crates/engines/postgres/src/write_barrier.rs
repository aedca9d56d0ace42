//! Pauses writes for a group backup.
//!
//! In each database that has clients, one transaction locks every table against writes; reads
//! continue. It locks `pg_class` first, so that no table is created between listing and locking.
//! Databases without clients would each cost a connection, so `pg_database` is locked instead,
//! which makes new logins wait. The server releases the locks when the timeout expires or the
//! session ends, even if Mainstay has died.
//!
//! The locks are granted only when no other transaction has uncommitted writes. If one stays open
//! too long, the pause fails with an error that names it.

use crate::{
    Postgres,
    capture::source::capture,
    cells::{Cells, first_column},
    connect::{Session, connect_admin, connect_admin_to, ident, list_databases, sql},
    names::Name,
};
use async_trait::async_trait;
use futures::future::try_join_all;
use mainstay_drivers::{
    Result,
    engine::{Node, WriteBarrier, WriteHold},
    gate::CaptureGate,
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_model::{Error, ErrorCode};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio_postgres::error::SqlState;

/// How long open write transactions are waited for. New writers queue meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Blocks DDL, which needs a conflicting lock on `pg_class`.
const BLOCK_DDL: &str = "LOCK TABLE pg_catalog.pg_class IN SHARE MODE";

const TABLES: &str = "
SELECT textsend(n.nspname::text), textsend(c.relname::text)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
   AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname NOT LIKE 'pg\\_toast%'
 ORDER BY n.nspname, c.relname";

/// Locks all tables without naming them. This is for names that are not valid UTF-8, which this
/// client cannot send.
const LOCK_ALL_TABLES: &str = "
DO LANGUAGE plpgsql $lock$
DECLARE tables text;
BEGIN
  SELECT string_agg(format('ONLY %I.%I', n.nspname, c.relname), ', ' ORDER BY n.nspname, c.relname) INTO tables
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
   WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
     AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname NOT LIKE 'pg\\_toast%';
  EXECUTE 'LOCK TABLE ' || tables || ' IN EXCLUSIVE MODE';
END $lock$";

/// Selects the databases with a session that could write.
const ACTIVE_DATABASES: &str = "
SELECT DISTINCT datid
FROM pg_stat_activity
WHERE datid <> 0
    AND pid <> pg_backend_pid()
    AND backend_type NOT IN ('autovacuum worker', 'walsender')";

/// Blocks new logins, as each login reads `pg_database`. Logins also queue behind this lock while
/// it waits, so its timeout is short.
const BLOCK_LOGINS: &str = "SAVEPOINT open; SET LOCAL lock_timeout = 300; LOCK TABLE pg_catalog.pg_database IN ACCESS EXCLUSIVE MODE";
const ALLOW_LOGINS: &str = "ROLLBACK TO SAVEPOINT open";

const CURRENT_DATABASE: &str = "SELECT oid FROM pg_database WHERE datname = current_database()";

/// How often blocking the logins is tried, before every database gets a session that locks its
/// tables.
const MAX_ATTEMPTS: u32 = 3;

/// Blocks writes to large objects, which are in no user table.
const LOCK_LARGE_OBJECTS: &str = "LOCK TABLE pg_catalog.pg_largeobject IN EXCLUSIVE MODE";

/// Describes the transactions with uncommitted writes, oldest first.
const WRITERS: &str = "
SELECT string_agg(
    format(
        '%s (process %s, %s s)',
        coalesce(nullif(application_name, ''), 'a client'),
        pid,
        extract(epoch FROM now() - xact_start)::bigint
    ),
    ', ' ORDER BY xact_start
)
FROM pg_stat_activity
WHERE backend_xid IS NOT NULL AND pid <> pg_backend_pid()";

#[async_trait]
impl WriteBarrier for Postgres {
    fn waits_for_transactions(&self) -> bool {
        true
    }

    async fn hold_writes(&self, node: &Node, max_duration: Duration) -> Result<Box<dyn WriteHold>> {
        let main_session = connect_admin(node).await?;
        match TableLocks::new(node, main_session, max_duration).await {
            Ok(locked) => Ok(Box::new(locked)),
            Err(e) if e.code == ErrorCode::WritersBusy => {
                Err(busy_error(node, &connect_admin(node).await?).await)
            }
            Err(e) => Err(e),
        }
    }

    async fn capture_at_gate(
        &self,
        node: &Node,
        gate: Arc<dyn CaptureGate>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        capture(node, None, Some(gate), progress).await
    }
}

/// Opens a session that blocks the writes to one database. Returns `None` if the database was
/// dropped.
async fn lock_database(
    node: &Node,
    database: &Name,
    max_duration: Duration,
) -> Result<Option<Session>> {
    let Some(session) = connect_admin_to(node, database).await? else { return Ok(None) };
    lock_tables(&session, database, max_duration).await?;
    Ok(Some(session))
}

/// Begins a transaction that blocks DDL and all writes in the session's database. The server ends
/// it after it was idle for `max_duration`.
async fn lock_tables(session: &Session, database: &Name, max_duration: Duration) -> Result<()> {
    let limits = format!(
        "SET lock_timeout = {}; SET idle_in_transaction_session_timeout = {}; BEGIN; {BLOCK_DDL}",
        LOCK_TIMEOUT.as_millis(),
        max_duration.as_millis()
    );
    let action = format!("pausing writes to {database}");
    session.batch_execute(&limits).await.map_err(lock_error(&action))?;
    let rows = session.query(TABLES, &[]).await.map_err(sql(&action))?;
    let tables: Vec<_> = rows
        .iter()
        .map(|row| Ok((Name::new(row.cell(0)?), Name::new(row.cell(1)?))))
        .collect::<Result<_>>()?;
    let quoted_names: Option<Vec<String>> = tables
        .iter()
        .map(|(schema, table)| {
            Some(format!("{}.{}", ident(schema.as_str()?), ident(table.as_str()?)))
        })
        .collect();
    let lock = match quoted_names {
        Some(names) if names.is_empty() => LOCK_LARGE_OBJECTS.to_string(),
        Some(names) => {
            format!(
                "{LOCK_LARGE_OBJECTS}; LOCK TABLE ONLY {} IN EXCLUSIVE MODE",
                names.join(", ONLY ")
            )
        }
        None => format!("{LOCK_LARGE_OBJECTS}; {LOCK_ALL_TABLES}"),
    };
    session.batch_execute(&lock).await.map_err(lock_error(&action))
}

/// Converts the error of a `LOCK`. A timeout or a deadlock becomes `WritersBusy`, which
/// `hold_writes` replaces with the message of [`busy_error`].
fn lock_error(action: &str) -> impl Fn(tokio_postgres::Error) -> Error {
    move |e| match e.code() {
        Some(&SqlState::LOCK_NOT_AVAILABLE | &SqlState::T_R_DEADLOCK_DETECTED) => {
            Error::unavailable(ErrorCode::WritersBusy, action.to_string())
        }
        Some(&SqlState::OUT_OF_MEMORY) => Error::failed(
            ErrorCode::TooManyTables,
            format!(
                "{action}: there are more tables than locks; raise max_locks_per_transaction and restart the cluster"
            ),
        ),
        _ => sql(action)(e),
    }
}

async fn busy_error(node: &Node, session: &Session) -> Error {
    let writers: Option<String> = session.query_one_scalar(WRITERS, &[]).await.unwrap_or_default();
    let writers = writers.unwrap_or_else(|| "a transaction that has already ended".into());
    let message = format!(
        "writes to {} could not be paused within {LOCK_TIMEOUT:?}, because of open write transactions: {writers}",
        node.plan.name
    );
    Error::unavailable(ErrorCode::WritersBusy, message)
}

/// The sessions whose transactions block all writes.
struct TableLocks {
    node: String,
    /// The session in the database `postgres`. It also locks `pg_database`, unless every other
    /// database has a session.
    main_session: Session,
    /// The other databases, by OID.
    databases: BTreeMap<u32, Name>,
    /// The sessions that lock the tables of other databases, by the OID of the database.
    sessions: BTreeMap<u32, Session>,
}

/// The result of an attempt to block logins. They stay blocked only with `Done`.
enum BlockOutcome {
    Done,
    /// A client has connected to one of the unlocked databases first.
    ClientConnected,
    /// A transaction has read `pg_database` and may keep its lock for hours, as a dump does.
    CatalogueInUse,
}

impl TableLocks {
    /// Locks the tables of the databases that have clients, and blocks logins to protect the
    /// others. If blocking the logins fails, it locks the tables of all databases instead.
    async fn new(node: &Node, main_session: Session, max_duration: Duration) -> Result<TableLocks> {
        let own_oid: u32 = main_session
            .query_one_scalar(CURRENT_DATABASE, &[])
            .await
            .map_err(sql("pausing writes"))?;
        let other_databases: BTreeMap<u32, Name> = list_databases(&main_session)
            .await?
            .into_iter()
            .filter(|(id, _)| *id != own_oid)
            .collect();
        lock_tables(&main_session, &Name::new(b"postgres"), max_duration).await?;
        let mut locks = TableLocks {
            node: node.plan.name.clone(),
            main_session,
            databases: other_databases,
            sessions: BTreeMap::new(),
        };
        for _ in 0..MAX_ATTEMPTS {
            let active = locks.active_databases().await?;
            locks.lock_databases(node, |id| active.contains(&id), max_duration).await?;
            if locks.sessions.len() == locks.databases.len() {
                return Ok(locks);
            }
            match locks.block_logins().await? {
                BlockOutcome::Done => return Ok(locks),
                BlockOutcome::ClientConnected => {}
                BlockOutcome::CatalogueInUse => break,
            }
        }
        locks.lock_databases(node, |_| true, max_duration).await?;
        Ok(locks)
    }

    /// Locks the tables of the selected databases, each with a session of its own.
    async fn lock_databases(
        &mut self,
        node: &Node,
        is_selected: impl Fn(u32) -> bool,
        max_duration: Duration,
    ) -> Result<()> {
        let unlocked = self
            .databases
            .iter()
            .filter(|(id, _)| is_selected(**id) && !self.sessions.contains_key(id));
        let locking = unlocked.map(|(id, name)| async move {
            Ok::<_, Error>((*id, lock_database(node, name, max_duration).await?))
        });
        let locked = try_join_all(locking).await?;
        for (id, session) in locked {
            match session {
                Some(session) => drop(self.sessions.insert(id, session)),
                None => drop(self.databases.remove(&id)),
            }
        }
        Ok(())
    }

    /// Blocks logins, so that no client reaches the databases whose tables are not locked.
    async fn block_logins(&self) -> Result<BlockOutcome> {
        let action = "closing databases without clients";
        let outcome = match self.main_session.batch_execute(BLOCK_LOGINS).await {
            Ok(()) => {
                if self.has_locked_all(&self.active_databases().await?) {
                    return Ok(BlockOutcome::Done);
                }
                BlockOutcome::ClientConnected
            }
            Err(e) if e.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                BlockOutcome::CatalogueInUse
            }
            Err(e) => return Err(sql(action)(e)),
        };
        self.main_session.batch_execute(ALLOW_LOGINS).await.map_err(sql(action))?;
        Ok(outcome)
    }

    /// Returns the databases with a session that could write. The statistics snapshot is cleared
    /// first, as a transaction otherwise keeps its first view of `pg_stat_activity`.
    async fn active_databases(&self) -> Result<BTreeSet<u32>> {
        let action = "looking for sessions that can write";
        self.main_session
            .batch_execute("SELECT pg_stat_clear_snapshot()")
            .await
            .map_err(sql(action))?;
        let rows = self.main_session.query(ACTIVE_DATABASES, &[]).await.map_err(sql(action))?;
        first_column(&rows)
    }

    /// Whether the tables of all these databases are locked.
    fn has_locked_all(&self, active: &BTreeSet<u32>) -> bool {
        self.databases.keys().all(|id| self.sessions.contains_key(id) || !active.contains(id))
    }
}

#[async_trait]
impl WriteHold for TableLocks {
    /// Checks that every session is alive, as the locks last exactly as long as their transactions.
    async fn confirm(&mut self) -> Result<()> {
        let sessions =
            self.sessions.values().chain([&self.main_session]).map(|s| s.batch_execute("SELECT"));
        let lost = || {
            Error::unavailable(
                ErrorCode::HoldLost,
                format!("the pause of writes to {} ended too early", self.node),
            )
        };
        try_join_all(sessions).await.map_err(|_| lost())?;
        // A client that was in the middle of its login when `pg_database` was locked is visible by
        // now.
        if self.has_locked_all(&self.active_databases().await?) { Ok(()) } else { Err(lost()) }
    }

    async fn release(self: Box<Self>) -> Result<()> {
        let sessions =
            self.sessions.values().chain([&self.main_session]).map(|s| s.batch_execute("ROLLBACK"));
        try_join_all(sessions).await.map(drop).map_err(sql("resuming writes"))
    }
}

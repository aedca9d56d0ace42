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
    connect::{Session, admin, admin_in, databases, ident, sql},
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

/// How long writers that are in the middle of something are waited for, while new ones queue up.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// DDL needs a stronger lock on it than this leaves.
const NO_NEW_TABLES: &str = "LOCK TABLE pg_catalog.pg_class IN SHARE MODE";

const TABLES: &str = "
SELECT textsend(n.nspname::text), textsend(c.relname::text)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
   AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname NOT LIKE 'pg\\_toast%'
 ORDER BY n.nspname, c.relname";

/// The same where a name is no UTF-8, which no statement of this client's can hold.
const LOCK_IN_THE_SERVER: &str = "
DO LANGUAGE plpgsql $lock$
DECLARE tables text;
BEGIN
  SELECT string_agg(format('ONLY %I.%I', n.nspname, c.relname), ', ' ORDER BY n.nspname, c.relname) INTO tables
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
   WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
     AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname NOT LIKE 'pg\\_toast%';
  EXECUTE 'LOCK TABLE ' || tables || ' IN EXCLUSIVE MODE';
END $lock$";

/// Databases in which somebody could write now.
const ENTERED: &str = "
SELECT DISTINCT datid FROM pg_stat_activity
 WHERE datid <> 0 AND pid <> pg_backend_pid() AND backend_type NOT IN ('autovacuum worker', 'walsender')";

/// Nobody enters a database without having read this list. Who wants to meanwhile waits behind this
/// lock, so it is not waited for long.
const CLOSE: &str = "SAVEPOINT open; SET LOCAL lock_timeout = 300; LOCK TABLE pg_catalog.pg_database IN ACCESS EXCLUSIVE MODE";
const OPEN: &str = "ROLLBACK TO SAVEPOINT open";

const OWN: &str = "SELECT oid FROM pg_database WHERE datname = current_database()";

/// How often the databases without clients are tried to be closed, before each is entered.
const TRIES: u32 = 3;

/// Large objects are no user's table and are written like one.
const LARGE_OBJECTS: &str = "LOCK TABLE pg_catalog.pg_largeobject IN EXCLUSIVE MODE";

/// Who has written and not ended, longest first.
const WRITERS: &str = "
SELECT string_agg(format('%s (process %s, %s s)', coalesce(nullif(application_name, ''), 'a client'), pid,
                         extract(epoch FROM now() - xact_start)::bigint), ', ' ORDER BY xact_start)
  FROM pg_stat_activity
 WHERE backend_xid IS NOT NULL AND pid <> pg_backend_pid()";

#[async_trait]
impl WriteBarrier for Postgres {
    fn waits_for_transactions(&self) -> bool {
        true
    }

    async fn hold_writes(&self, node: &Node, at_most: Duration) -> Result<Box<dyn WriteHold>> {
        let first = admin(node).await?;
        match TableLocks::new(node, first, at_most).await {
            Ok(locked) => Ok(Box::new(locked)),
            Err(e) if e.code == ErrorCode::WritersBusy => {
                Err(busy(node, &admin(node).await?).await)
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

/// A session in one database, holding its writes; `None` where the database is gone.
async fn hold_database(node: &Node, database: &Name, at_most: Duration) -> Result<Option<Session>> {
    let Some(session) = admin_in(node, database).await? else { return Ok(None) };
    hold_writes(&session, database, at_most).await?;
    Ok(Some(session))
}

async fn hold_writes(session: &Session, database: &Name, at_most: Duration) -> Result<()> {
    let limits = format!(
        "SET lock_timeout = {}; SET idle_in_transaction_session_timeout = {}; BEGIN; {NO_NEW_TABLES}",
        LOCK_TIMEOUT.as_millis(),
        at_most.as_millis()
    );
    let doing = format!("pausing writes to {database}");
    session.batch_execute(&limits).await.map_err(refusal(&doing))?;
    let rows = session.query(TABLES, &[]).await.map_err(sql(&doing))?;
    let tables: Vec<_> = rows
        .iter()
        .map(|t| Ok((Name::new(t.cell(0)?), Name::new(t.cell(1)?))))
        .collect::<Result<_>>()?;
    let named: Option<Vec<String>> = tables
        .iter()
        .map(|(schema, table)| {
            Some(format!("{}.{}", ident(schema.as_str()?), ident(table.as_str()?)))
        })
        .collect();
    let lock = match named {
        Some(all) if all.is_empty() => LARGE_OBJECTS.to_string(),
        Some(all) => {
            format!("{LARGE_OBJECTS}; LOCK TABLE ONLY {} IN EXCLUSIVE MODE", all.join(", ONLY "))
        }
        None => format!("{LARGE_OBJECTS}; {LOCK_IN_THE_SERVER}"),
    };
    session.batch_execute(&lock).await.map_err(refusal(&doing))
}

fn refusal(doing: &str) -> impl Fn(tokio_postgres::Error) -> Error {
    move |e| match e.code() {
        Some(&SqlState::LOCK_NOT_AVAILABLE | &SqlState::T_R_DEADLOCK_DETECTED) => {
            Error::unavailable(ErrorCode::WritersBusy, doing.to_string())
        }
        Some(&SqlState::OUT_OF_MEMORY) => Error::failed(
            ErrorCode::TooManyTables,
            format!(
                "{doing}: there are more tables than locks; raise max_locks_per_transaction and restart the cluster"
            ),
        ),
        _ => sql(doing)(e),
    }
}

async fn busy(node: &Node, session: &Session) -> Error {
    let writers: Option<String> = session.query_one_scalar(WRITERS, &[]).await.unwrap_or_default();
    let writers = writers.unwrap_or_else(|| "a transaction that has already ended".into());
    let sentence = format!(
        "writes to {} could not be paused within {LOCK_TIMEOUT:?}, because of open write transactions: {writers}",
        node.plan.name
    );
    Error::unavailable(ErrorCode::WritersBusy, sentence)
}

struct TableLocks {
    node: String,
    /// In the administrator's own database. It has the list of databases locked where not each is
    /// held.
    first: Session,
    /// The other databases, by their number.
    all: BTreeMap<u32, Name>,
    /// By the number of the database each is in.
    others: BTreeMap<u32, Session>,
}

enum CloseOutcome {
    Done,
    /// Somebody was faster and is in one of them.
    Entered,
    /// Somebody reads the list in a transaction, and may go on for hours, as a dump does.
    Read,
}

impl TableLocks {
    async fn new(node: &Node, first: Session, at_most: Duration) -> Result<TableLocks> {
        let own: u32 = first.query_one_scalar(OWN, &[]).await.map_err(sql("pausing writes"))?;
        let all: BTreeMap<u32, Name> =
            databases(&first).await?.into_iter().filter(|(id, _)| *id != own).collect();
        hold_writes(&first, &Name::new(b"postgres"), at_most).await?;
        let mut locked =
            TableLocks { node: node.plan.name.clone(), first, all, others: BTreeMap::new() };
        for _ in 0..TRIES {
            let entered = locked.entered().await?;
            locked.enter(node, |id| entered.contains(&id), at_most).await?;
            if locked.others.len() == locked.all.len() {
                return Ok(locked);
            }
            match locked.close().await? {
                CloseOutcome::Done => return Ok(locked),
                CloseOutcome::Entered => {}
                CloseOutcome::Read => break,
            }
        }
        locked.enter(node, |_| true, at_most).await?;
        Ok(locked)
    }

    /// Holds the writes of further databases, each by a session in it.
    async fn enter(
        &mut self,
        node: &Node,
        which: impl Fn(u32) -> bool,
        at_most: Duration,
    ) -> Result<()> {
        let fresh = self.all.iter().filter(|(id, _)| which(**id) && !self.others.contains_key(id));
        let held = fresh.map(|(id, name)| async move {
            Ok::<_, Error>((*id, hold_database(node, name, at_most).await?))
        });
        let held = try_join_all(held).await?;
        for (id, session) in held {
            match session {
                Some(session) => drop(self.others.insert(id, session)),
                None => drop(self.all.remove(&id)),
            }
        }
        Ok(())
    }

    /// Keeps everybody out of the databases that are not held.
    async fn close(&self) -> Result<CloseOutcome> {
        let doing = "closing databases without clients";
        let closed = match self.first.batch_execute(CLOSE).await {
            Ok(()) => {
                if self.covers(&self.entered().await?) {
                    return Ok(CloseOutcome::Done);
                }
                CloseOutcome::Entered
            }
            Err(e) if e.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => CloseOutcome::Read,
            Err(e) => return Err(sql(doing)(e)),
        };
        self.first.batch_execute(OPEN).await.map_err(sql(doing))?;
        Ok(closed)
    }

    /// Where somebody is who could write, asked anew: a transaction sees others as they were at its
    /// first look.
    async fn entered(&self) -> Result<BTreeSet<u32>> {
        let doing = "looking for sessions that can write";
        self.first.batch_execute("SELECT pg_stat_clear_snapshot()").await.map_err(sql(doing))?;
        let rows = self.first.query(ENTERED, &[]).await.map_err(sql(doing))?;
        first_column(&rows)
    }

    fn covers(&self, entered: &BTreeSet<u32>) -> bool {
        self.all.keys().all(|id| self.others.contains_key(id) || !entered.contains(id))
    }
}

#[async_trait]
impl WriteHold for TableLocks {
    /// The locks live exactly as long as their transactions.
    async fn confirm(&mut self) -> Result<()> {
        let sessions = self.others.values().chain([&self.first]).map(|s| s.batch_execute("SELECT"));
        let lost = || {
            Error::unavailable(
                ErrorCode::HoldLost,
                format!("the pause of writes to {} ended too early", self.node),
            )
        };
        try_join_all(sessions).await.map_err(|_| lost())?;
        // Whoever was between reading the list and being seen when it was locked is seen by now.
        if self.covers(&self.entered().await?) { Ok(()) } else { Err(lost()) }
    }

    async fn release(self: Box<Self>) -> Result<()> {
        let sessions =
            self.others.values().chain([&self.first]).map(|s| s.batch_execute("ROLLBACK"));
        try_join_all(sessions).await.map(drop).map_err(sql("resuming writes"))
    }
}

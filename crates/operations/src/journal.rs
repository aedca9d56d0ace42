//! The journal: the SQL table with each operation's state, progress and owner.
//!
//! Every write of a run is one `UPDATE … WHERE generation = mine`. So a runner that has lost an
//! operation to another one cannot change it any more, however late its write arrives. The lease
//! only decides when others may take over, never whether a write is valid.

use crate::{lock::LockMode, record::OperationRecord, schema, view::OperationFilter};
use async_trait::async_trait;
use futures::future::BoxFuture;
use mainstay_model::{Error, ErrorCode, ErrorKind, OperationId, Result, Time};
use sqlx::{Any, AnyConnection, Row, Transaction};
use std::sync::Arc;

/// The database that holds the journal.
#[async_trait]
pub trait JournalDatabase: Send + Sync {
    /// The connection pool, for reads outside a write transaction.
    fn pool(&self) -> &sqlx::AnyPool;
    /// Begins a write transaction: immediate on SQLite, serializable on PostgreSQL. Shared and
    /// exclusive locks rely on this isolation.
    async fn begin_write(&self) -> Result<Transaction<'static, Any>>;
}

/// The class of a database error, by its consequence for the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DbErrorClass {
    /// Another write came first; nothing happened and the whole transaction may be done again.
    Conflict,
    /// A constraint was violated; nothing happened, and doing it again would not help.
    Constraint,
    /// No space; nothing happened.
    NoSpace,
    /// The outcome of the transaction is unknown.
    UnknownOutcome,
    /// The database's disk failed. Acknowledged writes may be lost, and a second fsync that
    /// succeeds would prove nothing.
    Fatal,
}

/// Classifies an error of SQLite or PostgreSQL. An error that did not come from the database, such
/// as a lost connection, has an unknown outcome.
pub(crate) fn classify_error(e: &sqlx::Error) -> DbErrorClass {
    let sqlx::Error::Database(db_error) = e else { return DbErrorClass::UnknownOutcome };
    let code = db_error.code().unwrap_or_default();
    // SQLSTATEs have five characters, SQLite's extended codes at most four.
    match code.parse::<u32>() {
        Ok(sqlite) if code.len() < 5 => classify_sqlite(sqlite & 0xff),
        // A serialization failure or a deadlock.
        _ if matches!(&*code, "40001" | "40P01") => DbErrorClass::Conflict,
        // The disk is full.
        _ if code == "53100" => DbErrorClass::NoSpace,
        _ if !matches!(db_error.kind(), sqlx::error::ErrorKind::Other) => DbErrorClass::Constraint,
        _ => DbErrorClass::UnknownOutcome,
    }
}

/// Classifies a primary result code of SQLite, which is the lowest byte of an extended code.
fn classify_sqlite(primary: u32) -> DbErrorClass {
    match primary {
        5 | 6 => DbErrorClass::Conflict,     // busy, locked
        10 | 11 | 26 => DbErrorClass::Fatal, // I/O error, corrupt, not a database
        13 => DbErrorClass::NoSpace,
        19 => DbErrorClass::Constraint,
        _ => DbErrorClass::UnknownOutcome,
    }
}

/// The code of [`DbErrorClass::Conflict`] as an [`Error`].
pub(crate) const BUSY: ErrorCode = ErrorCode::StoreBusy;

/// Converts a database error for callers. A conflict and an unreachable database give transient
/// errors. A refused statement or an unreadable column gives an internal error.
pub(crate) fn store_error(e: sqlx::Error) -> Error {
    match classify_error(&e) {
        DbErrorClass::Conflict => {
            Error::unavailable(BUSY, "Mainstay's database is busy; try again")
                .with_internal_detail(e)
        }
        DbErrorClass::NoSpace => Error::new(
            ErrorKind::NoSpace,
            ErrorCode::NoSpace,
            "no disk space left for Mainstay's database; free some space and try again",
        )
        .with_internal_detail(e),
        DbErrorClass::UnknownOutcome
            if !matches!(
                e,
                sqlx::Error::Database(_)
                    | sqlx::Error::ColumnDecode { .. }
                    | sqlx::Error::ColumnNotFound(_)
            ) =>
        {
            Error::unavailable(
                ErrorCode::StoreUnavailable,
                "Mainstay's database does not answer; check that it is running and reachable",
            )
            .with_internal_detail(e)
        }
        _ => Error::internal(e),
    }
}

macro_rules! columns {
    () => {
        "id, kind, version, project, cluster, cluster_key, lock_kind, parent, child_key, status, ending, past_return, \
         cancelled_by, state, steps, percent, sentence, requested_by, created_at, finished_at, error, stuck_error, output, \
         generation, owner, lease_until"
    };
}

type SqlResult<T> = std::result::Result<T, sqlx::Error>;

/// The result of a `save` that succeeded: who has cancelled the operation, if anybody.
pub(crate) struct SavedRecord {
    /// Who has requested the operation's cancellation, if anybody.
    pub cancelled_by: Option<String>,
}

/// An operation that this runner may adopt.
pub(crate) struct RunnableOperation {
    pub id: OperationId,
    /// Whether another operation started this one.
    pub is_child: bool,
    /// Whether the operation's cancellation was requested.
    pub is_cancelled: bool,
}

/// An operation whose lease a heartbeat has extended.
pub(crate) struct LeasedOperation {
    pub id: OperationId,
    /// Whether the operation's cancellation was requested, possibly by another process.
    pub is_cancelled: bool,
}

/// The durable record of all operations.
#[derive(Clone)]
pub struct Journal {
    db: Arc<dyn JournalDatabase>,
}

impl Journal {
    /// Creates or migrates the tables. An error, without any change, if a newer version wrote them.
    pub fn open(db: Arc<dyn JournalDatabase>) -> BoxFuture<'static, Result<Journal>> {
        Box::pin(async move {
            schema::migrate(&*db).await?;
            Ok(Journal { db })
        })
    }

    pub(crate) async fn begin(&self) -> Result<Transaction<'static, Any>> {
        self.db.begin_write().await
    }

    pub(crate) fn pool(&self) -> &sqlx::AnyPool {
        self.db.pool()
    }

    pub(crate) async fn get(&self, id: &OperationId) -> Result<Option<OperationRecord>> {
        let mut connection = self.pool().acquire().await.map_err(store_error)?;
        load(&mut connection, id).await.map_err(store_error)
    }

    /// The operation that holds the lock on `key`: the exclusive holder, else the oldest shared
    /// one.
    pub(crate) async fn lock_holder(&self, key: &str) -> Result<Option<OperationRecord>> {
        // `exclusive` sorts before `shared`, and IDs sort by age.
        let sql = concat!(
            "SELECT ",
            columns!(),
            " FROM operations WHERE cluster_key = $1 AND finished_at IS NULL AND lock_kind <> 'none' ORDER BY lock_kind, id LIMIT 1"
        );
        sqlx::query_as(sql).bind(key).fetch_optional(self.pool()).await.map_err(store_error)
    }

    pub(crate) async fn blocker(
        &self,
        key: &str,
        lock: LockMode,
    ) -> Result<Option<OperationRecord>> {
        let mut connection = self.pool().acquire().await.map_err(store_error)?;
        blocker(&mut connection, key, lock, None).await.map_err(store_error)
    }

    pub(crate) async fn last_generation(&self) -> Result<i64> {
        let sql = "SELECT value FROM operation_counters WHERE name = 'generation'";
        let row = sqlx::query(sql).fetch_one(self.pool()).await.map_err(store_error)?;
        row.try_get("value").map_err(store_error)
    }

    /// The operations that `runner_id` may run: those without an owner, its own, and those whose
    /// lease has expired. Those that have begun come before the queued ones.
    pub(crate) async fn list_runnable(
        &self,
        runner_id: &str,
        now: Time,
    ) -> Result<Vec<RunnableOperation>> {
        let sql = "SELECT id, parent, cancelled_by FROM operations
            WHERE finished_at IS NULL AND status <> 'stuck' AND (owner IS NULL OR owner = $1 OR lease_until < $2)
            ORDER BY CASE status WHEN 'queued' THEN 1 ELSE 0 END, id";
        let rows = sqlx::query(sql)
            .bind(runner_id)
            .bind(now.micros())
            .fetch_all(self.pool())
            .await
            .map_err(store_error)?;
        let read = |row: &sqlx::any::AnyRow| {
            let is_child = row.try_get::<Option<String>, _>("parent")?.is_some();
            let is_cancelled = row.try_get::<Option<String>, _>("cancelled_by")?.is_some();
            Ok(RunnableOperation { id: read_id(row)?, is_child, is_cancelled })
        };
        rows.iter().map(read).collect::<SqlResult<_>>().map_err(store_error)
    }

    /// Extends the leases of the operations that `runner_id` owns, and returns them.
    pub(crate) async fn renew_leases(
        &self,
        runner_id: &str,
        until: Time,
    ) -> Result<Vec<LeasedOperation>> {
        let mut tx = self.begin().await?;
        let sql = "UPDATE operations SET lease_until = $2 WHERE owner = $1 AND finished_at IS NULL RETURNING id, cancelled_by";
        let rows = sqlx::query(sql)
            .bind(runner_id)
            .bind(until.micros())
            .fetch_all(&mut *tx)
            .await
            .map_err(store_error)?;
        tx.commit().await.map_err(store_error)?;
        let read = |row: &sqlx::any::AnyRow| {
            let is_cancelled = row.try_get::<Option<String>, _>("cancelled_by")?.is_some();
            Ok(LeasedOperation { id: read_id(row)?, is_cancelled })
        };
        rows.iter().map(read).collect::<SqlResult<_>>().map_err(store_error)
    }

    /// Releases the operations of `runner_id`, or with `of_others` those of all other runners, so
    /// that they can be adopted at once.
    pub(crate) async fn release_leases(&self, runner_id: &str, of_others: bool) -> Result<u64> {
        let mut tx = self.begin().await?;
        let sql = match of_others {
            true => {
                "UPDATE operations SET owner = NULL, lease_until = 0 WHERE owner <> $1 AND finished_at IS NULL"
            }
            false => {
                "UPDATE operations SET owner = NULL, lease_until = 0 WHERE owner = $1 AND finished_at IS NULL"
            }
        };
        let result =
            sqlx::query(sql).bind(runner_id).execute(&mut *tx).await.map_err(store_error)?;
        tx.commit().await.map_err(store_error)?;
        Ok(result.rows_affected())
    }

    /// Saves the progress of a running step. Returns `false` if the operation has another
    /// generation by now.
    pub(crate) async fn save_progress(
        &self,
        id: &OperationId,
        generation: i64,
        percent: u8,
        sentence: &str,
    ) -> Result<bool> {
        let mut tx = self.begin().await?;
        let sql =
            "UPDATE operations SET percent = $3, sentence = $4 WHERE id = $1 AND generation = $2";
        let query = sqlx::query(sql)
            .bind(id.as_str())
            .bind(generation)
            .bind(i64::from(percent))
            .bind(sentence);
        let result = query.execute(&mut *tx).await.map_err(store_error)?;
        tx.commit().await.map_err(store_error)?;
        Ok(result.rows_affected() > 0)
    }

    /// Lists the operations older than `before`, newest first.
    pub(crate) async fn list(
        &self,
        filter: &OperationFilter,
        before: Option<&OperationId>,
        limit: usize,
    ) -> Result<Vec<OperationRecord>> {
        // A filter that is not set is bound as an empty text, which matches every row.
        macro_rules! select {
            ($first:literal) => {
                concat!(
                    "SELECT ",
                    columns!(),
                    " FROM operations WHERE ",
                    $first,
                    " ($1 = '' OR project = $1) AND ($2 = '' OR cluster_key = $2) AND ($3 = '' OR kind = $3) AND ($4 = '' OR status = $4)
                      AND ($5 = '' OR id < $5)
                    ORDER BY id DESC LIMIT $6"
                )
            };
        }
        // Tasks ask for active operations every few seconds. Their index is used only if the
        // condition is in the text.
        let is_active =
            filter.active_only || filter.status.is_some_and(|status| status.is_active());
        let sql = if is_active { select!("finished_at IS NULL AND") } else { select!("") };
        sqlx::query_as(sql)
            .bind(filter.project.as_deref().unwrap_or_default())
            .bind(filter.cluster_key.as_deref().unwrap_or_default())
            .bind(filter.kind.as_deref().unwrap_or_default())
            .bind(filter.status.map_or("", |s| s.as_str()))
            .bind(before.map_or("", |id| id.as_str()))
            .bind(limit as i64)
            .fetch_all(self.pool())
            .await
            .map_err(store_error)
    }

    pub(crate) async fn active_children(
        &self,
        parent: &OperationId,
    ) -> Result<Vec<OperationRecord>> {
        let mut connection = self.pool().acquire().await.map_err(store_error)?;
        children(&mut connection, parent).await.map_err(store_error)
    }
}

/// The children that have not ended.
pub(crate) async fn children(
    tx: &mut AnyConnection,
    parent: &OperationId,
) -> SqlResult<Vec<OperationRecord>> {
    let sql = concat!(
        "SELECT ",
        columns!(),
        " FROM operations WHERE parent = $1 AND finished_at IS NULL ORDER BY id"
    );
    sqlx::query_as(sql).bind(parent.as_str()).fetch_all(tx).await
}

pub(crate) fn read_id(row: &sqlx::any::AnyRow) -> SqlResult<OperationId> {
    let text: String = row.try_get("id")?;
    OperationId::parse(&text)
        .ok_or_else(|| sqlx::Error::ColumnDecode { index: "id".into(), source: text.into() })
}

fn json(value: &impl serde::Serialize) -> SqlResult<String> {
    serde_json::to_string(value).map_err(|e| sqlx::Error::Encode(e.into()))
}

fn maybe_json(value: &Option<Error>) -> SqlResult<Option<String>> {
    value.as_ref().map(json).transpose()
}

pub(crate) async fn load(
    tx: &mut AnyConnection,
    id: &OperationId,
) -> SqlResult<Option<OperationRecord>> {
    let sql = concat!("SELECT ", columns!(), " FROM operations WHERE id = $1");
    sqlx::query_as(sql).bind(id.as_str()).fetch_optional(tx).await
}

/// Returns an active operation other than `own` that prevents taking `lock` on `key`. An exclusive
/// holder blocks both kinds of lock, and a shared holder blocks only `Exclusive`. A stuck holder is
/// returned last, and blocks only if both locks are exclusive.
pub(crate) async fn blocker(
    tx: &mut AnyConnection,
    key: &str,
    lock: LockMode,
    own: Option<&OperationId>,
) -> SqlResult<Option<OperationRecord>> {
    let ignores_shared = i64::from(lock == LockMode::ExclusiveWithShared);
    let sql = concat!(
        "SELECT ",
        columns!(),
        " FROM operations
        WHERE cluster_key = $1 AND finished_at IS NULL AND id <> $3
          AND (lock_kind = 'exclusive' AND ($2 = 'exclusive' OR $2 = 'shared' AND status <> 'stuck')
            OR lock_kind = 'shared' AND $2 = 'exclusive' AND status <> 'stuck' AND $4 = 0)
        ORDER BY CASE status WHEN 'stuck' THEN 1 ELSE 0 END, lock_kind, id LIMIT 1"
    );
    sqlx::query_as(sql)
        .bind(key)
        .bind(lock.as_str())
        .bind(own.map_or("", |id| id.as_str()))
        .bind(ignores_shared)
        .fetch_optional(tx)
        .await
}

/// The parent's child with this key, unless it failed or was cancelled.
pub(crate) async fn child(
    tx: &mut AnyConnection,
    parent: &OperationId,
    key: &str,
) -> SqlResult<Option<OperationId>> {
    let sql = "SELECT id FROM operations WHERE parent = $1 AND child_key = $2 AND status NOT IN ('failed', 'cancelled')";
    let row = sqlx::query(sql).bind(parent.as_str()).bind(key).fetch_optional(tx).await?;
    row.as_ref().map(read_id).transpose()
}

pub(crate) async fn insert(tx: &mut AnyConnection, record: &OperationRecord) -> SqlResult<()> {
    let sql = "INSERT INTO operations (id, kind, version, project, cluster, cluster_key, lock_kind, parent, child_key, status,
            past_return, state, steps, percent, sentence, requested_by, created_at, output, generation, lease_until)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, 0, $11, $12, 0, $13, $14, $15, $16, 0, 0)";
    sqlx::query(sql)
        .bind(record.id.as_str())
        .bind(&record.kind)
        .bind(record.version)
        .bind(&record.project)
        .bind(&record.cluster)
        .bind(&record.cluster_key)
        .bind(record.lock.as_str())
        .bind(record.parent.as_ref().map(|p| p.as_str().to_string()))
        .bind(&record.child_key)
        .bind(record.status.as_str())
        .bind(json(&record.state)?)
        .bind(json(&record.steps)?)
        .bind(&record.sentence)
        .bind(&record.requested_by)
        .bind(record.created_at.micros())
        .bind(json(&record.output)?)
        .execute(tx)
        .await?;
    Ok(())
}

/// Saves the mutable columns if the row still has `generation`, else returns `None`. `cancelled_by`
/// is read, not written.
pub(crate) async fn save(
    tx: &mut AnyConnection,
    generation: i64,
    record: &OperationRecord,
) -> SqlResult<Option<SavedRecord>> {
    let sql = "UPDATE operations SET status = $3, ending = $4, past_return = $5, state = $6, steps = $7, percent = $8, sentence = $9,
            finished_at = $10, error = $11, stuck_error = $12, output = $13, generation = $14, owner = $15, lease_until = $16
        WHERE id = $1 AND generation = $2 RETURNING cancelled_by";
    let row = sqlx::query(sql)
        .bind(record.id.as_str())
        .bind(generation)
        .bind(record.status.as_str())
        .bind(record.rollback_cause.map(|e| e.as_str()))
        .bind(i64::from(record.past_no_return))
        .bind(json(&record.state)?)
        .bind(json(&record.steps)?)
        .bind(i64::from(record.percent))
        .bind(&record.sentence)
        .bind(record.finished_at.map(Time::micros))
        .bind(maybe_json(&record.error)?)
        .bind(maybe_json(&record.stuck_error)?)
        .bind(json(&record.output)?)
        .bind(record.generation)
        .bind(&record.owner)
        .bind(record.lease_until.micros())
        .fetch_optional(tx)
        .await?;
    row.map(|row| Ok(SavedRecord { cancelled_by: row.try_get("cancelled_by")? })).transpose()
}

pub(crate) async fn set_cancelled(
    tx: &mut AnyConnection,
    id: &OperationId,
    by: &str,
) -> SqlResult<()> {
    let sql = "UPDATE operations SET cancelled_by = $2 WHERE id = $1 AND cancelled_by IS NULL";
    sqlx::query(sql).bind(id.as_str()).bind(by).execute(tx).await?;
    Ok(())
}

/// Changes the operation's lock to exclusive.
pub(crate) async fn lock_exclusive(tx: &mut AnyConnection, id: &OperationId) -> SqlResult<()> {
    sqlx::query("UPDATE operations SET lock_kind = 'exclusive' WHERE id = $1")
        .bind(id.as_str())
        .execute(tx)
        .await?;
    Ok(())
}

/// Assigns the next generation. It is never below the clock, so it also exceeds those assigned
/// before the database was restored from an older copy.
pub(crate) async fn next_generation(tx: &mut AnyConnection, now: Time) -> SqlResult<i64> {
    let sql =
        "UPDATE operation_counters SET value = CASE WHEN value + 1 > $1 THEN value + 1 ELSE $1 END
        WHERE name = 'generation' RETURNING value";
    sqlx::query(sql).bind(now.micros()).fetch_one(tx).await?.try_get("value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::borrow::Cow;

    #[derive(Debug)]
    struct Fake(&'static str, bool);
    impl std::fmt::Display for Fake {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str(self.0)
        }
    }
    impl std::error::Error for Fake {}
    impl sqlx::error::DatabaseError for Fake {
        fn message(&self) -> &str {
            self.0
        }
        fn code(&self) -> Option<Cow<'_, str>> {
            Some(self.0.into())
        }
        fn as_error(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {
            self
        }
        fn as_error_mut(&mut self) -> &mut (dyn std::error::Error + Send + Sync + 'static) {
            self
        }
        fn into_error(self: Box<Self>) -> Box<dyn std::error::Error + Send + Sync + 'static> {
            self
        }
        fn kind(&self) -> sqlx::error::ErrorKind {
            if self.1 {
                sqlx::error::ErrorKind::UniqueViolation
            } else {
                sqlx::error::ErrorKind::Other
            }
        }
    }

    #[test]
    fn errors_of_both_stores_are_told_apart() {
        let cases = [
            ("5", false, DbErrorClass::Conflict),
            ("517", false, DbErrorClass::Conflict),
            ("1034", false, DbErrorClass::Fatal),
            ("778", false, DbErrorClass::Fatal),
            ("13", false, DbErrorClass::NoSpace),
            ("2067", true, DbErrorClass::Constraint),
            ("40001", false, DbErrorClass::Conflict),
            ("40P01", false, DbErrorClass::Conflict),
            ("23505", true, DbErrorClass::Constraint),
            ("53100", false, DbErrorClass::NoSpace),
            ("57P01", false, DbErrorClass::UnknownOutcome),
        ];
        for (code, unique, expected) in cases {
            assert_eq!(
                classify_error(&sqlx::Error::Database(Box::new(Fake(code, unique)))),
                expected,
                "{code}"
            );
        }
        assert_eq!(classify_error(&sqlx::Error::PoolTimedOut), DbErrorClass::UnknownOutcome);
        assert_eq!(store_error(sqlx::Error::PoolTimedOut).code, "store_unavailable");
    }
}

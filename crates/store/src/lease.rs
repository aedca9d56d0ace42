//! The lease that decides which of several control planes leads. It is one row with a *term*, which
//! grows at each change of leader, and a counter that the leader keeps changing. An advisory lock
//! would not do: if its holder loses power, the lock stays until TCP times out.

use crate::{error::error, kv, open};
use mainstay_model::{Error, HostId, Result, Time};
use sqlx::{AnyConnection, AnyPool};

pub(crate) const NAME: &str = "leader";
/// The key of the standby that is to take the lease at once.
const SUCCESSOR: &str = "leader/successor";
/// A standby that has not reported for this long does not count.
const STANDBY_MAX_SILENCE_SECONDS: i64 = 30;

/// Ends the write that a lost leader has left open, whose lock would last for a minute. `$1` and
/// `$2` are the name and the value of the lease's row, which must be unchanged.
const END_ABANDONED_WRITE: &str = "SELECT pg_terminate_backend(pid)::text \
    FROM pg_locks JOIN pg_stat_activity USING (pid) \
    WHERE datname = current_database() AND relation = 'write_turn'::regclass AND granted \
    AND state = 'idle in transaction' AND state_change < now() - interval '5 seconds' \
    AND EXISTS (SELECT FROM kv WHERE name = $1 AND value = $2)";

/// The value of the lease's row at one moment: `<term> <counter>`, or `None` if there is no row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseHeartbeat(Option<String>);

impl LeaseHeartbeat {
    /// Returns the leader's term, or 0 if no control plane has led yet.
    pub fn term(&self) -> i64 {
        self.0.as_deref().and_then(|text| text.split(' ').next()?.parse().ok()).unwrap_or(0)
    }

    /// Returns the counter of the last renewal, or `None` if the term has had none.
    pub fn counter(&self) -> Option<u64> {
        self.0.as_deref()?.split(' ').nth(1)?.parse().ok().filter(|counter| *counter > 0)
    }
}

pub(crate) async fn read_heartbeat(conn: &mut AnyConnection) -> Result<LeaseHeartbeat> {
    kv::get(conn, NAME).await.map(LeaseHeartbeat)
}

/// Accesses the lease over its own connection, which waits for no other write. It runs no
/// migration.
#[derive(Clone)]
pub struct Lease(AnyPool);

impl Lease {
    /// Creates the handle. It connects at its first use.
    pub fn at(url: &str) -> Result<Lease> {
        open::lease_pool(url).map(Lease)
    }

    /// Reads the lease's current value.
    pub async fn read(&self) -> Result<LeaseHeartbeat> {
        read_heartbeat(&mut *self.0.acquire().await.map_err(error)?).await
    }

    /// Takes the lease and returns the new term, unless the row has changed since it was `seen`. No
    /// write of an earlier term succeeds afterwards.
    pub async fn take(&self, seen: &LeaseHeartbeat) -> Result<Option<i64>> {
        let pool = self.0.clone();
        let seen = seen.clone();
        // In a task, as `Store::begin` explains.
        let take = async move {
            let mut tx = pool.begin().await.map_err(error)?;
            sqlx::raw_sql(open::LOCK_FOR_WRITE).execute(&mut *tx).await.map_err(error)?;
            let sql = "INSERT INTO kv (name, value) VALUES ($1, $2) \
                ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE kv.value = $3";
            let query = sqlx::query(sql)
                .bind(NAME)
                .bind(format!("{} 0", seen.term() + 1))
                .bind(seen.0.clone().unwrap_or_default());
            let is_taken = query.execute(&mut *tx).await.map_err(error)?.rows_affected() == 1;
            tx.commit().await.map_err(error).map(|()| is_taken.then_some(seen.term() + 1))
        };
        tokio::spawn(take).await.map_err(Error::internal)?
    }

    /// Frees the lock for [`Lease::take`] after the lease has run out with the value `seen`.
    pub async fn end_abandoned_write(&self, seen: &LeaseHeartbeat) -> Result<()> {
        let query =
            sqlx::query(END_ABANDONED_WRITE).bind(NAME).bind(seen.0.clone().unwrap_or_default());
        query.execute(&self.0).await.map(drop).map_err(error)
    }

    /// Renews the lease. `number` is the new counter: it must differ from the last one, so that
    /// standbys see the row change. Returns `false` if another term has begun.
    pub async fn renew(&self, term: i64, number: u64) -> Result<bool> {
        let query =
            sqlx::query("UPDATE kv SET value = $2 WHERE name = $1 AND value LIKE $3").bind(NAME);
        Ok(query
            .bind(format!("{term} {number}"))
            .bind(format!("{term} %"))
            .execute(&self.0)
            .await
            .map_err(error)?
            .rows_affected()
            == 1)
    }

    /// Returns whether the host is still a standby. It may have been removed, or made an ordinary
    /// host, while it was unreachable.
    pub async fn is_standby(&self, host: &HostId) -> Result<bool> {
        Ok(crate::hosts::all(&mut *self.0.acquire().await.map_err(error)?)
            .await?
            .iter()
            .any(|known| known.id == *host && known.standby))
    }

    /// Returns whether the leader has asked this host to take over.
    pub async fn is_successor(&self, host: &HostId) -> Result<bool> {
        let successor = kv::get(&mut *self.0.acquire().await.map_err(error)?, SUCCESSOR).await?;
        Ok(successor.as_deref() == Some(host.as_str()))
    }

    /// Records that this standby reaches the database, with the time of the database's clock.
    pub async fn report_standby(&self, host: &HostId) -> Result<()> {
        let sql =
            "INSERT INTO kv (name, value) VALUES ($1, extract(epoch FROM now())::bigint::text)
                   ON CONFLICT (name) DO UPDATE SET value = excluded.value";
        sqlx::query(sql)
            .bind(format!("standby/{host}"))
            .execute(&self.0)
            .await
            .map(drop)
            .map_err(error)
    }
}

/// Asks a standby to take the lease now, or with `None` withdraws that.
pub async fn set_successor(conn: &mut AnyConnection, host: Option<&HostId>) -> Result<()> {
    match host {
        Some(host) => kv::put(conn, SUCCESSOR, host.as_str()).await,
        None => kv::delete(conn, SUCCESSOR).await,
    }
}

/// Sets the first term in a database in which no control plane has led yet. Also deletes the
/// standbys' reports, which were copied from the previous database.
pub async fn begin_at(conn: &mut AnyConnection, term: i64) -> Result<()> {
    for key in kv::keys(conn, "standby/").await? {
        kv::delete(conn, &key).await?;
    }
    kv::put(conn, NAME, &format!("{term} 0")).await
}

/// Returns when a standby last reported, which tells how current a copy of the database is.
pub async fn last_report(conn: &mut AnyConnection) -> Result<Option<Time>> {
    let mut last = None;
    for key in kv::keys(conn, "standby/").await? {
        last = last.max(kv::get(conn, &key).await?.and_then(|text| text.parse::<i64>().ok()));
    }
    Ok(last.map(|seconds| Time(0).plus_seconds(seconds)))
}

/// The content of a database before Mainstay changes anything in it.
#[derive(Debug, PartialEq, Eq)]
pub enum DatabaseStatus {
    /// The database is empty, or has only the remains of an interrupted move.
    Free,
    /// A control plane has led there.
    InUse,
    /// The database has this table of another program.
    Foreign(String),
}

/// Finds out whether Mainstay can move into this database. The error is the message of the server
/// or the network.
pub async fn inspect(url: &str) -> Result<DatabaseStatus, String> {
    sqlx::any::install_default_drivers();
    let inspection = async {
        let mut conn = <AnyConnection as sqlx::Connection>::connect(url).await?;
        // Selects Mainstay's table `store_schema` if it exists, and otherwise any other table.
        let sql = "SELECT tablename::text FROM pg_tables WHERE schemaname = current_schema() \
            ORDER BY tablename <> 'store_schema' LIMIT 1";
        match sqlx::query_scalar::<_, String>(sql).fetch_optional(&mut conn).await? {
            Some(table) if table != "store_schema" => Ok(DatabaseStatus::Foreign(table)),
            Some(_) => Ok(if read_heartbeat(&mut conn).await.is_ok_and(|beat| beat.term() == 0) {
                DatabaseStatus::Free
            } else {
                DatabaseStatus::InUse
            }),
            // The database is empty. Check that this user may create tables in it.
            None => sqlx::raw_sql("BEGIN; CREATE TABLE store_schema (); ROLLBACK")
                .execute(&mut conn)
                .await
                .map(|_| DatabaseStatus::Free),
        }
    };
    let answer: sqlx::Result<DatabaseStatus> =
        tokio::time::timeout(std::time::Duration::from_secs(10), inspection)
            .await
            .map_err(|_| "no answer within 10 s")?;
    answer.map_err(|e| e.as_database_error().map_or_else(|| e.to_string(), |e| e.message().into()))
}

/// Returns whether this standby has recently called [`Lease::report_standby`]. It works only in
/// PostgreSQL.
pub async fn is_standby_connected(conn: &mut AnyConnection, host: &HostId) -> Result<bool> {
    let sql = "SELECT extract(epoch FROM now())::bigint - value::bigint FROM kv WHERE name = $1";
    let age: Option<i64> = sqlx::query_scalar(sql)
        .bind(format!("standby/{host}"))
        .fetch_optional(conn)
        .await
        .map_err(error)?;
    Ok(age.is_some_and(|age| age <= STANDBY_MAX_SILENCE_SECONDS))
}

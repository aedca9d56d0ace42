//! The journal's tables and their versions.
//!
//! SQLite and PostgreSQL share the same SQL, so there are only TEXT and BIGINT columns: times are
//! microseconds in UTC, and documents are JSON text. An operation is one row that includes its
//! steps, so every journal write is one atomic compare-and-set update.
//!
//! "Not ended" is `finished_at IS NULL`. The exclusive lock is a partial unique index over it, so
//! that no code path, and no second control plane, can get around it.

use crate::journal::{JournalDatabase, store_error};
use mainstay_model::{Error, ErrorCode, Result};
use sqlx::Row;

/// The statements of each schema version. Never edit a released version; add a new one.
const MIGRATIONS: &[&[&str]] = &[&[
    "CREATE TABLE operations (
        id TEXT PRIMARY KEY,
        kind TEXT NOT NULL,
        version BIGINT NOT NULL,
        project TEXT,
        cluster TEXT,
        cluster_key TEXT,
        lock_kind TEXT NOT NULL,
        parent TEXT,
        child_key TEXT,
        status TEXT NOT NULL,
        ending TEXT,
        past_return BIGINT NOT NULL,
        cancelled_by TEXT,
        state TEXT NOT NULL,
        steps TEXT NOT NULL,
        percent BIGINT NOT NULL,
        sentence TEXT NOT NULL,
        requested_by TEXT NOT NULL,
        created_at BIGINT NOT NULL,
        finished_at BIGINT,
        error TEXT,
        stuck_error TEXT,
        output TEXT NOT NULL,
        generation BIGINT NOT NULL,
        owner TEXT,
        lease_until BIGINT NOT NULL
    )",
    "CREATE UNIQUE INDEX operations_exclusive ON operations (cluster_key)
        WHERE lock_kind = 'exclusive' AND finished_at IS NULL",
    "CREATE UNIQUE INDEX operations_child ON operations (parent, child_key)
        WHERE parent IS NOT NULL AND status NOT IN ('failed', 'cancelled')",
    "CREATE INDEX operations_active ON operations (id) WHERE finished_at IS NULL",
    "CREATE INDEX operations_cluster ON operations (cluster_key, id)",
    "CREATE INDEX operations_project ON operations (project, id)",
    "CREATE TABLE operation_counters (name TEXT PRIMARY KEY, value BIGINT NOT NULL)",
    "INSERT INTO operation_counters (name, value) VALUES ('generation', 0)",
]];

/// The version this code reads and writes.
pub(crate) const VERSION: i64 = MIGRATIONS.len() as i64;

/// Brings the tables to [`VERSION`], or refuses a newer store without touching it.
pub(crate) async fn migrate(db: &dyn JournalDatabase) -> Result<()> {
    if is_current(db).await {
        return Ok(());
    }
    let mut tx = db.begin_write().await?;
    execute(&mut tx, "CREATE TABLE IF NOT EXISTS operation_schema (version BIGINT NOT NULL)")
        .await?;
    let row = sqlx::query("SELECT version FROM operation_schema")
        .fetch_optional(&mut *tx)
        .await
        .map_err(store_error)?;
    let stored_version: Option<i64> =
        row.map(|r| r.try_get("version")).transpose().map_err(store_error)?;
    refuse_newer(stored_version.unwrap_or(0))?;
    if stored_version.is_none() {
        execute(&mut tx, "INSERT INTO operation_schema (version) VALUES (0)").await?;
    }
    for statements in &MIGRATIONS[stored_version.unwrap_or(0) as usize..] {
        for statement in *statements {
            execute(&mut tx, statement).await?;
        }
    }
    let updated = sqlx::query("UPDATE operation_schema SET version = $1")
        .bind(VERSION)
        .execute(&mut *tx)
        .await;
    updated.map_err(store_error)?;
    tx.commit().await.map_err(store_error)
}

/// Whether the tables have [`VERSION`] already, so that a normal start need not write. It is false
/// after any error, such as a missing table.
async fn is_current(db: &dyn JournalDatabase) -> bool {
    let row = sqlx::query("SELECT version FROM operation_schema").fetch_one(db.pool()).await;
    row.is_ok_and(|r| r.try_get("version").is_ok_and(|v: i64| v == VERSION))
}

async fn execute(tx: &mut sqlx::AnyConnection, statement: &'static str) -> Result<()> {
    sqlx::query(statement).execute(tx).await.map_err(store_error)?;
    Ok(())
}

fn refuse_newer(stored_version: i64) -> Result<()> {
    if (0..=VERSION).contains(&stored_version) {
        return Ok(());
    }
    Err(Error::failed(
        ErrorCode::StoreTooNew,
        format!(
            "Mainstay's database has operations of version {stored_version}, but this Mainstay supports only versions up to {VERSION}: it was \
             written by a newer Mainstay; start the newer version, or restore the copy of the database made before the upgrade"
        ),
    ))
}

//! Migrations: numbered files, applied in order. Each store records its version.
//!
//! There are no down migrations. A store that is newer than this binary is left untouched: an older
//! Mainstay would not understand its data, and might write data that the newer one cannot read. As
//! a migration cannot be undone, an SQLite file is copied first.

use crate::{StoreKind, changes, error::error, sqlite};
use mainstay_model::{Error, ErrorCode, Result};
use sqlx::{AnyConnection, AnyPool, Connection};

struct Migration {
    version: i64,
    name: &'static str,
    sql: &'static str,
}

const MIGRATIONS: &[Migration] = &[
    Migration { version: 1, name: "first", sql: include_str!("../migrations/0001_first.sql") },
    Migration { version: 2, name: "backups", sql: include_str!("../migrations/0002_backups.sql") },
    Migration { version: 3, name: "drills", sql: include_str!("../migrations/0003_drills.sql") },
    Migration { version: 4, name: "many", sql: include_str!("../migrations/0004_many.sql") },
    Migration { version: 5, name: "people", sql: include_str!("../migrations/0005_people.sql") },
    Migration { version: 6, name: "changes", sql: include_str!("../migrations/0006_changes.sql") },
    Migration { version: 7, name: "logs", sql: include_str!("../migrations/0007_logs.sql") },
    Migration { version: 8, name: "proof", sql: include_str!("../migrations/0008_proof.sql") },
    Migration { version: 9, name: "metrics", sql: include_str!("../migrations/0009_metrics.sql") },
    Migration { version: 10, name: "hosts", sql: include_str!("../migrations/0010_hosts.sql") },
    Migration {
        version: 11,
        name: "providers",
        sql: include_str!("../migrations/0011_providers.sql"),
    },
    Migration { version: 12, name: "sso", sql: include_str!("../migrations/0012_sso.sql") },
    Migration { version: 13, name: "copies", sql: include_str!("../migrations/0013_copies.sql") },
    Migration {
        version: 14,
        name: "data_changes",
        sql: include_str!("../migrations/0014_data_changes.sql"),
    },
];

/// Held while migrating, so that of two control planes that start at once one waits. The number
/// is an arbitrary one of ours.
const MIGRATION_LOCK: &str = "SELECT pg_advisory_xact_lock(7240115)";

const VERSIONS: &str = "CREATE TABLE IF NOT EXISTS store_schema (
    version BIGINT PRIMARY KEY,
    name TEXT NOT NULL,
    applied_at BIGINT NOT NULL
)";

/// Brings the tables to the newest version, and creates the triggers that record changes.
pub(crate) async fn migrate(pool: &AnyPool, kind: StoreKind) -> Result<()> {
    migrate_to(pool, kind, MIGRATIONS).await?;
    let mut conn = pool.acquire().await.map_err(error)?;
    let mut tx = conn.begin().await.map_err(error)?;
    changes::watch(&mut tx, kind).await?;
    tx.commit().await.map_err(error)
}

/// Fails unless the store has the tables of this version.
pub(crate) async fn require_current(conn: &mut AnyConnection, kind: StoreKind) -> Result<()> {
    let present = version(conn, kind).await?;
    let newest = MIGRATIONS.last().map_or(0, |m| m.version);
    require_supported_version(present, newest)?;
    if present < newest {
        let why = "Mainstay's database is of an earlier version; run this with that version";
        return Err(Error::conflict(ErrorCode::StoreUnusable, why));
    }
    Ok(())
}

async fn migrate_to(pool: &AnyPool, kind: StoreKind, known: &[Migration]) -> Result<()> {
    let mut conn = pool.acquire().await.map_err(error)?;
    let newest = known.last().map_or(0, |m| m.version);
    let present = version(&mut conn, kind).await?;
    require_supported_version(present, newest)?;
    if present == newest {
        return Ok(());
    }
    if present > 0 && kind == StoreKind::Sqlite {
        let copy = sqlite::copy(&mut conn, &format!("before-version-{newest}")).await?;
        tracing::info!(
            "copied Mainstay's database to {} before upgrading it from version {present} to {newest}",
            copy.display()
        );
    }
    apply(&mut conn, kind, known).await
}

/// Applies the missing migrations in one transaction. If one fails, none is applied, because both
/// databases roll table definitions back too.
async fn apply(conn: &mut AnyConnection, kind: StoreKind, known: &[Migration]) -> Result<()> {
    let begin = match kind {
        StoreKind::Sqlite => "BEGIN IMMEDIATE",
        StoreKind::Postgres => "BEGIN",
    };
    let mut tx = conn.begin_with(begin).await.map_err(error)?;
    if kind == StoreKind::Postgres {
        sqlx::raw_sql(MIGRATION_LOCK).execute(&mut *tx).await.map_err(error)?;
    }
    sqlx::raw_sql(VERSIONS).execute(&mut *tx).await.map_err(error)?;
    // Read again under the lock: another control plane may just have done it.
    let present = version(&mut tx, kind).await?;
    require_supported_version(present, known.last().map_or(0, |m| m.version))?;
    for m in known.iter().filter(|m| m.version > present) {
        sqlx::raw_sql(m.sql)
            .execute(&mut *tx)
            .await
            .map_err(|e| error(e).context(format!("migration {} ({})", m.version, m.name)))?;
        record(&mut tx, m).await?;
    }
    tx.commit().await.map_err(error)
}

async fn record(conn: &mut AnyConnection, m: &Migration) -> Result<()> {
    sqlx::query("INSERT INTO store_schema (version, name, applied_at) VALUES ($1, $2, $3)")
        .bind(m.version)
        .bind(m.name)
        .bind(jiff::Timestamp::now().as_microsecond())
        .execute(conn)
        .await
        .map(drop)
        .map_err(error)
}

/// Whether version 0.1.0 of Mainstay created this store. A later version applies the migrations 1
/// to 12 all at once. If their times are more than a minute apart, an upgrade has added some.
pub async fn is_from_first_release(conn: &mut AnyConnection) -> Result<bool> {
    const SAME_RUN_MICROS: i64 = 60_000_000;
    let sql = "SELECT max(applied_at) - min(applied_at) FROM store_schema WHERE version <= 12";
    let span: i64 = sqlx::query_scalar(sql).fetch_one(conn).await.map_err(error)?;
    Ok(span > SAME_RUN_MICROS)
}

/// Returns the number of the newest applied migration, or 0 for an empty store.
async fn version(conn: &mut AnyConnection, kind: StoreKind) -> Result<i64> {
    let exists = match kind {
        StoreKind::Sqlite => {
            "SELECT count(*) FROM sqlite_master WHERE type = 'table' AND name = 'store_schema'"
        }
        StoreKind::Postgres => {
            "SELECT count(*) FROM pg_catalog.pg_tables WHERE schemaname = current_schema() AND tablename = 'store_schema'"
        }
    };
    if sqlx::query_scalar::<_, i64>(exists).fetch_one(&mut *conn).await.map_err(error)? == 0 {
        return Ok(0);
    }
    sqlx::query_scalar("SELECT coalesce(max(version), 0) FROM store_schema")
        .fetch_one(conn)
        .await
        .map_err(error)
}

fn require_supported_version(present: i64, newest: i64) -> Result<()> {
    if present <= newest {
        return Ok(());
    }
    let message = format!(
        "Mainstay's database has schema version {present}, but this Mainstay supports only versions up to {newest}: start the newer \
         Mainstay, or restore the copy of the database made before the upgrade; nothing was changed"
    );
    Err(Error::failed(ErrorCode::SchemaTooNew, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Sealer, Store, open};
    use std::os::unix::fs::PermissionsExt;

    /// One after what this binary knows, whatever that is.
    fn next(sql: &'static str) -> Migration {
        Migration { version: NEWEST + 1, name: "next", sql }
    }
    const NEWEST: i64 = MIGRATIONS.len() as i64;
    const LATER: &str = "CREATE TABLE later (n BIGINT); INSERT INTO later VALUES (1);";

    async fn count(pool: &AnyPool, sql: &'static str) -> Result<i64> {
        sqlx::query_scalar(sql).fetch_one(pool).await.map_err(error)
    }

    /// Every start opens it, and each definition that is written has every connection read all of
    /// them anew.
    #[tokio::test]
    async fn a_store_that_is_as_it_must_be_is_opened_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite::url(&dir.path().join("store.db")).unwrap();
        let mut definitions = vec![];
        for _ in 0..2 {
            Store::open(&url, Sealer::from_key([1; 32])).await.unwrap().close().await;
            let pool = open::writer(&url, StoreKind::Sqlite).await.unwrap();
            definitions.push(count(&pool, "PRAGMA schema_version").await.unwrap());
            pool.close().await;
        }
        assert_eq!(definitions[0], definitions[1]);
    }

    #[tokio::test]
    async fn an_old_store_is_copied_and_brought_forward_and_then_refuses_to_go_back() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a b%.db");
        let url = sqlite::url(&file).unwrap();
        drop(Store::open(&url, Sealer::from_key([1; 32])).await.unwrap());

        let pool = open::writer(&url, StoreKind::Sqlite).await.unwrap();
        for _ in 0..2 {
            migrate_to(&pool, StoreKind::Sqlite, &[next(LATER)]).await.unwrap();
            assert_eq!(count(&pool, "SELECT count(*) FROM later").await, Ok(1));
        }
        pool.close().await;

        let copy = dir.path().join(format!("a b%.db.before-version-{}", NEWEST + 1));
        assert_eq!(std::fs::metadata(&copy).unwrap().permissions().mode() & 0o777, 0o600);
        let old = open::writer(&sqlite::url(&copy).unwrap(), StoreKind::Sqlite).await.unwrap();
        assert_eq!(count(&old, "SELECT max(version) FROM store_schema").await, Ok(NEWEST));
        old.close().await;

        let before = std::fs::read(&file).unwrap();
        let e = Store::open(&url, Sealer::from_key([1; 32])).await.expect_err("newer");
        assert_eq!(e.code, "schema_too_new");
        assert_eq!(std::fs::read(&file).unwrap(), before);
    }

    #[tokio::test]
    async fn a_store_knows_that_the_first_release_created_it() {
        for (applied_earlier, expected) in [(0, false), (11, true), (13, false)] {
            let dir = tempfile::tempdir().unwrap();
            let url = sqlite::url(&dir.path().join("store.db")).unwrap();
            drop(Store::open(&url, Sealer::from_key([1; 32])).await.unwrap());
            let pool = open::writer(&url, StoreKind::Sqlite).await.unwrap();
            let mut conn = pool.acquire().await.unwrap();
            let backdate = "UPDATE store_schema SET applied_at = 0 WHERE version <= $1";
            let query = sqlx::query(backdate).bind(i64::from(applied_earlier));
            query.execute(&mut *conn).await.unwrap();
            assert_eq!(is_from_first_release(&mut conn).await, Ok(expected), "{applied_earlier}");
        }
    }

    #[tokio::test]
    async fn a_failed_migration_leaves_the_store_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite::url(&dir.path().join("store.db")).unwrap();
        drop(Store::open(&url, Sealer::from_key([1; 32])).await.unwrap());
        let pool = open::writer(&url, StoreKind::Sqlite).await.unwrap();
        let sql = "CREATE TABLE half (n BIGINT); CREATE TABLE projects (n BIGINT)";
        let broken = Migration { version: NEWEST + 2, name: "broken", sql };
        assert!(migrate_to(&pool, StoreKind::Sqlite, &[next(LATER), broken]).await.is_err());
        assert_eq!(count(&pool, "SELECT max(version) FROM store_schema").await, Ok(NEWEST));
        assert_eq!(
            count(&pool, "SELECT count(*) FROM sqlite_master WHERE name IN ('half', 'later')")
                .await,
            Ok(0)
        );
        pool.close().await;
        assert!(Store::open(&url, Sealer::from_key([1; 32])).await.is_ok());
    }

    #[test]
    fn migrations_are_numbered_from_one() {
        for (i, m) in MIGRATIONS.iter().enumerate() {
            assert_eq!(m.version, i as i64 + 1, "{}", m.name);
        }
    }
}

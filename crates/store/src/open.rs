//! Opens the store, and begins reads and writes.
//!
//! There are two pools. The pool for writes has a single connection, so that the writers of this
//! process queue fairly in memory instead of polling the database. To exclude other processes, a
//! write holds the database's lock (`BEGIN IMMEDIATE`, or a table lock) from its start. The pool
//! for reads has read-only connections. In both databases, reads continue during a write and see
//! only committed data.

use crate::{Sealer, error, error::is_retryable, schema, secrets, sqlite};
use mainstay_model::{Error, ErrorCode, Result, Secret};
use sqlx::{
    Any, AnyConnection, AnyPool, Connection, Transaction,
    any::AnyConnectOptions,
    pool::{PoolConnection, PoolOptions},
};
use std::{
    path::Path,
    pin::Pin,
    str::FromStr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

type Boxed<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    Sqlite,
    Postgres,
}

/// The engine of the cluster that Mainstay creates for its own database.
pub const CLUSTER_ENGINE: &str = "postgres";
/// The settings of that cluster, which is small beside the clusters of users.
pub const CLUSTER_SETTINGS: [(&str, &str); 2] =
    [("shared_buffers", "32MB"), ("max_wal_size", "256MB")];

impl StoreKind {
    fn from_url(url: &str) -> Result<StoreKind> {
        match url.split_once(':').map(|(scheme, _)| scheme) {
            Some("sqlite") => Ok(StoreKind::Sqlite),
            Some("postgres" | "postgresql") => Ok(StoreKind::Postgres),
            // The URL itself is not shown: it may hold a password.
            _ => Err(Error::failed(
                ErrorCode::StoreUrl,
                "the URL of Mainstay's database must start with sqlite: or postgres:",
            )),
        }
    }
}

/// How long a write waits for other writes before it fails as busy.
const WRITE_WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Serializes writes on PostgreSQL. The table `write_turn` is empty, and exists only to be locked.
pub(crate) const LOCK_FOR_WRITE: &str = "LOCK TABLE write_turn IN EXCLUSIVE MODE";
const READERS: u32 = 8;
const MAX_WRITE_ATTEMPTS: u32 = 5;

const SQLITE_SETTINGS: [&str; 6] = [
    "PRAGMA busy_timeout = 10000",
    "PRAGMA journal_mode = WAL",
    // Each commit is on the disk before it is confirmed. With NORMAL, a power loss could lose the
    // last ones.
    "PRAGMA synchronous = FULL",
    "PRAGMA foreign_keys = ON",
    "PRAGMA trusted_schema = OFF",
    "PRAGMA journal_size_limit = 67108864",
];
const POSTGRES_SETTINGS: [&str; 3] = [
    // Notices would fill the log at each start.
    "SET client_min_messages = warning",
    "SET lock_timeout = '10s'",
    // A control plane that stopped in the middle of a write must not hold up the next one for ever.
    "SET idle_in_transaction_session_timeout = '60s'",
];

#[derive(Clone)]
pub struct Store(Arc<Inner>);

struct Inner {
    readers: AnyPool,
    writer: AnyPool,
    kind: StoreKind,
    sealer: Sealer,
    /// The lease term that [`Store::lead_in`] has set. Without one, writes do not check the lease.
    term: std::sync::OnceLock<i64>,
    /// Set by [`Store::refuse_writes`].
    refuses_writes: AtomicBool,
}

/// The future that [`Store::write`] runs. It must have no effects outside its connection, as it may
/// run again.
pub type Work<'c, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'c>>;

impl Store {
    /// Opens the store at `url` (`sqlite:///absolute/path` or `postgres://..`), creates or
    /// migrates its tables, and checks that `sealer` has the key its secrets were sealed with.
    pub async fn open(url: &str, sealer: Sealer) -> Result<Store> {
        let kind = StoreKind::from_url(url)?;
        let writer = writer(url, kind).await?;
        schema::migrate(&writer, kind).await?;
        let store = Store::with_writer(url, writer, sealer)?;
        store.check_key().await?;
        Ok(store)
    }

    /// Opens a store that cannot be written, such as a replica. It must have this version's tables.
    pub async fn open_read_only(url: &str, sealer: Sealer) -> Result<Store> {
        let kind = StoreKind::from_url(url)?;
        sqlx::any::install_default_drivers();
        let writer = pool(kind, true).connect_lazy_with(options(url)?);
        let store = Store::with_writer(url, writer, sealer)?;
        store.refuse_writes();
        schema::require_current(&mut *store.read().await?, kind).await?;
        Ok(store)
    }

    fn with_writer(url: &str, writer: AnyPool, sealer: Sealer) -> Result<Store> {
        let kind = StoreKind::from_url(url)?;
        let readers = pool(kind, true).max_connections(READERS).connect_lazy_with(options(url)?);
        let term = Default::default();
        let refuses_writes = AtomicBool::new(false);
        Ok(Store(Arc::new(Inner { readers, writer, kind, sealer, term, refuses_writes })))
    }

    /// Makes all later writes of this process fail, also those that wait for the current one. Call
    /// it when the rows were copied to another store, which would lack such a write.
    pub fn refuse_writes(&self) {
        self.0.refuses_writes.store(true, SeqCst);
    }

    /// From now on, writes succeed only in this term of the [lease](crate::lease). Only the first
    /// call has an effect.
    pub fn lead_in(&self, term: i64) {
        let _ = self.0.term.set(term);
    }

    /// The term that [`Store::lead_in`] has set, or 0 in a database without a lease.
    pub fn term(&self) -> i64 {
        self.0.term.get().copied().unwrap_or(0)
    }

    /// Returns the read-only pool, which the journal of operations uses too.
    pub fn pool(&self) -> &AnyPool {
        &self.0.readers
    }

    /// Takes a read-only connection. The future is boxed, so that the pool's code is not compiled
    /// again for each caller.
    pub fn read(&self) -> Boxed<'_, PoolConnection<Any>> {
        Box::pin(async { self.0.readers.acquire().await.map_err(error) })
    }

    /// Starts a write transaction. No other write can run until it ends, in this process or
    /// another. So keep it short, and never wait for anything else in it. A second write within the
    /// first one fails as busy. Dropping it rolls it back; see [`crate::commit`].
    pub fn begin_write(&self) -> Boxed<'_, Transaction<'static, Any>> {
        Box::pin(async {
            let tx = self.begin().await?;
            if self.0.refuses_writes.load(SeqCst) {
                let why = "Mainstay's database is being moved; try again";
                return Err(Error::unavailable(ErrorCode::StoreUnavailable, why));
            }
            Ok(tx)
        })
    }

    /// Like [`Store::begin_write`], for a write that stays idle while all rows are copied.
    pub async fn begin_long_write(&self) -> Result<Transaction<'static, Any>> {
        let mut tx = self.begin_write().await?;
        if self.0.kind == StoreKind::Postgres {
            let sql = "SET LOCAL idle_in_transaction_session_timeout = '30min'";
            sqlx::raw_sql(sql).execute(&mut *tx).await.map_err(error)?;
        }
        Ok(tx)
    }

    async fn begin(&self) -> Result<Transaction<'static, Any>> {
        if self.0.kind == StoreKind::Sqlite {
            return self.0.writer.begin_with("BEGIN IMMEDIATE").await.map_err(error);
        }
        // BEGIN runs in its own task, which the caller cannot cancel. If sqlx's future were dropped
        // halfway, the connection would return to the pool inside the transaction.
        let writer = self.0.writer.clone();
        let begin_task =
            tokio::spawn(
                async move { writer.begin_with("BEGIN ISOLATION LEVEL SERIALIZABLE").await },
            );
        let mut tx = begin_task
            .await
            .map_err(|e| Error::internal(format!("a write could not begin: {e}")))?
            .map_err(error)?;
        // The lock is taken before the first query, and so before PostgreSQL takes the snapshot.
        // This write therefore sees all earlier writes, and cannot fail to serialize.
        sqlx::raw_sql(LOCK_FOR_WRITE).execute(&mut *tx).await.map_err(error)?;
        if let Some(term) = self.0.term.get()
            && crate::lease::read_heartbeat(&mut tx).await?.term() != *term
        {
            return Err(Error::unavailable(
                ErrorCode::NotLeading,
                "another control plane has taken over",
            ));
        }
        Ok(tx)
    }

    /// Runs `work` in a transaction and commits it. If the database is busy, it makes up to five
    /// attempts.
    pub async fn write<T, F>(&self, mut work: F) -> Result<T>
    where
        F: for<'c> FnMut(&'c mut AnyConnection) -> Work<'c, T>,
    {
        let mut attempt = 1;
        loop {
            match self.try_write(&mut work).await {
                Err(e) if is_retryable(&e) && attempt < MAX_WRITE_ATTEMPTS => {
                    tracing::debug!(attempt, error = %e, "a write is tried again");
                    tokio::time::sleep(Duration::from_millis(10 << attempt)).await;
                    attempt += 1;
                }
                result => return result,
            }
        }
    }

    async fn try_write<T, F>(&self, work: &mut F) -> Result<T>
    where
        F: for<'c> FnMut(&'c mut AnyConnection) -> Work<'c, T>,
    {
        let mut tx = self.begin_write().await?;
        let value = work(&mut tx).await?;
        error::commit(tx).await?;
        Ok(value)
    }

    pub fn sealer(&self) -> &Sealer {
        &self.0.sealer
    }

    pub fn kind(&self) -> StoreKind {
        self.0.kind
    }

    /// Writes a consistent copy of the store to the new file `target`, which only its owner may
    /// read. Writes wait while the copy is made. It fails for a store in PostgreSQL.
    pub async fn copy_to(&self, target: &Path) -> Result<()> {
        if self.0.kind == StoreKind::Postgres {
            let why = "a database in PostgreSQL is copied row by row";
            return Err(Error::conflict(ErrorCode::StoreNotCopied, why));
        }
        let mut conn = self.0.writer.acquire().await.map_err(error)?;
        sqlite::copy_to(&mut conn, target).await
    }

    /// Closes all connections. SQLite then merges its journal into the database file.
    pub async fn close(&self) {
        self.0.readers.close().await;
        self.0.writer.close().await;
    }

    /// Checks the key at startup. A wrong key would otherwise go unnoticed until the first secret
    /// is needed. The first start stores a test secret, which each later start must decrypt.
    async fn check_key(&self) -> Result<()> {
        const OWNER: &str = "store";
        const KIND: &str = "key-check";
        let mut tx = self.begin_write().await?;
        let test_secret = secrets::get(&mut tx, self.sealer(), OWNER, KIND).await;
        match test_secret.map_err(|_| wrong_key())? {
            Some(_) => Ok(()),
            None => {
                secrets::put(&mut tx, self.sealer(), OWNER, KIND, &Secret::new("mainstay")).await?;
                error::commit(tx).await
            }
        }
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("kind", &self.0.kind).finish_non_exhaustive()
    }
}

fn wrong_key() -> Error {
    Error::integrity("the key file does not match Mainstay's database; restore the original one (`key` in the data directory)")
        .with_code(ErrorCode::WrongKey)
}

fn options(url: &str) -> Result<AnyConnectOptions> {
    AnyConnectOptions::from_str(url).map_err(error)
}

/// Opens the pool of one connection that all writes go through.
pub(crate) async fn writer(url: &str, kind: StoreKind) -> Result<AnyPool> {
    sqlx::any::install_default_drivers();
    if kind == StoreKind::Sqlite {
        sqlite::prepare(url)?;
    }
    let pool = pool(kind, false).max_connections(1).acquire_timeout(WRITE_WAIT_TIMEOUT);
    pool.connect_with(options(url)?)
        .await
        .map_err(|e| error(e).context("cannot open Mainstay's database"))
}

/// Returns the lease's own pool: one connection to PostgreSQL, which is made at the first use.
pub(crate) fn lease_pool(url: &str) -> Result<AnyPool> {
    sqlx::any::install_default_drivers();
    match StoreKind::from_url(url)? {
        StoreKind::Postgres => Ok(pool(StoreKind::Postgres, false)
            .max_connections(1)
            .acquire_timeout(Duration::from_millis(1500))
            .connect_lazy_with(options(url)?)),
        StoreKind::Sqlite => Err(Error::failed(
            ErrorCode::StoreUrl,
            "only a database in PostgreSQL can have several control planes",
        )),
    }
}

fn pool(kind: StoreKind, read_only: bool) -> PoolOptions<Any> {
    let settings: &'static [&'static str] = match kind {
        StoreKind::Sqlite => &SQLITE_SETTINGS,
        StoreKind::Postgres => &POSTGRES_SETTINGS,
    };
    let read_only_setting = read_only.then_some(match kind {
        StoreKind::Sqlite => "PRAGMA query_only = ON",
        StoreKind::Postgres => "SET default_transaction_read_only = on",
    });
    PoolOptions::new()
        // Only the connection to a server can break between two queries.
        .test_before_acquire(kind == StoreKind::Postgres)
        // On a full disk SQLite ends the transaction by itself; the ROLLBACK that follows fails and
        // sqlx counts the connection as in a transaction for ever. Without this check the one
        // writer would stay unusable after there is space again.
        .before_acquire(|conn: &mut AnyConnection, _| {
            Box::pin(async move { Ok(!conn.is_in_transaction()) })
        })
        .after_connect(move |conn, _| {
            Box::pin(async move {
                for sql in settings.iter().copied().chain(read_only_setting) {
                    sqlx::raw_sql(sql).execute(&mut *conn).await?;
                }
                Ok(())
            })
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv;
    use mainstay_model::ErrorKind;

    async fn pragma(store: &Store, sql: &'static str) {
        sqlx::raw_sql(sql).execute(&store.0.writer).await.unwrap();
    }

    async fn put(store: &Store, value: &str) -> Result<()> {
        let mut tx = store.begin_write().await?;
        kv::put(&mut tx, "a", value).await?;
        error::commit(tx).await
    }

    #[tokio::test]
    async fn a_full_store_says_so_and_goes_on_when_there_is_space_again() {
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite::url(&dir.path().join("store.db")).unwrap();
        let store = Store::open(&url, Sealer::from_key([1; 32])).await.unwrap();
        put(&store, "small").await.unwrap();
        pragma(&store, "PRAGMA max_page_count = 1").await;
        let e = put(&store, &"x".repeat(1_000_000)).await.expect_err("full");
        assert_eq!(e.kind, ErrorKind::NoSpace, "{e:?}");
        assert_eq!(kv::get(&mut store.read().await.unwrap(), "a").await, Ok(Some("small".into())));
        pragma(&store, "PRAGMA max_page_count = 1000000").await;
        put(&store, &"x".repeat(1_000_000)).await.unwrap();
    }

    #[tokio::test]
    async fn a_store_another_process_holds_is_busy_and_not_broken() {
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite::url(&dir.path().join("store.db")).unwrap();
        let one = Store::open(&url, Sealer::from_key([1; 32])).await.unwrap();
        let two = Store::open(&url, Sealer::from_key([1; 32])).await.unwrap();
        pragma(&two, "PRAGMA busy_timeout = 20").await;
        let held = one.begin_write().await.unwrap();
        let e = put(&two, "x").await.expect_err("held");
        assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Unavailable, "store_busy"), "{e:?}");
        drop(held);
        put(&two, "x").await.unwrap();
    }

    #[tokio::test]
    async fn a_write_that_waits_is_refused_once_the_store_has_moved() {
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite::url(&dir.path().join("store.db")).unwrap();
        let store = Store::open(&url, Sealer::from_key([1; 32])).await.unwrap();
        let last = store.begin_write().await.unwrap();
        let end_last = async {
            store.refuse_writes();
            error::commit(last).await
        };
        let (late, ended) = tokio::join!(biased; put(&store, "late"), end_last);
        ended.unwrap();
        assert_eq!(late.unwrap_err().code, ErrorCode::StoreUnavailable);
        assert_eq!(kv::get(&mut store.read().await.unwrap(), "a").await, Ok(None));
    }

    #[tokio::test]
    async fn a_copy_is_the_store_of_one_moment() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite::url(&dir.path().join("store.db")).unwrap();
        let store = Store::open(&url, Sealer::from_key([1; 32])).await.unwrap();
        put(&store, "then").await.unwrap();
        let copy = dir.path().join("copy.db");
        store.copy_to(&copy).await.unwrap();
        put(&store, "since").await.unwrap();
        assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(store.copy_to(&copy).await.is_err(), "no copy is written over");
        let copied =
            Store::open(&sqlite::url(&copy).unwrap(), Sealer::from_key([1; 32])).await.unwrap();
        assert_eq!(kv::get(&mut copied.read().await.unwrap(), "a").await, Ok(Some("then".into())));
    }

    #[tokio::test]
    async fn every_file_of_the_store_is_its_owners_only() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite::url(&dir.path().join("store.db")).unwrap();
        let store = Store::open(&url, Sealer::from_key([1; 32])).await.unwrap();
        put(&store, "x").await.unwrap();
        let files: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(Result::unwrap).collect();
        assert!(files.len() >= 2, "the file and its journal");
        for file in files {
            assert_eq!(
                file.metadata().unwrap().permissions().mode() & 0o777,
                0o600,
                "{:?}",
                file.path()
            );
        }
    }

    #[tokio::test]
    async fn an_unusable_url_is_refused_without_showing_its_password() {
        for url in [
            "",
            "mysql://u:hunter2@h/d",
            "postgres://u:hunter2@127.0.0.1:1:2/d",
            "sqlite:///nonexistent/hunter2/x.db?mode=hunter2",
        ] {
            let e = Store::open(url, Sealer::from_key([1; 32])).await.expect_err(url);
            assert!(!format!("{e:?}").contains("u:hunter2"), "{e:?}");
        }
    }
}

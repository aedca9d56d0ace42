//! Every query, on SQLite and on PostgreSQL: the same bodies run over both.

/// Runs a few queries in one committed write. It comes first so that the modules can use it.
macro_rules! write {
    ($store:expr, |$tx:ident| $body:expr) => {{
        let mut $tx = $store.begin_write().await.unwrap();
        let value = $body;
        mainstay_store::commit($tx).await.unwrap();
        value
    }};
}

mod audit;
mod backups;
mod bad_input;
mod clusters;
mod keys;
mod monitoring;
mod pages;
mod people;
mod restores;
mod secrets;
mod storages;
mod transactions;

use crate::support::Server;
use futures::future::BoxFuture;
use mainstay_model::{Error, ErrorKind};
use mainstay_store::{Sealer, Store, StoreKind, sqlite_url};

/// What a body is given: an empty store and the way to open it again.
struct Place {
    store: Store,
    url: String,
}

type Body = fn(Place) -> BoxFuture<'static, ()>;

macro_rules! bodies {
    ($($module:ident::$name:ident),* $(,)?) => {
        &[$((stringify!($name), |p| Box::pin($module::$name(p)))),*]
    };
}

const BODIES: &[(&str, Body)] = bodies![
    people::project_queries,
    clusters::cluster_queries,
    clusters::a_copy_needs_its_backup_until_the_verification_ends,
    clusters::node_queries,
    clusters::address_queries,
    storages::storage_queries,
    backups::backup_queries,
    backups::expired_backups_need_no_build,
    restores::restore_queries,
    restores::old_restores_are_pruned,
    keys::keys_by_prefix,
    backups::retention_queries,
    backups::log_queries,
    storages::left_behind_queries,
    storages::reading_queries,
    monitoring::metrics_queries,
    secrets::secret_queries,
    people::token_queries,
    people::user_queries,
    people::session_queries,
    audit::audit_queries,
    audit::audit_tampering,
    keys::idempotency_queries,
    keys::kv_queries,
    monitoring::notifier_queries,
    monitoring::outbox_queries,
    monitoring::alert_queries,
    pages::pages_are_stable,
    bad_input::hostile_strings,
    transactions::writers_take_turns,
    transactions::reads_cannot_write,
    transactions::dropped_writes_leave_nothing,
    transactions::a_conflict_is_run_again,
    bad_input::wrong_key,
    bad_input::newer_schema,
];

fn key() -> Sealer {
    Sealer::from_key([9; 32])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    for (name, body) in BODIES {
        let url = sqlite_url(&dir.path().join(format!("{name}.db"))).unwrap();
        run(name, *body, url, StoreKind::Sqlite).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_postgres() {
    let server = tokio::task::spawn_blocking(Server::start).await.unwrap();
    for (name, body) in BODIES {
        let url = server.url(name).await;
        run(name, *body, url, StoreKind::Postgres).await;
    }
}

async fn run(name: &str, body: Body, url: String, kind: StoreKind) {
    let store = Store::open(&url, key()).await.unwrap_or_else(|e| panic!("{name}: {e:?}"));
    assert_eq!(store.kind(), kind);
    let place = Place { store: store.clone(), url };
    tokio::spawn(body(place)).await.unwrap_or_else(|e| panic!("{name} on {kind:?}: {e}"));
    store.close().await;
}

fn not_found<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert_eq!(result.expect_err("not found").kind, ErrorKind::NotFound);
}

fn conflict<T: std::fmt::Debug>(result: Result<T, Error>, code: &str) {
    let e = result.expect_err(code);
    assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Conflict, code), "{e:?}");
}

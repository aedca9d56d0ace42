//! What only a store in PostgreSQL has: the lease, copies to and from a file, and writes that are
//! given up while they begin.

use crate::support::{Server, project};
use futures::FutureExt;
use mainstay_store::{
    Sealer, Store, commit, kv,
    lease::{DatabaseStatus, Lease, inspect},
    projects, sqlite_url, transfer,
};
use std::time::Duration;

async fn open(url: &str) -> Store {
    Store::open(url, Sealer::from_key([9; 32])).await.unwrap()
}

async fn put(store: &Store, value: &str) -> mainstay_model::Result<()> {
    let mut tx = store.begin_write().await?;
    kv::put(&mut tx, "a", value).await?;
    commit(tx).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_a_lost_leader_left_open_does_not_hold_up_the_next() {
    let server = tokio::task::spawn_blocking(Server::start).await.unwrap();
    let url = server.url("abandoned").await;
    let store = open(&url).await;
    let lease = Lease::at(&url).unwrap();
    lease.take(&lease.read().await.unwrap()).await.unwrap();
    let outdated = lease.read().await.unwrap();
    lease.renew(1, 7).await.unwrap();
    let last = lease.read().await.unwrap();
    assert_eq!((outdated.counter(), last.counter()), (None, Some(7)));
    let mut write = store.begin_write().await.unwrap();
    let take = || tokio::time::timeout(Duration::from_secs(5), lease.take(&last));

    tokio::time::sleep(Duration::from_millis(5200)).await;
    lease.end_abandoned_write(&outdated).await.unwrap();
    kv::put(&mut write, "a", "its leader still renews").await.unwrap();
    tokio::time::sleep(Duration::from_millis(5200)).await;
    lease.end_abandoned_write(&last).await.unwrap();
    assert_eq!(take().await, Ok(Ok(Some(2))));
    assert!(commit(write).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_leads_and_only_its_writes_succeed() {
    let server = tokio::task::spawn_blocking(Server::start).await.unwrap();
    let url = server.url("shared").await;
    assert_eq!(inspect(&url).await, Ok(DatabaseStatus::Free));
    assert!(inspect(&format!("{url}-missing")).await.unwrap_err().contains("does not exist"));
    let store = open(&url).await;
    let lease = Lease::at(&url).unwrap();
    let empty = lease.read().await.unwrap();
    assert_eq!([lease.take(&empty).await, lease.take(&empty).await], [Ok(Some(1)), Ok(None)]);
    assert_eq!(inspect(&url).await, Ok(DatabaseStatus::InUse));
    store.lead_in(1);
    for micros in 0..200 {
        // Fused, because on a busy machine the first poll may already finish it.
        let mut begun = store.begin_write().fuse();
        let _ = (&mut begun).now_or_never();
        std::thread::sleep(Duration::from_micros(micros * 5));
        let _ = begun.now_or_never();
        put(&store, &micros.to_string()).await.unwrap();
    }
    let before = lease.read().await.unwrap();
    assert_eq!(
        (lease.renew(1, 7).await, lease.take(&before).await),
        (Ok(true), Ok(None)),
        "it was renewed since"
    );
    assert_eq!(lease.take(&lease.read().await.unwrap()).await, Ok(Some(2)));
    assert_eq!(
        (lease.renew(1, 8).await, put(&store, "late").await.map_err(|e| e.code.to_string())),
        (Ok(false), Err("not_leading".into()))
    );

    let dir = tempfile::tempdir().unwrap();
    let default = project(&open(&url).await).await;
    let file = open(&sqlite_url(&dir.path().join("copy.db")).unwrap()).await;
    let back_url = server.url("back").await;
    let back = open(&back_url).await;
    transfer(&store, &file).await.unwrap();
    transfer(&file, &back).await.unwrap();
    let mut conn = back.read().await.unwrap();
    assert_eq!(
        (projects::list(&mut conn).await, kv::get(&mut conn, "a").await),
        (Ok(vec![default]), Ok(Some("199".into())))
    );
    assert_eq!(Lease::at(&back_url).unwrap().read().await.unwrap().term(), 0);
}

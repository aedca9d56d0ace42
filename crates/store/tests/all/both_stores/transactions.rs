//! Transactions: concurrent writers, reads, rollbacks and retries.

use super::{Place, conflict, key};
use crate::support::*;
use mainstay_model::{AuditResult, Error, ErrorCode};
use mainstay_store::{Store, audit, kv};

/// Two stores on one database, as two control planes would be: read-modify-write never loses one.
pub(super) async fn writers_take_turns(p: Place) {
    let other = Store::open(&p.url, key()).await.unwrap();
    write!(p.store, |tx| kv::put(&mut tx, "n", "0").await.unwrap());
    let tasks = (0..8).map(|n| {
        let store = if n % 2 == 0 { p.store.clone() } else { other.clone() };
        tokio::spawn(async move {
            for _ in 0..15 {
                write!(store, |tx| {
                    let n: u64 = kv::get(&mut tx, "n").await.unwrap().unwrap().parse().unwrap();
                    tokio::task::yield_now().await;
                    kv::put(&mut tx, "n", &(n + 1).to_string()).await.unwrap();
                    audit::append(&mut tx, &entry(None, "token:a", AuditResult::Done))
                        .await
                        .unwrap();
                });
            }
        })
    });
    futures::future::join_all(tasks).await.into_iter().for_each(|r| r.unwrap());
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(kv::get(&mut conn, "n").await, Ok(Some("120".into())));
    assert_eq!(audit::verify(&mut conn).await, Ok(120));

    // A read goes on beside a write and sees what was committed before it.
    let mut tx = other.begin_write().await.unwrap();
    kv::put(&mut tx, "n", "open").await.unwrap();
    assert_eq!(kv::get(&mut conn, "n").await, Ok(Some("120".into())));
    drop(tx);
    other.close().await;
}

pub(super) async fn reads_cannot_write(p: Place) {
    let mut conn = p.store.read().await.unwrap();
    let e = kv::put(&mut conn, "a", "b").await.expect_err("a write that was not begun");
    assert_eq!(e.code, "store_read_only", "{e:?}");
    assert_eq!(kv::get(&mut conn, "a").await, Ok(None));
}

pub(super) async fn dropped_writes_leave_nothing(p: Place) {
    let mut tx = p.store.begin_write().await.unwrap();
    kv::put(&mut tx, "a", "b").await.unwrap();
    drop(tx);
    let mut tx = p.store.begin_write().await.unwrap();
    assert_eq!(kv::get(&mut tx, "a").await, Ok(None));
    tx.rollback().await.unwrap();
}

pub(super) async fn a_conflict_is_run_again(p: Place) {
    let mut busy = 0;
    let mut refused = 0;
    let done = p.store.write(|conn| {
        busy += 1;
        let attempt = busy;
        Box::pin(async move {
            kv::put(conn, &format!("attempt-{attempt}"), "").await?;
            if attempt < 3 {
                Err(Error::unavailable(ErrorCode::StoreBusy, "again"))
            } else {
                Ok(attempt)
            }
        })
    });
    assert_eq!(done.await, Ok(3));
    let done = p.store.write(|_| {
        refused += 1;
        Box::pin(async { Err::<(), _>(Error::conflict("held".into(), "no")) })
    });
    conflict(done.await, "held");
    assert_eq!(refused, 1, "what would not help is not tried again");
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(kv::get(&mut conn, "attempt-2").await, Ok(None));
    assert_eq!(kv::get(&mut conn, "attempt-3").await, Ok(Some(String::new())));
}

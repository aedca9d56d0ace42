//! The key-value table and idempotency keys.

use super::Place;
use crate::support::*;
use mainstay_model::ErrorKind;
use mainstay_store::{idempotency, kv};

pub(super) async fn kv_queries(p: Place) {
    write!(p.store, |tx| {
        assert_eq!(kv::get(&mut tx, "block").await, Ok(None));
        kv::put(&mut tx, "block", "127.70.1.0/24").await.unwrap();
        kv::put(&mut tx, "block", "127.71.2.0/24").await.unwrap();
        assert_eq!(kv::get(&mut tx, "block").await, Ok(Some("127.71.2.0/24".into())));
    });
}

pub(super) async fn keys_by_prefix(p: Place) {
    write!(p.store, |tx| {
        for key in ["a_b/1", "a_b/2", "a_b", "axb/1", "A_B/1"] {
            kv::put(&mut tx, key, "").await.unwrap();
        }
        assert_eq!(kv::keys(&mut tx, "a_b/").await.unwrap(), ["a_b/1", "a_b/2"]);
    });
}

pub(super) async fn idempotency_queries(p: Place) {
    use idempotency::IdempotencyStatus;
    write!(p.store, |tx| {
        assert_eq!(
            idempotency::begin(&mut tx, "k", "a", "h", at(0)).await,
            Ok(IdempotencyStatus::New)
        );
        assert_eq!(
            idempotency::begin(&mut tx, "k", "a", "h", at(1)).await,
            Ok(IdempotencyStatus::InProgress)
        );
        assert_eq!(
            idempotency::begin(&mut tx, "k", "a", "other", at(1)).await,
            Ok(IdempotencyStatus::Mismatch)
        );
        assert_eq!(
            idempotency::begin(&mut tx, "k", "b", "h", at(1)).await,
            Ok(IdempotencyStatus::New),
            "another actor's key is another"
        );
        idempotency::finish(&mut tx, "k", "a", 202, "{\"id\":1}").await.unwrap();
        idempotency::abandon(&mut tx, "k", "a").await.unwrap();
        let replay = IdempotencyStatus::Replay { status: 202, body: "{\"id\":1}".into() };
        assert_eq!(idempotency::begin(&mut tx, "k", "a", "h", at(2)).await, Ok(replay));
        assert_eq!(
            idempotency::begin(&mut tx, "k", "a", "other", at(2)).await,
            Ok(IdempotencyStatus::Mismatch)
        );
        idempotency::abandon(&mut tx, "k", "b").await.unwrap();
        assert_eq!(
            idempotency::begin(&mut tx, "k", "b", "h", at(3)).await,
            Ok(IdempotencyStatus::New)
        );
        assert_eq!(idempotency::abandon_all(&mut tx).await, Ok(1));
        assert_eq!(
            idempotency::finish(&mut tx, "k", "b", 200, "").await.expect_err("not begun").kind,
            ErrorKind::Internal
        );
        assert_eq!(idempotency::forget_old(&mut tx, at(0).plus_days(1)).await, Ok(0));
        assert_eq!(
            idempotency::begin(&mut tx, "k", "a", "new", at(1).plus_days(1)).await,
            Ok(IdempotencyStatus::New),
            "a day later it is free"
        );
        assert_eq!(idempotency::forget_old(&mut tx, at(9).plus_days(2)).await, Ok(1));
    });

    let tries = (0..8).map(|_| {
        let store = p.store.clone();
        tokio::spawn(async move {
            write!(store, |tx| idempotency::begin(&mut tx, "once", "a", "h", NOW).await.unwrap())
        })
    });
    let got: Vec<IdempotencyStatus> =
        futures::future::join_all(tries).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(got.iter().filter(|b| **b == IdempotencyStatus::New).count(), 1, "{got:?}");
}

//! Hostile strings, a wrong key and a schema that is too new.

use super::{Place, key, not_found};
use crate::support::*;
use mainstay_model::{AuditResult, ErrorKind, Secret};
use mainstay_store::{
    Paging, Sealer, Store, addresses, audit, clusters, error, kv, secrets, tokens,
};

pub(super) async fn hostile_strings(p: Place) {
    let mut shop = stored_cluster(&p.store, "shop").await;
    for text in HOSTILE {
        shop.phase_reason = Some(text.into());
        write!(p.store, |tx| {
            clusters::update(&mut tx, &shop).await.unwrap();
            assert_eq!(
                clusters::get(&mut tx, &shop.id).await.unwrap().phase_reason.as_deref(),
                Some(text)
            );
            audit::append(&mut tx, &entry(None, text, AuditResult::Refused)).await.unwrap();
            let secret = Secret::new(text);
            let sealer = p.store.sealer();
            secrets::put(&mut tx, sealer, "hostile", "text", &secret).await.unwrap();
            assert_eq!(secrets::get(&mut tx, sealer, "hostile", "text").await, Ok(Some(secret)));
        });
        if text.contains('\0') {
            continue;
        }
        write!(p.store, |tx| {
            kv::put(&mut tx, text, text).await.unwrap();
            assert_eq!(kv::get(&mut tx, text).await, Ok(Some(text.into())));
            not_found(clusters::by_name(&mut tx, &shop.project, text).await);
            assert_eq!(tokens::by_hash(&mut tx, text).await, Ok(None));
            addresses::take(&mut tx, text, 1).await.unwrap();
        });
    }
    let mut conn = p.store.read().await.unwrap();
    let actors: Vec<String> = audit::list(&mut conn, &Default::default(), &Paging::default())
        .await
        .unwrap()
        .items
        .into_iter()
        .rev()
        .map(|e| e.actor)
        .collect();
    assert_eq!(actors, HOSTILE);
    assert_eq!(audit::verify(&mut conn).await, Ok(HOSTILE.len() as u64));
}

pub(super) async fn wrong_key(p: Place) {
    let e = Store::open(&p.url, Sealer::from_key([8; 32])).await.expect_err("another key");
    assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Integrity, "wrong_key"));
    Store::open(&p.url, key()).await.unwrap().close().await;
}

pub(super) async fn newer_schema(p: Place) {
    let insert = "INSERT INTO store_schema (version, name, applied_at) VALUES (99, 'later', 0)";
    write!(p.store, |tx| sqlx::query(insert).execute(&mut *tx).await.map_err(error).unwrap());
    p.store.close().await;
    let e = Store::open(&p.url, key()).await.expect_err("newer");
    assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Failed, "schema_too_new"));
    assert!(e.message.contains("99"), "{}", e.message);
}

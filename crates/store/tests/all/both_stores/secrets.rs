//! Sealed secrets and a cluster's accounts.

use super::{Place, not_found};
use crate::support::*;
use mainstay_model::{
    ErrorKind, Secret,
    credentials::{Accounts, Credentials},
};
use mainstay_store::{accounts, secrets};

pub(super) async fn secret_queries(p: Place) {
    let sealer = p.store.sealer().clone();
    let cluster = stored_cluster(&p.store, "shop").await;
    let secret = |t: &str| Secret::new(format!("hunter2-{t}"));
    write!(p.store, |tx| {
        for (owner, kind) in [("a", "one"), ("a", "two"), ("b", "one")] {
            secrets::put(&mut tx, &sealer, owner, kind, &Secret::new("old")).await.unwrap();
            secrets::put(&mut tx, &sealer, owner, kind, &secret(owner)).await.unwrap();
        }
        assert_eq!(secrets::get(&mut tx, &sealer, "a", "two").await, Ok(Some(secret("a"))));
        assert_eq!(secrets::get(&mut tx, &sealer, "b", "two").await, Ok(None));
    });

    let found =
        sqlx::query_scalar::<_, i64>("SELECT count(*) FROM secrets WHERE sealed LIKE '%hunter2%'")
            .fetch_one(p.store.pool())
            .await;
    assert_eq!(found.unwrap(), 0, "only sealed text is stored");
    let swap = "UPDATE secrets SET sealed = (SELECT s.sealed FROM secrets s WHERE s.owner = 'a' AND s.kind = 'one') WHERE owner = 'b'";
    write!(p.store, |tx| sqlx::query(swap).execute(&mut *tx).await.unwrap());
    let mut conn = p.store.read().await.unwrap();
    let e =
        secrets::get(&mut conn, &sealer, "b", "one").await.expect_err("moved from another owner");
    assert_eq!(e.kind, ErrorKind::Integrity);
    assert!(!format!("{e:?}").contains("hunter2"));
    drop(conn);

    let user = Credentials {
        user: "shop".into(),
        password: secret("user"),
        database: Some("shop".into()),
    };
    let all = Accounts {
        user,
        users: vec![],
        admin: secret("admin"),
        replication: secret("replication"),
    };
    write!(p.store, |tx| {
        secrets::delete_owner(&mut tx, "a").await.unwrap();
        secrets::delete_owner(&mut tx, "a").await.unwrap();
        assert_eq!(secrets::get(&mut tx, &sealer, "a", "two").await, Ok(None));
        not_found(accounts::get(&mut tx, &sealer, &cluster.id).await);
        accounts::put(&mut tx, &sealer, &cluster.id, &all).await.unwrap();
        assert_eq!(accounts::get(&mut tx, &sealer, &cluster.id).await, Ok(all.clone()));
        secrets::delete_owner(&mut tx, cluster.id.as_str()).await.unwrap();
        not_found(accounts::get(&mut tx, &sealer, &cluster.id).await);
    });
}

//! Which backup `latest` means.

use crate::support::{Served, serve_world};
use mainstay_model::{
    BackupId,
    backup::{Backup, BackupKind, BackupStatus, Verification},
};
use mainstay_store as store;
use serde_json::{Value, json};

async fn back_up(s: &Served, change: fn(&mut Backup)) -> Value {
    let id = s.does("POST", "/clusters/shop/backups", json!({})).await.output["backup"].clone();
    let mut tx = s.app.store.begin_write().await.unwrap();
    let mut backup = store::backups::get(&mut tx, &BackupId::parse(id.as_str().unwrap()).unwrap())
        .await
        .unwrap();
    change(&mut backup);
    store::backups::update(&mut tx, &backup).await.unwrap();
    store::commit(tx).await.unwrap();
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn it_skips_a_safety_backup_and_refuses_a_suspicious_one() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    let request = json!({ "backup": "latest", "to": "shop" });
    assert_eq!(s.problem("POST", "/restores/plan", request.clone()).await.1, "no_backup");
    assert_eq!(s.problem("GET", "/clusters/shop/backups/latest", Value::Null).await.1, "no_backup");

    back_up(&s, |_| {}).await;
    let newest = back_up(&s, |_| {}).await;
    back_up(&s, |backup| backup.kind = BackupKind::PreRestore).await;
    back_up(&s, |backup| backup.status = BackupStatus::Failed).await;
    assert_eq!(s.admin("POST", "/restores/plan", request.clone()).await.1["backup"], newest);
    assert_eq!(s.get("/clusters/shop/backups/latest").await["id"], newest);

    let suspicious = back_up(&s, |backup| backup.verification = Verification::Suspicious).await;
    let (status, _, problem) = s.problem("POST", "/restores/plan", request).await;
    assert_eq!(status, 409);
    assert!(
        problem["detail"].as_str().unwrap().contains(suspicious.as_str().unwrap()),
        "{problem}"
    );
    assert_eq!(
        s.problem("GET", "/clusters/shop/backups/latest", Value::Null).await.2["detail"],
        problem["detail"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn it_follows_the_live_data() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    let latest = async || s.get("/clusters/shop/backups/latest").await["id"].clone();
    let first = back_up(&s, |_| {}).await;
    let before_deletion = back_up(&s, |backup| {
        backup.kind = BackupKind::PreRestore;
        let provenance = backup.metadata.as_mut().unwrap().provenance.as_mut().unwrap();
        provenance.precedes_restore = Some(false);
    })
    .await;
    assert_eq!(latest().await, before_deletion);
    let request = json!({ "backup": first, "to": "shop", "confirm": "shop" });
    let plan = s.admin("POST", "/restores/plan", request.clone()).await.1;
    let headers = [("if-match", plan["hash"].as_str().unwrap())];
    let accepted = s.send("POST", "/restores", Some(&s.admin), Some(request), &headers).await;
    s.ends(accepted.json().await.unwrap()).await;
    assert_eq!(latest().await, first);
    assert_eq!(s.get("/clusters/shop").await["recoverability"]["backup"], first);
}

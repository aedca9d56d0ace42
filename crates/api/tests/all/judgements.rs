//! What the API says about a cluster so that no client has to work it out: its login, who can
//! connect, and what a failure would do.

use crate::support::serve_world;
use mainstay_model::role::Role;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_gets_the_login_without_its_password() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    let credentials = s.get("/clusters/shop/credentials").await;
    let viewer = s.token("viewer", Role::Viewer, &s.project).await;
    let response = s.send("GET", "/clusters/shop/login", Some(&viewer), None, &[]).await;
    let login: Value = response.json().await.unwrap();
    assert_eq!(login, json!({ "user": credentials["user"], "database": credentials["database"] }));
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_can_be_set_only_with_a_replica() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "alone", "engine": "memo" })).await;
    s.does("POST", "/clusters", json!({ "name": "pair", "engine": "memo", "replicas": 1 })).await;
    let alone = s.get("/clusters/alone").await;
    let sentence = "No automatic failover: the cluster has no replica.";
    assert_eq!(alone["failover"], json!({ "configurable": false, "sentence": sentence }));
    assert_eq!(s.get("/clusters/pair").await["failover"]["configurable"], true);

    assert_eq!(s.admin("PATCH", "/clusters/pair", json!({ "auto_failover": false })).await.0, 200);
    let pair = s.get("/clusters/pair").await;
    assert_eq!(pair["failover"]["sentence"], "If the primary fails, promote a replica.");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_allow_list_restricts_access_unless_it_admits_all() {
    let s = serve_world().await;
    for (name, cidr, access) in
        [("few", "127.0.0.1/32", "allow_list"), ("all", "0.0.0.0/0", "local")]
    {
        let cluster = json!({ "name": name, "engine": "memo", "allow_list": [{ "cidr": cidr }] });
        s.does("POST", "/clusters", cluster).await;
        let cluster = s.get(&format!("/clusters/{name}")).await;
        assert_eq!(cluster["access"], access, "{cluster}");
        assert_eq!(cluster["endpoints"]["read_write"]["local"], true, "{cluster}");
    }
}

//! An operation and its plan list the same steps, and only those that happen.

use crate::support::{Served, serve_world};
use mainstay_api_types::OperationStatus;
use serde_json::{Value, json};

/// Runs the request, compares its steps with those of its dry run, and returns their titles.
async fn steps_of(s: &Served, method: &str, path: &str, body: Value) -> Vec<String> {
    let (status, plan) = s.admin(method, &format!("{path}?dry_run=true"), body.clone()).await;
    assert_eq!(status, 200, "{path}: {plan}");
    let planned = plan["steps"].as_array().unwrap().iter().map(|step| step["title"].clone());
    let ended = s.does(method, path, body).await;
    let titles: Vec<String> = ended.steps.iter().map(|step| step.title.clone()).collect();
    assert_eq!(planned.collect::<Vec<_>>(), titles, "{method} {path}");
    assert!(ended.steps.iter().all(|step| step.status == "done"), "{path}: {:?}", ended.steps);
    titles
}

/// Restores the cluster's newest backup in place. Returns the titles, and the path of the restore.
async fn restore_in_place(s: &Served) -> (Vec<String>, String) {
    let backup = s.get("/clusters/shop/backups/latest").await["id"].clone();
    let body = json!({ "backup": backup, "to": "shop", "confirm": "shop" });
    let (_, plan) = s.admin("POST", "/restores/plan", body.clone()).await;
    let (_, dry_run) = s.admin("POST", "/restores?dry_run=true", body.clone()).await;
    let hash = [("if-match", plan["hash"].as_str().unwrap())];
    let response = s.send("POST", "/restores", Some(&s.admin), Some(body), &hash).await;
    let accepted: Value = response.json().await.unwrap();
    let path = format!("/restores/{}", accepted["object"]["id"].as_str().unwrap());
    let ended = s.ends(accepted).await;
    assert_eq!(ended.status, OperationStatus::Succeeded, "{ended:?}");
    let titles: Vec<String> = ended.steps.into_iter().map(|step| step.title).collect();
    assert_eq!(plan["steps"], json!(titles));
    assert_eq!(dry_run["steps"].as_array().unwrap().len(), titles.len(), "{dry_run}");
    (titles, path)
}

/// Takes a cluster through its life, and returns the titles of each operation's steps.
async fn steps_of_a_life(replicas: u32) -> Vec<Vec<String>> {
    let s = serve_world().await;
    let new = json!({ "name": "shop", "engine": "ledger", "replicas": replicas });
    let confirmed = json!({ "confirm": "shop" });
    let mut all = vec![steps_of(&s, "POST", "/clusters", new).await];
    for verb in ["stop", "start", "restart"] {
        all.push(steps_of(&s, "POST", &format!("/clusters/shop/{verb}"), Value::Null).await);
    }
    steps_of(&s, "POST", "/clusters/shop/backups", json!({})).await;
    let (titles, restore) = restore_in_place(&s).await;
    all.push(titles);
    all.push(steps_of(&s, "POST", &format!("{restore}/undo"), confirmed.clone()).await);
    let id = s.get("/clusters/shop").await["id"].as_str().unwrap().to_string();
    steps_of(&s, "DELETE", "/clusters/shop", confirmed).await;
    all.push(steps_of(&s, "POST", &format!("/clusters/{id}/undelete"), json!({})).await);
    all
}

fn is_about_replicas(title: &str) -> bool {
    ["replica", "read-only", "successor"].iter().any(|word| title.contains(word))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_has_no_steps_about_replicas() {
    for titles in steps_of_a_life(0).await {
        assert!(!titles.iter().any(|title| is_about_replicas(title)), "{titles:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_replicas_has_steps_about_them() {
    for titles in steps_of_a_life(1).await {
        assert!(titles.iter().any(|title| is_about_replicas(title)), "{titles:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_point_of_no_return_passes_to_the_next_step() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "ledger", "replicas": 0 })).await;
    let (_, plan) = s.admin("POST", "/clusters/shop/start?dry_run=true", Value::Null).await;
    let steps = plan["steps"].as_array().unwrap().iter();
    let marked: Vec<_> = steps.filter(|step| step["point_of_no_return"] == true).collect();
    assert!(marked.len() == 1 && marked[0]["name"] == "wait_running", "{plan}");
}

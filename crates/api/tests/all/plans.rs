//! Plans (node sizes): `plans.toml`, errors in that file, and creating clusters with a plan.

use crate::support::{Served, serve, serve_world};
use mainstay_model::role::Role;
use serde_json::{Value, json};

const GB: u64 = 1 << 30;

fn write(s: &Served, text: &str) {
    std::fs::write(s.app.options.plans_file.as_ref().unwrap(), text).unwrap();
}

async fn names(s: &Served) -> Vec<String> {
    let list = s.get("/plans").await;
    list["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| p["name"].as_str().unwrap().to_string())
        .collect()
}

async fn warning(s: &Served) -> Option<String> {
    let answer = s.send("GET", "/plans", Some(&s.admin), None, &[]).await;
    answer.headers().get("x-mainstay-warning").map(|w| w.to_str().unwrap().to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_whole_machine_comes_first_and_what_has_no_room_says_why() {
    // 2 CPUs, 4 GB of memory and a disk of 200 GB.
    let s = serve_world().await;
    let viewer = s.token("viewer-one", Role::Viewer, &s.project).await;
    let list: Value = s.send("GET", "/plans", Some(&viewer), None, &[]).await.json().await.unwrap();
    let of = |name: &str| {
        list["items"].as_array().unwrap().iter().map(|p| p[name].clone()).collect::<Vec<_>>()
    };
    assert_eq!(of("name"), ["this-machine", "small", "medium", "large"]);
    assert_eq!(of("shared"), [true, false, false, false]);
    assert_eq!(of("memory_bytes"), [4 * GB, 2 * GB, 4 * GB, 8 * GB]);
    assert_eq!(of("price_per_month"), vec![Value::Null; 4]);
    let why = json!("needs 8GB of memory, but this host has 4GB");
    assert_eq!(of("unavailable"), [Value::Null, Value::Null, Value::Null, why]);
    assert_eq!(warning(&s).await, None);
}

#[tokio::test]
async fn a_file_with_a_mistake_changes_nothing_and_is_told() {
    let s = serve().await;
    assert_eq!(names(&s).await, ["this-machine", "small", "medium", "large"]);
    write(&s, "[tiny]\ncpus = 1\nmemory = \"512MB\"\ndisk = \"5GB\"\nprice_per_month = 7.3\n");
    let tiny = s.get("/plans").await["items"][1].clone();
    assert_eq!(
        (&tiny["name"], &tiny["title"], &tiny["price_per_month"]),
        (&json!("tiny"), &json!("Tiny"), &json!(7.3))
    );
    assert!((tiny["price_per_hour"].as_f64().unwrap() - 0.01).abs() < 1e-9, "{tiny}");

    write(&s, "[tiny]\ncpus = 1\nmemory = \"512MB\"\ndisk = \"5GB\"\n\n[huge]\ncpus = many\n");
    assert_eq!(names(&s).await, ["this-machine", "tiny"]);
    let told = warning(&s).await.unwrap();
    assert!(told.starts_with("plans.toml is not used: line 7: "), "{told}");
    assert!(told.ends_with("the previous plans stay in use"), "{told}");
    let (status, code, problem) = s
        .problem("POST", "/clusters", json!({ "name": "shop", "engine": "ledger", "plan": "huge" }))
        .await;
    assert_eq!((status, code.as_str(), &problem["field"]), (422, "invalid_field", &json!("plan")));
    assert!(problem["detail"].as_str().unwrap().contains("line 7"), "{problem}");

    write(&s, "");
    assert_eq!((names(&s).await, warning(&s).await), (vec!["this-machine".to_string()], None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_made_with_a_plan_that_has_room() {
    let s = serve_world().await;
    let request = |plan: &str, replicas: u32| json!({ "name": "shop", "engine": "memo", "plan": plan, "replicas": replicas });
    let (status, code, problem) = s.problem("POST", "/clusters", request("large", 0)).await;
    assert_eq!(
        (status, code.as_str(), &problem["field"]),
        (422, "machine_too_small", &json!("plan")),
        "{problem}"
    );

    let (_, plan) = s.admin("POST", "/clusters?dry_run=true", request("small", 2)).await;
    assert!(plan["summary"][0].as_str().unwrap().ends_with("2 replicas, plan small"), "{plan}");
    let warning =
        json!("3 nodes of the plan small need 6GB of memory together, but this host has 4GB");
    assert!(plan["warnings"].as_array().unwrap().contains(&warning), "{plan}");

    s.does("POST", "/clusters", request("small", 0)).await;
    assert_eq!(s.get("/clusters/shop").await["plan"], "small");
    for (name, plan) in [("without", Value::Null), ("with-all", json!("this-machine"))] {
        s.does("POST", "/clusters", json!({ "name": name, "engine": "memo", "plan": plan })).await;
        assert_eq!(s.get(&format!("/clusters/{name}")).await["plan"], Value::Null);
    }
}

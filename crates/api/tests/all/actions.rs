//! Errors, warnings, alerts and findings carry their advice and their times as fields.

use crate::support::{Served, serve, serve_world};
use mainstay_control::services::monitoring::alerts;
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{
    ActionKind, Message, Time,
    alert::{AlertCondition, AlertKind},
};
use serde_json::{Value, json};

/// The action of this kind in `owner`. The field `text` must quote its command.
fn action<'a>(owner: &'a Value, text: &str, kind: &str) -> &'a Value {
    let mut all = owner["actions"].as_array().into_iter().flatten();
    let found = all.find(|action| action["kind"] == kind);
    let found = found.unwrap_or_else(|| panic!("no {kind} in {owner}"));
    let command = found["command"].as_str().unwrap();
    assert!(owner[text].as_str().unwrap().contains(command), "{owner}");
    found
}

async fn serve_shop(replicas: u32) -> Served {
    let s = serve_world().await;
    let shop = json!({ "name": "shop", "engine": "memo", "replicas": replicas });
    s.does("POST", "/clusters", shop).await;
    s
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_removal_and_a_refused_promotion_advise_different_options() {
    let s = serve_shop(1).await;
    let primary = s.get("/clusters/shop/nodes/shop-1").await;
    let instance = InstanceId(primary["id"].as_str().unwrap().into());
    let runtime = &s.world.as_ref().unwrap().runtime;
    while runtime.processes()[&instance].runs() {
        runtime.crash(&instance);
    }

    let replica = "/clusters/shop/nodes/shop-2";
    let promote = format!("{replica}/promote");
    let (promotion, removal) = ("option_promote_with_data_loss", "option_remove_with_data_loss");
    for (method, path, kind, other) in
        [("POST", promote.as_str(), promotion, removal), ("DELETE", replica, removal, promotion)]
    {
        let (status, _, problem) = s.problem(method, path, json!({ "confirm": "shop-2" })).await;
        assert_eq!(status, 409, "{problem}");
        assert_eq!(
            *action(&problem, "detail", kind),
            json!({ "kind": kind, "target": "shop-2", "command": "--allow-data-loss" })
        );
        assert!(!problem["actions"].to_string().contains(other), "{problem}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_and_a_finding_carry_their_actions() {
    let s = serve_shop(0).await;
    let (status, plan) = s.admin("POST", "/clusters/shop/stop?dry_run=true", json!({})).await;
    assert_eq!(status, 200, "{plan}");
    let messages = plan["summary_messages"].as_array().unwrap();
    let texts: Vec<&Value> = messages.iter().map(|message| &message["text"]).collect();
    assert_eq!(json!(texts), plan["summary"]);

    let schedules = s.get("/schedules?cluster=shop").await;
    for schedule in schedules["items"].as_array().unwrap() {
        let path = format!("/schedules/{}/pause", schedule["id"].as_str().unwrap());
        assert_eq!(s.admin("POST", &path, Value::Null).await.0, 200);
    }
    let cluster = s.get("/clusters/shop").await;
    let messages = cluster["warning_messages"].as_array().unwrap();
    let at = messages.iter().position(|message| message["actions"][0]["kind"] == "resume_schedule");
    let at = at.unwrap_or_else(|| panic!("{cluster}"));
    assert_eq!(messages[at]["text"], cluster["warnings"][at]);
    assert_eq!(action(&messages[at], "text", "resume_schedule")["cluster"], "shop");

    let report = s.get("/doctor").await;
    let mut findings = report["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["code"] == "no_schedule").unwrap();
    action(&finding["objects"][0], "command", "resume_schedule");
}

#[tokio::test]
async fn a_stored_alert_carries_its_action_and_its_times() {
    let s = serve().await;
    let (check, since) = (ActionKind::CheckStorage.target("far"), Time(0));
    let sentence = format!("storage far is full since {since}; run {check}");
    let kind = AlertKind::StorageUnwell;
    let object = ("storage", "st_1", "far");
    let message = Message::new(sentence, [check]);
    let condition = AlertCondition::for_object(&s.project.id, kind, object, message);
    alerts::settle(&s.app, &[kind], &[condition]).await.unwrap();

    let listed = s.get("/alerts").await;
    let alert = &listed["items"][0];
    assert_eq!(action(alert, "sentence", "check_storage")["target"], "far");
    assert_eq!(alert["times"], json!([since]));
}

#[tokio::test]
async fn an_error_without_advice_has_neither_field() {
    let s = serve().await;
    let problem = s.problem("GET", "/clusters/nothing", Value::Null).await.2;
    assert_eq!((problem.get("actions"), problem.get("times")), (None, None), "{problem}");
    let problem = s.problem("GET", "/operations/nothing", Value::Null).await.2;
    action(&problem, "detail", "show_operations");
}

//! `GET /doctor`: who sees which finding, and who may accept it.

use crate::support::{Served, serve, serve_world};
use mainstay_control::requests::restores::rehearsals;
use mainstay_model::{RehearsalId, Secret, cluster::Cluster, role::Role};
use mainstay_store as store;
use serde_json::{Value, json};

async fn report(s: &Served, token: &str, query: &str) -> Value {
    let response = s.send("GET", &format!("/doctor{query}"), Some(token), None, &[]).await;
    assert_eq!(response.status(), 200);
    response.json().await.unwrap()
}

fn find<'a>(report: &'a Value, code: &str, state: &str) -> Option<&'a Value> {
    report["findings"]
        .as_array()
        .unwrap()
        .iter()
        .find(|finding| finding["code"] == code && finding["state"] == state)
}

fn names(report: &Value, code: &str, state: &str) -> Vec<String> {
    let objects = find(report, code, state)
        .map_or(&[][..], |finding| finding["objects"].as_array().unwrap().as_slice());
    objects.iter().map(|object| object["name"].as_str().unwrap().to_string()).collect()
}

async fn post(s: &Served, token: &str, path: &str, body: Value) -> u16 {
    s.send("POST", path, Some(token), Some(body), &[]).await.status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_see_their_projects_and_administrators_everything() {
    let s = serve_world().await;
    assert_eq!(s.admin("POST", "/projects", json!({ "name": "lab" })).await.0, 201);
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    s.does("POST", "/clusters?project=lab", json!({ "name": "trial", "engine": "memo" })).await;

    let all = report(&s, &s.admin, "").await;
    assert_eq!(names(&all, "restore_not_tested", "open"), ["shop", "trial"]);
    assert!(all["ready"] == false, "{all}");
    assert!(all["includes_installation"] == true, "{all}");
    assert_eq!(
        names(&report(&s, &s.admin, "?project=lab").await, "restore_not_tested", "open"),
        ["trial"]
    );

    let viewer = s.token("viewer", Role::Viewer, &s.project).await;
    let own = report(&s, &viewer, "").await;
    assert_eq!(names(&own, "restore_not_tested", "open"), ["shop"]);
    assert_eq!(names(&own, "no_notification_channel", "open"), ["default"]);
    assert_eq!(own["includes_installation"], false);
    for finding in own["findings"].as_array().unwrap() {
        assert!(
            finding["objects"]
                .as_array()
                .unwrap()
                .iter()
                .all(|object| object["project"] == "default"),
            "{finding}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_machine_needs_no_host_failover_and_scripts_may_still_accept_it() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    let all = report(&s, &s.admin, "").await;
    assert!(find(&all, "no_host_failover", "open").is_none(), "{all}");
    let body = json!({ "code": "no_host_failover", "name": "shop" });
    assert_eq!(post(&s, &s.admin, "/doctor/accept", body).await, 204);
}

#[tokio::test]
async fn a_host_that_does_not_say_is_not_ready() {
    let s = serve().await;
    let all = report(&s, &s.admin, "").await;
    for code in ["clock_not_synchronized", "not_a_service", "gateway_outdated"] {
        assert_eq!(names(&all, code, "unknown"), ["here"], "{all}");
    }
    for finding in all["findings"].as_array().unwrap() {
        assert_eq!(report(&s, &s.admin, "").await["ready"], false, "{finding}");
        let name = (finding["object_kind"] == "host").then_some("here");
        assert_eq!(
            post(&s, &s.admin, "/doctor/accept", json!({ "code": finding["code"], "name": name }))
                .await,
            204
        );
    }
    assert_eq!(report(&s, &s.admin, "").await["ready"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_is_accepted_on_purpose_and_reopened() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    let admin = s.token("deputy", Role::Admin, &s.project).await;
    for (body, status) in [
        (json!({ "code": "restore_not_testd", "name": "shop" }), 422),
        (json!({ "code": "restore_not_tested" }), 422),
        (json!({ "code": "tls_not_required", "name": "shop" }), 422),
        (json!({ "code": "restore_not_tested", "name": "nobody" }), 404),
        (json!({ "code": "restore_not_tested", "name": "shop", "reason": "a\nb" }), 422),
        (json!({ "code": "no_offsite_storage", "name": "shop" }), 422),
        (json!({ "code": "no_second_factor" }), 403),
        (json!({ "code": "not_a_service", "name": "nobody" }), 403),
    ] {
        assert_eq!(post(&s, &admin, "/doctor/accept", body.clone()).await, status, "{body}");
    }
    let body = json!({ "code": "restore_not_tested", "name": "shop", "reason": "staging" });
    assert_eq!(post(&s, &admin, "/doctor/accept?dry_run=true", body.clone()).await, 200);
    assert_eq!(names(&report(&s, &admin, "").await, "restore_not_tested", "open"), ["shop"]);

    assert_eq!(post(&s, &admin, "/doctor/accept", body).await, 204);
    let after = report(&s, &admin, "").await;
    let accepted =
        &find(&after, "restore_not_tested", "accepted").unwrap()["objects"][0]["accepted"];
    assert!(accepted["by"] == "token:deputy", "{after}");
    assert!(accepted["reason"] == "staging", "{after}");
    assert!(find(&after, "restore_not_tested", "open").is_none(), "{after}");
    let audit = s.audit("action=acceptFinding&result=done").await;
    assert!(audit.len() == 1, "{audit:?}");
    assert!(audit[0][3] == "shop", "{audit:?}");
    assert!(audit[0][4].contains("staging"), "{audit:?}");

    assert_eq!(
        post(&s, &admin, "/doctor/reopen", json!({ "code": "restore_not_tested", "name": "shop" }))
            .await,
        204
    );
    assert_eq!(names(&report(&s, &admin, "").await, "restore_not_tested", "open"), ["shop"]);
}

#[tokio::test]
async fn only_a_kit_with_the_current_key_counts_as_saved() {
    let s = serve().await;
    for (path, is_open) in
        [("recovery-key", true), ("recovery-kit", false), ("recovery-keys/rotate", true)]
    {
        assert_eq!(
            s.admin("POST", &format!("/projects/default/{path}"), json!({})).await.0,
            200,
            "{path}"
        );
        let now = report(&s, &s.admin, "").await;
        assert_eq!(
            find(&now, "recovery_kit_not_saved", "open").is_some(),
            is_open,
            "{path}: {now}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_channel_that_gets_alerts_counts() {
    let s = serve_world().await;
    for (event, open) in [("heartbeat", 1), ("problems", 0)] {
        let (status, answer) = s
            .admin(
                "POST",
                "/notifiers",
                json!({ "name": event, "kind": "webhook", "url": "ok", "secret": "0123456789abcdef", "events": [event] }),
            )
            .await;
        assert_eq!(status, 201, "{answer}");
        assert_eq!(
            names(&report(&s, &s.admin, "").await, "no_notification_channel", "open").len(),
            open,
            "{event}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_passed_in_a_rehearsal_needs_no_restore_test() {
    let s = serve_world().await;
    for name in ["shop", "blog"] {
        s.does("POST", "/clusters", json!({ "name": name, "engine": "memo" })).await;
    }
    let row = |cluster: &str, result: &str| json!({ "project": "default", "cluster": cluster, "engine": "memo", "result": result, "checks": [], "notes": [] });
    for (days, untested) in [(-1, vec!["blog", "shop"]), (1, vec!["blog"])] {
        let rehearsal = json!({
            "id": RehearsalId::new(), "started_at": s.app.now().plus_days(days), "seconds": 1.0, "passed": false,
            "host": "here", "version": "1", "warnings": [], "clusters": [row("shop", "passed"), row("blog", "failed")],
        });
        rehearsals::record(&s.app, serde_json::from_value(rehearsal).unwrap()).await.unwrap();
        assert_eq!(open(&s, "restore_not_tested").await, untested);
    }
}

/// Makes the stored cluster look as an earlier version has left it.
async fn change_row(s: &Served, name: &str, change: impl FnOnce(&mut Cluster)) {
    let mut tx = s.app.store.begin_write().await.unwrap();
    let mut cluster = store::clusters::by_name(&mut tx, &s.project.id, name).await.unwrap();
    change(&mut cluster);
    store::clusters::update(&mut tx, &cluster).await.unwrap();
    store::commit(tx).await.unwrap();
}

async fn open(s: &Served, code: &str) -> Vec<String> {
    names(&report(s, &s.admin, "").await, code, "open")
}

/// The command of the finding's first object.
async fn remedy(s: &Served, code: &str) -> String {
    let all = report(s, &s.admin, "").await;
    let finding = find(&all, code, "open").unwrap_or_else(|| panic!("{code}: {all}"));
    finding["objects"][0]["command"].as_str().unwrap().to_string()
}

/// With the stopped copy `staging` of `shop`, which an earlier version has masked.
async fn serve_outdated_copy() -> Served {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "ledger" })).await;
    s.does("POST", "/clusters/shop/backups", json!({})).await;
    s.does("POST", "/clusters/shop/copy", json!({ "name": "staging", "script": "salted-mask" }))
        .await;
    assert!(open(&s, "masked_copy_outdated").await.is_empty());

    change_row(&s, "staging", |c| c.setup.copy.as_mut().unwrap().masking_revision = 0).await;
    s.does("POST", "/clusters/staging/stop", Value::Null).await;
    assert_eq!(open(&s, "masked_copy_outdated").await, ["staging"]);
    s
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_an_earlier_version_masked_is_a_finding_until_its_refresh() {
    let s = serve_outdated_copy().await;
    for verb in ["start", "refresh"] {
        let command = remedy(&s, "masked_copy_outdated").await;
        assert_eq!(command, format!("mainstay cluster {verb} staging"));
        s.does("POST", &format!("/clusters/staging/{verb}"), Value::Null).await;
    }
    assert!(open(&s, "masked_copy_outdated").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_copy_without_a_source_is_deleted_without_a_final_backup() {
    let s = serve_outdated_copy().await;
    s.does("DELETE", "/clusters/shop", json!({ "confirm": "shop" })).await;
    let command = remedy(&s, "masked_copy_outdated").await;
    assert_eq!(command, "mainstay cluster delete staging --skip-final-backup");
    let body = json!({ "confirm": "staging", "skip_final_backup": true });
    s.does("DELETE", "/clusters/staging", body).await;
    assert!(open(&s, "masked_copy_outdated").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_the_first_release_are_a_finding_until_they_are_replaced() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    assert!(open(&s, "settings_outdated").await.is_empty());
    assert!(open(&s, "restart_after_upgrade").await.is_empty());

    change_row(&s, "shop", |c| c.setup.server_defaults = false).await;
    assert_eq!(open(&s, "settings_outdated").await, ["shop"]);
    let command = remedy(&s, "settings_outdated").await;
    assert_eq!(command, "mainstay cluster settings shop --recommended --yes");
    s.does("PATCH", "/clusters/shop/settings", json!({ "recommended": true })).await;
    assert!(open(&s, "settings_outdated").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_clusters_with_one_pooled_port_the_newer_has_the_finding() {
    let s = serve_world().await;
    for name in ["shop", "restored", "other"] {
        s.does("POST", "/clusters", json!({ "name": name, "engine": "memo" })).await;
    }
    for (name, port) in [("shop", 6432), ("restored", 6432), ("other", 6433)] {
        let at = json!({ "host": "127.0.0.1", "port": port });
        let route = json!({ "listen": at, "pooler": at, "back": at });
        let pooling = json!({ "mode": "session", "size": 20, "route": route });
        change_row(&s, name, |c| c.setup.pooling = serde_json::from_value(pooling).unwrap()).await;
    }
    assert_eq!(open(&s, "pooled_port_shared").await, ["restored"]);
    assert_eq!(remedy(&s, "pooled_port_shared").await, "mainstay cluster pooling restored off");
    s.does("PUT", "/clusters/restored/pooling", json!({ "mode": null })).await;
    assert!(open(&s, "pooled_port_shared").await.is_empty());
}

#[tokio::test]
async fn a_channel_with_a_refused_url_is_a_finding_until_it_has_another() {
    const CODE: &str = "notification_channel_invalid";
    const SECRET: &str = "0123456789abcdef";
    let s = serve().await;
    let body = json!({ "name": "ops", "kind": "webhook", "url": "ok", "secret": SECRET });
    assert_eq!(s.admin("POST", "/notifiers", body).await.0, 201);
    assert!(open(&s, CODE).await.is_empty());

    // Only an earlier version would have stored this URL.
    let sealer = s.app.store.sealer();
    let mut tx = s.app.store.begin_write().await.unwrap();
    let row = store::notifiers::by_name(&mut tx, &s.project.id, "ops").await.unwrap();
    let spec = store::notifiers::get_destination(&mut tx, sealer, &row.id).await.unwrap();
    let retired = Secret::new(spec.reveal().replace("\"ok\"", "\"retired\""));
    store::notifiers::set_destination(&mut tx, sealer, &row.id, &retired).await.unwrap();
    store::commit(tx).await.unwrap();

    let command = remedy(&s, CODE).await;
    assert_eq!(command, "mainstay notifier set ops --url-file FILE --secret-file SECRET_FILE");
    let body = json!({ "url": "ok", "secret": SECRET });
    assert_eq!(s.admin("PATCH", "/notifiers/ops", body).await.0, 200);
    assert!(open(&s, CODE).await.is_empty());
}

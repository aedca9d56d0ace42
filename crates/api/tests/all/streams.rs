//! Event streams of operations: events arrive, and streams end without delaying the server's
//! shutdown. Also `/metrics`.

use crate::support::{Served, serve, serve_world};
use mainstay_control::requests::people::tokens::{self, NewToken};
use mainstay_model::Role;
use serde_json::json;
use std::time::{Duration, Instant};

/// An operation that waits for ever: nothing runs here.
async fn waiting(s: &Served) -> String {
    let (status, operation) =
        s.admin("POST", "/clusters", json!({ "name": "shop", "engine": "ledger" })).await;
    assert_eq!(status, 202);
    operation["id"].as_str().unwrap().into()
}

#[tokio::test]
async fn a_stream_ends_with_the_server() {
    let mut s = serve().await;
    let id = waiting(&s).await;
    let mut events = s.client().watch(&id).await.unwrap();
    assert_eq!(events.next().await.unwrap().unwrap().id, id);
    let since = Instant::now();
    s.stop.cancel();
    assert!(events.next().await.unwrap().is_none());
    tokio::time::timeout(mainstay_testkit::wait::TIMEOUT, &mut s.ended)
        .await
        .expect("the server ends")
        .unwrap()
        .unwrap();
    mainstay_testkit::assert_fast("the end of the server", since.elapsed(), Duration::from_secs(4));
}

#[tokio::test]
async fn a_stream_is_what_it_says() {
    let s = serve().await;
    let id = waiting(&s).await;
    let response =
        s.send("GET", &format!("/operations/{id}/events"), Some(&s.admin), None, &[]).await;
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    assert!(response.headers().contains_key("x-request-id"));
    let missing = s
        .send("GET", "/operations/op_00000000000000000000000000/events", Some(&s.admin), None, &[])
        .await;
    assert_eq!(
        (missing.status().as_u16(), missing.headers()["content-type"].to_str().unwrap()),
        (404, "application/problem+json")
    );
}

#[tokio::test]
async fn an_operation_of_another_project_is_followed_as_one_of_ones_own() {
    let s = serve().await;
    assert_eq!(s.admin("POST", "/projects", json!({ "name": "other" })).await.0, 201);
    let (_, begun) = s
        .admin("POST", "/clusters?project=other", json!({ "name": "shop", "engine": "ledger" }))
        .await;
    let id = begun["id"].as_str().unwrap();
    for project in [Some("other".into()), None] {
        let client = s.client().in_project(project.clone());
        let seen = client.watch(id).await.unwrap().next().await.unwrap().unwrap();
        let shown = client.send(&mainstay_api_types::routes::show_operation(id)).await.unwrap();
        assert_eq!((seen.id.as_str(), shown.id.as_str()), (id, id), "{project:?}");
    }
    assert_eq!(
        s.admin("GET", &format!("/operations/{id}?project=default"), json!(null)).await.0,
        404
    );
}

#[tokio::test]
async fn what_goes_on_ends_with_the_token_it_was_asked_for_with() {
    let s = serve().await;
    let id = waiting(&s).await;
    let new = NewToken {
        name: "spy".into(),
        role: Role::Viewer,
        project: None,
        expires_days: None,
        made_by: None,
    };
    let (row, token) = tokens::create(&s.app, new).await.unwrap();
    let mut streams = vec![];
    for path in ["/events".into(), format!("/operations/{id}/events")] {
        streams.push(s.send("GET", &path, Some(token.reveal()), None, &[]).await);
    }
    tokens::revoke(&s.app, &row.id).await.unwrap();
    let since = Instant::now();
    for mut stream in streams {
        let ended = async { while stream.chunk().await.is_ok_and(|piece| piece.is_some()) {} };
        tokio::time::timeout(Duration::from_secs(20), ended).await.expect("it ends");
    }
    // Two seconds are promised; the rest is what a busy machine adds. The server says that it is
    // there every 15.
    assert!(
        since.elapsed() < Duration::from_secs(12),
        "the streams ended only with the keep-alive: {:?}",
        since.elapsed()
    );
    mainstay_testkit::assert_fast(
        "the end of streams of a revoked token",
        since.elapsed(),
        Duration::from_secs(8),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn monitoring_reads_what_there_is_with_a_token_or_from_here() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    let other = s.other_project().await;
    let get = async |token: Option<&str>, proxy: bool| {
        let mut request = reqwest::Client::new().get(format!("{}/metrics", s.url));
        request = token.into_iter().fold(request, |r, token| r.bearer_auth(token));
        request = if proxy { request.header("x-forwarded-for", "203.0.113.9") } else { request };
        let answer = request.send().await.unwrap();
        let media = answer.headers()["content-type"].to_str().unwrap().to_string();
        (answer.status().as_u16(), media, answer.text().await.unwrap())
    };
    mainstay_control::tasks::supervisor::run_supervised(&s.app, "tidy", async { Ok(()) }).await;
    let (status, media, text) = get(None, false).await;
    assert!(text.contains("mainstay_task_last_run_successful{task=\"tidy\"} 1.0\n"), "{text}");
    assert!(status == 200, "{status} {media}");
    assert!(media.starts_with("text/plain; version=0.0.4"), "{status} {media}");
    assert!(
        text.contains("# TYPE mainstay_task_panics_total counter\nmainstay_task_panics_total{"),
        "{text}"
    );
    assert!(
        text.contains("mainstay_cluster_status{project=\"default\",cluster=\"shop\",engine=\"memo\",status=\"running\"} 1.0\n"),
        "{text}"
    );
    let request = reqwest::Client::new()
        .get(format!("{}/metrics", s.url))
        .header("accept", "application/openmetrics-text;version=1.0.0");
    let openmetrics = request.send().await.unwrap();
    assert!(
        openmetrics.headers()["content-type"]
            .to_str()
            .unwrap()
            .starts_with("application/openmetrics-text")
    );
    assert!(
        openmetrics
            .text()
            .await
            .unwrap()
            .contains("# TYPE mainstay_task_panics counter\nmainstay_task_panics_total{")
    );
    assert!(
        text.contains("mainstay_cluster_up{project=\"default\",cluster=\"shop\"} 1.0\n"),
        "{text}"
    );
    assert!(text.ends_with("# EOF\n"), "{text}");
    assert_eq!(get(None, true).await.0, 401, "a proxy speaks for anybody");
    assert_eq!(get(Some("mst_wrong"), false).await.0, 401);
    let stranger = s.token("stranger", Role::Viewer, &other).await;
    let (status, _, text) = get(Some(&stranger), false).await;
    assert!(status == 200, "{text}");
    assert!(text.contains("project=\"other\""), "{text}");
    assert!(!text.contains("default"), "{text}");
}

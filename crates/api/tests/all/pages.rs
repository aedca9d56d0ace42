//! The manual and unknown addresses, as a browser that is not signed in gets them. `make web` must
//! have run.

use crate::support::{Served, serve};
use mainstay_control::plan::monitoring::doctor::checks::CHECKS;
use mainstay_model::{alert::AlertKind, manual};
use reqwest::{Response, redirect::Policy};

const HTML: &str = "text/html; charset=utf-8";
const PROBLEM: &str = "application/problem+json";

async fn browse(s: &Served, path: &str) -> Response {
    let client = reqwest::Client::builder().tls_certs_only([]).redirect(Policy::none());
    let request = client.build().unwrap().get(format!("{}{path}", s.url));
    request.header("accept", "text/html,*/*").send().await.unwrap()
}

fn status_and<'a>(response: &'a Response, header: &str) -> (u16, &'a str) {
    (response.status().as_u16(), response.headers()[header].to_str().unwrap())
}

#[tokio::test]
async fn the_manual_is_served_with_a_strict_policy() {
    let s = serve().await;
    for path in ["/docs/", "/docs/run/alerts", "/docs/run/alerts.html", "/docs/automation/"] {
        let page = browse(&s, path).await;
        assert_eq!(status_and(&page, "content-type"), (200, HTML), "{path}");
        let policy = status_and(&page, "content-security-policy").1;
        assert!(policy.starts_with("default-src 'self'; script-src 'self';"), "{policy}");
    }
    let script = browse(&s, "/docs/sections.js").await;
    assert_eq!(status_and(&script, "content-type"), (200, "text/javascript; charset=utf-8"));
}

#[tokio::test]
async fn guessed_addresses_lead_to_their_pages() {
    let s = serve().await;
    for (path, location) in [
        ("/docs", "/docs/"),
        ("/docs/automation", "/docs/automation/"),
        ("/login", "/sign-in"),
        ("/login?next=/users", "/sign-in?next=/users"),
    ] {
        assert_eq!(status_and(&browse(&s, path).await, "location"), (307, location), "{path}");
    }
}

#[tokio::test]
async fn an_unknown_address_gets_a_page_and_one_of_the_api_a_problem() {
    let s = serve().await;
    for (path, kind, text) in [
        ("/nothing", HTML, "<div id=\"root\">"),
        ("/index.php", HTML, "<div id=\"root\">"),
        ("/docsnothing", HTML, "<div id=\"root\">"),
        ("/docs/nothing", HTML, "The manual has no page"),
        ("/docs/run/alerts/", HTML, "The manual has no page"),
        ("/docs//index.html", HTML, "The manual has no page"),
        ("/docs/%ff", HTML, "The manual has no page"),
        ("/api/nothing", PROBLEM, "no_such_route"),
        ("/api/v1/nothing", PROBLEM, "no_such_route"),
    ] {
        let response = browse(&s, path).await;
        assert_eq!(status_and(&response, "content-type"), (404, kind), "{path}");
        assert!(response.text().await.unwrap().contains(text), "{path}");
    }
}

#[tokio::test]
async fn every_alert_and_finding_has_its_section() {
    let s = serve().await;
    let schema = serde_json::to_value(<AlertKind as utoipa::PartialSchema>::schema()).unwrap();
    let kinds: Vec<AlertKind> = serde_json::from_value(schema["enum"].clone()).unwrap();
    let alerts: Vec<String> = kinds.into_iter().map(manual::alert_path).collect();
    let findings: Vec<String> =
        CHECKS.iter().map(|check| manual::finding_path(check.code)).collect();
    for links in [alerts, findings] {
        // The browser keeps the anchor to itself, and all these links have the same page.
        let page = browse(&s, &links[0]).await.text().await.unwrap();
        for link in &links {
            let anchor = link.split_once('#').unwrap().1;
            assert!(page.contains(&format!(" id=\"{anchor}\"")), "{link}");
        }
    }
}

//! A token that is limited to masked copies of one cluster.

use crate::{
    access,
    support::{Served, serve_world},
};
use mainstay_api::{Endpoint, RouteAccess};
use mainstay_api_types::OperationStatus;
use mainstay_control::requests::people::tokens;
use mainstay_model::{NodeId, role::Role};
use serde_json::{Value, json};

const COPY: &str = "/clusters/shop/copy";
const OWN: &str = "shop-pr-1";
const SCRIPT: &str = "salted-mask";

struct Limited<'a> {
    served: &'a Served,
    token: String,
}

impl<'a> Limited<'a> {
    async fn new(served: &'a Served, name: &str, script: &str) -> Self {
        let body = json!({ "name": name, "copies": { "cluster": "shop", "script": script, "max_copies": 1 } });
        let (status, created) = served.admin("POST", "/tokens", body).await;
        assert_eq!(status, 201, "{created}");
        Limited { served, token: text(&created["token"]) }
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
        headers: &[(&str, &str)],
    ) -> (u16, String) {
        let response = self.served.send(method, path, Some(&self.token), body, headers).await;
        (response.status().as_u16(), response.text().await.unwrap())
    }

    async fn get(&self, path: &str) -> (u16, String) {
        self.send("GET", path, None, &[]).await
    }

    async fn copy(&self, name: &str) -> Value {
        let (status, accepted) = self.send("POST", COPY, Some(json!({ "name": name })), &[]).await;
        assert_eq!(status, 202, "{accepted}");
        serde_json::from_str(&accepted).unwrap()
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().into()
}

async fn serve_shop() -> Served {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "ledger" })).await;
    s.does("POST", "/clusters/shop/backups", json!({})).await;
    s
}

async fn listed(s: &Served, path: &str, field: &str) -> Vec<String> {
    s.get(path).await["items"].as_array().unwrap().iter().map(|item| text(&item[field])).collect()
}

/// Returns the real objects of the kind that the route names first.
async fn targets(s: &Served, endpoint: &Endpoint) -> Vec<String> {
    match endpoint.path.split_once("/{").map(|(list, _)| list) {
        Some("/clusters") => [
            listed(s, "/clusters", "name").await,
            listed(s, "/clusters", "id").await,
            vec!["billin".into()],
        ]
        .concat(),
        Some(
            list @ ("/backups" | "/restores" | "/operations" | "/storages" | "/tokens"
            | "/projects"),
        ) => listed(s, list, "id").await,
        _ => vec!["nothing".into()],
    }
}

/// This repeats the permissions on purpose: a route that is opened in the table of routes fails
/// here.
fn expected_status(route: &str, is_own: bool, is_source: bool) -> u16 {
    match route {
        "showMe" | "showCaCertificate" | "listClusters" => 200,
        "showCluster" | "showActivity" | "showCredentials" | "showOperation" | "watchOperation"
            if is_own =>
        {
            200
        }
        "copyCluster" if is_source => 202,
        // The request lacks its confirmation.
        "deleteCluster" if is_own => 422,
        "showCluster" | "showActivity" | "showCredentials" | "showOperation" | "watchOperation"
        | "deleteCluster" => 404,
        _ => 403,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_is_tried_on_every_object() {
    let s = serve_shop().await;
    s.does("POST", "/clusters", json!({ "name": "billing", "engine": "ledger" })).await;
    s.does("POST", COPY, json!({ "name": "shop-pr-unmasked", "expires": "1d" })).await;
    s.ends(Limited::new(&s, "other", SCRIPT).await.copy("shop-pr-foreign").await).await;
    let ci = Limited::new(&s, "ci", SCRIPT).await;
    let made = s.ends(ci.copy(OWN).await).await;
    let own = [OWN.to_string(), text(&made.output["cluster"]), made.id];
    let source = ["shop".to_string(), text(&s.get("/clusters/shop").await["id"])];
    let password = text(&s.get("/clusters/shop/credentials").await["password"]);
    let operations = listed(&s, "/operations", "id").await;
    let mut tried = 0;
    for endpoint in mainstay_api::endpoints() {
        let method = endpoint.method.as_str();
        let body = if endpoint.id == "copyCluster" {
            json!({ "name": OWN })
        } else {
            access::body(&endpoint)
        };
        let body = endpoint.body.is_some().then_some(body);
        for target in targets(&s, &endpoint).await {
            let parts: Vec<&str> = endpoint
                .path
                .split('/')
                .map(|part| if part.starts_with('{') { target.as_str() } else { part })
                .collect();
            let path = parts.join("/");
            let (status, answer) = ci.send(method, &path, body.clone(), &[]).await;
            assert_eq!(
                status,
                expected_status(&endpoint.id, own.contains(&target), source.contains(&target)),
                "{method} {path}: {answer}"
            );
            // A route for signing in ignores the token, and refuses a request that no page of
            // Mainstay has sent.
            assert!(
                status != 403
                    || endpoint.need == RouteAccess::Open
                    || answer.contains("its own masked copies"),
                "{path}: {answer}"
            );
            for hidden in
                [password.as_str(), SCRIPT, "billing", "shop-pr-unmasked", "shop-pr-foreign"]
            {
                assert!(
                    target == hidden || !answer.contains(hidden),
                    "{method} {path} shows {hidden}: {answer}"
                );
            }
            if endpoint.takes("dry_run") && [403, 404].contains(&status) {
                assert_eq!(
                    ci.send(method, &format!("{path}?dry_run=true"), body.clone(), &[]).await.0,
                    status,
                    "{method} {path}"
                );
            }
            tried += 1;
        }
    }
    assert!(tried > 500, "only {tried} requests were sent");
    assert_eq!(listed(&s, "/operations", "id").await, operations);
    assert!(ci.get("/clusters?deleted=true").await.1.contains(OWN));
    let metrics = reqwest::Client::new()
        .get(format!("{}/metrics", s.url))
        .bearer_auth(&ci.token)
        .send()
        .await
        .unwrap();
    assert_eq!(metrics.status(), 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_cannot_widen_the_limits() {
    let s = serve_shop().await;
    let ci = Limited::new(&s, "ci", SCRIPT).await;
    let wider = json!({ "script": "", "keep_databases": ["x"], "refresh": "daily", "latest": true, "expires": "8d", "name": "billing" });
    for (field, value) in wider
        .as_object()
        .unwrap()
        .clone()
        .into_iter()
        .chain([("expires".to_string(), json!("never"))])
    {
        let mut body = json!({ "name": OWN });
        body[field.as_str()] = value;
        assert_eq!(ci.send("POST", COPY, Some(body), &[]).await.0, 403, "{field}");
    }
    let unmasked = Some(json!({ "name": "shop-pr-unmasked", "expires": "1d" }));
    let key = [("idempotency-key", "same")];
    let namesake = s.token("ci", Role::Admin, &s.project).await;
    let accepted: Value =
        s.send("POST", COPY, Some(&namesake), unmasked.clone(), &key).await.json().await.unwrap();
    let foreign = s.ends(accepted).await;
    assert_eq!(
        ci.send("POST", COPY, unmasked, &key).await.0,
        409,
        "neither the key nor the name gives it another's copy"
    );
    assert_eq!(ci.get(&format!("/operations/{}", foreign.id)).await.0, 404);

    s.ends(ci.copy(OWN).await).await;
    assert!(
        ci.send("POST", COPY, Some(json!({ "name": "shop-pr-2" })), &[])
            .await
            .1
            .contains("too_many_copies")
    );
    let backup = s.does("POST", "/clusters/shop-pr-unmasked/backups", json!({})).await;
    let (_, refused) = s
        .admin("POST", "/restores/plan", json!({ "backup": backup.output["backup"], "to": OWN }))
        .await;
    assert!(refused.to_string().contains("would not be masked"), "{refused}");

    let path = format!("/clusters/{OWN}");
    assert_eq!(
        Limited::new(&s, "ci", SCRIPT).await.get(&path).await.0,
        200,
        "its replacement takes over"
    );
    assert_eq!(Limited::new(&s, "ci", "stricter").await.get(&path).await.0, 404);
    for option in ["now", "destroy", "delete_backups", "keep_backups"] {
        assert_eq!(
            ci.send("DELETE", &path, Some(json!({ "confirm": OWN, option: true })), &[]).await.0,
            403,
            "{option}"
        );
    }
    for (protected, expires, status) in
        [(true, "1d", 409), (false, "never", 403), (false, "1d", 202)]
    {
        s.admin("PATCH", &path, json!({ "protected": protected, "expires": expires })).await;
        assert_eq!(ci.send("DELETE", &path, Some(json!({ "confirm": OWN })), &[]).await.0, status);
    }
    assert!(!s.get("/audit").await.to_string().contains(SCRIPT));
    let as_older_versions_look = mainstay_store::tokens::by_hash(
        &mut s.app.store.read().await.unwrap(),
        &tokens::hash(&ci.token),
    )
    .await;
    assert_eq!(as_older_versions_look, Ok(None));
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_requests_share_a_copy_that_has_no_login_before_it_is_masked() {
    let s = serve_shop().await;
    let ci = Limited::new(&s, "ci", SCRIPT).await;
    let world = s.world.as_ref().unwrap();
    world.faults.hold("engine.script");
    let (first, second) = tokio::join!(ci.copy(OWN), ci.copy(OWN));
    assert_eq!(first["id"], second["id"]);
    world.faults.reached("engine.script").await;
    assert_eq!(ci.get(&format!("/clusters/{OWN}/credentials")).await.0, 409);
    world.faults.release("engine.script");
    assert_eq!(s.ends(first).await.status, OperationStatus::Succeeded);
    let node = text(&s.get(&format!("/clusters/{OWN}")).await["nodes"][0]["id"]);
    assert_eq!(world.ledger.read(&NodeId::parse(&node).unwrap()).unwrap(), [SCRIPT]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_the_script_is_only_shown_to_others() {
    let s = serve_shop().await;
    let ci = Limited::new(&s, "ci", "?").await;
    let failed = s.ends(ci.copy(OWN).await).await;
    let message = failed.error.unwrap().message;
    assert!(message.contains("what is that?"), "{message}");
    assert!(message.contains("the backup of shop from"), "{message}");
    for suffix in ["", "/events"] {
        let (_, answer) = ci.get(&format!("/operations/{}{suffix}", failed.id)).await;
        assert!(answer.contains("script_failed"), "{answer}");
        assert!(!answer.contains("what is that"), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_token_names_the_copies_that_it_does_not_take_over() {
    let s = serve_shop().await;
    s.ends(Limited::new(&s, "ci", SCRIPT).await.copy(OWN).await).await;
    for (name, script, left) in [
        ("ci", SCRIPT, Value::Null),
        ("other", "stricter", Value::Null),
        ("ci", "stricter", json!([OWN])),
    ] {
        let (status, created) = s
            .admin(
                "POST",
                "/tokens",
                json!({ "name": name, "copies": { "cluster": "shop", "script": script } }),
            )
            .await;
        assert_eq!(
            (status.as_u16(), &created["copies_left_behind"]),
            (201, &left),
            "{name} {script}"
        );
    }
}

//! Required TLS, and the log of connections.

use crate::support::serve_world;
use mainstay_drivers::endpoint::GatewayControl;
use mainstay_model::route::ClusterRoute;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_ignores_the_setting_is_not_shown_as_enforcing() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo", "require_tls": true }))
        .await;
    let state = async || {
        let tls = s.get("/clusters/shop/tls").await;
        let is_warned = s.get("/clusters/shop").await["warnings"]
            .to_string()
            .contains("still accepts clients without TLS");
        (tls["require_tls"] == true, tls["enforced"] == true, is_warned)
    };
    assert_eq!(state().await, (true, true, false));

    let gateway = &s.world.as_ref().unwrap().endpoint;
    let route = gateway.routes().into_values().next().unwrap();
    gateway.set_route(&ClusterRoute { require_tls: false, ..route }).await.unwrap();
    assert_eq!(state().await, (true, false, true));
    s.does("PUT", "/clusters/shop/tls", json!({ "require_tls": true })).await;
    assert_eq!(state().await, (true, true, false));
    s.does("PUT", "/clusters/shop/tls", json!({ "require_tls": false })).await;
    assert_eq!(state().await, (false, false, false));

    assert_eq!(
        s.get("/clusters/shop/connections?refused=true&address=192.0.2.7").await,
        json!({ "entries": [], "logins": null, "warnings": [] })
    );
    for (query, field) in
        [("address=10.0.0.0/8", "address"), ("lines=0", "lines"), ("refused=yes", "refused")]
    {
        let (status, _, problem) =
            s.problem("GET", &format!("/clusters/shop/connections?{query}"), Value::Null).await;
        assert_eq!((status, problem["field"].as_str()), (422, Some(field)), "{query}");
    }
}

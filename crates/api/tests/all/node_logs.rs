//! Who reads the logs of a node.

use crate::support::serve_world;
use mainstay_model::role::Role;
use serde_json::json;

#[tokio::test]
async fn only_an_admin_gets_a_log_that_cannot_be_filtered() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    for (role, expected) in [(Role::Viewer, 403), (Role::Operator, 403), (Role::Admin, 200)] {
        let token = s.token(role.as_str(), role, &s.project).await;
        for path in ["logs", "logs?grep=a", "logs/download"] {
            let response = s
                .send(
                    "GET",
                    &format!("/clusters/shop/nodes/shop-1/{path}"),
                    Some(&token),
                    None,
                    &[],
                )
                .await;
            assert_eq!(response.status().as_u16(), expected, "{path} as {}", role.as_str());
        }
    }
}

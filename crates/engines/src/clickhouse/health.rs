//! Checks that the server accepts the cluster's login. No statement can change a password, so the
//! additional users, which are in the same file, are not tried.

use super::{ClickHouse, api::api, config::USER};
use crate::login_rules::login_refused_warning;
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{Time, health::HealthReport};
use reqwest::Method;
use serde_json::Value;

#[async_trait]
impl HealthChecks for ClickHouse {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        let client = api(node, USER, &node.plan.accounts.user.password).await?;
        let query = Value::from("SELECT 1");
        let response = client.fetch(Method::POST, "/", Some(&query)).await?;
        // The query needs no privilege, so both 401 and 403 mean that the login failed.
        let warnings = match response.status.as_u16() {
            200 => vec![],
            401 | 403 => vec![login_refused_warning(node, USER)],
            _ => return Err(client.refusal_error("trying a login", &response)),
        };
        Ok(HealthReport { warnings, ..HealthReport::default() })
    }
}

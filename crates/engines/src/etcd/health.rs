//! Checks that the server accepts the cluster's login. Only `root` can change a password, so the
//! additional users, each of which would cost a bcrypt hash, are not tried.
//!
//! etcd has no extensions. In their place it reports whether a user is limited to key prefixes,
//! because some security advisories apply only then.

use super::{
    Etcd,
    api::{log_in, root_api},
    users::{USER, has_prefixes},
};
use crate::login_rules::{enabled_logins, login_refused_warning};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{
    Time,
    build::PREFIX_USERS_FEATURE,
    health::{CreatedExtension, HealthReport},
};

/// The gRPC status code for a wrong user name or password.
const INVALID_ARGUMENT: u64 = 3;

#[async_trait]
impl HealthChecks for Etcd {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        let api = root_api(node);
        let response = log_in(&api, USER, &node.plan.accounts.user.password).await?;
        let warnings = if response.status.is_success() {
            vec![]
        } else if response.body["code"] == INVALID_ARGUMENT {
            vec![login_refused_warning(node, USER)]
        } else {
            return Err(api.refusal_error("trying a login", &response));
        };
        Ok(HealthReport { warnings, ..HealthReport::default() })
    }

    async fn created_extensions(&self, node: &Node) -> Result<Vec<CreatedExtension>> {
        let is_in_use = enabled_logins(node).iter().any(|login| has_prefixes(login.user));
        let feature = CreatedExtension {
            database: String::new(),
            name: PREFIX_USERS_FEATURE.into(),
            version: String::new(),
        };
        Ok(Vec::from_iter(is_in_use.then_some(feature)))
    }
}

//! Checks that indices have a second copy, and that the server accepts the logins that Mainstay
//! shows. Each user can change its own password there.

use super::{
    OpenSearch,
    api::{accepts_login, admin_api},
    config::USER,
    shards::{Shards, format_names},
};
use crate::login_rules::{enabled_logins, login_refused_warning};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{
    Time,
    health::{EngineWarning, EngineWarningKind, HealthReport},
};

#[async_trait]
impl HealthChecks for OpenSearch {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        let copies = check_copies(node).await?;
        let logins = check_logins(node).await?;
        let warnings = copies.into_iter().chain(logins).collect();
        Ok(HealthReport { warnings, ..HealthReport::default() })
    }
}

/// Warns about shards with only one copy, except in a single-node cluster.
async fn check_copies(node: &Node) -> Result<Option<EngineWarning>> {
    if node.plan.peers.as_ref().is_none_or(Vec::is_empty) {
        return Ok(None);
    }
    let shards = Shards::read(&admin_api(node)?).await?;
    let indices = shards.indices_with_one_copy();
    Ok((!indices.is_empty()).then(|| EngineWarning {
        kind: EngineWarningKind::TooFewCopies,
        sentence: format!(
            "the indices {} have shards with only one copy, which is lost with its node; start the \
             nodes that are down, set index.number_of_replicas to 1 or more, and check the free \
             disk space and the indices' allocation rules",
            format_names(&indices)
        ),
        actions: vec![],
    }))
}

/// Reports the first login that is refused. The old password of a rotation is not tried, because
/// Mainstay no longer shows it.
async fn check_logins(node: &Node) -> Result<Option<EngineWarning>> {
    if !accepts_login(node, USER, &node.plan.accounts.user.password).await? {
        return Ok(Some(login_refused_warning(node, USER)));
    }
    for login in enabled_logins(node) {
        if login.name == login.user.login_name()
            && !accepts_login(node, login.name, login.password).await?
        {
            return Ok(Some(login_refused_warning(node, &login.user.name)));
        }
    }
    Ok(None)
}

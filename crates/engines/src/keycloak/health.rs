//! Checks whether Keycloak would refuse the login that Mainstay shows. The check reads the database
//! and never logs in, so it causes no lockout, session or log entry.

use super::{
    Keycloak,
    admin::{MARKER_QUERY, USER, password_marker},
    database::{self, postgres_node},
    password_hash,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_engine_support::derive_secret;
use mainstay_model::{
    ActionKind, Error, ErrorCode, NodeId, Time,
    health::{EngineWarning, EngineWarningKind, HealthReport},
};
use mainstay_postgres::{as_owner, sql};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::LazyLock};

const ACTION: &str = "checking the login of Keycloak's administrator";

/// Selects whether the user `$1` of the master realm is enabled, whether it has a required action,
/// and its password's hash with the parameters of that hash.
const ADMIN_QUERY: &str = "
SELECT u.enabled,
       EXISTS (SELECT FROM user_required_action WHERE user_id = u.id),
       c.secret_data, c.credential_data
  FROM user_entity u LEFT JOIN credential c ON c.user_id = u.id AND c.type = 'password'
 WHERE u.realm_id = (SELECT id FROM realm WHERE name = 'master') AND u.username = $1
 ORDER BY c.priority LIMIT 1";

/// The result of comparing a password with a stored hash.
#[derive(Clone, Copy)]
struct Comparison {
    /// Identifies the password and the hash without revealing them.
    inputs: [u8; 32],
    /// `None` if the hash's algorithm is unknown or too costly.
    matches: Option<bool>,
}

/// Caches each node's last comparison, because hashing is slow by design.
static LAST_COMPARISONS: LazyLock<Mutex<HashMap<NodeId, Comparison>>> =
    LazyLock::new(Mutex::default);

#[async_trait]
impl HealthChecks for Keycloak {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        if !database::is_primary(node) {
            return Ok(HealthReport::default());
        }
        let rotate = ActionKind::RotateCredentials.on(&node.plan.cluster_name);
        let warning = refusal_reason(node).await?.map(|reason| EngineWarning {
            kind: EngineWarningKind::LoginRefused,
            sentence: format!(
                "Keycloak refuses the cluster's login, because the user {USER} {reason}; \
                 {rotate} resets that user and removes its second factors"
            ),
            actions: vec![rotate],
        });
        Ok(HealthReport { warnings: Vec::from_iter(warning), ..HealthReport::default() })
    }
}

/// Returns the reason why Keycloak would refuse the cluster's login. A second factor is not a
/// reason.
async fn refusal_reason(node: &Node) -> Result<Option<&'static str>> {
    let session = as_owner(&postgres_node(node)).await?;
    let marker: Option<Option<String>> =
        session.query_opt_scalar(MARKER_QUERY, &[]).await.map_err(sql(ACTION))?;
    if marker.flatten() != Some(password_marker(node)) {
        let message = format!("{} has not set the password of {USER} yet", node.plan.name);
        return Err(Error::unavailable(ErrorCode::EngineLogin, message));
    }
    let admin = session.query_opt(ADMIN_QUERY, &[&USER]).await.map_err(sql(ACTION))?;
    let Some(row) = admin else { return Ok(Some("was deleted or renamed")) };
    let is_enabled: bool = row.try_get(0).map_err(sql(ACTION))?;
    let has_required_action: bool = row.try_get(1).map_err(sql(ACTION))?;
    let secret: Option<String> = row.try_get(2).map_err(sql(ACTION))?;
    let method: Option<String> = row.try_get(3).map_err(sql(ACTION))?;
    let Some((secret, method)) = secret.zip(method) else { return Ok(Some("has no password")) };
    Ok(if !is_enabled {
        Some("is disabled")
    } else if has_required_action {
        Some("must first complete a required action in a browser")
    } else if !has_password(node, secret, method).await? {
        Some("was given another password in Keycloak")
    } else {
        None
    })
}

/// Whether the cluster's password matches the credential with the columns `secret_data` (`secret`)
/// and `credential_data` (`method`). Fails if such a hash cannot be checked.
async fn has_password(node: &Node, secret: String, method: String) -> Result<bool> {
    let password = node.plan.accounts.user.password.reveal().to_string();
    let inputs = derive_secret(node, &format!("comparison {password} {secret} {method}"));
    let cached = LAST_COMPARISONS.lock().get(&node.plan.id).copied();
    let matches = match cached.filter(|cached| cached.inputs == inputs) {
        Some(cached) => cached.matches,
        None => {
            let compare = move || password_hash::matches(&password, &secret, &method);
            tokio::task::spawn_blocking(compare).await.map_err(Error::internal)?
        }
    };
    LAST_COMPARISONS.lock().insert(node.plan.id.clone(), Comparison { inputs, matches });
    matches.ok_or_else(|| {
        let message = format!(
            "the password of {USER} cannot be checked, as its hash is of an unknown or costly kind"
        );
        Error::failed(ErrorCode::EngineLogin, message)
    })
}

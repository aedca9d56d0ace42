//! Reports that Keycloak refuses the login that Mainstay prints. The check reads the database and
//! never logs in, so it causes no lock-out, session or line in the log.

use super::{
    Keycloak,
    admin::{MARK, USER, mark},
    database::{self, database},
    password_hash,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_engine_support::derived;
use mainstay_model::{
    Error, ErrorCode, NodeId, Time,
    health::{EngineWarning, EngineWarningKind, HealthReport},
};
use mainstay_postgres::{as_owner, sql};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::LazyLock};

const ACTION: &str = "checking the login of Keycloak's administrator";

const ADMINISTRATOR: &str = "
SELECT u.enabled,
       EXISTS (SELECT FROM user_required_action WHERE user_id = u.id),
       c.secret_data, c.credential_data
  FROM user_entity u LEFT JOIN credential c ON c.user_id = u.id AND c.type = 'password'
 WHERE u.realm_id = (SELECT id FROM realm WHERE name = 'master') AND u.username = $1
 ORDER BY c.priority LIMIT 1";

/// The result of comparing a password with a stored hash.
#[derive(Clone, Copy)]
struct Comparison {
    /// Identifies both without revealing them.
    inputs: [u8; 32],
    matches: Option<bool>,
}

/// Hashing is slow by design, so each node's last comparison is kept.
static COMPARED: LazyLock<Mutex<HashMap<NodeId, Comparison>>> = LazyLock::new(Mutex::default);

#[async_trait]
impl HealthChecks for Keycloak {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        if !database::is_primary(node) {
            return Ok(HealthReport::default());
        }
        let warning = refusal(node).await?.map(|why| EngineWarning {
            kind: EngineWarningKind::LoginRefused,
            sentence: format!(
                "Keycloak refuses the cluster's login, because the user {USER} {why}; \
                 `mainstay cluster rotate {}` resets that user and removes its second factors",
                node.plan.cluster_name
            ),
        });
        Ok(HealthReport { warnings: Vec::from_iter(warning), ..HealthReport::default() })
    }
}

/// Says why the cluster's user and password are refused. A second factor is no fault.
async fn refusal(node: &Node) -> Result<Option<&'static str>> {
    let session = as_owner(&database(node)).await?;
    let marked: Option<Option<String>> =
        session.query_opt_scalar(MARK, &[]).await.map_err(sql(ACTION))?;
    if marked.flatten() != Some(mark(node)) {
        let sentence = format!("{} has not set the password of {USER} yet", node.plan.name);
        return Err(Error::unavailable(ErrorCode::EngineLogin, sentence));
    }
    let found = session.query_opt(ADMINISTRATOR, &[&USER]).await.map_err(sql(ACTION))?;
    let Some(row) = found else { return Ok(Some("was deleted or renamed")) };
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

async fn has_password(node: &Node, secret: String, method: String) -> Result<bool> {
    let password = node.plan.accounts.user.password.reveal().to_string();
    let inputs = derived(node, &format!("comparison {password} {secret} {method}"));
    let known = COMPARED.lock().get(&node.plan.id).copied();
    let matches = match known.filter(|known| known.inputs == inputs) {
        Some(known) => known.matches,
        None => {
            let compare = move || password_hash::matches(&password, &secret, &method);
            tokio::task::spawn_blocking(compare).await.map_err(Error::internal)?
        }
    };
    COMPARED.lock().insert(node.plan.id.clone(), Comparison { inputs, matches });
    matches.ok_or_else(|| {
        let sentence = format!(
            "the password of {USER} cannot be checked, as its hash is of an unknown or costly kind"
        );
        Error::failed(ErrorCode::EngineLogin, sentence)
    })
}

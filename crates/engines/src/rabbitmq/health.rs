//! Finds the faults of a serving cluster: queues with too few members, logins that Mainstay prints
//! and the server refuses, and the stock password of `guest`.

use super::{
    RabbitMq,
    api::{Members, current_queues, format_names, list_members, management_api},
    copies, guest,
    logins::{self, MAX_CONNECTIONS},
    permissions, virtual_hosts,
};
use crate::http::elements;
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{
    Action, ActionKind, Error, ErrorCode, Message, Secret, Time,
    credentials::Accounts,
    error::sanitize,
    health::{EngineWarning, EngineWarningKind, HealthReport},
};
use serde_json::Value;
use std::time::Duration;
use tokio::time::sleep;

const STOCK_PASSWORD_WARNING: &str = "the user guest has the publicly known password guest; give it \
                              another password in RabbitMQ's management page";
/// An operation changes a login in the plan first, and in the server within this time. So a refused
/// login is checked again after it.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// How many refused logins a warning names.
const MAX_NAMED_LOGINS: usize = 3;

#[async_trait]
impl HealthChecks for RabbitMq {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        let api = management_api(node);
        let cluster = node.plan.cluster_name.as_str();
        let nodes = list_members(&api).await?;
        let queues = if nodes.len() > 1 { current_queues(&api).await? } else { vec![] };
        let mut refused = find_refused_logins(node).await?;
        if refused.is_some() {
            sleep(SETTLE_TIME).await;
            refused = find_refused_logins(node).await?;
        }
        let users = logins::list(&api).await?;
        let findings = [
            (EngineWarningKind::TooFewCopies, describe_too_few_members(cluster, &queues, &nodes)),
            (EngineWarningKind::LoginRefused, refused),
            (
                EngineWarningKind::KnownPassword,
                guest::has_stock_password(&users).then(|| Message::from(STOCK_PASSWORD_WARNING)),
            ),
        ];
        let warnings = findings
            .into_iter()
            .filter_map(|(kind, message)| {
                let Message { text: sentence, actions, .. } = message?;
                Some(EngineWarning { kind, sentence, actions })
            })
            .collect();
        Ok(HealthReport { warnings, ..HealthReport::default() })
    }
}

/// Names the queues and streams that lack replicas, and the command that adds them. Returns `None`
/// if there are none.
fn describe_too_few_members(cluster: &str, queues: &[Value], nodes: &Members) -> Option<Message> {
    let lacking: Vec<_> =
        queues.iter().filter(|queue| copies::missing_members(queue, nodes) > 0).collect();
    if lacking.is_empty() {
        return None;
    }
    let expected = copies::expected_members(nodes);
    // A restart adds no members in a cluster of two nodes; see `copies::add_local_members`.
    let remedy = match nodes.len() {
        2 => ActionKind::AddNode.on(cluster),
        _ => ActionKind::RestartCluster.on(cluster),
    };
    let text = format!(
        "these queues or streams have fewer than {expected} members: {}; {remedy} adds members",
        format_names(lacking)
    );
    Some(Message::new(text, [remedy]))
}

/// Describes the logins of the plan that the server refuses, if there are any.
async fn find_refused_logins(node: &Node) -> Result<Option<Message>> {
    let api = management_api(node);
    let accounts = &node.plan.accounts;
    let has_no_vhosts = permissions::virtual_hosts(&api).await?.is_empty();
    let users = logins::list(&api).await?;
    // A new node answers before it has its accounts, and before it has joined the others.
    if has_no_vhosts && logins::find(&users, &accounts.user.user).is_none() {
        let message = format!("{} has no accounts yet", node.plan.name);
        return Err(Error::unavailable(ErrorCode::NotInitialised, message));
    }
    let granted = permissions::list(&api).await?;
    Ok(describe_refused_logins(node.plan.cluster_name.as_str(), accounts, &users, &granted))
}

/// Checks the cluster's user and each enabled managed user against the server's `users` and its
/// `granted` permissions. Returns `None` if all of them can log in.
fn describe_refused_logins(
    cluster: &str,
    accounts: &Accounts,
    users: &Value,
    granted: &Value,
) -> Option<Message> {
    let cluster_user = &accounts.user;
    let mut faults = vec![];
    let rotate = ActionKind::RotateCredentials.on(cluster);
    if let Some(reason) = refusal_reason(users, &cluster_user.user, &cluster_user.password, rotate)
    {
        faults.push((cluster_user.user.as_str(), reason));
    } else if !permissions::is_granted(granted, &cluster_user.user, virtual_hosts::DEFAULT) {
        let reason = "it has no permission on the virtual host /; set one in the management page";
        faults.push((cluster_user.user.as_str(), Message::from(reason)));
    }
    for account in accounts.users.iter().filter(|account| !account.user.disabled) {
        let login = account.user.login_name();
        let name = sanitize(&account.user.name);
        let rotate = ActionKind::RotateDbUserPassword.on(cluster).target(&name);
        if let Some(reason) = refusal_reason(users, login, &account.password, rotate) {
            faults.push((login, reason));
        } else if !elements(granted).any(|permission| permission["user"] == login) {
            let change =
                ActionKind::ChangeDbUser.on(cluster).target(&name).with_args("--database NAME");
            let reason = format!("it has no virtual host; give it one with {change}");
            faults.push((login, Message::new(reason, [change])));
        }
    }
    let mut sentences: Vec<_> = faults
        .iter()
        .take(MAX_NAMED_LOGINS)
        .map(|(login, reason)| {
            let text = format!("RabbitMQ refuses the user {}: {reason}", sanitize(login));
            Message::new(text, reason.actions.clone())
        })
        .collect();
    if faults.len() > MAX_NAMED_LOGINS {
        sentences.push(format!("It refuses {} more", faults.len() - MAX_NAMED_LOGINS).into());
    }
    (!sentences.is_empty()).then(|| Message::join(&sentences, ". "))
}

/// Returns why the server refuses this login on all virtual hosts, and what to do. `rotate` is the
/// command that sets the user up again.
fn refusal_reason(
    users: &Value,
    login: &str,
    password: &Secret,
    rotate: Action,
) -> Option<Message> {
    let reason = match logins::find(users, login) {
        None => format!("it was deleted; {rotate} creates it with a new password"),
        Some(user) if !logins::has_password(user, password.reveal()) => {
            format!("its password was changed, perhaps by an import; {rotate} sets a new one")
        }
        Some(user) if user["limits"][MAX_CONNECTIONS] == 0 => {
            format!("its limit {MAX_CONNECTIONS} is 0; remove that in the management page")
        }
        Some(_) => return None,
    };
    Some(Message::quoting(reason, &[rotate]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn queues_and_streams_with_too_few_members_are_named() {
        let queues = [
            json!({ "type": "quorum", "vhost": "/", "name": "whole", "members": ["a", "b", "c"] }),
            json!({ "type": "quorum", "vhost": "/", "name": "orders", "members": ["a"] }),
            json!({ "type": "stream", "vhost": "shop", "name": "events", "members": ["a", "b"] }),
        ];
        let nodes: Members = ["a", "b", "c", "d"].map(|name| (name.to_string(), true)).into();
        let message = describe_too_few_members("jobs", &queues, &nodes).unwrap();
        assert!(message.contains("fewer than 3 members: orders, events in shop;"), "{message}");
        assert_eq!(message.actions, [ActionKind::RestartCluster.on("jobs")]);
        assert_eq!(describe_too_few_members("jobs", &queues[..1], &nodes), None);
    }
}

//! The access rules that a cluster's users have, and the requests that make Kafka's equal to them.
//! Only Mainstay can change rules, so every other rule is a leftover.

use super::wire::{Link, explained, retry, text};
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    Error, ErrorCode,
    db_user::{DbAccess, DbUser},
};
use std::collections::BTreeSet;

pub(super) const ACTION: &str = "setting up its accounts";
/// As a user or a resource, it stands for all.
pub(super) const WILDCARD: &str = "*";
const INTERNAL_TOPICS: [&str; 3] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state"];
const CLUSTER_NAME: &str = "kafka-cluster";
/// The controller refuses a request that changes more than 10,000 rules.
const AT_ONCE: usize = 1000;

/// The protocol's numbers. `ANY` is the same for all of them.
const ANY: i8 = 1;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTION: i8 = 5;
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const DESCRIBE: i8 = 8;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
const IDEMPOTENT_WRITE: i8 = 12;

/// Rules that deny sort first, so they are created before those that allow.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    permission: i8,
    login: String,
    kind: i8,
    pattern: i8,
    name: String,
    operation: i8,
}

fn allow(login: &str, kind: i8, name: &str, operation: i8) -> Rule {
    let login = login.into();
    Rule { permission: ALLOW, login, kind, pattern: LITERAL, name: name.into(), operation }
}

fn deny(login: &str, kind: i8, name: &str, operation: i8) -> Rule {
    Rule { permission: DENY, ..allow(login, kind, name, operation) }
}

/// The cluster's own user may do everything with topics, groups and transactions, and nothing with
/// the cluster.
pub(super) fn of_cluster_user(login: &str) -> BTreeSet<Rule> {
    let changes = [WRITE, DELETE, ALTER, ALTER_CONFIGS];
    let harmless = [DESCRIBE, DESCRIBE_CONFIGS, IDEMPOTENT_WRITE];
    let mut rules = BTreeSet::new();
    for topic in INTERNAL_TOPICS {
        rules.extend(changes.map(|operation| deny(login, TOPIC, topic, operation)));
    }
    rules.extend([TOPIC, GROUP, TRANSACTION].map(|kind| allow(login, kind, WILDCARD, ALL)));
    rules.extend(harmless.map(|operation| allow(login, CLUSTER, CLUSTER_NAME, operation)));
    rules
}

/// The topic prefix that one of a user's `keys` means. It is empty for all topics.
pub(super) fn prefix(key: &str) -> &str {
    key.strip_suffix('*').unwrap_or(key)
}

/// Groups and transactional ids are limited too, or a user could join the groups of another
/// application and fence its producers. They may also be named after the user.
pub(super) fn of_user(user: &DbUser, login: &str) -> BTreeSet<Rule> {
    let (on_topics, on_groups, on_transactions): (&[i8], &[i8], &[i8]) = match user.access {
        DbAccess::ReadOnly => (&[READ, DESCRIBE_CONFIGS], &[READ, DESCRIBE_CONFIGS], &[]),
        DbAccess::ReadWrite => {
            (&[READ, WRITE, DESCRIBE_CONFIGS], &[READ, DESCRIBE_CONFIGS], &[WRITE])
        }
        DbAccess::Owner => (&[ALL], &[ALL], &[ALL]),
        DbAccess::Replication => (&[], &[], &[]),
    };
    let mut topics: Vec<(i8, String)> =
        user.keys.iter().map(|key| (PREFIXED, prefix(key).to_string())).collect();
    let mut others = topics.clone();
    others.push((LITERAL, user.name.clone()));
    others.extend(['.', '-'].map(|separator| (PREFIXED, format!("{}{separator}", user.name))));
    if user.keys.is_empty() || user.keys.iter().any(|key| key == WILDCARD) {
        topics = vec![(LITERAL, WILDCARD.into())];
        others.clone_from(&topics);
    }
    let mut rules = BTreeSet::from(INTERNAL_TOPICS.map(|topic| deny(login, TOPIC, topic, ALL)));
    for (kind, names, operations) in [
        (TOPIC, &topics, on_topics),
        (GROUP, &others, on_groups),
        (TRANSACTION, &others, on_transactions),
    ] {
        for (pattern, name) in names {
            for operation in operations {
                rules.insert(Rule { pattern: *pattern, ..allow(login, kind, name, *operation) });
            }
        }
    }
    if !on_transactions.is_empty() {
        rules.insert(allow(login, CLUSTER, CLUSTER_NAME, IDEMPOTENT_WRITE));
    }
    rules
}

/// These refuse every user but Mainstay, to which no rule applies.
pub(super) fn refusals() -> BTreeSet<Rule> {
    [(TOPIC, WILDCARD), (GROUP, WILDCARD), (TRANSACTION, WILDCARD), (CLUSTER, CLUSTER_NAME)]
        .map(|(kind, name)| deny(WILDCARD, kind, name, ALL))
        .into()
}

/// Makes the rules of the logins that are `in_scope` equal to `wanted`. It returns when this broker
/// applies them, which is a moment after the controller has confirmed them.
pub(super) async fn set(
    node: &Node,
    wanted: &BTreeSet<Rule>,
    in_scope: fn(&str) -> bool,
) -> Result<()> {
    retry(|| async {
        let mut link = Link::own(node).await?;
        let mut known = read(&mut link).await?;
        known.retain(|rule| in_scope(&rule.login));
        if known == *wanted {
            return Ok(());
        }
        // Rights are taken away before the rules that limit them.
        let mut extra: Vec<Rule> = known.difference(wanted).cloned().collect();
        extra.reverse();
        let missing: Vec<Rule> = wanted.difference(&known).cloned().collect();
        change(&mut link, &extra, &missing).await?;
        let sentence = format!("{} has not applied its accounts", node.plan.name);
        Err(Error::unavailable(ErrorCode::EngineBusy, sentence))
    })
    .await
}

async fn read(link: &mut Link) -> Result<BTreeSet<Rule>> {
    let request = DescribeAclsRequest::default()
        .with_principal_filter(None)
        .with_resource_name_filter(None)
        .with_host_filter(None)
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(ANY)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let known = link.ask(&request).await?;
    explained(ACTION, known.error_code, known.error_message.as_deref())?;
    let mut rules = BTreeSet::new();
    for resource in &known.resources {
        // Mainstay makes only rules for users at any host, and could not delete others by them.
        for one in resource.acls.iter().filter(|one| one.host.as_str() == WILDCARD) {
            let Some(login) = one.principal.as_str().strip_prefix("User:") else { continue };
            rules.insert(Rule {
                permission: one.permission_type,
                login: login.into(),
                kind: resource.resource_type,
                pattern: resource.pattern_type,
                name: resource.resource_name.to_string(),
                operation: one.operation,
            });
        }
    }
    Ok(rules)
}

async fn change(link: &mut Link, extra: &[Rule], missing: &[Rule]) -> Result<()> {
    for rules in extra.chunks(AT_ONCE) {
        let request = DeleteAclsRequest::default().with_filters(rules.iter().map(filter).collect());
        let done = link.ask(&request).await?;
        for one in done.filter_results {
            explained(ACTION, one.error_code, one.error_message.as_deref())?;
        }
    }
    for rules in missing.chunks(AT_ONCE) {
        let creations = rules.iter().map(creation).collect();
        let done = link.ask(&CreateAclsRequest::default().with_creations(creations)).await?;
        for one in done.results {
            explained(ACTION, one.error_code, one.error_message.as_deref())?;
        }
    }
    Ok(())
}

fn filter(rule: &Rule) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_principal_filter(Some(text(&format!("User:{}", rule.login))))
        .with_host_filter(Some(text(WILDCARD)))
        .with_resource_type_filter(rule.kind)
        .with_pattern_type_filter(rule.pattern)
        .with_resource_name_filter(Some(text(&rule.name)))
        .with_operation(rule.operation)
        .with_permission_type(rule.permission)
}

fn creation(rule: &Rule) -> AclCreation {
    AclCreation::default()
        .with_principal(text(&format!("User:{}", rule.login)))
        .with_host(text(WILDCARD))
        .with_resource_type(rule.kind)
        .with_resource_pattern_type(rule.pattern)
        .with_resource_name(text(&rule.name))
        .with_operation(rule.operation)
        .with_permission_type(rule.permission)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    /// Decides as Kafka's authorizer does.
    fn may(access: DbAccess, keys: &[&str], operation: i8, kind: i8, name: &str) -> bool {
        let keys = keys.iter().map(|key| key.to_string()).collect();
        let user = DbUser { keys, ..DbUser::new("web".into(), access, Time(0)) };
        let applies = |rule: &Rule| {
            let is_named = match rule.pattern {
                PREFIXED => name.starts_with(&rule.name),
                _ => rule.name == WILDCARD || rule.name == name,
            };
            is_named && rule.kind == kind && [ALL, operation].contains(&rule.operation)
        };
        let first = of_user(&user, "web_alt").into_iter().find(applies);
        first.is_some_and(|rule| rule.permission == ALLOW)
    }

    #[test]
    fn each_access_level_adds_rights_within_the_prefix() {
        let levels = [DbAccess::ReadOnly, DbAccess::ReadWrite, DbAccess::Owner];
        let by_level = |operation, kind, name| {
            levels.map(|access| may(access, &["shop.*"], operation, kind, name))
        };
        assert_eq!(by_level(READ, TOPIC, "shop.orders"), [true; 3]);
        assert_eq!(by_level(WRITE, TOPIC, "shop.orders"), [false, true, true]);
        assert_eq!(by_level(DELETE, TOPIC, "shop.orders"), [false, false, true]);
        assert_eq!(by_level(WRITE, TRANSACTION, "web-1"), [false, true, true]);
        for group in ["shop.billing", "web", "web.mail"] {
            assert_eq!(by_level(READ, GROUP, group), [true; 3], "{group}");
        }
        for (kind, name) in [(TOPIC, "shops"), (TOPIC, "web"), (GROUP, "webshop")] {
            assert_eq!(by_level(READ, kind, name), [false; 3], "{name}");
        }
        assert_eq!(by_level(WRITE, TRANSACTION, "other"), [false; 3]);
        assert_eq!(by_level(ALTER, CLUSTER, CLUSTER_NAME), [false; 3]);
    }

    #[test]
    fn no_prefix_reaches_the_topics_of_kafka() {
        let scopes: [&[&str]; 3] = [&[], &["*"], &["__"]];
        for keys in scopes {
            assert!(may(DbAccess::Owner, keys, READ, TOPIC, "__theirs"));
            assert!(!may(DbAccess::Owner, keys, READ, TOPIC, "__consumer_offsets"));
        }
    }
}

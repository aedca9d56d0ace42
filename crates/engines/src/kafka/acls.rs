//! The ACLs of a cluster's users, and the requests that apply them. Only Mainstay can change ACLs,
//! so any other ACL is a leftover.

use super::wire::{Connection, check_error, retry, str_bytes};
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
/// The user or resource name that matches all users or resources.
pub(super) const WILDCARD: &str = "*";
const INTERNAL_TOPICS: [&str; 3] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state"];
const CLUSTER_NAME: &str = "kafka-cluster";
/// The controller refuses a request that changes more than 10,000 ACLs.
const ACLS_PER_REQUEST: usize = 1000;

/// The filter value that matches every pattern type, permission, resource type or operation.
const ANY: i8 = 1;

// Pattern types.
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

// Permissions.
const DENY: i8 = 2;
const ALLOW: i8 = 3;

// Resource types.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;

// Operations.
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const DESCRIBE: i8 = 8;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
const IDEMPOTENT_WRITE: i8 = 12;

/// An access control entry. Denying ACLs sort first, so they are created before allowing ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Acl {
    permission: i8,
    login: String,
    resource_type: i8,
    pattern_type: i8,
    name: String,
    operation: i8,
}

fn allow(login: &str, resource_type: i8, name: &str, operation: i8) -> Acl {
    let login = login.into();
    Acl {
        permission: ALLOW,
        login,
        resource_type,
        pattern_type: LITERAL,
        name: name.into(),
        operation,
    }
}

fn deny(login: &str, resource_type: i8, name: &str, operation: i8) -> Acl {
    Acl { permission: DENY, ..allow(login, resource_type, name, operation) }
}

/// Returns the ACLs of the cluster's own user. It may do everything with topics, groups and
/// transactions, but cannot change the cluster or Kafka's internal topics.
pub(super) fn cluster_user_acls(login: &str) -> BTreeSet<Acl> {
    let write_operations = [WRITE, DELETE, ALTER, ALTER_CONFIGS];
    let cluster_operations = [DESCRIBE, DESCRIBE_CONFIGS, IDEMPOTENT_WRITE];
    let mut acls = BTreeSet::new();
    for topic in INTERNAL_TOPICS {
        acls.extend(write_operations.map(|operation| deny(login, TOPIC, topic, operation)));
    }
    acls.extend(
        [TOPIC, GROUP, TRANSACTIONAL_ID]
            .map(|resource_type| allow(login, resource_type, WILDCARD, ALL)),
    );
    acls.extend(cluster_operations.map(|operation| allow(login, CLUSTER, CLUSTER_NAME, operation)));
    acls
}

/// Returns the topic prefix in one of a user's `keys`. It is empty for all topics.
pub(super) fn topic_prefix(key: &str) -> &str {
    key.strip_suffix('*').unwrap_or(key)
}

/// Returns the ACLs of an additional user's login. Groups and transactional IDs are limited like
/// topics, because the user could otherwise join another application's groups and fence its
/// producers. They may also be named after the user.
pub(super) fn user_acls(user: &DbUser, login: &str) -> BTreeSet<Acl> {
    let (on_topics, on_groups, on_transactions): (&[i8], &[i8], &[i8]) = match user.access {
        DbAccess::ReadOnly => (&[READ, DESCRIBE_CONFIGS], &[READ, DESCRIBE_CONFIGS], &[]),
        DbAccess::ReadWrite => {
            (&[READ, WRITE, DESCRIBE_CONFIGS], &[READ, DESCRIBE_CONFIGS], &[WRITE])
        }
        DbAccess::Owner => (&[ALL], &[ALL], &[ALL]),
        DbAccess::Replication => (&[], &[], &[]),
    };
    let mut topics: Vec<(i8, String)> =
        user.keys.iter().map(|key| (PREFIXED, topic_prefix(key).to_string())).collect();
    let mut groups_and_ids = topics.clone();
    groups_and_ids.push((LITERAL, user.name.clone()));
    groups_and_ids
        .extend(['.', '-'].map(|separator| (PREFIXED, format!("{}{separator}", user.name))));
    if user.keys.is_empty() || user.keys.iter().any(|key| key == WILDCARD) {
        topics = vec![(LITERAL, WILDCARD.into())];
        groups_and_ids.clone_from(&topics);
    }
    let mut acls = BTreeSet::from(INTERNAL_TOPICS.map(|topic| deny(login, TOPIC, topic, ALL)));
    for (resource_type, names, operations) in [
        (TOPIC, &topics, on_topics),
        (GROUP, &groups_and_ids, on_groups),
        (TRANSACTIONAL_ID, &groups_and_ids, on_transactions),
    ] {
        for (pattern_type, name) in names {
            for operation in operations {
                acls.insert(Acl {
                    pattern_type: *pattern_type,
                    ..allow(login, resource_type, name, *operation)
                });
            }
        }
    }
    if !on_transactions.is_empty() {
        acls.insert(allow(login, CLUSTER, CLUSTER_NAME, IDEMPOTENT_WRITE));
    }
    acls
}

/// Returns the ACLs that refuse every user. No ACL applies to Mainstay, which is a super user.
pub(super) fn deny_all_acls() -> BTreeSet<Acl> {
    [(TOPIC, WILDCARD), (GROUP, WILDCARD), (TRANSACTIONAL_ID, WILDCARD), (CLUSTER, CLUSTER_NAME)]
        .map(|(resource_type, name)| deny(WILDCARD, resource_type, name, ALL))
        .into()
}

/// Makes the ACLs of the logins that are `in_scope` equal to `wanted`. Returns when this broker
/// enforces them, which is a moment after the controller has confirmed them.
pub(super) async fn reconcile(
    node: &Node,
    wanted: &BTreeSet<Acl>,
    in_scope: fn(&str) -> bool,
) -> Result<()> {
    retry(|| async {
        let mut connection = Connection::open_local(node).await?;
        let mut current = describe_acls(&mut connection).await?;
        current.retain(|acl| in_scope(&acl.login));
        if current == *wanted {
            return Ok(());
        }
        // ACLs that allow are deleted before the ACLs that deny and limit them.
        let mut extra: Vec<Acl> = current.difference(wanted).cloned().collect();
        extra.reverse();
        let missing: Vec<Acl> = wanted.difference(&current).cloned().collect();
        apply_changes(&mut connection, &extra, &missing).await?;
        // This error makes `retry` read the ACLs again, until the broker has the changes.
        let message = format!("{} has not applied its accounts", node.plan.name);
        Err(Error::unavailable(ErrorCode::EngineBusy, message))
    })
    .await
}

async fn describe_acls(connection: &mut Connection) -> Result<BTreeSet<Acl>> {
    let request = DescribeAclsRequest::default()
        .with_principal_filter(None)
        .with_resource_name_filter(None)
        .with_host_filter(None)
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(ANY)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = connection.send(&request).await?;
    check_error(ACTION, response.error_code, response.error_message.as_deref())?;
    let mut acls = BTreeSet::new();
    for resource in &response.resources {
        // Mainstay creates ACLs only for users at any host, and its filters could not delete any
        // others.
        for entry in resource.acls.iter().filter(|entry| entry.host.as_str() == WILDCARD) {
            let Some(login) = entry.principal.as_str().strip_prefix("User:") else { continue };
            acls.insert(Acl {
                permission: entry.permission_type,
                login: login.into(),
                resource_type: resource.resource_type,
                pattern_type: resource.pattern_type,
                name: resource.resource_name.to_string(),
                operation: entry.operation,
            });
        }
    }
    Ok(acls)
}

async fn apply_changes(connection: &mut Connection, extra: &[Acl], missing: &[Acl]) -> Result<()> {
    for acls in extra.chunks(ACLS_PER_REQUEST) {
        let request =
            DeleteAclsRequest::default().with_filters(acls.iter().map(deletion_filter).collect());
        let response = connection.send(&request).await?;
        for result in response.filter_results {
            check_error(ACTION, result.error_code, result.error_message.as_deref())?;
        }
    }
    for acls in missing.chunks(ACLS_PER_REQUEST) {
        let creations = acls.iter().map(creation_request).collect();
        let response =
            connection.send(&CreateAclsRequest::default().with_creations(creations)).await?;
        for result in response.results {
            check_error(ACTION, result.error_code, result.error_message.as_deref())?;
        }
    }
    Ok(())
}

fn deletion_filter(acl: &Acl) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_principal_filter(Some(str_bytes(&format!("User:{}", acl.login))))
        .with_host_filter(Some(str_bytes(WILDCARD)))
        .with_resource_type_filter(acl.resource_type)
        .with_pattern_type_filter(acl.pattern_type)
        .with_resource_name_filter(Some(str_bytes(&acl.name)))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission)
}

fn creation_request(acl: &Acl) -> AclCreation {
    AclCreation::default()
        .with_principal(str_bytes(&format!("User:{}", acl.login)))
        .with_host(str_bytes(WILDCARD))
        .with_resource_type(acl.resource_type)
        .with_resource_pattern_type(acl.pattern_type)
        .with_resource_name(str_bytes(&acl.name))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    /// Decides as Kafka's authorizer does.
    fn is_allowed(
        access: DbAccess,
        keys: &[&str],
        operation: i8,
        resource_type: i8,
        name: &str,
    ) -> bool {
        let keys = keys.iter().map(|key| key.to_string()).collect();
        let user = DbUser { keys, ..DbUser::new("web".into(), access, Time(0)) };
        let applies = |acl: &Acl| {
            let is_named = match acl.pattern_type {
                PREFIXED => name.starts_with(&acl.name),
                _ => acl.name == WILDCARD || acl.name == name,
            };
            is_named
                && acl.resource_type == resource_type
                && [ALL, operation].contains(&acl.operation)
        };
        let first_match = user_acls(&user, "web_alt").into_iter().find(applies);
        first_match.is_some_and(|acl| acl.permission == ALLOW)
    }

    #[test]
    fn each_access_level_adds_rights_within_the_prefix() {
        let levels = [DbAccess::ReadOnly, DbAccess::ReadWrite, DbAccess::Owner];
        let by_level = |operation, resource_type, name| {
            levels.map(|access| is_allowed(access, &["shop.*"], operation, resource_type, name))
        };
        assert_eq!(by_level(READ, TOPIC, "shop.orders"), [true; 3]);
        assert_eq!(by_level(WRITE, TOPIC, "shop.orders"), [false, true, true]);
        assert_eq!(by_level(DELETE, TOPIC, "shop.orders"), [false, false, true]);
        assert_eq!(by_level(WRITE, TRANSACTIONAL_ID, "web-1"), [false, true, true]);
        for group in ["shop.billing", "web", "web.mail"] {
            assert_eq!(by_level(READ, GROUP, group), [true; 3], "{group}");
        }
        for (resource_type, name) in [(TOPIC, "shops"), (TOPIC, "web"), (GROUP, "webshop")] {
            assert_eq!(by_level(READ, resource_type, name), [false; 3], "{name}");
        }
        assert_eq!(by_level(WRITE, TRANSACTIONAL_ID, "other"), [false; 3]);
        assert_eq!(by_level(ALTER, CLUSTER, CLUSTER_NAME), [false; 3]);
    }

    #[test]
    fn no_prefix_reaches_the_topics_of_kafka() {
        let scopes: [&[&str]; 3] = [&[], &["*"], &["__"]];
        for keys in scopes {
            assert!(is_allowed(DbAccess::Owner, keys, READ, TOPIC, "__theirs"));
            assert!(!is_allowed(DbAccess::Owner, keys, READ, TOPIC, "__consumer_offsets"));
        }
    }
}

//! The roles of the cluster's user and of additional users, as the security plugin takes them.

use crate::http::elements;
use mainstay_model::db_user::{DbAccess, DbUser};
use serde_json::{Value, json};

/// The plugin checks each part of these requests again, against the rights on its index.
const CLUSTER_READ: [&str; 3] =
    ["cluster:monitor/main", "cluster:monitor/health", "indices:data/read/*"];
const CLUSTER_WRITE: [&str; 2] = ["indices:data/write/bulk", "indices:data/write/reindex"];
const INDEX_READ: [&str; 10] = [
    "indices:data/read/*",
    "indices:monitor/*",
    "indices:admin/aliases/get",
    "indices:admin/analyze*",
    "indices:admin/data_stream/get",
    "indices:admin/get",
    "indices:admin/mappings/*",
    "indices:admin/resolve/index",
    "indices:admin/shards/search_shards",
    "indices:admin/validate/query*",
];
/// A document with a new field changes the mapping.
const INDEX_WRITE: [&str; 3] =
    ["indices:data/write/*", "indices:admin/mapping/*put", "indices:admin/refresh*"];

/// All actions but those that change aliases, or delete, block or clone indices.
const SAFE_ON_ALL: &str = "/indices:(?!admin/(aliases$|delete|block|resize)).*/";

/// Returns the role of the cluster's user.
///
/// The server is set to leave the index of the accounts out of a change to `_all`. For that it
/// replaces the indices in every part of the request, so that one `*` among several actions on
/// aliases would apply each of them to all indices. Such a request is refused, because the role has
/// those actions on all indices but one.
pub(super) fn cluster_user() -> Value {
    json!({
        "cluster_permissions": [
            "cluster_monitor", "indices:*", "cluster:admin/component_template/*",
            "cluster:admin/ingest/*", "cluster:admin/script*", "cluster:admin/search/pipeline/*",
            "cluster:admin/reindex/*", "cluster:admin/tasks/cancel",
        ],
        "index_permissions": [
            { "index_patterns": ["*"], "allowed_actions": [SAFE_ON_ALL] },
            { "index_patterns": [without_accounts("*")], "allowed_actions": ["indices:*"] },
        ],
    })
}

/// Returns the role of an additional user. Templates, pipelines and scripts can affect any index,
/// so only an owner of all indices gets them.
pub(super) fn additional_user(user: &DbUser) -> Value {
    let has_all = user.keys.is_empty() || user.keys.iter().any(|pattern| pattern == "*");
    let mut on_cluster = CLUSTER_READ.to_vec();
    let mut on_indices = INDEX_READ.to_vec();
    match user.access {
        DbAccess::Owner if has_all => return cluster_user(),
        DbAccess::Owner => {
            on_cluster.extend(CLUSTER_WRITE);
            on_indices = vec!["indices:*"];
        }
        DbAccess::ReadWrite => {
            on_cluster.extend(CLUSTER_WRITE);
            on_indices.extend(INDEX_WRITE);
        }
        DbAccess::ReadOnly | DbAccess::Replication => {}
    }
    let patterns: Vec<String> = if has_all {
        on_cluster.push("cluster_monitor");
        vec!["*".into()]
    } else {
        user.keys.iter().map(|pattern| without_accounts(pattern)).collect()
    };
    json!({
        "cluster_permissions": on_cluster,
        "index_permissions": [{ "index_patterns": patterns, "allowed_actions": on_indices }],
    })
}

/// Whether the pattern has only characters that [`without_accounts`] translates, and that the name
/// of an index can have.
pub(super) fn is_pattern(pattern: &str) -> bool {
    let is_allowed =
        |c: char| (c.is_alphanumeric() && !c.is_uppercase()) || matches!(c, '*' | '.' | '_' | '-');
    (1..=255).contains(&pattern.len())
        && !pattern.starts_with(['_', '-'])
        && pattern.chars().all(is_allowed)
}

/// Turns a pattern into a regular expression that never matches the index of the accounts.
fn without_accounts(pattern: &str) -> String {
    format!("/(?![.]opendistro_security$){}/", pattern.replace('.', "[.]").replace('*', ".*"))
}

/// Whether a role that the server returned has the wanted rights. The server adds empty fields.
pub(super) fn has_rights(found: &Value, wanted: &Value) -> bool {
    let on_indices = |role: &Value| -> Vec<[Value; 2]> {
        elements(&role["index_permissions"])
            .map(|entry| [entry["index_patterns"].clone(), entry["allowed_actions"].clone()])
            .collect()
    };
    found["cluster_permissions"] == wanted["cluster_permissions"]
        && on_indices(found) == on_indices(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    #[test]
    fn a_pattern_cannot_be_a_regular_expression_of_its_own() {
        assert!(is_pattern("logs-2.*_ü"));
        for pattern in ["", "Logs", "/.*/", "a|b", "a,b", "-a", "_all", "${user.name}", "<a>"] {
            assert!(!is_pattern(pattern), "{pattern}");
        }
        assert_eq!(without_accounts("*.a"), "/(?![.]opendistro_security$).*[.]a/");
    }

    #[test]
    fn a_role_is_compared_without_the_fields_that_the_server_adds() {
        let reader = DbUser::new("web".into(), DbAccess::ReadOnly, Time(0));
        let wanted = additional_user(&reader);
        let mut found = wanted.clone();
        found["index_permissions"][0]["fls"] = json!([]);
        assert!(has_rights(&found, &wanted));
        let limited = DbUser { keys: vec!["logs*".into()], ..reader };
        assert!(!has_rights(&found, &additional_user(&limited)));
        assert!(!has_rights(&Value::Null, &wanted));
    }
}
